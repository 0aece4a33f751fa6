//! Damages each file of a data directory in each way, and fails its syncs.

use super::*;
use crate::io::sim::{Crash, SimDisk, Verdict};
use millrace_model::TopicPartition;

const P0: PartitionId = PartitionId::new(0);
const CHECKPOINTS: [Checkpoint; 4] =
    [Checkpoint::RecoveryPoint, Checkpoint::LogStart, Checkpoint::HighWatermark, Checkpoint::Cleaned];

fn id(number: u128) -> TopicId {
    TopicId::new(uuid::Uuid::from_u128(number))
}

fn open(disk: &SimDisk) -> DataDirs {
    DataDirs::open(Arc::new(disk.clone()), "/data".into(), &["/more".into()]).unwrap()
}

fn meta(dir: &DataDir, cluster_id: Option<&str>) -> Meta {
    let directory = id(if dir.path() == Path::new("/data") { 101 } else { 102 });
    Meta { cluster_id: cluster_id.map(str::to_owned), node_id: Some(1), directory_id: Some(encode_uuid(directory)) }
}

/// Gives `t-0` to a topic, in the first directory, and stores an offset for it in all checkpoints.
fn fill(disk: &SimDisk, dirs: &DataDirs, topic: TopicId, offset: i64) {
    let at = TopicPartition { topic, partition: P0 };
    dirs.commit_move(at, DirIndex::FIRST, DirIndex::FIRST).unwrap();
    let (path, _) = dirs.first().create_partition("t", P0, topic).unwrap();
    disk.open(&path.join("00000000000000000000.log"), Open::Create).unwrap();
    for checkpoint in CHECKPOINTS {
        dirs.first().checkpoint_writer().write(checkpoint, || [("t", P0, Offset::new(offset))]).unwrap();
    }
}

/// Returns a stopped node on which the topic 2 has replaced the topic 1, and its files at the time of the topic 1.
fn stopped_node() -> (SimDisk, BTreeMap<PathBuf, Vec<u8>>) {
    let disk = SimDisk::new(0);
    let mut dirs = open(&disk);
    dirs.prepare(&|dir| dir.set_meta(meta(dir, None))).unwrap();
    fill(&disk, &dirs, id(1), 500);
    let older = disk.files().into_iter().map(|path| (path.clone(), disk.content(&path).unwrap())).collect();
    disk.remove_dir_all(Path::new("/data/t-0")).unwrap();
    dirs.prepare(&|dir| dir.set_meta(meta(dir, Some("cluster")))).unwrap();
    fill(&disk, &dirs, id(2), 17);
    dirs.prepare(&|dir| dir.mark_recovered().and_then(|()| dir.mark_clean())).unwrap();
    drop(dirs);
    (disk.restart(Crash::Process), older)
}

/// Returns the content deleted, cut at each position, zeroed from and up to it, and with a bit changed there.
fn damaged(content: &[u8]) -> Vec<Option<Vec<u8>>> {
    let zeros = vec![0; content.len()];
    let mut versions = vec![None];
    for at in 0..content.len() {
        let (head, tail) = content.split_at(at);
        let mut changed = content.to_vec();
        changed[at] ^= 1 << (at % 3);
        let zeroed = [[head, &zeros[at..]].concat(), [&zeros[..at], tail].concat()];
        versions.extend([head.to_vec(), changed].into_iter().chain(zeroed).map(Some));
    }
    versions
}

#[test]
fn no_damage_to_one_file_changes_what_a_node_knows() {
    let (intact, older) = stopped_node();
    for path in intact.files() {
        let mut versions = damaged(&intact.content(&path).unwrap());
        versions.push(older.get(&path).cloned());
        // One in five is enough for the gate. The last one is the older version.
        for version in versions.into_iter().rev().step_by(millrace_extent::pick(5, 1)).chain([None]) {
            let what = format!("{} as {:?}", path.display(), version.as_deref().map(String::from_utf8_lossy));
            let (disk, _) = stopped_node();
            disk.replace_behind(&path, version);
            let dirs = open(&disk);
            for (_, dir) in dirs.iter() {
                assert_eq!(dir.meta(), Some(&meta(dir, Some("cluster"))), "{what}");
                assert!(!dir.is_foreign(), "{what}");
            }
            let dir = dirs.first();
            for checkpoint in CHECKPOINTS {
                assert_eq!(dir.stored(checkpoint, "t", P0), Some(Offset::new(17)), "{what}");
            }
            let at = TopicPartition { topic: id(2), partition: P0 };
            assert!(!dirs.is_gone(at) && dirs.locate(&[("t", at, true)]).is_empty(), "{what}");
            let found = dir.verified_partitions(&|_| Some(id(2))).unwrap();
            assert_eq!(found[0].topic_id, Some(id(2)), "{what}");
            assert!(!dir.create_partition("t", P0, id(2)).unwrap().1.fresh, "{what}");
        }
    }
}

