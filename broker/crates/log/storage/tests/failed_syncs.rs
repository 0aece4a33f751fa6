//! A sync that fails, on a disk that forgets the bytes of it, as Linux does.

use crate::common::{self, HandClock, batch, offsets, read_all};
use millrace_model::{LeaderEpoch, Offset};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, Operation, SimDisk, Verdict};
use millrace_storage::{Log, LogConfig, OpenContext};
use std::path::Path;
use std::sync::Arc;

fn open(disk: &SimDisk, context: OpenContext) -> Log {
    let config = LogConfig { segment_bytes: 4000, ..LogConfig::default() };
    common::open(Arc::new(disk.clone()), Arc::new(HandClock::default()), "/t-0".into(), config, context)
}

fn append(log: &mut Log, batches: usize) {
    for _ in 0..batches {
        log.append(&[batch(1, 900).build()], LeaderEpoch::new(0)).unwrap();
    }
}

fn unsynced_log(seed: u64, batches: usize) -> (SimDisk, Log) {
    let disk = SimDisk::new(seed);
    disk.create_dir(Path::new("/t-0")).unwrap();
    disk.sync_dir(Path::new("/")).unwrap();
    let mut log = open(&disk, OpenContext { fresh: true, ..OpenContext::default() });
    append(&mut log, batches);
    (disk, log)
}

fn fail_a_flush(disk: &SimDisk, log: &mut Log) {
    disk.set_hook(|operation: &Operation<'_>| match operation.what {
        "sync" => Verdict::Fail(std::io::ErrorKind::Other),
        _ => Verdict::Proceed,
    });
    log.flush_task().unwrap().run().unwrap_err();
    disk.clear_hook();
}

#[test]
fn no_flush_succeeds_after_one_has_failed() {
    let (disk, mut log) = unsynced_log(1, 2);
    fail_a_flush(&disk, &mut log);
    log.flush_task().unwrap().run().unwrap_err();
}

#[test]
fn the_start_after_a_failed_sync_stores_the_records_that_only_the_page_cache_has() {
    for (seed, batches) in (0..20).flat_map(|seed| [(seed, 2), (seed, 10)]) {
        let (disk, mut log) = unsynced_log(seed, batches);
        fail_a_flush(&disk, &mut log);
        let disk = disk.restart(Crash::Process);
        let recovery_point = Some(Offset::ZERO);
        let mut log = open(&disk, OpenContext { same_boot: true, recovery_point, ..OpenContext::default() });
        assert!(disk.stat(Path::new("/t-0/sync-failed")).is_err());
        append(&mut log, 1);
        let synced = log.flush_task().unwrap().run().unwrap();
        let disk = disk.restart(Crash::Power);
        let log = open(&disk, OpenContext { recovery_point: Some(synced), ..OpenContext::default() });
        assert_eq!(offsets(&read_all(&log.reader())), Vec::from_iter(0..=i64::try_from(batches).unwrap()), "{seed}");
    }
}

#[test]
fn the_next_flush_syncs_the_names_if_a_task_was_dropped() {
    for seed in 0..20 {
        let (disk, mut log) = unsynced_log(seed, 2);
        drop(log.flush_task());
        let synced = log.flush_task().unwrap().run().unwrap();
        let disk = disk.restart(Crash::Power);
        let log = open(&disk, OpenContext { recovery_point: Some(synced), ..OpenContext::default() });
        assert_eq!(offsets(&read_all(&log.reader())), [0, 1], "{seed}");
    }
}
