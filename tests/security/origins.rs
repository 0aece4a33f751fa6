//! Rights follow the records through steps, states, logs and errors, and no change of a config makes fewer of them necessary.

use millrace_tests::patience;
use millrace_tests::queue::{REJECT, Worker};
use serde_json::{Value, json};

use crate::site::{Site, files, node_file};

const ON_TABLE: &str = "READ on the topic \"customers\"";
const ENRICH: &str = "use = 'enrich'\ntable.topic = 'customers'\nconfig = { into = 'found', missing = 'keep' }";
const QUOTE: &str = "use = 'dynamic'\nconfig.quote = true";
/// The topic that the second step of a [`chain`] reads.
const SECOND: &str = "__repartition.orders.to_between";

/// Starts a node with the table `customers`, and gives Bob all rights on `orders`, on `orders-copy` and on the broker's own topics.
/// He may describe the table, so errors name it.
fn start() -> Site {
    let site = Site::start();
    site.push_dynamic();
    site.create(&["finance", "orders-copy"]);
    site.apply("admin", &["[topic]\nname = 'customers'\nconfig = { 'cleanup.policy' = 'compact' }"]);
    site.produce("admin", "customers", "\"private\"", "");
    site.grant("bob", &["all topic orders*", "all topic __*", "describe topic customers"]);
    site
}

/// Returns an aggregate that passes on every record, and so only puts an internal topic between two steps.
pub fn internal_topic(name: &str) -> String {
    format!(
        "[[plugin]]\nuse = 'rate-limit'\nname = '{name}'\nstage = 'follow'\nstate = '1MiB'\npartitions = 1\n\
         upstream-idle = '100ms'\nlimits.time = '10s'\nconfig = {{ records = 1000000, per = '1s', by = 'partition' }}\n"
    )
}

/// Returns a file with two steps, and an internal topic between them.
fn chain(first: &str, second: &str, output: &str) -> String {
    file(first, &internal_topic("between"), second, output)
}

/// Returns a file in which one step directly follows the other.
fn steps(first: &str, second: &str, output: &str) -> String {
    file(first, "", second, output)
}

fn file(first: &str, between: &str, second: &str, output: &str) -> String {
    format!(
        "[topic]\nname = 'orders'\n[[plugin]]\n{first}\nstage = 'follow'\nname = 'first'\n{between}\
         [[plugin]]\n{second}\nstage = 'follow'\nname = 'second'\noutputs = ['{output}']\n"
    )
}

#[test]
fn a_table_protects_all_later_steps_also_after_its_plugin_is_gone_and_the_node_has_restarted() {
    let mut site = start();
    site.apply("admin", &[&chain(ENRICH, QUOTE, "orders-copy")]);
    site.apply("admin", &[&chain(ENRICH, QUOTE, "finance")]);
    site.produce("bob", "orders", "{}", "");
    site.await_text(&format!("/v1/topics/{SECOND}/logs"), "private");
    site.lacks("bob", "POST /v1/apply", &files(&[&chain(ENRICH, QUOTE, "orders-copy")]), ON_TABLE);

    // The second change also replaces the plugins that a rollback would restore.
    let other = "[topic]\nname = 'orders'\n[[plugin]]\nuse = 'flatten'\nstage = 'follow'\noutputs = ['orders-copy']";
    site.apply("bob", &[other]);
    site.apply("bob", &["[topic]\nname = 'orders'"]);
    site.0.stop();
    site.0.start(&node_file("", ""));
    for route in [format!("{SECOND}/logs"), format!("{SECOND}/refusals"), "orders/logs".to_owned()] {
        site.lacks("bob", &format!("GET /v1/topics/{route}"), &Value::Null, ON_TABLE);
    }
    assert_eq!(site.ask("bob", &format!("GET /v1/topics/{SECOND}/records"), &Value::Null).0, 403);
    site.grant("bob", &["all topic orders*", "read topic customers"]);
    assert!(site.get("bob", &format!("/v1/topics/{SECOND}/logs")).to_string().contains("private"));
}

