//! Damages each file of a log in each way, while it is open and while it is closed, and repairs it from an intact copy.
//!
//! Before the repair, a reader must get the right batches with the right aborted transactions, or an error. It must get all
//! batches whose bytes are untouched. After the repair, the log must equal its copy, also after another start.

use crate::common::{HandClock, Rng, batch, retain, seeds};
use millrace_model::control::Marker;
use millrace_model::{Batch, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp, builder::BatchBuilder};
use millrace_storage::clean::{CleanOptions, CleanerStep};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk};
use millrace_storage::{Cleanup, Log, LogConfig, LogReader, OpenContext, ReadError};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DIR: &str = "/data/t-0";
const NOW: Timestamp = Timestamp::new(1_700_000_000_000);
const END: Offset = Offset::new(i64::MAX);

fn config() -> LogConfig {
    LogConfig { segment_bytes: 1500, index_interval_bytes: 200, retention_ms: None, ..LogConfig::default() }
}

fn open(disk: &SimDisk, config: LogConfig, context: OpenContext) -> Log {
    disk.create_dir_all(Path::new(DIR)).unwrap();
    let context = OpenContext { is_replicated: true, ..context };
    Log::open(Arc::new(disk.clone()), Arc::<HandClock>::default(), DIR.into(), config, context).unwrap()
}

