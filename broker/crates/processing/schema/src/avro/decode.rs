//! Reads a payload in one pass, and checks it or writes its JSON. Both are the same code, so they accept the same bytes.

use super::binary::{Blocks, Input, not_utf8};
use super::decimal::Stored;
use super::model::{Model, Node, Record, Shape};
use crate::{FieldEnd, Type, TypeId, ValueError, json, limits};
use std::collections::BTreeSet;
use uuid::Uuid;

/// Reads a whole payload. With `WRITES`, it appends the JSON, and for a record the ends of its fields.
pub(super) fn read<const WRITES: bool>(
    model: &Model,
    root: TypeId,
    payload: &[u8],
    (json, ends): (&mut Vec<u8>, Option<&mut Vec<FieldEnd>>),
) -> Result<(), ValueError> {
    whole(Reader::<WRITES>::new(model, Input(payload), json), root, ends)
}

/// Like [`read`], but the value of a union is in an object with the name of its branch, unless it is null.
pub(super) fn read_named(model: &Model, root: TypeId, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
    whole(Reader::<true> { names_branches: true, ..Reader::new(model, Input(payload), json) }, root, None)
}

#[inline]
fn whole<const WRITES: bool>(
    mut reader: Reader<'_, '_, WRITES>,
    root: TypeId,
    ends: Option<&mut Vec<FieldEnd>>,
) -> Result<(), ValueError> {
    let model = reader.model;
    match &model[root] {
        // Confluent's serializers write such a value without its length, whatever its logical type is.
        node @ Node { shape: Shape::Bytes, .. } => {
            let bytes = reader.input.take(reader.input.0.len())?;
            binary::<WRITES>(node, bytes, reader.json)?;
        }
        Node { shape: Shape::Record(record), .. } => reader.record(record, 1, ends)?,
        _ => reader.value(root, 0)?,
    }
    reader.input.end()?;
    reader.check_size()
}

/// Returns the bytes after a value, if it is valid.
pub fn skip<'a>(model: &Model, id: TypeId, input: Input<'a>) -> Option<Input<'a>> {
    let mut unused = Vec::new();
    let mut reader = Reader::<false>::new(model, input, &mut unused);
    reader.value(id, 0).ok().map(|()| reader.input)
}

/// Returns the JSON of the next value.
pub(super) fn json_of(model: &Model, id: TypeId, mut input: Input<'_>) -> Result<Vec<u8>, ValueError> {
    let mut json = Vec::new();
    append_json(model, id, &mut input, &mut json).map(|()| json)
}

/// Reads the next value, and appends its JSON.
pub fn append_json(model: &Model, id: TypeId, input: &mut Input<'_>, json: &mut Vec<u8>) -> Result<(), ValueError> {
    let mut reader = Reader::<true>::new(model, *input, json);
    reader.value(id, 0).map(|()| *input = reader.input)
}

/// Reads the content of bytes or of a fixed.
pub(super) fn binary<const WRITES: bool>(node: &Node, bytes: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
    let decimal = match node.logical.as_deref() {
        Some(&Type::Decimal { scale: Some(scale), .. }) => Some(Stored::new(bytes, scale.into())?),
        Some(Type::Decimal { scale: None, .. }) => Some(Stored::big(bytes)?),
        _ => None,
    };
    match decimal {
        _ if !WRITES => {}
        Some(decimal) => decimal.write_json(json),
        None if let (true, Ok(uuid)) = (node.is_uuid(), bytes.try_into()) => {
            json::write_text(Uuid::from_bytes(uuid).hyphenated().encode_lower(&mut [0; 36]).as_bytes(), json);
        }
        None => json::write_bytes(bytes, json),
    }
    Ok(())
}

/// Returns the depth of the values in a record, an array or a map.
#[inline]
pub(super) fn deeper(depth: usize) -> Result<usize, ValueError> {
    if depth < limits::DEPTH {
        return Ok(depth + 1);
    }
    Err(ValueError::new(format!("the value is nested deeper than {} levels", limits::DEPTH)))
}

/// Returns the error for [`limits::EMPTY_ELEMENTS`].
#[cold]
pub fn too_many_empty() -> ValueError {
    ValueError::new(format!("the value has more than {} elements that take no bytes", limits::EMPTY_ELEMENTS))
}

/// Returns the error for [`limits::JSON_BYTES`].
#[cold]
pub fn too_large() -> ValueError {
    ValueError::new(format!("the value has more than {} bytes once it is converted", limits::JSON_BYTES))
}

struct Reader<'a, 'r, const WRITES: bool> {
    model: &'r Model,
    input: Input<'a>,
    json: &'r mut Vec<u8>,
    /// The length of `json` before the value.
    start: usize,
    /// Without `WRITES`, the bytes of names and punctuation that the JSON would have. Their limit bounds the time.
    unwritten: usize,
    /// How many more elements and records may take no bytes.
    empty: usize,
    names_branches: bool,
}

