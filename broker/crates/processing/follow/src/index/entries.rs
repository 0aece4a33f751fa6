//! The entries of an index, and the choice of those that answer a query.
//!
//! All partitions share one store, so that the memory of an index does not grow with their number.
//!
//! | entry | key | value |
//! |---|---|---|
//! | of a state | [`ENTRY`], the partition (4, big-endian), the key | its [`Versions`] |
//! | of a topic | [`ENTRY`], the key | its [`Versions`] |
//! | of a key that is JSON with white space | [`SPACED`], the key without that, a zero, the key | nothing |
//!
//! The value of a version is the offset (8), and then [`IndexEntry::bytes`].

use super::IndexError;
use crate::FollowError;
use crate::changelog::expiry_of;
use json_scan::key::without_spaces;
use millrace_model::record::{RecordView, Records};
use millrace_model::{Message, Offset, PartitionId, Timestamp, message};
use millrace_plugins::{KeyedStore, StoredValue};
use std::collections::BTreeMap;
use std::sync::Arc;
use table_rows::{Place, Row, Versions};

const ENTRY: u8 = 0;
const SPACED: u8 = 1;
/// A page ends after the entry with which it has this many bytes.
const PAGE_BYTES: usize = 4 << 20;
/// The entries that one step of a sweep looks at. Requests wait meanwhile.
const SWEEP: usize = 256;

/// The entries that a request wants. They meet all conditions, and keys are compared byte by byte.
#[derive(Clone, Debug, Default)]
pub struct IndexQuery {
    /// Only this partition.
    pub partition: Option<PartitionId>,
    /// Only this key. If that is JSON and has no entry, the same JSON with other white space.
    pub key: Option<Vec<u8>>,
    /// Unless it is empty, only these keys of a topic, in this order and in exactly this spelling.
    pub keys: Vec<Vec<u8>>,
    /// Only keys that begin with this.
    pub prefix: Option<Vec<u8>>,
    /// Only this key and greater ones.
    pub from: Option<Vec<u8>>,
    /// Only greater keys.
    pub after: Option<Vec<u8>>,
    /// Only smaller keys.
    pub before: Option<Vec<u8>>,
    /// Only the entries that follow the one with this partition and this [`IndexEntry::key`].
    pub last: Option<(PartitionId, Vec<u8>)>,
    /// The maximum number of entries. It is at least 1.
    pub limit: usize,
}

impl IndexQuery {
    /// Makes the conditions independent of the spaces in JSON, as the keys of a typed topic are.
    pub(super) fn ignore_spaces(&mut self) {
        let conditions = [&mut self.key, &mut self.prefix, &mut self.from, &mut self.after, &mut self.before];
        conditions.into_iter().flatten().for_each(|key| *key = without_spaces(key));
    }

    /// Returns the least key that can match. `None` if an earlier page has passed the partition of a state.
    fn start(&self, of_state: Option<PartitionId>) -> Option<Vec<u8>> {
        let successor = |key: &Vec<u8>| [key.as_slice(), &[0]].concat();
        let resumed = match (&self.last, of_state) {
            (Some((last, _)), Some(partition)) if partition < *last => return None,
            (Some((last, _)), Some(partition)) if partition > *last => None,
            (last, _) => last.as_ref().map(|(_, key)| successor(key)),
        };
        let least =
            [self.key.clone(), self.prefix.clone(), self.from.clone(), self.after.as_ref().map(successor), resumed];
        Some(least.into_iter().flatten().max().unwrap_or_default())
    }

    /// Returns true if a key from [`Self::start`] on matches. Otherwise no greater one does.
    fn reaches(&self, key: &[u8]) -> bool {
        self.key.as_deref().is_none_or(|wanted| key == wanted)
            && self.prefix.as_deref().is_none_or(|prefix| key.starts_with(prefix))
            && self.before.as_deref().is_none_or(|before| key < before)
    }
}

/// The current row of a key, or its last record in the partition that a query names. It is no tombstone.
#[derive(Clone, Debug)]
pub struct IndexEntry {
    /// The partition.
    pub partition: PartitionId,
    /// The key by which it is found: that of the state, the JSON of a typed key, or else the key of the record.
    pub key: Vec<u8>,
    /// The offset of the record.
    pub offset: Offset,
    /// The timestamp of the record.
    pub timestamp: Timestamp,
    /// The record as a batch has it. The index of a view has only its key, and a hash as its value.
    pub bytes: Vec<u8>,
}

