//! How far a table is read. The offsets have the fields of Confluent's connector.

use crate::time::{self, Zone};
use serde_json::{Value, json};

/// The values of the timestamp and the incrementing column in the last row, in the server's text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub timestamp: Option<String>,
    pub number: Option<String>,
}

impl Position {
    pub fn from_offset(offset: &Value, zone: &Zone) -> Self {
        let instant = || {
            let millis = offset.get("timestamp")?.as_i64()?;
            let nanos =
                offset.get("timestamp_nanos").and_then(Value::as_i64).unwrap_or(millis.rem_euclid(1000) * 1_000_000);
            zone.local(millis.div_euclid(1000).checked_mul(1_000_000)?.checked_add(nanos / 1000)?).map(time::format)
        };
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let field = |name| offset.get(name).filter(|value| !value.is_null()).map(text);
        Self { timestamp: field("timestamp_text").or_else(instant), number: field("incrementing") }
    }

    pub fn to_offset(&self, zone: &Zone) -> Value {
        let mut offset = json!({});
        if let Some(number) = &self.number {
            offset["incrementing"] = number.parse::<i64>().map_or_else(|_| number.as_str().into(), Value::from);
        }
        if let Some(text) = &self.timestamp {
            // A date of zeros, or a time that the zone skips, would not come back from an instant.
            match time::parse(text).map(|local| (local, zone.micros(local))) {
                Some((local, micros)) if zone.local(micros) == Some(local) => {
                    offset["timestamp"] = micros.div_euclid(1000).into();
                    offset["timestamp_nanos"] = (micros.rem_euclid(1_000_000) * 1000).into();
                }
                _ => offset["timestamp_text"] = text.as_str().into(),
            }
        }
        offset
    }

    /// Returns true if a query that continues after this position would return the row at `next`, which follows it.
    pub fn is_before(&self, next: &Self) -> bool {
        self.timestamp != next.timestamp
            || (self.number != next.number && self.number.is_some() && next.number.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_position_comes_back_from_its_offset() {
        let paris = Zone::try_from("Europe/Paris".to_owned()).unwrap();
        for text in
            ["2026-01-02 03:04:05.123456", "1969-01-01 00:00:00.000001", "2026-03-29 02:30:00", "0000-00-00 00:00:00"]
        {
            let position = Position { timestamp: Some(text.into()), number: Some("18446744073709551615".into()) };
            assert_eq!(Position::from_offset(&position.to_offset(&paris), &paris), position);
        }
    }

    #[test]
    fn an_offset_of_the_java_connector_is_read() {
        let offset = json!({"timestamp": 1500, "timestamp_nanos": 500_001_000, "incrementing": 7});
        let position = Position::from_offset(&offset, &Zone::UTC);
        assert_eq!(
            position,
            Position { timestamp: Some("1970-01-01 00:00:01.500001".into()), number: Some("7".into()) }
        );
        assert_eq!(position.to_offset(&Zone::UTC), offset);
    }
}
