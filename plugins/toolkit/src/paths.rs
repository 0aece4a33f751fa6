//! Finds and replaces the values at the paths of a config.

use crate::{Json, Kind, Reader, ValueError, check_growth};
use json_scan::path::{self, Fields};

/// The path of a field.
#[derive(Clone, Debug)]
pub struct Path {
    /// The path as the config has it.
    pub text: String,
    /// Its names. There is at least one.
    pub names: Vec<String>,
}

impl Path {
    /// Parses a path.
    pub fn parse(text: &str) -> Result<Self, String> {
        let names = path::parse(text)?.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        Ok(Self { text: text.to_owned(), names })
    }

    /// Returns the last name.
    pub fn name(&self) -> &str {
        self.names.last().map_or("", String::as_str)
    }

    /// Returns the value at this path, which does not pass through arrays.
    pub fn find<'a>(&self, mut value: Json<'a>) -> Option<Json<'a>> {
        for name in &self.names {
            value = value.field(name)?;
        }
        Some(value)
    }

    /// Like [`Self::find`], but rejects the record if the field is missing or null.
    pub fn require<'a>(&self, value: Json<'a>) -> Result<Json<'a>, ValueError> {
        self.find(value).filter(|found| found.kind != Kind::Null).ok_or_else(|| self.rejects("is missing or null"))
    }

    /// Returns a rejection that names the field.
    pub fn rejects(&self, reason: &str) -> ValueError {
        ValueError::Rejected(format!("the field {} {reason}", self.text))
    }
}

impl Json<'_> {
    /// Returns the field with this name, if this value is an object.
    pub fn field(self, wanted: &str) -> Option<Self> {
        if self.kind != Kind::Object {
            return None;
        }
        let mut found = None;
        let read = Reader::new(self.text).ok()?.fields(&mut |reader, name| {
            let value = reader.value()?;
            if name.plain == wanted.as_bytes() {
                found = Some(value);
            }
            Ok(())
        });
        read.ok().and(found)
    }
}

/// A field in a tree of paths. Its entry is the position of the path that ends there.
pub type Node = Fields<Option<usize>>;

/// Gets the position of a path and the value there, and appends the new value. An error continues the sentence "the field PATH".
type Replace<'a> = &'a dyn Fn(usize, Json, &mut Vec<u8>) -> Result<(), &'static str>;

/// Several different paths.
#[derive(Debug)]
pub struct Paths {
    /// The paths in the order of the config.
    pub list: Vec<Path>,
    /// The paths as a tree.
    pub root: Node,
}

impl Paths {
    /// Fails if a path occurs twice.
    pub fn new(list: Vec<Path>) -> Result<Self, String> {
        let mut root = Node::default();
        for (at, path) in list.iter().enumerate() {
            let names: Vec<_> = path.names.iter().map(|name| name.as_bytes().to_vec()).collect();
            if root.entry_at(&names).replace(at).is_some() {
                return Err(format!("{} is named twice", path.text));
            }
        }
        Ok(Self { list, root })
    }

    /// Also fails if a path leads into the field of another one.
    pub fn disjoint(list: Vec<Path>) -> Result<Self, String> {
        for outer in &list {
            let is_inside = |path: &&Path| path.names.len() > outer.names.len() && path.names.starts_with(&outer.names);
            if let Some(inner) = list.iter().find(is_inside) {
                return Err(format!("{} is a part of {}; name only one of them", inner.text, outer.text));
            }
        }
        Self::new(list)
    }

    /// Reads a value and returns it with other values at these paths. Paths pass through arrays, also at their end. Nulls and all other
    /// bytes stay as they are.
    pub fn replace(&self, reader: &mut Reader, replace: Replace) -> Result<Vec<u8>, ValueError> {
        let text = reader.text();
        let (mut out, mut copied) = (Vec::with_capacity(text.len() + 64), 0);
        visit(reader, &self.root, &mut |at, value, end| {
            out.extend_from_slice(&text[copied..end - value.text.len()]);
            copied = end;
            replace(at, value, &mut out).map_err(|reason| self.list[at].rejects(reason))?;
            check_growth(text, &out)
        })?;
        out.extend_from_slice(&text[copied..]);
        Ok(out)
    }
}

/// Calls `found` with the position of the path, the value and the offset of its end, for each value at a path.
fn visit(
    reader: &mut Reader,
    node: &Node,
    found: &mut dyn FnMut(usize, Json, usize) -> Result<(), ValueError>,
) -> Result<(), ValueError> {
    match (reader.kind()?, node.entry) {
        (Kind::Array, _) => reader.elements(&mut |reader| visit(reader, node, found)),
        (Kind::Object, None) => reader.fields(&mut |reader, name| match node.child(name.plain) {
            Some(child) => visit(reader, child, found),
            None => reader.value().map(drop),
        }),
        (Kind::Null, _) | (_, None) => reader.value().map(drop),
        (_, Some(at)) => found(at, reader.value()?, reader.offset()),
    }
}
