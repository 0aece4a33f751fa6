//! Records that could stop a plugin at the follow stage for ever, or cost other records.

use crate::aggregates::{TALLY, apply, expect_values, files, read};
use crate::cluster_admin;
use crate::commands::{done, run};
use crate::hostile::produce_batch;
use crate::probe::batch::Raw;
use crate::probe::topics::name;
use bytes::Bytes;
use millrace_model::builder::Section;
use millrace_model::{Batch, Compression, rewrite};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::AlterConfigsRequest;
use millrace_protocol::messages::alter_configs_request::AlterConfigsResource;
use millrace_tests::broker::{Broker, millrace, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::cluster::Cluster;
use millrace_tests::guests::guest;
use millrace_tests::patience::until;
use millrace_tests::tools;
use millrace_tests::wire::ask;
use std::process::Command;

const LETTERS: &str = "in-dead-letters";

fn attached(policy: &str) -> String {
    format!(
        "[[plugin]]\npath = 'dynamic.wasm'\nstage = 'follow'\noutputs = ['out']\non-fault = '{policy}'\nlimits = {{ time = '100ms' }}\n"
    )
}

fn start(policy: &str) -> Option<Broker> {
    if skipped_on_kafka("it has no plugins") || skipped_on_several_nodes("one node must lead all partitions") {
        return None;
    }
    let broker = Broker::start();
    let kept = "config = { 'retention.ms' = -1 }\n";
    let small = "config = { 'max.message.bytes' = 1000 }";
    apply(&broker, &[("in", &format!("{kept}{}", attached(policy))), ("out", kept), (LETTERS, small)]);
    Some(broker)
}

#[test]
fn the_fault_policy_applies_to_a_batch_that_cannot_be_read() {
    let Some(broker) = start("halt") else { return };
    done(&broker, &["produce", "in", "a"], "");
    let (one, nonsense) = (Batch::split_from(&mut Raw::default().bytes()).unwrap(), Bytes::from(vec![0xff; 100]));
    let batch =
        rewrite::replace_records(one.header(), Section::encoded(nonsense.into(), 3, Some(2)), Compression::Gzip, None);
    assert_eq!(produce_batch(broker.port(), "in", 0, batch.unwrap().into_bytes()).error, 0);
    done(&broker, &["produce", "in", "b"], "");
    until(
        || done(&broker, &["plugin", "refusals", "in"], ""),
        |it| it.contains("the batch at offset 1 cannot be read"),
    );
    expect_values(&broker, "out", "a");

    apply(&broker, &[("in", &format!("config = {{ 'retention.ms' = -1 }}\n{}", attached("dead-letter")))]);
    expect_values(&broker, "out", "a b");
    let listed = done(&broker, &["dead-letters", "list", LETTERS], "");
    assert!(listed.lines().count() == 1 && listed.contains("in 0:1"), "{listed}");
}

#[test]
fn a_dead_letter_that_is_too_large_names_its_record_and_can_be_replayed_and_sent_back() {
    let Some(broker) = start("dead-letter") else { return };
    let large = format!("trap {}", (0..2000).map(|it| (it * 7919 % 10007).to_string()).collect::<String>());
    done(&broker, &["produce", "in"], &format!("a\n{large}\nb\n"));
    expect_values(&broker, "out", "a b");
    assert!(done(&broker, &["dead-letters", "show", LETTERS, "0:0"], "").contains("millrace.omitted"));

    let fixed = attached("dead-letter")
        .replace("path = 'dynamic.wasm'", "use = 'add-headers'\nname = 'dynamic'\nconfig.texts.x = 'y'");
    apply(&broker, &[("in", &fixed)]);
    let replayed = done(&broker, &["plugin", "replay", &format!("{LETTERS}/0@0")], "");
    assert!(
        replayed.contains(&large) && replayed.contains("the plugin trapped"),
        "by the former component: {replayed}"
    );
    done(&broker, &["dead-letters", "redrive", LETTERS], "");
    assert_eq!(until(|| read(&broker.bootstrap(), "out"), |found| found.len() == 3)[2].1, large);
}

#[test]
fn a_long_search_for_faults_costs_no_other_record() {
    let Some(broker) = start("drop") else { return };
    let values = Vec::from_iter((0..200).map(|it| if it % 20 == 0 { "loop".to_owned() } else { it.to_string() }));
    done(&broker, &["produce", "in"], &(values.join("\n") + "\n"));
    expect_values(&broker, "out", &values.join(" ").replace("loop ", ""));
}

#[test]
fn a_plugin_that_waits_for_each_record_advances_through_a_backlog() {
    let Some(broker) = start("drop") else { return };
    // All of them take longer than a call may.
    done(&broker, &["produce", "out"], &"wait 50\n".repeat(2000));
    let plugin =
        "[[plugin]]\npath = 'granted.wasm'\nstage = 'follow'\noutputs = ['slow']\nenv.A = 'a'\nlimits.time = '5s'";
    apply(&broker, &[("out", plugin), ("slow", "")]);
    until(|| read(&broker.bootstrap(), "slow").len(), |found| *found > 30);
}

#[test]
fn a_record_for_which_a_plugin_waits_without_end_becomes_a_dead_letter() {
    let Some(broker) = start("drop") else { return };
    let plugin = "[[plugin]]\npath = 'granted.wasm'\nstage = 'follow'\noutputs = ['slow']\nenv.A = 'a'\n\
        limits.time = '5s'\non-fault = 'dead-letter'\ndead-letter-topic = 'in-dead-letters'";
    let dir = files(&[("out", plugin), ("slow", "")]);
    done(&broker, &["apply", dir.path().to_str().unwrap()], "");
    done(&broker, &["produce", "out"], "sleep\nwait 1\n");
    let replayed = done(&broker, &["plugin", "replay", "out/0@1"], "");
    assert!(replayed.contains(r#""value":"wait 1""#) && !replayed.contains("wasi:http"), "{replayed}");
    // A call may wait for a minute.
    expect_values(&broker, LETTERS, "sleep");
    assert_eq!(until(|| read(&broker.bootstrap(), "slow"), |found| !found.is_empty())[0].1, "wait 1");
}

#[test]
fn records_that_replace_lost_ones_are_processed() {
    let Some(mut broker) = start("drop") else { return };
    let copy =
        format!("[[plugin]]\npath = 'dynamic.wasm'\nstage = 'follow'\noutputs = ['copy']\nlimits.time = '5s'\n{TALLY}");
    apply(&broker, &[("in", &copy), ("copy", "")]);
    // A power loss removes only records that were not synced.
    done(&broker, &["topic", "alter-config", "in", "-c", "flush.messages=1000000"], "");
    let segment = broker.data_dir().join("in-0/00000000000000000000.log");
    done(&broker, &["produce", "in", "a"], "");
    let length = segment.metadata().unwrap().len();
    done(&broker, &["produce", "in"], "b\nc\n");
    expect_values(&broker, "copy", "a b c");
    expect_values(&broker, "out", "1 2 3");
    done(&broker, &["plugin", "pause", "in", "--name", "tally"], "");
    broker.kill();
    std::fs::File::options().write(true).open(segment).unwrap().set_len(length).unwrap();
    // Only a power loss removes records, and after one the partition gets a new leader epoch.
    std::fs::write(broker.data_dir().join("boot-id"), "another").unwrap();
    broker.restart();
    done(&broker, &["produce", "in"], "d\ne\nf\n");
    done(&broker, &["plugin", "resume", "in", "--name", "tally"], "");
    expect_values(&broker, "copy", "a b c d e f");
    expect_values(&broker, "out", "1 2 3 4 5 6");
    assert!(broker.log().contains("the log has lost records that a plugin at the follow stage has processed"));
}

#[test]
fn an_aggregate_stops_if_its_changelog_has_lost_its_beginning() {
    let Some(mut broker) = start("drop") else { return };
    let changelog = "__state.in.tally";
    apply(&broker, &[("in", &TALLY.replace("1KiB", "1MiB"))]);
    done(&broker, &["produce", "in", "grow"], "");
    expect_values(&broker, "out", "1");
    done(&broker, &["produce", "in", "a"], "");
    expect_values(&broker, "out", "1 2");
    let defaults = AlterConfigsResource::default().with_resource_type(2).with_resource_name(name(changelog).0);
    let altered = ask(&broker.bootstrap(), &AlterConfigsRequest::default().with_resources(vec![defaults])).unwrap();
    assert_eq!(altered.responses[0].error_code, ErrorCode::PolicyViolation.code());

    // Only the first transaction with records has the key `large`. It ends at offset 5.
    broker.stop();
    std::fs::write(broker.data_dir().join("log-start-offset-checkpoint"), format!("0\n1\n{changelog} 0 6\n")).unwrap();
    broker.restart();
    until(|| broker.log(), |log| log.contains("__state.in.tally does not contain the state for offset 2"));
}

#[test]
fn a_plugin_by_path_does_not_begin_anew_because_its_component_gets_another_name() {
    let Some(broker) = start("drop") else { return };
    let kept = "config = { 'retention.ms' = -1 }\n";
    let plan = |dir: &std::path::Path| run(&broker, &["plan", dir.to_str().unwrap()], "");
    let same = files(&[("in", &format!("{kept}{}", attached("drop")))]);
    let file = same.path().join("dynamic.wasm");
    done(&broker, &["plugin", "push", file.to_str().unwrap(), "--name", "another", "--version", "1.0.0"], "");
    assert_eq!(plan(same.path()).1, "no differences\n");

    let renamed = files(&[("in", &attached("drop").replace("dynamic", "renamed"))]);
    std::fs::write(renamed.path().join("renamed.wasm"), guest("dynamic")).unwrap();
    let (code, _, error) = plan(renamed.path());
    assert!(code == 1 && error.contains("write name = \"dynamic\" to continue"), "{error}");
}

#[test]
fn a_plan_shows_where_a_plugin_begins_and_reserves_no_memory_for_its_states() {
    let Some(broker) = start("drop") else { return };
    done(&broker, &["produce", "out"], "a\nb\nc\n");
    let plan = |text: &str| run(&broker, &["plan", files(&[("out", text)]).path().to_str().unwrap()], "");
    let plugin = "[[plugin]]\npath = 'tally.wasm'\nstage = 'follow'\noutputs = ['in-dead-letters']\nstate = '1GiB'\n";
    for (from, offset) in [("now", 3), ("beginning", 0), ("2", 2), ("99", 3), ("2020-01-01T00:00", 0)] {
        let (_, shown, _) = plan(&format!("{plugin}from = '{from}'"));
        assert!(
            shown.contains(&format!("tally would begin at these offsets of the partitions: {offset}\n")),
            "{shown}"
        );
    }
    let (code, _, error) = plan(&format!("partitions = 200\n{plugin}"));
    assert_eq!(code, 0, "{error}");
}

#[test]
fn nothing_changes_if_another_node_cannot_start_the_plugin() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let mut cluster = Cluster::start();
    for memory in ["32MiB", "16MiB"] {
        let text = format!("[[plugin]]\nuse = 'flatten'\nstage = 'produce'\nlimits.memory = '{memory}'");
        cluster_admin::run(&cluster, 1, &["apply", files(&[("earlier", &text)]).path().to_str().unwrap()]);
    }
    cluster.stop(3);
    cluster.edit(3, "[cluster]\n", "[plugins]\nmemory = '16MiB'\n[cluster]\n");
    cluster.spawn(3);
    cluster.wait_until_in_sync();
    let dir = files(&[("in", "[[plugin]]\npath = 'dynamic.wasm'\nstage = 'produce'\nlimits = { memory = '32MiB' }")]);
    let mut apply = Command::new(millrace());
    apply.arg("apply").arg(dir.path()).arg(format!("--broker=127.0.0.1:{}", cluster.http(1)));
    let error = tools::everything(&apply.output().unwrap());
    assert!(
        error.contains("nothing has changed, because a plugin of in does not start") && error.contains("node 3"),
        "{error}"
    );
    assert!(!cluster_admin::run(&cluster, 1, &["topics"]).contains("dynamic"));

    let mut rollback = Command::new(millrace());
    rollback.args(["plugin", "rollback", "earlier"]).arg(format!("--broker=127.0.0.1:{}", cluster.http(1)));
    let error = tools::everything(&rollback.output().unwrap());
    assert!(error.contains("nothing has changed") && error.contains("node 3"), "{error}");
}
