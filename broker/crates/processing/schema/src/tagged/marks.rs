//! The tagged fields of the records of an Avro or a Protobuf schema, and the paths that lead to them.

use super::cursor::{Paths, TagCursor, Walked};
use super::identity::{self, Outline};
use super::pattern::matches;
use crate::protobuf::{ANY, Widened};
use crate::{Field, Registered, Type, TypeId, Types, json};
use json_scan::{Json, Kind};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};

/// The most fields that are visited to list the paths for all values, and the most names of such a path. A recursive type exceeds them.
pub(crate) const MOST_STEPS: usize = 10_000;
pub(crate) const MOST_NAMES: usize = 16;

/// For each record and the name of its field, the positions of its tags in a selection.
pub(crate) type FieldTags = BTreeMap<TypeId, BTreeMap<String, BTreeSet<usize>>>;

/// The fields of several records that have the same name, each with its record.
type FieldsByName<'a> = BTreeMap<&'a str, Vec<(TypeId, &'a Field)>>;

/// Returns the tags of the fields of the version at the position `own`: those of the same field in any version, and those of any version's patterns.
pub(super) fn field_tags(versions: &[&Registered], outlines: &[Outline], own: usize, tags: &[String]) -> FieldTags {
    let declared = versions.iter().zip(outlines).enumerate().map(|(at, (version, outline))| {
        let sources = versions.iter().zip(outlines).filter(|(it, _)| at == own || it.id == version.id);
        let patterns = sources.filter(|(_, it)| !it.is_deleted).flat_map(|(it, _)| &it.tags).into_set();
        let mut marks = BTreeSet::new();
        for (id, record) in outline.records.iter().filter(|_| !outline.is_deleted) {
            for (position, field) in record.fields.iter().enumerate() {
                // The name of an extension has brackets and a package.
                let name = || {
                    let simple = field.name.trim_end_matches(']').rsplit(['.', '[']).next().unwrap_or_default();
                    format!("{}.{simple}", record.name)
                };
                let has = |tag| {
                    field.tags.contains(tag)
                        || patterns.iter().any(|(it, all)| all.contains(tag) && matches(it, &name()))
                };
                marks.extend(tags.iter().enumerate().filter(|(_, tag)| has(tag)).map(|(tag, _)| (*id, position, tag)));
            }
        }
        marks
    });
    let mut found = FieldTags::new();
    for (id, position, tag) in identity::spread(outlines, own, declared.collect()) {
        if let Some(field) = outlines.get(own).and_then(|it| it.records.get(&id)?.fields.get(position)) {
            found.entry(id).or_default().entry(field.name.clone()).or_default().insert(tag);
        }
    }
    found
}

/// The tagged fields of a schema.
#[derive(Debug)]
pub(crate) struct Marks {
    fields: FieldTags,
    /// The types that contain a tagged field, however deep.
    leading: BTreeSet<TypeId>,
}

impl Marks {
    /// Takes the tags of those fields that the types have.
    pub fn new(types: &Types, all: &FieldTags) -> Self {
        let mut fields = all.clone();
        fields.retain(|id, tagged| {
            let Type::Record { fields, .. } = types.get(*id) else { return false };
            tagged.retain(|name, _| fields.iter().any(|field| field.name == *name));
            !tagged.is_empty()
        });
        Self { leading: types.containing(fields.keys().copied().collect()), fields }
    }

    /// Returns true if a value of a type can have a tagged field.
    pub fn leads_to_tag(&self, id: TypeId) -> bool {
        self.leading.contains(&id)
    }

    /// Returns the tags of a field of a record.
    pub fn tags(&self, record: TypeId, field: &str) -> impl Iterator<Item = usize> {
        self.fields.get(&record).and_then(|fields| fields.get(field)).into_iter().flatten().copied()
    }

    /// Returns the paths that are in no map and not deep in a recursive type, and true if those are the tagged paths of every value.
    pub fn list(&self, types: &Types, root: TypeId) -> (Paths, bool) {
        let mut listing = Listing { marks: self, types, path: Vec::new(), paths: Paths::new(), steps: MOST_STEPS };
        let is_complete = listing.below(&[root]);
        (listing.paths, is_complete)
    }

    /// Finds the tagged places in the JSON of a Protobuf message, where the kind of the JSON or the URL of an `Any` tells each type.
    pub fn walk(
        &self,
        schema @ (types, widened): (&Types, &Widened),
        id: TypeId,
        value: Json<'_>,
        cursor: &mut TagCursor,
    ) -> Walked {
        if !self.leads_to_tag(id) {
            return Ok(());
        }
        let mut members =
            json::members(value)?.into_iter().map(|(name, json)| (String::from_utf8_lossy(&name).into_owned(), json));
        match (types.get(id), value.kind) {
            (Type::Union(branches), _) => branches.iter().try_for_each(|id| self.walk(schema, *id, value, cursor)),
            (Type::Array(of), Kind::Array) => (0..)
                .zip(members)
                .try_for_each(|(at, (_, json))| cursor.element(at, |it| self.walk(schema, *of, json, it))),
            (Type::Map(of), Kind::Object) => {
                members.try_for_each(|(key, json)| cursor.field(&key, |it| self.walk(schema, *of, json, it)))
            }
            (Type::Record { name: record, fields, .. }, Kind::Object) => members.try_for_each(|(name, json)| {
                let of = fields.iter().find(|field| field.name == name).map(|field| field.of);
                let of = if record == ANY {
                    value.field("type_url").and_then(|url| widened.packed(&url.content()))
                } else {
                    of
                };
                cursor.field(&name, |cursor| {
                    cursor.note(self.tags(id, &name))?;
                    of.map_or(Ok(()), |of| self.walk(schema, of, json, cursor))
                })
            }),
            _ => Ok(()),
        }
    }
}

/// The search for the paths of all values.
struct Listing<'a> {
    marks: &'a Marks,
    types: &'a Types,
    path: Vec<String>,
    paths: Paths,
    steps: usize,
}

