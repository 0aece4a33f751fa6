//! Opens logs of Kafka before 0.11, whose segments contain messages of the formats v0 and v1.

use crate::common::{HandClock, batch, read_all};
use millrace_model::record::Records;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, BatchBuilder, LeaderEpoch, Offset, Timestamp, rewrite};
use millrace_storage::io::sim::{Crash, SimDisk};
use millrace_storage::io::{Disk, Open};
use millrace_storage::{Log, LogConfig, OpenContext, StorageError};
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const DIR: &str = "/t-0";
/// Message sets that Kafka 0.10.2 wrote, each with four messages at offsets from 1000 to 1005.
const V0_LZ4: &[u8] = include_bytes!("../../../base/model/tests/fixtures/kafka-0.10.2-v0-lz4.messages");
const V1_GZIP: &[u8] = include_bytes!("../../../base/model/tests/fixtures/kafka-0.10.2-v1-gzip.messages");
const V1_PLAIN: &[u8] = include_bytes!("../../../base/model/tests/fixtures/kafka-0.10.2-v1-none.messages");

/// Adds `by` to the offsets of a message set. In v1 only the outer offsets are absolute. The checksum does not cover them.
fn moved(set: &[u8], by: i64) -> Vec<u8> {
    let (mut moved, mut at) = (set.to_vec(), 0);
    while at < moved.len() {
        let offset = i64::from_be_bytes(moved[at..at + 8].try_into().unwrap()) + by;
        moved[at..at + 8].copy_from_slice(&offset.to_be_bytes());
        at += 12 + usize::try_from(i32::from_be_bytes(moved[at + 8..at + 12].try_into().unwrap())).unwrap();
    }
    moved
}

fn record_batch(offset: i64) -> Vec<u8> {
    let mut builder = BatchBuilder::new().base_offset(Offset::new(offset)).leader_epoch(LeaderEpoch::new(4));
    builder.append(Timestamp::new(1_700_000_000_000), None, Some(b"new"), HeaderSource::None).unwrap();
    builder.build().unwrap().bytes().to_vec()
}

fn put(disk: &SimDisk, name: &str, bytes: &[u8]) {
    let file = disk.open(&Path::new(DIR).join(name), Open::Create).unwrap();
    file.write_all_at(0, &mut [IoSlice::new(bytes)]).unwrap();
}

/// Creates a log of three segments: v0, then v1 followed by record batches (after an upgrade), then v1 again (after a
/// downgrade). The last one ends with `torn`.
fn old_log(seed: u64, torn: &[u8]) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.create_dir_all(Path::new(DIR)).unwrap();
    put(&disk, "00000000000000001000.log", V0_LZ4);
    let mixed = [moved(V1_GZIP, 1000), moved(V1_PLAIN, 1010), record_batch(2016), record_batch(2017)].concat();
    put(&disk, "00000000000000002000.log", &mixed);
    put(&disk, "00000000000000003000.log", &[moved(V1_PLAIN, 2000), moved(V1_GZIP, 2010), torn.to_vec()].concat());
    put(&disk, "leader-epoch-checkpoint", b"0\n1\n4 2016\n");
    disk.sync_volume(Path::new("/")).unwrap();
    disk
}

const OFFSETS: [i64; 22] = [
    1000, 1001, 1004, 1005, 2000, 2001, 2004, 2005, 2010, 2011, 2014, 2015, 2016, 2017, 3000, 3001, 3004, 3005, 3010,
    3011, 3014, 3015,
];

fn open(disk: &SimDisk, context: OpenContext) -> Result<Log, StorageError> {
    let clock = Arc::new(HandClock::default());
    Log::open(Arc::new(disk.clone()), clock, PathBuf::from(DIR), LogConfig::default(), context)
}

