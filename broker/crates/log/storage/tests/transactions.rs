//! Compares the last stable offset and the aborted transactions of a log with a model, through rolls, restarts, crashes and
//! truncations.

use crate::common::{Bench, Rng};
use millrace_model::builder::BatchBuilder;
use millrace_model::control::Marker;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use millrace_storage::{AbortedTransaction, Log, LogConfig, LogReader, OpenContext};
use std::collections::BTreeMap;

const EPOCH: LeaderEpoch = LeaderEpoch::new(0);
const TIME: Timestamp = Timestamp::new(1_700_000_000_000);

fn small() -> LogConfig {
    LogConfig { segment_bytes: 2048, index_interval_bytes: 256, ..LogConfig::default() }
}

fn data(producer: i64, sequence: i32) -> Batch {
    let mut builder =
        BatchBuilder::new().producer(ProducerId::new(producer), ProducerEpoch::new(0), sequence).transactional();
    for _ in 0..2 {
        builder.append(TIME, None, Some(&[b'v'; 40]), HeaderSource::None).unwrap();
    }
    builder.build().unwrap()
}

fn marker(producer: i64, committed: bool) -> Batch {
    let (producer_id, producer_epoch) = (ProducerId::new(producer), ProducerEpoch::new(0));
    Marker { producer_id, producer_epoch, committed, coordinator_epoch: 0 }.batch(TIME).unwrap()
}

/// The expected transactions of the log.
#[derive(Clone, Debug, Default)]
struct Model {
    end: i64,
    open: BTreeMap<i64, i64>,
    aborted: Vec<(i64, i64, i64)>,
    sequences: BTreeMap<i64, i32>,
}

impl Model {
    fn write(&mut self, log: &mut Log, producer: i64) {
        let sequence = self.sequences.entry(producer).or_default();
        log.append(&[data(producer, *sequence)], EPOCH).unwrap();
        *sequence += 2;
        self.open.entry(producer).or_insert(self.end);
        self.end += 2;
    }

    fn end(&mut self, log: &mut Log, producer: i64, commit: bool) {
        log.append(&[marker(producer, commit)], EPOCH).unwrap();
        if let Some(first) = self.open.remove(&producer)
            && !commit
        {
            self.aborted.push((producer, first, self.end));
        }
        self.end += 1;
    }

    fn check(&self, log: &mut Log, what: &str) {
        assert_eq!(log.end_offset().get(), self.end, "{what}");
        let unstable = log.first_unstable(log.end_offset()).map(Offset::get);
        assert_eq!(unstable, self.open.values().min().copied(), "{what}");
        let reader = log.reader();
        assert_eq!(all(&reader), self.aborted, "{what}");
        // Each read returns all aborted transactions that overlap its batches, and none that ended before them.
        let mut at = 0;
        while at < self.end {
            let (slice, returned) = reader.read_committed(Offset::new(at), Offset::new(self.end), 500, true).unwrap();
            let bytes = slice.to_bytes().unwrap();
            let last = Batch::all(bytes).map_while(Result::ok).last().unwrap().header().last_offset().get();
            for &(producer, first, end) in &self.aborted {
                let is_returned = returned.iter().any(|it| facts(it) == (producer, first, end));
                assert!(
                    is_returned || end < at || first > last,
                    "{what}: {producer} aborted {first} to {end}, read {at}"
                );
                assert!(!is_returned || end >= at, "{what}: {producer} aborted {first} to {end}, read {at}");
            }
            at = last + 1;
        }
    }
}

fn facts(aborted: &AbortedTransaction) -> (i64, i64, i64) {
    (aborted.producer_id.get(), aborted.first_offset.get(), aborted.last_offset.get())
}

fn all(reader: &LogReader) -> Vec<(i64, i64, i64)> {
    let mut found = Vec::new();
    reader
        .visit_aborted(reader.start_offset(), |aborted| {
            found.push(facts(&aborted));
            true
        })
        .unwrap();
    found
}

#[test]
fn the_transactions_of_a_log_match_the_model_after_restarts_and_truncations() {
    for seed in 0..40 {
        let mut rng = Rng(seed);
        let bench = Bench::new();
        let mut log = bench.open(small(), OpenContext::default());
        let mut model = Model::default();
        let mut earlier: Vec<Model> = vec![model.clone()];
        for step in 0..150 {
            let what = format!("seed {seed} step {step}");
            let producer = i64::try_from(rng.below(5)).unwrap();
            match rng.below(20) {
                0..=10 => model.write(&mut log, producer),
                11..=15 => model.end(&mut log, producer, rng.below(2) == 0),
                16 => {
                    log.close().unwrap();
                    log = bench.open(small(), OpenContext { clean_shutdown: true, ..OpenContext::default() });
                    model.check(&mut log, &what);
                }
                17 => {
                    drop(log);
                    log = bench.open(small(), OpenContext { same_boot: true, ..OpenContext::default() });
                    model.check(&mut log, &what);
                }
                18 => {
                    drop(log);
                    log = bench.open(small(), OpenContext::default());
                    model.check(&mut log, &what);
                }
                _ => {
                    let at = usize::try_from(rng.below(earlier.len() as u64)).unwrap();
                    earlier.truncate(at + 1);
                    model = earlier[at].clone();
                    log.truncate_to(Offset::new(model.end)).unwrap();
                    model.check(&mut log, &what);
                }
            }
            earlier.push(model.clone());
        }
        model.check(&mut log, &format!("seed {seed}"));
    }
}

