//! The errors of the server, of the network and of the protocol.

use millrace::connector::Error;
use std::fmt;
use std::io::{self, ErrorKind};

/// The most characters that are kept of each text of the server.
const LONGEST_TEXT: usize = 500;

/// The reason why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PostgresError {
    /// The server has sent an error.
    Server {
        /// The SQLSTATE, such as `23505`.
        code: String,
        /// The message with its detail and hint.
        message: String,
    },
    /// The connection is broken, or the server is silent.
    Network(String),
    /// The client cannot work with what the server has sent, or may not connect.
    Unusable(String),
    /// One side does not accept the other, or the encrypted bytes are damaged.
    Tls(Error),
}

impl PostgresError {
    /// Parses the body of an `ErrorResponse`.
    pub(crate) fn from_response(body: &[u8]) -> Self {
        let field = |tag: u8| {
            let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]))?;
            Some(String::from_utf8_lossy(text).chars().take(LONGEST_TEXT).collect::<String>())
        };
        let parts: Vec<_> = (*b"MDH").into_iter().filter_map(field).collect();
        Self::Server { code: field(b'C').unwrap_or_default(), message: parts.join("; ") }
    }

    pub(crate) fn of_task(Error { reason, retriable }: Error) -> Self {
        if retriable { Self::Network(reason) } else { Self::Unusable(reason) }
    }

    /// Returns the error for a message that breaks the protocol.
    pub fn malformed(what: impl fmt::Display) -> Self {
        Self::Unusable(format!("the server has sent {what}; check that the address belongs to PostgreSQL"))
    }

    /// Returns true if the SQLSTATE begins with one of these texts.
    pub fn has_code(&self, prefixes: &[&str]) -> bool {
        matches!(self, Self::Server { code, .. } if prefixes.iter().any(|prefix| code.starts_with(prefix)))
    }

    /// Returns true if a new connection may succeed.
    pub fn is_retriable(&self) -> bool {
        // The classes are: connection, transaction state (a standby is read-only), rollback, resources, and shutdown.
        // The single codes mean that an object is in use or locked, or that a table or a column has just disappeared.
        let passing = ["08", "25", "40", "53", "57", "55006", "55P03", "42P01", "42703"];
        matches!(self, Self::Network(_) | Self::Tls(Error { retriable: true, .. })) || self.has_code(&passing)
    }
}

impl fmt::Display for PostgresError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server { code, message } => write!(f, "{message} (SQLSTATE {code})"),
            Self::Network(reason) | Self::Unusable(reason) | Self::Tls(Error { reason, .. }) => f.write_str(reason),
        }
    }
}

impl std::error::Error for PostgresError {}

impl From<io::Error> for PostgresError {
    fn from(error: io::Error) -> Self {
        let error = match error.downcast() {
            Ok(of_tls) => return Self::Tls(of_tls),
            Err(other) => other,
        };
        match error.kind() {
            // The encoder of requests reports this for a text with the character U+0000.
            ErrorKind::InvalidInput => Self::Unusable(format!("the request cannot be sent to PostgreSQL: {error}")),
            _ => Self::Network(format!("the connection to PostgreSQL has failed: {error}")),
        }
    }
}

impl From<PostgresError> for Error {
    fn from(error: PostgresError) -> Self {
        Self { reason: error.to_string(), retriable: error.is_retriable() }
    }
}