impl IndexEntry {
    /// Returns the record.
    pub fn record(&self) -> Option<RecordView<'_>> {
        Records::new(&self.bytes, 1).next()?.ok()
    }

    /// Returns the stream time at which the entry of a state is deleted.
    pub fn expires(&self) -> Option<i64> {
        expiry_of(&self.record()?)
    }

    const fn size(&self) -> usize {
        self.key.len() + self.bytes.len()
    }
}

/// How far an index reflects a partition.
#[derive(Clone, Copy, Debug)]
pub struct IndexedPartition {
    /// The partition.
    pub partition: PartitionId,
    /// The log start offset. Entries before it count as deleted.
    pub start: Offset,
    /// The offset after the last record that the index reflects.
    pub end: Offset,
    /// For a changelog, the offset in the topic of its aggregate and the stream time to which the entries belong.
    pub checkpoint: Option<(i64, i64)>,
}

/// The answer to a query.
#[derive(Debug)]
pub struct IndexPage {
    /// The first entries that match.
    pub entries: Vec<IndexEntry>,
    /// False if further ones match.
    pub is_complete: bool,
    /// The partitions that the query covers.
    pub partitions: Vec<IndexedPartition>,
}

/// What a record does to an index.
pub(super) struct EntryChange {
    /// See [`IndexEntry::key`].
    pub key: Vec<u8>,
    pub partition: PartitionId,
    pub timestamp: Timestamp,
    /// The [`stored_value`], unless the record is a tombstone.
    pub value: Option<Vec<u8>>,
}

pub(super) fn stored_value(offset: Offset, bytes: &[u8]) -> Vec<u8> {
    [offset.get().to_be_bytes().as_slice(), bytes].concat()
}

/// Reverses [`stored_value`].
fn split_value(value: &[u8]) -> (Offset, &[u8]) {
    let (offset, bytes) = value.split_first_chunk().unwrap_or((&[0; 8], &[]));
    (Offset::new(i64::from_be_bytes(*offset)), bytes)
}

/// Returns what the stored keys of a topic begin with, or those of one partition of a state.
fn prefix_of(of_state: Option<PartitionId>) -> Vec<u8> {
    [ENTRY].into_iter().chain(of_state.into_iter().flat_map(|it| it.get().to_be_bytes())).collect()
}

/// Returns a key that is valid JSON without its white space.
fn compact_json(key: &[u8]) -> Option<Vec<u8>> {
    serde_json::from_slice::<serde::de::IgnoredAny>(key).ok().map(|_| without_spaces(key))
}

/// Returns the stored key by which other spellings find a key, if that is JSON with white space.
fn spaced_key(key: &[u8]) -> Option<Arc<[u8]>> {
    let compact = key.iter().any(u8::is_ascii_whitespace).then(|| compact_json(key)).flatten()?;
    (compact != key).then(|| [&[SPACED], compact.as_slice(), &[0], key].concat().into())
}

/// Applies a record of a state, whose partitions have nothing to do with each other, or of a topic. Blocks.
pub(super) fn apply(store: &KeyedStore, change: &EntryChange, is_state: bool) {
    let EntryChange { key, partition, timestamp, value } = change;
    let name = [prefix_of(is_state.then_some(*partition)).as_slice(), key].concat();
    let stored = if is_state { None } else { store.stored(&name) };
    let mut versions = stored.as_ref().and_then(|it| Versions::read(&it.bytes)).unwrap_or_default();
    versions.add(partition.get(), Place::at(timestamp.get()), value.as_deref());
    let entry = |bytes: Vec<u8>| StoredValue { bytes: bytes.into(), expires: None };
    store.restore((name.into(), (value.is_some() || !is_state).then(|| entry(versions.to_bytes()))));
    if let Some(spaced) = (stored.is_none() && !is_state).then(|| spaced_key(key)).flatten() {
        store.restore((spaced, Some(entry(Vec::new()))));
    }
}

/// Collects the entries of a page.
struct Selection<'a> {
    store: &'a KeyedStore,
    /// They are in the order of their numbers.
    partitions: &'a [IndexedPartition],
    query: &'a IndexQuery,
    entries: Vec<IndexEntry>,
    bytes: usize,
    is_complete: bool,
}

