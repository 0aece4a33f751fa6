//! Writes the payload for JSON, in one pass if the fields are in the order of the schema.
//!
//! The encoder reads the original payload alongside. Each method that writes a value also moves [`Encoder::original`] past the value at the same
//! place: the same field, the same key, or the same index. Where the original has no such place, it is `None` meanwhile.

mod copy;
mod scalars;
mod splice;
mod unions;

pub(super) use copy::copy;
pub(super) use splice::splice;

use super::binary::{Blocks, Input, Prefix, write_prefixed};
use super::decode::{self, deeper, too_large, too_many_empty};
use super::model::{Field, Model, Node, Record, Shape};
use crate::json::enter;
use crate::{TypeId, ValueError, limits};
use json_scan::{Json, Kind, Name, Scanner};
use std::collections::BTreeMap;
use std::ops::Range;

/// Appends a whole payload.
pub(super) fn write(
    model: &Model,
    root: TypeId,
    json: &[u8],
    original: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), ValueError> {
    whole(Encoder::new(model, json, original, out), root, json)
}

/// Like [`write`], for JSON that names the branches of unions.
pub(super) fn write_named(
    model: &Model,
    root: TypeId,
    json: &[u8],
    original: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), ValueError> {
    whole(Encoder { names_branches: true, ..Encoder::new(model, json, original, out) }, root, json)
}

fn whole(mut encoder: Encoder<'_>, root: TypeId, json: &[u8]) -> Result<(), ValueError> {
    if json.len() > limits::JSON_BYTES {
        return Err(ValueError::new(format!("the JSON has more than {} bytes", limits::JSON_BYTES)));
    }
    let mut scanner = Scanner::new(json)?;
    let (model, original) = (encoder.model, encoder.original.map(|input| input.0));
    match &model[root] {
        // Confluent's serializers write such a value without its length, whatever its logical type is.
        node @ Node { shape: Shape::Bytes, .. } => encoder.binary(node, scanner.value()?, original)?,
        _ => encoder.value(root, &mut scanner, 0)?,
    }
    Ok(scanner.end()?)
}

struct Encoder<'a> {
    model: &'a Model,
    out: &'a mut Vec<u8>,
    /// The length of `out` before the payload.
    start: usize,
    /// The original from the place of the next value on.
    original: Option<Input<'a>>,
    /// What is left for work that is not in proportion to the JSON: trying branches, and filling in fields. Its unit is about one byte of JSON.
    fuel: usize,
    /// The number of unions around this value whose branch is being tried.
    trials: usize,
    /// Grows during a trial for each value that fits, but not exactly: decoding would not give the same JSON.
    liberties: usize,
    /// The outcomes of the trials within the outermost one.
    choices: BTreeMap<unions::ChoiceKey, Result<(usize, TypeId), ValueError>>,
    /// Whether the value of a union is in an object with the name of its branch.
    names_branches: bool,
}

impl<'a> Encoder<'a> {
    fn new(model: &'a Model, json: &[u8], original: Option<&'a [u8]>, out: &'a mut Vec<u8>) -> Self {
        let (start, fuel) = (out.len(), (json.len() + original.map_or(0, <[u8]>::len)).min(2 << 20) * 128 + (16 << 20));
        Self {
            model,
            out,
            start,
            original: original.map(Input),
            fuel,
            trials: 0,
            liberties: 0,
            choices: BTreeMap::new(),
            names_branches: false,
        }
    }

