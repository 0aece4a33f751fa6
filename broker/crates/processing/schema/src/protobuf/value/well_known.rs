//! The messages whose JSON is a string: `Timestamp`, `Duration` and `FieldMask` as in Protobuf's JSON mapping, and `confluent.type.Decimal`.

use super::fields::Fields;
use super::scalar::integer;
use super::wire::{self, WireType};
use crate::protobuf::plan::{Kind, TextForm, camel_case};
use crate::{ValueError, json};
use json_scan::calendar::Date;
use json_scan::{Json, Kind as JsonKind};
use num_bigint::BigInt;
use std::ops::RangeInclusive;

/// The seconds of the years 1 to 9999.
const TIMESTAMPS: RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The most seconds of a duration: 10,000 years.
const LONGEST: u64 = 315_576_000_000;
const NANOS: u64 = 1_000_000_000;
const DAY: i64 = 86_400;
/// The most digits of a decimal, and its largest scale.
const DIGITS: usize = 1000;

/// Appends the string for a message. Returns `None` and appends nothing if no string means its value.
pub fn write(form: TextForm, fields: &Fields<'_>, out: &mut Vec<u8>) -> Option<()> {
    let time = || (integer(Kind::Int64, fields.scalar(0)) as i64, integer(Kind::Int32, fields.scalar(1)) as i64);
    match form {
        TextForm::Timestamp => write_timestamp(time(), out),
        TextForm::Duration => write_duration(time(), out),
        TextForm::FieldMask => field_mask(fields).map(|text| json::write_text(text.as_bytes(), out)),
        TextForm::Decimal => decimal(fields).map(|text| json::write_text(text.as_bytes(), out)),
    }
}

/// Appends the fields for a string. `old` has those of the original.
pub fn read(form: TextForm, value: Json<'_>, old: &Fields<'_>, out: &mut Vec<u8>) -> Result<(), ValueError> {
    let expected = match form {
        TextForm::Timestamp => "a timestamp such as \"2026-01-31T12:00:00Z\"",
        TextForm::Duration => "a duration such as \"1.5s\"",
        TextForm::FieldMask => "paths such as \"user.firstName,total\"",
        TextForm::Decimal => "a decimal such as \"12.30\" with at most 1000 digits",
    };
    if value.kind != JsonKind::String && (form, value.kind) != (TextForm::Decimal, JsonKind::Number) {
        return Err(json::mismatch(expected, value.kind));
    }
    let text = value.content();
    let mut write_time =
        |(seconds, nanos)| [(1, seconds), (2, nanos)].into_iter().for_each(|it| write_integer(it, out));
    let written = match form {
        TextForm::Timestamp => read_timestamp(&text).map(&mut write_time),
        TextForm::Duration => read_duration(&text).map(&mut write_time),
        TextForm::FieldMask => read_field_mask(&text, out),
        TextForm::Decimal => read_decimal(&text, integer(Kind::Uint32, old.scalar(1)) as i64, out),
    };
    written.ok_or_else(|| ValueError::new(format!("expected {expected}, found another text")))
}

fn write_integer((number, value): (u32, i64), out: &mut Vec<u8>) {
    if value != 0 {
        wire::write_tag(number, WireType::Varint, out);
        wire::write_varint(value.cast_unsigned(), out);
    }
}

/// Appends a sign, and then the last digits of a number.
fn write_digits(sign: u8, mut number: u64, digits: usize, out: &mut Vec<u8>) {
    let mut text = [b'0'; 9];
    let text = text.get_mut(..digits).unwrap_or_default();
    for digit in text.iter_mut().rev() {
        (*digit, number) = (b'0' + (number % 10) as u8, number / 10);
    }
    out.push(sign);
    out.extend_from_slice(text);
}