impl<'a, 'r, const WRITES: bool> Reader<'a, 'r, WRITES> {
    fn new(model: &'r Model, input: Input<'a>, json: &'r mut Vec<u8>) -> Self {
        Self {
            model,
            input,
            start: json.len(),
            json,
            unwritten: 0,
            empty: limits::EMPTY_ELEMENTS,
            names_branches: false,
        }
    }

    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) {
        if WRITES { self.json.extend_from_slice(bytes) } else { self.unwritten += bytes.len() }
    }

    #[inline(always)]
    fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if WRITES {
            write(self.json);
        }
    }

    #[inline]
    fn check_size(&self) -> Result<(), ValueError> {
        let size = if WRITES { self.json.len() - self.start } else { self.unwritten };
        if size > limits::JSON_BYTES { Err(too_large()) } else { Ok(()) }
    }

    fn count_empty(&mut self) -> Result<(), ValueError> {
        self.empty = self.empty.checked_sub(1).ok_or_else(too_many_empty)?;
        Ok(())
    }

    fn value(&mut self, id: TypeId, depth: usize) -> Result<(), ValueError> {
        let node = &self.model[id];
        match &node.shape {
            Shape::Null => self.put(b"null"),
            Shape::Boolean => match self.input.fixed()? {
                [0] => self.put(b"false"),
                [1] => self.put(b"true"),
                _ => return Err(ValueError::new("a boolean is neither 0 nor 1")),
            },
            Shape::Int => self.input.int().map(|it| self.write(|json| json::write_integer(it, json)))?,
            Shape::Long => self.input.long().map(|it| self.write(|json| json::write_integer(it, json)))?,
            Shape::Float => {
                let number = f32::from_le_bytes(self.input.fixed()?);
                self.write(|json| json::write_float(number, json));
            }
            Shape::Double => {
                let number = f64::from_le_bytes(self.input.fixed()?);
                self.write(|json| json::write_float(number, json));
            }
            Shape::String => self.string().map(drop)?,
            Shape::Bytes => binary::<WRITES>(node, self.input.prefixed()?, self.json)?,
            Shape::Fixed(size) => binary::<WRITES>(node, self.input.take(*size)?, self.json)?,
            Shape::Enum(choice) => {
                let symbol = self.input.symbol(choice)?;
                self.put(b"\"");
                self.put(symbol.as_bytes());
                self.put(b"\"");
            }
            Shape::Array(items) => return self.array(*items, deeper(depth)?),
            Shape::Map(values) => return self.map(*values, deeper(depth)?),
            Shape::Record(record) => return self.record(record, deeper(depth)?, None),
            Shape::Union(union) => {
                let (_, branch) = self.input.branch(union)?;
                return if self.names_branches { self.named(branch, depth) } else { self.value(branch, depth) };
            }
        }
        Ok(())
    }

    #[cold]
    fn named(&mut self, branch: TypeId, depth: usize) -> Result<(), ValueError> {
        let node = &self.model[branch];
        if let Shape::Null = node.shape {
            return self.value(branch, depth);
        }
        self.put(b"{");
        self.write(|json| json::write_text(node.name().as_bytes(), json));
        self.put(b":");
        self.value(branch, depth).map(|()| self.put(b"}"))
    }

    #[inline(always)]
    fn string(&mut self) -> Result<&'a [u8], ValueError> {
        if !WRITES {
            return self.input.string();
        }
        let text = self.input.prefixed()?;
        if json::write_if_utf8(text, self.json) { Ok(text) } else { Err(not_utf8()) }
    }

    #[inline(never)]
    fn record(
        &mut self,
        record: &Record,
        depth: usize,
        mut ends: Option<&mut Vec<FieldEnd>>,
    ) -> Result<(), ValueError> {
        let before = self.input.0.len();
        self.put(b"{");
        for field in &record.fields {
            self.put(&field.key);
            let read = match field.absent_value() {
                None => self.value(field.of, depth),
                Some(default) => self.default(field.of, default),
            };
            read.and_then(|()| self.check_size()).map_err(|it| it.in_field(&field.name))?;
            if let Some(ends) = &mut ends {
                ends.push(FieldEnd { json: self.json.len() - self.start, payload: before - self.input.0.len() });
            }
        }
        self.put(b"}");
        if self.input.0.len() == before { self.count_empty() } else { Ok(()) }
    }

    #[cold]
    fn default(&mut self, id: TypeId, mut bytes: Input<'_>) -> Result<(), ValueError> {
        if WRITES { append_json(self.model, id, &mut bytes, self.json) } else { Ok(()) }
    }

    #[inline(never)]
    fn array(&mut self, items: TypeId, depth: usize) -> Result<(), ValueError> {
        // A record counts itself.
        let is_empty = matches!(self.model[items].shape, Shape::Null | Shape::Fixed(0));
        let (mut blocks, mut index) = (Blocks::default(), 0);
        self.put(b"[");
        while blocks.next(&mut self.input, self.empty)? {
            if index > 0 {
                self.put(b",");
            }
            if is_empty {
                self.count_empty()?;
            }
            self.value(items, depth).and_then(|()| self.check_size()).map_err(|error| error.in_element(index))?;
            index += 1;
        }
        self.put(b"]");
        Ok(())
    }

    #[inline(never)]
    fn map(&mut self, values: TypeId, depth: usize) -> Result<(), ValueError> {
        let (mut blocks, mut keys, mut index) = (Blocks::default(), Keys::default(), 0);
        self.put(b"{");
        while blocks.next(&mut self.input, 0)? {
            if index > 0 {
                self.put(b",");
            }
            let mut entry = || {
                if !keys.insert(index, self.string()?) {
                    return Err(ValueError::new("the map has this key twice"));
                }
                self.put(b":");
                self.value(values, depth).and_then(|()| self.check_size())
            };
            entry().map_err(|error| error.in_element(index))?;
            index += 1;
        }
        self.put(b"}");
        Ok(())
    }
}

/// The keys of a map. A small one needs no allocation.
#[derive(Default)]
pub struct Keys<'a> {
    first: [&'a [u8]; 16],
    others: BTreeSet<&'a [u8]>,
}

impl<'a> Keys<'a> {
    /// Adds the key that follows `count` others. Returns false if it is one of them.
    pub fn insert(&mut self, count: usize, key: &'a [u8]) -> bool {
        let is_new = !self.first.iter().take(count).any(|earlier| *earlier == key);
        match self.first.get_mut(count) {
            Some(place) => *place = key,
            None => return is_new && self.others.insert(key),
        }
        is_new
    }
}
