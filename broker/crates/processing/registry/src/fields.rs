//! The fields in which two schemas differ, for people who review a change.

use crate::handle::Lane;
use crate::{Registry, RegistryError};
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_access::Caller;
use millrace_metadata::Image;
use millrace_metadata::schemas::StoredSchema;
use millrace_model::IntoOrdered as _;
use millrace_schema::{Field, Format, Schema, Type, TypeId, Types, limits};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most changes that are listed.
const MOST_CHANGES: usize = 200;
/// The most pairs of types that are compared.
const MOST_PAIRS: usize = 50_000;
/// The most levels, and the most branches and symbols, that the description of a type names.
const DESCRIBED: (usize, usize) = (3, 12);

/// A field that is added, removed or changed. Its texts have no control characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FieldChange {
    /// Its path, such as `items[].sku`. It is `(value)` for the whole value, and `…` if there are more changes.
    pub field: String,
    /// Its type in the old schema.
    pub before: Option<String>,
    /// Its type in the new schema.
    pub after: Option<String>,
}

/// Returns the fields that differ in their name, their type, their tags, or in whether they are required. A type that is used twice is compared
/// where it is met first. Without an old schema, these are the fields at the top of the new one.
pub fn field_changes(old: Option<&Schema>, new: &Schema) -> Vec<FieldChange> {
    let mut walk = Walk {
        types: [old.unwrap_or(new).types(), new.types()],
        seen: BTreeSet::new(),
        records: BTreeSet::new(),
        changes: Vec::new(),
    };
    let (mut before, after) = (old.map(roots).unwrap_or_default(), roots(new));
    let is_single = before.len() <= 1 && after.len() == 1;
    for (name, root) in after {
        let (path, old) = if is_single { ("", before.pop_first().map(|it| it.1)) } else { (name, before.remove(name)) };
        let described = describe(new.types(), root, 0);
        match (old, new.types().get(root)) {
            (Some(old), _) => walk.compare(path, [(old, describe(walk.types[0], old, 0)), (root, described)], 0),
            (None, Type::Record { fields, .. }) => walk.fields(path, [&[], fields], 0),
            (None, _) => walk.push(path, None, Some(described)),
        }
    }
    before.keys().for_each(|name| walk.push(name, Some("message".to_owned()), None));
    if walk.is_full() {
        walk.changes.push(FieldChange {
            field: "…".to_owned(),
            before: None,
            after: Some("more may differ".to_owned()),
        });
    }
    walk.changes
}

/// Returns the types that a whole value can have, by their names.
fn roots(schema: &Schema) -> BTreeMap<&str, TypeId> {
    let count = if schema.format() == Format::Protobuf { i32::MAX } else { 1 };
    let all = (0..count).map_while(|index| schema.root(&[index]).ok());
    all.map(|root| (schema.record_name(root).unwrap_or_default(), root)).into_map()
}

fn describe(types: &Types, id: TypeId, depth: usize) -> String {
    let inner = |id: &TypeId| if depth < DESCRIBED.0 { describe(types, *id, depth + 1) } else { "…".to_owned() };
    match types.get(id) {
        Type::Record { name, .. } if !name.is_empty() => name.clone(),
        Type::Array(item) => format!("array of {}", inner(item)),
        Type::Map(value) => format!("map of {}", inner(value)),
        Type::Union(all) => all.iter().take(DESCRIBED.1).map(inner).join(" or "),
        Type::Enum(symbols) if symbols.len() > DESCRIBED.1 => format!("enum of {} symbols", symbols.len()),
        Type::Enum(symbols) => format!("enum({})", symbols.join(", ")),
        Type::Integer { bits, is_signed: false } => format!("uint{bits}"),
        Type::Decimal { precision: Some(digits), scale } => format!("decimal({digits}, {})", scale.unwrap_or_default()),
        Type::Time(unit) => format!("time in {unit:?}").to_lowercase(),
        Type::Timestamp { unit, is_local } => {
            format!("{}timestamp in {unit:?}", if *is_local { "local " } else { "" }).to_lowercase()
        }
        other => other.name().trim_start_matches("an ").trim_start_matches("a ").to_owned(),
    }
}

fn describe_field(types: &Types, field: &Field) -> (TypeId, String) {
    let required = if field.is_required { ", required" } else { "" };
    let tags = if field.tags.is_empty() { String::new() } else { format!(", tagged {}", field.tags.join(" ")) };
    (field.of, format!("{}{required}{tags}", describe(types, field.of, 0)))
}

struct Walk<'a> {
    /// Those of the old and of the new schema.
    types: [&'a Types; 2],
    seen: BTreeSet<[TypeId; 2]>,
    /// The addresses of the fields that were compared. Several unions can lead to one record.
    records: BTreeSet<[*const Field; 2]>,
    changes: Vec<FieldChange>,
}

impl<'a> Walk<'a> {
    fn is_full(&self) -> bool {
        self.changes.len() >= MOST_CHANGES || self.seen.len() + self.records.len() >= MOST_PAIRS
    }

    fn push(&mut self, path: &str, before: Option<String>, after: Option<String>) {
        let printable = |text: String| format!("{text:.300}").replace(char::is_control, "?");
        let field = printable(if path.is_empty() { "(value)" } else { path }.to_owned());
        if !self.is_full() {
            self.changes.push(FieldChange { field, before: before.map(printable), after: after.map(printable) });
        }
    }

