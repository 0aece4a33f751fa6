//! What a call knows about the origins of its records, and what the guest has said about its results.

use crate::keyed::WithheldRows;
use crate::records::Records;
use std::ops::Range;
use std::sync::Arc;
use wasmtime::component::{ComponentType, Lower};

/// Where a record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordOrigin {
    /// The position of its topic in [`RecordOrigins::topics`].
    pub topic: u32,
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// The stream time at the record, or 0 if the caller does not set it.
    pub time: i64,
}

/// The origins of the records of a batch.
#[derive(Debug, Default)]
pub struct RecordOrigins {
    /// The topics of the records.
    pub topics: Vec<Arc<str>>,
    /// The origin of each record, at the position of its offset delta.
    pub records: Vec<RecordOrigin>,
}

impl RecordOrigins {
    /// Returns the origins of the records of one call, in their order. Returns `None` if a record has none.
    pub(crate) fn of_call(&self, records: &Records, range: Range<usize>) -> Option<Self> {
        let mut found = Vec::with_capacity(range.len());
        for at in range {
            found.push(*self.records.get(usize::try_from(records.offset_delta(at)?).ok()?)?);
        }
        Some(Self { topics: self.topics.clone(), records: found })
    }

    pub(crate) fn for_guest(&self) -> GuestOrigins {
        let mut index = Vec::with_capacity(16 * self.records.len());
        for origin in &self.records {
            index.extend_from_slice(&origin.topic.to_le_bytes());
            index.extend_from_slice(&origin.partition.to_le_bytes());
            index.extend_from_slice(&origin.offset.to_le_bytes());
        }
        GuestOrigins { topics: self.topics.iter().map(ToString::to_string).collect(), index }
    }
}

#[derive(Default, ComponentType, Lower)]
#[component(record)]
pub(crate) struct GuestOrigins {
    pub(crate) topics: Vec<String>,
    pub(crate) index: Vec<u8>,
}

/// What an aggregate has declared about its results.
#[derive(Clone, Copy, Debug, Default)]
pub struct ResultOrdering {
    /// Whether it gives the same set of results for every order of its inputs.
    pub is_any_order: bool,
    /// The milliseconds by which the timestamp of a result can be behind the stream time.
    pub delay: Option<i64>,
}

/// What the guest has done in the current call with records.
#[derive(Debug, Default)]
pub(crate) struct CallProgress {
    /// The number of its calls of `begin-record`.
    pub(crate) begun: usize,
    /// The outputs that it has chosen for its results.
    pub outputs: Option<Vec<u32>>,
    /// What it has reported about withheld rows.
    pub withheld: WithheldRows,
}
