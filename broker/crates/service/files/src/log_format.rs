//! The key `log-format` of a node file.

/// The format of a node's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    Text,
    /// One JSON object on each line.
    Json,
}

/// A text that names no [`LogFormat`].
#[derive(Debug, thiserror::Error)]
#[error("the formats are text and json")]
pub struct UnknownLogFormat;

impl LogFormat {
    pub(crate) const KEY: &str = "log-format";

    /// Reads the name of a format.
    pub fn parse(text: &str) -> Result<Self, UnknownLogFormat> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(UnknownLogFormat),
        }
    }
}
