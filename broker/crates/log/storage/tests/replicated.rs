//! A follower's log: batches that keep their offsets and leader epochs, and truncation where the logs differ.

use crate::common::{self, Bench, batch, read_all};
use millrace_model::{Batch, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk, Verdict};
use millrace_storage::{Log, LogConfig, OpenContext, SequenceCheck, StorageError};
use std::sync::{Arc, Mutex};

fn open(bench: &Bench) -> Log {
    let config = LogConfig { segment_bytes: 4096, ..LogConfig::default() };
    bench.open(config, OpenContext { same_boot: true, ..OpenContext::default() })
}

fn append(log: &mut Log, batches: usize, epoch: i32) {
    for _ in 0..batches {
        log.append(&[batch(3, 100).build()], LeaderEpoch::new(epoch)).unwrap();
    }
}

fn batches(log: &Log) -> Vec<Batch> {
    Batch::all(read_all(&log.reader())).map(Result::unwrap).collect()
}

/// What a follower does until it has the log of the leader: it asks for the end of its newest epoch and truncates.
fn catch_up(follower: &mut Log, leader: &Log) {
    for _ in 0..10 {
        let latest = follower.reader().latest_epoch();
        let (epoch, end) = leader.reader().epoch_end(latest, LeaderEpoch::NONE);
        if latest == LeaderEpoch::NONE || (epoch == latest && end >= follower.end_offset()) {
            let missing: Vec<_> =
                batches(leader).into_iter().filter(|it| it.header().base_offset >= follower.end_offset()).collect();
            follower.append_replicated(&missing).unwrap();
            assert_eq!(batches(follower), batches(leader));
            assert_eq!(follower.end_offset(), leader.end_offset());
            return;
        }
        follower.truncate_to(follower.diverges_at(epoch, end)).unwrap();
    }
    panic!("the logs still differ: {:?} {:?}", follower.reader().latest_epoch(), follower.end_offset());
}

#[test]
fn a_copy_has_the_offsets_and_epochs_of_the_original_also_after_a_restart() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
    for epoch in [0, 0, 2, 5] {
        append(&mut leader, 20, epoch);
    }
    catch_up(&mut follower, &leader);
    drop(follower);
    let follower = open(&follower_dir);
    assert_eq!(batches(&follower), batches(&leader));
    for epoch in 0..7 {
        let epoch = LeaderEpoch::new(epoch);
        assert_eq!(
            follower.reader().epoch_end(epoch, LeaderEpoch::NONE),
            leader.reader().epoch_end(epoch, LeaderEpoch::NONE)
        );
    }
}

#[test]
fn gaps_that_the_cleaner_left_in_the_leaders_log_are_kept() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
    append(&mut leader, 200, 1);
    let kept: Vec<_> = batches(&leader).into_iter().enumerate().filter(|(at, _)| at % 7 == 3).map(|it| it.1).collect();
    follower.append_replicated(&kept).unwrap();
    assert_eq!(batches(&follower), kept);
    assert_eq!(follower.end_offset(), kept.last().unwrap().header().next_offset());
    let error = follower.append_replicated(&kept[..1]).unwrap_err();
    assert!(matches!(error, StorageError::NotNext { .. }), "{error}");
    drop(follower);
    assert_eq!(batches(&open(&follower_dir)), kept);
    assert!(follower_dir.names(".log").len() > 1);
    let lost_power = OpenContext { recovery_point: Some(Offset::ZERO), ..OpenContext::default() };
    let follower = follower_dir.open(LogConfig::default(), lost_power);
    assert_eq!(batches(&follower), kept, "no gap counts as the lost end of a segment");
}

#[test]
fn a_log_that_restarts_in_the_middle_of_a_batch_begins_with_the_whole_batch() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
    let produced = batch(3, 20).producer(ProducerId::new(7), ProducerEpoch::new(0), 0).build();
    follower.append(std::slice::from_ref(&produced), LeaderEpoch::new(0)).unwrap();
    append(&mut leader, 4, 1);
    leader.advance_start(Offset::new(4)).unwrap();
    follower.restart_at(Offset::new(4)).unwrap();
    assert_eq!(follower.reader().latest_epoch(), LeaderEpoch::NONE);
    assert!(matches!(follower.check_producer(produced.header()), Ok(SequenceCheck::New)), "its records are removed");
    let missing: Vec<_> =
        batches(&leader).into_iter().filter(|it| it.header().next_offset() > Offset::new(4)).collect();
    follower.append_replicated(&missing).unwrap();
    assert_eq!(batches(&follower), missing);
}

#[test]
fn a_follower_has_the_producers_of_the_leader() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
    let produced = |sequence| batch(3, 20).producer(ProducerId::new(7), ProducerEpoch::new(0), sequence).build();
    for i in 0..6 {
        leader.append(&[produced(i * 3)], LeaderEpoch::new(0)).unwrap();
    }
    catch_up(&mut follower, &leader);
    assert!(matches!(follower.check_producer(produced(15).header()), Ok(SequenceCheck::Duplicate { .. })));
    assert_eq!(follower.check_producer(produced(18).header()), Ok(SequenceCheck::New));
    // The producer's last batches are removed with the log's end, so they can be sent again.
    follower.truncate_to(follower.diverges_at(LeaderEpoch::new(0), Offset::new(12))).unwrap();
    assert_eq!(follower.check_producer(produced(12).header()), Ok(SequenceCheck::New));
}

#[test]
fn an_epoch_in_which_no_record_was_appended_does_not_keep_the_logs_apart() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
    append(&mut leader, 10, 1);
    catch_up(&mut follower, &leader);
    follower.begin_epoch(LeaderEpoch::new(2));
    append(&mut leader, 5, 3);
    catch_up(&mut follower, &leader);
}

