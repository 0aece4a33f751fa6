//! The subdirectory of a record.

use millrace::Record;

/// The most bytes of a name before it is shortened. File systems allow 255.
const LONGEST_NAME: usize = 160;
/// The first millisecond of the year 10000.
const END_OF_TIME: i64 = 253_402_300_800_000;

pub enum Layout {
    Flat,
    ByKey,
    ByTime(Vec<Token>),
}

/// A part of `path.format`.
#[derive(Clone, Copy)]
pub enum Token {
    Literal(char),
    Year,
    Month,
    Day,
    Hour,
    Minute,
}

impl Layout {
    /// Parses `path.format`. Fails with the reason.
    pub fn by_time(format: &str) -> Result<Self, String> {
        use Token::{Day, Hour, Literal, Minute, Month, Year};
        const FIELDS: [(&str, Token); 6] =
            [("YYYY", Year), ("yyyy", Year), ("MM", Month), ("dd", Day), ("HH", Hour), ("mm", Minute)];
        let (mut tokens, mut rest, mut is_quoted) = (Vec::new(), format, false);
        while let Some(next) = rest.chars().next() {
            let field = FIELDS.iter().find(|(name, _)| !is_quoted && rest.starts_with(name));
            match (field, next) {
                (Some((_, token)), _) => tokens.push(*token),
                (None, '\'') => is_quoted = !is_quoted,
                (None, _) if "/=-_.".contains(next) || next.is_ascii_digit() => tokens.push(Literal(next)),
                (None, _) if is_quoted && next.is_alphabetic() => tokens.push(Literal(next)),
                _ => return Err(format!("at `{rest}`: write YYYY, MM, dd, HH, mm, /=-_. or letters in single quotes")),
            }
            rest = rest.split_at(field.map_or(next.len_utf8(), |(name, _)| name.len())).1;
        }
        let mut example = String::new();
        write_time(&mut example, &tokens, 0);
        if is_quoted || example.split('/').any(|name| name.is_empty() || name.starts_with('.')) {
            return Err("close each quote, and write no name that is empty or begins with a dot".to_owned());
        }
        Ok(Self::ByTime(tokens))
    }

    /// Replaces `out` with the relative path of the record's subdirectory.
    pub fn subdirectory(&self, out: &mut String, record: Record<'_>) {
        out.clear();
        match (self, record.key()) {
            (Self::Flat, _) => {}
            (Self::ByKey, None) => out.push_str("no-key"),
            (Self::ByKey, Some(key)) => {
                out.push_str("key=");
                escape(out, key);
            }
            (Self::ByTime(tokens), _) if (0..END_OF_TIME).contains(&record.timestamp()) => {
                write_time(out, tokens, record.timestamp());
            }
            (Self::ByTime(_), _) => out.push_str("no-time"),
        }
    }
}

/// Appends bytes as a name that has no slash, does not begin with a dot, and is short enough. A shortened name ends with `~` and a
/// hash (FNV-1a) of all bytes.
pub fn escape(out: &mut String, bytes: &[u8]) {
    let start = out.len();
    for (index, &byte) in bytes.iter().enumerate() {
        if out.len() - start >= LONGEST_NAME {
            let step = |hash: u64, &byte: &u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
            return out.push_str(&format!("~{:016x}", bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)));
        }
        if byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_') || (byte == b'.' && index > 0) {
            out.push(byte.into());
        } else {
            out.push('%');
            let digits = [byte >> 4, byte & 15].map(|digit| char::from_digit(digit.into(), 16));
            out.extend(digits.iter().flatten().map(char::to_ascii_uppercase));
        }
    }
}

fn write_time(out: &mut String, tokens: &[Token], milliseconds: i64) {
    let minutes = milliseconds / 60_000;
    let (year, month, day) = date(minutes / 1440);
    for token in tokens {
        let (number, divisors): (i64, &[i64]) = match *token {
            Token::Literal(literal) => {
                out.push(literal);
                continue;
            }
            Token::Year => (year, &[1000, 100, 10, 1]),
            Token::Month => (month, &[10, 1]),
            Token::Day => (day, &[10, 1]),
            Token::Hour => (minutes / 60 % 24, &[10, 1]),
            Token::Minute => (minutes % 60, &[10, 1]),
        };
        out.extend(divisors.iter().map(|divisor| char::from(b'0' + (number / divisor % 10) as u8)));
    }
}

/// Returns the year, month and day for a number of days since 1970. It counts in years that begin in March, so that a leap day is last.
fn date(days: i64) -> (i64, i64, i64) {
    let quarter_days = 4 * (days + 719_468) + 3;
    let (century, in_century) = (quarter_days / 146_097, (quarter_days % 146_097) | 3);
    let (year, in_year) = (100 * century + in_century / 1461, in_century % 1461 / 4);
    let (month, day) = ((5 * in_year + 2) / 153, (5 * in_year + 2) % 153 / 5 + 1);
    if month < 10 { (year, month + 3, day) } else { (year + 1, month - 9, day) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};

    fn subdirectory(layout: &Layout, record: TestRecord) -> String {
        let mut out = String::new();
        layout.subdirectory(&mut out, TestBatch::from([record]).record(0));
        out
    }

    #[test]
    fn dates_agree_with_counting_the_days() {
        let (mut year, mut month, mut day) = (1970, 1, 1);
        for days in 0..200_000 {
            assert_eq!(date(days), (year, month, day));
            let is_leap = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let length = [31, 28 + i64::from(is_leap), 31, 30, 31, 30, 31, 31, 30, 31, 30, 31][month as usize - 1];
            (year, month, day) = match (month, day == length) {
                (12, true) => (year + 1, 1, 1),
                (_, true) => (year, month + 1, 1),
                _ => (year, month, day + 1),
            };
        }
    }

    #[test]
    fn a_time_is_formatted_in_utc() {
        let layout = Layout::by_time("'year'=YYYY/MM-dd/HHmm").unwrap();
        let at = |time| subdirectory(&layout, TestRecord::new().timestamp(time));
        assert_eq!([1_709_251_199_999, -1, i64::MAX].map(at), ["year=2024/02-29/2359", "no-time", "no-time"]);
    }

    #[test]
    fn a_format_cannot_leave_the_directory() {
        for format in ["../YYYY", "/YYYY", "YYYY//MM", "'..'", "", "'open", "year", "YYYY\0"] {
            assert!(Layout::by_time(format).is_err(), "{format}");
        }
    }

    #[test]
    fn a_hostile_key_becomes_one_short_name() {
        let of = |key: &[u8]| subdirectory(&Layout::ByKey, TestRecord::new().key(key));
        assert_eq!([of(b"../a"), of(b""), of(b"\0%\xff")], ["key=%2E.%2Fa", "key=", "key=%00%25%FF"]);
        assert_eq!(subdirectory(&Layout::ByKey, TestRecord::new()), "no-key");
        let (long, longer) = (of(&[b'/'; 5000]), of(&[b'/'; 5001]));
        assert!(long.len() < 200 && long != longer);
    }
}