    fn compare(&mut self, path: &str, [(old, before), (new, after)]: [(TypeId, String); 2], depth: usize) {
        if before != after {
            self.push(path, Some(before), Some(after));
        }
        self.descend(path, [old, new], depth);
    }

    /// Compares what is inside the branches that both types have.
    fn descend(&mut self, path: &str, ids @ [old, new]: [TypeId; 2], depth: usize) {
        if depth > limits::DEPTH || self.is_full() || !self.seen.insert(ids) {
            return;
        }
        let [old_types, new_types] = self.types;
        let (before, after) = (old_types.branches(old), new_types.branches(new));
        let records = |all: &[&Type]| all.iter().filter(|it| matches!(it, Type::Record { .. })).count();
        // The only record may have got another name.
        let has_names = records(&before).max(records(&after)) > 1;
        let key = |branch: &'a Type| match branch {
            Type::Record { name, .. } if has_names => name.as_str(),
            other => other.name(),
        };
        let mut before = before.into_iter().rev().map(|branch| (key(branch), branch)).into_map();
        for branch in after {
            match (before.remove(key(branch)), branch) {
                (Some(Type::Record { fields: old, .. }), Type::Record { fields, .. }) => {
                    self.fields(path, [old, fields], depth)
                }
                (Some(Type::Array(old)), Type::Array(new)) | (Some(Type::Map(old)), Type::Map(new)) => {
                    self.descend(&format!("{path}[]"), [*old, *new], depth + 1);
                }
                _ => {}
            }
        }
    }

    fn fields(&mut self, path: &str, [old, new]: [&'a [Field]; 2], depth: usize) {
        if !self.records.insert([old.as_ptr(), new.as_ptr()]) {
            return;
        }
        let path_of =
            |name: &str| if path.is_empty() { format!("{name:.300}") } else { format!("{path:.300}.{name:.300}") };
        let ([old_types, new_types], mut before) = (self.types, old.iter().map(|it| (&it.name, it)).into_map());
        for field in new {
            let after = describe_field(new_types, field);
            match before.remove(&field.name) {
                _ if self.is_full() => return,
                Some(old) => self.compare(&path_of(&field.name), [describe_field(old_types, old), after], depth + 1),
                None => self.push(&path_of(&field.name), None, Some(after.1)),
            }
        }
        for field in before.into_values().take(MOST_CHANGES) {
            self.push(&path_of(&field.name), Some(describe_field(old_types, field).1), None);
        }
    }
}

impl Registry {
    /// Does [`field_changes`] for schemas of an image, which can be that of a plan. The caller must have been permitted to read them.
    ///
    /// # Errors
    /// Fails if one cannot be parsed.
    pub fn field_changes<'a>(
        &'a self,
        (image, caller): (&'a Image, &'a Caller),
        old: Option<Arc<StoredSchema>>,
        new: Arc<StoredSchema>,
    ) -> BoxFuture<'a, Result<Vec<FieldChange>, RegistryError>> {
        Box::pin(async move {
            let job = self.run(Lane::Checks, (Arc::new(image.clone()), caller), move |reader| {
                let parsed = |stored: &Arc<StoredSchema>| reader.parser.parsed(reader.rights.image.schemas(), stored);
                let old = old.as_ref().map(parsed).transpose()?;
                Ok(field_changes(old.as_ref().map(|old| &*old.schema), &parsed(&new)?.schema))
            });
            job.await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(format: Format, old: &str, new: &str) -> Vec<String> {
        let [old, new] = [old, new].map(|text| Schema::parse(format, text, &[]).unwrap());
        let line = |it: FieldChange| {
            format!("{}: {} > {}", it.field, it.before.unwrap_or_default(), it.after.unwrap_or_default())
        };
        field_changes(Some(&old), &new).into_iter().map(line).collect()
    }

    #[test]
    fn changes_are_found_in_arrays_unions_and_recursive_types() {
        let node = |item: &str, more: &str| {
            let item = format!(r#"{{"type": "record", "name": "Item", "fields": [{item}]}}"#);
            format!(
                r#"{{"type": "record", "name": "Node", "fields": [{{"name": "next", "type": ["null", "Node"]}},
                    {{"name": "items", "type": {{"type": "array", "items": ["null", {item}]}}}}, {more}]}}"#
            )
        };
        let old = node(r#"{"name": "n", "type": "int"}"#, r#"{"name": "gone", "type": "string", "default": ""}"#);
        let new = node(
            r#"{"name": "n", "type": "long"}"#,
            r#"{"name": "mail", "type": "string", "confluent:tags": ["PII"]}"#,
        );
        let expected =
            ["items[].n: int, required > long, required", "mail:  > string, required, tagged PII", "gone: string > "];
        assert_eq!(changes(Format::Avro, &old, &new), expected);
        assert_eq!(changes(Format::Avro, &old, &old), [""; 0]);
        assert_eq!(changes(Format::Avro, r#""int""#, r#""long""#), ["(value): int > long"]);
    }

    #[test]
    fn the_messages_of_a_file_are_compared_by_name() {
        let file = |messages: &str| format!("syntax = \"proto3\"; {messages}");
        let (old, new) = (
            file("message A { int32 a = 1; } message B {}"),
            file("message C { bool c = 1; } message A { int64 a = 1; }"),
        );
        assert_eq!(changes(Format::Protobuf, &old, &new), ["A.a: int > long", "C.c:  > boolean", "B: message > "]);
    }
}
