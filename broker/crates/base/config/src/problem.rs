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

    /// Creates a problem at this place. A message or an error keeps its own words.
    pub fn problem(&self, reason: impl fmt::Display) -> Problem {
        Problem { place: self.clone(), column: 0, reason: Message::of(&reason), missing_topic: None }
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
    pub reason: Message,
    /// The output, the input or the dead-letter topic of a plugin, if the problem is that it does not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_topic: Option<Box<str>>,
}

impl Problem {
    /// Returns its line, as a warning.
    pub fn message(&self) -> Message {
        Message::of(self)
    }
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
        write!(OneLine(f), "{}", self.reason)
    }
}

/// Escapes control characters. A reason may quote the file, whose author must not be able to add lines to the log.
struct OneLine<'a>(&'a mut dyn fmt::Write);

impl fmt::Write for OneLine<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|char| match char {
            char if char.is_control() => write!(self.0, "{}", char.escape_default()),
            char => self.0.write_char(char),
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

    /// Marks problems that a parser has found in the files of a request. They name no topic that its sender does not know.
    #[must_use]
    pub fn of_request(self) -> Self {
        let mark = |problem: Problem| Problem { reason: Message::own(problem.reason.to_string()), ..problem };
        Self(self.0.into_iter().map(mark).collect())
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
    fn the_line_of_a_problem_keeps_the_own_words_of_its_reason() {
        let topic = "a\nb";
        let problem = FileLocation::file("f").problem(millrace_model::message!("there is no topic {topic}"));
        assert_eq!(problem.message().map_operands(&str::to_uppercase), "F: there is no topic A\\NB");
    }

    #[test]
    fn a_problem_is_one_line_whatever_it_quotes() {
        let place = FileLocation { file: "node.toml".to_owned(), line: 3, key: "config".to_owned() };
        let shown = place.problem("unknown key a\nb\u{1b}[2J").to_string();
        assert_eq!(shown, "node.toml:3: config: unknown key a\\nb\\u{1b}[2J");
    }
}