impl Selection<'_> {
    /// Adds the entries of a topic, or of one partition of a state.
    fn add_range(&mut self, query: &IndexQuery, of_state: Option<PartitionId>) -> Result<(), IndexError> {
        let Some(least) = query.start(of_state).filter(|_| self.is_complete) else { return Ok(()) };
        let store = self.store;
        let prefix = prefix_of(of_state);
        let mut outcome = Ok(());
        let mut visit = |name: &[u8], value: &StoredValue| {
            let Some(key) = name.strip_prefix(prefix.as_slice()).filter(|key| query.reaches(key)) else { return false };
            outcome = self.add(key, &value.bytes);
            outcome.is_ok() && self.is_complete
        };
        store.visit_from(&[prefix.as_slice(), &least].concat(), &mut visit).map_err(FollowError::State)?;
        outcome
    }

    fn add(&mut self, key: &[u8], stored: &[u8]) -> Result<(), IndexError> {
        let Some(entry) = self.entry_of(key, stored)? else { return Ok(()) };
        if self.entries.len() >= self.query.limit || self.bytes >= PAGE_BYTES {
            self.is_complete = false;
        } else {
            self.bytes += entry.size();
            self.entries.push(entry);
        }
        Ok(())
    }

    fn partition(&self, row: &Row<'_>) -> Option<&IndexedPartition> {
        self.partitions.get(self.partitions.binary_search_by_key(&row.partition, |it| it.partition.get()).ok()?)
    }

    fn entry_of(&self, key: &[u8], stored: &[u8]) -> Result<Option<IndexEntry>, IndexError> {
        let mut versions = Versions::read(stored).unwrap_or_default();
        versions.retain_rows(&|row| self.partition(row).is_some_and(|it| it.start <= split_value(row.value).0));
        let row = match self.query.partition {
            Some(_) => versions.rows().next(),
            None => versions.current_by(&have_same_value).map_err(|tie| {
                let key = String::from_utf8_lossy(key);
                IndexError::UnknownRow(message!(
                    "for {:.200}, {tie}, or name a `partition`",
                    format!("{key:?}"),
                    tie = Message::own(tie.to_string())
                ))
            })?,
        };
        let Some((row, of)) = row.and_then(|row| Some((row, self.partition(&row)?))) else { return Ok(None) };
        let (offset, bytes) = split_value(row.value);
        let timestamp = Timestamp::new(row.place.time);
        let entry = IndexEntry { partition: of.partition, key: key.to_vec(), offset, timestamp, bytes: bytes.to_vec() };
        let has_expired = of.checkpoint.is_some_and(|(_, time)| entry.expires().is_some_and(|at| at <= time));
        Ok((!has_expired).then_some(entry))
    }

    /// Adds the entries whose keys are the same JSON as a key.
    fn add_other_spellings(&mut self, key: &[u8]) -> Result<(), IndexError> {
        let Some(compact) = compact_json(key) else { return Ok(()) };
        let prefix = [&[SPACED], compact.as_slice(), &[0]].concat();
        let mut spellings = vec![compact];
        let mut visit = |name: &[u8], _: &StoredValue| {
            name.strip_prefix(prefix.as_slice()).map(|spelling| spellings.push(spelling.to_vec())).is_some()
        };
        self.store.visit_from(&prefix, &mut visit).map_err(FollowError::State)?;
        spellings.sort();
        let mut queries = spellings.into_iter().map(|key| IndexQuery { key: Some(key), ..self.query.clone() });
        queries.try_for_each(|query| self.add_range(&query, None))
    }
}

/// Returns true if two stored values are records with the same value.
fn have_same_value(one: &[u8], other: &[u8]) -> bool {
    let [one, other] = [one, other].map(|it| Records::new(split_value(it).1, 1).next()?.ok()?.value());
    one.is_some() && one == other
}

/// Returns the first entries of some partitions that match a query. Blocks.
pub(super) fn select(
    store: &KeyedStore,
    partitions: Vec<IndexedPartition>,
    query: &IndexQuery,
    is_state: bool,
) -> Result<IndexPage, IndexError> {
    let mut page =
        Selection { store, partitions: &partitions, query, entries: Vec::new(), bytes: 0, is_complete: true };
    if is_state {
        partitions.iter().try_for_each(|it| page.add_range(query, Some(it.partition)))?;
    } else if !query.keys.is_empty() {
        let mut queries = query.keys.iter().map(|key| IndexQuery { key: Some(key.clone()), ..IndexQuery::default() });
        queries.try_for_each(|query| page.add_range(&query, None))?;
    } else {
        page.add_range(query, None)?;
        // A later page belongs to other spellings, because one key has one entry.
        if let Some(key) = query.key.as_ref().filter(|_| page.entries.is_empty() || query.last.is_some()) {
            page.entries.clear();
            page.add_other_spellings(key)?;
        }
    }
    let Selection { entries, is_complete, .. } = page;
    Ok(IndexPage { entries, is_complete, partitions })
}

