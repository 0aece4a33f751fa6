//! Tests of a single log on a real disk: appends, reads, segments and restarts.

use crate::common::{self, Bench, batch, offsets, read_all, retain};
use millrace_model::{Batch, Clock as _, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use millrace_storage::io::sim::{Crash, Operation, SimDisk, Verdict};
use millrace_storage::io::{Disk, OsDisk};
use millrace_storage::{ClosedLog, FileCache, Log, LogConfig, LogCopy, OpenContext, ReadError, SequenceCheck};
use std::path::Path;
use std::sync::Arc;

const EPOCH: LeaderEpoch = LeaderEpoch::new(0);

fn small() -> LogConfig {
    LogConfig { segment_bytes: 4096, index_interval_bytes: 512, ..LogConfig::default() }
}

#[test]
fn appended_batches_are_read_across_segments_and_after_a_restart() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    for i in 0..100 {
        let appended = log.append(&[batch(3, 100).build(), batch(2, 50).build()], EPOCH).unwrap();
        assert_eq!(appended.base_offset, Offset::new(i * 5));
        assert_eq!(appended.last_offset, Offset::new(i * 5 + 4));
    }
    let reader = log.reader();
    let before = read_all(&reader);
    assert_eq!(offsets(&before), (0..500).collect::<Vec<_>>());
    log.close().unwrap();
    for context in [
        OpenContext { clean_shutdown: true, ..OpenContext::default() },
        OpenContext { same_boot: true, ..OpenContext::default() },
        OpenContext::default(),
    ] {
        let log = bench.open(small(), context);
        assert_eq!(log.recovered().cut_bytes, 0);
        assert_eq!(read_all(&log.reader()), before);
        assert_eq!(log.reader().epoch_end(EPOCH, LeaderEpoch::NONE), (EPOCH, Offset::new(500)));
    }
}

#[test]
fn a_read_begins_with_the_batch_that_contains_the_offset_and_ends_at_the_limit() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    for _ in 0..200 {
        log.append(&[batch(5, 40).build()], EPOCH).unwrap();
    }
    let reader = log.reader();
    for from in 0..1000 {
        for upto in [from, from + 1, from + 4, from + 5, from + 23, 990, 1000, 2000] {
            let slice = reader.read(Offset::new(from), Offset::new(upto), 1 << 20, true).unwrap();
            let got = offsets(&slice.to_bytes().unwrap());
            let last_whole = upto.min(1000) / 5 * 5;
            if last_whole > from {
                assert_eq!(got.first(), Some(&(from / 5 * 5)), "from {from} up to {upto}");
                assert!(*got.last().unwrap() < last_whole);
            } else {
                assert_eq!(got, Vec::<i64>::new(), "from {from} up to {upto}");
            }
        }
    }
    let one = reader.read(Offset::new(7), Offset::new(1000), 1, true).unwrap();
    assert_eq!(
        offsets(&one.to_bytes().unwrap()),
        (5..10).collect::<Vec<_>>(),
        "the first batch is returned although it is larger than the limit"
    );
    assert!(reader.read(Offset::new(7), Offset::new(1000), 10, false).unwrap().is_empty());
    let batch_len = one.len();
    for from in 0..1000 {
        let all = reader.read(Offset::new(from), Offset::new(1000), 1 << 20, false).unwrap().len();
        for max in [batch_len, batch_len + 1, 3 * batch_len - 1, 3 * batch_len, 30 * batch_len + 7, all] {
            let slice = reader.read(Offset::new(from), Offset::new(1000), max, false).unwrap();
            assert_eq!(slice.len(), (max / batch_len * batch_len).min(all), "from {from}, at most {max} bytes");
        }
    }
    assert!(reader.read(Offset::new(1000), Offset::new(1000), 1, true).unwrap().is_empty());
    assert!(matches!(reader.read(Offset::new(1001), Offset::new(2000), 1, true), Err(ReadError::OutOfRange { .. })));
}

