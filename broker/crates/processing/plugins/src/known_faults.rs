//! The records of a typed batch that are at fault before a plugin is called: those that cannot be decoded, and those whose results have not fitted
//! their schemas, or have had a tagged field at another place, in an earlier pass over the batch.
//!
//! The next pass treats such a record as one that the plugin has refused. So its fault policy applies as to any other, and under `pass` the later
//! plugins get the record as this one did.

use crate::typed::{TypedError, Unfit};
use bytes::Bytes;
use millrace_model::record::Records;
use millrace_model::{IntoOrdered as _, Message};
use millrace_partition::RecordRejection;
use millrace_schema::Part;
use std::collections::BTreeMap;

/// The records that a plugin has got or has returned, and their number.
pub(crate) type Snapshot = (Bytes, i32);

/// A record at fault.
#[derive(Debug)]
pub(super) struct KnownFault {
    pub reason: Message,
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
        Self { all: records.iter().map(fault).into_map(), pass: 0, is_typed: true }
    }

    /// Makes a record a fault of the plugin at a position, from the present pass on.
    pub fn set(&mut self, index: i32, position: usize, reason: Message) {
        self.all.insert((index, Some(position)), KnownFault { reason, pass: self.pass });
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

    /// Begins the next pass, in which these records are faults of the plugin at a position.
    pub fn add(&mut self, position: usize, records: Vec<RecordRejection>) {
        self.pass += 1;
        for RecordRejection { index, reason } in records {
            self.set(index, position, reason);
        }
    }

    /// Begins the next pass. Each unfit record is then a fault of the plugin after which it has never fitted again. `snapshots` are the records before the
    /// first plugin and after each one. Returns false if no plugin has changed any of them.
    ///
    /// # Errors
    /// Fails like `unfit_in`, which encodes a snapshot.
    pub fn blame(
        &mut self,
        unfit: &[Unfit],
        snapshots: &[Snapshot],
        mut unfit_in: impl FnMut(&Snapshot) -> Result<Vec<Unfit>, TypedError>,
    ) -> Result<bool, TypedError> {
        let known = self.all.len();
        let parts = unfit.iter().map(|it| (it.index, it.part)).into_map();
        let mut open: BTreeMap<_, _> = unfit.iter().map(|it| (it.index, it.reason.clone())).into_map();
        self.pass += 1;
        for (position, [before, after]) in snapshots.array_windows().enumerate().rev() {
            let earlier = if position > 0 && !open.is_empty() { unfit_in(before)? } else { Vec::new() };
            let mut earlier: BTreeMap<_, _> = earlier.into_iter().map(|it| (it.index, it.reason)).into_map();
            let old = versions(before, &parts);
            let new = versions(after, &parts);
            for (index, reason) in std::mem::take(&mut open) {
                match earlier.remove(&index) {
                    Some(reason) => drop(open.insert(index, reason)),
                    None if old.get(&index) == new.get(&index) => {}
                    None => self.set(index, position, reason),
                }
            }
        }
        Ok(self.all.len() > known)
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