fn write_fraction(nanos: u64, out: &mut Vec<u8>) {
    match nanos {
        0 => {}
        _ if nanos.is_multiple_of(1_000_000) => write_digits(b'.', nanos / 1_000_000, 3, out),
        _ if nanos.is_multiple_of(1000) => write_digits(b'.', nanos / 1000, 6, out),
        _ => write_digits(b'.', nanos, 9, out),
    }
}

fn digits(text: &str) -> Option<i64> {
    let add = |sum: i64, digit: u8| sum.checked_mul(10)?.checked_add(char::from(digit).to_digit(10)?.into());
    text.bytes().try_fold(0, add).filter(|_| !text.is_empty())
}

/// Splits seconds with a fraction into the text before the point and the nanoseconds.
fn read_fraction(text: &str) -> Option<(&str, i64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction = if fraction.is_empty() { "0" } else { fraction };
    let missing = 9_u32.checked_sub(u32::try_from(fraction.len()).ok()?)?;
    Some((whole, digits(fraction)? * 10_i64.pow(missing)))
}

fn write_timestamp((seconds, nanos): (i64, i64), out: &mut Vec<u8>) -> Option<()> {
    let nanos = u64::try_from(nanos).ok().filter(|nanos| *nanos < NANOS && TIMESTAMPS.contains(&seconds))?;
    let date = Date::from_days(seconds.div_euclid(DAY));
    let month = date.month().unsigned_abs();
    let day = date.day().unsigned_abs();
    let time = seconds.rem_euclid(DAY).unsigned_abs();
    write_digits(b'"', date.year().unsigned_abs(), 4, out);
    for (sign, number) in [(b'-', month), (b'-', day), (b'T', time / 3600), (b':', time / 60 % 60), (b':', time % 60)] {
        write_digits(sign, number, 2, out);
    }
    write_fraction(nanos, out);
    out.extend_from_slice(b"Z\"");
    Some(())
}

/// Reads numbers with a sign between them, each with at most so many digits.
fn numbers<const N: usize>(text: &str, sign: char, lengths: [usize; N]) -> Option<[i64; N]> {
    let (mut parts, mut all) = (text.split(sign), [0; N]);
    for (number, length) in all.iter_mut().zip(lengths) {
        *number = digits(parts.next().filter(|part| part.len() <= length)?)?;
    }
    parts.next().is_none().then_some(all)
}

/// Reads a time of RFC 3339. As for Google's parser in Python, only the year needs its leading zeros.
fn read_timestamp(text: &str) -> Option<(i64, i64)> {
    let (date, time) = text.split_once(['T', 't']).filter(|(date, _)| date.find('-') == Some(4))?;
    let (time, zone) = time.split_at_checked(time.find(['Z', 'z', '+', '-'])?)?;
    let offset = match zone.split_at_checked(1)? {
        ("Z" | "z", "") => 0,
        (sign @ ("+" | "-"), offset) => {
            let [hours @ ..24, minutes @ ..60] = numbers(offset, ':', [2, 2])? else { return None };
            (hours * 3600 + minutes * 60) * if sign == "-" { -1 } else { 1 }
        }
        _ => return None,
    };
    let (time, nanos) = read_fraction(time)?;
    let [year, month, day] = numbers(date, '-', [4, 2, 2])?;
    let [hour, minute, second] = numbers(time, ':', [2, 2, 2])?;
    let seconds = Date::new(year, month, day)?.days() * DAY + hour * 3600 + minute * 60 + second - offset;
    let is_valid = hour < 24 && minute < 60 && second < 60 && TIMESTAMPS.contains(&seconds);
    is_valid.then_some((seconds, nanos))
}

fn write_duration((seconds, nanos): (i64, i64), out: &mut Vec<u8>) -> Option<()> {
    if seconds.unsigned_abs() > LONGEST || nanos.unsigned_abs() >= NANOS || seconds.signum() * nanos.signum() < 0 {
        return None;
    }
    out.extend_from_slice(if seconds < 0 || nanos < 0 { b"\"-" } else { b"\"" });
    json::write_integer(seconds.unsigned_abs(), out);
    write_fraction(nanos.unsigned_abs(), out);
    out.extend_from_slice(b"s\"");
    Some(())
}