#[test]
fn each_repair_is_reported_once() {
    for name in [META, BOOT, "log-start-offset-checkpoint", "replica-directories", "t-0/partition.metadata"] {
        let (disk, _) = stopped_node();
        let path = Path::new("/data").join(name);
        disk.replace_behind(&path, None);
        for expected in [vec![path.clone()], Vec::new()] {
            let dirs = open(&disk);
            dirs.first().verified_partitions(&|_| Some(id(2))).unwrap();
            dirs.first().mark_recovered().unwrap();
            let repaired: Vec<_> = dirs.first().take_repairs().into_iter().map(|repair| repair.path).collect();
            assert_eq!(repaired, expected);
        }
    }
}

#[test]
fn a_crash_while_checkpoints_are_written_is_no_damage() {
    for crash in [Crash::Process, Crash::Power] {
        for operation in 0..12 {
            let (disk, _) = stopped_node();
            let dirs = open(&disk);
            disk.crash_at(disk.operations() + operation);
            drop(dirs.first().checkpoint_writer().write(Checkpoint::LogStart, || [("t", P0, Offset::new(18))]));
            let dirs = open(&disk.restart(crash));
            let stored = dirs.first().stored(Checkpoint::LogStart, "t", P0).unwrap();
            assert!([17, 18].contains(&stored.get()));
            assert_eq!(dirs.first().take_repairs(), []);
        }
    }
}

#[test]
fn a_checkpoint_without_a_checksum_outdates_the_copy() {
    let (disk, _) = stopped_node();
    disk.replace_behind(Path::new("/data/log-start-offset-checkpoint"), Some(b"0\n1\nt 0 30\n".to_vec()));
    assert_eq!(open(&disk).first().stored(Checkpoint::LogStart, "t", P0), Some(Offset::new(30)));
    assert_eq!(disk.content(Path::new("/data/log-start-offset-checkpoint.copy")), None);
}

#[test]
fn a_log_without_its_id_does_not_become_that_of_a_later_topic() {
    let (disk, _) = stopped_node();
    disk.replace_behind(Path::new("/data/t-0/partition.metadata"), None);
    let found = open(&disk).first().verified_partitions(&|_| Some(id(3))).unwrap();
    assert_eq!(found[0].topic_id, Some(id(2)));
}

#[test]
fn the_marker_of_an_earlier_shutdown_does_not_hide_a_crash() {
    let (disk, _) = stopped_node();
    let path = Path::new("/data").join(CLEAN);
    let marker = disk.content(&path);
    let running = open(&disk);
    assert!(running.first().was_clean());
    disk.replace_behind(&path, marker);
    assert!(!open(&disk.restart(Crash::Power)).first().was_clean());
}

#[test]
fn a_running_node_writes_its_ids_again_unless_the_directory_is_gone() {
    let (disk, _) = stopped_node();
    let dirs = open(&disk);
    let path = Path::new("/data").join(META);
    let content = disk.content(&path);
    disk.replace_behind(&path, None);
    assert_eq!(dirs.first().examine(), Condition::Writable);
    assert_eq!(disk.content(&path), content);
    disk.remove_dir_all(Path::new("/data")).unwrap();
    assert!(matches!(dirs.first().examine(), Condition::Failed(_)));
}

#[test]
fn a_volume_that_was_mounted_again_counts_as_a_power_loss() {
    let (disk, _) = stopped_node();
    assert!(open(&disk).first().same_boot());
    let dirs = open(&disk.remount());
    assert!(!dirs.first().same_boot() && !dirs.first().was_clean());
}

#[test]
fn a_failed_sync_is_remembered_by_any_directory_that_works_again() {
    for failed in ["/data", "/"] {
        let (disk, _) = stopped_node();
        let fail = |disk: &SimDisk, dir: &'static str| {
            disk.set_hook(move |operation| match operation.path.starts_with(dir) {
                true => Verdict::Fail(io::ErrorKind::Other),
                false => Verdict::Proceed,
            });
        };
        let dirs = open(&disk);
        fail(&disk, failed);
        let is_recorded = dirs.first().context("t", P0).failed_syncs.record(&disk, Path::new("/data/t-0"));
        assert_eq!(is_recorded, failed == "/data");
        disk.clear_hook();
        dirs.first().examine();

        // A start that cannot mark the logs keeps the note.
        let disk = disk.restart(Crash::Process);
        fail(&disk, "/data/t-0");
        assert!(DataDirs::open(Arc::new(disk.clone()), "/data".into(), &["/more".into()]).is_err());
        let disk = disk.restart(Crash::Process);
        open(&disk);
        let markers = disk.files().into_iter().filter(|path| path.to_string_lossy().contains(FailedSyncs::MARKER));
        assert_eq!(markers.collect::<Vec<_>>(), [Path::new("/data/t-0/sync-failed")]);
    }
}
