//! Tests of the transaction state machine. The log is a list of records.

use super::machine::{Granted, Reply, Request, TxnMachine, TxnSetup};
use super::records::{Txn, TxnRecord};
use super::{
    AddPartitions, EndTxn, InitProducer, ListTxns, ProducerIdentity, TxnError, TxnPartition, TxnState, TxnVersion,
    WriteMarkers,
};
use crate::runtime::machine::{CoordinatorError, Machine, MachineStep, Now, Token};
use millrace_model::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use std::collections::BTreeSet;
use std::sync::Arc;

const START: i64 = 1_700_000_000_000;

struct Bench {
    id: Arc<str>,
    machine: TxnMachine,
    log: Vec<TxnRecord>,
    work: Vec<WriteMarkers>,
    fails: Option<CoordinatorError>,
    ms: i64,
    /// The error of the wall clock.
    step_ms: i64,
    tokens: u64,
}

fn producer(id: i64, epoch: i16) -> ProducerIdentity {
    ProducerIdentity { id: ProducerId::new(id), epoch: ProducerEpoch::new(epoch) }
}

fn partition(topic: &str, index: i32) -> TxnPartition {
    (topic.into(), index)
}

impl Bench {
    fn new() -> Self {
        Self::with_id("id")
    }

    fn with_id(id: &str) -> Self {
        let mut bench = Self {
            id: id.into(),
            machine: TxnMachine::new(TxnSetup::default()),
            log: Vec::new(),
            work: Vec::new(),
            fails: None,
            ms: 0,
            step_ms: 0,
            tokens: 0,
        };
        bench.start();
        bench
    }

    fn now(&self) -> Now {
        let (right, wall) = (Timestamp::new(START + self.ms), Timestamp::new(START + self.ms + self.step_ms));
        Now { wall, earliest: wall.min(right), tick: u64::try_from(self.ms).unwrap() }
    }

    fn start(&mut self) {
        for step in self.machine.loaded(LeaderEpoch::new(4), self.now()) {
            self.settle(step);
        }
    }

    /// Kills the node and replays its log.
    fn crash(&mut self) {
        self.replay(TxnSetup::default());
    }

    fn replay(&mut self, setup: TxnSetup) {
        self.machine = TxnMachine::new(setup);
        self.work.clear();
        for record in &self.log {
            let (key, value) = record.encode();
            self.machine.replay((&key, value.as_deref()), Offset::ZERO, None, self.now()).unwrap();
        }
        self.start();
    }

    fn settle(&mut self, step: MachineStep<Reply, super::machine::TxnAppend>) -> Vec<Reply> {
        let mut replies: Vec<_> = step.replies.into_iter().map(|(_, reply)| reply).collect();
        let mut next = step.pending;
        while let Some(pending) = next {
            let outcome = match self.fails {
                Some(why) => Err(why),
                None => {
                    self.log.extend(pending.records.iter().cloned());
                    Ok(Offset::ZERO)
                }
            };
            let follows = self.machine.conclude(pending, outcome, self.now());
            replies.extend(follows.replies.into_iter().map(|(_, reply)| reply));
            next = follows.pending;
        }
        self.work.extend(self.machine.take_work());
        replies
    }

    fn ask(&mut self, request: Request) -> Reply {
        self.tokens += 1;
        let step = self.machine.handle(Token(self.tokens), request, self.now());
        let mut replies = self.settle(step);
        assert_eq!(replies.len(), 1, "a request must get exactly one reply");
        replies.remove(0)
    }

    fn init_as(&mut self, expected: Option<ProducerIdentity>) -> Reply {
        let fresh = Some(ProducerId::new(1_000 + i64::try_from(self.tokens).unwrap()));
        let ask = InitProducer {
            id: Arc::clone(&self.id),
            timeout_ms: 60_000,
            expected,
            aborted_start: None,
            only_fences: false,
            fresh,
        };
        match self.ask(Request::Init(ask)) {
            Ok(Granted::Producer(producer)) => Ok(Granted::Producer(usable(producer))),
            other => other,
        }
    }

    fn init(&mut self) -> ProducerIdentity {
        match self.init_as(None) {
            Ok(Granted::Producer(producer)) => producer,
            other => panic!("{other:?}"),
        }
    }

    fn fence(&mut self) -> Result<(), TxnError> {
        let ask = InitProducer {
            id: Arc::clone(&self.id),
            timeout_ms: 60_000,
            expected: None,
            aborted_start: None,
            only_fences: true,
            fresh: None,
        };
        self.ask(Request::Init(ask)).map(drop)
    }