/// Removes some of the entries from a stored key on that have no record in the logs, and no deletion from a time on.
/// Returns where to continue. Blocks.
pub(super) fn sweep(
    store: &KeyedStore,
    (starts, deleted_before): (&BTreeMap<PartitionId, Offset>, Timestamp),
    from: &[u8],
) -> Result<Option<Vec<u8>>, FollowError> {
    let mut needless = Vec::<Arc<[u8]>>::new();
    let mut seen = 0;
    let mut rest = None;
    let is_in_log =
        |row: Row<'_>| starts.get(&PartitionId::new(row.partition)).is_none_or(|it| *it <= split_value(row.value).0);
    let mut visit = |name: &[u8], value: &StoredValue| {
        let Some(key) = name.strip_prefix(&[ENTRY]) else { return false };
        seen += 1;
        let versions = Versions::read(&value.bytes).unwrap_or_default();
        if seen > SWEEP {
            rest = Some(name.to_vec());
        } else if !versions.rows().any(is_in_log) && versions.last_deletion() < Some(Place::at(deleted_before.get())) {
            needless.extend(spaced_key(key).into_iter().chain([name.into()]));
        }
        rest.is_none()
    };
    store.visit_from(from, &mut visit).map_err(FollowError::State)?;
    needless.into_iter().for_each(|name| store.restore((name, None)));
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::BatchBuilder;
    use millrace_model::record::encode::HeaderSource;

    /// Returns a store with keys in partitions. The offsets and the timestamps count from 0, and each record has these
    /// bytes. A key that ends with `!` is a tombstone.
    fn store<'a>(keys: impl IntoIterator<Item = (i32, &'a str)>, bytes: &[u8], is_state: bool) -> KeyedStore {
        let store = KeyedStore::new(0);
        for (offset, (partition, key)) in (0..).zip(keys) {
            let value = (!key.ends_with('!')).then(|| stored_value(Offset::new(offset), bytes));
            let (partition, timestamp) = (PartitionId::new(partition), Timestamp::new(offset));
            apply(
                &store,
                &EntryChange { key: key.trim_end_matches('!').into(), partition, timestamp, value },
                is_state,
            );
        }
        store
    }

    fn partitions(start: i64, checkpoint: Option<(i64, i64)>) -> Vec<IndexedPartition> {
        let (start, end) = (Offset::new(start), Offset::new(1000));
        Vec::from_iter((0..2).map(|at| IndexedPartition { partition: PartitionId::new(at), start, end, checkpoint }))
    }

    /// Returns all pages, with `|` between them.
    fn pages(store: &KeyedStore, mut query: IndexQuery, is_state: bool) -> String {
        let (mut shown, mut covered) = (Vec::new(), partitions(0, None));
        covered.retain(|it| query.partition.is_none_or(|wanted| wanted == it.partition));
        loop {
            let page = select(store, covered.clone(), &query, is_state).unwrap();
            let show = |it: &IndexEntry| format!("{}{}", str::from_utf8(&it.key).unwrap(), it.partition);
            shown.push(Vec::from_iter(page.entries.iter().map(show)).join(" "));
            if page.is_complete {
                return shown.join("|");
            }
            query.last = page.entries.last().map(|it| (it.partition, it.key.clone()));
        }
    }

    fn key(text: &str) -> Option<Vec<u8>> {
        Some(text.as_bytes().to_vec())
    }

    #[test]
    fn pages_have_each_key_of_a_topic_once_and_those_of_a_state_by_partition() {
        let keys = [(0, "b"), (0, "c"), (0, "ca"), (1, "a"), (1, "b"), (1, "d"), (1, "e"), (0, "e!")];
        let all = IndexQuery { limit: 2, ..IndexQuery::default() };
        assert_eq!(pages(&store(keys, b"", true), all.clone(), true), "b0 c0|ca0 a1|b1 d1|e1");
        let store = store(keys, b"", false);
        assert_eq!(pages(&store, all.clone(), false), "a1 b1|c0 ca0|d1");
        let of_second = IndexQuery { partition: Some(PartitionId::new(1)), ..all.clone() };
        assert_eq!(pages(&store, of_second, false), "a1 b1|d1 e1");
        assert_eq!(pages(&store, IndexQuery { key: key("c"), ..all.clone() }, false), "c0");
        assert_eq!(pages(&store, IndexQuery { prefix: key("c"), ..all.clone() }, false), "c0 ca0");
        assert_eq!(pages(&store, IndexQuery { after: key("c"), ..all.clone() }, false), "ca0 d1");
        assert_eq!(pages(&store, IndexQuery { from: key("b"), before: key("ca"), ..all }, false), "b1 c0");
    }

    #[test]
    fn a_key_that_is_json_is_found_however_it_is_spaced() {
        let store = store([(0, "[1, 2]"), (0, "[3,4]"), (1, "[5, 6]"), (1, "[5,  6]"), (0, "[a b]")], b"", false);
        let found = |text| pages(&store, IndexQuery { key: key(text), limit: 1, ..IndexQuery::default() }, false);
        assert_eq!(["[1,2]", " [ 1,2]", "[3, 4]", "[ab]"].map(found), ["[1, 2]0", "[1, 2]0", "[3,4]0", ""]);
        assert_eq!(["[5, 6]", "[5,6]"].map(found), ["[5, 6]1", "[5,  6]1|[5, 6]1"]);
    }

    #[test]
    fn a_key_without_a_known_row_is_an_error() {
        let store = store([(0, "k")], b"", false);
        let (partition, timestamp) = (PartitionId::new(1), Timestamp::new(0));
        apply(&store, &EntryChange { key: b"k".into(), partition, timestamp, value: None }, false);
        let error = select(&store, partitions(0, None), &IndexQuery { limit: 9, ..IndexQuery::default() }, false);
        assert!(error.unwrap_err().to_string().contains("in the partitions 0 and 1"));
    }

    #[test]
    fn a_page_ends_after_the_entry_that_fills_it() {
        let store = store([(0, "a"), (0, "c"), (1, "b")], &vec![0; PAGE_BYTES / 2], false);
        assert_eq!(pages(&store, IndexQuery { limit: 9, ..IndexQuery::default() }, false), "a0 b1|c0");
    }

    #[test]
    fn an_entry_is_invisible_from_its_expiry_on() {
        let (mut batch, header) = (BatchBuilder::new(), [(crate::EXPIRES_HEADER.as_bytes(), Some(b"10".as_slice()))]);
        batch.append(Timestamp::new(0), None, None, HeaderSource::Pairs(&header)).unwrap();
        let store = store([(0, "a")], &batch.build().unwrap().records_section(), true);
        let query = IndexQuery { limit: 9, ..IndexQuery::default() };
        let count = |time| select(&store, partitions(0, Some((0, time))), &query, true).unwrap().entries.len();
        assert_eq!([count(9), count(10)], [1, 0]);
    }

    #[test]
    fn deleted_records_are_invisible_and_a_sweep_removes_them() {
        let keys = Vec::from_iter((0..600).map(|number| format!("[ {number}]")));
        let store = store(keys.iter().map(|key| (0, key.as_str())).chain([(1, "gone!")]), b"", false);
        let query = IndexQuery { limit: 1000, ..IndexQuery::default() };
        let count = |start| select(&store, partitions(start, None), &query, false).unwrap().entries.len();
        assert_eq!([count(0), count(599)], [600, 1]);
        let (starts, mut rest) = (BTreeMap::from([(PartitionId::new(0), Offset::new(599))]), Some(Vec::new()));
        while let Some(from) = rest {
            rest = sweep(&store, (&starts, Timestamp::new(601)), &from).unwrap();
        }
        assert_eq!(count(0), 1);
        assert!(store.bytes() < 500, "the store has only that entry and its spelling");
    }

    #[test]
    fn only_the_spaces_between_the_tokens_of_an_object_are_ignored() {
        assert_eq!(without_spaces(br#"{ "a b": "\" \\", "c": [1, 2"#), br#"{"a b":"\" \\","c":[1,2"#);
        assert_eq!(without_spaces(b"a b"), b"a b");
    }
}