fn read_duration(text: &str) -> Option<(i64, i64)> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text.strip_prefix('+').unwrap_or(text)), |text| (-1, text));
    let (seconds, nanos) = read_fraction(text.strip_suffix('s')?)?;
    Some((sign * digits(seconds).filter(|seconds| seconds.unsigned_abs() <= LONGEST)?, sign * nanos))
}

/// Returns the path of a field mask for its JSON.
fn snake_case(path: &str) -> String {
    let mut out = String::new();
    for letter in path.chars() {
        out.extend(letter.is_ascii_uppercase().then_some('_').into_iter().chain([letter.to_ascii_lowercase()]));
    }
    out
}

fn field_mask(fields: &Fields<'_>) -> Option<String> {
    let paths = fields.of(0).iter().map(|item| {
        let path = str::from_utf8(item.bytes).ok()?;
        let is_plain = |json: &str| !json.is_empty() && json.chars().all(|it| it.is_ascii_alphanumeric() || it == '.');
        Some(camel_case(path)).filter(|json| is_plain(json) && snake_case(json) == path)
    });
    Some(paths.collect::<Option<Vec<_>>>()?.join(","))
}

fn read_field_mask(text: &str, out: &mut Vec<u8>) -> Option<()> {
    let mut paths = text.split(',').filter(|_| !text.is_empty());
    paths.try_for_each(|path| (!path.contains('_')).then(|| wire::write_bytes(1, snake_case(path).as_bytes(), out)))
}

fn decimal(fields: &Fields<'_>) -> Option<String> {
    let (bytes, scale) = (fields.scalar(0), integer(Kind::Int32, fields.scalar(2)) as i32);
    if scale.unsigned_abs() as usize > DIGITS || bytes.len() > DIGITS {
        return None;
    }
    let text = json::decimal_text(bytes, scale);
    let digits = text.trim_start_matches('-').len() - usize::from(scale > 0);
    (digits <= DIGITS).then_some(text)
}

/// Readers round a decimal to its precision, so that is at least the number of its digits.
fn read_decimal(text: &str, old_precision: i64, out: &mut Vec<u8>) -> Option<()> {
    let (is_negative, text) = text.strip_prefix('-').map_or((false, text), |text| (true, text));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    if all.len() > DIGITS || !all.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let scale = i32::try_from(fraction.len()).ok()?.checked_sub(exponent.parse().ok()?)?;
    let magnitude: BigInt = all.parse().ok()?;
    let precision = i64::try_from(all.trim_start_matches('0').len().max(1)).ok()?;
    wire::write_bytes(1, &if is_negative { -magnitude } else { magnitude }.to_signed_bytes_be(), out);
    write_integer((2, precision.max(old_precision)), out);
    write_integer((3, scale.into()), out);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_day_of_four_centuries_follows_the_one_before() {
        let (mut date, first) = ([1600, 1, 1], read_timestamp("1600-01-01T00:00:00Z").unwrap().0);
        for seconds in (0..=146_097 + 366).map(|days| first + days * DAY) {
            let [year, month, day] = date;
            let (text, mut written) = (format!("{year}-{month:02}-{day:02}T00:00:00Z"), Vec::new());
            write_timestamp((seconds, 0), &mut written).unwrap();
            assert_eq!((written, read_timestamp(&text)), (format!("{text:?}").into_bytes(), Some((seconds, 0))));
            let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let length = if month == 2 { 28 + i64::from(is_leap) } else { 30 + (month + month / 8) % 2 };
            date = if day < length { [year, month, day + 1] } else { [year + month / 12, month % 12 + 1, 1] };
        }
        assert_eq!(read_timestamp("1970-01-01T00:00:00Z"), Some((0, 0)));
        assert_eq!(read_timestamp("1900-02-29T00:00:00Z"), None);
    }
}