#[test]
fn the_last_five_batches_of_a_producer_are_recognised_as_duplicates_also_after_a_restart() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    let produced = |sequence| batch(3, 20).producer(ProducerId::new(7), ProducerEpoch::new(0), sequence).build();
    for i in 0..6 {
        let batch = produced(i * 3);
        assert_eq!(log.check_producer(batch.header()), Ok(SequenceCheck::New));
        log.append(&[batch], EPOCH).unwrap();
    }
    let check = |log: &Log| {
        for i in 1..6 {
            let SequenceCheck::Duplicate { base_offset, .. } = log.check_producer(produced(i * 3).header()).unwrap()
            else {
                panic!("batch {i} is not recognised");
            };
            assert_eq!(base_offset, Offset::new(i64::from(i) * 3));
        }
        assert!(log.check_producer(produced(0).header()).is_err(), "six batches ago");
        assert!(log.check_producer(produced(21).header()).is_err(), "a gap");
        assert_eq!(log.check_producer(produced(18).header()), Ok(SequenceCheck::New));
    };
    check(&log);
    drop(log);
    let log = bench.open(small(), OpenContext { same_boot: true, ..OpenContext::default() });
    check(&log);
    log.close().unwrap();
    check(&bench.open(small(), OpenContext { clean_shutdown: true, ..OpenContext::default() }));
}

#[test]
fn a_search_by_timestamp_returns_the_first_record_that_is_not_older() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    for i in 0..200 {
        log.append(&[batch(4, 60).at(1000 + i * 10, 2).build()], EPOCH).unwrap();
    }
    let reader = log.reader();
    let at = |t| reader.offset_for_timestamp(Timestamp::new(t)).unwrap().map(|(o, t)| (o.get(), t.get()));
    assert_eq!(at(0), Some((0, 1000)));
    assert_eq!(at(1000), Some((0, 1000)));
    assert_eq!(at(1003), Some((2, 1004)));
    assert_eq!(at(1007), Some((4, 1010)));
    for i in 0..200 {
        assert_eq!(at(1000 + i * 10 + 6), Some((i * 4 + 3, 1006 + i * 10)));
    }
    assert_eq!(at(1000 + 1997), None);
    assert_eq!(reader.max_timestamp().unwrap(), Some((Offset::new(799), Timestamp::new(2996))));
    log.advance_start(Offset::new(401)).unwrap();
    assert_eq!(at(0), Some((401, 2002)));
}

/// Kafka 4.3.1 also returns the first record and the timestamp −1.
#[test]
fn the_largest_timestamp_is_that_of_the_first_record_if_no_record_has_a_timestamp() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    assert_eq!(log.reader().max_timestamp().unwrap(), None);
    for _ in 0..100 {
        log.append(&[batch(3, 100).at(-1, 0).build()], EPOCH).unwrap();
    }
    assert!(bench.names(".log").len() > 3);
    assert_eq!(log.reader().max_timestamp().unwrap(), Some((Offset::ZERO, Timestamp::NONE)));
    log.append(&[batch(3, 100).at(7, 1).build()], EPOCH).unwrap();
    assert_eq!(log.reader().max_timestamp().unwrap(), Some((Offset::new(302), Timestamp::new(9))));
}

#[test]
fn retention_renames_segments_before_it_removes_them_and_slices_stay_readable() {
    let bench = Bench::new();
    let config = LogConfig { retention_bytes: Some(10_000), file_delete_delay_ms: 1000, ..small() };
    let mut log = bench.open(config, OpenContext::default());
    for _ in 0..100 {
        log.append(&[batch(3, 100).build()], EPOCH).unwrap();
    }
    let reader = log.reader();
    let held = reader.read(Offset::ZERO, Offset::new(300), 1 << 20, true).unwrap();
    let before = held.to_bytes().unwrap();
    let now = Timestamp::new(1_700_000_000_000);
    let kept = retain(&mut log, now, Offset::new(300)).unwrap();
    assert!(kept.segments > 3 && kept.log_start > Offset::ZERO);
    assert!(reader.size() >= 10_000 && reader.size() < 14_096);
    assert!(matches!(reader.read(Offset::ZERO, Offset::new(300), 1, true), Err(ReadError::OutOfRange { .. })));
    assert_eq!(held.to_bytes().unwrap(), before, "the slice is readable after its segment was deleted");
    assert_eq!(bench.names(".deleted").len(), kept.segments * 4);
    assert!(log.sweep(now.plus_ms(999)).is_empty());
    log.sweep(now.plus_ms(1000)).remove();
    assert_eq!(bench.names(".deleted"), Vec::<String>::new());
    assert_eq!(held.to_bytes().unwrap(), before, "the slice is readable after its file was removed");
    let left = offsets(&read_all(&reader));
    assert_eq!(left, (kept.log_start.get()..300).collect::<Vec<_>>());
}

