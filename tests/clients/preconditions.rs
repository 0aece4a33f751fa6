//! Changes that would break an attached plugin, and changes that are valid alone but not together.

use crate::aggregates::{apply, expect_values, files};
use crate::commands::{done, run};
use millrace_protocol::messages::IncrementalAlterConfigsRequest;
use millrace_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use millrace_tests::broker::{Broker, millrace, skipped_on_kafka};
use millrace_tests::cluster::Cluster;
use millrace_tests::wire::ask;
use std::process::{Command, Stdio};

const COMPACT: &str = "config = { 'cleanup.policy' = 'compact' }\n";

fn copy_to(output: &str) -> String {
    format!("[[plugin]]\nuse = 'filter-fields'\nstage = 'follow'\noutputs = ['{output}']\nconfig.where = 'id > 0'\n")
}

/// Applies one topic file on each of two nodes at the same moment. Returns the error of each, which is empty after a success.
fn race(cluster: &Cluster, topics: [(&str, &str); 2]) -> [String; 2] {
    let dirs = topics.map(|topic| files(&[topic]));
    let running = [1, 2].map(|node| {
        let mut command = Command::new(millrace());
        command.arg("apply").arg(dirs[node - 1].path()).arg(format!("--broker=127.0.0.1:{}", cluster.http(node)));
        command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    });
    running.map(|child| {
        let ended = child.wait_with_output().unwrap();
        if ended.status.success() { String::new() } else { String::from_utf8(ended.stderr).unwrap() }
    })
}

#[test]
fn of_two_applies_that_are_not_valid_together_one_is_refused_with_the_planners_reason() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let cluster = Cluster::start();
    let letters_to = |topic: &str| {
        format!(
            "[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = ['a']\n\
             on-fault = 'dead-letter'\ndead-letter-topic = '{topic}'\n"
        )
    };
    let mask = "[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = ['a']\n";
    for round in 0..8 {
        let (a, b) = (format!("a{round}"), format!("b{round}"));
        let empty = files(&[(&a, ""), (&b, "")]);
        crate::cluster_admin::run(&cluster, 3, &["apply", empty.path().to_str().unwrap()]);
        let (texts, reason) = match round % 2 {
            0 => ([copy_to(&b), copy_to(&a)], "without end"),
            _ => ([letters_to(&b), mask.to_owned()], "cannot have plugins at that stage"),
        };
        let mut errors = race(&cluster, [(&a, &texts[0]), (&b, &texts[1])]);
        errors.sort();
        assert!(errors[0].is_empty() && errors[1].contains(reason) && errors[1].contains(".toml:"), "{errors:?}");
    }
}

#[test]
fn a_topic_that_a_plugin_uses_is_not_deleted_and_a_table_stays_compacted() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    let plugins = "[[plugin]]\nuse = 'enrich'\nstage = 'follow'\noutputs = ['out']\ntable.topic = 'table'\n\
                   on-fault = 'dead-letter'\nconfig.into = 'more'\n\
                   [[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['unique']\nstate = '1MiB'\n\
                   config = { within = '1h', by = 'value' }\n";
    apply(&broker, &[("in", plugins), ("out", ""), ("unique", ""), ("table", COMPACT), ("in-dead-letters", "")]);
    let used = [
        ("out", "an output"),
        ("table", "the table"),
        ("in-dead-letters", "the dead-letter topic"),
        ("__state.in.dedupe", "the state"),
    ];
    for (topic, role) in used {
        let (code, _, error) = run(&broker, &["topic", "delete", topic], "");
        assert!(code == 1 && error.contains(&format!("it is {role} of the plugin")), "{topic}: {error}");
    }
    let policy = AlterableConfig::default().with_name("cleanup.policy".into()).with_value(Some("delete".into()));
    let table = AlterConfigsResource::default().with_resource_type(2).with_resource_name("table".into());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![table.with_configs(vec![policy])]);
    let answer = ask(&broker.bootstrap(), &request).unwrap().responses.remove(0);
    assert!(answer.error_message.is_some_and(|message| message.contains("must stay compacted")));
    done(&broker, &["produce", "in", "{}", "--key", "a"], "");
    expect_values(&broker, "unique", "{}");
    done(&broker, &["topic", "delete", "out", "table", "in", "in-dead-letters"], "");
}