#[test]
fn a_truncated_transaction_index_is_restored_from_the_log() {
    let bench = Bench::new();
    let mut log = bench.open(LogConfig::default(), OpenContext::default());
    let mut model = Model::default();
    for _ in 0..3 {
        model.write(&mut log, 1);
        model.end(&mut log, 1, false);
    }
    drop(log);
    let index = bench.dir().join(&bench.names(".txnindex")[0]);
    let bytes = std::fs::read(&index).unwrap();
    assert_eq!(bytes.len(), 3 * 34);
    for lost in [1, 34, 40, 102] {
        let mut left = bytes[..bytes.len() - lost].to_vec();
        left.resize(left.len().next_multiple_of(34), 0xee);
        std::fs::write(&index, left).unwrap();
        let mut log = bench.open(LogConfig::default(), OpenContext::default());
        model.check(&mut log, &format!("{lost} bytes lost"));
        drop(log);
        assert_eq!(std::fs::read(&index).unwrap(), bytes);
    }
}

#[test]
fn zeros_that_a_power_loss_leaves_in_the_transaction_index_hide_no_aborted_transaction() {
    let (bench, mut model) = (Bench::new(), Model::default());
    let mut log = bench.open(LogConfig::default(), OpenContext::default());
    model.write(&mut log, 1);
    model.end(&mut log, 1, false);
    let recovery_point = Some(log.end_offset());
    log.close().unwrap();
    let index = bench.dir().join(&bench.names(".txnindex")[0]);
    let synced = std::fs::read(&index).unwrap();
    std::fs::write(&index, [&synced[..], &[0; 3 * 34]].concat()).unwrap();
    let mut log = bench.open(LogConfig::default(), OpenContext { recovery_point, ..OpenContext::default() });
    assert_eq!(std::fs::read(&index).unwrap(), synced);
    model.write(&mut log, 1);
    model.end(&mut log, 1, false);
    model.check(&mut log, "after the power loss");
}

/// Compares the last stable offset after DeleteRecords with that of Kafka 4.3.1, for open, committed and aborted transactions and
/// different starts of the log: before a restart, after it, and after one more record. The records of the transaction have the
/// offsets 5 to 8.
#[test]
fn a_transaction_whose_records_were_deleted_holds_back_the_last_stable_offset_as_in_kafka() {
    let plain = || {
        let mut builder = BatchBuilder::new();
        builder.append(TIME, None, Some(b"v"), HeaderSource::None).unwrap();
        builder.build().unwrap()
    };
    let stable = |log: &mut Log| {
        let end = log.end_offset();
        log.first_unstable(end).unwrap_or(end).max(log.start_offset()).get()
    };
    let clean = OpenContext { clean_shutdown: true, ..OpenContext::default() };
    let killed = OpenContext { same_boot: true, ..OpenContext::default() };
    for context in [clean, killed, OpenContext::default()] {
        for (ended, start, expected) in [
            (None, 0, [5, 5, 5]),
            (None, 7, [7, 7, 7]),
            (None, 10, [10, 10, 10]),
            (None, 12, [12, 12, 13]),
            (Some(true), 7, [13, 13, 14]),
            (Some(true), 10, [13, 13, 14]),
            (Some(true), 13, [13, 13, 14]),
            (Some(false), 7, [13, 13, 14]),
            (Some(false), 10, [13, 13, 14]),
            (Some(false), 13, [13, 13, 14]),
        ] {
            let bench = Bench::new();
            let mut log = bench.open(LogConfig::default(), OpenContext::default());
            log.append(&vec![plain(); 5], EPOCH).unwrap();
            log.append(&[data(1, 0), data(1, 2)], EPOCH).unwrap();
            if let Some(committed) = ended {
                log.append(&[marker(1, committed)], EPOCH).unwrap();
            }
            log.append(&vec![plain(); 3], EPOCH).unwrap();
            log.advance_start(Offset::new(start)).unwrap();
            let before = stable(&mut log);
            if context.clean_shutdown {
                log.close().unwrap();
            } else {
                drop(log);
            }
            let context = OpenContext { log_start: Some(Offset::new(start)), ..context.clone() };
            let mut log = bench.open(LogConfig::default(), context);
            let after = stable(&mut log);
            log.append(&[plain()], EPOCH).unwrap();
            assert_eq!([before, after, stable(&mut log)], expected, "{ended:?}, start {start}");
        }
    }
}