#[test]
fn a_log_whose_records_have_all_expired_continues_at_its_last_offset() {
    for contexts in [OpenContext::default(), OpenContext { same_boot: true, ..OpenContext::default() }] {
        let bench = Bench::new();
        let config = LogConfig { retention_ms: Some(1000), ..small() };
        let mut log = bench.open(config.clone(), OpenContext::default());
        for _ in 0..100 {
            log.append(&[batch(3, 100).build()], EPOCH).unwrap();
        }
        let now = bench.clock.now().plus_ms(1_000_000);
        assert_eq!(retain(&mut log, now, Offset::new(300)).unwrap().log_start, Offset::new(300));
        // The process is killed before it writes a checkpoint.
        drop(log);
        let mut log = bench.open(config, contexts);
        assert_eq!((log.start_offset(), log.end_offset()), (Offset::new(300), Offset::new(300)));
        let appended = log.append(&[batch(3, 100).build()], EPOCH).unwrap();
        assert_eq!(appended.base_offset, Offset::new(300));
    }
}

#[test]
fn a_wrong_index_entry_of_the_active_segment_hides_no_batch() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    for _ in 0..10 {
        log.append(&[batch(3, 100).build()], EPOCH).unwrap();
    }
    log.close().unwrap();
    let [name] = &bench.names(".index")[..] else { panic!("one segment") };
    let path = bench.dir().join(name);
    let mut index = std::fs::read(&path).unwrap();
    assert!(index.len() >= 16, "the last entry is checked when the log is opened, so the first one is damaged");
    index[7] ^= 1;
    std::fs::write(path, index).unwrap();
    let log = bench.open(small(), OpenContext { clean_shutdown: true, ..OpenContext::default() });
    for from in 0..30 {
        let slice = log.reader().read(Offset::new(from), Offset::new(30), 1, true).unwrap();
        assert_eq!(offsets(&slice.to_bytes().unwrap()).first(), Some(&(from / 3 * 3)));
    }
}

#[test]
fn missing_and_damaged_indexes_are_rebuilt() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    for i in 0..200 {
        log.append(&[batch(3, 100).at(1000 + i * 3, 1).build()], EPOCH).unwrap();
    }
    let before = read_all(&log.reader());
    log.close().unwrap();
    for (i, name) in bench.names("index").into_iter().enumerate() {
        let path = bench.dir().join(name);
        match i % 3 {
            0 => std::fs::remove_file(path).unwrap(),
            1 => std::fs::write(path, [0xff; 24]).unwrap(),
            _ => std::fs::write(path, [0x11; 48]).unwrap(),
        }
    }
    for context in [OpenContext { clean_shutdown: true, ..OpenContext::default() }, OpenContext::default()] {
        let log = bench.open(small(), context);
        let reader = log.reader();
        assert_eq!(read_all(&reader), before);
        for from in (0..600).step_by(7) {
            let slice = reader.read(Offset::new(from), Offset::new(600), 1, true).unwrap();
            assert_eq!(offsets(&slice.to_bytes().unwrap()).first(), Some(&(from / 3 * 3)));
        }
        drop(log);
    }
    // A wrong time index can look like a valid one, so the result is only exact after a start that scans all segments.
    let reader = bench.open(small(), OpenContext::default()).reader();
    assert_eq!(reader.max_timestamp().unwrap(), Some((Offset::new(599), Timestamp::new(1599))));
}

#[test]
fn an_unused_partition_has_no_files_and_the_directory_of_a_deleted_one_is_renamed() {
    let bench = Bench::new();
    let log = bench.open(small(), OpenContext { fresh: true, ..OpenContext::default() });
    log.close().unwrap();
    assert_eq!(bench.names(""), Vec::<String>::new());
    let mut log = bench.open(small(), OpenContext::default());
    log.append(&[batch(1, 10).build()], EPOCH).unwrap();
    assert_eq!(bench.names(""), ["00000000000000000000.log"], "an append creates one file");
    let reader = log.reader();
    let deleted = log.delete().unwrap();
    assert!(!bench.dir().exists() && deleted.path().exists());
    assert!(deleted.path().to_string_lossy().ends_with("-delete"));
    assert!(reader.is_failed());
    deleted.remove().unwrap();
}

