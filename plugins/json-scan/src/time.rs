//! Reads and writes the dates and times of typed records. A time is a number of nanoseconds since 1970-01-01 UTC, or since midnight.

use super::calendar::Date;
use super::iso::Iso;
use super::types::Type;
use super::{Json, Kind};

/// The nanoseconds of a millisecond.
pub const MILLISECOND: i128 = 1_000_000;
/// The nanoseconds of a second.
pub const SECOND: i128 = 1000 * MILLISECOND;
/// The nanoseconds of a day.
pub const DAY: i128 = 86_400 * SECOND;

/// The fields of `google.type.TimeOfDay`, with their units.
const CLOCK: [(&str, i128); 4] =
    [("hours", 3600 * SECOND), ("minutes", 60 * SECOND), ("seconds", SECOND), ("nanos", 1)];

/// A date or a time that a config has as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// A time of RFC 3339.
    Instant(i128),
    /// A date, or a date and a time without a zone. It counts as UTC.
    Local(i128),
    /// A time of day.
    Clock(i128),
}

impl Moment {
    /// Parses `2024-02-29T12:00:00Z`, `2024-02-29T12:00:00`, `2024-02-29` or `12:00:00`.
    pub fn parse(text: &str) -> Option<Self> {
        let parts = Iso::parse(text.as_bytes())?;
        let clock = parts.clock.filter(|_| parts.offset.is_none()).map(Self::Clock);
        parts.instant().map(Self::Instant).or(parts.local().map(Self::Local)).or(clock)
    }

    /// Returns its time, if the values of a type are compared with it by value. A timestamp that is a text is still one for a part of a time.
    pub const fn for_type(self, of: Type) -> Option<i128> {
        match self {
            Self::Clock(time) if of.is_time_of_day() => Some(time),
            _ if of.is_time_of_day() || !of.is_temporal() => None,
            Self::Instant(time) => Some(time),
            Self::Local(time) if !matches!(of, Type::TimestampText) => Some(time),
            _ => None,
        }
    }
}

/// Returns the time of a value, unless it is none of this type. A `google.type.Date` can be only a part of a date.
pub fn read(of: Type, value: Json<'_>) -> Option<i128> {
    let number = |value: Json<'_>| value.content().parse::<i64>().ok().filter(|_| value.kind == Kind::Number);
    let part = |name| number(value.field(name)?);
    match of {
        Type::TimestampText => Iso::parse(value.content().as_bytes())?.instant(),
        Type::DateMessage => {
            let year = part("year").filter(|year| *year > 0)?;
            let date = Date::new(year, part("month")?, part("day")?)?;
            Some(i128::from(date.days()) * DAY)
        }
        Type::TimeMessage => CLOCK.iter().map(|(name, unit)| Some(i128::from(part(name)?) * unit)).sum(),
        _ => Some(i128::from(number(value)?) * of.unit()?),
    }
}

/// Returns the date of a time in the years 1 to 9999.
fn date(time: i128) -> Option<Date> {
    let date = Date::from_days(time.div_euclid(DAY).try_into().ok()?);
    (1..=9999).contains(&date.year()).then_some(date)
}

/// Returns the hours, the minutes, the seconds and the nanoseconds of a time.
fn clock(time: i128) -> [i128; 4] {
    let seconds = time.rem_euclid(DAY) / SECOND;
    [seconds / 3600, seconds / 60 % 60, seconds % 60, time.rem_euclid(SECOND)]
}

/// Returns the JSON of a time in a type. It is rounded down to the unit of that.
pub fn write(of: Type, time: i128) -> Option<String> {
    Some(match of {
        Type::TimestampText => format!("\"{}\"", text(of, time)?),
        Type::DateMessage => {
            let date = date(time)?;
            format!(r#"{{"year":{},"month":{},"day":{}}}"#, date.year(), date.month(), date.day())
        }
        Type::TimeMessage => {
            let [hours, minutes, seconds, nanos] = clock(time);
            format!(r#"{{"hours":{hours},"minutes":{minutes},"seconds":{seconds},"nanos":{nanos}}}"#)
        }
        _ if of.is_time_of_day() => (time.rem_euclid(DAY) / of.unit()?).to_string(),
        _ => time.div_euclid(of.unit()?).to_string(),
    })
}

/// Returns a time of a type in ISO 8601, with 3, 6 or 9 digits after the second.
pub fn text(of: Type, time: i128) -> Option<String> {
    let [hours, minutes, seconds, nanos] = clock(time);
    let fraction = format!("{nanos:09}");
    let fraction = fraction.strip_suffix("000000").or_else(|| fraction.strip_suffix("000")).unwrap_or(&fraction);
    let clock = format!("{hours:02}:{minutes:02}:{seconds:02}.{fraction}");
    Some(match of {
        _ if of.is_time_of_day() => clock,
        _ if of.is_date() => date(time)?.to_string(),
        _ => format!("{}T{clock}Z", date(time)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_json_of_each_type_is_read_written_and_equal_to_its_text() {
        for (of, json, iso) in [
            (Type::Date, "19000", "2022-01-08"),
            (Type::Date, "-1", "1969-12-31"),
            (Type::DateMessage, r#"{"year":2022,"month":1,"day":8}"#, "2022-01-08"),
            (Type::TimeMillis, "3723004", "01:02:03.004"),
            (Type::TimeMessage, r#"{"hours":1,"minutes":2,"seconds":3,"nanos":4}"#, "01:02:03.000000004"),
            (Type::TimestampMicros, "-1", "1969-12-31T23:59:59.999999Z"),
            (Type::TimestampText, r#""2024-02-29T12:00:00.000Z""#, "2024-02-29T12:00:00.000Z"),
        ] {
            let time = read(of, Json::parse(json.as_bytes()).unwrap()).unwrap();
            assert_eq!([write(of, time).unwrap(), text(of, time).unwrap()], [json, iso]);
            assert_eq!(Moment::parse(iso).unwrap().for_type(of), Some(time), "{iso}");
        }
    }

    #[test]
    fn a_number_is_no_moment_and_a_time_of_day_is_no_date() {
        assert_eq!(["19000", "2022", "2022-01", "2022-13-01", ""].map(Moment::parse), [None; 5]);
        assert_eq!(Moment::parse("12:00:00").unwrap().for_type(Type::Date), None);
        assert_eq!(Moment::parse("2022-01-08").unwrap().for_type(Type::TimestampText), None);
    }
}