    /// Reads from the original, if there is one.
    #[inline(always)]
    fn follow<T>(&mut self, read: impl FnOnce(&mut Input<'a>) -> Result<T, ValueError>) -> Option<T> {
        let value = read(self.original.as_mut()?).ok();
        if value.is_none() {
            self.original = None;
        }
        value
    }

    /// Passes a value of the original.
    fn skip(&mut self, id: TypeId) {
        let Some(original) = self.original else { return };
        self.original = decode::skip(self.model, id, original);
        // Each trial passes the same bytes again.
        self.fuel = self.fuel.saturating_sub(original.0.len() - self.original.map_or(0, |rest| rest.0.len()));
    }

    /// Passes the header of a block of the original. Returns true if an element follows.
    #[inline]
    fn has_element(&mut self, blocks: &mut Blocks) -> bool {
        self.follow(|original| blocks.next(original, limits::EMPTY_ELEMENTS)) == Some(true)
    }

    fn spend(&mut self, fuel: usize) -> Result<(), ValueError> {
        self.fuel = self.fuel.saturating_sub(fuel);
        let reason = "it takes too many steps to choose the branches of unions and to fill in missing fields";
        if self.fuel == 0 { Err(ValueError::new(reason)) } else { Ok(()) }
    }

    /// Must precede the writing of bytes that the JSON does not have.
    fn allow(&mut self, bytes: usize) -> Result<(), ValueError> {
        if self.out.len() - self.start + bytes > limits::JSON_BYTES { Err(too_large()) } else { self.spend(bytes + 1) }
    }

    fn value(&mut self, id: TypeId, scanner: &mut Scanner<'_>, depth: usize) -> Result<(), ValueError> {
        let model = self.model;
        let node = &model[id];
        match &node.shape {
            Shape::Union(union) => self.union(id, union, scanner, depth),
            Shape::Record(record) => self.record(record, enter(scanner, Kind::Object)?, deeper(depth)?),
            Shape::Map(values) => self.map(*values, enter(scanner, Kind::Object)?, deeper(depth)?),
            Shape::Array(items) => self.array(*items, enter(scanner, Kind::Array)?, deeper(depth)?),
            _ => {
                // This is `Scanner::value`, without a further call for each field.
                let (kind, from) = (scanner.kind()?, scanner.offset());
                scanner.skip()?;
                self.scalar(node, Json { kind, text: scanner.text().get(from..scanner.offset()).unwrap_or_default() })
            }
        }
    }

    #[inline(never)]
    fn record(&mut self, record: &'a Record, scanner: &mut Scanner<'_>, depth: usize) -> Result<(), ValueError> {
        for (done, field) in record.fields.iter().enumerate() {
            match scanner.next_field()? {
                Some(name) if is_same(&name.plain, field.name.as_bytes()) => {
                    self.field(field, scanner, depth).map_err(|error| error.in_field(&field.name))?;
                }
                other => return self.unordered(record, done, other, scanner, depth),
            }
        }
        scanner.next_field()?.map_or(Ok(()), |name| Err(unexpected(record, &name)))
    }

    /// Writes the fields after the first `done` ones, in the order of the JSON from `next` on, and then sorts their bytes.
    #[inline(never)]
    fn unordered<'j>(
        &mut self,
        record: &'a Record,
        done: usize,
        mut next: Option<Name<'j>>,
        scanner: &mut Scanner<'j>,
        depth: usize,
    ) -> Result<(), ValueError> {
        let fields = record.fields.get(done..).unwrap_or_default();
        self.spend(fields.len())?;
        // Each field with its value in the original, and its bytes after `start`.
        let mut places: Vec<(_, _, Option<Range<usize>>)> = Vec::with_capacity(fields.len());
        for field in fields {
            places.push((field, self.original, None));
            if !field.is_absent {
                self.skip(field.of);
            }
        }
        let (after, start) = (self.original, self.out.len());
        while let Some(name) = next {
            let place = record.positions.get(&*name.plain).and_then(|at| places.get_mut(at.checked_sub(done)?));
            let Some((field, original, bytes @ None)) = place else { return Err(unexpected(record, &name)) };
            let from = self.out.len() - start;
            self.original = *original;
            self.field(field, scanner, depth).map_err(|error| error.in_field(&field.name))?;
            *bytes = Some(from..self.out.len() - start);
            next = scanner.next_field()?;
        }
        self.original = after;
        let written = self.out.split_off(start);
        for (field, _, bytes) in places {
            match bytes.and_then(|range| written.get(range)) {
                Some(bytes) => self.out.extend_from_slice(bytes),
                None if field.is_absent => {}
                None => self.missing(field).map_err(|error| error.in_field(&field.name))?,
            }
        }
        Ok(())
    }

    #[inline(always)]
    fn field(&mut self, field: &'a Field, scanner: &mut Scanner<'_>, depth: usize) -> Result<(), ValueError> {
        let Some(default) = field.absent_value() else { return self.value(field.of, scanner, depth) };
        let (original, start) = (self.original.replace(default), self.out.len());
        let written = self.value(field.of, scanner, depth);
        self.original = original;
        written.and_then(|()| field.unwrite(self.out, start))
    }

