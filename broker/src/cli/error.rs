//! The errors of commands, printed as text or as JSON.

use super::output::counted;
use millrace_api::{ErrorAnswer, ErrorKind};
use millrace_config::{Problem, Problems};
use millrace_control::ControlError;
use serde::Serialize;
use std::fmt::Display;
use std::path::Path;

/// The reason why a command failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CliError {
    /// The message, on one or more lines.
    pub error: String,
    /// The kind, if the error is a broker's response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<ErrorKind>,
    /// The errors in the configuration files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Advice on how to continue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl CliError {
    /// Creates an error without advice.
    pub fn new(error: impl ToString) -> Self {
        Self { error: error.to_string(), kind: None, problems: Vec::new(), next: None }
    }

    /// Creates the error of a file or a directory.
    pub fn of_path(path: &Path, error: impl Display) -> Self {
        Self::new(format!("{}: {error}", path.display()))
    }

    /// Adds advice.
    pub fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

impl From<Problems> for CliError {
    fn from(problems: Problems) -> Self {
        let errors = counted(problems.iter().len(), "error");
        let problems = problems.into_vec();
        Self { problems, ..Self::new(format!("the configuration has {errors}")) }
    }
}

impl From<ControlError> for CliError {
    fn from(error: ControlError) -> Self {
        ErrorAnswer::from(error).into()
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
        Self { error: answer.error, kind: Some(answer.kind), problems: answer.problems, next }
    }
}
