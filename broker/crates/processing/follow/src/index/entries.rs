//! The entries of an index, and the choice of those that answer a query.
//!
//! All partitions share one store, so that the memory of an index does not grow with their number.
//!
//! | | bytes |
//! |---|---|
//! | key | the partition (4, big-endian), the key |
//! | value | the offset (8), the timestamp (8), [`IndexEntry::bytes`] |

use crate::FollowError;
use crate::changelog::expiry_of;
use millrace_model::record::{RecordView, Records};
use millrace_model::{Offset, PartitionId, Timestamp};
use millrace_plugins::{KeyedStore, StoredValue};
use std::collections::BTreeMap;

pub(super) use millrace_plugins::KeyChange as EntryChange;

/// A page ends after the entry with which it has this many bytes.
const PAGE_BYTES: usize = 4 << 20;
/// The entries that one step of a sweep looks at. Requests wait meanwhile.
const SWEEP: usize = 256;

/// The entries that a request wants. They meet all conditions, and keys are compared byte by byte.
#[derive(Clone, Debug, Default)]
pub struct IndexQuery {
    /// Only this partition.
    pub partition: Option<PartitionId>,
    /// Only this key.
    pub key: Option<Vec<u8>>,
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

    /// Returns the least key that can match in a partition, or `None` if an earlier page has passed the partition.
    fn start(&self, partition: PartitionId, by_key: bool) -> Option<Vec<u8>> {
        let successor = |key: &Vec<u8>| [key.as_slice(), &[0]].concat();
        let resumed = match &self.last {
            Some((last, _)) if !by_key && partition < *last => return None,
            Some((last, key)) if partition <= *last => Some(successor(key)),
            Some((_, key)) if by_key => Some(key.clone()),
            _ => None,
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

/// The last record of a key in one partition. It is no tombstone.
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
    /// The record as a batch has it. The index of a view has only the key of the record.
    pub bytes: Vec<u8>,
}

impl IndexEntry {
    /// Returns the record. The entry must not come from the index of a view.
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

pub(super) fn stored_key(partition: PartitionId, key: &[u8]) -> Vec<u8> {
    [partition.get().to_be_bytes().as_slice(), key].concat()
}

pub(super) fn stored_value(offset: Offset, timestamp: Timestamp, bytes: &[u8]) -> StoredValue {
    let (offset, timestamp) = (offset.get().to_be_bytes(), timestamp.get().to_be_bytes());
    StoredValue { bytes: [offset.as_slice(), timestamp.as_slice(), bytes].concat().into(), expires: None }
}

/// Reverses [`stored_key`] and [`stored_value`].
fn parse(key: &[u8], value: &StoredValue) -> Option<IndexEntry> {
    let (partition, key) = key.split_first_chunk::<4>()?;
    let (offset, rest) = value.bytes.split_first_chunk::<8>()?;
    let (timestamp, bytes) = rest.split_first_chunk::<8>()?;
    Some(IndexEntry {
        partition: PartitionId::new(i32::from_be_bytes(*partition)),
        key: key.to_vec(),
        offset: Offset::new(i64::from_be_bytes(*offset)),
        timestamp: Timestamp::new(i64::from_be_bytes(*timestamp)),
        bytes: bytes.to_vec(),
    })
}

/// Returns a JSON object, or its beginning, without the white space between its tokens. Other keys stay as they are.
pub(super) fn without_spaces(key: &[u8]) -> Vec<u8> {
    let (is_object, mut in_string, mut is_escaped) = (key.starts_with(b"{"), false, false);
    let keeps = |byte: &u8| {
        in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        !is_object || in_string || !byte.is_ascii_whitespace()
    };
    key.iter().copied().filter(keeps).collect()
}

/// The place of an entry in a page: its partition unless the page is ordered by key, its key, and its partition.
type Rank = (Option<PartitionId>, Vec<u8>, PartitionId);

/// Returns the first entries of some partitions that match a query. Blocks.
pub(super) fn select(
    store: &KeyedStore,
    partitions: Vec<IndexedPartition>,
    query: &IndexQuery,
    by_key: bool,
) -> Result<IndexPage, FollowError> {
    // `cut` is the first entry for which the page has no room.
    let (mut found, mut bytes, mut cut) = (BTreeMap::<Rank, IndexEntry>::new(), 0_usize, None::<Rank>);
    for &IndexedPartition { partition, start, checkpoint, .. } in &partitions {
        let Some(least) = query.start(partition, by_key) else { continue };
        let mut visit = |key: &[u8], value: &StoredValue| {
            let Some(entry) = parse(key, value).filter(|it| it.partition == partition && query.reaches(&it.key)) else {
                return false;
            };
            let rank = ((!by_key).then_some(partition), entry.key.clone(), partition);
            if cut.as_ref().is_some_and(|cut| rank > *cut) {
                return false;
            }
            let has_expired = checkpoint.is_some_and(|(_, time)| entry.expires().is_some_and(|at| at <= time));
            if entry.offset >= start && !has_expired {
                bytes += entry.size();
                found.insert(rank, entry);
            }
            while let Some(size) = found.last_key_value().map(|(_, last)| last.size())
                && (found.len() > query.limit || bytes - size >= PAGE_BYTES)
            {
                bytes -= size;
                cut = found.pop_last().map(|(rank, _)| rank);
            }
            true
        };
        store.visit_from(&stored_key(partition, &least), &mut visit).map_err(FollowError::State)?;
    }
    Ok(IndexPage { entries: found.into_values().collect(), is_complete: cut.is_none(), partitions })
}

/// Removes some of the entries from a stored key on whose records were deleted. Returns where to continue. Blocks.
pub(super) fn sweep(
    store: &KeyedStore,
    starts: &BTreeMap<PartitionId, Offset>,
    from: &[u8],
) -> Result<Option<Vec<u8>>, FollowError> {
    let (mut deleted, mut seen, mut rest) = (Vec::<EntryChange>::new(), 0, None);
    let mut visit = |key: &[u8], value: &StoredValue| {
        seen += 1;
        if seen > SWEEP {
            rest = Some(key.to_vec());
        } else if parse(key, value).is_some_and(|it| starts.get(&it.partition).is_some_and(|start| it.offset < *start))
        {
            deleted.push((key.into(), None));
        }
        rest.is_none()
    };
    store.visit_from(from, &mut visit).map_err(FollowError::State)?;
    deleted.into_iter().for_each(|change| store.restore(change));
    Ok(rest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::BatchBuilder;
    use millrace_model::record::encode::HeaderSource;

    /// Returns a store with keys in partitions. The offsets count from 0, and each record has these bytes.
    fn store<'a>(keys: impl IntoIterator<Item = (i32, &'a str)>, bytes: &[u8]) -> KeyedStore {
        let store = KeyedStore::new(0);
        for (offset, (partition, key)) in (0..).zip(keys) {
            let value = stored_value(Offset::new(offset), Timestamp::new(0), bytes);
            store.restore((stored_key(PartitionId::new(partition), key.as_bytes()).into(), Some(value)));
        }
        store
    }

    fn partitions(start: i64, checkpoint: Option<(i64, i64)>) -> Vec<IndexedPartition> {
        let (start, end) = (Offset::new(start), Offset::new(1000));
        Vec::from_iter((0..2).map(|at| IndexedPartition { partition: PartitionId::new(at), start, end, checkpoint }))
    }

    /// Returns all pages, with `|` between them.
    fn pages(store: &KeyedStore, mut query: IndexQuery, by_key: bool) -> String {
        let mut shown = Vec::new();
        loop {
            let page = select(store, partitions(0, None), &query, by_key).unwrap();
            let entries = page.entries.iter().map(|it| format!("{}{}", it.key.escape_ascii(), it.partition.get()));
            shown.push(Vec::from_iter(entries).join(" "));
            if page.is_complete {
                return shown.join("|");
            }
            query.last = page.entries.last().map(|it| (it.partition, it.key.clone()));
        }
    }

    #[test]
    fn pages_have_each_entry_once_in_both_orders() {
        let store = store([(0, "b"), (0, "c"), (0, "ca"), (1, "a"), (1, "b"), (1, "d")], b"");
        let all = IndexQuery { limit: 2, ..IndexQuery::default() };
        assert_eq!(pages(&store, all.clone(), true), "a1 b0|b1 c0|ca0 d1");
        assert_eq!(pages(&store, all.clone(), false), "b0 c0|ca0 a1|b1 d1");
        let key = |text: &str| Some(text.as_bytes().to_vec());
        assert_eq!(pages(&store, IndexQuery { key: key("c"), ..all.clone() }, true), "c0");
        assert_eq!(pages(&store, IndexQuery { prefix: key("c"), ..all.clone() }, true), "c0 ca0");
        assert_eq!(pages(&store, IndexQuery { after: key("c"), ..all.clone() }, true), "ca0 d1");
        assert_eq!(pages(&store, IndexQuery { from: key("b"), before: key("ca"), ..all }, true), "b0 b1|c0");
    }

    #[test]
    fn a_page_ends_after_the_entry_that_fills_it() {
        let store = store([(0, "a"), (0, "c"), (1, "b")], &vec![0; PAGE_BYTES / 2]);
        assert_eq!(pages(&store, IndexQuery { limit: 9, ..IndexQuery::default() }, true), "a0 b1|c0");
    }

    #[test]
    fn an_entry_is_invisible_from_its_expiry_on() {
        let (mut batch, header) = (BatchBuilder::new(), [(crate::EXPIRES_HEADER.as_bytes(), Some(b"10".as_slice()))]);
        batch.append(Timestamp::new(0), None, None, HeaderSource::Pairs(&header)).unwrap();
        let store = store([(0, "a")], &batch.build().unwrap().records_section());
        let query = IndexQuery { limit: 9, ..IndexQuery::default() };
        let count = |time| select(&store, partitions(0, Some((0, time))), &query, false).unwrap().entries.len();
        assert_eq!([count(9), count(10)], [1, 0]);
    }

    #[test]
    fn deleted_records_are_invisible_and_a_sweep_removes_them() {
        let keys = Vec::from_iter((0..600).map(|number| format!("{number:03}")));
        let store = store(keys.iter().map(|key| (0, key.as_str())), b"");
        let query = IndexQuery { limit: 1000, ..IndexQuery::default() };
        let count = |start| select(&store, partitions(start, None), &query, true).unwrap().entries.len();
        assert_eq!([count(0), count(599)], [600, 1]);
        let (starts, mut rest) = (BTreeMap::from([(PartitionId::new(0), Offset::new(599))]), Some(Vec::new()));
        while let Some(from) = rest {
            rest = sweep(&store, &starts, &from).unwrap();
        }
        assert_eq!(count(0), 1);
    }

    #[test]
    fn only_the_spaces_between_the_tokens_of_an_object_are_ignored() {
        assert_eq!(without_spaces(br#"{ "a b": "\" \\", "c": [1, 2"#), br#"{"a b":"\" \\","c":[1,2"#);
        assert_eq!(without_spaces(b"a b"), b"a b");
    }
}
