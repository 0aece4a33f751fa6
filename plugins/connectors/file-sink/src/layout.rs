//! The subdirectory of a record.

use json_scan::calendar::UtcTime;
use millrace::Record;
use percent_encoding::percent_encode_byte;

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
            out.push_str(percent_encode_byte(byte));
        }
    }
}

fn write_time(out: &mut String, tokens: &[Token], milliseconds: i64) {
    let UtcTime { date, clock } = UtcTime::from_millis(milliseconds).unwrap_or(UtcTime::EPOCH);
    for token in tokens {
        let (number, divisors): (i64, &[i64]) = match *token {
            Token::Literal(literal) => {
                out.push(literal);
                continue;
            }
            Token::Year => (date.year().abs(), &[1000, 100, 10, 1]),
            Token::Month => (date.month(), &[10, 1]),
            Token::Day => (date.day(), &[10, 1]),
            Token::Hour => (clock.hour().into(), &[10, 1]),
            Token::Minute => (clock.minute().into(), &[10, 1]),
        };
        out.extend(divisors.iter().map(|divisor| char::from(b'0' + (number / divisor % 10) as u8)));
    }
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