#[test]
fn a_step_stops_when_an_earlier_one_gets_a_table_that_its_owner_may_not_read() {
    let site = start();
    site.apply("bob", &[&chain(QUOTE, QUOTE, "orders-copy")]);
    site.post("orders", 1);
    site.await_numbers("orders-copy", &[1]);
    let warnings = site.apply("admin", &[&chain(ENRICH, QUOTE, "orders-copy")])["warnings"].to_string();
    assert!(warnings.contains(&format!("second of {SECOND} will stop")), "{warnings}");
    site.produce("admin", "orders", "{}", "");
    site.await_problem("right-missing", &format!("User:bob lacks {ON_TABLE}"));
    site.await_text(&format!("/v1/topics/{SECOND}/records"), "private");
    assert!(!site.get("bob", "/v1/topics/orders-copy/records").to_string().contains("private"));
    site.grant("bob", &["all topic orders*", "read topic customers"]);
    site.await_text("/v1/topics/orders-copy/records", "private");
}

#[test]
fn a_change_of_one_step_needs_the_table_and_the_inputs_of_those_before_it() {
    const JOIN: &str = "use = 'join'\ninputs = ['finance']\nstate = '1MiB'\nconfig.within = '1m'";
    const ON_INPUT: &str = "READ on the topic \"finance\"";
    // It gets an internal topic of its own, so it is not in the chain of the join.
    const DEDUPE: &str = "use = 'dedupe'\nstate = '1MiB'\nconfig.within = '1h'";
    let site = start();
    site.create(&["reports"]);
    for (first, second, right) in [(ENRICH, QUOTE, ON_TABLE), (JOIN, QUOTE, ON_INPUT), (JOIN, DEDUPE, ON_INPUT)] {
        site.apply("admin", &[&steps(first, second, "reports")]);
        site.lacks("bob", "POST /v1/apply", &files(&[&steps(first, second, "orders-copy")]), right);
    }
    site.grant("bob", &["all topic orders*", "read topic finance", "read topic customers"]);
    site.apply("bob", &[&steps(JOIN, DEDUPE, "orders-copy")]);
}

#[test]
fn a_changed_step_needs_the_outputs_of_later_ones() {
    let site = start();
    site.apply("admin", &[&chain(QUOTE, QUOTE, "finance")]);
    let changed = chain("use = 'flatten'", QUOTE, "finance");
    site.lacks("bob", "POST /v1/apply", &files(&[&changed]), "WRITE on the topic \"finance\" (for a later step)");
    site.apply("bob", &[&changed.replace("finance", "orders-copy")]);
}

#[test]
fn a_state_needs_the_table_of_an_earlier_step() {
    let site = start();
    let aggregate = "use = 'dedupe'\nstate = '1MiB'\nconfig.within = '1h'\npartitions = 1";
    site.apply("admin", &[&steps(ENRICH, aggregate, "finance")]);
    site.produce("bob", "orders", "{}", "");
    site.await_text("/v1/topics/finance/records", "private");
    for first in [QUOTE, "use = 'flatten'"] {
        site.apply("admin", &[&steps(first, aggregate, "finance")]);
    }
    let internal = "__repartition.orders.to_second";
    let plugin = format!("/v1/topics/{internal}/plugins/second");
    site.lacks("bob", &format!("GET {plugin}/state"), &Value::Null, ON_TABLE);
    assert_eq!(site.ask("bob", &format!("GET /v1/topics/__state.{internal}.second/records"), &Value::Null).0, 403);
    for action in [json!("pause"), json!({"reset": "now"})] {
        site.ok("bob", &format!("POST {plugin}"), &action);
    }
}

#[test]
fn a_topic_does_not_inherit_the_logs_of_a_view_with_its_name() {
    let site = start();
    let view = format!(
        "[topic]\nname = 'orders'\nkind = 'view'\nof = 'customers'\n[[plugin]]\n{QUOTE}\nstage = 'fetch'\n\
         [[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\nconfig.where = 'public exists'"
    );
    site.apply("admin", &[&view]);
    site.get("bob", "/v1/topics/orders/records");
    site.await_text("/v1/topics/orders/logs", "private");
    site.ok("bob", "DELETE /v1/topics/orders", &Value::Null);
    site.apply("bob", &["[topic]\nname = 'orders'"]);
    site.lacks("bob", "GET /v1/topics/orders/logs", &Value::Null, ON_TABLE);
}

