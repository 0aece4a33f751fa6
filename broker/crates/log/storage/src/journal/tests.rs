use super::*;
use crate::data_dir::DataDir;
use crate::io::sim::{Crash, SimDisk, Verdict};
use crate::{Log, LogConfig};
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{LeaderEpoch, Offset, PartitionId, SystemClock, Timestamp, TopicId};

const LOGS: usize = 3;

/// A data directory whose logs flush together.
struct Node {
    dir: DataDir,
    disk: SimDisk,
    logs: Vec<Log>,
}

impl Node {
    fn open(disk: &SimDisk) -> Result<Self, StorageError> {
        let dir = DataDir::open(Arc::new(disk.clone()), "/data".into())?;
        let mut node = Self { dir, disk: disk.clone(), logs: Vec::new() };
        for index in 0..LOGS {
            let log = node.open_log(index)?;
            node.logs.push(log);
        }
        Ok(node)
    }

    fn open_log(&self, index: usize) -> Result<Log, StorageError> {
        let id = TopicId::new(uuid::Uuid::from_u128(7));
        let (path, context) = self.dir.create_partition("t", PartitionId::new(index as i32), id)?;
        Log::open(Arc::new(self.disk.clone()), Arc::<SystemClock>::default(), path, LogConfig::default(), context)
    }

    /// Appends a record to each log, and flushes them. Returns the number of flushes that the journal has taken.
    fn write(&mut self, value: &str) -> Result<usize, StorageError> {
        let mut tasks = Vec::new();
        for log in &mut self.logs {
            let mut builder = BatchBuilder::new();
            builder.append(Timestamp::new(1), None, Some(value.as_bytes()), HeaderSource::Pairs(&[])).unwrap();
            log.append(&[builder.build().unwrap()], LeaderEpoch::new(0))?;
            tasks.extend(log.flush_task());
        }
        self.dir.journal().store(&mut tasks);
        let journaled = tasks.iter().filter(|task| task.is_journaled()).count();
        for (log, task) in self.logs.iter_mut().zip(tasks) {
            log.flushed(task.run()?);
        }
        Ok(journaled)
    }
}

fn segment(index: usize) -> PathBuf {
    format!("/data/t-{index}/00000000000000000000.log").into()
}

fn journal_files(disk: &SimDisk) -> Vec<PathBuf> {
    files(disk, Path::new("/data")).unwrap()
}

fn is_anywhere(disk: &SimDisk, text: &str) -> bool {
    let mut is_found = false;
    disk.read_all(|_, content| is_found |= content.windows(text.len()).any(|window| window == text.as_bytes()));
    is_found
}

/// Returns a node whose logs each have a synced record, and `value` only in the journal.
fn node_with(seed: u64, value: &str) -> Node {
    let mut node = Node::open(&SimDisk::new(seed)).unwrap();
    assert_eq!(node.write("first").unwrap(), 0, "the names of the files must be synced, too");
    assert_eq!(node.write(value).unwrap(), LOGS);
    node
}

#[test]
fn a_power_loss_takes_nothing_that_only_the_journal_has_synced() {
    for seed in 0..20 {
        let node = node_with(seed, "second");
        let written = node.disk.content(&segment(0));
        assert_ne!(node.disk.synced(&segment(0)), written);

        let disk = node.disk.restart(Crash::Power);
        let node = Node::open(&disk).unwrap();
        assert_eq!(disk.synced(&segment(0)), written, "seed {seed}");
        assert!(node.logs.iter().all(|log| log.end_offset() == Offset::new(2)), "seed {seed}");
        assert!(journal_files(&disk).is_empty());
    }
}

#[test]
fn a_large_flush_syncs_its_own_file() {
    let mut node = node_with(0, "second");
    assert_eq!(node.write(&"x".repeat(MAX_ENTRY_BYTES as usize)).unwrap(), 0);
    assert_eq!(node.write("small").unwrap(), LOGS);
}

#[test]
fn no_entry_reaches_the_file_that_has_replaced_its_own() {
    type Replace = fn(&mut Node);
    let truncate: Replace = |node| node.logs[0].truncate_to(Offset::new(1)).unwrap();
    let restart: Replace = |node| node.logs[0].restart_at(Offset::ZERO).unwrap();
    let delete: Replace = |node| {
        node.logs.remove(0).delete().unwrap().remove().unwrap();
        node.logs.insert(0, node.open_log(0).unwrap());
    };
    for replace in [truncate, restart, delete] {
        let mut node = node_with(0, "outdated");
        replace(&mut node);
        assert!(journal_files(&node.disk).is_empty());
        for value in ["first", "another value"] {
            node.write(value).unwrap();
        }
        let written = node.disk.content(&segment(0));

        let disk = node.disk.restart(Crash::Power);
        Node::open(&disk).unwrap();
        assert_eq!(disk.content(&segment(0)), written);
    }
}