    fn missing(&mut self, field: &Field) -> Result<(), ValueError> {
        let reason = if field.default.is_some() { "its default does not have its type" } else { "it has no default" };
        let bytes = field.fallback.as_ref().ok_or_else(|| ValueError::new(format!("it is missing, and {reason}")))?;
        self.allow(bytes.len())?;
        self.out.extend_from_slice(bytes);
        self.liberties += 1;
        Ok(())
    }

    #[inline(never)]
    fn array(&mut self, items: TypeId, scanner: &mut Scanner<'_>, depth: usize) -> Result<(), ValueError> {
        let (prefix, mut count, mut blocks) = (Prefix::reserve(self.out), 0, Blocks::default());
        // Once the original's array has ended, this has what follows it.
        let mut after = None;
        while scanner.next_element()? {
            if self.original.is_some() && !self.has_element(&mut blocks) {
                after = self.original.take();
            }
            self.value(items, scanner, depth).map_err(|error| error.in_element(count))?;
            count += 1;
        }
        while self.has_element(&mut blocks) {
            self.skip(items);
        }
        self.original = self.original.or(after);
        if count > limits::EMPTY_ELEMENTS && prefix.following(self.out) == 0 {
            return Err(too_many_empty());
        }
        self.end_block(prefix, count);
        Ok(())
    }

    #[inline(never)]
    fn map(&mut self, values: TypeId, scanner: &mut Scanner<'_>, depth: usize) -> Result<(), ValueError> {
        let (prefix, mut count, mut blocks) = (Prefix::reserve(self.out), 0, Blocks::default());
        // Once the keys differ from the original's, this has its other entries and what follows them.
        let mut rest = None;
        while let Some(name) = scanner.next_field()? {
            if rest.is_none() && self.original.is_some() {
                let key = self.next_key(&mut blocks);
                if key != Some(&name.plain) {
                    rest = Some((self.entries(key, values, &mut blocks), self.original));
                }
            }
            if let Some((entries, _)) = &rest {
                self.original = entries.get(&*name.plain).copied();
            }
            write_prefixed(&name.plain, self.out);
            self.value(values, scanner, depth).map_err(|error| error.in_element(count))?;
            count += 1;
        }
        if let Some((_, after)) = rest {
            self.original = after;
        } else {
            while self.next_key(&mut blocks).is_some() {
                self.skip(values);
            }
        }
        self.end_block(prefix, count);
        Ok(())
    }

    fn next_key(&mut self, blocks: &mut Blocks) -> Option<&'a [u8]> {
        if self.has_element(blocks) { self.follow(Input::prefixed) } else { None }
    }

    /// Passes the entries of the original's map from the one whose key was just read, and returns their values.
    fn entries(
        &mut self,
        mut key: Option<&'a [u8]>,
        values: TypeId,
        blocks: &mut Blocks,
    ) -> BTreeMap<&'a [u8], Input<'a>> {
        let mut entries = BTreeMap::new();
        while let Some((found, value)) = key.zip(self.original) {
            entries.insert(found, value);
            self.skip(values);
            key = self.next_key(blocks);
        }
        entries
    }

    #[inline]
    fn end_block(&mut self, prefix: Prefix, count: usize) {
        if count > 0 {
            prefix.set(count, self.out);
            self.out.push(0);
        }
    }
}

/// Compares names. Those of up to 16 bytes need no call.
#[inline(always)]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    match one.len() {
        length if length != other.len() => false,
        1..4 => one.iter().zip(other).all(|(one, other)| one == other),
        4..8 => one.first_chunk::<4>() == other.first_chunk() && one.last_chunk::<4>() == other.last_chunk(),
        8..=16 => one.first_chunk::<8>() == other.first_chunk() && one.last_chunk::<8>() == other.last_chunk(),
        _ => one == other,
    }
}

#[cold]
fn unexpected(record: &Record, name: &Name<'_>) -> ValueError {
    let is_known = record.positions.contains_key(&*name.plain);
    ValueError::new(if is_known { "the JSON has it twice" } else { "the schema has no such field" })
        .in_field(&String::from_utf8_lossy(&name.plain))
}
