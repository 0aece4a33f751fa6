//! Checks the protocol, and that each error in it is found.
//!
//! With the further cases of `.ci/campaign full`, the tests check 1.4 million states of the protocol, and find each error.
//! `.ci/campaign model` checks 9.3 million states, and 180,000 random histories with many failures, which have 13 million steps. That takes
//! six minutes of CPU time, which two cores share. (Debug build, 2026-12-26.)

use super::*;
use Workload::{Group, Idempotent, TransactionData, TransactionState};
use groups::GROUP_OFFSET;
use idempotence::{ACKNOWLEDGED, IN_SEQUENCE};
use isolation::{INVISIBLE, NOT_HANGING, OUTCOME, WHOLE};
use stateright::{Checker, Expectation, HasDiscoveries};
use std::time::Instant;

/// Nothing fails.
const CALM: Limits = Limits {
    appends: 2,
    proposals: 1,
    crashes: 0,
    power_losses: 0,
    fences: 0,
    lost_answers: 0,
    elections: 0,
    connections: 0,
    timeouts: 0,
    overdue: 0,
};
/// One broker is fenced, and does not return to the in-sync set.
const FENCE: Limits = Limits { proposals: 0, fences: 1, ..CALM };
/// One process ends and starts again.
const CRASH: Limits = Limits { proposals: 0, crashes: 1, ..CALM };
/// The first leader can be fenced, and lead again later.
const RETURN: Limits = Limits { fences: 1, elections: 1, ..CALM };

/// Checks all states within the limits. Returns the property that does not hold, with the steps that lead there. If there is none, each
/// `sometimes` property must have an example.
fn check(protocol: Protocol) -> Option<(&'static str, Vec<Action>)> {
    let (started, Protocol { replicas, min_insync, workload, flaw, limits, .. }) = (Instant::now(), &protocol);
    let title = format!("{workload:?}, {replicas} replicas, min.insync.replicas={min_insync}, {flaw:?}, {limits:?}");
    let (always, sometimes): (Vec<_>, Vec<_>) =
        protocol.properties().into_iter().partition(|property| property.expectation == Expectation::Always);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let checker = protocol.checker().threads(threads).finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
    println!("{title}: {} states, {:.1?}", checker.unique_state_count(), started.elapsed());
    let mut discoveries = checker.discoveries();
    let failure = always.iter().find_map(|it| Some((it.name, discoveries.remove(it.name)?.into_actions())));
    for Property { name, .. } in sometimes {
        assert!(failure.is_some() || discoveries.contains_key(name), "{title}: \"{name}\" has no example");
    }
    failure
}

fn assert_holds(protocol: Protocol) {
    if let Some((property, steps)) = check(protocol) {
        panic!("\"{property}\" does not hold after {steps:#?}");
    }
}