fn path(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

/// Appends plain batches and the transactions of two producers, under several leader epochs.
fn fill(log: &mut Log, rng: &mut Rng, steps: std::ops::Range<i32>) {
    for step in steps {
        let producer = ProducerId::new(1 + rng.below(2) as i64);
        let time = NOW.plus_ms(step.into());
        let next = match rng.below(5) {
            0 => {
                let producer_epoch = ProducerEpoch::new(0);
                let marker =
                    Marker { producer_id: producer, producer_epoch, committed: rng.one_in(2), coordinator_epoch: 0 };
                marker.batch(time).unwrap()
            }
            1 | 2 => {
                let mut builder = BatchBuilder::new().producer(producer, ProducerEpoch::new(0), step).transactional();
                builder
                    .append(time, None, Some(&[7; 40]), millrace_model::record::encode::HeaderSource::Pairs(&[]))
                    .unwrap();
                builder.build().unwrap()
            }
            _ => batch(1 + rng.below(3) as i32, 30).at(time.get(), 0).build(),
        };
        log.append(&[next], LeaderEpoch::new(2 + step / 17)).unwrap();
    }
}

/// The bytes of a batch, and whether a reader with `read_committed` is told to skip it.
type Seen = BTreeMap<i64, (Batch, Option<bool>)>;

/// Reads batch by batch, and continues after each error at the next offset.
fn read_all(reader: &LogReader) -> Seen {
    let mut seen = Seen::new();
    let mut next = reader.start_offset();
    while next < reader.end_offset() {
        let read = reader.read(next, END, 1, true).and_then(|slice| reader.load(slice));
        let Ok(slice) = read else {
            next = next.next();
            continue;
        };
        let batch = Batch::all(slice.to_bytes().unwrap()).next().unwrap().unwrap();
        let header = *batch.header();
        assert!(header.base_offset <= next, "a read at {next} has skipped to {}", header.base_offset);
        let is_aborted = reader.read_committed(next, END, 1, true).ok().map(|(_, aborted)| {
            let covers = |it: &millrace_storage::AbortedTransaction| {
                (it.first_offset..it.last_offset).contains(&header.base_offset)
            };
            aborted.iter().any(|it| it.producer_id == header.producer_id && covers(it))
        });
        seen.insert(header.base_offset.get(), (batch, is_aborted));
        next = header.next_offset();
    }
    seen
}

fn assert_nothing_wrong(seen: &Seen, expected: &Seen, what: &str) {
    for (offset, (batch, is_aborted)) in seen {
        let (right, right_aborted) = expected.get(offset).unwrap_or_else(|| panic!("a batch at {offset}, {what}"));
        assert_eq!(batch.bytes(), right.bytes(), "offset {offset}, {what}");
        assert!(is_aborted.is_none() || is_aborted == right_aborted, "the transaction at {offset}, {what}");
    }
}

/// Does what the scrubber and the repair do by themselves.
fn scrub(log: &mut Log) {
    let reader = log.reader();
    let mut from = Offset::ZERO;
    while let Some(mut examination) = reader.examine(from, log.config()) {
        examination.advance(u64::MAX).unwrap();
        let is_sound = examination.is_sound().unwrap();
        if !is_sound && examination.is_of_active() {
            log.close_active().unwrap();
            continue;
        }
        from = examination.offsets().end;
        if is_sound {
            examination.acquit();
        } else {
            let mended = examination.mend().unwrap();
            log.swap_mended(mended, NOW).unwrap();
        }
    }
    reader.derive_transactions().unwrap();
}

fn refill(log: &mut Log, batches: &Seen) {
    let reader = log.reader();
    let damage = reader.damage();
    for offsets in damage.holes.into_iter().chain(damage.outdated) {
        let mut refill = reader.refill(offsets.start, log.config()).unwrap();
        for (batch, _) in batches.values() {
            assert!(refill.push(batch).unwrap());
        }
        assert!(refill.missing().is_empty());
        log.swap_mended(refill.finish().unwrap(), NOW).unwrap();
    }
    reader.derive_transactions().unwrap();
}

/// Damages one file, or all files of one segment. Returns what it has done.
fn damage(disk: &SimDisk, older: &BTreeMap<PathBuf, Vec<u8>>, rng: &mut Rng) -> String {
    let files = disk.files();
    let is_log = |file: &&PathBuf| file.extension().is_some_and(|it| it == "log");
    let choice: Vec<_> = if rng.one_in(2) { files.iter().filter(is_log).collect() } else { files.iter().collect() };
    let file = choice[rng.below(choice.len() as u64) as usize];
    let mut bytes = disk.content(file).unwrap();
    let at = rng.below(bytes.len().max(1) as u64) as usize;
    let kind = rng.below(8);
    match kind {
        0 => disk.replace_behind(file, None),
        1 => files.iter().filter(|it| it.file_stem() == file.file_stem()).for_each(|it| disk.replace_behind(it, None)),
        _ => {
            match kind {
                2 => bytes.clear(),
                3 => bytes.truncate(at),
                4 => bytes.iter_mut().skip(at).take(1 + rng.below(400) as usize).for_each(|byte| *byte = 0),
                5 => bytes = older.get(file).cloned().unwrap_or_default(),
                // The first 16 bytes of a batch have no checksum.
                6 => bytes.get_mut(at % 16).into_iter().for_each(|byte| *byte ^= 1 << rng.below(8)),
                _ => bytes.get_mut(at).into_iter().for_each(|byte| *byte ^= 1 << rng.below(8)),
            }
            disk.replace_behind(file, Some(bytes));
        }
    }
    format!("damage {kind} at byte {at} of {}", file.display())
}

/// Returns the offsets of the batches that are still on the disk as they were written.
fn untouched(disk: &SimDisk, expected: &Seen) -> BTreeSet<i64> {
    let logs = disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == "log"));
    let all: Vec<u8> = logs.flat_map(|file| disk.content(&file).unwrap()).collect();
    let is_there = |batch: &Batch| all.windows(batch.bytes().len()).any(|bytes| bytes == batch.bytes());
    expected.iter().filter(|(_, (batch, _))| is_there(batch)).map(|(offset, _)| *offset).collect()
}

