//! On a single node with default settings, no kind of reader gets a record before it is synced.

use crate::support::{command, committed, deploy, produce};
use millrace_tests::broker::Options;
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::patience::until;
use millrace_tests::queue::{ACCEPT, Worker};
use millrace_tests::record::Record;
use millrace_tests::tools;
use serde_json::json;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::thread;

/// A library that holds the syncs of the topic `synced` while the file `GATE` is locked. A held sync creates `HELD`.
const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/file.h>
#include <unistd.h>

int fdatasync(int file) {
    int (*real)(int) = dlsym(RTLD_NEXT, __func__);
    char name[64], path[4096] = {0};
    snprintf(name, sizeof name, "/proc/self/fd/%d", file);
    if (readlink(name, path, sizeof path - 1) > 0 && strstr(path, "/synced-0/") && strstr(path, ".log")) {
        int gate = open(GATE, O_RDONLY | O_CLOEXEC);
        while (gate >= 0 && flock(gate, LOCK_SH | LOCK_NB) != 0) {
            close(open(HELD, O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
            flock(gate, LOCK_SH);
        }
        if (gate >= 0) close(gate);
    }
    return real(file);
}
"#;

/// Starts one node with the library.
fn start(gate: &Path, held: &Path) -> Cluster {
    let config = [
        ("default.replication.factor", "1"),
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.replication.factor", "1"),
        ("min.insync.replicas", "1"),
        ("log.dir.failure.timeout.ms", "600000"),
    ];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let layout = Layout { roles: vec![BOTH], ..Layout::default() };
    let mut cluster = Cluster::launch(&Options { config, ..Options::default() }, layout);
    let [source, library] = ["sync.c", "sync.so"].map(|name| cluster.file(1).with_file_name(name));
    fs::write(&source, format!("#define GATE {gate:?}\n#define HELD {held:?}\n{LIBRARY}")).unwrap();
    tools::stdout(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl"));
    cluster.stop(1);
    cluster.spawn_with_library(1, &library);
    cluster.wait_until_in_sync();
    cluster
}

/// Creates the topics `synced` and `plain`. Each has a view, and a plugin that copies it. The first also has a queue.
fn create_topics(http: u16) {
    let files = tempfile::tempdir().unwrap();
    let write = |name: &str, rest: &str| {
        fs::write(files.path().join(format!("{name}.toml")), format!("[topic]\nname = '{name}'\n{rest}\n")).unwrap();
    };
    let plugin = "[[plugin]]\nuse = 'add-headers'\nconfig.texts.x = 'y'\nlimits.time = '1s'";
    for (topic, rest) in [("synced", "[[queue]]\ngroup = 'workers'"), ("plain", "")] {
        write(topic, &format!("partitions = 1\n{rest}\n{plugin}\nstage = 'follow'\noutputs = ['{topic}-copy']"));
        write(&format!("{topic}-copy"), "partitions = 1");
        write(&format!("{topic}-view"), &format!("kind = 'view'\nof = '{topic}'\n{plugin}\nstage = 'fetch'"));
    }
    let (is_applied, printed) = command(http, &["apply", files.path().to_str().unwrap()]);
    assert!(is_applied, "{printed}");
}

#[test]
fn no_kind_of_reader_gets_a_record_before_its_sync() {
    let directory = tempfile::tempdir().unwrap();
    let [gate, held, output] = ["gate", "held", "out/lines.txt"].map(|name| directory.path().join(name));
    let cluster = start(&gate, &held);
    let (http, bootstrap) = (cluster.http(1), cluster.bootstrap());
    create_topics(http);
    let sink = json!({
        "connector.class": "file-sink", "file": output, "topics": "synced,plain", "grants.write": directory.path(),
    });
    deploy(http, "lines", sink);

    let write = |topic: &str, value: &str| produce(&bootstrap, topic, &[Record::new(None, Some(value.as_bytes()), 1)]);
    let values = |topic: &str| {
        let values = committed(&bootstrap, topic).into_iter().map(|seen| seen.record.value.unwrap());
        Vec::from_iter(values.map(|value| String::from_utf8(value).unwrap()))
    };
    let await_values = |topic: &str, expected: &[&str]| {
        for suffix in ["", "-view", "-copy"] {
            until(|| values(&format!("{topic}{suffix}")), |found| found == expected);
        }
    };
    let await_line = |last: &str| until(|| fs::read_to_string(&output).unwrap_or_default(), |it| it.contains(last));

    // Every reader has reached the end of the topic before the sync is held.
    write("synced", "first");
    await_values("synced", &["first"]);
    await_line("first\n");
    let mut worker = Worker::join(&bootstrap, "workers", "synced");
    let first = worker.take(1);
    worker.settle(&first, ACCEPT).unwrap();

    thread::scope(|scope| {
        // A failed assertion drops the file, so the scope does not wait for a producer that is held.
        let gate = File::create(&gate).unwrap();
        gate.lock().unwrap();
        let producer = scope.spawn(|| write("synced", "held"));
        until(|| held.exists(), |is_held| *is_held);

        // A plugin and a sink cannot be asked. They have had their chance when a later record has passed the same way.
        write("plain", "later");
        await_values("plain", &["later"]);
        assert_eq!(await_line("later\n"), "first\nlater\n", "the sink");
        for topic in ["synced", "synced-view", "synced-copy"] {
            assert_eq!(values(topic), ["first"], "{topic}");
        }
        assert_eq!(until(|| worker.fetch(1, 100), Result::is_ok), Ok(Vec::new()), "the share group");
        assert!(!producer.is_finished(), "the record was acknowledged before its sync");
        gate.unlock().unwrap();
    });

    await_values("synced", &["first", "held"]);
    assert_eq!(await_line("held\n"), "first\nlater\nheld\n");
    assert_eq!(worker.take(1)[0].value, "held");
}
