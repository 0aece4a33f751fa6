//! The cursor, which tells new records from those that are already written.
//!
//! Several records can have the same cursor, such as a time in seconds, and the server may get another one later. So the
//! cursor comes with fingerprints of the written records that have it.

use chrono::NaiveDate;
use std::cmp::Ordering;

/// The most bytes of a cursor or of a page token.
pub const LONGEST: usize = 4096;
/// The most fingerprints. It bounds the size of the offset.
const MOST_FINGERPRINTS: usize = 500;
const NANOS: i128 = 1_000_000_000;

/// A position in the records of the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    /// The value for the server, or `None` before the first record.
    pub value: Option<String>,
    /// The fingerprints of the written records that have this value. With `None`, all such records count as written.
    pub seen: Option<Vec<u64>>,
}

impl Cursor {
    /// Returns true if a record with the cursor `value` is already written.
    pub fn covers(&self, value: &str, record: &[u8]) -> bool {
        match self.compare(value) {
            Ordering::Less => true,
            Ordering::Equal => self.seen.as_ref().is_none_or(|seen| seen.contains(&fingerprint([record]))),
            Ordering::Greater => false,
        }
    }

    /// Moves the cursor so that it covers a record.
    pub fn advance(&mut self, value: &str, record: &[u8]) {
        match self.compare(value) {
            Ordering::Less => return,
            Ordering::Equal => self.seen = self.seen.take().filter(|seen| seen.len() < MOST_FINGERPRINTS),
            Ordering::Greater => {
                self.set(value);
                self.seen.get_or_insert_default().clear();
            }
        }
        if let Some(seen) = &mut self.seen {
            seen.push(fingerprint([record]));
        }
    }

    /// Replaces the value.
    pub fn set(&mut self, value: &str) {
        value.clone_into(self.value.get_or_insert_default());
    }

    fn compare(&self, value: &str) -> Ordering {
        self.value.as_deref().map_or(Ordering::Greater, |own| compare(value, own))
    }
}

/// Returns the 64-bit FNV-1a hash of parts that each end with a line feed. Offsets contain it, so it must not change.
pub fn fingerprint<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let bytes = parts.into_iter().flat_map(|part| part.iter().chain(b"\n"));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Compares two numbers or two times by their values, and other texts by their bytes.
fn compare(left: &str, right: &str) -> Ordering {
    let both = |parse: fn(&str) -> Option<i128>| Some(parse(left)?.cmp(&parse(right)?));
    both(decimal).or_else(|| both(time)).unwrap_or_else(|| left.cmp(right))
}

fn digits(text: &str) -> Option<i128> {
    text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse().ok())?
}

/// Returns a decimal number in billionths.
fn decimal(text: &str) -> Option<i128> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let fraction = fraction.get(..9).unwrap_or(fraction);
    let billionths = digits(fraction)? * 10_i128.pow(9 - fraction.len() as u32);
    Some(sign * digits(whole)?.checked_mul(NANOS)?.checked_add(billionths)?)
}

/// Returns a time of RFC 3339 in nanoseconds since 1970. A time without a zone counts as UTC.
fn time(text: &str) -> Option<i128> {
    let part = |start: usize, length: usize, ends: &[u8]| {
        ends.contains(text.as_bytes().get(start + length)?).then(|| digits(text.get(start..start + length)?))?
    };
    let (year, month, day) = (part(0, 4, b"-")?, part(5, 2, b"-")?, part(8, 2, b"Tt ")?);
    let (hour, minute, rest) = (part(11, 2, b":")?, part(14, 2, b":")?, text.get(17..)?);
    let (seconds, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len()));
    let zone_minutes = match zone {
        "" | "Z" | "z" => 0,
        _ => {
            let minutes = zone.get(3..)?.trim_start_matches(':');
            let minutes = digits(zone.get(1..3)?)? * 60 + minutes.get(..2).map_or(Some(0), digits)?;
            if zone.starts_with('-') { -minutes } else { minutes }
        }
    };
    let first = NaiveDate::from_ymd_opt(year.try_into().ok()?, month.try_into().ok()?, 1)?;
    let days = i128::from(first.to_epoch_days()) + day - 1;
    decimal(seconds)?.checked_add(((days * 24 + hour) * 60 + minute - zone_minutes) * 60 * NANOS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_times_are_compared_by_value() {
        for (less, greater) in [
            ("9", "10"),
            ("-2", "-1.5"),
            ("1.25", "1.3"),
            ("18446744073709551616", "18446744073709551617"),
            ("2024-05-01T10:00:00Z", "2024-05-01T10:00:00.5Z"),
            ("2024-10-27T02:30:00+02:00", "2024-10-27T02:10:00+0100"),
            ("2024-03-01T00:30:00+01", "2024-02-29 23:45:00"),
            ("2024-01-01T00:30:00Z", "2023-12-31T20:00:00-05:00"),
            ("01HZ", "01J0"),
            ("2024-05-01T10:00:üü", "2024-05-01T10:00:üüü"),
        ] {
            assert_eq!((compare(less, greater), compare(greater, less)), (Ordering::Less, Ordering::Greater), "{less}");
        }
    }

    #[test]
    fn a_later_record_with_the_same_cursor_is_new() {
        let mut cursor = Cursor::default();
        cursor.advance("5", b"a");
        cursor.advance("4", b"z");
        assert!(cursor.covers("5", b"a") && cursor.covers("4", b"b"));
        assert!(!cursor.covers("5", b"b") && !cursor.covers("6", b"a"));
    }

    #[test]
    fn too_many_records_with_one_cursor_all_count_as_written() {
        let mut cursor = Cursor::default();
        (0..MOST_FINGERPRINTS + 2).for_each(|number| cursor.advance("5", &number.to_le_bytes()));
        assert_eq!(cursor, Cursor { value: Some("5".into()), seen: None });
    }

    #[test]
    fn the_fingerprint_is_frozen() {
        assert_eq!(fingerprint([b"foobar".as_slice()]), 0x3453_16a7_168b_8506);
    }
}