fn run(seed: u64) {
    let mut rng = Rng(seed);
    let mut disk = SimDisk::new(seed);
    let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
    fill(&mut log, &mut rng, 0..40);
    let older = disk.files().into_iter().map(|file| (file.clone(), disk.content(&file).unwrap())).collect();
    fill(&mut log, &mut rng, 40..70);
    let expected = read_all(&log.reader());
    let end = log.end_offset();
    let epochs =
        |log: &Log| Vec::from_iter((1..=end.get()).map(|offset| log.reader().epoch_before(Offset::new(offset))));
    let expected_epochs = epochs(&log);
    let first_open = log.first_open_transaction();

    let stop = rng.below(3);
    // The checkpoints of a killed node are older than its log.
    let checkpointed = if stop == 1 { end.plus(-(rng.below(4) as i64)) } else { end };
    let context = OpenContext { same_boot: true, high_watermark: Some(checkpointed), ..OpenContext::default() };
    let closed = OpenContext { clean_shutdown: true, recovery_point: Some(end), ..context.clone() };
    let running = match stop {
        0 => Some(log),
        1 => None,
        _ => log.close().map(|_| None).unwrap(),
    };
    let what = format!("{}, stop {stop}", damage(&disk, &older, &mut rng));
    let intact = untouched(&disk, &expected);
    let mut log = running.unwrap_or_else(|| {
        disk = disk.restart(Crash::Process);
        open(&disk, config(), if stop == 1 { context.clone() } else { closed })
    });
    assert_nothing_wrong(&read_all(&log.reader()), &expected, &what);
    if log.end_offset() < end {
        // Nothing on the disk knows the end any more, so a follower copies the rest.
        assert!(log.has_lost_end(), "{what}");
        let rest: Vec<_> = expected.range(log.end_offset().get()..).map(|(_, (batch, _))| batch.clone()).collect();
        log.append_replicated(&rest).unwrap();
    }

    scrub(&mut log);
    let seen = read_all(&log.reader());
    assert_nothing_wrong(&seen, &expected, &what);
    // If the leader epochs of two batches contradict each other, both can be given up.
    let given_up: Vec<_> = intact.iter().filter(|offset| !seen.contains_key(offset)).collect();
    assert!(given_up.len() <= 1 || !log.reader().damage().outdated.is_empty(), "{given_up:?} are intact, {what}");

    refill(&mut log, &expected);
    for start in 0..2 {
        assert!(log.reader().damage().is_empty(), "{:?} after {start} starts, {what}", log.reader().damage());
        let seen = read_all(&log.reader());
        assert_nothing_wrong(&seen, &expected, &what);
        assert!(
            seen.len() == expected.len() && seen.values().all(|(_, it)| it.is_some()),
            "after {start} starts, {what}"
        );
        assert_eq!((epochs(&log), log.first_open_transaction()), (expected_epochs.clone(), first_open), "{what}");
        drop(log);
        disk = disk.restart(Crash::Process);
        log = open(&disk, config(), context.clone());
    }
}

#[test]
fn any_damage_of_one_file_or_segment_is_noticed_and_repaired() {
    seeds(crate::extent::variable("MILLRACE_SEEDS", 400, 5000), run);
}

#[test]
fn an_intact_log_is_sound_and_has_nothing_rebuilt() {
    seeds(20, |seed| {
        let mut rng = Rng(seed);
        let mut disk = SimDisk::new(seed);
        let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
        for round in 0..4 {
            fill(&mut log, &mut rng, round * 30..round * 30 + 30);
            log.truncate_to(log.end_offset().plus(-(rng.below(25) as i64))).unwrap();
            if rng.one_in(2) {
                drop(log);
                disk = disk.restart(Crash::Process);
                log = open(&disk, config(), OpenContext { same_boot: true, ..OpenContext::default() });
            }
            let files = disk.files();
            scrub(&mut log);
            assert_eq!((log.reader().take_rebuilt(), disk.files()), (Vec::new(), files));
            assert!(!log.has_lost_end());
        }
    });
}