impl<'a> Listing<'a> {
    /// Lists the paths below a place that can have these types. Returns false if they depend on the value.
    fn below(&mut self, of: &[TypeId]) -> bool {
        if !of.iter().any(|id| self.marks.leads_to_tag(*id)) {
            return true;
        }
        let (fields, mut is_complete) = self.fields(of);
        for (name, fields) in fields {
            let tags = fields.iter().map(|(id, _)| Vec::from_iter(self.marks.tags(*id, name))).into_set();
            let inner = Vec::from_iter(fields.iter().map(|(_, field)| field.of));
            if tags.iter().all(Vec::is_empty) && !inner.iter().any(|id| self.marks.leads_to_tag(*id)) {
                continue;
            }
            if self.steps == 0 || self.path.len() == MOST_NAMES {
                return false;
            }
            self.steps -= 1;
            self.path.push(name.to_owned());
            tags.iter().flatten().for_each(|tag| _ = self.paths.entry(*tag).or_default().insert(self.path.clone()));
            // If records of a union differ in the tags of a name, the branch decides.
            is_complete &= self.below(&inner) && tags.len() == 1;
            self.path.pop();
        }
        is_complete
    }

    /// Returns the fields, by their names, of the records that a value of these types can be or can have as elements of arrays. The flag is false if
    /// it can also be a map or an `Any`, whose names depend on the value.
    fn fields(&self, of: &[TypeId]) -> (FieldsByName<'a>, bool) {
        let (mut found, mut are_all) = (FieldsByName::new(), true);
        for id in self.types.branch_ids(of, true) {
            match self.types.get(id) {
                Type::Record { name, fields, .. } if name != ANY => {
                    fields.iter().for_each(|field| found.entry(field.name.as_str()).or_default().push((id, field)));
                }
                Type::Map(_) | Type::Record { .. } => are_all = false,
                _ => {}
            }
        }
        (found, are_all)
    }
}
