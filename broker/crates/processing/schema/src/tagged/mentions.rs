//! Finds the names of fields in the configs of plugins, and judges which field a name stands for.
//!
//! Only a plugin knows the syntax of its config, and an earlier plugin can have moved or flattened a field. So the text
//! around a name is the only evidence: `address.name` is hardly the `name` at the top of a record.

use super::identity::Outline;
use crate::TypeId;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The characters between the names of a path or of a flattened name.
const SEPARATORS: [char; 2] = ['.', '_'];

/// The texts in some configs.
#[derive(Debug, Default)]
pub(super) struct Configs {
    /// The keys at the top level, which are mostly the plugins' own words.
    options: Vec<String>,
    /// All other keys and strings. The items of an array, or of a text with commas, are in one list.
    lists: Vec<Vec<String>>,
}

impl Configs {
    /// Reads a sequence of JSON values. Anything else counts as one text.
    pub(super) fn parse(text: &str) -> Self {
        let mut configs = Self::default();
        for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
            match value {
                Ok(Value::Object(members)) => {
                    configs.options.extend(members.keys().cloned());
                    members.values().for_each(|value| configs.add(value));
                }
                Ok(value) => configs.add(&value),
                Err(_) => return Self { options: Vec::new(), lists: vec![items(text).collect()] },
            }
        }
        configs
    }

    fn add(&mut self, value: &Value) {
        match value {
            Value::String(text) => self.lists.push(items(text).collect()),
            Value::Array(elements) => {
                self.lists.push(elements.iter().filter_map(Value::as_str).flat_map(items).collect());
                elements.iter().filter(|element| !element.is_string()).for_each(|element| self.add(element));
            }
            Value::Object(members) => {
                for (key, value) in members {
                    self.lists.push(vec![key.clone()]);
                    self.add(value);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Returns true if a text has a name, also as a part of a path or of a flattened name.
    pub(super) fn mentions(&self, name: &str) -> bool {
        self.options.iter().chain(self.lists.iter().flatten()).any(|text| mentions(text, name))
    }

    /// Returns the configs without each path for which `covers` accepts another path of the same list.
    pub(super) fn without_covered(&self, covers: &dyn Fn(&str, &str) -> bool) -> Self {
        let mut lists = Vec::new();
        for list in &self.lists {
            let is_covered = |path: &String| list.iter().any(|other| other != path && covers(other, path));
            lists.push(list.iter().filter(|path| !is_covered(path)).cloned().collect());
        }
        Self { options: self.options.clone(), lists }
    }
}

fn items(text: &str) -> impl Iterator<Item = String> {
    text.split(',').map(|item| item.trim().to_owned())
}

/// Returns the positions at which a text has a name, also as a part of a path or of a flattened name.
pub(super) fn positions<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = usize> + 'a {
    text.match_indices(name).map(|(at, _)| at).filter(move |at| {
        let before = text.get(..*at).unwrap_or_default();
        let after = text.get(at + name.len()..).unwrap_or_default();
        !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
    })
}

pub(super) fn mentions(text: &str, name: &str) -> bool {
    positions(text, name).next().is_some()
}

/// Returns true if a path is the same as another one, or leads to a field around that of the other one.
pub(super) fn includes(outer: &str, path: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// How well the place of a name in a config fits the field of one record, from the worst to the best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fit {
    #[default]
    Absent,
    /// It is a part of a longer name, or follows the name of a field that has other records.
    OtherField,
    /// It is probably an option, or the field with that name at the top of the value.
    Doubtful,
    /// It fits if a plugin has moved the field.
    Possible,
    /// It follows a field that has the record, or stands alone for a field at the top of the value.
    Exact,
}

/// Where the names of all versions are, in terms of the records of the first one.
#[derive(Debug, Default)]
pub(super) struct Places<'a> {
    /// The records that a whole value can be.
    pub roots: Vec<TypeId>,
    /// For each name of a field, the records that have it in any version. `None` is a record that the first one lacks.
    pub owners: BTreeMap<&'a str, BTreeSet<Option<TypeId>>>,
    /// Each record with the names of the fields that have it as their value.
    pub holders: BTreeSet<(TypeId, &'a str)>,
    /// Those of them that are maps, so that a path has a key between the field and the record.
    pub maps: BTreeSet<(TypeId, &'a str)>,
}

impl<'a> Places<'a> {
    /// Creates the places without holders.
    pub(super) fn new(own: &Outline, outlines: &'a [Outline], roots: Vec<TypeId>) -> Self {
        let mut places = Self { roots, ..Self::default() };
        for outline in outlines {
            let pairs = outline.pairs(own);
            for (id, record) in &outline.records {
                for field in &record.fields {
                    let owners = places.owners.entry(field.name.as_str()).or_default();
                    match pairs.get(id) {
                        Some(same) => owners.extend(same.iter().copied().map(Some)),
                        None => owners.extend([None]),
                    }
                }
            }
        }
        places
    }

    /// Returns true if no other record has a field with this name in any version.
    pub(super) fn is_only_in(&self, record: TypeId, name: &str) -> bool {
        self.owners.get(name).into_iter().flatten().all(|owner| *owner == Some(record))
    }

    /// Returns the best fit of a name in configs for a field of a record.
    pub(super) fn best_fit(&self, configs: &Configs, record: TypeId, name: &str) -> Fit {
        let mut best = Fit::Absent;
        for text in configs.lists.iter().flatten() {
            best = positions(text, name).map(|at| self.fit(text, at, record, name)).fold(best, Fit::max);
        }
        for option in &configs.options {
            let fits = positions(option, name).map(|at| self.fit(option, at, record, name).min(Fit::Doubtful));
            best = fits.fold(best, Fit::max);
        }
        best
    }

    /// Returns how well the name at a position of a text fits a field of a record.
    pub(super) fn fit(&self, text: &str, at: usize, record: TypeId, name: &str) -> Fit {
        let is_around =
            |longer: &str| positions(text, longer).any(|start| start <= at && at + name.len() <= start + longer.len());
        if self.owners.keys().any(|other| other.len() > name.len() && is_around(other)) {
            return Fit::OtherField;
        }
        let before = text.get(..at).unwrap_or_default();
        let parent = before.trim_end_matches(SEPARATORS);
        let has_parent = parent != before && (parent.ends_with(char::is_alphanumeric) || parent.ends_with(']'));
        if !has_parent {
            return self.fit_without_parent(record, name);
        }
        if self.maps.iter().any(|(value, map)| *value == record && mentions(parent, map)) {
            return Fit::Exact;
        }
        let is_parent = |field: &&str| positions(parent, field).any(|start| start + field.len() == parent.len());
        match self.owners.keys().copied().filter(is_parent).max_by_key(|field| field.len()) {
            Some(field) if self.holders.contains(&(record, field)) => Fit::Exact,
            Some(_) => Fit::OtherField,
            None if before.ends_with('.') => Fit::Possible,
            None => Fit::Doubtful,
        }
    }

    fn fit_without_parent(&self, record: TypeId, name: &str) -> Fit {
        let mut owners = self.owners.get(name).into_iter().flatten().flatten();
        if self.roots.contains(&record) {
            Fit::Exact
        } else if owners.any(|owner| self.roots.contains(owner)) {
            Fit::Doubtful
        } else {
            Fit::Possible
        }
    }
}