#[test]
fn the_logs_and_the_errors_of_a_sink_need_every_topic_that_its_pattern_has_matched() {
    let (site, dir) = (start(), tempfile::tempdir().unwrap());
    let file = format!(
        "[connector]\nname = 'export'\nuse = 'file-sink'\nconfig = {{ 'topics.regex' = 'cust.*', file = '{0}/out' }}\n\
         grants.write = ['{0}']\n[[transform]]\nuse = 'dynamic'\nconfig.quote = true",
        dir.path().display()
    );
    site.apply("admin", &[&file]);
    site.produce("admin", "customers", "bad and private", "");
    site.await_text("/connectors/export/status", "bad and private");
    site.grant("bob", &["all connector export", "all topic orders*", "all grant *"]);
    site.ok("bob", "PUT /connectors/export/topics/reset", &Value::Null);
    let applied = site.ask("bob", "POST /v1/apply", &files(&[&file])).1;
    for shown in [applied, site.get("bob", "/connectors/export/status"), site.get("bob", "/v1/problems")] {
        assert!(shown.to_string().contains("(hidden") && !shown.to_string().contains("private"), "{shown}");
    }
    site.ok("bob", "DELETE /connectors/export", &Value::Null);
    site.apply("bob", &[&file.replace("cust.*", "orders-copy")]);
    site.lacks("bob", "GET /v1/connectors/export/logs", &Value::Null, ON_TABLE);
}

#[test]
fn the_owner_of_a_sink_sees_no_quoted_record_after_losing_the_right_to_it() {
    let (site, dir) = (start(), tempfile::tempdir().unwrap());
    let file = format!(
        "[connector]\nname = 'export'\nuse = 'file-sink'\nconfig = {{ topics = 'customers', file = '{0}/out' }}\n\
         grants.write = ['{0}']\n[[transform]]\nuse = 'dynamic'\nconfig.quote = true",
        dir.path().display()
    );
    site.grant("bob", &["all connector export", "read topic customers", "all grant *"]);
    site.apply("bob", &[&file]);
    site.produce("admin", "customers", "bad and private", "");
    site.await_text("/connectors/export/status", "bad and private");
    assert!(site.get("bob", "/connectors/export/status").to_string().contains("private"));
    site.grant("bob", &["all connector export", "no read topic customers"]);
    let shown = site.get("bob", "/connectors/export/status");
    assert!(!shown.to_string().contains("private"), "{shown}");
}

#[test]
fn a_queue_writes_dead_letters_with_the_rights_of_whoever_has_named_their_topic() {
    let site = Site::start();
    let queue = |topic: &str, more: &str| format!("[topic]\nname = '{topic}'\n[[queue]]\ngroup = 'workers'\n{more}");
    let letters = "dead-letter-topic = 'dlq.bob'";
    let rights = ["all group workers", "all topic dlq.bob", "all topic own", "alter-configs topic jobs"];
    site.grant("bob", &rights);
    site.create(&["jobs"]);
    site.lacks("bob", "POST /v1/apply", &files(&[&queue("jobs", letters)]), "READ on the topic \"jobs\"");

    // No config says that the group also reads this topic.
    site.apply("bob", &[&queue("own", letters)]);
    let mut worker = Worker::join(&site.0.address("kafka"), "workers", "jobs");
    let fetch = || {
        site.post("jobs", 1);
        worker.fetch(1, 500).unwrap_or_default()
    };
    let got = patience::until(fetch, |got| !got.is_empty());
    worker.settle(&got, REJECT).unwrap();
    site.await_problem("letters-waiting", "the owner User:bob lacks READ on the topic \"jobs\"");
    assert_eq!(site.numbers("dlq.bob"), Ok(vec![]));
    let (export, other) = (site.get("admin", "/v1/export"), Site::start());
    other.ok("admin", "POST /v1/apply", &export["bundle"]);
    for export in [export, other.get("admin", "/v1/export")] {
        assert!(export.to_string().contains(r#"owner = \"User:bob\""#), "{export}");
    }
    let borrowed = queue("own", &format!("{letters}\nowner = 'User:admin'"));
    site.lacks("bob", "POST /v1/apply", &files(&[&borrowed]), "ALTER on the cluster");
    site.grant("bob", &[&rights[..], &["read topic jobs"]].concat());
    site.await_numbers("dlq.bob", &[1]);
}