#[test]
fn a_crash_at_any_step_of_a_repair_loses_no_intact_batch() {
    for (step, crash) in (0..).flat_map(|step| [(step, Crash::Process), (step, Crash::Power)]) {
        let disk = SimDisk::new(step);
        let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
        fill(&mut log, &mut Rng(1), 0..30);
        let expected = read_all(&log.reader());
        let end = log.close().unwrap();
        disk.sync_volume(Path::new("/")).unwrap();
        disk.corrupt(&path("00000000000000000000.log"), 600, 1);
        let intact = untouched(&disk, &expected);

        let context = OpenContext { recovery_point: Some(end), high_watermark: Some(end), ..OpenContext::default() };
        let mut log = open(&disk, config(), OpenContext { clean_shutdown: true, ..context.clone() });
        disk.crash_at(disk.operations() + step);
        let mut examination = log.reader().examine(Offset::ZERO, log.config()).unwrap();
        let repair = || {
            examination.advance(u64::MAX)?;
            log.swap_mended(examination.mend()?, NOW)?;
            let mut refill = log.reader().refill(log.reader().damage().holes[0].start, log.config()).unwrap();
            expected.values().try_for_each(|(batch, _)| refill.push(batch).map(drop))?;
            log.swap_mended(refill.finish()?, NOW)?;
            log.reader().derive_transactions()
        };
        if repair().is_ok() && !disk.is_crashed() {
            return assert!(step > 40, "the repair has only {step} steps");
        }
        let what = format!("{crash:?} at step {step}");
        let mut log =
            open(&disk.restart(crash), config(), OpenContext { same_boot: crash == Crash::Process, ..context });
        scrub(&mut log);
        let seen = read_all(&log.reader());
        assert_nothing_wrong(&seen, &expected, &what);
        assert!(intact.iter().all(|offset| seen.contains_key(offset)), "{what}");
        refill(&mut log, &expected);
        assert_eq!(read_all(&log.reader()).len(), expected.len(), "{what}");
    }
}

#[test]
fn segments_that_retention_has_deleted_are_no_hole_but_a_missing_first_one_is() {
    let disk = SimDisk::new(1);
    let config = LogConfig { retention_bytes: Some(4000), ..config() };
    let mut log = open(&disk, config.clone(), OpenContext { fresh: true, ..OpenContext::default() });
    fill(&mut log, &mut Rng(1), 0..90);
    let start = retain(&mut log, NOW, END).unwrap().log_start;
    assert!(start > Offset::ZERO);
    let killed = OpenContext { same_boot: true, log_start: Some(Offset::ZERO), ..OpenContext::default() };
    let disk = disk.restart(Crash::Process);
    assert!(open(&disk, config.clone(), killed.clone()).reader().damage().is_empty());

    let first = format!("{:020}", start.get());
    disk.files()
        .iter()
        .filter(|it| it.file_stem().unwrap() == first.as_str())
        .for_each(|it| disk.replace_behind(it, None));
    let reader = open(&disk, config, killed).reader();
    let Err(ReadError::Damaged { offsets, is_lost: false }) = reader.read(start, END, 1, true) else {
        panic!("no error")
    };
    assert!(offsets.start == start && reader.read(offsets.end, END, 1, true).is_ok());
}

/// Returns a closed log with several segments, its batches, and the context of its next start.
fn closed_log(config: LogConfig) -> (SimDisk, Seen, OpenContext) {
    let disk = SimDisk::new(1);
    let mut log = open(&disk, config, OpenContext { fresh: true, ..OpenContext::default() });
    fill(&mut log, &mut Rng(1), 0..300);
    let expected = read_all(&log.reader());
    log.close().unwrap();
    let start = Some(Offset::ZERO);
    (disk, expected, OpenContext { clean_shutdown: true, log_start: start, cleaned_upto: start, ..<_>::default() })
}