    fn add_as(&mut self, producer: ProducerIdentity, index: i32, version: TxnVersion) -> Result<(), TxnError> {
        let partitions = [partition("t", index)].into();
        match self.ask(Request::Add(AddPartitions { id: Arc::clone(&self.id), producer, partitions, version })) {
            Ok(Granted::Done) => Ok(()),
            Err(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    fn end_as(
        &mut self,
        producer: ProducerIdentity,
        commit: bool,
        version: TxnVersion,
    ) -> Result<ProducerIdentity, TxnError> {
        let fresh = Some(ProducerId::new(5_000));
        match self.ask(Request::End(EndTxn { id: Arc::clone(&self.id), producer, commit, version, fresh })) {
            Ok(Granted::Producer(producer)) => Ok(usable(producer)),
            Err(error) => Err(error),
            other => panic!("{other:?}"),
        }
    }

    /// Replaces the producer's epoch by this one, as if it had been used so often.
    fn jump_to(&mut self, epoch: i16) -> ProducerIdentity {
        let record = Txn { producer_epoch: ProducerEpoch::new(epoch), ..self.txn().clone() };
        self.log.push(TxnRecord { id: Arc::clone(&self.id), value: Some(record) });
        self.crash();
        self.txn().producer()
    }

    /// Reports that all markers are written.
    fn write_markers(&mut self) -> Vec<WriteMarkers> {
        let work = std::mem::take(&mut self.work);
        for one in &work {
            let (id, producer, coordinator_epoch) = (Arc::clone(&one.id), one.producer, one.coordinator_epoch);
            let written = Request::MarkersWritten { id, producer, coordinator_epoch };
            assert_eq!(self.ask(written), Ok(Granted::Done));
        }
        work
    }

    fn txn(&self) -> &Txn {
        self.machine.txn(&self.id).unwrap()
    }

    fn pass(&mut self, ms: i64) {
        self.ms += ms;
        while let Some(step) = self.machine.expire(self.now()) {
            self.settle(step);
        }
    }
}

/// Returns the producer of a response, which never has the last epoch.
fn usable(producer: ProducerIdentity) -> ProducerIdentity {
    assert_ne!(producer.epoch, ProducerEpoch::LAST, "the last epoch is for fencing");
    producer
}

const V0: TxnVersion = TxnVersion::V0;
const V2: TxnVersion = TxnVersion::V2;

#[test]
fn a_transaction_of_version_2_has_an_epoch_of_its_own() {
    let mut bench = Bench::new();
    let first = bench.init();
    assert_eq!(first.epoch, ProducerEpoch::new(0));
    assert_eq!(bench.add_as(first, 0, V2), Ok(()));
    let second = bench.end_as(first, true, V2).unwrap();
    assert_eq!(second, ProducerIdentity { epoch: ProducerEpoch::new(1), ..first });
    assert_eq!(bench.txn().state, TxnState::PrepareCommit);
    assert_eq!(bench.add_as(second, 0, V2), Err(TxnError::Concurrent), "the markers are not written yet");
    assert_eq!(bench.end_as(first, true, V2), Err(TxnError::Concurrent), "a repeated request");
    let written = bench.write_markers();
    assert_eq!(written[0].producer, second, "the markers have the new epoch");
    assert_eq!((written[0].commit, written[0].coordinator_epoch), (true, 4));
    assert_eq!(bench.txn().state, TxnState::CompleteCommit);
    assert_eq!(bench.end_as(first, true, V2), Ok(second), "a repeated request after the end");
    assert_eq!(bench.end_as(first, false, V2), Err(TxnError::InvalidState));
    assert_eq!(bench.add_as(first, 0, V2), Err(TxnError::Fenced));
    assert_eq!(bench.add_as(second, 0, V2), Ok(()));
}

#[test]
fn a_transaction_of_an_older_client_keeps_its_epoch() {
    let mut bench = Bench::new();
    let producer = bench.init();
    assert_eq!(bench.end_as(producer, true, V0), Err(TxnError::InvalidState), "no transaction was begun");
    assert_eq!(bench.add_as(producer, 0, V0), Ok(()));
    assert_eq!(bench.end_as(producer, false, V0), Ok(producer));
    assert_eq!(bench.end_as(producer, false, V0), Err(TxnError::Concurrent));
    assert_eq!(bench.write_markers()[0].producer, producer);
    assert_eq!(bench.end_as(producer, false, V0), Ok(producer));
    assert_eq!(bench.end_as(producer, true, V0), Err(TxnError::InvalidState));
}

#[test]
fn the_abort_of_one_transaction_spares_the_next_one_with_the_same_epoch() {
    let abort = |started| {
        let aborted_start = Some(started);
        Request::Init(InitProducer {
            id: "id".into(),
            timeout_ms: 60_000,
            expected: None,
            aborted_start,
            only_fences: false,
            fresh: None,
        })
    };
    let mut bench = Bench::new();
    let producer = bench.init();
    bench.add_as(producer, 0, V0).unwrap();
    let first = bench.txn().started;
    bench.end_as(producer, true, V0).unwrap();
    bench.write_markers();
    assert_eq!(bench.ask(abort(first)), Err(TxnError::InvalidState), "it is committed");
    bench.pass(1);
    bench.add_as(producer, 0, V0).unwrap();
    assert_eq!(bench.ask(abort(first)), Err(TxnError::InvalidState), "another one has begun");
    assert_eq!((bench.txn().state, bench.txn().producer()), (TxnState::Ongoing, producer));

    let second = bench.txn().started;
    assert_eq!(bench.ask(abort(second)), Err(TxnError::Concurrent));
    assert!(!bench.write_markers()[0].commit);
    assert!(bench.ask(abort(second)).is_ok());
}

#[test]
fn a_producer_is_fenced_while_its_markers_are_missing_and_its_transaction_keeps_its_outcome() {
    for (commit, crashes) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut bench = Bench::new();
        let first = bench.init();
        bench.add_as(first, 0, V2).unwrap();
        let second = bench.end_as(first, commit, V2).unwrap();
        assert_eq!(bench.init_as(None), Err(TxnError::Concurrent));
        assert_eq!(bench.fence(), Ok(()));
        if crashes {
            bench.crash();
        }

        let writers = bench.work.len();
        assert_eq!(bench.fence(), Ok(()));
        assert_eq!(bench.work.len(), writers, "a further request causes no further markers");
        bench.fails = Some(CoordinatorError::NotCoordinator);
        assert_eq!(bench.fence(), Err(TxnError::NotCoordinator), "a former coordinator confirms nothing");
        bench.fails = None;

        assert!(bench.write_markers().iter().all(|markers| markers.commit == commit));
        assert_eq!(bench.txn().state, if commit { TxnState::CompleteCommit } else { TxnState::CompleteAbort });
        assert_eq!(bench.add_as(second, 0, V2), Err(TxnError::Fenced));
        let third = bench.init();
        assert_eq!(bench.add_as(third, 0, V2), Ok(()));
    }
}

#[test]
fn a_producer_without_a_further_epoch_is_fenced_only_after_its_markers() {
    let last = ProducerEpoch::LAST.get();
    for (epoch, version) in [(last - 2, V2), (last - 1, V2), (5, V0)] {
        let mut bench = Bench::new();
        bench.init();
        let producer = bench.jump_to(epoch);
        bench.add_as(producer, 0, version).unwrap();
        bench.end_as(producer, true, version).unwrap();
        assert_eq!(bench.fence(), Err(TxnError::Concurrent), "{epoch}");
    }
}

#[test]
fn a_new_instance_aborts_the_transaction_of_the_old_one_and_fences_it() {
    let mut bench = Bench::new();
    let old = bench.init();
    bench.add_as(old, 0, V2).unwrap();
    assert_eq!(bench.init_as(None), Err(TxnError::Concurrent), "the client must retry");
    assert_eq!(bench.txn().state, TxnState::PrepareAbort);
    assert_eq!(bench.init_as(None), Err(TxnError::Concurrent));
    let written = bench.write_markers();
    assert_eq!((written[0].commit, written[0].producer.epoch), (false, ProducerEpoch::new(1)));
    let new = bench.init();
    assert_eq!((new.id, new.epoch), (old.id, ProducerEpoch::new(2)));
    assert_eq!(bench.add_as(old, 0, V2), Err(TxnError::Fenced));
    assert_eq!(bench.end_as(old, true, V2), Err(TxnError::Fenced));
    assert_eq!(bench.init_as(Some(old)), Err(TxnError::Fenced));
}

#[test]
fn a_repeated_init_after_a_lost_response_gets_the_same_epoch() {
    let mut bench = Bench::new();
    let first = bench.init();
    let bumped = bench.init_as(Some(first));
    assert_eq!(bumped, Ok(Granted::Producer(producer(first.id.get(), 1))));
    assert_eq!(bench.init_as(Some(first)), bumped, "the response was lost");
    bench.crash();
    assert_eq!(bench.init_as(Some(first)), bumped, "the broker was killed before it could send the response");
    assert_eq!(bench.init_as(Some(producer(77, 0))), Err(TxnError::Fenced));
}

#[test]
fn an_exhausted_epoch_leads_to_a_new_producer_id() {
    let mut bench = Bench::new();
    let first = bench.init();
    let last = bench.jump_to(i16::MAX - 1);
    bench.add_as(last, 0, V2).unwrap();
    let next = bench.end_as(last, true, V2).unwrap();
    assert_eq!(next, producer(5_000, 0));
    bench.crash();
    let written = bench.write_markers();
    assert_eq!(written[0].producer, ProducerIdentity { epoch: ProducerEpoch::new(i16::MAX), ..first });
    assert_eq!(bench.txn().producer_id, next.id);
    assert_eq!(bench.end_as(last, true, V2), Ok(next), "a repeated request");
    assert_eq!(bench.add_as(next, 0, V2), Ok(()));
}

/// The coordinator aborts a transaction whose producer has the last epoch that a client can get.
fn overdue_at_the_last_epoch() -> (Bench, ProducerIdentity) {
    let mut bench = Bench::new();
    bench.init();
    let slow = bench.jump_to(i16::MAX - 1);
    bench.add_as(slow, 0, V2).unwrap();
    bench.pass(70_001);
    let written = bench.write_markers();
    assert_eq!((written[0].commit, written[0].producer.epoch), (false, ProducerEpoch::LAST));
    (bench, slow)
}

#[test]
fn no_client_gets_the_last_epoch_after_its_transaction_was_aborted() {
    let (mut bench, slow) = overdue_at_the_last_epoch();
    let next = bench.end_as(slow, false, V2).unwrap();
    assert_eq!(next, producer(5_000, 0), "the abort of the client comes late");
    bench.crash();
    assert_eq!(bench.end_as(slow, false, V2), Ok(next), "a repeated request");
    assert_eq!(bench.add_as(next, 0, V2), Ok(()));
    assert_eq!(bench.end_as(next, true, V2), Ok(producer(5_000, 1)));
    assert_eq!(bench.write_markers()[0].producer, producer(5_000, 1));

    let (mut bench, slow) = overdue_at_the_last_epoch();
    let continued = bench.init_as(Some(slow));
    let Ok(Granted::Producer(next)) = continued else { panic!("{continued:?}") };
    assert_ne!(next.id, slow.id);
    bench.crash();
    for _ in 0..2 {
        assert_eq!(bench.init_as(Some(slow)), continued, "a repeated request");
    }
    assert_eq!(bench.add_as(next, 0, V2), Ok(()));
}

#[test]
fn a_commit_after_the_coordinator_aborted_fences_the_producer_and_does_not_end_the_client() {
    let (mut bench, slow) = overdue_at_the_last_epoch();
    assert_eq!(bench.end_as(slow, true, V2), Err(TxnError::Fenced));
    assert_eq!(bench.end_as(slow, false, V2), Ok(producer(5_000, 0)));
    assert_eq!(bench.end_as(slow, true, V2), Err(TxnError::Fenced), "also with a new producer id");
}

#[test]
fn a_transaction_that_exceeds_its_timeout_is_aborted_and_its_producer_fenced() {
    let mut bench = Bench::new();
    let slow = bench.init();
    bench.add_as(slow, 0, V2).unwrap();
    bench.pass(60_000);
    assert_eq!(bench.txn().state, TxnState::Ongoing, "the timeout has not passed");
    bench.pass(10_001);
    assert_eq!(bench.txn().state, TxnState::PrepareAbort);
    assert_eq!(bench.end_as(slow, true, V2), Err(TxnError::Fenced), "the markers are not written yet");
    bench.write_markers();
    assert_eq!(bench.end_as(slow, true, V2), Err(TxnError::Fenced));
    assert_eq!(bench.add_as(slow, 0, V2), Err(TxnError::Fenced));
}

#[test]
fn a_step_of_the_wall_clock_changes_no_timeout_and_expires_no_transactional_id() {
    for step_ms in [1 << 32, -(1 << 32)] {
        let mut bench = Bench::new();
        let producer = bench.init();
        bench.add_as(producer, 0, V2).unwrap();
        bench.step_ms = step_ms;
        bench.pass(60_000);
        assert_eq!(bench.txn().state, TxnState::Ongoing);
        bench.pass(10_001);
        assert_eq!(bench.txn().state, TxnState::PrepareAbort);
    }
    let mut bench = Bench::new();
    bench.init();
    bench.step_ms = 1 << 32;
    bench.pass(3_600_000);
    assert_eq!(bench.txn().state, TxnState::Empty);
}

#[test]
fn an_unused_transactional_id_expires_unless_it_has_an_open_transaction() {
    let mut bench = Bench::new();
    bench.init();
    bench.pass(604_800_000);
    bench.pass(3_600_000);
    assert_eq!(bench.machine.txn("id"), None);
    assert_eq!(bench.log.last().unwrap().value, None, "a tombstone");
    bench.crash();
    assert_eq!(bench.machine.txn("id"), None);
}

#[test]
fn markers_of_prepared_transactions_are_written_after_a_replay() {
    for commit in [true, false] {
        let mut bench = Bench::new();
        let producer = bench.init();
        bench.add_as(producer, 0, V2).unwrap();
        bench.add_as(producer, 1, V2).unwrap();
        bench.end_as(producer, commit, V2).unwrap();
        bench.crash();
        let work = bench.write_markers();
        assert_eq!((work.len(), work[0].commit, work[0].partitions.len()), (1, commit, 2));
        assert!(!bench.txn().state.is_prepared());
        bench.crash();
        assert_eq!(bench.work, []);
    }
}

#[test]
fn markers_of_an_earlier_leadership_do_not_complete_a_transaction() {
    let mut bench = Bench::new();
    let producer = bench.init();
    bench.add_as(producer, 0, V2).unwrap();
    bench.end_as(producer, true, V2).unwrap();
    let (id, producer) = (Arc::clone(&bench.work[0].id), bench.work[0].producer);
    let written = Request::MarkersWritten { id, producer, coordinator_epoch: 3 };
    assert_eq!(bench.ask(written), Err(TxnError::NotCoordinator));
    assert_eq!(bench.txn().state, TxnState::PrepareCommit);
}

#[test]
fn a_failed_append_changes_nothing() {
    let mut bench = Bench::new();
    let producer = bench.init();
    bench.fails = Some(CoordinatorError::NotAvailable);
    assert_eq!(bench.add_as(producer, 0, V2), Err(TxnError::NotAvailable));
    bench.fails = None;
    assert_eq!(bench.txn().state, TxnState::Empty);
    bench.add_as(producer, 0, V2).unwrap();
    bench.fails = Some(CoordinatorError::NotAvailable);
    assert_eq!(bench.end_as(producer, true, V2), Err(TxnError::NotAvailable));
    assert_eq!(bench.work, [], "the transaction has not ended, so there are no markers");
    bench.fails = None;
    assert!(bench.end_as(producer, false, V2).is_ok(), "it can still be aborted");
}

#[test]
fn a_client_of_version_2_may_abort_a_transaction_that_has_not_begun() {
    let mut bench = Bench::new();
    let producer = bench.init();
    assert_eq!(bench.end_as(producer, true, V2), Err(TxnError::InvalidState));
    let next = bench.end_as(producer, false, V2).unwrap();
    assert_eq!((next.epoch, bench.txn().state), (ProducerEpoch::new(1), TxnState::CompleteAbort));
    assert_eq!(bench.work, [], "a transaction without partitions needs no markers");
}

#[test]
fn partitions_are_verified_against_the_transaction() {
    let mut bench = Bench::new();
    let producer = bench.init();
    bench.add_as(producer, 0, V0).unwrap();
    let verify = |producer| {
        let partitions = [partition("t", 0), partition("t", 1)].into();
        Request::Verify(AddPartitions { id: "id".into(), producer, partitions, version: V0 })
    };
    let verdicts = vec![(partition("t", 0), None), (partition("t", 1), Some(TxnError::Abortable))];
    assert_eq!(bench.ask(verify(producer)), Ok(Granted::Verdicts(verdicts)));
    let other = ProducerIdentity { epoch: ProducerEpoch::new(9), ..producer };
    assert_eq!(bench.ask(verify(other)), Err(TxnError::Fenced));
    let stranger = ProducerIdentity { id: ProducerId::new(9), ..producer };
    assert_eq!(bench.ask(verify(stranger)), Err(TxnError::IdMapping));
}

#[test]
fn transactions_are_listed_by_state_producer_and_age() {
    let mut bench = Bench::new();
    let producer = bench.init();
    bench.add_as(producer, 0, V2).unwrap();
    bench.ms += 500;
    let mut count = |ask| match bench.ask(Request::List(ask)) {
        Ok(Granted::Described(listed)) => listed.len(),
        other => panic!("{other:?}"),
    };
    let all = ListTxns { longer_than_ms: -1, ..ListTxns::default() };
    assert_eq!(count(all.clone()), 1);
    assert_eq!(count(ListTxns { states: vec![TxnState::Empty], ..all.clone() }), 0);
    assert_eq!(count(ListTxns { producers: [producer.id].into(), ..all.clone() }), 1);
    assert_eq!(count(ListTxns { longer_than_ms: 499, ..all.clone() }), 1);
    assert_eq!(count(ListTxns { longer_than_ms: 500, ..all }), 0);
}

const PLUGIN: &str = "millrace-follow/t/count/0";

impl Bench {
    /// Commits a transaction that adds these partitions one by one. Returns the next producer.
    fn commit(&mut self, producer: ProducerIdentity, indexes: &[i32]) -> ProducerIdentity {
        for index in indexes {
            self.add_as(producer, *index, V2).unwrap();
        }
        let next = self.end_as(producer, true, V2).unwrap();
        assert_eq!(indexes_of(&self.write_markers()[0].partitions), indexes);
        next
    }

    /// Returns the state and the partitions of each record from this one on.
    fn stored_since(&self, first: usize) -> Vec<(TxnState, Vec<i32>)> {
        let txns = self.log[first..].iter().flat_map(|record| &record.value);
        txns.map(|txn| (txn.state, indexes_of(&txn.partitions))).collect()
    }
}

fn indexes_of(partitions: &BTreeSet<TxnPartition>) -> Vec<i32> {
    partitions.iter().map(|(_, index)| *index).collect()
}

#[test]
fn a_transaction_of_a_busy_plugin_stores_only_its_beginning_and_its_decision() {
    let mut bench = Bench::with_id(PLUGIN);
    let first = bench.init();
    let second = bench.commit(first, &[0, 1, 2]);
    let before = bench.log.len();
    bench.pass(499);
    bench.commit(second, &[0, 2]);
    assert_eq!(bench.txn().state, TxnState::CompleteCommit);
    bench.pass(499);
    let expected = [(TxnState::Ongoing, vec![0, 1, 2]), (TxnState::PrepareCommit, vec![0, 2])];
    assert_eq!(bench.stored_since(before), expected);

    bench.pass(1);
    assert_eq!(bench.stored_since(before + 2), [(TxnState::CompleteCommit, Vec::new())]);
    bench.crash();
    assert_eq!(bench.work, []);
}

#[test]
fn a_commit_whose_completion_is_not_stored_is_completed_again_after_a_replay() {
    let mut bench = Bench::with_id(PLUGIN);
    let first = bench.init();
    let second = bench.commit(first, &[0, 1]);
    bench.crash();
    assert_eq!(bench.add_as(second, 0, V2), Err(TxnError::Concurrent));
    let written = bench.write_markers();
    assert_eq!((written[0].commit, written[0].producer), (true, second));
    assert_eq!(bench.end_as(first, true, V2), Ok(second), "a repeated request");
    bench.commit(second, &[1]);
}

#[test]
fn every_partition_that_a_plugin_has_added_gets_a_marker_after_a_replay() {
    for seed in 0..crate::extent::pick(10, 100) {
        let mut dice = Dice(seed);
        let mut bench = Bench::with_id(PLUGIN);
        bench.init();
        // With more partitions than are expected at most, some are forgotten again.
        let partitions = if seed % 2 == 0 { 6 } else { 100 };
        let mut added = BTreeSet::new();
        for _ in 0..500 {
            let producer = bench.txn().producer();
            bench.fails = (dice.below(12) == 0).then_some(CoordinatorError::NotAvailable);
            match dice.below(40) {
                0 => bench.crash(),
                1 => _ = bench.init_as(None),
                2 => bench.pass(600),
                3..=9 => _ = bench.end_as(producer, true, V2),
                _ => {
                    let index = i32::try_from(dice.below(partitions)).unwrap();
                    added.extend(bench.add_as(producer, index, V2).ok().map(|()| partition("t", index)));
                }
            }
            bench.fails = None;
            for markers in bench.write_markers() {
                assert!(added.is_subset(&markers.partitions), "seed {seed}");
                added.clear();
            }
            let stored = bench.log.last().unwrap().value.as_ref().unwrap();
            assert!(added.is_subset(&stored.partitions), "seed {seed}");
            assert!(added.is_empty() || stored.state == TxnState::Ongoing, "seed {seed}");
        }
    }
}

/// A generator of random numbers from a seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % n
    }
}

