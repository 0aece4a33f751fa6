//! Shows the fields of an earlier version as the configs of plugins know them: under their later names, and with the defaults
//! of those that it lacks.
//!
//! Neither Avro nor Protobuf has the names of fields in its bytes. So a schema with other names reads and writes the same values.

use super::identity::{self, Outline};
use super::{Selection, marks, outline};
use crate::avro::AddedField;
use crate::schema::Parsed;
use crate::{Registered, Schema, Type, TypeId, Types};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// By a record and the position of its field, a name for that.
pub(crate) type NewNames = BTreeMap<(TypeId, usize), String>;

/// What a selection makes of an earlier version.
#[derive(Default)]
pub(super) struct Resolved {
    /// It is `None` if the version needs no change.
    pub registered: Option<Arc<Registered>>,
    /// The reason why its hidden fields cannot all be shown under the names that hide them.
    pub conflict: Option<String>,
}

/// Resolves the first of some versions against the later ones.
pub(super) fn resolve(versions: &[&Registered], root: TypeId, selection: Selection<'_>) -> Resolved {
    let Selection { paths, configs, .. } = selection;
    let [version, _, ..] = versions else { return Resolved::default() };
    if paths.is_empty() && configs.is_empty() || matches!(version.schema.0, Parsed::Json(_)) {
        return Resolved::default();
    }
    let outlines = Vec::from_iter(versions.iter().map(|it| outline(&it.schema)));
    let Some(own) = outlines.first() else { return Resolved::default() };
    let known = known_names(&outlines, selection);
    let (found, conflict) = Default::default();
    let mut search = Search { outline: own, types: version.schema.types(), known, paths, found, conflict };
    let roots = if own.is_numbered { vec![root] } else { own.roots.clone() };
    paths.iter().for_each(|path| search.follow(&roots, path, &Trail::default()));
    search.rename_mentioned(configs);
    let names = Some(&search.found).filter(|names| !names.is_empty());
    let schema = match &version.schema.0 {
        Parsed::Avro(schema) => {
            let renamed = names.map(|names| schema.with_names(names));
            let added = search.added_fields(versions, &outlines, selection);
            renamed.as_ref().unwrap_or(schema).with_absent(&added).or(renamed).map(|it| Parsed::Avro(it.into()))
        }
        Parsed::Protobuf(schema) => names.map(|names| Parsed::Protobuf(schema.with_names(names).into())),
        Parsed::Json(_) => None,
    };
    let Registered { id, guid, tags, .. } = version;
    let register = |schema| Registered { id: *id, guid: *guid, schema: Arc::new(Schema(schema)), tags: tags.clone() };
    Resolved { registered: schema.map(register).map(Arc::new), conflict: search.conflict }
}

/// Returns [`Search::known`] for the first outline, with the names that a selection has.
fn known_names<'a>(outlines: &'a [Outline], selection: Selection<'a>) -> BTreeSet<(TypeId, usize, &'a str)> {
    let fields = outlines.iter().flat_map(|it| it.records.values()).flat_map(|record| &record.fields);
    let mentioned = fields.map(|field| &field.name).filter(|name| mentions(selection.configs, name));
    let names = Vec::from_iter(selection.paths.iter().flatten().chain(mentioned).into_set());
    // A name passes between versions like a tag.
    let marks = outlines.iter().map(|outline| {
        let fields = outline.records.iter().flat_map(|(id, it)| it.fields.iter().enumerate().map(move |it| (*id, it)));
        fields.filter_map(|(id, (at, field))| Some((id, at, names.binary_search(&&field.name).ok()?))).into_set()
    });
    let marks = identity::spread(outlines, 0, marks.collect());
    marks.into_iter().filter_map(|(id, at, name)| Some((id, at, names.get(name).copied()?.as_str()))).collect()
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
    conflict: Option<String>,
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
            let is_renamed = |at: &usize| Some(*at) != same && self.known.contains(&(id, *at, name.as_str()));
            let earlier = (0..record.fields.len()).find(is_renamed);
            if let Some(field) = same.and(earlier).and_then(|at| record.fields.get(at)) {
                self.note_conflict(trail, &field.name, path);
            }
            let Some((at, field)) = same.or(earlier).and_then(|at| Some((at, record.fields.get(at)?))) else {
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

    /// Notes a field that cannot get the first name of a path, because another one has that, unless it is hidden anyway.
    fn note_conflict(&mut self, trail: &Trail, own_name: &str, path: &[String]) {
        let Some((name, rest)) = path.split_first() else { return };
        let own_path = [&trail.own_names[..], &[own_name.to_owned()], rest].concat();
        if !self.paths.iter().any(|path| own_path.starts_with(path)) {
            self.conflict = Some(format!(
                "the field that later versions name {name:.100} is {own_name:.100} here, where {name:.100} is another \
                 one; hide {:.300} as well",
                own_path.join(".")
            ));
        }
    }

    /// Returns the fields that configs name and that only later versions have, each as the latest of those defines it.
    fn added_fields<'v>(
        &self,
        versions: &[&'v Registered],
        outlines: &'v [Outline],
        Selection { tags, paths, configs, opaque_configs }: Selection<'_>,
    ) -> Vec<AddedField<'v>> {
        let mut taken = self.known.iter().map(|(record, _, name)| (*record, *name)).into_set();
        // A plugin that changed the default would give the record a field that its schema lacks.
        let may_change = |name: &str| mentions(opaque_configs, name) || paths.iter().flatten().any(|it| it == name);
        let mut added = Vec::new();
        for (at, (version, outline)) in versions.iter().zip(outlines).enumerate().skip(1).rev() {
            let Parsed::Avro(later) = &version.schema.0 else { continue };
            let tagged = (!tags.is_empty()).then(|| marks::field_tags(versions, outlines, at, tags));
            for (record, same) in self.outline.pairs(outline) {
                for (later_record, theirs) in same.into_iter().filter_map(|id| Some((id, outline.records.get(&id)?))) {
                    let tagged = tagged.as_ref().and_then(|all| all.get(&later_record));
                    let is_tagged = |name: &str| tagged.is_some_and(|fields| fields.contains_key(name));
                    let names = theirs.fields.iter().map(|field| field.name.as_str());
                    let read = names.filter(|name| mentions(configs, name) && !may_change(name) && !is_tagged(name));
                    let new = read.filter(|name| taken.insert((record, *name)));
                    added.extend(new.map(|name| AddedField { record, later, later_record, name }));
                }
            }
        }
        added
    }

    /// Renames each field, at any depth, that configs know only under a later name.
    fn rename_mentioned(&mut self, configs: &str) {
        for &(id, at, name) in &self.known {
            let fields = self.outline.records.get(&id).map_or(&[][..], |record| &record.fields);
            let is_hidden = |name: &String| self.paths.iter().flatten().any(|it| it == name);
            let is_mentioned = |own: &str| {
                // The later name can contain the earlier one, as `full_name` contains `name`.
                if name.contains(own) { mentions(&configs.replace(name, " "), own) } else { mentions(configs, own) }
            };
            let is_unknown = fields.get(at).is_some_and(|it| !is_mentioned(&it.name) && !is_hidden(&it.name));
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
