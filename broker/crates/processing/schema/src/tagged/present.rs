//! Gives the hidden fields of an earlier version the names under which a config knows them.
//!
//! Neither Avro nor Protobuf has the names of fields in its bytes. So a schema with other names reads and writes the same values.

use super::identity::{self, Outline};
use super::{Selection, outline};
use crate::schema::Parsed;
use crate::{Registered, Schema, Type, TypeId, Types};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// By a record and the position of its field, a name for that.
pub(crate) type NewNames = BTreeMap<(TypeId, usize), String>;

/// Returns the version at the position `own` with the names that later ones have given to the fields on these paths, unless the
/// paths reach all of them as they are.
pub(super) fn with_later_names(
    versions: &[&Arc<Registered>],
    own: usize,
    root: TypeId,
    Selection { paths, configs, .. }: Selection<'_>,
) -> Option<Arc<Registered>> {
    let (version, later) = versions.get(own..)?.split_first()?;
    if later.is_empty() || paths.is_empty() {
        return None;
    }
    let outlines = Vec::from_iter([version].into_iter().chain(later).map(|it| outline(&it.schema)));
    let fields = outlines.iter().flat_map(|it| it.records.values()).flat_map(|record| &record.fields);
    let mentioned = fields.map(|field| &field.name).filter(|name| mentions(configs, name));
    let names = Vec::from_iter(paths.iter().flatten().chain(mentioned).into_set());
    // A name passes between versions like a tag.
    let marks = outlines.iter().map(|outline| {
        let fields = outline.records.iter().flat_map(|(id, it)| it.fields.iter().enumerate().map(move |it| (*id, it)));
        fields.filter_map(|(id, (at, field))| Some((id, at, names.binary_search(&&field.name).ok()?))).into_set()
    });
    let marks = identity::spread(&outlines, 0, marks.collect());
    let known = marks.into_iter().filter_map(|(id, at, name)| Some((id, at, names.get(name)?.as_str()))).collect();
    let mut search =
        Search { outline: outlines.first()?, types: version.schema.types(), known, paths, found: NewNames::new() };
    let roots = if search.outline.is_numbered { vec![root] } else { search.outline.roots.clone() };
    paths.iter().for_each(|path| search.follow(&roots, path, &Trail::default()));
    search.rename_mentioned(configs);
    let schema = match &version.schema.0 {
        _ if search.found.is_empty() => return None,
        Parsed::Avro(schema) => Parsed::Avro(schema.with_names(&search.found).into()),
        Parsed::Protobuf(schema) => Parsed::Protobuf(schema.with_names(&search.found).into()),
        Parsed::Json(_) => return None,
    };
    let Registered { id, guid, tags, .. } = &***version;
    Some(Arc::new(Registered { id: *id, guid: *guid, schema: Arc::new(Schema(schema)), tags: tags.clone() }))
}

/// Returns true if a text has a name, also as a part of a path or of a flattened name.
fn mentions(text: &str, name: &str) -> bool {
    let is_word = |letter: Option<char>| letter.is_some_and(char::is_alphanumeric);
    let is_whole = |at: usize| {
        let (before, after) = (text.get(..at).unwrap_or_default(), text.get(at + name.len()..).unwrap_or_default());
        !is_word(before.chars().next_back()) && !is_word(after.chars().next())
    };
    text.match_indices(name).any(|(at, _)| is_whole(at))
}

struct Search<'a> {
    outline: &'a Outline,
    types: &'a Types,
    /// The records, the positions of their fields, and the names that those have in any version.
    known: BTreeSet<(TypeId, usize, &'a str)>,
    paths: &'a [Vec<String>],
    found: NewNames,
}

/// The part of a path that has been followed.
#[derive(Clone, Default)]
struct Trail {
    /// Its names in the earlier version.
    own_names: Vec<String>,
    renames: NewNames,
}

impl Search<'_> {
    fn follow(&mut self, records: &[TypeId], path: &[String], trail: &Trail) {
        let Some((name, rest)) = path.split_first() else {
            if !self.paths.iter().any(|path| trail.own_names.starts_with(path)) {
                self.found.extend(trail.renames.clone());
            }
            return;
        };
        let outline = self.outline;
        for (id, record) in records.iter().filter_map(|id| Some((*id, outline.records.get(id)?))) {
            let same = record.fields.iter().position(|field| field.name == *name);
            let earlier = || (0..record.fields.len()).find(|at| self.known.contains(&(id, *at, name.as_str())));
            let Some((at, field)) = same.or_else(earlier).and_then(|at| Some((at, record.fields.get(at)?))) else {
                continue;
            };
            let mut trail = trail.clone();
            trail.own_names.push(field.name.clone());
            trail.renames.extend(same.is_none().then(|| ((id, at), name.clone())));
            let (keys, rest) = rest.split_at(self.maps_in(id, at).min(rest.len()));
            trail.own_names.extend_from_slice(keys);
            self.follow(&field.records, rest, &trail);
        }
    }

    /// Renames each field, at any depth, that configs know only under a later name.
    fn rename_mentioned(&mut self, configs: &str) {
        for &(id, at, name) in &self.known {
            let fields = self.outline.records.get(&id).map_or(&[][..], |record| &record.fields);
            let is_unknown = fields.get(at).is_some_and(|field| !mentions(configs, &field.name));
            let is_taken = fields.iter().any(|field| field.name == name)
                || self.found.iter().any(|((record, _), new)| *record == id && new == name);
            if is_unknown && !is_taken && mentions(configs, name) {
                self.found.entry((id, at)).or_insert_with(|| name.to_owned());
            }
        }
    }

    /// Returns the number of maps between a field and its records. Each has a name of its own in a path.
    fn maps_in(&self, record: TypeId, at: usize) -> usize {
        let Type::Record { fields, .. } = self.types.get(record) else { return 0 };
        let (mut next, mut maps) = (fields.get(at).map(|field| field.of), 0);
        while let Some(of) = next.take() {
            match self.types.branches(of).into_iter().find(|it| matches!(it, Type::Array(_) | Type::Map(_))) {
                Some(Type::Array(element)) => next = Some(*element),
                Some(Type::Map(value)) => (next, maps) = (Some(*value), maps + 1),
                _ => {}
            }
        }
        maps
    }
}
