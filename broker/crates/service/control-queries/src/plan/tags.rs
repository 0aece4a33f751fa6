//! Gives columns the tags that any version of a subject gives their fields.

use super::Versions;
use millrace_model::own_words;
use millrace_schema::{Kin, Selection, TaggedFields, Writer};
use millrace_sql::Column;
use sql_expr::json::{Field, Shape};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of different tags in the versions of a subject. Each one is a search of its own.
const MAX_TAGS: usize = 100;

/// The tags of a column, by the paths within it.
pub(super) type ColumnTags = BTreeMap<Vec<String>, BTreeSet<String>>;

/// The versions of a subject have more tags than a query can follow.
#[own_words]
#[derive(Clone, Debug, thiserror::Error)]
#[error("its schemas have {0} different tags, and a query can follow {MAX_TAGS}")]
pub struct TooManyTags(usize);

/// Each tag of a subject with its fields.
#[derive(Clone, Debug, Default)]
pub(super) struct SubjectTags(Arc<[(String, TaggedFields)]>);

impl SubjectTags {
    /// `writers` are those of the versions, the latest last.
    pub fn new(writers: &[Writer], Versions { kin, .. }: &Versions) -> Result<Self, TooManyTags> {
        let tags = kin.tags();
        let alone = Kin::default();
        let mut all = Vec::new();
        if tags.len() > MAX_TAGS {
            return Err(TooManyTags(tags.len()));
        }
        // An earlier version is searched for the fields that the latest one lacks, which a file can declare.
        for (age, writer) in writers.iter().rev().filter(|it| !kin.deleted.contains(&it.registered.id)).enumerate() {
            for tag in &tags {
                let selection = Selection { tags: std::slice::from_ref(tag), ..Selection::default() };
                let kin = if age == 0 { kin } else { &alone };
                all.push((
                    tag.clone(),
                    TaggedFields::selected(Arc::clone(&writer.registered), writer.root, selection, kin),
                ));
            }
        }
        all.retain(|(_, fields)| !fields.is_empty());
        Ok(Self(all.into()))
    }

    pub fn all(&self) -> impl Iterator<Item = &String> {
        self.0.iter().map(|(tag, _)| tag)
    }

    /// Returns a field of the outermost record as a column.
    pub fn column(&self, field: Field) -> Column {
        Column { tags: self.within(std::slice::from_ref(&field.name), &field.shape), field }
    }

    /// Returns the tags of what has this shape at a path. A part without known fields has all tags that are within it.
    pub fn within(&self, path: &[String], shape: &Shape) -> ColumnTags {
        let fields = match shape.without_history() {
            _ if self.0.is_empty() => return ColumnTags::new(),
            Shape::Array(element) => return self.within(path, element),
            Shape::Row(fields) => &fields[..],
            _ => &[],
        };
        let own = self.0.iter().filter(|(_, tagged)| tagged.may_tag(path, fields.is_empty()));
        let mut tags = whole(own.map(|(tag, _)| tag.clone()).collect());
        for Field { name, shape } in fields {
            let name = std::slice::from_ref(name);
            let inner = self.within(&[path, name].concat(), shape);
            tags.extend(inner.into_iter().map(|(below, tags)| ([name, &below].concat(), tags)));
        }
        tags
    }
}

/// Returns these tags as those of a whole column.
pub(super) fn whole(tags: BTreeSet<String>) -> ColumnTags {
    (!tags.is_empty()).then(|| (Vec::new(), tags)).into_iter().collect()
}

/// Returns the tags of all parts of these columns.
pub(super) fn of_all<'a>(columns: impl IntoIterator<Item = &'a Column>) -> BTreeSet<String> {
    columns.into_iter().flat_map(|column| column.tags.values().flatten().cloned()).collect()
}

/// Returns a tag of `needed` that `present` has neither at its place nor around it.
pub(super) fn uncovered<'a>(needed: &'a ColumnTags, present: &ColumnTags) -> Option<&'a String> {
    needed.iter().find_map(|(path, tags)| {
        tags.iter().find(|tag| !present.iter().any(|(outer, has)| path.starts_with(outer) && has.contains(*tag)))
    })
}
