//! The values of a group, for the functions that need all of them.
//!
//! An argument is a row of its place, its value, and for `string_agg` its separator. The place is bytes that have the order of
//! `ORDER BY`, so a result does not depend on the order in which the rows arrive.
//!
//! The entries stay encoded, because each row reads and writes all of them. An entry is the place, the other fields, and the
//! number of such arguments.

use crate::{Error, Value, codec};
use serde::{Deserialize, Serialize};

/// Maximum number of bytes of the values and the places of one call in one group. An entry of a state has 8 MiB, of
/// which this leaves some for the key of the group and for its other calls.
const MAX_BYTES: usize = 8000 << 10;

/// What is computed from the values of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Collected {
    /// `array_agg`
    Array,
    /// `string_agg`
    Text,
    /// `percentile_cont` of doubles, with the bits of its fraction.
    Continuous(u64),
    /// `percentile_disc`, with the bits of its fraction.
    Discrete(u64),
    /// `mode`
    Mode,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Collection {
    entries: Vec<u8>,
    /// Whether a result has a value as often as it was added. Each of these then counts against the limit.
    repeats: bool,
}

#[derive(Clone, Copy)]
struct Entry<'a> {
    place: &'a [u8],
    fields: &'a [u8],
    count: i64,
}

impl<'a> Entry<'a> {
    fn read(input: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            place: codec::read_bytes(input)?,
            fields: codec::read_bytes(input)?,
            count: codec::read_integer(input)?,
        })
    }

    fn write(self, out: &mut Vec<u8>) {
        codec::write_bytes(self.place, out);
        codec::write_bytes(self.fields, out);
        codec::write_integer(self.count, out);
    }

    /// Returns its value, and its separator or null.
    fn decode(mut self) -> (Value, Value) {
        let mut next = || codec::read(&mut self.fields).unwrap_or_default();
        (next(), next())
    }
}

impl Collection {
    pub fn new(result: Collected) -> Self {
        Self { entries: Vec::new(), repeats: matches!(result, Collected::Array | Collected::Text) }
    }

    fn entries(&self) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = self.entries.as_slice();
        std::iter::from_fn(move || Entry::read(&mut rest))
    }

    /// Adds an argument, or removes it if `count` is negative.
    pub fn change(&mut self, argument: &Value, count: i64) -> Result<(), Error> {
        let Value::Row(parts) = argument else { return Err(Error::mismatch()) };
        let [Value::Bytes(place), values @ ..] = &**parts else { return Err(Error::mismatch()) };
        let mut fields = Vec::new();
        values.iter().for_each(|value| codec::write(value, &mut fields));
        self.merge_entries(&mut [Entry { place, fields: &fields, count }].into_iter())
    }

    pub fn merge(&mut self, other: &Self) -> Result<(), Error> {
        self.merge_entries(&mut other.entries())
    }

    /// Adds the counts of entries, which must be in order.
    fn merge_entries<'a>(&mut self, changes: &mut dyn Iterator<Item = Entry<'a>>) -> Result<(), Error> {
        let mut merged = Vec::with_capacity(self.entries.len() + 64);
        let mut size = 0_usize;
        // An argument is retracted without being there if the fault policy has skipped its row.
        let mut keep = |entry: Entry| {
            if let Ok(count @ 1..) = usize::try_from(entry.count) {
                let copies = if self.repeats { count } else { 1 };
                size = size.saturating_add((entry.place.len() + entry.fields.len()).saturating_mul(copies));
                entry.write(&mut merged);
            }
        };
        let mut own = self.entries().peekable();
        for change in changes {
            let order = |entry: &Entry| (entry.place, entry.fields).cmp(&(change.place, change.fields));
            while let Some(earlier) = own.next_if(|entry| order(entry).is_lt()) {
                keep(earlier);
            }
            let before = own.next_if(|entry| order(entry).is_eq()).map_or(0, |same| same.count);
            keep(Entry { count: before + change.count, ..change });
        }
        own.for_each(keep);
        if size.max(merged.len()) > MAX_BYTES {
            return Err(self.too_large());
        }
        self.entries = merged;
        Ok(())
    }

    #[cold]
    fn too_large(&self) -> Error {
        let (functions, advice) = match self.repeats {
            true => ("array_agg, string_agg and json_agg", "use smaller groups or a window"),
            false => ("percentiles and mode", "round the values, or use approx_percentile"),
        };
        Error::new(format!("{functions} keep at most {} KiB of values for a group; {advice}", MAX_BYTES >> 10))
    }

    /// Returns the result, which is null without values.
    pub fn finish(&self, result: Collected) -> Value {
        let count: i64 = self.entries().map(|entry| entry.count).sum();
        let all = || self.entries().flat_map(|entry| std::iter::repeat_n(entry.decode(), entry.count as usize));
        match result {
            _ if count == 0 => Value::Null,
            Collected::Array => Value::array(all().map(|(value, _)| value).collect()),
            Collected::Text => {
                let parts = Vec::from_iter(all().flat_map(|(value, separator)| [separator, value]).skip(1));
                Value::text(&String::from_iter(parts.iter().filter_map(Value::as_text)))
            }
            Collected::Discrete(fraction) => self.nth((f64::from_bits(fraction) * count as f64).ceil() as i64 - 1),
            Collected::Continuous(fraction) => {
                let position = f64::from_bits(fraction) * (count - 1) as f64;
                match (self.nth(position.floor() as i64), self.nth(position.ceil() as i64)) {
                    (Value::Double(low), Value::Double(high)) if position.fract() > 0.0 => {
                        Value::Double(low + position.fract() * (high - low))
                    }
                    (exact, _) => exact,
                }
            }
            Collected::Mode => self.mode(),
        }
    }

    /// Returns the value at a position from 0.
    fn nth(&self, mut position: i64) -> Value {
        let found = self.entries().find(|entry| {
            position -= entry.count;
            position < 0
        });
        found.map_or(Value::Null, |entry| entry.decode().0)
    }

    /// Returns the first of the most frequent values. Equal ones have one place, however they are spelled.
    fn mode(&self) -> Value {
        let entries = Vec::from_iter(self.entries());
        let frequency = |equal: &&[Entry]| std::cmp::Reverse(equal.iter().map(|entry| entry.count).sum::<i64>());
        let most = entries.chunk_by(|a, b| a.place == b.place).min_by_key(frequency);
        most.map_or(Value::Null, |equal| equal[0].decode().0)
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        codec::write_bytes(&self.entries, out);
    }

    pub fn load(&mut self, input: &mut &[u8]) -> Option<()> {
        self.entries = codec::read_bytes(input)?.to_vec();
        Some(())
    }
}
