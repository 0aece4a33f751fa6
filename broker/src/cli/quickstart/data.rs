//! The quickstart's records: flights as lines of JSON, compressed in the binary.

use millrace_cli_base::error::CliError;
use millrace_model::codec::{Compression, decompress};
use serde_json::{Map, Value};

/// The topic of the records.
pub const TOPIC: &str = "flights";
const COMPRESSED: &[u8] = include_bytes!("../../../../examples/quickstart/flights.jsonl.gz");
/// The limit for decompressing them.
const LIMIT: usize = 16 << 20;
/// The fields of a flight that are shown.
const SHOWN: [&str; 6] = ["carrier", "flight", "tailnum", "origin", "dest", "dep_time"];

/// Returns the flights.
///
/// # Errors
/// Fails if the binary is damaged.
pub fn lines() -> Result<String, CliError> {
    let mut bytes = Vec::new();
    decompress(Compression::Gzip, COMPRESSED, LIMIT, &mut bytes).map_err(CliError::new)?;
    String::from_utf8(bytes).map_err(CliError::new)
}

/// Returns the key of a flight's record: its carrier and number.
pub fn key(line: &str) -> String {
    let flight: Value = serde_json::from_str(line).unwrap_or_default();
    let text = |name: &str| flight.get(name).map(|value| value.to_string().replace('"', "")).unwrap_or_default();
    format!("{}{}", text("carrier"), text("flight"))
}

/// Returns a flight with only the fields that fit on a line.
pub fn shown(value: &[u8]) -> String {
    let Ok(Value::Object(flight)) = serde_json::from_slice::<Value>(value) else {
        return String::from_utf8_lossy(value).into_owned();
    };
    // The fields are shown in the order of `SHOWN`. A JSON map would sort them.
    let field = |name: &&str| flight.get(*name).map(|value| format!("\"{name}\":{value}"));
    let fields: Vec<String> = SHOWN.iter().filter_map(field).collect();
    format!("{{{}, …}}", fields.join(", "))
}

/// Returns true if the flight was cancelled.
pub fn is_cancelled(line: &str) -> bool {
    serde_json::from_str::<Map<String, Value>>(line).is_ok_and(|flight| flight.get("dep_time") == Some(&Value::Null))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_binary_carries_five_thousand_flights() {
        let lines = lines().unwrap();
        assert_eq!(lines.lines().count(), 5000);
        assert!(lines.lines().all(|line| serde_json::from_str::<Value>(line).unwrap().is_object()));
        assert_eq!(lines.lines().filter(|line| is_cancelled(line)).count(), 31);
        assert_eq!(key(lines.lines().next().unwrap()), "UA1545");
    }

    #[test]
    fn a_flight_is_shown_in_short() {
        let flight =
            r#"{"year":2013,"carrier":"UA","flight":1,"tailnum":"N1","origin":"JFK","dest":"LAX","dep_time":5}"#;
        let expected = r#"{"carrier":"UA", "flight":1, "tailnum":"N1", "origin":"JFK", "dest":"LAX", "dep_time":5, …}"#;
        assert_eq!(shown(flight.as_bytes()), expected);
        assert_eq!(shown(b"no json"), "no json");
    }
}