fn record_offsets(log: &Log) -> Vec<i64> {
    let mut offsets = Vec::new();
    for batch in Batch::all(read_all(&log.reader())) {
        let batch = batch.unwrap();
        batch.check_crc().unwrap();
        let records = rewrite::plain_records(&batch, 1 << 20).unwrap();
        for record in Records::new(&records, batch.header().records_count) {
            offsets.push(batch.header().base_offset.plus(record.unwrap().offset_delta().into()).get());
        }
    }
    offsets
}

/// The context after a clean shutdown of Kafka.
fn stopped() -> OpenContext {
    OpenContext {
        clean_shutdown: true,
        foreign: true,
        recovery_point: Some(Offset::new(3016)),
        ..OpenContext::default()
    }
}

#[test]
fn messages_of_old_formats_are_converted_once_and_appends_continue_after_them() {
    let disk = old_log(1, &[]);
    let mut log = open(&disk, stopped()).unwrap();
    assert_eq!(record_offsets(&log), OFFSETS);
    assert_eq!(log.append(&[batch(1, 10).build()], LeaderEpoch::new(5)).unwrap().base_offset, Offset::new(3016));
    log.close().unwrap();
    let before = disk.operations();
    let log = open(&disk, stopped()).unwrap();
    assert_eq!(disk.operations(), before, "there is nothing left to convert");
    assert_eq!(record_offsets(&log).len(), OFFSETS.len() + 1);
    assert_eq!(
        log.reader().epoch_end(LeaderEpoch::new(4), LeaderEpoch::NONE),
        (LeaderEpoch::new(4), Offset::new(3016))
    );
    let names = disk.list(Path::new(DIR)).unwrap();
    assert!(names.iter().all(|name| !name.ends_with(".cleaned") && !name.ends_with(".swap")), "{names:?}");
}

#[test]
fn a_crash_at_any_operation_of_the_conversion_loses_no_message() {
    let whole = old_log(0, &[]);
    let from = whole.operations();
    open(&whole, stopped()).unwrap();
    let steps = whole.operations() - from;
    assert!(steps > 30, "{steps} operations");
    for step in 0..steps {
        for crash in [Crash::Process, Crash::Power] {
            let disk = old_log(step, &[]);
            disk.crash_at(from + step);
            assert!(open(&disk, stopped()).is_err(), "step {step}");
            let disk = disk.restart(crash);
            let again = OpenContext { clean_shutdown: false, ..stopped() };
            let log = open(&disk, again).unwrap_or_else(|error| panic!("step {step}, {crash:?}: {error}"));
            assert_eq!(record_offsets(&log), OFFSETS, "step {step}, {crash:?}");
        }
    }
}

#[test]
fn a_conversion_that_fails_on_a_full_disk_keeps_the_old_files() {
    let disk = old_log(1, &[]);
    let before = disk.list(Path::new(DIR)).unwrap();
    disk.set_capacity(Some(disk.used() + 100));
    open(&disk, stopped()).unwrap_err();
    disk.set_capacity(None);
    // The next start has no recovery point, and `foreign` is not set any more.
    let log = open(&disk, OpenContext { same_boot: true, ..OpenContext::default() }).unwrap();
    assert_eq!(record_offsets(&log), OFFSETS);
    assert!(before.iter().all(|name| disk.stat(&Path::new(DIR).join(name)).is_ok()));
}

#[test]
fn a_torn_write_at_the_end_is_truncated_but_earlier_damage_is_an_error() {
    let killed = || OpenContext { clean_shutdown: false, ..stopped() };
    for torn in [&V1_PLAIN[..20], &V1_PLAIN[..5], &[0; 4096]] {
        assert_eq!(record_offsets(&open(&old_log(1, torn), killed()).unwrap()), OFFSETS);
    }
    let disk = old_log(1, &[]);
    let damaged = Path::new(DIR).join("00000000000000002000.log");
    disk.corrupt(&damaged, V1_GZIP.len() + 30, 1);
    let before = disk.read(&damaged, 1 << 20).unwrap();
    assert!(matches!(open(&disk, killed()), Err(StorageError::Corrupt { .. })));
    assert_eq!(disk.read(&damaged, 1 << 20).unwrap(), before);
}