fn files_with(disk: &SimDisk, extension: &str) -> Vec<PathBuf> {
    disk.files().into_iter().filter(|file| file.extension().is_some_and(|it| it == extension)).collect()
}

/// Leaves the files that Kafka writes.
fn remove_summaries(disk: &SimDisk) {
    files_with(disk, "summary").iter().for_each(|file| disk.replace_behind(file, None));
}

#[test]
fn a_segment_that_is_put_back_fills_the_holes_that_were_split_from_it() {
    for places in [&[70][..], &[700], &[400, 1100]] {
        let (disk, expected, context) = closed_log(config());
        let second = files_with(&disk, "log").remove(1);
        let original = disk.content(&second).unwrap();
        places.iter().for_each(|place| disk.corrupt(&second, *place, 4));
        let mut log = open(&disk, config(), context.clone());
        scrub(&mut log);
        assert_eq!(log.reader().damage().holes.len(), places.len());
        log.close().unwrap();

        disk.replace_behind(&second, Some(original));
        let log = open(&disk, config(), context);
        assert!(log.reader().damage().is_empty(), "{places:?}: {:?}", log.reader().damage());
        let seen = read_all(&log.reader());
        assert_nothing_wrong(&seen, &expected, "after the file was put back");
        assert_eq!((seen.len(), files_with(&disk, "damaged")), (expected.len(), Vec::new()));
    }
}

#[test]
fn no_missing_segment_without_a_summary_is_skipped() {
    for (place, compact) in [(0, false), (1, false), (1, true)] {
        let config = LogConfig { cleanup: Cleanup { delete: true, compact }, ..config() };
        let (disk, expected, context) = closed_log(config.clone());
        remove_summaries(&disk);
        disk.replace_behind(&files_with(&disk, "log")[place], None);
        let mut log = open(&disk, config, context);
        assert_nothing_wrong(&read_all(&log.reader()), &expected, "before the repair");
        scrub(&mut log);
        refill(&mut log, &expected);
        assert_eq!(read_all(&log.reader()).len(), expected.len(), "segment {place}");
    }
}

#[test]
fn a_cut_transaction_index_without_a_summary_is_rebuilt() {
    let (disk, expected, context) = closed_log(config());
    remove_summaries(&disk);
    let is_long = |file: &PathBuf| disk.content(file).unwrap().len() > 34;
    let index = files_with(&disk, "txnindex").into_iter().find(is_long).unwrap();
    disk.replace_behind(&index, Some(disk.content(&index).unwrap()[..34].to_vec()));
    let mut log = open(&disk, config(), context);
    scrub(&mut log);
    assert_nothing_wrong(&read_all(&log.reader()), &expected, "after the check");
}

#[test]
fn retention_does_not_follow_a_changed_time_index_without_a_summary() {
    let config = LogConfig { retention_ms: Some(60_000), ..config() };
    let (disk, _, context) = closed_log(config.clone());
    remove_summaries(&disk);
    let index = files_with(&disk, "timeindex").remove(0);
    let mut bytes = disk.content(&index).unwrap();
    let last = bytes.len() - 12;
    bytes[last + 2] = 0;
    disk.replace_behind(&index, Some(bytes));
    assert_eq!(retain(&mut open(&disk, config, context), NOW, END).unwrap().segments, 0);
}

