//! The table `http` of a config. The broker reads it, so it is the same in every language.

use serde_json::{Map, Value};
use std::ops::RangeInclusive;
use std::time::Duration;

/// Maximum number of bytes of all responses that an attachment may hold at the same time.
const MAX_HELD: usize = 1 << 30;

/// How the requests of an attachment are sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Options {
    /// Maximum number of requests that are under way on this node.
    pub concurrency: usize,
    /// How often a request is sent before its service counts as down.
    pub attempts: usize,
    /// The time for one attempt, from connecting to the end of the response.
    pub timeout: Duration,
    /// Maximum number of bytes of a request, and of the body of a response.
    pub most_bytes: usize,
    /// The statuses that the plugin gets although they usually mean an outage.
    pub no_retry: Vec<u16>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            concurrency: 100,
            attempts: 5,
            timeout: Duration::from_secs(10),
            most_bytes: 1 << 20,
            no_retry: Vec::new(),
        }
    }
}

impl Options {
    /// Reads the table and removes it from the config, because a plugin may refuse keys that it does not know.
    pub(super) fn take_from(config: &mut String) -> Result<Self, String> {
        let mut options = Self::default();
        let mut rest: Map<String, Value> = serde_json::from_str(config).unwrap_or_default();
        let Some(table) = rest.remove("http") else { return Ok(options) };
        let table = table.as_object().ok_or("`http`: write a table, such as { concurrency = 20 }")?;
        for (key, value) in table {
            options.set(key, value).map_err(|expected| format!("`http.{key}`: {expected}"))?;
        }
        if options.concurrency.saturating_mul(options.most_bytes) > MAX_HELD {
            return Err("`http`: `concurrency` times `max-size` can be at most 1 GiB; lower one of them".to_owned());
        }
        *config = Value::Object(rest).to_string();
        Ok(options)
    }

    fn set(&mut self, key: &str, value: &Value) -> Result<(), &'static str> {
        match key {
            "concurrency" => self.concurrency = number(value, 1..=1000).ok_or("write a number from 1 to 1000")?,
            "attempts" => self.attempts = number(value, 1..=20).ok_or("write a number from 1 to 20")?,
            "timeout" => {
                let ms = quantity(value, &[("ms", 1), ("s", 1000), ("m", 60_000)], 300_000);
                self.timeout = Duration::from_millis(ms.ok_or("write a time from 1ms to 5m, such as 10s")?.into());
            }
            "max-size" => {
                let bytes = quantity(value, &[("KiB", 1 << 10), ("MiB", 1 << 20)], 64 << 20);
                let bytes = bytes.and_then(|bytes| usize::try_from(bytes).ok());
                self.most_bytes = bytes.ok_or("write a size from 1KiB to 64MiB")?;
            }
            "no-retry" => {
                let status = |value: &Value| u16::try_from(value.as_u64()?).ok().filter(|it| means_outage(*it));
                let statuses = value.as_array().and_then(|list| list.iter().map(status).collect::<Option<Vec<u16>>>());
                self.no_retry = statuses.ok_or("write a list of statuses, each 429 or from 500 to 599")?;
            }
            _ => return Err("unknown key; there are `concurrency`, `attempts`, `timeout`, `max-size` and `no-retry`"),
        }
        Ok(())
    }

    /// Returns true if a request is repeated after a response with this status.
    pub(super) fn retries(&self, status: u16) -> bool {
        means_outage(status) && !self.no_retry.contains(&status)
    }
}

const fn means_outage(status: u16) -> bool {
    matches!(status, 429 | 500..=599)
}

fn number(value: &Value, range: RangeInclusive<usize>) -> Option<usize> {
    usize::try_from(value.as_u64()?).ok().filter(|number| range.contains(number))
}

/// Reads a positive number with one of the units.
fn quantity(value: &Value, units: &[(&str, u32)], most: u32) -> Option<u32> {
    let text = value.as_str()?;
    let read = |&(unit, factor): &(&str, u32)| text.strip_suffix(unit)?.parse::<u32>().ok()?.checked_mul(factor);
    units.iter().find_map(read).filter(|found| (1..=most).contains(found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_plugin_gets_its_config_without_the_table() {
        let table = r#"{"concurrency":2,"attempts":3,"timeout":"40ms","max-size":"2KiB","no-retry":[500]}"#;
        let mut config = format!(r#"{{"http":{table},"url":"u"}}"#);
        let (options, timeout) = (Options::take_from(&mut config).unwrap(), Duration::from_millis(40));
        assert_eq!(options, Options { concurrency: 2, attempts: 3, timeout, most_bytes: 2048, no_retry: vec![500] });
        assert_eq!([404, 429, 500, 503].map(|status| options.retries(status)), [false, true, false, true]);
        assert_eq!(config, r#"{"url":"u"}"#);
        assert_eq!(Options::take_from(&mut config), Ok(Options::default()));
    }

    #[test]
    fn an_error_names_the_key() {
        for (table, beginning) in [
            ("1", "`http`: write a table"),
            (r#"{"concurrency":0}"#, "`http.concurrency`: write"),
            (r#"{"timeout":10}"#, "`http.timeout`: write"),
            (r#"{"timeout":"4294967295m"}"#, "`http.timeout`: write"),
            (r#"{"no-retry":[404]}"#, "`http.no-retry`: write"),
            (r#"{"max-size":"64MiB"}"#, "`http`: `concurrency` times"),
            (r#"{"retries":1}"#, "`http.retries`: unknown key"),
        ] {
            let error = Options::take_from(&mut format!(r#"{{"http":{table}}}"#)).unwrap_err();
            assert!(error.starts_with(beginning), "{error}");
        }
    }
}