#[test]
fn a_segment_rolls_when_its_records_span_more_than_segment_ms() {
    let bench = Bench::new();
    let config = LogConfig { segment_ms: 1000, ..LogConfig::default() };
    let mut log = bench.open(config.clone(), OpenContext::default());
    assert!(!log.append(&[batch(1, 10).at(5000, 0).build()], EPOCH).unwrap().rolled);
    assert!(!log.append(&[batch(1, 10).at(6000, 0).build()], EPOCH).unwrap().rolled);
    drop(log);
    let mut log = bench.open(config, OpenContext { same_boot: true, ..OpenContext::default() });
    assert!(
        log.append(&[batch(1, 10).at(6001, 0).build()], EPOCH).unwrap().rolled,
        "the first timestamp is read from the file"
    );
    assert_eq!(bench.names(".log").len(), 2);
}

#[test]
fn each_segment_rolls_earlier_by_a_random_part_of_the_jitter() {
    let ages = |jitter: i64| {
        let bench = Bench::new();
        let config = LogConfig { segment_ms: 1000, segment_jitter_ms: jitter, ..LogConfig::default() };
        let mut log = bench.open(config, OpenContext::default());
        let (mut began, mut ages) = (0, Vec::new());
        for at in 0..20_000 {
            if log.append(&[batch(1, 10).at(at, 0).build()], EPOCH).unwrap().rolled {
                ages.push(at - began);
                began = at;
            }
        }
        ages
    };
    assert!(ages(0).iter().all(|age| *age == 1001));
    let some = ages(600);
    assert!(some.iter().all(|age| (402..=1001).contains(age)), "{some:?}");
    assert!(some.iter().any(|age| *age != some[0]), "{some:?}");
}

fn lengths(bench: &Bench) -> Vec<u64> {
    let length = |name: String| std::fs::metadata(bench.dir().join(name)).unwrap().len();
    bench.names(".log").into_iter().map(length).collect()
}

