//! The times of `--from` and `--until`.

use millrace_cli_base::error::{CliError, INVALID_INPUT};
use millrace_cli_base::time::{age, moment};
use sql_expr::time::Zone;

/// A time in milliseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub(super) enum TimeBound {
    /// An age, or a date with its zone.
    Absolute(i64),
    /// A date without a zone. It is in that of the query, so that a day of the query is read whole.
    Local(i64),
}

impl TimeBound {
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let text = if text == "now" { "0s" } else { text };
        let time = moment(text).ok_or("write now, an age such as 15m, or a date such as 2026-12-17T08:30:00Z")?;
        let has_offset = text.split_once(':').is_some_and(|(_, rest)| rest.contains(['+', '-']));
        let is_absolute = has_offset || text.contains(['@', 'Z']) || text.contains("UTC") || age(text).is_some();
        Ok(if is_absolute { Self::Absolute(time) } else { Self::Local(time) })
    }

    /// Returns the timestamp that it means for a query with this zone.
    pub fn timestamp(self, zone: Option<&str>) -> Result<i64, CliError> {
        match (self, zone) {
            (Self::Absolute(time), _) | (Self::Local(time), None) => Ok(time),
            (Self::Local(time), Some(name)) => Zone::named(name)
                .and_then(|zone| zone.instant(time * 1000))
                .map(|microseconds| microseconds / 1000)
                .map_err(|error| CliError::new(format!("{name}: {error}")).of_class(INVALID_INPUT)),
        }
    }
}