#[test]
fn the_records_of_deleted_logs_are_in_no_file() {
    let mut node = node_with(0, "secret");
    for log in node.logs.drain(..) {
        log.delete().unwrap().remove().unwrap();
    }
    assert!(!is_anywhere(&node.disk, "secret"));
}

#[test]
fn a_full_disk_does_not_keep_the_journal_from_being_emptied() {
    let mut node = node_with(0, "second");
    node.disk.set_hook(|operation| match operation.what {
        "write" => Verdict::Fail(io::ErrorKind::StorageFull),
        _ => Verdict::Proceed,
    });
    node.logs.remove(0).delete().unwrap().remove().unwrap();
    assert_eq!(node.disk.synced(&segment(1)), node.disk.content(&segment(1)));
}

#[test]
fn the_logs_sync_their_own_files_while_the_journal_fails() {
    let mut node = node_with(0, "second");
    node.disk.fail_at(node.disk.operations() + LOGS as u64, io::ErrorKind::Other);
    for value in ["third", "fourth"] {
        assert_eq!(node.write(value).unwrap(), 0);
        assert_eq!(node.disk.synced(&segment(0)), node.disk.content(&segment(0)));
    }
    assert!(node.dir.journal().take_due());
    node.dir.journal().empty().unwrap();
    assert_eq!(node.write("fifth").unwrap(), LOGS);
}

#[test]
fn a_failed_sync_of_a_log_leaves_its_records_in_the_journal() {
    let node = node_with(0, "second");
    node.disk.set_hook(|operation| match operation.what {
        "sync" => Verdict::Fail(io::ErrorKind::Other),
        _ => Verdict::Proceed,
    });
    assert!(node.dir.journal().empty().is_err());
    assert!(node.logs[LOGS - 1].reader().is_failed());

    node.disk.clear_hook();
    node.dir.journal().empty().unwrap();
    for index in 0..LOGS {
        assert_eq!(node.disk.synced(&segment(index)), node.disk.content(&segment(index)));
    }
}

/// Writes, empties and rolls, and counts the records of each log that were acknowledged.
fn work(disk: &SimDisk, acknowledged: &mut i64) -> Result<(), StorageError> {
    let mut node = Node::open(disk)?;
    for step in 0..12 {
        node.write(&step.to_string().repeat(100 * step))?;
        *acknowledged += 1;
        match step {
            3 | 9 => node.dir.journal().empty()?,
            6 => node.logs[1].roll_unless_empty()?,
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn a_crash_or_a_failure_at_any_operation_loses_no_acknowledged_record() {
    let undisturbed = SimDisk::new(0);
    work(&undisturbed, &mut 0).unwrap();
    for number in 0..undisturbed.operations() {
        for (seed, first_crash) in [(0, Crash::Power), (1, Crash::Process), (2, Crash::Power), (3, Crash::Process)] {
            let disk = SimDisk::new(4 * number + seed);
            if seed < 2 {
                disk.crash_at(number)
            } else {
                disk.fail_at(number, io::ErrorKind::Other)
            }
            let mut acknowledged = 0;
            drop(work(&disk, &mut acknowledged));

            // The power fails again during the recovery.
            let disk = disk.restart(first_crash);
            disk.crash_at(disk.operations() + number % 11);
            drop(Node::open(&disk));
            let node = Node::open(&disk.restart(Crash::Power)).unwrap();
            for log in &node.logs {
                assert!(log.end_offset().get() >= acknowledged, "operation {number}, seed {seed}");
                assert!(log.reader().damage().holes.is_empty(), "operation {number}, seed {seed}");
            }
        }
    }
}

#[test]
fn the_entries_of_a_file_end_at_the_first_damaged_one() {
    let entries = [0, 3, 9].map(|position| Entry { name: "t-0/0.log", position, bytes: b"abc" });
    let mut content = Vec::new();
    entries.iter().for_each(|entry| entry.encode(&mut content));
    let entry_len = content.len() / entries.len();
    content.extend([0; 100]);
    let expected = [Run { position: 0, bytes: b"abcabc".to_vec() }, Run { position: 9, bytes: b"abc".to_vec() }];
    assert_eq!(entry::runs(entry::decode(&content))["t-0/0.log"], expected);

    for position in 0..entries.len() * entry_len {
        let mut damaged = content.clone();
        damaged[position] ^= 1;
        assert_eq!(Vec::from_iter(entry::decode(&damaged)), entries[..position / entry_len]);
    }
}