#[test]
fn a_preallocated_segment_is_truncated_to_its_size_when_it_is_closed() {
    let bench = Bench::new();
    let config = LogConfig { preallocate: true, ..small() };
    let mut log = bench.open(config.clone(), OpenContext::default());
    for i in 0..40 {
        log.append(&[batch(3, 100).build()], EPOCH).unwrap();
        let lengths = lengths(&bench);
        let (last, sealed) = lengths.split_last().unwrap();
        assert_eq!(*last, 4096, "after {i} batches");
        assert!(sealed.iter().all(|length| *length < 4096), "{sealed:?} after {i} batches");
    }
    let before = read_all(&log.reader());
    assert_eq!(log.reader().size(), before.len() as u64, "preallocated bytes are not part of the size");
    log.close().unwrap();
    assert_eq!(lengths(&bench).iter().sum::<u64>(), before.len() as u64);
    let mut log = bench.open(config, OpenContext { clean_shutdown: true, ..OpenContext::default() });
    assert_eq!(read_all(&log.reader()), before);
    for _ in 0..20 {
        let rolled = log.append(&[batch(3, 100).build()], EPOCH).unwrap().rolled;
        let is_full = *lengths(&bench).last().unwrap() == 4096;
        assert!(is_full || !rolled, "a new segment is preallocated");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn space_beyond_the_end_is_at_most_a_quarter_of_a_segment_and_is_freed_when_that_is_closed() {
    use std::os::unix::fs::MetadataExt as _;
    const SLACK: u64 = 16 << 10;
    let bench = Bench::new();
    let unused = || {
        let file = std::fs::metadata(bench.dir().join(&bench.names(".log")[0])).unwrap();
        (file.blocks() * 512).saturating_sub(file.len())
    };
    let mut log = bench.open(LogConfig::default(), OpenContext::default());
    let mut largest = 0;
    for _ in 0..40 {
        log.append(&[batch(50, 1000).build()], EPOCH).unwrap();
        log.allocate_ahead();
        assert_eq!(lengths(&bench), [log.reader().size()]);
        assert!(unused() <= log.reader().size() / 4 + SLACK);
        largest = largest.max(unused());
    }
    assert!(largest > 300 << 10, "{largest}");
    assert!(unused() > SLACK);
    log.close().unwrap();
    assert!(unused() <= SLACK);
}

#[test]
fn after_a_crash_only_the_preallocated_zeros_are_truncated() {
    for context in [OpenContext { same_boot: true, ..OpenContext::default() }, OpenContext::default()] {
        let bench = Bench::new();
        let config = LogConfig { preallocate: true, ..small() };
        let mut log = bench.open(config.clone(), OpenContext::default());
        for _ in 0..40 {
            log.append(&[batch(3, 100).build()], EPOCH).unwrap();
        }
        let before = read_all(&log.reader());
        drop(log);
        if !context.same_boot {
            // The truncation of a segment can be lost although later appends are not.
            let first = bench.dir().join(&bench.names(".log")[0]);
            std::fs::OpenOptions::new().write(true).open(first).unwrap().set_len(4096).unwrap();
        }
        let mut log = bench.open(config, context.clone());
        assert_eq!(read_all(&log.reader()), before);
        assert_eq!(log.recovered().cut_bytes, 0, "no incomplete batch was truncated");
        assert_eq!(lengths(&bench).iter().sum::<u64>(), before.len() as u64);
        assert_eq!(log.append(&[batch(3, 100).build()], EPOCH).unwrap().base_offset, Offset::new(120));
    }
}

/// Returns the number of files below `dir` that this process has open.
fn open_files(dir: &Path) -> usize {
    let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
    open.filter(|fd| std::fs::read_link(fd.path()).is_ok_and(|path| path.starts_with(dir))).count()
}

#[test]
fn a_log_with_many_segments_needs_only_a_few_open_files() {
    let bench = Bench::new();
    let context = OpenContext { files: Arc::new(FileCache::new(2)), ..OpenContext::default() };
    let mut log = bench.open(small(), context);
    for _ in 0..500 {
        log.append(&[batch(3, 100).build()], EPOCH).unwrap();
    }
    read_all(&log.reader());
    assert!(bench.names(".log").len() > 40);
    let open = open_files(&bench.dir());
    assert!(open <= 2 * FileCache::FILES_PER_SEGMENT, "{open} files are open");
}

/// A node with more partitions than file descriptors must not fail appends with "too many open files".
#[test]
fn there_can_be_more_logs_than_file_descriptors_and_idle_logs_have_none() {
    let bench = Bench::new();
    let files = Arc::new(FileCache::new(4));
    let context = OpenContext { files: Arc::clone(&files), ..OpenContext::default() };
    let open = |i: i32, context: &OpenContext| {
        let dir = bench.root.path().join(format!("many-{i}"));
        let _ = std::fs::create_dir(&dir);
        common::open(Arc::new(OsDisk), bench.clock.clone(), dir, small(), context.clone())
    };
    let mut logs: Vec<_> = (0..50).map(|i| open(i, &context)).collect();
    for round in 1..=30 {
        for log in &mut logs {
            log.append(&[batch(1, 300).build()], EPOCH).unwrap();
            assert_eq!(offsets(&read_all(&log.reader())).len(), round);
        }
        let open = open_files(bench.root.path());
        assert!(open <= 4 * FileCache::FILES_PER_SEGMENT, "{open} files are open");
    }
    let held = logs[49].reader().read(Offset::ZERO, Offset::new(30), 1 << 20, true).unwrap();
    files.close_unused();
    files.close_unused();
    assert_eq!(open_files(bench.root.path()), 1, "only the file of the slice is open");
    assert!(!held.to_bytes().unwrap().is_empty());
    drop((held, logs));
    let logs: Vec<_> = (0..50).map(|i| open(i, &OpenContext { same_boot: true, ..context.clone() })).collect();
    assert_eq!(open_files(bench.root.path()), 0, "logs that were opened but not used have no open files");
    assert!(logs.iter().all(|log| log.end_offset() == Offset::new(30)));
}

#[test]
fn an_unchanged_log_is_opened_and_closed_without_writes() {
    let (disk, clock) = (SimDisk::new(1), Arc::new(common::HandClock::default()));
    disk.create_dir(Path::new("/t-0")).unwrap();
    let open = |context| common::open(Arc::new(disk.clone()), clock.clone(), "/t-0".into(), small(), context);
    let mut log = open(OpenContext { fresh: true, ..OpenContext::default() });
    for _ in 0..50 {
        log.append(&[batch(3, 100).build()], EPOCH).unwrap();
    }
    log.close().unwrap();
    let before = disk.operations();
    let log = open(OpenContext { clean_shutdown: true, ..OpenContext::default() });
    log.close().unwrap();
    assert_eq!(disk.operations(), before);
}

#[test]
fn many_logs_are_closed_with_one_sync_and_survive_a_power_loss() {
    for logs in [3, 200] {
        let (disk, clock) = (SimDisk::new(logs), Arc::new(common::HandClock::default()));
        let open = |disk: &SimDisk, i: u64, context| {
            common::open(Arc::new(disk.clone()), clock.clone(), format!("/t-{i}").into(), small(), context)
        };
        let closed = (0..logs).map(|i| {
            disk.create_dir(Path::new(&format!("/t-{i}"))).unwrap();
            let mut log = open(&disk, i, OpenContext { fresh: true, ..OpenContext::default() });
            for _ in 0..20 {
                log.append(&[batch(3, 100).build()], EPOCH).unwrap();
            }
            log.close_without_sync(false).unwrap()
        });
        let closed: Vec<_> = closed.collect();
        disk.sync_dir(Path::new("/")).unwrap();
        let before = disk.operations();
        let ends = ClosedLog::sync_all(closed);
        assert!(ends.into_iter().all(|end| end.unwrap() == Offset::new(60)));
        assert_eq!(disk.operations() - before == 1, logs == 200);
        let disk = disk.restart(Crash::Power);
        for i in 0..logs {
            let log = open(&disk, i, OpenContext { clean_shutdown: true, ..OpenContext::default() });
            assert_eq!(offsets(&read_all(&log.reader())), (0..60).collect::<Vec<_>>());
        }
    }
}

#[test]
fn one_of_many_logs_keeps_its_producers_at_a_stop_although_the_snapshot_of_a_roll_has_failed() {
    let (disk, clock) = (SimDisk::new(1), Arc::new(common::HandClock::default()));
    disk.create_dir(Path::new("/t-0")).unwrap();
    let open = |context| common::open(Arc::new(disk.clone()), clock.clone(), "/t-0".into(), small(), context);
    let mut log = open(OpenContext { fresh: true, ..OpenContext::default() });
    disk.set_hook(|operation: &Operation<'_>| {
        let is_snapshot = operation.path.to_string_lossy().contains(".snapshot");
        if is_snapshot { Verdict::Fail(std::io::ErrorKind::StorageFull) } else { Verdict::Proceed }
    });
    let produced = || batch(1, 3000).producer(ProducerId::new(7), ProducerEpoch::new(0), 0).build();
    log.append(&[produced()], EPOCH).unwrap();
    assert!(log.append(&[batch(1, 3000).build()], EPOCH).unwrap().rolled);
    disk.clear_hook();
    log.advance_start(Offset::new(1)).unwrap();
    assert_eq!(retain(&mut log, clock.now(), Offset::new(2)).unwrap().segments, 1);
    log.close_without_sync(true).unwrap().sync().unwrap();

    let log = open(OpenContext { clean_shutdown: true, ..OpenContext::default() });
    assert!(matches!(log.check_producer(produced().header()), Ok(SequenceCheck::Duplicate { .. })));
}

#[test]
fn a_log_that_retention_has_emptied_keeps_its_producers_at_a_stop_although_the_snapshot_of_the_roll_has_failed() {
    for is_one_of_many in [false, true] {
        let (disk, clock) = (SimDisk::new(1), Arc::new(common::HandClock::default()));
        disk.create_dir(Path::new("/t-0")).unwrap();
        let open = |context| common::open(Arc::new(disk.clone()), clock.clone(), "/t-0".into(), small(), context);
        let mut log = open(OpenContext { fresh: true, ..OpenContext::default() });
        let produced = || batch(1, 100).producer(ProducerId::new(7), ProducerEpoch::new(0), 0).build();
        log.append(&[produced()], EPOCH).unwrap();
        disk.set_hook(|operation: &Operation<'_>| {
            let is_snapshot = operation.path.to_string_lossy().contains(".snapshot");
            if is_snapshot { Verdict::Fail(std::io::ErrorKind::StorageFull) } else { Verdict::Proceed }
        });
        log.advance_start(Offset::new(1)).unwrap();
        log.roll_if_deleted().unwrap();
        assert_eq!(retain(&mut log, clock.now(), Offset::new(1)).unwrap().segments, 1);
        disk.clear_hook();
        // The flush writes the leader epochs, so that only the producers are left to write at the stop.
        let upto = log.flush_task().unwrap().run().unwrap();
        log.flushed(upto);
        log.close_without_sync(is_one_of_many).unwrap().sync().unwrap();

        let log = open(OpenContext { clean_shutdown: true, ..OpenContext::default() });
        assert!(matches!(log.check_producer(produced().header()), Ok(SequenceCheck::Duplicate { .. })));
    }
}

