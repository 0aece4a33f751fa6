//! The errors of commands, printed as text or as JSON.

use crate::output::{counted, printable};
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_config::{Problem, Problems};
use millrace_toolchains::BuildError;
use serde_json::{Value, json};
use std::fmt::Display;
use std::path::Path;

/// The class of errors in files and in stdin that the command has found itself.
pub const INVALID_INPUT: &str = "invalid-input";

/// The exit code of commands with `--exit-code` if the cluster is not as it should be.
pub const DIFFERS: u8 = 3;

/// The reason why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CliError {
    /// The message, on one or more lines.
    pub error: String,
    /// The kind, if the error is a response of the HTTP port.
    pub kind: Option<ErrorKind>,
    /// What stands for the kind in JSON if there is none.
    pub class: &'static str,
    /// The errors in the configuration files.
    pub problems: Vec<Problem>,
    /// Advice on how to continue.
    pub next: Option<String>,
}

impl CliError {
    /// Creates an error without advice.
    pub fn new(error: impl ToString) -> Self {
        Self { error: error.to_string(), kind: None, class: "failed", problems: Vec::new(), next: None }
    }

    /// Creates the error for something that the command names and the cluster does not have.
    pub fn not_found(error: impl ToString) -> Self {
        Self::new(error).of_class("not-found")
    }

    /// Creates the error of a file or a directory.
    pub fn of_path(path: &Path, error: impl Display) -> Self {
        Self::new(format!("{}: {error}", path.display()))
    }

    /// Sets what stands for the kind in JSON. `broker/docs/reference/cli.md` lists the names.
    pub fn of_class(self, class: &'static str) -> Self {
        Self { class, ..self }
    }

    /// Returns it in the one shape that errors have with `--json`.
    pub fn to_json(&self) -> Value {
        let fields = [
            ("error", Some(json!(self.error))),
            ("kind", Some(self.kind.map_or_else(|| json!(self.class), |kind| json!(kind)))),
            ("problems", (!self.problems.is_empty()).then(|| json!(self.problems))),
            ("next", self.next.as_ref().map(|next| json!(next))),
        ];
        fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
    }

    /// Like [`Self::to_json`], with the fields of the result of a command that has done a part of its work.
    pub fn to_json_with(&self, mut result: Value) -> Value {
        if let (Some(fields), Value::Object(own)) = (result.as_object_mut(), self.to_json()) {
            fields.extend(own);
        }
        result
    }

    /// Adds advice.
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

impl From<BuildError> for CliError {
    fn from(BuildError { reason, next }: BuildError) -> Self {
        // The advice can quote the sources of a plugin.
        Self { next: next.as_deref().map(printable), ..Self::new(reason) }
    }
}

impl From<Problems> for CliError {
    fn from(problems: Problems) -> Self {
        let errors = counted(problems.iter().len(), "error");
        let problems = problems.into_vec();
        Self { problems, ..Self::new(format!("the configuration has {errors}")).of_class(INVALID_INPUT) }
    }
}

impl From<ErrorAnswer> for CliError {
    fn from(answer: ErrorAnswer) -> Self {
        let next = match (answer.kind, answer.controller) {
            (ErrorKind::Unauthorized, _) => Some(
                "give the file with the broker's token: --token-file FILE; or credentials: --command-config FILE or --profile NAME".to_owned(),
            ),
            (ErrorKind::NotController, Some(node)) => {
                Some(format!("send the command to node {node}: --broker with the HTTP port of that node"))
            }
            (ErrorKind::TimedOut, _) => {
                Some("run the command again; what has been committed in the meantime is not done twice".to_owned())
            }
            (ErrorKind::NotInForce, _) => {
                Some("correct the cause (the broker's log has it) and apply the files again".to_owned())
            }
            (ErrorKind::ConnectorsDoNotRun, _) => {
                Some("apply corrected files, or remove the cause and run `millrace connector restart NAME`".to_owned())
            }
            _ => None,
        };
        Self { kind: Some(answer.kind), problems: answer.problems, next, ..Self::new(answer.error) }
    }
}
