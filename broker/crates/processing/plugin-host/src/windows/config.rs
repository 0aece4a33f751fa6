//! Reads the table `window` of a config, with the code of the Rust SDK.

use super::zones::{UnknownZone, zone_rules};
use serde::Deserialize;
use window_engine::calendar::Calendar;
use window_engine::table::{Grouping, TableError, WindowsConfig};

/// The windows that a guest has set up.
#[derive(Clone, Copy, Debug, Deserialize, derive_more::Deref)]
#[serde(try_from = "WindowsConfig")]
pub(crate) struct Windows(Grouping);

impl TryFrom<WindowsConfig> for Windows {
    type Error = TableError<UnknownZone>;

    fn try_from(config: WindowsConfig) -> Result<Self, Self::Error> {
        Grouping::new(config, zone_rules).map(Self)
    }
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
            // serde_json has its message only with the place in it.
            let message = message.strip_suffix(&place).unwrap_or(&message);
            if path == "." { message.to_owned() } else { format!("`{path}`: {message}") }
        })
    }
}

/// Returns the milliseconds of the longest `day`, `week`, `month` or `year` of a time zone, if both exist.
pub fn longest_period(unit: &str, zone: Option<&str>) -> Option<i64> {
    let unit = serde_json::from_value(unit.into()).ok()?;
    Some(Calendar::new(unit, zone.map(zone_rules).transpose().ok()?)?.longest())
}
