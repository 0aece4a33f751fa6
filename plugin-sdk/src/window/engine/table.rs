//! The table `window` of a config.

use super::calendar::{Calendar, Unit};
use serde::de::Error;
use serde::{Deserialize, Deserializer};
use std::fmt;

/// The most hopping windows that contain the same record.
const MOST_OVERLAPPING: i64 = 100;

/// A length of time. Serde deserializes it from a text such as `500ms`, `10s`, `5m`, `1h` or `7d`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Period(i64);

impl From<Period> for std::time::Duration {
    fn from(period: Period) -> Self {
        Self::from_millis(period.0.unsigned_abs())
    }
}

impl<'de> Deserialize<'de> for Period {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        let read = |(unit, ms): (&str, i64)| Some(Self(i64::from(text.strip_suffix(unit)?.parse::<u32>().ok()?) * ms));
        units
            .into_iter()
            .find_map(read)
            .ok_or_else(|| D::Error::custom("write a time such as 500ms, 10s, 5m, 1h or 7d"))
    }
}

/// How records are grouped by time.
#[derive(Clone, Copy, Debug)]
pub struct Grouping {
    pub shape: Shape,
    pub grace: i64,
    pub late: Late,
}

/// All periods are in milliseconds, more than 0, and at most 2^32 days.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    Hopping { size: i64, every: i64 },
    Sliding { size: i64 },
    Session { gap: i64 },
    Calendar(Calendar),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Late {
    #[default]
    Drop,
    Reject,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WindowsConfig {
    tumbling: Option<Period>,
    hopping: Option<Period>,
    every: Option<Period>,
    sliding: Option<Period>,
    session: Option<Period>,
    calendar: Option<Unit>,
    pub zone: Option<String>,
    grace: Period,
    late: Late,
}

/// What is wrong with a table. `Z` says why a time zone has no rules.
#[derive(Debug)]
pub enum TableError<Z> {
    ZoneWithoutCalendar,
    ZeroPeriod,
    Overlap,
    NoShape,
    UnknownZone(Z),
    UnreadableZone,
}

impl<Z: fmt::Display> fmt::Display for TableError<Z> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ZoneWithoutCalendar => {
                f.write_str("only `calendar` windows have a `zone`; write calendar = \"day\", for example")
            }
            Self::ZeroPeriod => f.write_str("only `grace` can be 0"),
            Self::Overlap => write!(f, "`hopping` must be 1 to {MOST_OVERLAPPING} times as long as `every`"),
            Self::NoShape => {
                f.write_str("set one of `tumbling`, `hopping` with `every`, `sliding`, `session` and `calendar`")
            }
            Self::UnknownZone(error) => write!(f, "{error}"),
            Self::UnreadableZone => {
                f.write_str("the plugin cannot read the rules of this time zone; build it with the SDK of this broker")
            }
        }
    }
}

impl Grouping {
    /// Checks a table. `zone_rules` returns the rules of a time zone in the format TZif, or the reason why there are none.
    pub fn new<Z>(
        config: WindowsConfig,
        zone_rules: fn(&str) -> Result<&'static [u8], Z>,
    ) -> Result<Self, TableError<Z>> {
        let periods = [config.tumbling, config.hopping, config.every, config.sliding, config.session];
        if config.zone.is_some() && config.calendar.is_none() {
            return Err(TableError::ZoneWithoutCalendar);
        }
        let shape = match (periods.map(|period| period.map(|period| period.0)), config.calendar) {
            (periods, _) if periods.contains(&Some(0)) => return Err(TableError::ZeroPeriod),
            ([Some(size), None, None, None, None], None) => Shape::Hopping { size, every: size },
            ([None, Some(size), Some(every), None, None], None) => {
                if every > size || every.saturating_mul(MOST_OVERLAPPING) < size {
                    return Err(TableError::Overlap);
                }
                Shape::Hopping { size, every }
            }
            ([None, None, None, Some(size), None], None) => Shape::Sliding { size },
            ([None, None, None, None, Some(gap)], None) => Shape::Session { gap },
            ([None, None, None, None, None], Some(unit)) => {
                let rules = config.zone.as_deref().map(zone_rules).transpose().map_err(TableError::UnknownZone)?;
                Shape::Calendar(Calendar::new(unit, rules).ok_or(TableError::UnreadableZone)?)
            }
            _ => return Err(TableError::NoShape),
        };
        Ok(Self { shape, grace: config.grace.0, late: config.late })
    }
}
