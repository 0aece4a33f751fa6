//! The outcomes of records that the task of a connector has handled, until they are committed and count in its metrics.
//!
//! A ledger outlives the attempts of its task. A commit can succeed although the task gets an error, so the next attempt settles the ledger with
//! the offsets that it finds.

use crate::offsets::Changes;
use millrace_metrics::{BalanceCounter, PluginMetrics, RecordBalance};
use millrace_model::{Offset, TopicPartition};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

/// What transforms have made of their records.
pub(crate) type TransformBalances = Vec<(Arc<PluginMetrics>, RecordBalance)>;

/// What a sink's task has done with a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    /// The sink has confirmed so many records for it. If there are none, a transform has filtered it.
    Delivered(u64),
    /// It was refused and skipped.
    Skipped { is_dead_letter: bool },
}

impl Fate {
    fn of(self, records: u64) -> RecordBalance {
        match self {
            Self::Delivered(0) => RecordBalance { read: records, filtered: records, ..RecordBalance::default() },
            Self::Delivered(each) => RecordBalance { results: each * records, ..RecordBalance::all_written(records) },
            Self::Skipped { is_dead_letter } => RecordBalance::all_faulty(records, is_dead_letter),
        }
    }
}

/// The records of a partition after the saved offset of a sink.
#[derive(Debug, Default)]
struct Unsaved {
    /// Consecutive records with the same fate, in order.
    records: VecDeque<(Range<Offset>, Fate)>,
    /// The balances of the transforms, each with the offset after its records.
    transforms: VecDeque<(Offset, TransformBalances)>,
}

/// A transaction of a source.
#[derive(Debug)]
pub(crate) struct RoundBalance {
    /// The source offsets that it changes.
    pub offsets: Changes,
    pub task: RecordBalance,
    pub transforms: TransformBalances,
}

/// The outcomes that one task has not committed yet.
#[derive(Debug)]
pub(crate) struct Ledger {
    committed: BalanceCounter,
    of_sink: BTreeMap<TopicPartition, Unsaved>,
    of_source: Option<RoundBalance>,
}

impl Ledger {
    pub const fn new(committed: BalanceCounter) -> Self {
        Self { committed, of_sink: BTreeMap::new(), of_source: None }
    }

    /// Notes the transaction that a source is about to commit.
    pub fn committing(&mut self, round: RoundBalance) {
        self.of_source = Some(round);
    }

    /// Counts that transaction if its offsets show that it is committed, and forgets it otherwise.
    pub fn settle_round(&mut self, is_committed: impl FnOnce(&Changes) -> bool) {
        if let Some(round) = self.of_source.take().filter(|round| is_committed(&round.offsets)) {
            self.committed.add(round.task);
            count(round.transforms);
        }
    }

    /// Notes the fate of the next records of a sink, which have all of these offsets.
    pub fn passed(&mut self, at: TopicPartition, offsets: Range<Offset>, fate: Fate) {
        let records = &mut self.of_sink.entry(at).or_default().records;
        match records.back_mut() {
            Some((last, same)) if last.end == offsets.start && *same == fate => last.end = offsets.end,
            _ => records.push_back((offsets, fate)),
        }
    }

    /// Notes what the transforms of a sink have made of the records before an offset.
    pub fn transformed(&mut self, at: TopicPartition, end: Offset, balances: TransformBalances) {
        if !balances.is_empty() {
            self.of_sink.entry(at).or_default().transforms.push_back((end, balances));
        }
    }

    /// Counts the records before the offset that a sink has saved.
    pub fn settle_offset(&mut self, at: TopicPartition, saved: Offset) {
        let Some(Unsaved { records, transforms }) = self.of_sink.get_mut(&at) else { return };
        let mut balance = RecordBalance::default();
        while let Some((offsets, fate)) = records.front_mut().filter(|(offsets, _)| offsets.start < saved) {
            let end = offsets.end.min(saved);
            balance += fate.of(end.since(offsets.start).unsigned_abs());
            offsets.start = end;
            if offsets.is_empty() {
                records.pop_front();
            }
        }
        self.committed.add(balance);
        let ended = transforms.partition_point(|(end, _)| *end <= saved);
        transforms.drain(..ended).for_each(|(_, balances)| count(balances));
    }

    /// Forgets the records after the saved offsets, because the sink gets them again.
    pub fn rewind(&mut self) {
        self.of_sink.clear();
    }
}

fn count(balances: TransformBalances) {
    balances.into_iter().for_each(|(metrics, balance)| metrics.count(balance));
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::{PartitionId, TopicId};

    #[test]
    fn the_records_of_a_sink_count_once_when_their_offset_is_saved() {
        let (counter, at) =
            (BalanceCounter::default(), TopicPartition { topic: TopicId::NIL, partition: PartitionId::new(0) });
        let (mut ledger, offsets) = (Ledger::new(counter.clone()), |from, to| Offset::new(from)..Offset::new(to));
        ledger.passed(at, offsets(0, 4), Fate::Delivered(2));
        ledger.passed(at, offsets(5, 9), Fate::Delivered(0));
        ledger.settle_offset(at, Offset::new(3));
        assert_eq!((counter.get().read, counter.get().written), (3, 3));

        // The task fails after it has saved another offset, and gets the later records again.
        ledger.settle_offset(at, Offset::new(7));
        ledger.rewind();
        ledger.passed(at, offsets(7, 9), Fate::Skipped { is_dead_letter: true });
        ledger.settle_offset(at, Offset::new(10));
        let expected =
            RecordBalance { read: 8, written: 4, filtered: 2, late: 0, dead_letters: 2, dropped: 0, results: 8 };
        assert_eq!(counter.get(), expected);
    }
}
