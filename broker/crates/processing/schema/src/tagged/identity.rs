//! Decides which fields of different versions are the same, for Avro and Protobuf, and passes tags between them.
//!
//! Two fields are the same if the format's resolution reads one as the other, in either direction: by name and aliases in Avro, by number in
//! Protobuf. Their records must be the same, too. Sameness is transitive, so a tag also follows a field that is renamed twice.

use crate::TypeId;
use std::collections::{BTreeMap, BTreeSet};

/// The number of earlier and of later versions to which a version passes its tags. They pass them on. This keeps the work linear in the versions.
const NEIGHBOURS: usize = 16;

/// The records of a schema, with what identifies them and their fields.
#[derive(Debug, Default)]
pub(crate) struct Outline {
    pub records: BTreeMap<TypeId, RecordOutline>,
    /// The records that a whole value can be.
    pub roots: Vec<TypeId>,
    /// The position of its subject among those that are compared. The schemas of different ones share only records with the same full name.
    pub subject: usize,
    /// True if its tags do not count.
    pub is_deleted: bool,
    /// True if fields are matched by their numbers.
    pub is_numbered: bool,
}

#[derive(Debug)]
pub(crate) struct RecordOutline {
    pub name: String,
    /// The name without the namespace or the package.
    pub short_name: String,
    pub aliases: Vec<String>,
    /// True if it is a message of the schema's own file.
    pub is_own: bool,
    pub fields: Vec<FieldOutline>,
}

#[derive(Debug)]
pub(crate) struct FieldOutline {
    pub name: String,
    pub aliases: Vec<String>,
    pub number: u32,
    pub tags: Vec<String>,
    /// The records that its values can be, also as elements of arrays and maps.
    pub records: Vec<TypeId>,
}

/// For each record of a version, the same ones of another.
pub(crate) type Pairs = BTreeMap<TypeId, BTreeSet<TypeId>>;

/// Returns the positions of the two records of each pair.
pub(crate) fn each_pair(pairs: &Pairs) -> impl Iterator<Item = (usize, usize)> {
    pairs.iter().flat_map(|(own, all)| all.iter().map(move |theirs| (own.0, theirs.0)))
}

/// A record, the position of a field in it, and the position of a tag in a selection.
pub(super) type Mark = (TypeId, usize, usize);

impl RecordOutline {
    fn has_name_of(&self, other: &Self) -> bool {
        self.name == other.name || self.aliases.contains(&other.name) || other.aliases.contains(&self.name)
    }
}

impl Outline {
    /// Returns the records of another version that are the same as those of this one.
    pub fn pairs(&self, other: &Self) -> Pairs {
        let (mut open, mut pairs) = (self.namesakes(other), Pairs::new());
        open.extend(match (self.subject == other.subject, self.is_numbered) {
            (true, true) => self.renamed_roots(other, &open),
            (true, false) => self.branches(&self.roots, other, &other.roots),
            (false, _) => Vec::new(),
        });
        while let Some((own, theirs)) = open.pop() {
            if !pairs.entry(own).or_default().insert(theirs) {
                continue;
            }
            for field in
                self.records.get(&own).into_iter().flat_map(|it| &it.fields).filter(|it| !it.records.is_empty())
            {
                for (_, same) in other.fields_like(theirs, field) {
                    open.extend(self.branches(&field.records, other, &same.records));
                }
            }
        }
        pairs
    }

    /// Returns the records that are the same wherever they are used.
    fn namesakes(&self, other: &Self) -> Vec<(TypeId, TypeId)> {
        // The messages of a file stay the same if its package changes.
        let is_one_file = self.is_numbered && self.subject == other.subject;
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for (id, record) in &other.records {
            names(record, is_one_file).for_each(|name| by_name.entry(name).or_default().push((*id, record)));
        }
        let mut found = Vec::new();
        for (id, record) in &self.records {
            for name in names(record, is_one_file) {
                let all = by_name.get(&name).into_iter().flatten();
                found.extend(all.filter(|(_, it)| name.0 || record.has_name_of(it)).map(|(theirs, _)| (*id, *theirs)));
            }
        }
        found
    }

