//! `millrace connector`, and the projects that `millrace plugin new` creates for connectors.

use crate::runtime::{Target, broker, numbers, source, stored};
use crate::support::{command, deploy, produce, task_in_state};
use millrace_tests::broker::{Broker, millrace};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::{extent, paths, tools};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

/// Runs `millrace connector …`, which must succeed. Returns what it prints, with one space between the words of a line.
fn succeeds(broker: &Broker, arguments: &[&str]) -> String {
    let (is_done, printed) = command(broker.http(), &[&["connector"], arguments].concat());
    assert!(is_done, "{arguments:?}: {printed}");
    printed.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ") + "\n").collect()
}

fn fails(broker: &Broker, arguments: &[&str]) -> String {
    let (is_done, printed) = command(broker.http(), &[&["connector"], arguments].concat());
    assert!(!is_done, "{arguments:?}: {printed}");
    printed
}

fn as_json(broker: &Broker, arguments: &[&str]) -> Value {
    serde_json::from_str(&succeeds(broker, &[arguments, &["--json"]].concat())).unwrap()
}

#[track_caller]
fn has(printed: &str, expected: &str) {
    assert!(printed.contains(expected), "{expected:?} is not in:\n{printed}");
}

#[test]
fn a_source_is_paused_stopped_rewound_and_deleted() {
    let (broker, name) = (broker(), "eu/in 1");
    has(&succeeds(&broker, &["list"]), "there are no connectors");
    deploy(
        broker.http(),
        name.replace('/', "%2F").replace(' ', "%20").as_str(),
        source(json!({"count": 3, "tasks.max": 2})),
    );
    stored(&broker.bootstrap(), "numbers", 6);
    has(&succeeds(&broker, &["list"]), "eu/in 1 source scripted-source running 2 running ");
    assert_eq!(succeeds(&broker, &["pause", name]), "eu/in 1 is paused\n");
    let status = as_json(&broker, &["status", name]);
    assert_eq!([&status["tasks"][0]["state"], &status["tasks"][1]["state"]], ["PAUSED"; 2]);
    assert!(status["tasks"][1]["node"].is_number(), "{status}");
    has(&fails(&broker, &["offsets", name, "--reset"]), "next: stop it with `millrace connector stop 'eu/in 1'`");

    assert_eq!(succeeds(&broker, &["stop", name]), "eu/in 1 is stopped\n");
    has(&fails(&broker, &["offsets", name, "--set", "numbers/0=1"]), "is a source, but --set has the offset of a sink");
    let offsets = succeeds(&broker, &["offsets", name, "--set", r#"{"task":1}={"next":2}"#]);
    has(&offsets, "{\"task\":0} {\"next\":3}\n{\"task\":1} {\"next\":2}\n");
    assert_eq!(succeeds(&broker, &["resume", name]), "eu/in 1 is running\n");
    assert_eq!(numbers(&stored(&broker.bootstrap(), "numbers", 7), 1), [0, 1, 2, 2]);
    has(&fails(&broker, &["restart", name, "--task", "2"]), "has no task 2");
    assert_eq!(as_json(&broker, &["restart", name, "--task", "1"])["state"], "RUNNING");

    succeeds(&broker, &["stop", name]);
    has(&succeeds(&broker, &["offsets", name, "--reset"]), "eu/in 1 has no offsets");
    succeeds(&broker, &["delete", name]);
    assert_eq!(as_json(&broker, &["list"]), json!([]));
    for action in ["status", "logs", "pause", "stop", "resume", "restart", "offsets", "delete"] {
        has(&fails(&broker, &[action, name]), "there is no connector eu/in 1\nnext: list connectors");
    }
    let error: Value = serde_json::from_str(&fails(&broker, &["status", name, "--json"])).unwrap();
    assert_eq!(error["kind"], "not-found");
}

#[test]
fn a_sink_that_has_failed_shows_its_error_and_its_lag_and_skips_the_record() {
    let (broker, target) = (broker(), Target::new());
    let records = ["reject", "a", "b"].map(|value| Record::new(None, Some(value.as_bytes()), 1));
    produce(&broker.bootstrap(), "words", &records);
    deploy(broker.http(), "out", target.config(json!({"topics": "words"})));
    task_in_state(broker.http(), "out", "FAILED");
    let status = crate::support::command(broker.http(), &["status"]).1;
    assert!(
        status.contains("task-failed: connector out, task 0") && status.contains("connector restart out"),
        "{status}"
    );
    has(&succeeds(&broker, &["list"]), "out sink scripted-sink failed 1 failed ");
    let status = fails(&broker, &["status", "out"]);
    for expected in
        ["out  failed, sink", "task 0 has failed:\n", "as ordered", "`millrace connector restart out --failed`"]
    {
        has(&status, expected);
    }
    let status: Value = serde_json::from_str(&fails(&broker, &["status", "out", "--json"])).unwrap();
    assert_eq!([&status["positions"][0]["end_offset"], &status["positions"][0]["lag"]], [3, 3]);

    succeeds(&broker, &["stop", "out"]);
    has(&fails(&broker, &["offsets", "out", "--set", "words/9=1"]), "there is no partition 9 of words");
    has(&succeeds(&broker, &["offsets", "out", "--set", "words/0=1"]), "words/0 1\n");
    let waiting = "2 records are waiting, the oldest for ";
    until(|| succeeds(&broker, &["status", "out"]), |it| it.contains(waiting) && it.contains("the reader is paused"));
    succeeds(&broker, &["resume", "out"]);
    // The sink also wrote them in the call that failed, but its position did not advance.
    assert_eq!(target.values(4), ["a", "b", "a", "b"]);
    until(|| succeeds(&broker, &["status", "out"]), |status| status.contains("words 0 3 3 0\n"));
}

#[test]
fn a_restart_fails_with_the_error_of_a_task_that_cannot_open() {
    let (broker, target) = (broker(), Target::new());
    deploy(
        broker.http(),
        "out",
        target.config(json!({"topics": "words", "file": "/not/granted", "errors.retry.timeout": 0})),
    );
    task_in_state(broker.http(), "out", "FAILED");
    has(&fails(&broker, &["restart", "out", "--failed"]), "out: task 0 has failed: ");
    assert_eq!(succeeds(&broker, &["pause", "out"]), "out is paused\n");
}

#[test]
fn plugins_lists_only_connectors_and_shows_their_settings() {
    let broker = broker();
    let listed = succeeds(&broker, &["plugins"]);
    has(&listed, "scripted-sink 1.0.0 sink\nscripted-source 1.0.0 source\n");
    assert!(!listed.contains("mask-fields"), "{listed}");
    let settings = succeeds(&broker, &["plugins", "scripted-source@1.0.0"]);
    for expected in ["topic string (required) The topic.\n", "password password - A secret.\n", "tasks.max int 1 "] {
        has(&settings, expected);
    }
    has(&fails(&broker, &["plugins", "mask-fields"]), "neither a source nor a sink\nnext: list sources and sinks");
}

/// Runs a command line in a directory. Returns whether it succeeded, and all that it printed.
fn typed(line: &str, dir: &Path, http: u16) -> (bool, String) {
    let (program, arguments) = line.split('#').next().unwrap().trim().split_once(' ').unwrap();
    let mut command = Command::new(if program == "millrace" { millrace() } else { Path::new(program) });
    command.args(arguments.split(' ')).current_dir(dir).env("MILLRACE_BROKER", format!("127.0.0.1:{http}"));
    // The projects share the compiled SDK with those of the client tests.
    let output = command.env("CARGO_TARGET_DIR", paths::cache().join("new-plugins")).output().unwrap();
    (output.status.success(), tools::everything(&output))
}

#[test]
fn a_new_source_and_a_new_sink_work_as_their_readmes_say() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    succeeds(&broker, &["list"]);
    let kinds = [("source", "record 2", "continuing at 0"), ("sink", "(new)", "received 0: hello")];
    for (kind, shown, logged) in kinds.into_iter().take(extent::pick(1, kinds.len())) {
        let (name, run) = (format!("own-{kind}"), |line: &str, dir: &Path| typed(line, dir, broker.http()));
        let (project, new) = (dir.path().join(&name), format!("millrace plugin new {name} --kind {kind}"));
        has(&run(&format!("{new} --lang c"), dir.path()).1, "in C\nnext: choose rust, js, python or go with --lang");
        assert!(run(&new, dir.path()).0);
        let (readme, mut printed) = (fs::read_to_string(project.join("README.md")).unwrap(), String::new());
        // The command that follows the log does not end.
        for line in readme.lines().filter(|line| line.starts_with("    ") && !line.contains(" -f ")) {
            let (is_done, text) = run(line, &project);
            assert!(is_done, "{line}: {text}");
            printed += &text;
        }
        has(&run("cargo test", &project).1, "test result: ok. 1 passed");
        has(&printed, shown);
        has(&printed, &format!("{name}  running, {kind} {name}@"));
        let log = until(|| succeeds(&broker, &["logs", &name]), |log| log.contains(logged));
        assert_eq!(log.lines().count(), 1, "the log has only the lines of this connector: {log}");

        let expected = project.join("test/expected.jsonl");
        let wrong = fs::read_to_string(&expected).unwrap().replace("record 1", "other").replace("not text", "other");
        fs::write(&expected, wrong).unwrap();
        let (is_done, text) = run("millrace plugin test", &project);
        assert!(!is_done && text.contains(".jsonl:2") && text.contains("other"), "{text}");
    }
}
