//! Checks the query of a reader.

use super::cursor::{Cursor, Start};
use super::invalid;
use super::phrase::Phrase;
use millrace_api::{PartitionEnd, PayloadDecoder, RecordOrder, RecordsQuery};
use millrace_control::ControlError;
use millrace_model::{Offset, message};

/// The bytes after which keys and values are cut by default.
const CUT: u32 = 16 << 10;
/// Maximum number of bytes of a key or a value that a response has.
pub(crate) const LONGEST_CUT: u32 = 1 << 20;
/// Maximum number of bytes of a condition, and of the text of a search.
const LONGEST_CONDITION: usize = 16 << 10;

/// What a reader reads, and what it keeps of a record.
#[derive(Clone, Debug)]
pub(crate) struct ReadOptions {
    pub(super) cursor: Cursor,
    pub(super) condition: Option<String>,
    pub(super) phrase: Option<Phrase>,
    /// It begins after the dead letters that redrives have passed.
    pub(super) is_waiting_only: bool,
    /// The offset before which it ends.
    pub(super) until: Option<Offset>,
    pub(super) keeps_whole: bool,
    /// Typed keys and values are shown as exact JSON.
    pub(super) is_exact: bool,
    /// The decoders of keys and of values.
    pub(super) decoders: [PayloadDecoder; 2],
    /// The bytes after which keys and values are cut.
    pub cut: usize,
}

impl ReadOptions {
    pub fn of(query: &RecordsQuery) -> Result<Self, ControlError> {
        let cursor = match &query.cursor {
            Some(text) => {
                Cursor::parse(text).ok_or_else(|| invalid("`cursor` must be a value from an earlier response"))?
            }
            None => first_cursor(query)?,
        };
        if query.follow && cursor.is_newest {
            return Err(invalid("`follow` needs the order oldest; continue at the cursor `newer` of a response"));
        }
        if query.until.is_some_and(|until| until < 0 || query.follow || cursor.is_newest) {
            return Err(invalid("`until` cannot be negative, and needs the order oldest without `follow`"));
        }
        let cut = query.max_bytes.unwrap_or(CUT);
        if cut > LONGEST_CUT {
            return Err(invalid(message!("`max_bytes` is at most {LONGEST_CUT}; download a larger key or value")));
        }
        let condition = query.condition.clone().filter(|condition| !condition.trim().is_empty());
        if condition.as_ref().is_some_and(|condition| condition.len() > LONGEST_CONDITION) {
            return Err(invalid(message!("`where` has more than {LONGEST_CONDITION} bytes")));
        }
        if query.text.as_ref().is_some_and(|text| text.len() > LONGEST_CONDITION) {
            return Err(invalid(message!("`text` has more than {LONGEST_CONDITION} bytes")));
        }
        let phrase = query.text.as_deref().filter(|text| !text.is_empty()).map(Phrase::new);
        let is_waiting_only = query.waiting;
        let cut = cut as usize;
        Ok(Self {
            cursor,
            condition,
            phrase,
            is_waiting_only,
            until: query.until.map(Offset::new),
            keeps_whole: false,
            is_exact: query.exact,
            decoders: [query.key_decoder, query.value_decoder],
            cut,
        })
    }

    /// Makes the reader return each record also as a whole. Plugins get these, so their schemas decode them.
    pub fn with_whole_records(self) -> Self {
        Self { keeps_whole: true, decoders: [PayloadDecoder::Auto; 2], ..self }
    }
}

/// Returns the most records that a query asks for.
pub(super) fn limit(query: &RecordsQuery, (default, most): (u32, u32)) -> Result<usize, ControlError> {
    let limit = Some(query.limit.unwrap_or(default)).filter(|limit| (1..=most).contains(limit));
    limit.map(|limit| limit as usize).ok_or_else(|| invalid(message!("`limit` must be from 1 to {most}")))
}

fn first_cursor(query: &RecordsQuery) -> Result<Cursor, ControlError> {
    let is_newest = query.order == RecordOrder::Newest;
    let start = match (query.from, query.offset, query.time) {
        (Some(PartitionEnd::Beginning), None, None) if is_newest => {
            return Err(invalid("the order newest reads towards the beginning, so it cannot start there"));
        }
        (None, None, None) if is_newest => Start::End,
        (None | Some(PartitionEnd::Beginning), None, None) => Start::Beginning,
        (Some(PartitionEnd::End), None, None) => Start::End,
        (None, Some(offset @ 0..), None) => Start::Offset(Offset::new(offset.saturating_add(is_newest.into()))),
        (None, None, Some(time @ 0..)) => Start::Time(time),
        (None, Some(_), None) | (None, None, Some(_)) => return Err(invalid("`offset` and `time` cannot be negative")),
        _ => return Err(invalid("give only one of `from`, `offset` and `time`")),
    };
    Ok(Cursor { topic: None, is_newest, partition: query.partition, start, first: 0, edges: Vec::new() })
}
