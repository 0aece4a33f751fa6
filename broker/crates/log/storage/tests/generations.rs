//! Generations of plugins in the log: they survive crashes, replication, truncation and retention.

use crate::common::{Bench, HandClock, batch, read_all};
use millrace_model::{Batch, LeaderEpoch, Offset};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk};
use millrace_storage::{Log, LogConfig, OpenContext, StorageError};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const MASK: &str = "mask-fields@1.0.0:ab";

/// Appends a batch of one record that this generation has processed.
fn append(log: &mut Log, generation: u64) -> Result<Offset, StorageError> {
    log.begin_generation(generation, &MASK.into(), LeaderEpoch::new(1))?;
    log.append(&[batch(1, 100).build()], LeaderEpoch::new(1)).map(|appended| appended.last_offset)
}

/// Returns the generation that has processed the record at an offset, according to the log.
fn generation_of(log: &Log, offset: Offset) -> Option<u64> {
    let entries = log.reader().generations();
    entries.iter().rev().find(|entry| entry.start <= offset).map(|entry| entry.generation)
}

fn same_boot() -> OpenContext {
    OpenContext { same_boot: true, ..OpenContext::default() }
}

/// Changes the generation while the log grows, with a crash at each operation of the disk. Whatever records are left, the log knows their generation.
#[test]
fn a_crash_at_any_operation_leaves_no_record_without_its_generation() {
    let dir = Path::new("/t-0");
    let config = LogConfig { segment_bytes: 700, ..LogConfig::default() };
    let open = |disk: &SimDisk, context| {
        Log::open(Arc::new(disk.clone()), Arc::<HandClock>::default(), PathBuf::from(dir), config.clone(), context)
    };
    for (at, crash) in (0..120).flat_map(|at| [(at, Crash::Process), (at, Crash::Power)]) {
        let disk = SimDisk::new(at);
        disk.create_dir_all(dir).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        let mut log = open(&disk, OpenContext { fresh: true, ..OpenContext::default() }).unwrap();
        disk.crash_at(disk.operations() + at);
        let (mut handled, mut synced) = (Vec::new(), Offset::ZERO);
        'run: for generation in [3, 8, 9, 20] {
            for step in 0..5 {
                let Ok(offset) = append(&mut log, generation) else { break 'run };
                handled.push((offset, generation));
                if step == 3
                    && let Some(task) = log.flush_task()
                {
                    let Ok(upto) = task.run() else { break 'run };
                    log.flushed(upto);
                    synced = upto;
                }
            }
        }
        drop(log);
        let disk = disk.restart(crash);
        let context = match crash {
            Crash::Process => same_boot(),
            Crash::Power => OpenContext { recovery_point: Some(synced), ..OpenContext::default() },
        };
        let log = open(&disk, context).unwrap();
        for (offset, generation) in handled.into_iter().filter(|(offset, _)| *offset < log.end_offset()) {
            assert_eq!(generation_of(&log, offset), Some(generation), "offset {offset} after {crash:?} at {at}");
        }
    }
}

#[test]
fn a_replica_gets_the_generations_with_the_records_and_loses_them_with_the_records() {
    let (leader_dir, follower_dir) = (Bench::new(), Bench::new());
    let mut leader = leader_dir.open(LogConfig::default(), same_boot());
    let mut follower = follower_dir.open(LogConfig::default(), same_boot());
    let last: Vec<_> = [4, 4, 6, 6, 9].into_iter().map(|generation| append(&mut leader, generation).unwrap()).collect();
    let copied: Vec<Batch> = Batch::all(read_all(&leader.reader())).map(Result::unwrap).collect();
    follower.append_replicated(&copied).unwrap();
    assert_eq!(follower.reader().generations(), leader.reader().generations());
    assert_eq!(follower.reader().generations().len(), 3);

    follower.truncate_to(last[2]).unwrap();
    assert_eq!(generation_of(&follower, last[1]), Some(4));
    assert_eq!(follower.reader().generations().len(), 2, "the note of 6 is there, the one of 9 is not");
    drop(follower);
    std::fs::write(follower_dir.dir().join("plugin-generations"), "0\n5\nbroken").unwrap();
    let follower = follower_dir.open(LogConfig::default(), same_boot());
    assert_eq!(generation_of(&follower, last[1]), Some(4), "a damaged file is replaced from the log");
    assert_eq!(follower.reader().generations().len(), 2);
}

#[test]
fn a_replica_that_is_created_after_retention_learns_the_generation_with_the_next_batch() {
    let bench = Bench::new();
    let mut leader = bench.open(LogConfig::default(), same_boot());
    for _ in 0..5 {
        append(&mut leader, 4).unwrap();
    }
    leader.advance_start(Offset::new(3)).unwrap();
    let last = append(&mut leader, 4).unwrap();
    let entries = leader.reader().generations();
    assert_eq!(entries.iter().map(|entry| (entry.generation, entry.start.get())).collect::<Vec<_>>(), [(4, 0), (4, 6)]);
    assert_eq!(last, Offset::new(7));
    append(&mut leader, 4).unwrap();
    assert_eq!(leader.end_offset(), Offset::new(9), "the next one needs no note");
}
