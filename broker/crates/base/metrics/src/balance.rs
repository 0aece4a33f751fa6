//! What has become of the records that an attachment or the task of a connector has read.
//!
//! Each record that is read has exactly one outcome: `read = written + filtered + late + dead letters + dropped`. All six change under one
//! lock, so the sum also holds in every scrape. At the follow stage and in connectors, records count when their transaction is committed.

use super::snapshot::family;
use millrace_model::lock;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::AddAssign;
use std::sync::{Arc, Mutex};

/// The outcomes of input records. Nodes send this to each other, so a new field needs a default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecordBalance {
    /// Records that were read.
    pub read: u64,
    /// Those of which at least one result was written, including those that the fault policy `pass` has left unchanged.
    pub written: u64,
    /// Those that a plugin has accepted without a result. An aggregate may have added them to its state.
    pub filtered: u64,
    /// Those that a plugin has left out because their window was closed.
    pub late: u64,
    /// Those that were written to a dead-letter topic.
    pub dead_letters: u64,
    /// Those that were refused or caused a fault, and were left out.
    pub dropped: u64,
    /// The records that were made of the written ones. They are not part of the sum.
    pub results: u64,
}

impl RecordBalance {
    /// Returns the balance of records that were all written as they were read.
    pub fn all_written(records: u64) -> Self {
        Self { read: records, written: records, results: records, ..Self::default() }
    }

    /// Returns the balance of records that were all left out because of a fault.
    pub fn all_faulty(records: u64, are_dead_letters: bool) -> Self {
        let (dead_letters, dropped) = if are_dead_letters { (records, 0) } else { (0, records) };
        Self { read: records, dead_letters, dropped, ..Self::default() }
    }

    /// Changes the outcome of written records, of which an output has refused so many results.
    pub fn refuse(&mut self, records: u64, results: u64, are_dead_letters: bool) {
        // The tombstone that retracts a filtered record can be refused, too. So can that of a record at fault, which keeps its outcome.
        let records = records.min(self.written + self.filtered);
        self.filtered = self.filtered.saturating_sub(records.saturating_sub(self.written));
        self.written = self.written.saturating_sub(records);
        self.results = self.results.saturating_sub(results);
        *(if are_dead_letters { &mut self.dead_letters } else { &mut self.dropped }) += records;
    }

    /// Returns the values of the label `outcome` with their records.
    const fn outcomes(&self) -> [(&'static str, u64); 5] {
        [
            ("written", self.written),
            ("filtered", self.filtered),
            ("late", self.late),
            ("dead-letter", self.dead_letters),
            ("dropped", self.dropped),
        ]
    }
}

impl AddAssign for RecordBalance {
    fn add_assign(&mut self, other: Self) {
        self.read += other.read;
        self.written += other.written;
        self.filtered += other.filtered;
        self.late += other.late;
        self.dead_letters += other.dead_letters;
        self.dropped += other.dropped;
        self.results += other.results;
    }
}

/// A balance that grows. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct BalanceCounter(Arc<Mutex<RecordBalance>>);

impl BalanceCounter {
    /// Adds records whose outcomes are final.
    pub fn add(&self, balance: RecordBalance) {
        *lock(&self.0) += balance;
    }

    /// Returns the sum so far.
    pub fn get(&self) -> RecordBalance {
        *lock(&self.0)
    }
}

/// The names and values of the labels of a series.
pub(super) type Labels = Vec<(&'static str, String)>;

/// Writes the counters `millrace_OWNER_read_records` and `millrace_OWNER_outcomes`.
pub(super) fn encode(
    encoder: &mut DescriptorEncoder<'_>,
    owner: &str,
    balances: &[(Labels, RecordBalance)],
) -> fmt::Result {
    let (name, help) = (format!("millrace_{owner}_read_records"), "Records that were read and fully processed");
    let read = balances.iter().map(|(labels, balance)| (labels.clone(), ConstCounter::new(balance.read)));
    family(encoder, &name, help, read)?;
    let (name, help) = (format!("millrace_{owner}_outcomes"), "Records that were read, by outcome");
    let outcomes = balances.iter().flat_map(|(labels, balance)| {
        balance.outcomes().map(|(name, records)| ((labels.clone(), [("outcome", name)]), ConstCounter::new(records)))
    });
    family(encoder, &name, help, outcomes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_at_fault_whose_tombstone_is_refused_has_one_outcome() {
        let mut balance = RecordBalance::all_faulty(1, false);
        balance.refuse(1, 1, false);
        assert_eq!(balance, RecordBalance::all_faulty(1, false));
    }
}
