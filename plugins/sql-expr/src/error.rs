//! The error of an expression.

use crate::Type;
use std::fmt;

/// The maximum length of a message, in bytes.
const MAX_LENGTH: usize = 400;

/// The reason why a value cannot be computed, read or written. It must not quote a record, because it is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(Box<Parts>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Parts {
    /// The path of the field whose value has the error.
    field: Option<String>,
    message: String,
}

fn shortened(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(MAX_LENGTH)];
    [kept, if kept.len() < text.len() { "…" } else { "" }].concat()
}

impl Error {
    /// Creates an error. A long message is shortened.
    #[cold]
    pub fn new(message: impl AsRef<str>) -> Self {
        Self::of_message(message.as_ref())
    }

    fn of_message(message: &str) -> Self {
        Self(Box::new(Parts { field: None, message: shortened(message) }))
    }

    /// Returns the error for a value that a type cannot hold.
    #[cold]
    pub fn out_of_range(of: &Type) -> Self {
        Self::new(format!("the value is out of range for {of}"))
    }

    /// Returns the error for a text that is no value of a type.
    #[cold]
    pub fn invalid_text(of: &Type) -> Self {
        Self::new(format!("the text is not a valid {of}"))
    }

    /// Returns the error for a divisor of zero.
    #[cold]
    pub fn division_by_zero() -> Self {
        Self::new("division by zero")
    }

    /// Returns the error for operands that the planner never gives to an operation.
    #[cold]
    pub fn mismatch() -> Self {
        Self::new("a value does not have the type that the plan of the query expects")
    }

    /// Adds the name of the field whose value has this error.
    #[cold]
    pub fn in_field(mut self, name: &str) -> Self {
        self.0.field = Some(match &self.0.field {
            Some(inner) => format!("{name}.{inner}"),
            None => name.to_owned(),
        });
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Parts { field, message } = &*self.0;
        match field {
            Some(field) => f.write_str(&shortened(&format!("in the field `{field}`, {message}"))),
            None => f.write_str(message),
        }
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

impl From<json_scan::ValueError> for Error {
    #[cold]
    fn from(error: json_scan::ValueError) -> Self {
        Self::new(error.to_string())
    }
}
