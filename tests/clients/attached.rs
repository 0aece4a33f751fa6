//! The commands for attached plugins, and `keep = false`.

use crate::aggregates::{TALLY, apply, expect_values, files};
use crate::commands::{done, run};
use millrace_tests::broker::{Broker, skipped_on_kafka};
use millrace_tests::patience::until;
use serde_json::{Value, json};

/// Runs a command line that must succeed.
fn millrace(broker: &Broker, line: &str) -> String {
    done(broker, &line.split(' ').collect::<Vec<_>>(), "")
}

#[track_caller]
fn fails(broker: &Broker, line: &str, reason: &str) {
    let (code, _, error) = run(broker, &line.split(' ').collect::<Vec<_>>(), "");
    assert!(code == 1 && error.contains(reason), "{error}");
}

/// Returns a plugin that writes to the topic `unique`.
fn dedupe(by: &str) -> String {
    format!(
        "[[plugin]]\nuse = \"dedupe\"\nstage = \"follow\"\noutputs = [\"unique\"]\nstate = \"1MiB\"\n\
         on-fault = \"dead-letter\"\nconfig = {{ within = \"1h\", by = {by:?} }}\n"
    )
}

#[test]
fn a_reset_plugin_begins_without_state_at_the_chosen_record() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("in", TALLY), ("out", ""), ("in-dead-letters", "")]);
    done(&broker, &["produce", "in"], "a\nb\n");
    let mut expected = "1 2".to_owned();
    expect_values(&broker, "out", &expected);
    let resets = [
        ("beginning", " 1 2 3"),
        ("2", " 1 2"),
        ("now", " 1"),
        ("2020-01-01", " 1 2 3 4 5 6"),
        ("2200-01-01", " 1"),
        ("99", " 1"),
    ];
    for (to, counts) in resets {
        millrace(&broker, &format!("plugin reset in --to {to}"));
        millrace(&broker, "produce in more");
        expected.push_str(counts);
        expect_values(&broker, "out", &expected);
    }
}

#[test]
fn a_plugin_stays_paused_and_its_records_are_not_deleted_before_it_has_processed_them() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let mut broker = Broker::start();
    let both = format!("{TALLY}{}", dedupe("value"));
    apply(&broker, &[("in", &both), ("out", ""), ("unique", ""), ("in-dead-letters", "")]);
    millrace(&broker, "produce in a");
    expect_values(&broker, "out", "1");
    fails(&broker, "plugin pause in", "at the stage follow: tally, dedupe");
    fails(&broker, "plugin pause out", "out has no plugin at the stage follow");
    millrace(&broker, "plugin pause in --name tally");
    millrace(&broker, "produce in b");
    broker.kill();
    broker.restart();
    expect_values(&broker, "unique", "a b");
    apply(&broker, &[("in", &format!("{both}keep = false"))]);
    let stored = || run(&broker, &["consume", "in", "--values"], "");
    assert_eq!(until(stored, |(code, found, _)| *code == 0 && found != "a\nb\n").1, "b\n");
    assert!(millrace(&broker, "topics").contains("(tally is paused)"));
    expect_values(&broker, "out", "1");
    millrace(&broker, "plugin resume in --name tally");
    expect_values(&broker, "out", "1 2");
    until(stored, |(code, found, _)| *code == 0 && found.is_empty());
    let compacted = files(&[("in", &format!("config = {{ \"cleanup.policy\" = \"compact\" }}\n{both}keep = false"))]);
    fails(&broker, &format!("plan {}", compacted.path().display()), "cleanup.policy contains delete");
}