#[test]
fn records_that_were_just_written_are_in_the_page_cache() {
    let bench = Bench::new();
    let mut log = bench.open(LogConfig::default(), OpenContext::default());
    for _ in 0..50 {
        log.append(&[batch(10, 5000).build()], EPOCH).unwrap();
    }
    let reader = log.reader();
    for from in [0, 490] {
        let slice = reader.read(Offset::new(from), Offset::new(500), 1 << 20, true).unwrap();
        assert!(slice.is_hot());
        slice.warm().unwrap();
        assert!(slice.file().unwrap().as_fd().is_some());
    }
}

#[test]
fn a_reader_that_must_not_block_fails_with_cold_until_the_data_is_in_the_page_cache() {
    let (disk, clock) = (SimDisk::new(1), Arc::new(common::HandClock::default()));
    disk.create_dir(Path::new("/t-0")).unwrap();
    let mut log = common::open(Arc::new(disk.clone()), clock, "/t-0".into(), small(), OpenContext::default());
    for _ in 0..200 {
        log.append(&[batch(5, 40).build()], EPOCH).unwrap();
    }
    let (reader, end) = (log.reader(), Offset::new(1000));
    let non_blocking = reader.without_waiting();
    // The positions of the newest batches are known without reading a file.
    disk.drop_cached(Path::new("/t-0"));
    assert!(!non_blocking.read(Offset::new(995), end, 1 << 20, true).unwrap().is_empty());
    for from in (0..600).step_by(7).map(Offset::new) {
        disk.drop_cached(Path::new("/t-0"));
        let waited = disk.waits();
        assert!(matches!(non_blocking.read(from, end, 1000, true), Err(ReadError::Cold)), "{from}");
        assert!(matches!(non_blocking.read_committed(from, end, 1000, true), Err(ReadError::Cold)), "{from}");
        assert_eq!(disk.waits(), waited, "{from}");
        let slice = reader.read(from, end, 1000, true).unwrap();
        assert!(disk.waits() > waited, "{from}");
        let again = non_blocking.read(from, end, 1000, true).unwrap();
        assert_eq!((again.position(), again.len()), (slice.position(), slice.len()), "{from}");
    }
}