#[test]
fn a_segment_from_before_a_compaction_is_outdated_and_is_not_cleaned_again() {
    let disk = SimDisk::new(1);
    let config = LogConfig { cleanup: Cleanup { delete: false, compact: true }, ..config() };
    let mut log = open(&disk, config.clone(), OpenContext { fresh: true, ..OpenContext::default() });
    let keyed = || {
        let mut builder = BatchBuilder::new();
        builder
            .append(NOW, Some(b"key"), Some(&[1; 200]), millrace_model::record::encode::HeaderSource::Pairs(&[]))
            .unwrap();
        builder.build().unwrap()
    };
    for _ in 0..7 {
        log.append(&[keyed()], LeaderEpoch::new(1)).unwrap();
    }
    let first = path("00000000000000000000.log");
    let before = disk.content(&first).unwrap();
    let clean = |log: &mut Log| {
        let cleanable = log.reader().cleanable(&config, None, log.end_offset(), NOW).unwrap();
        let mut round = log.clean(CleanOptions { table_bytes: 4096, ..CleanOptions::default() }, &cleanable, NOW);
        loop {
            match round.step(1 << 20)? {
                CleanerStep::More => {}
                CleanerStep::Swap(cleaned) => assert!(log.swap_in(cleaned, NOW)?),
                CleanerStep::Done(_) => return Ok::<(), millrace_storage::StorageError>(()),
            }
        }
    };
    clean(&mut log).unwrap();
    let cleaned = disk.content(&first).unwrap();
    assert!(cleaned.len() < before.len());

    // The cleaner would give a batch with a changed offset a summary that fits.
    disk.corrupt(&first, 7, 4);
    assert!(clean(&mut log).is_err() && log.reader().damage().suspects == [Offset::ZERO]);
    log.close().unwrap();

    disk.replace_behind(&first, Some(before));
    let log = open(&disk, config.clone(), OpenContext { clean_shutdown: true, ..OpenContext::default() });
    assert_eq!(log.reader().damage().outdated, [Offset::ZERO..log.reader().active_base()]);
}

#[test]
fn a_changed_offset_that_fits_into_a_gap_is_never_served_and_the_other_batches_stay() {
    let bases = [2, 8, 11, 14, 24, 36, 39, 52];
    let first = path("00000000000000000000.log");
    for (number, bit) in (0..bases.len()).flat_map(|number| (0..4).map(move |bit| (number, bit))) {
        let disk = SimDisk::new(1);
        let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
        let placed = |base: i64| {
            let mut bytes = batch(3, 10).build().bytes().to_vec();
            bytes[..8].copy_from_slice(&base.to_be_bytes());
            bytes[12..16].fill(0);
            Batch::split_from(&mut bytes.into()).unwrap()
        };
        log.append(&[batch(1, 10).build()], LeaderEpoch::new(0)).unwrap();
        let start = disk.content(&first).unwrap().len();
        let batches = bases.map(placed);
        log.append_replicated(&batches).unwrap();
        log.close_active().unwrap();
        let reader = log.reader();
        let read = |from: i64, bytes| {
            let slice = reader.read(Offset::new(from), END, bytes, true).and_then(|slice| reader.load(slice)).ok()?;
            slice.to_bytes().ok()
        };
        let requests = Vec::from_iter((0..55).flat_map(|from| [(from, 1), (from, 1 << 20)]));
        let expected = Vec::from_iter(requests.iter().map(|(from, bytes)| read(*from, *bytes).unwrap()));

        let mut content = disk.content(&first).unwrap();
        content[start + number * batches[0].bytes().len() + 7] ^= 1 << bit;
        disk.replace_behind(&first, Some(content));
        for is_scrubbed in [false, true] {
            for ((from, bytes), right) in requests.iter().zip(&expected) {
                let is_right = read(*from, *bytes).is_none_or(|found| !found.is_empty() && right.starts_with(&found));
                assert!(is_right, "bit {bit} of batch {number}, {bytes} bytes from {from}, scrubbed: {is_scrubbed}");
            }
            scrub(&mut log);
        }
        let missing = Vec::from_iter(bases.into_iter().filter(|base| read(*base, 1).is_none()));
        // If the changed batch overlaps its neighbour, either can be the wrong one.
        assert!(missing.contains(&bases[number]) && missing.len() <= 2, "bit {bit} of batch {number}: {missing:?}");
    }
}

