//! A row of Parquet as a JSON object.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use json_scan::calendar::{Date, UtcTime, YEARS};
use parquet::basic::ConvertedType;
use parquet::record::{Field, Row};
use parquet::schema::types::Type;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

const DAY_MICROS: i64 = 86_400_000_000;

/// Appends a row. The text in a column of the type JSON becomes the value that it stands for.
pub fn write_row(out: &mut Vec<u8>, row: &Row, schema: &Type) -> serde_json::Result<()> {
    let fields = row.get_column_iter().zip(schema.get_fields()).map(|((name, field), column)| {
        let embedded = match (field, column.get_basic_info().converted_type()) {
            (Field::Str(text), ConvertedType::JSON) => serde_json::from_str(text).ok(),
            _ => None,
        };
        (name, embedded.map_or(Json::Field(field), Json::Embedded))
    });
    serde_json::Serializer::new(out).collect_map(fields)
}

enum Json<'a> {
    Field(&'a Field),
    Embedded(&'a RawValue),
}

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let field = match self {
            Self::Field(field) => field,
            Self::Embedded(json) => return json.serialize(out),
        };
        match field {
            Field::Null => out.serialize_none(),
            Field::Bool(value) => value.serialize(out),
            Field::Byte(number) => number.serialize(out),
            Field::Short(number) => number.serialize(out),
            Field::Int(number) => number.serialize(out),
            Field::Long(number) => number.serialize(out),
            Field::UByte(number) => number.serialize(out),
            Field::UShort(number) => number.serialize(out),
            Field::UInt(number) => number.serialize(out),
            Field::ULong(number) => number.serialize(out),
            Field::Float16(number) => number.to_f32().serialize(out),
            Field::Float(number) => number.serialize(out),
            Field::Double(number) => number.serialize(out),
            Field::Str(text) => text.serialize(out),
            Field::Group(row) => out.collect_map(row.get_column_iter().map(|(name, field)| (name, Json::Field(field)))),
            Field::ListInternal(list) => out.collect_seq(list.elements().iter().map(Json::Field)),
            Field::MapInternal(map) => {
                out.collect_map(map.entries().iter().map(|(key, value)| (text(key), Json::Field(value))))
            }
            other => text(other).serialize(out),
        }
    }
}

/// Returns a value as a string. A date or time that the calendar does not have remains a number in a string.
fn text(field: &Field) -> String {
    let instant = |time: Option<UtcTime>, number: i64| {
        time.map_or_else(|| number.to_string(), |time| format!("{time:.*}", time.fraction_digits()))
    };
    let clock = |micros: i64| {
        let time = UtcTime::from_micros(micros.rem_euclid(DAY_MICROS)).unwrap_or(UtcTime::EPOCH);
        format!("{:.*}", time.fraction_digits(), time.clock)
    };
    match *field {
        Field::Str(ref text) => text.clone(),
        Field::Bytes(ref bytes) => BASE64_STANDARD.encode(bytes.data()),
        Field::Decimal(_) => field.to_string().trim_end_matches('.').to_owned(),
        Field::Date(days) => {
            let date = Date::from_days(days.into());
            if YEARS.contains(&date.year()) { date.to_string() } else { days.to_string() }
        }
        Field::TimeMillis(time) => clock(i64::from(time) * 1000),
        Field::TimeMicros(time) => clock(time),
        Field::TimestampMillis(time) => instant(UtcTime::from_millis(time), time),
        Field::TimestampMicros(time) => instant(UtcTime::from_micros(time), time),
        _ => field.to_string(),
    }
}
