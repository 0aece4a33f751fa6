//! The errors of schemas and of values.
//!
//! They quote only the schema and the value, which know no topics. All their text therefore counts as own words.

use millrace_model::Message;
use std::fmt;
use thiserror::Error;

/// The reason why a text is not a valid schema.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct SchemaError {
    /// What is wrong.
    pub reason: String,
    /// The line and the column of a syntax error, both counted from 1.
    pub place: Option<(usize, usize)>,
}

impl SchemaError {
    /// Returns an error that is not at one place of the text.
    pub const fn new(reason: String) -> Self {
        Self { reason, place: None }
    }
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.place.map(|(line, column)| format!("line {line}, column {column}: ")).unwrap_or_default();
        write!(f, "{}", Message::own(place + &self.reason))
    }
}

/// The reason why a value does not match a schema.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct ValueError(Box<Mismatch>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Mismatch {
    /// The way to the field, the innermost step first.
    steps: Vec<Step>,
    reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Field(String),
    Element(usize),
}

impl ValueError {
    /// The most characters of a name that are kept. An unknown name comes from the value.
    const NAME: usize = 100;

    /// Creates an error of the value that is being read. `reason` is a sentence such as "expected an int, found a string".
    #[cold]
    pub fn new(reason: impl Into<String>) -> Self {
        Self(Box::new(Mismatch { steps: Vec::new(), reason: reason.into() }))
    }

    /// Returns the error for the record that has the faulty value in this field.
    #[cold]
    #[must_use]
    pub fn in_field(mut self, name: &str) -> Self {
        self.0.steps.push(Step::Field(name.chars().take(Self::NAME).collect()));
        self
    }

    /// Returns the error for the array that has the faulty value at this index, or for the map that has it as this entry.
    #[cold]
    #[must_use]
    pub fn in_element(mut self, index: usize) -> Self {
        self.0.steps.push(Step::Element(index));
        self
    }

    /// Returns the number of fields and elements that lead to the faulty value.
    pub fn depth(&self) -> usize {
        self.0.steps.len()
    }

    /// Returns the path of the faulty value, such as `items[2].sku`. It is empty for the whole value.
    pub fn path(&self) -> String {
        let mut path = String::new();
        for step in self.0.steps.iter().rev() {
            match step {
                Step::Field(name) if path.is_empty() => path.extend(name.escape_debug()),
                Step::Field(name) => path.extend(['.'].into_iter().chain(name.escape_debug())),
                Step::Element(index) => path.push_str(&format!("[{index}]")),
            }
        }
        path
    }
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path();
        let place = if path.is_empty() { path } else { format!("field {path:.300}: ") };
        write!(f, "{}", Message::own(place + &self.0.reason))
    }
}

impl From<json_scan::ValueError> for ValueError {
    fn from(error: json_scan::ValueError) -> Self {
        Self::new(error.to_string())
    }
}