#[test]
fn random_requests_get_one_reply_each_and_a_replay_restores_the_same_state() {
    for seed in 0..crate::extent::pick(30, 200) {
        let mut dice = Dice(seed);
        let mut bench = Bench::new();
        let mut known = vec![bench.init()];
        if seed % 2 == 0 {
            // Within the seed, the epochs of the producer id come to their end.
            known.push(bench.jump_to(i16::MAX - 10));
        }
        for _ in 0..200 {
            let who = known[usize::try_from(dice.below(known.len() as u64)).unwrap()];
            let version = if dice.below(3) == 0 { V0 } else { V2 };
            bench.fails = (dice.below(12) == 0).then_some(CoordinatorError::NotAvailable);
            match dice.below(10) {
                0 => known.extend(bench.init_as(None).ok().and_then(is)),
                1 => known.extend(bench.init_as(Some(who)).ok().and_then(is)),
                2..=4 => {
                    let added = bench.add_as(who, i32::try_from(dice.below(4)).unwrap(), version);
                    assert!(added.is_err() || bench.txn().producer() == who, "seed {seed}");
                }
                5 | 6 => known.extend(bench.end_as(who, dice.below(2) == 0, version)),
                7 => {
                    bench.fails = None;
                    bench.write_markers();
                }
                8 => bench.pass(i64::try_from(dice.below(40_000)).unwrap()),
                _ => {
                    let before = bench.txn().clone();
                    let unwritten = before.state.is_prepared();
                    bench.fails = None;
                    bench.crash();
                    assert_eq!(*bench.txn(), before, "seed {seed}");
                    assert_eq!(bench.work.len(), usize::from(unwritten), "seed {seed}");
                }
            }
            // A decision never changes before all markers are written.
            let states: Vec<_> = bench.log.iter().filter_map(|record| record.value.as_ref()).collect();
            for pair in states.windows(2) {
                let allowed = match pair[0].state {
                    TxnState::PrepareCommit => pair[1].state == TxnState::CompleteCommit,
                    TxnState::PrepareAbort => pair[1].state == TxnState::CompleteAbort,
                    _ => true,
                };
                assert!(allowed, "seed {seed}: {:?} after {:?}", pair[1].state, pair[0].state);
                let newer =
                    pair[1].producer_id != pair[0].producer_id || pair[1].producer_epoch >= pair[0].producer_epoch;
                assert!(newer, "seed {seed}: an epoch decreased");
            }
        }
    }
}

fn is(identity: Granted) -> Option<ProducerIdentity> {
    match identity {
        Granted::Producer(producer) => Some(producer),
        _ => None,
    }
}

#[test]
fn a_producer_from_before_a_restore_commits_nothing_and_its_successor_gets_another_id() {
    for version in [V0, V2] {
        let mut bench = Bench::new();
        let old = bench.init();
        bench.add_as(old, 0, version).unwrap();
        // The bench takes new producer ids from its tokens.
        bench.tokens = 1_000;
        bench.replay(TxnSetup { first_producer_id: ProducerId::new(2_000), ..TxnSetup::default() });
        assert_eq!(bench.end_as(old, true, version), Err(TxnError::Fenced));
        bench.pass(1);
        assert_eq!(Vec::from_iter(bench.write_markers().iter().map(|it| it.commit)), [false]);
        let next = bench.txn().producer();
        assert_eq!(bench.add_as(next, 0, version), Err(TxnError::Fenced), "it may have begun a later transaction");
        let new = bench.init();
        assert!(new.id >= ProducerId::new(2_000));
        assert_eq!(bench.add_as(new, 0, version), Ok(()));
        assert!(bench.end_as(new, true, version).is_ok());
    }
}