/// Checks the first protocol, or all of them if the tests run all their cases.
fn assert_each_holds<const N: usize>(protocols: [Protocol; N]) {
    protocols.into_iter().take(extent::pick(1, N)).for_each(assert_holds);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn three_replicas_lose_no_committed_record() {
    for limits in [
        CRASH,
        Limits { fences: 1, ..CALM },
        Limits { appends: 1, power_losses: 1, ..CALM },
        Limits { appends: 1, fences: 1, lost_answers: 1, ..CALM },
    ] {
        assert_holds(Protocol::new(3, 2, limits));
    }
}

#[test]
fn two_replicas_lose_no_committed_record() {
    assert_each_holds([
        Protocol::new(2, 2, Limits { appends: 1, power_losses: 1, fences: 1, ..CALM }),
        Protocol::new(2, 1, Limits { crashes: 1, fences: 1, ..CALM }),
        Protocol::new(2, 1, Limits { proposals: 2, fences: 1, lost_answers: 1, elections: 1, ..CALM }),
    ]);
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn records_can_be_committed_again_after_all_failures() {
    let limits = Limits { crashes: 1, fences: 1, ..CALM };
    assert_holds(Protocol { is_live: true, ..Protocol::new(2, 2, limits) });
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn an_idempotent_producer_has_no_gap_and_no_duplicate() {
    assert_each_holds([
        Protocol::new(2, 1, Limits { connections: 2, ..CRASH }).with(Idempotent),
        Protocol::new(2, 2, Limits { connections: 2, proposals: 1, ..FENCE }).with(Idempotent),
        Protocol::new(2, 1, Limits { connections: 2, ..RETURN }).with(Idempotent),
    ]);
}

#[test]
fn transactions_are_whole_or_invisible() {
    for (workload, timeouts) in [(TransactionData, 1), (TransactionState, 0)] {
        assert_each_holds([
            Protocol::new(1, 1, CRASH).with(workload),
            Protocol::new(2, 1, Limits { appends: 1, timeouts, overdue: 1, ..FENCE }).with(workload),
        ]);
    }
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn a_group_loses_no_commit() {
    assert_each_holds([
        Protocol::new(2, 2, Limits { power_losses: 1, ..CALM }).with(Group),
        Protocol::new(2, 1, RETURN).with(Group),
        Protocol::new(3, 2, FENCE).with(Group),
    ]);
}

#[test]
#[ignore = "it takes minutes; .ci/campaign model runs it"]
fn larger_limits() {
    for (replicas, min_insync, limits) in [
        (2, 1, Limits { proposals: 2, crashes: 1, fences: 1, lost_answers: 1, elections: 1, ..CALM }),
        (2, 2, Limits { power_losses: 1, fences: 1, ..CALM }),
        (2, 2, Limits { appends: 1, crashes: 1, power_losses: 1, fences: 1, ..CALM }),
        (3, 2, Limits { crashes: 1, ..CALM }),
        (3, 2, Limits { appends: 1, fences: 1, ..CRASH }),
        (3, 2, Limits { appends: 1, power_losses: 1, ..CRASH }),
    ] {
        assert_holds(Protocol::new(replicas, min_insync, limits));
    }
}

#[test]
#[ignore = "it takes minutes; .ci/campaign model runs it"]
fn larger_limits_of_producers_and_coordinators() {
    let transaction = Limits { appends: 1, timeouts: 1, overdue: 1, ..FENCE };
    for (workload, replicas, min_insync, limits) in [
        (Idempotent, 3, 2, Limits { connections: 2, ..FENCE }),
        (Idempotent, 2, 2, Limits { appends: 3, connections: 2, power_losses: 1, ..CALM }),
        (TransactionData, 3, 2, Limits { timeouts: 0, ..transaction }),
        (TransactionState, 2, 1, transaction),
        (Group, 2, 1, Limits { appends: 3, timeouts: 1, ..RETURN }),
        (Group, 3, 2, CRASH),
    ] {
        assert_holds(Protocol::new(replicas, min_insync, limits).with(workload));
    }
}

/// Asserts that the checker finds a counterexample for the property if the protocol has the error.
fn assert_found(flaw: Flaw, property: &'static str, protocol: Protocol) {
    let found = check(Protocol { flaw: Some(flaw), only: Some(property), ..protocol });
    assert!(found.is_some(), "\"{property}\" holds in spite of {flaw:?}");
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn every_error_in_the_replication_is_found() {
    let (crash, fence) = (Limits { appends: 1, ..CRASH }, Limits { appends: 1, ..FENCE });
    let power_loss = Limits { appends: 1, power_losses: 1, ..CALM };
    for (flaw, property, replicas, min_insync, limits) in [
        (Flaw::AckBeforeReplication, COMPLETE, 3, 2, crash),
        (Flaw::HighWatermarkOfOneFollower, COMPLETE, 3, 2, crash),
        (Flaw::NoEpochCheck, SAME, 2, 1, FENCE),
        (Flaw::TruncateToHighWatermark, COMPLETE, 3, 2, fence),
        (Flaw::UnknownEpoch, COMPLETE, 2, 2, Limits { fences: 1, ..CRASH }),
        (Flaw::NoPartitionEpoch, COMPLETE, 2, 2, Limits { fences: 1, ..power_loss }),
        (Flaw::ForgottenProposal, COMPLETE, 2, 1, Limits { proposals: 1, lost_answers: 1, ..fence }),
        (Flaw::FormerProcess, COMPLETE, 2, 2, power_loss),
        (Flaw::OldHighWatermark, COMPLETE, 2, 1, Limits { proposals: 1, ..fence }),
        (Flaw::LowMinInsync, COMPLETE, 3, 2, Limits { fences: 2, ..fence }),
        (Flaw::UncleanElection, SAME, 2, 1, Limits { fences: 1, ..CRASH }),
        (Flaw::UnreportedLoss, COMPLETE, 2, 2, power_loss),
        (Flaw::EarlyLatestOffset, FORWARD, 3, 2, fence),
        (Flaw::UnelectedLeader, ONE_LEADER, 2, 1, fence),
    ] {
        assert_found(flaw, property, Protocol::new(replicas, min_insync, limits));
    }
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn every_error_of_producers_and_coordinators_is_found() {
    let (retry, transaction) = (Limits { connections: 2, ..FENCE }, Limits { appends: 1, overdue: 1, ..FENCE });
    for (flaw, property, workload, replicas, limits) in [
        (Flaw::NoSequenceCheck, IN_SEQUENCE, Idempotent, 2, retry),
        (Flaw::ForgottenRefusal, IN_SEQUENCE, Idempotent, 2, retry),
        (Flaw::ForgottenTruncation, IN_SEQUENCE, Idempotent, 2, Limits { connections: 1, ..RETURN }),
        (Flaw::AckOfUncommittedRetry, ACKNOWLEDGED, Idempotent, 2, retry),
        (Flaw::WaitOutlivesLeadership, ACKNOWLEDGED, Idempotent, 2, retry),
        (Flaw::OutputBeforeCommit, GROUP_OFFSET, Group, 2, FENCE),
        (Flaw::ReadBeforeCommit, GROUP_OFFSET, Group, 2, FENCE),
        (Flaw::LoadToHighWatermark, GROUP_OFFSET, Group, 3, FENCE),
        (Flaw::StaleCoordinator, GROUP_OFFSET, Group, 2, RETURN),
        (Flaw::OutputBeforeCommit, OUTCOME, TransactionState, 2, transaction),
        (Flaw::OutputBeforeCommit, INVISIBLE, TransactionState, 2, transaction),
        (Flaw::NoMarkerCheck, INVISIBLE, TransactionState, 1, CRASH),
        (Flaw::UncommittedMarker, WHOLE, TransactionData, 2, transaction),
        (Flaw::NoVerification, NOT_HANGING, TransactionData, 2, transaction),
        (Flaw::BatchAfterMarker, NOT_HANGING, TransactionData, 2, transaction),
        (Flaw::NoLastStableOffset, INVISIBLE, TransactionData, 2, transaction),
        (Flaw::NoAbortedIndex, INVISIBLE, TransactionData, 2, transaction),
    ] {
        assert_found(flaw, property, Protocol::new(replicas, 1, limits).with(workload));
    }
}

/// The limits of random histories.
const MANY: Limits = Limits {
    appends: 4,
    proposals: 6,
    crashes: 3,
    power_losses: 0,
    fences: 4,
    lost_answers: 2,
    elections: 2,
    connections: 8,
    timeouts: 2,
    overdue: 1,
};
/// Their numbers of replicas, `min.insync.replicas` and power losses.
const CLUSTERS: [(usize, usize, u8); 5] = [(3, 1, 0), (3, 2, 0), (3, 2, 1), (3, 3, 2), (2, 2, 1)];

/// Takes random steps from the initial state until nothing more can happen, and checks the properties after each. Returns their number.
fn walk(protocol: &Protocol, seed: u64) -> usize {
    let mut random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut below = |limit: usize| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        usize::try_from(random >> 33).unwrap() % limit
    };
    let properties = protocol.properties();
    let must_hold: Vec<_> = properties.iter().filter(|property| property.expectation == Expectation::Always).collect();
    let [mut state] = <[State; 1]>::try_from(protocol.init_states()).unwrap();
    let (mut actions, mut taken) = (Vec::new(), Vec::new());
    loop {
        protocol.actions(&state, &mut actions);
        let next = loop {
            if actions.is_empty() {
                return taken.len();
            }
            let action = actions.swap_remove(below(actions.len()));
            if let Some(next) = protocol.next_state(&state, action.clone()) {
                taken.push(action);
                break next;
            }
        };
        actions.clear();
        state = next;
        for property in &must_hold {
            let holds = (property.condition)(protocol, &state);
            assert!(holds, "seed {seed}: \"{}\" does not hold after {taken:#?}", property.name);
        }
    }
}

#[test]
#[ignore = "it takes minutes; .ci/campaign model runs it"]
fn random_histories_with_many_failures() {
    for (replicas, min_insync, power_losses) in CLUSTERS {
        let mut protocol = Protocol::new(replicas, min_insync, Limits { power_losses, ..MANY });
        let steps: usize = (0..20_000).map(|seed| walk(&protocol, seed)).sum();
        protocol.is_live = true;
        for seed in 20_000..20_500 {
            walk(&protocol, seed);
        }
        println!("{replicas} replicas, min.insync.replicas={min_insync}, {power_losses} power losses: {steps} steps");
    }
}

#[test]
#[ignore = "it takes minutes; .ci/campaign model runs it"]
fn random_histories_of_producers_and_coordinators() {
    for workload in [Idempotent, TransactionData, TransactionState, Group] {
        let mut steps = 0;
        for (replicas, min_insync, power_losses) in CLUSTERS {
            let protocol = Protocol::new(replicas, min_insync, Limits { power_losses, ..MANY }).with(workload);
            steps += (0..4_000).map(|seed| walk(&protocol, seed)).sum::<usize>();
        }
        println!("{workload:?}: {steps} steps");
    }
}