#[test]
fn a_process_that_ends_during_a_flush_loses_no_leader_epoch() {
    let bench = Bench::new();
    let mut log = open(&bench);
    append(&mut log, 1, 1);
    log.flush_task().unwrap().run().unwrap();
    append(&mut log, 1, 2);
    let running = log.flush_task();
    // The log rolls, and a snapshot is written.
    append(&mut log, 30, 2);
    drop((running, log));
    let (epoch, end) = open(&bench).reader().epoch_end(LeaderEpoch::new(1), LeaderEpoch::NONE);
    assert_eq!((epoch, end), (LeaderEpoch::new(1), Offset::new(3)));
}

/// The two scenarios of KIP-101, and the one of KIP-279 in which the logs differ in several epochs.
#[test]
fn records_that_the_new_leader_does_not_have_are_truncated_in_each_epoch() {
    for (leaders, followers) in [
        (&[(1, 10), (2, 5)][..], &[(1, 14)][..]),
        (&[(1, 10), (3, 5)], &[(1, 10), (2, 9)]),
        (&[(1, 4), (3, 1), (6, 8)], &[(1, 2), (2, 3), (4, 9), (5, 20)]),
        (&[(7, 3)], &[(1, 20), (2, 20)]),
    ] {
        let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
        let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
        leaders.iter().for_each(|(epoch, batches)| append(&mut leader, *batches, *epoch));
        followers.iter().for_each(|(epoch, batches)| append(&mut follower, *batches, *epoch));
        catch_up(&mut follower, &leader);
    }
}

#[test]
fn removed_batches_do_not_return_after_a_power_loss() {
    let clock = Bench::new().clock;
    common::seeds(200, |seed| {
        let open = |disk: &SimDisk| {
            common::open(
                Arc::new(disk.clone()),
                clock.clone(),
                "/".into(),
                LogConfig::default(),
                OpenContext::default(),
            )
        };
        let mut disk = SimDisk::new(seed);
        let mut log = open(&disk);
        for epoch in 0..4 {
            append(&mut log, 6, epoch);
            disk.sync_dir("/".as_ref()).unwrap();
            let written = batches(&log);
            disk = disk.restart(Crash::Power);
            log = open(&disk);
            assert!(written.starts_with(&batches(&log)), "after epoch {epoch}");
            // In the other runs, only the recovery removes batches.
            if seed % 2 == 0 {
                log.truncate_to(Offset::new(log.end_offset().get() / 2)).unwrap();
            }
        }
    });
}

/// Returns a log of several segments that is truncated to its first batch, and whose task has not run.
fn truncated_without_sync(disk: &SimDisk) -> Log {
    let config = LogConfig { segment_bytes: 4096, ..LogConfig::default() };
    let clock = Arc::new(common::HandClock::default());
    let mut log = common::open(Arc::new(disk.clone()), clock, "/".into(), config, OpenContext::default());
    append(&mut log, 30, 0);
    log.truncate_without_sync(Offset::new(3)).unwrap();
    log
}

#[test]
fn an_append_or_a_stop_before_the_task_of_a_truncation_makes_its_syncs_first() {
    for stops in [false, true] {
        let disk = SimDisk::new(1);
        let mut log = truncated_without_sync(&disk);
        let task = log.cut_task().unwrap();
        let operations = Arc::<Mutex<Vec<&str>>>::default();
        let seen = Arc::clone(&operations);
        disk.set_hook(move |operation| {
            seen.lock().unwrap().push(operation.what);
            Verdict::Proceed
        });
        if stops {
            drop(log.close_without_sync(false).unwrap());
        } else {
            append(&mut log, 1, 1);
        }
        let made = operations.lock().unwrap().clone();
        assert!(made.starts_with(&["sync dir", "cut", "sync"]), "{made:?}");
        task.run().unwrap();
        assert_eq!(*operations.lock().unwrap(), made, "a second cut would remove the new batch");
    }
}

#[test]
fn a_log_rejects_appends_after_the_task_of_a_truncation_has_failed() {
    let disk = SimDisk::new(1);
    let mut log = truncated_without_sync(&disk);
    disk.fail_at(disk.operations(), std::io::ErrorKind::Other);
    log.cut_task().unwrap().run().unwrap_err();
    let appended = log.append(&[batch(3, 100).build()], LeaderEpoch::new(1));
    assert!(matches!(appended, Err(StorageError::Failed { .. })), "{appended:?}");
}

#[test]
fn a_mirror_can_begin_billions_of_offsets_after_its_end_and_be_followed() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let (mut leader, mut follower) = (open(&leader_dir), open(&follower_dir));
    let offsets = [5_000_000_000, 5_000_000_007, 9_000_000_000];
    let at = |offset: i64| {
        let mut bytes = batch(3, 20).build().bytes().to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        Batch::split_from(&mut bytes.into()).unwrap()
    };
    leader.append_mirrored(&offsets.map(at), LeaderEpoch::new(4)).unwrap();
    while follower.end_offset() < leader.end_offset() {
        let read = leader.reader().read(follower.end_offset(), leader.end_offset(), 1, true).unwrap();
        let next: Vec<_> = Batch::all(read.to_bytes().unwrap()).map(Result::unwrap).collect();
        assert!(!next.is_empty());
        follower.append_replicated(&next).unwrap();
    }
    drop((leader, follower));
    for log in [open(&leader_dir), open(&follower_dir)] {
        let stored = batches(&log).into_iter().map(|it| *it.header()).filter(|it| it.records_count > 0);
        let stored: Vec<_> = stored.map(|it| (it.base_offset.get(), it.leader_epoch.get())).collect();
        assert_eq!(stored, offsets.map(|offset| (offset, 4)));
    }
}
