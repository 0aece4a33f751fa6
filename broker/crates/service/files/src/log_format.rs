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

impl LogFormat {
    pub(crate) const KEY: &str = "log-format";

    /// Reads the name of a format.
    ///
    /// # Errors
    /// Fails with the names that exist.
    pub fn parse(text: &str) -> Result<Self, String> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("the formats are text and json".to_owned()),
        }
    }
}
