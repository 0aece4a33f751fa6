//! The reasons why a record cannot be added to its windows.

use std::fmt;

/// Why a record is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    NoWindow { time: i64 },
    LongKey { bytes: usize, limit: usize },
    Late { behind_ms: i64 },
    ForeignEntry,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoWindow { time } => write!(f, "the timestamp {time} is in no window"),
            Self::LongKey { bytes, limit } => write!(f, "the key has {bytes} bytes; that of a window may have {limit}"),
            Self::Late { behind_ms } => {
                write!(f, "the record is late: it is {behind_ms} ms behind the stream time, and its windows are closed")
            }
            Self::ForeignEntry => {
                f.write_str("the state has an entry that is not of these windows; the plugin must begin anew")
            }
        }
    }
}

/// A plugin rejects a record with a text.
impl From<Rejection> for String {
    fn from(rejection: Rejection) -> Self {
        rejection.to_string()
    }
}