#[test]
fn dead_letters_are_sent_back_as_they_were_after_a_rollback() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("in", &format!("partitions = 2\n{}", dedupe("value"))), ("unique", ""), ("in-dead-letters", "")]);
    fails(&broker, "plugin rollback in", "it has no earlier plugins");
    apply(&broker, &[("in", &dedupe("key"))]);
    millrace(&broker, "produce in a --partition 1 --header millrace.topic=forged");
    let list = || millrace(&broker, "dead-letters list in-dead-letters");
    let listed = until(list, |listed| !listed.is_empty());
    assert!(listed.starts_with("0:0\tin 1:0\tdedupe@") && listed.ends_with("\tthe record has no key\n"), "{listed}");
    assert!(millrace(&broker, "dead-letters show in-dead-letters 0:0").contains("forged"));
    fails(&broker, "dead-letters show in-dead-letters 0:1", "no committed record at 0:1");
    assert_eq!(millrace(&broker, "dead-letters redrive in-dead-letters"), "records sent back: 1\n");
    until(list, |listed| listed.starts_with("0:2\tin 1:1\t"));

    assert!(millrace(&broker, "plugin rollback in").contains("plugin[0].config"));
    for count in [1, 0] {
        assert_eq!(millrace(&broker, "dead-letters redrive in-dead-letters"), format!("records sent back: {count}\n"));
        expect_values(&broker, "unique", "a");
    }
    let stored = millrace(&broker, "consume in --json");
    let mut stored: Vec<Value> = stored.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    stored.iter_mut().for_each(|record| record["offset"] = Value::Null);
    assert_eq!(stored, vec![stored[0].clone(); 3]);

    millrace(&broker, "produce in-dead-letters stray");
    let (_, _, error) = run(&broker, &["dead-letters", "redrive", "in-dead-letters"], "");
    millrace(&broker, error.split("`millrace ").nth(1).expect(&error).trim_end_matches(['`', '\n']));
    assert_eq!(list(), "");

    let mask = "[[plugin]]\nuse = \"mask-fields\"\nstage = \"produce\"\nconfig = { fields = [\"card\"] }\n";
    apply(&broker, &[("in", &format!("{mask}{}", dedupe("value")))]);
    fails(&broker, "plugin rollback in", "that would remove mask-fields");

    // The earlier plugin would now close a circle.
    let back = dedupe("key").replace("unique", "in").replace("dead-letter", "drop");
    apply(&broker, &[("in", ""), ("unique", &back)]);
    fails(&broker, "plugin rollback in", "records would return from unique");
}

#[test]
fn replay_and_shadow_show_the_results_of_plugins_without_effect() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    let ask = |line: &str| serde_json::from_str::<Value>(&millrace(&broker, &format!("plugin {line} --json"))).unwrap();
    let secret = "[[plugin]]\nuse = \"mask-fields\"\nstage = \"follow\"\noutputs = [\"unique\"]\non-fault = \"drop\"\n\
        config = { fields = [{ path = \"a\", with = { hash = \"0123456789abcdef0123456789abcdef\" } }] }\n";
    let file = |by| format!("{TALLY}{}{secret}", dedupe(by));
    apply(&broker, &[("in", &file("value")), ("out", ""), ("unique", ""), ("in-dead-letters", "")]);
    done(&broker, &["produce", "in", "--separator", ":"], "0:reject\n1:double\n1:poison\n2:double\n");
    expect_values(&broker, "out", "1 1 2 2");

    let results = &ask("replay in 0:2")["results"];
    assert!(results[0]["result"]["fault"].to_string().contains("asked to"), "{results}");
    assert_eq!(results[1]["result"]["emitted"][0]["value"], "poison");
    assert!(results[2]["result"]["not run"].to_string().contains("has a secret"), "{results}");

    let changed = files(&[("in", &file("key"))]);
    let report = ask(&format!("shadow {} --last 3", changed.path().join("in.toml").display()));
    assert_eq!([0, 1, 2].map(|at| report[at]["different"].clone()), [0, 2, 0], "{report}");
    assert_eq!([&report[0]["records"], &report[0]["new"]["faults"], &report[0]["new"]["rejected"]], [3, 1, 0]);
    assert_eq!(report[1]["examples"][0]["new"], json!({"dropped": true}));
    expect_values(&broker, "unique", "reject double poison");

    if !millrace_tests::broker::has_several_nodes() {
        let top = ask("top");
        let tally = top.as_array().unwrap().iter().find(|it| it["plugin"].to_string().contains("tally")).unwrap();
        assert_eq!(["records", "kept", "refused", "failed"].map(|name| tally[name].clone()), [4, 4, 1, 1]);
        assert!(tally["seconds"].as_f64() > Some(0.0));
    }
}