#[test]
fn a_segment_that_is_rewritten_without_a_hole_counts_as_rebuilt() {
    let (disk, expected, context) = closed_log(config());
    let first = path("00000000000000000000.log");
    disk.replace_behind(&first, Some([disk.content(&first).unwrap(), vec![0; 100]].concat()));
    let mut log = open(&disk, config(), context);
    scrub(&mut log);
    assert!(log.reader().take_rebuilt().contains(&"00000000000000000000.log".to_owned()));
    assert_eq!(read_all(&log.reader()).len(), expected.len());
}

#[test]
fn a_refill_leaves_out_a_batch_of_a_leader_epoch_that_the_log_never_had() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
    let mut other = open(&SimDisk::new(2), config(), OpenContext { fresh: true, ..OpenContext::default() });
    for (own, others) in [(1, 1), (1, 2), (3, 3)] {
        log.append(&[batch(3, 10).build()], LeaderEpoch::new(own)).unwrap();
        other.append(&[batch(3, 10).build()], LeaderEpoch::new(others)).unwrap();
    }
    log.close_active().unwrap();
    disk.replace_behind(&path("00000000000000000000.log"), None);
    scrub(&mut log);
    refill(&mut log, &read_all(&other.reader()));
    let headers = read_all(&log.reader()).into_values().map(|(batch, _)| *batch.header());
    let found = Vec::from_iter(headers.map(|header| (header.leader_epoch.get(), header.records_count)));
    assert_eq!(found, [(1, 3), (1, 0), (3, 3)]);
}

#[test]
fn after_a_power_loss_the_segments_after_an_unwritten_sector_stay_if_that_was_committed() {
    for is_committed in [true, false] {
        let (disk, expected, _) = closed_log(config());
        let first = path("00000000000000000000.log");
        let mut bytes = disk.content(&first).unwrap();
        bytes[512..1024].fill(0);
        disk.replace_behind(&first, Some(bytes));
        let end = expected.values().last().map(|(batch, _)| batch.header().next_offset());
        let high_watermark = end.filter(|_| is_committed);
        let log = open(&disk, config(), OpenContext { high_watermark, ..OpenContext::default() });
        assert_eq!(Some(log.end_offset()) == end, is_committed);
        assert_eq!(read_all(&log.reader()).keys().last() == expected.keys().last(), is_committed);
    }
}

#[test]
fn an_only_replica_keeps_the_intact_batches_after_a_damaged_one_that_no_checkpoint_covers() {
    // The length, the magic byte, the checksum and a record are changed, or the header is zeros.
    let harms: [fn(&mut [u8]); 5] = [
        |batch| batch[9] ^= 64,
        |batch| batch[16] ^= 8,
        |batch| batch[18] ^= 1,
        |batch| batch[70] ^= 1,
        |batch| batch[..61].fill(0),
    ];
    let count = 30;
    for (same_boot, harm) in
        [false, true].into_iter().flat_map(|same_boot| (0..harms.len()).map(move |harm| (same_boot, harm)))
    {
        for victim in 0..count - 1 {
            let what = format!("harm {harm} of batch {victim}, same boot: {same_boot}");
            let open = |disk: &SimDisk, context| {
                disk.create_dir_all(Path::new(DIR)).unwrap();
                Log::open(Arc::new(disk.clone()), Arc::<HandClock>::default(), DIR.into(), config(), context).unwrap()
            };
            let disk = SimDisk::new(1);
            let mut log = open(&disk, OpenContext { fresh: true, ..OpenContext::default() });
            let one = batch(1, 30).at(NOW.get(), 0).build();
            for _ in 0..count {
                log.append(std::slice::from_ref(&one), LeaderEpoch::new(1)).unwrap();
            }
            drop(log);
            let disk = disk.restart(Crash::Process);
            let per_segment = 1500 / one.bytes().len();
            let file = path(&format!("{:020}.log", victim - victim % per_segment));
            let mut bytes = disk.content(&file).unwrap();
            let position = victim % per_segment * one.bytes().len();
            harms[harm](&mut bytes[position..]);
            // Zeros up to the end of a sector are what a power loss leaves.
            if !same_boot && harm == 4 && position % 512 + 61 >= 512 {
                continue;
            }
            disk.replace_behind(&file, Some(bytes));

            let mut log = open(&disk, OpenContext { same_boot, recovery_point: Some(Offset::ZERO), ..<_>::default() });
            scrub(&mut log);
            let intact = Vec::from_iter((0..count).filter(|offset| *offset != victim).map(|offset| offset as i64));
            assert_eq!(Vec::from_iter(read_all(&log.reader()).into_keys()), intact, "{what}");
        }
    }
}

