//! Turns the fields of events into SQL, so that the server can say whether two of them are the same value. It shares no
//! code with the sink, whose decoding it helps to check.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::postgres::generated::session::literal;
use crate::postgres::generated::types::Type;

pub const PLACEHOLDER: &str = "__debezium_unavailable_value";

/// Returns true for the forms in which Debezium writes a large value that has not changed.
pub fn is_placeholder(value: &Value) -> bool {
    let (bytes, map) = (STANDARD.encode(PLACEHOLDER), json!({PLACEHOLDER: PLACEHOLDER}).to_string());
    let uuid = "b68a35a7-17ad-35b3-af2a-ae46edb4545a";
    let scalars = [json!(PLACEHOLDER), json!(bytes), json!(map)];
    let arrays = [json!([PLACEHOLDER]), json!([bytes]), json!([uuid]), json!(PLACEHOLDER.as_bytes())];
    scalars.contains(value) || arrays.contains(value)
}

/// Returns a field of `postgres-cdc`, which is the text of its value.
pub fn ours(value: &Value, of: &Type) -> String {
    format!("{}::{}", if value.is_null() { "NULL".to_owned() } else { text(value) }, of.name)
}

/// Returns a field of Debezium, which is encoded as its schema says.
pub fn theirs(value: &Value, schema: &Value, of: &Type) -> String {
    let element = |value| format!("({})::{}", scalar(value, &schema["items"], &of.base), of.base);
    match value.as_array() {
        Some(elements) => {
            format!("ARRAY[{}]::{}", elements.iter().map(element).collect::<Vec<_>>().join(", "), of.name)
        }
        None => format!("({})::{}", scalar(value, schema, &of.base), of.name),
    }
}

fn text(value: &Value) -> String {
    literal(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
}

fn bytes(value: &Value) -> Vec<u8> {
    STANDARD.decode(value.as_str().unwrap()).unwrap()
}

fn scalar(value: &Value, schema: &Value, base: &str) -> String {
    let parameter = |name: &str| schema["parameters"][name].as_str().unwrap().parse::<usize>().unwrap();
    match schema["name"].as_str().and_then(|name| name.rsplit('.').next()) {
        _ if value.is_null() => "NULL".to_owned(),
        Some("Decimal") => format!("'{}e-{}'::numeric", integer(bytes(value)), parameter("scale")),
        Some("VariableScaleDecimal") => format!("'{}e-{}'::numeric", integer(bytes(&value["value"])), value["scale"]),
        Some("Date") => format!("date '1970-01-01' + {value}"),
        Some("Time") => format!("interval '{value} milliseconds'::text"),
        Some("MicroTime") => format!("interval '{value} microseconds'::text"),
        Some("Timestamp") => timestamp(value.as_i64().unwrap() * 1000),
        Some("MicroTimestamp") => timestamp(value.as_i64().unwrap()),
        Some("ZonedTimestamp") => zoned_timestamp(value.as_str().unwrap()),
        Some("Bits") => {
            let bytes = bytes(value);
            let bit = |place: usize| {
                if bytes.get(place / 8).is_some_and(|byte| byte >> (place % 8) & 1 == 1) { '1' } else { '0' }
            };
            literal(&(0..parameter("length")).rev().map(bit).collect::<String>())
        }
        Some("Point") => format!("'({},{})'", value["x"], value["y"]),
        Some("Json") if base == "hstore" => {
            format!(
                "SELECT coalesce(hstore(array_agg(key), array_agg(value)), '') FROM json_each_text({})",
                text(value)
            )
        }
        None if base == "bit(1)" => format!("'{}'", u8::from(value == true)),
        None if base == "bytea" => format!("decode({}, 'base64')", text(value)),
        // A type that Debezium does not know is the bytes of its text.
        None if schema["type"] == "bytes" => literal(&String::from_utf8(bytes(value)).unwrap()),
        _ => text(value),
    }
}

/// Returns the decimal digits of a big-endian integer in two's complement.
fn integer(mut bytes: Vec<u8>) -> String {
    let is_negative = bytes[0] >= 0x80;
    if is_negative {
        let mut carries = true;
        for byte in bytes.iter_mut().rev() {
            (*byte, carries) = (!*byte).overflowing_add(carries.into());
        }
    }
    let mut digits = String::new();
    while digits.is_empty() || bytes.iter().any(|byte| *byte > 0) {
        let mut rest = 0;
        for byte in &mut bytes {
            let part = rest * 256 + u32::from(*byte);
            (*byte, rest) = (u8::try_from(part / 10).unwrap(), part % 10);
        }
        digits.insert(0, char::from_digit(rest, 10).unwrap());
    }
    if is_negative { format!("-{digits}") } else { digits }
}

fn timestamp(microseconds: i64) -> String {
    match microseconds {
        9_223_372_036_825_200_000 => "'infinity'".to_owned(),
        -9_223_372_036_832_400_000 => "'-infinity'".to_owned(),
        _ => format!("timestamp 'epoch' + interval '{microseconds} microseconds'"),
    }
}

/// In ISO 8601, the year 0 is 1 BC.
fn zoned_timestamp(text: &str) -> String {
    match text.strip_prefix('-').and_then(|rest| rest.split_once('-')) {
        Some((year, rest)) => format!("'{:04}-{rest} BC'", year.parse::<u32>().unwrap() + 1),
        None => literal(text.trim_start_matches('+')),
    }
}