    /// Returns the first messages of both files if they have no namesakes. A record names its message by its position, and not by its name.
    fn renamed_roots(&self, other: &Self, namesakes: &[(TypeId, TypeId)]) -> Vec<(TypeId, TypeId)> {
        let (own, theirs): (BTreeSet<_>, BTreeSet<_>) = namesakes.iter().copied().unzip();
        let roots = self.roots.iter().copied().zip(other.roots.iter().copied()).take(1);
        // A subject that is not checked for compatibility can also have unrelated messages, whose fields differ.
        let is_alike = |one: TypeId, two: TypeId| {
            let mut fields = self.records.get(&one).into_iter().flat_map(|it| &it.fields);
            fields.all(|field| other.fields_like(two, field).all(|(_, same)| same.name == field.name))
        };
        roots.filter(|(one, two)| !own.contains(one) && !theirs.contains(two) && is_alike(*one, *two)).collect()
    }

    /// Returns which of the records that can be at one place in each version are the same.
    fn branches(&self, own: &[TypeId], other: &Self, theirs: &[TypeId]) -> Vec<(TypeId, TypeId)> {
        let (own, theirs) = (self.with_ids(own), other.with_ids(theirs));
        let is_free =
            |record: &RecordOutline, all: &[(TypeId, &RecordOutline)]| !all.iter().any(|it| it.1.has_name_of(record));
        let mut found = Vec::new();
        for (id, one) in &own {
            let is_moved =
                |two: &RecordOutline| one.short_name == two.short_name && is_free(one, &theirs) && is_free(two, &own);
            let same = theirs.iter().filter(|(_, two)| self.is_numbered || one.has_name_of(two) || is_moved(two));
            found.extend(same.map(|(same, _)| (*id, *same)));
        }
        found
    }

    fn with_ids(&self, ids: &[TypeId]) -> Vec<(TypeId, &RecordOutline)> {
        ids.iter().filter_map(|id| Some((*id, self.records.get(id)?))).collect()
    }

    /// Returns the fields of a record that are the same as one of another version, with their positions.
    pub(super) fn fields_like<'a>(
        &'a self,
        record: TypeId,
        field: &'a FieldOutline,
    ) -> impl Iterator<Item = (usize, &'a FieldOutline)> {
        let all = self.records.get(&record).into_iter().flat_map(|record| record.fields.iter().enumerate());
        all.filter(|(_, it)| match self.is_numbered {
            true => it.number == field.number,
            false => it.name == field.name || it.aliases.contains(&field.name) || field.aliases.contains(&it.name),
        })
    }
}

/// Returns the names of a record, each with true if it lacks the package.
fn names(record: &RecordOutline, with_short: bool) -> impl Iterator<Item = (bool, &str)> {
    let short = (with_short && record.is_own).then_some((true, record.short_name.as_str()));
    record.aliases.iter().chain([&record.name]).map(|name| (false, name.as_str())).chain(short)
}

/// Returns all marks of the version at the position `own`. `marks` are those that each version declares.
pub(super) fn spread(outlines: &[Outline], own: usize, mut marks: Vec<BTreeSet<Mark>>) -> BTreeSet<Mark> {
    let (mut fresh, mut is_declared) = (marks.clone(), true);
    while fresh.iter().any(|it| !it.is_empty()) {
        let mut gained = vec![BTreeSet::new(); outlines.len()];
        for (from, (source, fresh)) in outlines.iter().zip(&fresh).enumerate().filter(|(_, it)| !it.1.is_empty()) {
            for (to, ((target, has), gained)) in outlines.iter().zip(&mut marks).zip(&mut gained).enumerate() {
                if to == from || to != own && to.abs_diff(from) > NEIGHBOURS {
                    continue;
                }
                let pairs = source.pairs(target);
                for (record, at, tag) in fresh {
                    let Some(field) = source.records.get(record).and_then(|it| it.fields.get(*at)) else { continue };
                    let mut same = Vec::new();
                    for id in pairs.get(record).into_iter().flatten() {
                        same.extend(target.fields_like(*id, field).map(|(at, _)| (*id, at, *tag)));
                    }
                    // If a later version has split a field in two, a tag of one half does not return to it on the other.
                    if is_declared || !same.iter().any(|mark| has.contains(mark)) {
                        gained.extend(same.into_iter().filter(|mark| has.insert(*mark)));
                    }
                }
            }
        }
        (fresh, is_declared) = (gained, false);
    }
    marks.into_iter().nth(own).unwrap_or_default()
}
