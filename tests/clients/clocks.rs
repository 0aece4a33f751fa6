//! A wall clock that is days ahead deletes nothing, and the list of problems names its node.

use crate::aggregates::read;
use crate::cluster_admin::run;
use millrace_tests::broker::{Options, skipped_on_kafka};
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::patience::until;
use millrace_tests::{rest, tools};
use std::fs;
use std::path::PathBuf;
use std::process::Command;

/// A library that puts the wall clock of a process eight days ahead while the file `AHEAD` exists.
const LIBRARY: &str = r"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    if (!real) real = dlsym(RTLD_NEXT, __func__);
    int outcome = real(clock, time);
    if (clock == CLOCK_REALTIME && access(AHEAD, F_OK) == 0) time->tv_sec += 8 * 86400;
    return outcome;
}
";

/// Starts nodes with a record in the topic `kept`, and a topic `brief` whose records expire at once.
fn start(nodes: usize) -> Option<Cluster> {
    if skipped_on_kafka("it believes its clock") {
        return None;
    }
    let config = [("default.replication.factor", nodes), ("log.retention.check.interval.ms", 1000)];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_string())).into();
    let layout = Layout { roles: vec![BOTH; nodes], ..Layout::default() };
    let cluster = Cluster::launch(&Options { config, ..Options::default() }, layout);
    let file = cluster.file(1).with_file_name("t.toml");
    for (topic, retention) in [("kept", 86_400_000), ("brief", 1)] {
        let text = format!("[topic]\nname = '{topic}'\npartitions = 1\nconfig = {{ 'retention.ms' = {retention} }}");
        fs::write(&file, text).unwrap();
        run(&cluster, 1, &["apply", file.to_str().unwrap()]);
    }
    run(&cluster, 1, &["produce", "kept", "value", "--key", "a"]);
    Some(cluster)
}

/// Starts a node again with the library. Returns the file that puts its clock ahead.
fn restart(cluster: &mut Cluster, node: usize, is_ahead: bool) -> PathBuf {
    let [source, library, ahead] = ["clock.c", "clock.so", "ahead"].map(|name| cluster.file(1).with_file_name(name));
    fs::write(&source, format!("#define AHEAD {ahead:?}\n{LIBRARY}")).unwrap();
    tools::stdout(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl"));
    cluster.stop(node);
    if is_ahead {
        fs::write(&ahead, "").unwrap();
    }
    cluster.spawn_with_library(node, &library);
    cluster.wait_until_in_sync();
    ahead
}

/// Returns when a node has applied retention to all of its logs, and checks that the record is still in its log.
fn keeps_the_record(cluster: &Cluster, node: usize) {
    let rounds = || cluster.log(node).matches("retention deleted segments partition=brief-0").count();
    for _ in 0..2 {
        let before = rounds();
        run(cluster, 1, &["produce", "brief", "value"]);
        until(rounds, |rounds| *rounds > before);
    }
    assert!(cluster.data_dir(node).join("kept-0/00000000000000000000.log").exists(), "the segment was deleted");
}

fn problems(cluster: &Cluster) -> String {
    rest::call(cluster.http(1), "GET", "/v1/problems", None).unwrap().1
}

#[test]
fn a_step_of_the_clock_of_a_single_node_deletes_nothing() {
    let Some(mut cluster) = start(1) else { return };
    let ahead = restart(&mut cluster, 1, false);
    fs::write(&ahead, "").unwrap();
    keeps_the_record(&cluster, 1);
    until(|| problems(&cluster), |it| it.contains("clock-skewed") && it.contains("jumped forward by 8 days"));
    fs::remove_file(ahead).unwrap();
    until(|| problems(&cluster), |it| !it.contains("clock-skewed"));
    assert_eq!(read(cluster.address(1), "kept").len(), 1);
}

#[test]
fn a_node_that_starts_with_a_wrong_clock_goes_by_the_time_of_the_others() {
    let Some(mut cluster) = start(3) else { return };
    let ahead = restart(&mut cluster, 2, true);
    keeps_the_record(&cluster, 2);
    until(|| problems(&cluster), |it| it.matches("clock-skewed").count() == 1 && it.contains("8 days ahead of"));
    fs::remove_file(ahead).unwrap();
    until(|| problems(&cluster), |it| !it.contains("clock-skewed"));
}
