//! The table `window` of a config. Its keys and errors are those of the Rust SDK.

use super::calendar::{Calendar, Unit};
use super::zones::zone_rules;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// The most hopping windows that contain the same record.
const MOST_OVERLAPPING: i64 = 100;

/// How records are grouped by time. All periods are in milliseconds, and at most 2^32 days.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "WindowsConfig")]
pub(crate) struct Windows {
    pub(super) shape: Shape,
    pub(super) grace: i64,
    pub(super) late: Late,
}

/// The periods are not 0.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shape {
    Hopping { size: i64, every: i64 },
    Sliding { size: i64 },
    Session { gap: i64 },
    Calendar(Calendar),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Late {
    #[default]
    Drop,
    Reject,
}

#[derive(Clone, Copy, Default)]
struct Period(i64);

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct WindowsConfig {
    tumbling: Option<Period>,
    hopping: Option<Period>,
    every: Option<Period>,
    sliding: Option<Period>,
    session: Option<Period>,
    calendar: Option<Unit>,
    zone: Option<String>,
    grace: Period,
    late: Late,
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
            let (path, error) = (error.path().to_string(), error.into_inner());
            let (message, place) = (error.to_string(), format!(" at line {} column {}", error.line(), error.column()));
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

impl<'de> Deserialize<'de> for Period {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        let read = |(unit, ms): (&str, i64)| Some(Self(i64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * ms));
        let period = units.into_iter().find_map(read);
        period.ok_or_else(|| D::Error::custom("write a time such as 500ms, 10s, 5m, 1h or 7d"))
    }
}

impl TryFrom<WindowsConfig> for Windows {
    type Error = String;

    fn try_from(config: WindowsConfig) -> Result<Self, String> {
        let periods = [config.tumbling, config.hopping, config.every, config.sliding, config.session];
        if config.zone.is_some() && config.calendar.is_none() {
            return Err("only `calendar` windows have a `zone`; write calendar = \"day\", for example".to_owned());
        }
        let shape = match (periods.map(|period| period.map(|period| period.0)), config.calendar) {
            (periods, _) if periods.contains(&Some(0)) => return Err("only `grace` can be 0".to_owned()),
            ([Some(size), None, None, None, None], None) => Shape::Hopping { size, every: size },
            ([None, Some(size), Some(every), None, None], None) => {
                if every > size || every.saturating_mul(MOST_OVERLAPPING) < size {
                    return Err(format!("`hopping` must be 1 to {MOST_OVERLAPPING} times as long as `every`"));
                }
                Shape::Hopping { size, every }
            }
            ([None, None, None, Some(size), None], None) => Shape::Sliding { size },
            ([None, None, None, None, Some(gap)], None) => Shape::Session { gap },
            ([None, None, None, None, None], Some(unit)) => {
                Shape::Calendar(Calendar::new(unit, config.zone.as_deref().map(zone_rules).transpose()?)?)
            }
            _ => {
                return Err(
                    "set one of `tumbling`, `hopping` with `every`, `sliding`, `session` and `calendar`".to_owned()
                );
            }
        };
        Ok(Self { shape, grace: config.grace.0, late: config.late })
    }
}
