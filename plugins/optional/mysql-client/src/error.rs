//! The errors of the server, of the network and of the protocol.

use millrace::connector::Error;
use std::fmt;
use std::io;

/// The most characters that are kept of a text of the server.
const LONGEST_TEXT: usize = 600;

/// The errors of the server after which a new connection may succeed.
const PASSING: &[&[u16]] = &[
    // The server lacks disk space, memory, threads or connections.
    &[1021, 1037, 1038, 1040, 1041, 1114, 1135, 1203, 1206, 1226],
    // It starts, shuts down or is offline, or has ended the session or the statement.
    &[1047, 1053, 1317, 1927, 1969, 3024, 3032, 3169, 4031],
    // Its side of the connection has failed.
    &[1152, 1154, 1156, 1158, 1159, 1160, 1161, 1184],
    // The transaction has lost against another one, or could not commit.
    &[1020, 1180, 1205, 1213, 3100, 3101],
    // The server is read-only, as during a failover.
    &[1290, 1792, 1836],
    // A table or a column has just changed or disappeared.
    &[1054, 1146, 1412],
];

/// The reason why a request has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MysqlError {
    /// The server has sent an error.
    Server {
        /// Its number, such as 1062.
        code: u16,
        /// The SQLSTATE, such as `23000`. It is empty before the login.
        state: String,
        /// The message.
        message: String,
    },
    /// The connection is broken, or the server is silent.
    Network(String),
    /// The client cannot work with what the server has sent, or may not connect.
    Unusable(String),
    /// One side does not accept the other, or the encrypted bytes are damaged.
    Tls(Error),
}

impl MysqlError {
    /// Parses an `ERR_Packet` without its first byte.
    pub(crate) fn from_packet(body: &[u8]) -> Self {
        let Some((code, rest)) = body.split_first_chunk() else { return Self::malformed("an error without a number") };
        let marked = rest.strip_prefix(b"#").and_then(|rest| rest.split_at_checked(5));
        let (state, message) = marked.unwrap_or((&[], rest));
        let text = |bytes| String::from_utf8_lossy(bytes).chars().take(LONGEST_TEXT).collect();
        Self::Server { code: u16::from_le_bytes(*code), state: text(state), message: text(message) }
    }

    /// Returns the error for a packet that breaks the protocol.
    pub fn malformed(what: impl fmt::Display) -> Self {
        Self::Unusable(format!("the server has sent {what}; check that the address belongs to MySQL or MariaDB"))
    }

    /// Returns true if the server has sent an error with one of these numbers.
    pub fn has_code(&self, codes: &[u16]) -> bool {
        matches!(self, Self::Server { code, .. } if codes.contains(code))
    }

    /// Returns true if a new connection may succeed.
    pub fn is_retriable(&self) -> bool {
        matches!(self, Self::Network(_) | Self::Tls(Error { retriable: true, .. }))
            || PASSING.iter().any(|codes| self.has_code(codes))
    }
}

impl fmt::Display for MysqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server { code, message, .. } => write!(f, "{message} (error {code})"),
            Self::Network(reason) | Self::Unusable(reason) | Self::Tls(Error { reason, .. }) => f.write_str(reason),
        }
    }
}

impl std::error::Error for MysqlError {}

impl From<io::Error> for MysqlError {
    fn from(error: io::Error) -> Self {
        match error.downcast() {
            Ok(of_tls) => Self::Tls(of_tls),
            Err(other) => Self::Network(format!("the connection to MySQL has failed: {other}")),
        }
    }
}

impl From<MysqlError> for Error {
    fn from(error: MysqlError) -> Self {
        Self { reason: error.to_string(), retriable: error.is_retriable() }
    }
}
