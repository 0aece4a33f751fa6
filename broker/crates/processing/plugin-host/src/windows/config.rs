//! Reads the table `window` of a config, with the code of the Rust SDK.

use super::table::{Late, Shape, WindowsConfig};
use serde::Deserialize;

/// How records are grouped by time.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "WindowsConfig")]
pub(crate) struct Windows {
    pub(super) shape: Shape,
    pub(super) grace: i64,
    pub(super) late: Late,
}

#[derive(Deserialize)]
struct Config {
    window: Windows,
}

impl Windows {
    /// Reads the key `window` of a JSON object. An error names the key, and no place in the JSON, because the operator wrote TOML.
    pub(super) fn parse(config: &str) -> Result<Self, String> {
        let parsed = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(config));
        parsed.map(|config: Config| config.window).map_err(|error| {
            let path = error.path().to_string();
            let error = error.into_inner();
            let message = error.to_string();
            let place = format!(" at line {} column {}", error.line(), error.column());
            let message = message.strip_suffix(&place).unwrap_or(&message);
            if path == "." { message.to_owned() } else { format!("`{path}`: {message}") }
        })
    }
}

/// Returns how far the stream time can be ahead of the start of an open window, or of the last record of an open session, if the config of
/// a plugin has a valid table `window`.
pub fn window_lifetime(config: &str) -> Option<i64> {
    let Windows { shape, grace, .. } = Windows::parse(config).ok()?;
    let size = match shape {
        Shape::Hopping { size, .. } | Shape::Sliding { size } | Shape::Session { gap: size } => size,
        Shape::Calendar(calendar) => calendar.longest(),
    };
    Some(size + grace)
}
