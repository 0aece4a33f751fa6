//! The records of a typed batch that are at fault before a plugin is called: those that cannot be decoded, and those whose results have not fitted
//! their schemas in an earlier pass over the batch.
//!
//! The next pass treats such a record as one that the plugin has refused. So its fault policy applies as to any other, and under `pass` the later
//! plugins get the record as this one did.

use crate::typed::Unfit;
use bytes::Bytes;
use millrace_model::record::Records;
use millrace_partition::RecordRejection;
use millrace_schema::Part;
use std::collections::BTreeMap;

/// The records that a plugin has got or has returned, and their number.
pub(super) type Snapshot = (Bytes, i32);

/// A record at fault.
#[derive(Debug)]
pub(super) struct KnownFault {
    pub reason: String,
    /// The first pass in which it counts.
    pass: usize,
}

/// The faults of a batch.
#[derive(Debug, Default)]
pub(super) struct KnownFaults {
    /// By the offset delta and the position of the plugin. Without a position, the record is at fault for every plugin.
    all: BTreeMap<(i32, Option<usize>), KnownFault>,
    /// The number of passes before the present one.
    pub pass: usize,
    /// True if the records were decoded, so that their results may not fit.
    pub is_typed: bool,
}

impl KnownFaults {
    pub fn of_unreadable(records: &[RecordRejection]) -> Self {
        let fault = |it: &RecordRejection| ((it.index, None), KnownFault { reason: it.reason.clone(), pass: 0 });
        Self { all: records.iter().map(fault).collect(), pass: 0, is_typed: true }
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns the fault of a record for the plugin at a position.
    pub fn get(&self, index: i32, position: usize) -> Option<&KnownFault> {
        self.all.get(&(index, None)).or_else(|| self.all.get(&(index, Some(position))))
    }

    /// Returns true if no earlier pass has counted the refusal of this record.
    pub fn is_new(&self, index: i32, position: usize) -> bool {
        self.pass == 0 || self.get(index, position).is_some_and(|fault| fault.pass == self.pass)
    }

    /// Begins the next pass. Each unfit record is then a fault of the last plugin that has changed the unfit part. `snapshots` are the records before
    /// the first plugin and after each one. Returns false if no plugin has changed any of them.
    pub fn blame(&mut self, unfit: &[Unfit], snapshots: &[Snapshot]) -> bool {
        let parts: BTreeMap<_, _> = unfit.iter().map(|it| (it.index, it.part)).collect();
        let versions = Vec::from_iter(snapshots.iter().map(|snapshot| versions(snapshot, &parts)));
        let known = self.all.len();
        self.pass += 1;
        for Unfit { index, reason, .. } in unfit {
            if let Some(position) = versions.array_windows().rposition(|[old, new]| old.get(index) != new.get(index)) {
                self.all.insert((*index, Some(position)), KnownFault { reason: reason.clone(), pass: self.pass });
            }
        }
        self.all.len() > known
    }
}

/// Returns the keys or the values of the records with these offset deltas.
fn versions<'a>((section, count): &'a Snapshot, parts: &BTreeMap<i32, Part>) -> BTreeMap<i32, Vec<Option<&'a [u8]>>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for record in Records::new(section, *count).flatten() {
        if let Some(part) = parts.get(&record.offset_delta()) {
            found.entry(record.offset_delta()).or_default().push(part.of(record.key(), record.value()));
        }
    }
    found
}