fn append_and_snapshot(log: &mut Log, batches: &[Batch]) {
    log.append(batches, EPOCH).unwrap();
    if let Some(task) = log.snapshot_task() {
        task.run();
    }
}

#[test]
fn a_snapshot_is_written_by_its_task_and_a_late_task_writes_nothing() {
    for before in ["nothing", "truncation", "restart", "stop", "deletion"] {
        let (disk, dir) = (SimDisk::new(1), Path::new("/t-0"));
        disk.create_dir(dir).unwrap();
        let (clock, config) = (Arc::new(common::HandClock::default()), LogConfig::default());
        let mut log = common::open(Arc::new(disk.clone()), clock, dir.into(), config, OpenContext::default());
        let has_snapshot = || disk.list(dir).unwrap().iter().any(|name| name == "00000000000000004096.snapshot");
        let batches = vec![batch(1, 10).build(); 4096];
        log.append(&batches, EPOCH).unwrap();
        let task = log.snapshot_task().unwrap();
        log.append(&batches, EPOCH).unwrap();
        assert!(log.snapshot_task().is_none() && !has_snapshot());
        match before {
            "truncation" => log.truncate_to(Offset::new(10)).unwrap(),
            "restart" => log.restart_at(Offset::new(10)).unwrap(),
            "stop" => assert_eq!(log.close().unwrap(), Offset::new(8192)),
            "deletion" => {
                log.delete().unwrap().remove().unwrap();
                // A later topic has the same name.
                disk.create_dir(dir).unwrap();
            }
            _ => {}
        }
        let operations = disk.operations();
        task.run();
        assert_eq!(disk.operations() > operations, before == "nothing", "{before}");
        assert_eq!(has_snapshot(), matches!(before, "nothing" | "stop"), "{before}");
    }
}

