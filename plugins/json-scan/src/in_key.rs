//! Notices that a field which a plugin hides in the value is in the key of the record, in clear text.
//!
//! The plugin does not change such a key unasked, because other keys go to other partitions and replace nothing in a compacted topic. Values are
//! compared, not only names. So a key that an earlier plugin has hashed does not count.

use super::Json;
use super::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};

/// The fewest bytes of a value that is not in a key by chance.
const LONG: usize = 8;
/// The number of records in a row in which a shorter value must be the whole key.
const ENOUGH: u8 = 10;
/// Maximum number of bytes of a key that is searched. Each value at a path costs a search, and an array can have very many.
const MAX_SEARCHED: usize = 1024;
const CAUSE: &str = " is hidden in the value, but the key of the record has it in clear text";
const NEXT_STEP: &str = "hash it first with hash-fields: `key-fields` for a field of a JSON key, or `record-key = true` for the whole key. \
    Records then get other keys and partitions. To keep the key as it is, set `allow-in-key = true`";

/// The fields of a config that an instance compares with keys.
#[derive(Debug, Default)]
pub struct KeyWatch {
    fields: Vec<Field>,
    has_news: AtomicBool,
}

#[derive(Debug)]
struct Field {
    path: String,
    /// The last name of the path, with its quotes.
    name: String,
    /// Below [`ENOUGH`], the number of records in a row that had the value as their key. It is above that when the field is reported.
    evidence: AtomicU8,
}

impl KeyWatch {
    /// Watches these paths. The default watches none.
    pub fn new(paths: &[Path]) -> Self {
        let field =
            |path: &Path| Field { path: path.text.clone(), name: format!("\"{}\"", path.name()), evidence: 0.into() };
        Self { fields: paths.iter().map(field).collect(), has_news: false.into() }
    }

    /// Compares the value at the path with this position with the key of its record.
    #[inline]
    pub fn compare(&self, at: usize, value: Json, key: Option<&[u8]>) {
        let Some((field, key)) = self.fields.get(at).zip(key) else { return };
        let before = field.evidence.load(Relaxed);
        if before >= ENOUGH {
            return;
        }
        let evidence = match key {
            _ if key.len() > MAX_SEARCHED => u8::from(key == &*value.content_bytes()) * ENOUGH,
            [b'{', ..] => u8::from(is_member(value.text, &field.name, key)) * ENOUGH,
            // An escape has at most six bytes.
            _ if value.text.len() > 6 * key.len() + 2 => 0,
            _ => match &*value.content_bytes() {
                content if content.len() >= LONG => u8::from(places(content, key).next().is_some()) * ENOUGH,
                content => u8::from(!key.is_empty() && (key == content || key == value.text)) * (before + 1),
            },
        };
        field.evidence.store(evidence, Relaxed);
        if evidence == ENOUGH {
            self.has_news.store(true, Relaxed);
        }
    }

    /// Passes a warning for each field that was found in a key to a function, once.
    #[inline]
    pub fn report(&self, warn: fn(&str)) {
        if self.has_news.load(Relaxed) {
            self.report_news(warn);
        }
    }

    #[cold]
    fn report_news(&self, warn: fn(&str)) {
        self.has_news.store(false, Relaxed);
        for field in self.fields.iter().filter(|field| field.evidence.load(Relaxed) == ENOUGH) {
            field.evidence.store(ENOUGH + 1, Relaxed);
            warn(&["the field ", &field.path, CAUSE, "; ", NEXT_STEP].concat());
        }
    }
}

/// Returns the offsets at which a key has some bytes, of which there is at least one.
fn places<'a>(bytes: &'a [u8], key: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    let is_same =
        move |window: &[u8]| window.first() == bytes.first() && window.last() == bytes.last() && window == bytes;
    key.windows(bytes.len()).enumerate().filter(move |(_, window)| is_same(window)).map(|(at, _)| at)
}

/// Returns true if a JSON object, or one within it, has a field with this value. A short value must also have the name.
fn is_member(value: &[u8], name: &str, key: &[u8]) -> bool {
    places(value, key).any(|at| {
        let is_whole = matches!(key[at + value.len()..].trim_ascii_start(), [b',' | b'}', ..]);
        let before = key[..at].trim_ascii_end().strip_suffix(b":").map(<[u8]>::trim_ascii_end);
        // The types in a schema, such as "string", have no more bytes with their quotes.
        is_whole && before.is_some_and(|it| value.len() >= LONG + 2 || it.ends_with(name.as_bytes()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Returns the number of warnings for records with these values of `after.id` and these keys.
    fn warnings(records: &[(&str, &str)]) -> usize {
        thread_local!(static COUNT: Cell<usize> = const { Cell::new(0) });
        let watch = KeyWatch::new(&[Path::try_from("after.id".to_owned()).unwrap()]);
        for (value, key) in records {
            watch.compare(0, Json::parse(value.as_bytes()).unwrap(), Some(key.as_bytes()));
            watch.report(|_| COUNT.set(COUNT.get() + 1));
        }
        COUNT.take()
    }

    #[test]
    fn a_value_in_the_key_is_reported_once() {
        for record in [
            ("7", r#"{"id":7}"#),
            (r#""a""#, r#"{ "shop" : 1, "id" : "a" }"#),
            ("7", r#"{"schema":{"type":"struct"},"payload":{"id":7}}"#),
            (r#""ada@example.com""#, r#"{"renamed":"ada@example.com"}"#),
            (r#""\u0061da@example.com""#, "ada@example.com"),
            (r#""ada@example.com""#, "eu/ada@example.com"),
            ("123456789", "123456789"),
        ] {
            assert_eq!([warnings(&[record]), warnings(&[record; 30])], [1, 1], "{record:?}");
        }
    }

    #[test]
    fn a_value_that_may_be_in_the_key_by_chance_is_not_reported() {
        for record in [
            ("7", r#"{"id":77}"#),
            ("7", r#"{"shop":7,"paid":7}"#),
            (r#""string""#, r#"{"schema":{"type":"string"},"payload":"x"}"#),
            (r#""ada@example.com""#, r#"{"id":"9bc245ae"}"#),
            ("7", "17"),
            (r#""""#, ""),
        ] {
            assert_eq!(warnings(&[record; 30]), 0, "{record:?}");
        }
    }

    #[test]
    fn a_long_key_is_only_compared_as_a_whole() {
        let key = "a".repeat(MAX_SEARCHED + 1);
        assert_eq!(warnings(&[(r#""aaaaaaaaaa""#, &key)]), 0);
        assert_eq!(warnings(&[(&format!(r#""{key}""#), &key)]), 1);
    }

    #[test]
    fn a_short_value_must_be_the_whole_key_in_ten_records_in_a_row() {
        let nine = [(r#""ada""#, "ada"); 9];
        assert_eq!(warnings(&[&nine[..], &[("1", "2")], &nine].concat()), 0);
        assert_eq!(warnings(&[&nine[..], &[("1", "1")]].concat()), 1);
    }
}
