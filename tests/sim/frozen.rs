//! Kills the first start on each frozen data directory, and the restore from each frozen bucket, at its disk operations.
//! After the next start, the node must have the same metadata and the same logs as one that was not disturbed.
//! `migration.rs` is the program of one run, and `tests/clients/frozen.rs` lists the archives.
//!
//! `MILLRACE_CRASHES` sets the number of operations, which are evenly spread. `.ci/campaign upgrade` takes all of them.

use crate::SIMULATION;
use millrace_tests::{extent, paths, tools};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The first of these operations stores the entry that raises the metadata version, if the archive needs that.
const JOURNAL_WRITE: &str = "write /data/cluster/journal";

/// Unpacks an archive into a folder of the directory that it returns. That stays, so that a failed run can be repeated.
fn unpack(file: &str, folder: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(file);
    drop(fs::remove_dir_all(&dir));
    fs::create_dir_all(dir.join(folder)).unwrap();
    let archive = paths::root().join("tests/clients").join(file);
    tools::stdout(Command::new("tar").args(["--no-same-owner", "-xf"]).arg(archive).arg("-C").arg(dir.join(folder)));
    dir
}

/// Runs the simulation, and returns its outcome.
fn run(archive: &Path, arguments: &[&str]) -> Value {
    let printed = tools::stdout(Command::new(SIMULATION).arg("migration").arg(archive).args(arguments));
    serde_json::from_str(&printed).unwrap()
}

/// Returns the first place at which two values differ, with both of its values.
fn difference(expected: &Value, found: &Value) -> Option<String> {
    let within = |name: &str, expected: &Value, found: &Value| Some(format!("/{name}{}", difference(expected, found)?));
    match (expected, found) {
        (Value::Object(left), Value::Object(right)) => {
            let mut names = left.keys().chain(right.keys());
            names.find_map(|name| within(name, &expected[name], &found[name]))
        }
        (Value::Array(left), Value::Array(right)) => {
            let mut indexes = 0..left.len().max(right.len());
            indexes.find_map(|index| within(&index.to_string(), &expected[index], &found[index]))
        }
        _ => (expected != found).then(|| format!(" is {found} instead of {expected}")),
    }
}

/// Chooses the operations at which the machine stops.
fn crash_points(operations: &[Value]) -> BTreeSet<usize> {
    let count: usize = extent::variable("MILLRACE_CRASHES", 1, 30);
    let stride = operations.len().div_ceil(count);
    let mut points = BTreeSet::from_iter((stride / 2..operations.len()).step_by(stride));
    points.insert(operations.iter().position(|operation| operation == JOURNAL_WRITE).unwrap());
    points
}

/// `origin` is `start` or `restore`.
fn survives_crashes(archive: &Path, origin: &str) {
    let undisturbed = run(archive, &[origin]);
    let operations = undisturbed["operations"].as_array().unwrap();
    let mut crashes = 0;
    let mut lost_bytes = 0;
    for point in crash_points(operations) {
        for &kind in extent::pick(&["power"][..], &["power", "process"][..]) {
            let outcome = run(archive, &[origin, kind, &point.to_string()]);
            let differing = difference(&undisturbed["served"], &outcome["served"]);
            assert_eq!(differing, None, "simulation migration {} {origin} {kind} {point}", archive.display());
            crashes += usize::from(outcome["has_crashed"] == true);
            lost_bytes += outcome["lost_bytes"].as_u64().unwrap();
        }
    }
    let total = operations.len();
    println!("{} {origin}: {crashes} crashes among {total} operations have lost {lost_bytes} bytes", archive.display());
    assert!(crashes > 0 && lost_bytes > 0, "no crash has cut anything");
}

fn directory_survives_crashes(file: &str) {
    survives_crashes(&unpack(file, "data"), "start");
}

fn directory_and_bucket_survive_crashes(file: &str) {
    let archive = unpack(file, "");
    survives_crashes(&archive, "start");
    survives_crashes(&archive, "restore");
}

#[test]
fn the_migration_of_the_first_release_survives_crashes() {
    directory_survives_crashes("frozen-1.tar.gz");
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_migration_of_metadata_version_6_survives_crashes() {
    directory_survives_crashes("frozen-6.tar.gz");
}

#[test]
fn the_migration_of_the_second_release_survives_crashes() {
    directory_survives_crashes("frozen-8.tar.gz");
}

#[test]
fn the_migration_of_the_third_release_survives_crashes() {
    directory_survives_crashes("frozen-11.tar.gz");
}

#[test]
fn the_migration_and_the_restore_of_the_fourth_release_survive_crashes() {
    directory_and_bucket_survive_crashes("frozen-12.tar.gz");
}

#[test]
fn the_migration_and_the_restore_of_the_fifth_release_survive_crashes() {
    directory_and_bucket_survive_crashes("frozen-13-bucket.tar.xz");
}

#[test]
#[ignore = "a further case: .ci/campaign full"]
fn the_migration_of_the_queues_of_metadata_version_13_survives_crashes() {
    directory_survives_crashes("frozen-13.tar.gz");
}

#[test]
fn a_difference_is_named_by_its_place() {
    let expected = serde_json::json!({"topics": [{"name": "a"}], "version": 13});
    let found = serde_json::json!({"topics": [{"name": "a"}, 7], "version": 13});
    assert_eq!(difference(&expected, &found).unwrap(), "/topics/1 is 7 instead of null");
    assert_eq!(difference(&found, &found), None);
}