#[test]
fn a_leader_denies_no_epoch_that_a_hole_can_hide() {
    let mut log = open(&SimDisk::new(1), config(), OpenContext { fresh: true, ..OpenContext::default() });
    let append = |log: &mut Log, epoch| log.append(&[batch(3, 10).build()], LeaderEpoch::new(epoch)).map(drop).unwrap();
    append(&mut log, 1);
    append(&mut log, 3);
    log.append_hole(Offset::new(10)).unwrap();
    append(&mut log, 6);
    let end_of = |epoch| {
        let (epoch, end) = log.reader().epoch_end_despite_damage(LeaderEpoch::new(epoch), LeaderEpoch::new(8));
        (epoch.get(), end.get())
    };
    assert_eq!([2, 5, 7, 9].map(end_of), [(1, 3), (5, 10), (6, 13), (-1, -1)]);
}

#[test]
fn a_truncation_into_a_hole_keeps_the_rest_of_it() {
    let disk = SimDisk::new(1);
    let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
    log.append(&[batch(3, 10).build()], LeaderEpoch::new(1)).unwrap();
    log.append_hole(Offset::new(10)).unwrap();
    log.append(&[batch(3, 10).build()], LeaderEpoch::new(1)).unwrap();
    log.truncate_to(Offset::new(7)).unwrap();
    drop(log);
    let log = open(&disk.restart(Crash::Process), config(), OpenContext { same_boot: true, ..OpenContext::default() });
    assert_eq!((log.end_offset(), log.reader().damage().holes), (Offset::new(7), vec![Offset::new(3)..Offset::new(7)]));
}

#[test]
fn after_a_power_loss_a_raised_offset_of_the_last_batch_is_not_taken_for_a_gap() {
    let (first, summary) = (path("00000000000000000000.log"), path("00000000000000000000.summary"));
    for synced in [3, 6] {
        let disk = SimDisk::new(1);
        let mut log = open(&disk, config(), OpenContext { fresh: true, ..OpenContext::default() });
        log.append(&[batch(3, 10).build()], LeaderEpoch::new(1)).unwrap();
        let (last, older_summary) = (disk.content(&first).unwrap().len(), disk.content(&summary));
        log.append(&[batch(3, 10).build()], LeaderEpoch::new(1)).unwrap();
        drop(log);
        let disk = disk.restart(Crash::Process);
        disk.corrupt(&first, last + 7, 16);
        if synced == 3 {
            disk.replace_behind(&summary, older_summary);
        }
        let log = open(&disk, config(), OpenContext { recovery_point: Some(Offset::new(synced)), ..<_>::default() });
        assert_eq!((log.end_offset(), log.has_lost_end()), (Offset::new(3), synced == 6), "synced up to {synced}");
    }
}

#[test]
fn only_the_holes_that_the_state_was_read_from_hide_it() {
    let (disk, _, context) = closed_log(config());
    disk.replace_behind(&path("00000000000000000000.log"), None);
    let mut log = open(&disk, config(), context);
    log.append_hole(log.end_offset().plus(5)).unwrap();
    let reader = log.reader();
    assert_eq!(Vec::from_iter(reader.damage().holes.iter().map(|hole| reader.hides_state(hole))), [false, true]);
}
