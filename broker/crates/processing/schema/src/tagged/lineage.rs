//! What a reader that plans without records must know about a field: the tags that it can have, its default, and its former names.

use super::marks::Marks;
use super::{Kin, Search, TaggedFields, outline};
use crate::json_schema::Tagged;
use crate::protobuf::ANY;
use crate::schema::Parsed;
use crate::{Schema, Type, TypeId, Types};
use json_scan::Json;
use std::collections::{BTreeMap, BTreeSet};

impl Kin {
    /// Returns all tags of the schemas that are not deleted.
    pub fn tags(&self) -> BTreeSet<String> {
        let all = self.versions.iter().chain(self.others.iter().flatten());
        let mut tags = BTreeSet::new();
        for version in all.filter(|it| !self.deleted.contains(&it.id)) {
            let fields = outline(&version.schema).records.into_values().flat_map(|record| record.fields);
            tags.extend(fields.flat_map(|field| field.tags));
            tags.extend(version.tags.values().flatten().chain(Tagged::declared(version)).cloned());
        }
        tags
    }
}

impl TaggedFields {
    /// Returns true if some value can have a tag at this path. With `or_below`, a tag within that field counts, too.
    pub fn may_tag(&self, path: &[String], or_below: bool) -> bool {
        let is_listed = self.listed.values().flatten().any(|it| it == path || or_below && it.starts_with(path));
        let (marks, schema) = match &self.search {
            _ if is_listed => return true,
            Search::Json(versions) => return versions.iter().any(|it| it.may_tag(path, or_below)),
            Search::Avro(marks) => (marks, &self.registered),
            Search::Protobuf(marks, _, wider) => (marks, wider.as_ref().unwrap_or(&self.registered)),
        };
        let (mut reached, mut is_tagged) = (vec![self.root], false);
        for name in path {
            (reached, is_tagged) = step(marks, schema.schema.types(), &reached, name);
        }
        is_tagged || or_below && reached.iter().any(|id| marks.leads_to_tag(*id))
    }
}

/// Returns the types of the field `name` in values of these types, and whether it has a tag in one of them.
fn step(marks: &Marks, types: &Types, of: &[TypeId], name: &str) -> (Vec<TypeId>, bool) {
    let (mut reached, mut is_tagged) = (Vec::new(), false);
    for id in types.branch_ids(of, true) {
        match types.get(id) {
            Type::Map(value) => reached.push(*value),
            // A reader that hides nothing gets the content of an `Any` as bytes.
            Type::Record { name: record, .. } if record == ANY => {
                is_tagged |= name == "value" && marks.leads_to_tag(id)
            }
            Type::Record { fields, .. } => {
                reached.extend(fields.iter().filter(|field| field.name == name).map(|field| field.of));
                is_tagged |= marks.tags(id, name).next().is_some();
            }
            _ => {}
        }
    }
    (reached, is_tagged)
}

impl Schema {
    /// Returns the JSON that a reader with this schema gets for a field of a record that was written without it.
    pub fn default_of(&self, record: TypeId, name: &str) -> Option<String> {
        let json = match &self.0 {
            Parsed::Avro(schema) => schema.default_of(record, name)?,
            Parsed::Protobuf(_) => {
                let mut empty = Vec::new();
                self.decode(record, &[], &mut empty).ok()?;
                Json::parse(&empty).ok()?.field(name)?.text.to_vec()
            }
            // A default of JSON Schema is only an annotation.
            Parsed::Json(_) => return None,
        };
        String::from_utf8(json).ok()
    }

    /// Returns what identifies a field in all versions of a Protobuf schema: the name of its message, and its number.
    pub fn number_of(&self, record: TypeId, name: &str) -> Option<(&str, u32)> {
        if let Parsed::Protobuf(schema) = &self.0 { schema.number_of(record, name) } else { None }
    }

    /// Returns the fields that have another name in another version: that name, by the record and the name that they have here.
    pub fn renamed_fields(&self, other: &Self) -> BTreeMap<(TypeId, String), String> {
        let (own, theirs, mut renamed) = (outline(self), outline(other), BTreeMap::new());
        for (id, records) in own.pairs(&theirs).into_iter().filter(|_| self.format() == other.format()) {
            for field in own.records.get(&id).into_iter().flat_map(|record| &record.fields) {
                let same = records.iter().flat_map(|record| theirs.fields_like(*record, field));
                let name = same.map(|(_, it)| &it.name).min_by_key(|name| **name != field.name);
                if let Some(name) = name.filter(|name| **name != field.name) {
                    renamed.insert((id, field.name.clone()), name.clone());
                }
            }
        }
        renamed
    }
}
