//! What the look-ups in states and in compacted topics share: their queries, their cursors and their errors.

use crate::ControlError;
use crate::requests::invalid;
use millrace_api::{ErrorKind, IndexProgress, ReflectedOffset, StateQuery, from_hex, to_hex};
use millrace_follow::{IndexEntry, IndexError, IndexPage, IndexQuery, IndexedPartition};
use millrace_metadata::Topic;
use millrace_model::{Message, PartitionId, message};

/// The most entries in a response.
const MOST: usize = 1000;

/// Returns the query for the index of `stored`, which has the partitions of the topic `name`.
pub fn query_of(query: &StateQuery, name: &str, stored: &Topic) -> Result<IndexQuery, ControlError> {
    let partition = query.partition.map(PartitionId::new);
    if partition.is_some_and(|partition| stored.numbered().all(|(index, _)| index != partition)) {
        return Err(ControlError::UnknownPartition(name.to_owned()));
    }
    let limit = query.limit.map_or(Some(MOST), |limit| usize::try_from(limit).ok());
    let limit = limit.filter(|limit| (1..=MOST).contains(limit));
    let bytes = |parameter: &'static str, text: Option<&str>| match text {
        Some(digits) if query.hex => from_hex(digits).map(Some).ok_or_else(|| {
            invalid(message!(
                "with `hex`, `{parameter}` needs two hexadecimal digits for each byte",
                parameter = Message::from(parameter)
            ))
        }),
        text => Ok(text.map(|text| text.as_bytes().to_vec())),
    };
    Ok(IndexQuery {
        partition,
        key: bytes("key", query.key.as_deref())?,
        keys: Vec::new(),
        prefix: bytes("prefix", query.prefix.as_deref())?,
        from: bytes("from", query.from.as_deref())?,
        after: bytes("after", query.after.as_deref())?,
        before: bytes("before", query.before.as_deref())?,
        last: query.next.as_deref().map(|next| parse_next(next).ok_or(ControlError::InvalidNext)).transpose()?,
        limit: limit.ok_or_else(|| invalid(message!("`limit` must be a number from 1 to {MOST}")))?,
    })
}

fn parse_next(next: &str) -> Option<(PartitionId, Vec<u8>)> {
    let (partition, key) = next.split_once(':')?;
    Some((PartitionId::new(partition.parse().ok()?), from_hex(key)?))
}

/// Returns the cursor after the last entry of a page, unless the page is complete.
pub fn next_of(page: &IndexPage) -> Option<String> {
    let last: &IndexEntry = page.entries.last().filter(|_| !page.is_complete)?;
    Some(format!("{}:{}", last.partition.get(), to_hex(&last.key)))
}

/// Returns the offsets that a page reflects in each partition.
pub fn offsets_of(page: &IndexPage) -> Vec<ReflectedOffset> {
    let reflected = |it: &IndexedPartition| ReflectedOffset {
        partition: it.partition.get(),
        offset: it.end.get(),
        input_offset: it.checkpoint.map(|(offset, _)| offset),
    };
    page.partitions.iter().map(reflected).collect()
}

/// Returns the error for the index of something, such as `the topic orders`.
pub fn failure(subject: &Message, error: IndexError) -> ControlError {
    let reason = message!("{subject} cannot be read yet: {error}; try again");
    match error {
        IndexError::Building { read, total } => {
            ControlError::IndexBuilding { reason, progress: IndexProgress { read, total } }
        }
        IndexError::Unavailable(_) => ControlError::Unavailable(reason),
        IndexError::UnknownRow(cause) => {
            ControlError::Other { kind: ErrorKind::Conflict, reason: message!("{subject} cannot be read: {cause}") }
        }
        IndexError::Damaged(cause) => ControlError::Unavailable(message!("{subject} cannot be read: {cause}")),
    }
}
