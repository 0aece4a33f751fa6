//! Errors in configurations, with their places.

use itertools::Itertools as _;
use millrace_model::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt::{self, Write as _};

/// The place in a file that a value came from.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct FileLocation {
    /// The name of the file as the caller gave it.
    pub file: String,
    /// The line, counted from 1. It is 0 if the problem is not in one line.
    pub line: usize,
    /// The path of the key, such as `plugin[1].limits.time`. It is empty for the whole file.
    pub key: String,
}

impl FileLocation {
    /// Returns the place of a whole file.
    pub fn file(file: impl Into<String>) -> Self {
        Self { file: file.into(), line: 0, key: String::new() }
    }

    /// Returns the place of a command-line option, such as `--listen`.
    pub fn option(option: &str) -> Self {
        Self { file: "command line".to_owned(), line: 0, key: option.to_owned() }
    }

    /// Returns the place of an environment variable.
    pub fn variable(name: &str) -> Self {
        Self { file: "environment".to_owned(), line: 0, key: name.to_owned() }
    }

    /// Creates a problem at this place.
    pub fn problem(&self, reason: impl ToString) -> Problem {
        Problem { place: self.clone(), column: 0, reason: reason.to_string(), missing_topic: None, message: None }
    }

    /// Like [`Self::problem`], for a reason that can name a topic which the author of the file may not describe.
    pub fn problem_with(&self, reason: &Message) -> Problem {
        Problem { message: Some(Box::new(reason.clone())), ..self.problem(reason) }
    }
}

/// A problem and its place, printed as one line: `file:line: key: reason`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FileProblem")]
pub struct Problem {
    /// The place of the problem.
    #[serde(flatten)]
    pub place: FileLocation,
    /// The character in that line, counted from 1. Only a problem within SQL has one; otherwise it is 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub column: usize,
    /// What is wrong, and how to correct it.
    pub reason: String,
    /// The output, the input or the dead-letter topic of a plugin, if the problem is that it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_topic: Option<Box<str>>,
    /// The reason with its operands, from which the HTTP port renders it for its caller.
    #[serde(skip)]
    pub message: Option<Box<Message>>,
}

const fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.place.file)?;
        if self.place.line > 0 {
            write!(f, ":{}", self.place.line)?;
        }
        if self.column > 0 {
            write!(f, ":{}", self.column)?;
        }
        if !self.place.key.is_empty() {
            write!(f, ": {}", self.place.key)?;
        }
        f.write_str(": ")?;
        // The reason may quote the file. Its author must not be able to add lines to the log.
        self.reason.chars().try_for_each(|char| match char {
            char if char.is_control() => write!(f, "{}", char.escape_default()),
            char => f.write_char(char),
        })
    }
}

/// The problems of a configuration, at least one. Each is printed on a line of its own.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().join("\n"))]
pub struct Problems(Vec<Problem>);

impl Problems {
    /// Returns `Ok` if the list is empty. Otherwise sorts the problems by file and line.
    ///
    /// # Errors
    /// Fails with the problems.
    pub fn check(mut problems: Vec<Problem>) -> Result<(), Self> {
        problems.sort_by(|a, b| (&a.place.file, a.place.line).cmp(&(&b.place.file, b.place.line)));
        problems.dedup();
        if problems.is_empty() { Ok(()) } else { Err(Self(problems)) }
    }

    /// Returns the problems, sorted by file and line.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Problem> {
        self.0.iter()
    }

    /// Returns the problems as a vector.
    pub fn into_vec(self) -> Vec<Problem> {
        self.0
    }
}

impl From<Problem> for Problems {
    fn from(problem: Problem) -> Self {
        Self(vec![problem])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_is_one_line_whatever_it_quotes() {
        let place = FileLocation { file: "node.toml".to_owned(), line: 3, key: "config".to_owned() };
        let shown = place.problem("unknown key a\nb\u{1b}[2J").to_string();
        assert_eq!(shown, "node.toml:3: config: unknown key a\\nb\\u{1b}[2J");
    }
}