#[test]
fn a_start_removes_the_indexes_of_a_segment_whose_removal_was_interrupted() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    while !log.append(&[batch(3, 100).build()], EPOCH).unwrap().rolled {}
    log.close().unwrap();
    let indexes = bench.names("index");
    for kind in ["index", "timeindex", "txnindex"] {
        std::fs::write(bench.dir().join(format!("{:020}.{kind}", 5000)), [1; 24]).unwrap();
    }
    bench.open(small(), OpenContext { clean_shutdown: true, ..OpenContext::default() });
    assert_eq!(bench.names("index"), indexes);
}

#[test]
fn a_start_removes_the_snapshots_of_a_log_that_has_lost_all_segments() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    log.append(&[batch(3, 100).build()], EPOCH).unwrap();
    log.close().unwrap();
    assert_eq!(bench.names(".snapshot").len(), 1);
    std::fs::remove_file(bench.dir().join(format!("{:020}.log", 0))).unwrap();
    bench.open(small(), OpenContext::default());
    assert_eq!(bench.names(".snapshot"), [""; 0]);
}

#[test]
fn the_task_of_a_snapshot_removes_the_old_ones() {
    let bench = Bench::new();
    let mut log = bench.open(LogConfig::default(), OpenContext::default());
    let batches = vec![batch(1, 10).build(); 4096];
    for written in 1..=6 {
        log.append(&batches, EPOCH).unwrap();
        let before = bench.names(".snapshot");
        let task = log.snapshot_task().unwrap();
        assert_eq!(bench.names(".snapshot"), before, "an unlink can block");
        task.run();
        assert_eq!(bench.names(".snapshot").len(), written.min(3));
    }
}

#[test]
fn many_producers_make_snapshots_rare_so_that_they_stay_a_small_part_of_the_writes() {
    let bench = Bench::new();
    let mut log = bench.open(LogConfig::default(), OpenContext::default());
    for id in 0..20_000 {
        let first = batch(1, 10).producer(ProducerId::new(id), ProducerEpoch::new(0), 0).build();
        append_and_snapshot(&mut log, &[first]);
    }
    let (before, next) = (bench.names(".snapshot"), [batch(1, 900).build()]);
    let mut append = |count| (0..count).for_each(|_| append_and_snapshot(&mut log, &next));
    // A snapshot has 0.9 MB.
    append(9_000);
    assert_eq!(bench.names(".snapshot"), before);
    append(9_000);
    assert_ne!(bench.names(".snapshot"), before);
}

#[test]
fn a_move_removes_its_copies_of_deleted_segments_before_appends_have_to_wait() {
    let bench = Bench::new();
    let mut log = bench.open(small(), OpenContext::default());
    for _ in 0..3 {
        log.append(&[batch(1, 3000).build()], EPOCH).unwrap();
    }
    let future = bench.root.path().join("future");
    std::fs::create_dir(&future).unwrap();
    let has_copy = |base: i64| future.join(format!("{base:020}.log")).exists();
    let mut copy = LogCopy::new(&log.reader(), future.clone());
    copy.advance(1 << 20).unwrap();
    assert_eq!([0, 1, 2].map(has_copy), [true; 3]);

    log.advance_start(Offset::new(1)).unwrap();
    assert_eq!(retain(&mut log, bench.clock.now(), Offset::new(3)).unwrap().segments, 1);
    assert_eq!(copy.advance(1 << 20).unwrap(), 0);
    assert_eq!([0, 1, 2].map(has_copy), [false, true, true]);

    log.relocate(copy, bench.root.path().join("moved"), || Ok(())).unwrap();
    assert_eq!(offsets(&read_all(&log.reader())), [1, 2]);
}
