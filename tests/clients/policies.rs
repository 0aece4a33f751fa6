//! Policies with each kind of writer, and the ways around them. `security/policies.rs` has their rights, `connectors/mirror.rs`
//! the mirror, and `api/bucket/deleted.rs` restores.

use crate::aggregates::{apply, expect_values, files, read};
use crate::commands::{done, run};
use crate::hostile::produce_batch;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::{CreateTopicsRequest, TopicName};
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock as _, SystemClock};
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::client::Commands as _;
use millrace_tests::cluster::{Cluster, Usage};
use millrace_tests::guests::guest;
use millrace_tests::librdkafka::{Librdkafka, config};
use millrace_tests::patience::until;
use millrace_tests::record::Record;
use millrace_tests::{extent, rest};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const ADDRESS: &str = "ada@planted.example";
const PLAIN: &str = r#"{"email":"ada@planted.example"}"#;
const MASKED: &str = r#"{"email":"***"}"#;
const MASK: &str = "[[plugin]]\nuse = 'mask-fields'\nconfig = { fields = ['email'] }\nlimits = { time = '5s' }\n";
/// It logs each value, and rejects those with `bad` with the value as the reason.
const QUOTE: &str =
    "[[plugin]]\npath = 'dynamic.wasm'\nstage = 'produce'\nconfig = { quote = true }\nlimits = { time = '5s' }\n";
const INVALID_RECORD: i16 = 87;

fn start() -> Option<Broker> {
    let is_skipped =
        skipped_on_kafka("it has no policies") || skipped_on_several_nodes("one node must lead all partitions");
    (!is_skipped).then(Broker::start)
}

/// Returns the file of the policy `customer-data`, with further lines.
fn policy(rest: &str) -> String {
    format!("[policy]\nname = 'customer-data'\ntopics = ['customers.*']\n{rest}")
}

/// Runs a command with a file as its last argument. Returns whether it has succeeded, and all that it has printed.
fn with_file(broker: &Broker, command: &str, text: &str) -> (bool, String) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("policy.toml");
    std::fs::write(&path, text).unwrap();
    std::fs::write(dir.path().join("dynamic.wasm"), guest("dynamic")).unwrap();
    let arguments = Vec::from_iter(command.split(' ').chain(path.to_str()));
    let (code, out, error) = run(broker, &arguments, "");
    (code == 0, out + &error)
}

#[track_caller]
fn accepted(broker: &Broker, command: &str, text: &str) -> String {
    let (has_succeeded, printed) = with_file(broker, command, text);
    assert!(has_succeeded, "{printed}");
    printed
}

#[track_caller]
fn refused(broker: &Broker, text: &str, reason: &str) {
    let (has_succeeded, printed) = with_file(broker, "apply", text);
    assert!(!has_succeeded && printed.contains(reason), "{printed}");
}

/// Sends one batch to the first partition of a topic, once. Returns the error code.
fn produce(broker: &Broker, topic: &str, values: &[&str]) -> i16 {
    let mut batch = BatchBuilder::new();
    for value in values {
        batch.append(SystemClock::default().now(), None, Some(value.as_bytes()), HeaderSource::None).unwrap();
    }
    produce_batch(broker.port(), topic, 0, batch.build().unwrap().into_bytes()).error
}

/// Returns the files below a directory that contain a text.
fn files_with(dir: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for path in dir.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if !path.extension().is_some_and(|extension| extension == "wasm" || extension == "cwasm")
            && String::from_utf8_lossy(&std::fs::read(&path).unwrap_or_default()).contains(text)
        {
            found.push(path);
        }
    }
    found
}

#[test]
fn a_policy_masks_what_each_writer_stores_in_present_and_future_topics() {
    let Some(mut broker) = start() else { return };
    let copy =
        "[[plugin]]\nuse = 'add-headers'\nstage = 'follow'\nconfig.texts.mark = 'y'\noutputs = ['customers.copied']\n";
    let refuse = "[[plugin]]\nuse = 'filter-fields'\nstage = 'produce'\nconfig.where = 'a == 1'\n";
    let query = "query = 'SELECT email FROM raw'\n[columns]\nraw = 'email TEXT'\n";
    let letters = format!("{QUOTE}on-fault = 'dead-letter'\ndead-letter-topic = 'customers.letters'\n");
    let topics = [
        ("raw", copy),
        ("other", &letters),
        ("customers.copied", ""),
        ("customers.queried", query),
        ("customers.letters", ""),
        ("customers.filtered", refuse),
        ("customers_loose", ""),
    ];
    apply(&broker, &topics);
    let planned = accepted(&broker, "plan", &policy(MASK));
    assert!(planned.contains("reaches the new records of 4 topics: customers.copied, "), "{planned}");
    assert!(planned.contains("`except` leaves a topic out: customers.letters"), "{planned}");
    accepted(&broker, "apply", &policy(MASK));

    // The producers create these topics.
    let records = [Record::new(None, Some(PLAIN.as_bytes()), SystemClock::default().now().get())];
    let mut client = Librdkafka::new(&broker.bootstrap());
    assert!(client.produce("customers.new", "none", &records).iter().all(Result::is_ok));
    client.must(json!({"op": "init", "producer": "p", "transactional": "t"}));
    client.must(json!({"op": "begin", "producer": "p"}));
    client.must(json!({"op": "send", "producer": "p", "topic": "customers.atomic", "records": [records[0].to_json()]}));
    client.must(json!({"op": "end", "producer": "p", "commit": true}));
    let posted = rest::send(broker.http(), "POST", "/v1/topics/customers.new/records", "application/json", PLAIN);
    assert_eq!(posted.unwrap().0, 200);
    assert_eq!(produce(&broker, "raw", &[PLAIN]), 0);
    assert_eq!(produce(&broker, "other", &[r#"{"bad":1,"email":"other@example.com"}"#]), 0);
    assert_eq!(produce(&broker, "customers_loose", &["1"]), 0);

    expect_values(&broker, "customers.new", &format!("{MASKED} {MASKED}"));
    for topic in ["customers.atomic", "customers.copied", "customers.queried"] {
        expect_values(&broker, topic, MASKED);
    }
    expect_values(&broker, "customers.letters", r#"{"bad":1,"email":"***"}"#);
    let described = done(&broker, &["topic", "describe", "customers.new"], "");
    assert!(described.contains("policy customer-data = mask-fields@"), "{described}");
    assert!(!done(&broker, &["topic", "describe", "customers_loose"], "").contains("policy"));

    broker.restart();
    until(|| produce(&broker, "customers.new", &[PLAIN]), |error| *error == 0);
    expect_values(&broker, "customers.new", &[MASKED; 3].join(" "));
    let leaks = files_with(&broker.data_dir(), ADDRESS);
    assert!(leaks.iter().any(|path| path.to_string_lossy().contains("/raw-0/")), "the search finds stored records");
    assert!(!leaks.iter().any(|path| path.to_string_lossy().contains("/customers.")), "{leaks:?}");
}

#[test]
fn the_plugins_of_a_topic_get_no_record_before_its_policy() {
    let Some(broker) = start() else { return };
    let with_letters = format!("{QUOTE}on-fault = 'dead-letter'\ndead-letter-topic = 'letters'\n");
    let view =
        "kind = 'view'\nof = 'letters'\n[[plugin]]\nuse = 'add-headers'\nstage = 'fetch'\nconfig.texts.a = 'b'\n";
    apply(&broker, &[("customers.eu", &with_letters), ("letters", ""), ("customers.view", view)]);
    let applied = accepted(&broker, "apply", &policy(MASK));
    assert!(applied.contains("later plugins reject records instead in these topics: customers.eu"), "{applied}");
    assert!(applied.contains("does not reach the sources of these: customers.view"), "{applied}");

    // Its dead letter would be the record of the producer.
    let bad = PLAIN.replace('{', r#"{"bad":1,"#);
    assert_eq!(produce(&broker, "customers.eu", &[&bad]), INVALID_RECORD);
    assert!(done(&broker, &["plugin", "refusals", "customers.eu"], "").contains(r#""email":"***""#));
    let again = files(&[("customers.eu", &with_letters)]);
    done(&broker, &["apply", again.path().to_str().unwrap()], "");
    let again = files(&[("customers.eu", &with_letters.replace("'5s'", "'6s'"))]);
    let (_, _, error) = run(&broker, &["apply", again.path().to_str().unwrap()], "");
    assert!(error.contains("would get around the policy customer-data"), "{error}");

    // Neither a file without plugins nor a rollback removes the policy.
    apply(&broker, &[("customers.eu", &format!("{QUOTE}on-fault = 'pass'\n"))]);
    assert_eq!(produce(&broker, "customers.eu", &[&bad]), 0);
    apply(&broker, &[("customers.eu", "")]);
    assert_eq!(produce(&broker, "customers.eu", &[PLAIN]), 0);
    done(&broker, &["plugin", "rollback", "customers.eu"], "");
    assert_eq!(produce(&broker, "customers.eu", &[PLAIN]), 0);
    assert_eq!(produce(&broker, "customers.eu", &[ADDRESS]), INVALID_RECORD, "the mask cannot read it");
    expect_values(&broker, "customers.eu", &format!(r#"{{"bad":1,"email":"***"}} {MASKED} {MASKED}"#));
    until(|| done(&broker, &["plugin", "logs", "customers.eu"], ""), |lines| lines.contains("***"));
    assert_eq!(files_with(&broker.data_dir(), ADDRESS), [] as [PathBuf; 0]);
}

#[test]
fn a_shadow_of_a_topic_runs_behind_the_policy_and_one_of_the_policy_in_its_place() {
    let Some(broker) = start() else { return };
    let mark = "[[plugin]]\nuse = 'add-headers'\nstage = 'produce'\nconfig.texts.mark = 'y'\n";
    apply(&broker, &[("customers.eu", mark), ("customers.us", "")]);
    accepted(&broker, "apply", &policy(MASK));
    let report = |topic: &str, command: &str, text: &str| {
        let has_ended = AtomicBool::new(false);
        let compared = || serde_json::from_str::<Value>(&accepted(&broker, command, text)).unwrap()[0].take();
        std::thread::scope(|scope| {
            scope.spawn(|| until(|| produce(&broker, topic, &[PLAIN]), |_| has_ended.load(Ordering::Relaxed)));
            let report = until(compared, |report| report["records"] != 0);
            has_ended.store(true, Ordering::Relaxed);
            report
        })
    };
    let of_topic =
        report("customers.eu", "plugin shadow --json --live 500ms", &format!("[topic]\nname = 'customers.eu'\n{mark}"));
    assert_eq!(of_topic["different"], 0, "{of_topic}");
    let changed = policy(&MASK.replace("'email'", "'phone'"));
    let of_policy = report("customers.us", "plugin shadow --json --live 500ms --topic customers.us", &changed);
    assert!(of_policy.to_string().contains("another value of the field email"), "{of_policy}");
}

#[test]
fn policies_run_in_their_order_and_can_be_exported_rolled_back_and_deleted() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("customers.eu", "")]);
    let masks_with = |name: &str, order: i32, text: &str| {
        let field = format!("{{ path = 'email', with = {{ text = '{text}' }} }}");
        format!("[policy]\nname = '{name}'\ntopics = ['*.eu']\norder = {order}\n{}", MASK.replace("'email'", &field))
    };
    let last = || {
        assert_eq!(produce(&broker, "customers.eu", &[PLAIN]), 0);
        let value = read(&broker.bootstrap(), "customers.eu").pop().unwrap().1;
        serde_json::from_str::<Value>(&value).unwrap()["email"].take()
    };
    accepted(&broker, "apply", &masks_with("b", 0, "of-b"));
    accepted(&broker, "apply", &masks_with("a", 0, "of-a"));
    assert_eq!(last(), "of-b");
    accepted(&broker, "apply", &masks_with("a", 1, "of-a"));
    assert_eq!(last(), "of-a");
    done(&broker, &["policy", "rollback", "a"], "");
    assert_eq!(last(), "of-b");

    let dir = tempfile::tempdir().unwrap();
    let exported = dir.path().join("cluster");
    done(&broker, &["export", exported.to_str().unwrap()], "");
    assert!(exported.join("policy-a.toml").is_file());
    assert_eq!(done(&broker, &["plan", exported.to_str().unwrap()], ""), "no differences\n");

    // What a file leaves out must not expose data by mistake.
    refused(&broker, &masks_with("b", 0, "of-b").replace("*.eu", "*.us"), "the consumers of customers.eu get email");
    refused(&broker, &masks_with("b", 0, "of-b").replace("'email'", "'phone'"), "--allow-removal");
    for name in ["a", "b"] {
        done(&broker, &["policy", "delete", name], "");
    }
    assert_eq!(last(), ADDRESS);
    assert!(done(&broker, &["policy", "list"], "").starts_with("there are no policies"));
    assert!(run(&broker, &["policy", "delete", "a"], "").2.contains("there is no policy a"));
}

#[test]
fn a_policy_has_dead_letters_that_can_be_sent_back_through_it() {
    let Some(broker) = start() else { return };
    let with_letters = format!("{QUOTE}on-fault = 'dead-letter'\ndead-letter-topic = 'customers.letters'\n");
    refused(&broker, &policy(&with_letters), "the topic customers.letters does not exist");
    apply(&broker, &[("customers.eu", ""), ("customers.letters", "")]);
    refused(&broker, &policy(&format!("{MASK}{with_letters}")), "would have in clear text");
    refused(&broker, &policy(&format!("{MASK}on-fault = 'pass'\n")), "keeps its hidden fields in clear text");
    refused(&broker, &policy(MASK).replace("customers.*", "customers\\..+"), "is no pattern");
    refused(&broker, &policy(&MASK.replace("fields = ", "colour = ")), "colour");

    accepted(&broker, "apply", &policy(&with_letters));
    assert_eq!(produce(&broker, "customers.eu", &["1", &PLAIN.replace('{', r#"{"bad":1,"#)]), 0);
    expect_values(&broker, "customers.eu", "1");
    assert!(run(&broker, &["topic", "delete", "customers.letters"], "").2.contains("the policy customer-data uses it"));
    accepted(&broker, "apply --allow-removal", &policy(&format!("except = ['*.letters']\n{MASK}")));
    assert_eq!(done(&broker, &["dead-letters", "redrive", "customers.letters"], ""), "records sent back: 1\n");
    expect_values(&broker, "customers.eu", r#"1 {"bad":1,"email":"***"}"#);
}

#[test]
fn a_policy_among_the_files_of_a_node_precedes_its_first_record_and_spares_only_internal_topics() {
    if skipped_on_kafka("it has no policies") || skipped_on_several_nodes("one node must lead all partitions") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("all.toml"), policy(MASK).replace("customers.*", "*")).unwrap();
    let broker = Broker::with(Options { topics: Some(dir.path().to_owned()), ..Options::default() });
    let mut client = Librdkafka::new(&broker.bootstrap());
    let records = [Record::new(None, Some(PLAIN.as_bytes()), SystemClock::default().now().get())];
    assert!(client.produce("__mine", "none", &records).iter().all(Result::is_ok));
    expect_values(&broker, "__mine", MASKED);
    client.must(json!({"op": "init", "producer": "p", "transactional": "t"}));
    let listed: Value = serde_json::from_str(&done(&broker, &["policy", "list", "--json"], "")).unwrap();
    assert_eq!(listed[0]["reach"]["topics"], json!(["__mine"]));
}

#[test]
fn hook_files_name_components_by_path_and_say_if_a_node_would_not_ask_them() {
    let Some(broker) = start() else { return };
    let dir = tempfile::tempdir().unwrap();
    let apply_hook = |kind: &str| {
        std::fs::write(dir.path().join(format!("{kind}.wasm")), guest(&format!("relay-{kind}"))).unwrap();
        let path = dir.path().join("hook.toml");
        std::fs::write(&path, format!("[hook]\nname = 'own'\npath = '{kind}.wasm'\nconfig.address = '127.0.0.1:1'\n"))
            .unwrap();
        let (code, out, error) = run(&broker, &["apply", path.to_str().unwrap()], "");
        (code, out + &error)
    };
    let (code, printed) = apply_hook("authorize");
    assert!(code != 0 && printed.contains("first turn on the authorizer"), "{printed}");
    let (code, printed) = apply_hook("authenticate");
    assert!(code == 0 && printed.contains("the hook own is not asked"), "{printed}");
    assert!(done(&broker, &["hook", "list"], "").contains("authenticate"));

    let exported = dir.path().join("cluster");
    done(&broker, &["export", exported.to_str().unwrap()], "");
    assert_eq!(done(&broker, &["plan", exported.to_str().unwrap()], ""), "no differences\n");
    done(&broker, &["hook", "delete", "own"], "");
    assert_eq!(done(&broker, &["hook", "list", "--json"], "").trim(), "[]");
    done(&broker, &["apply", exported.to_str().unwrap()], "");
    assert!(done(&broker, &["hook", "list"], "").contains("own"));
}

fn apply_over_http(port: u16, texts: &[String]) -> Option<(u16, String)> {
    let file = |(at, text)| json!({"file": format!("{at}.toml"), "text": text});
    let files = Vec::from_iter(texts.iter().enumerate().map(file));
    rest::call(port, "POST", "/v1/apply", Some(&json!({"files": files})))
}

fn plain_producer(bootstrap: &str) -> BaseProducer {
    let mut settings = config(bootstrap);
    settings.set("enable.idempotence", "true").set("message.timeout.ms", "0").set("retry.backoff.max.ms", "200");
    settings.create().unwrap()
}

#[test]
#[ignore = "takes minutes: .ci/campaign cluster"]
fn no_address_is_stored_while_producers_create_topics_under_kills_and_changes_of_the_policy() {
    const AT_ONCE: usize = 50;
    let count = extent::variable("MILLRACE_POLICY_TOPICS", 1000_usize, 1000);
    let mut cluster = Cluster::start();
    assert_eq!(apply_over_http(cluster.http(1), &[policy(MASK)]).unwrap().0, 200);
    let producers = [(); 2].map(|()| plain_producer(&cluster.bootstrap()));
    let mut fields = String::from("'email'");
    for first in (0..count).step_by(AT_ONCE) {
        // Each round also writes to the topics of the one before, whose pipelines the change replaces.
        for number in first.saturating_sub(AT_ONCE)..count.min(first + AT_ONCE) {
            let topic = format!("customers.{number}");
            producers
                .iter()
                .for_each(|producer| producer.send(BaseRecord::<(), _>::to(&topic).payload(PLAIN)).unwrap());
        }
        let round = first / AT_ONCE;
        let killed = round % 3 + 1;
        let port = cluster.http(killed % 3 + 1);
        fields += &format!(", 'field{round}'");
        let changed = [policy(&MASK.replace("'email'", &fields))];
        std::thread::scope(|scope| {
            scope.spawn(|| until(|| apply_over_http(port, &changed), |answer| matches!(answer, Some((200, _)))));
            cluster.kill(killed);
            cluster.spawn(killed);
        });
        cluster.wait_until_in_sync();
        for producer in &producers {
            until(|| producer.flush(Duration::from_secs(1)).is_ok(), |is_flushed| *is_flushed);
        }
    }

    for node in cluster.ids() {
        assert_eq!(files_with(&cluster.data_dir(node), ADDRESS), [] as [PathBuf; 0]);
        assert!(!cluster.log(node).contains(ADDRESS));
    }
    let masked = cluster.ids().flat_map(|node| files_with(&cluster.data_dir(node), MASKED));
    let dirs = masked.map(|path| path.parent().unwrap().file_name().unwrap().to_string_lossy().into_owned());
    let topics = dirs.filter_map(|dir| Some(dir.strip_prefix("customers.")?.split_once('-')?.0.to_owned()));
    assert_eq!(topics.collect::<std::collections::BTreeSet<_>>().len(), count, "each topic has masked records");
}

#[test]
fn a_policy_that_would_drop_dead_letters_or_hash_them_again_is_refused_in_either_order() {
    let Some(broker) = start() else { return };
    let hash = policy("[[plugin]]\nuse = 'hash-fields'\nconfig = { fields = ['email'], algorithm = 'sha256' }\n");
    let filter = policy("[[plugin]]\nuse = 'filter-fields'\nconfig.where = 'a == 1'\n");
    let copy = "[[plugin]]\nuse = 'add-headers'\nstage = 'follow'\nconfig.texts.a = 'b'\noutputs = ['customers.out']\n";
    let with_letters = format!("{copy}on-fault = 'dead-letter'\n");
    let reason = "could drop the dead letters of customers.eu in customers.eu-dead-letters";
    apply(&broker, &[("customers.out", ""), ("customers.eu-dead-letters", ""), ("customers.eu", &with_letters)]);
    refused(&broker, &hash, reason);
    refused(&broker, &filter, reason);
    assert!(!accepted(&broker, "plan", &policy(MASK)).contains("applied twice"));

    apply(&broker, &[("customers.eu", copy)]);
    let other = format!(
        "[policy]\nname = 'other'\ntopics = ['x']\n{QUOTE}on-fault = 'dead-letter'\ndead-letter-topic = 'customers.out'"
    );
    accepted(&broker, "apply", &other.replace("stage = 'produce'\n", ""));
    refused(&broker, &filter, "could drop the dead letters of the policy other in customers.out");
    done(&broker, &["policy", "delete", "other"], "");
    assert!(accepted(&broker, "apply", &hash).contains("pass it again in customers.out"));
    refused(&broker, &format!("[topic]\nname = 'customers.eu'\n{with_letters}"), reason);
}

#[test]
fn a_plan_warns_of_a_policy_that_moves_what_a_topic_masks() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("customers.eu", &format!("{MASK}stage = 'produce'\n")), ("customers.us", "")]);
    let rename = policy("[[plugin]]\nuse = 'rename-fields'\nconfig.fields.email = 'mail'\n");
    assert!(accepted(&broker, "plan", &rename).contains("a later mask then misses in these topics: customers.eu\n"));
    assert!(!accepted(&broker, "plan", &policy(MASK)).contains("a later mask"));
}

#[test]
fn the_schemas_of_a_topic_are_compared_with_its_policies() {
    let Some(broker) = start() else { return };
    let typed = |subject: &str, field: &str| {
        let schema = format!(r#"{{"type": "record", "name": "C", "fields": [{{"type": "string", {field}}}]}}"#);
        crate::schemas::ok(broker.http(), &format!("POST /subjects/{subject}/versions"), &json!({"schema": schema}));
        format!(
            "[topic]\nname = 'customers.eu'\n[topic.config]\n'millrace.value.format' = 'registry'\n'millrace.value.subject' = '{subject}'"
        )
    };
    accepted(&broker, "apply", &typed("tagged", r#""name": "email", "confluent:tags": ["PII"]"#));
    accepted(&broker, "apply", &policy(&MASK.replace("fields = ['email']", "tags = ['PII']")));
    let planned = accepted(&broker, "plan", &typed("untagged", r#""name": "email""#));
    assert!(planned.contains("policy customer-data: ") && planned.contains("has the tag PII"), "{planned}");

    accepted(&broker, "apply --allow-removal", &policy(MASK));
    accepted(&broker, "apply", &typed("renamed", r#""name": "mail""#));
    let problems = || rest::send(broker.http(), "GET", "/v1/problems", "application/json", "").unwrap().1;
    until(problems, |problems| problems.contains("schema-conflict"));
}

/// Creates `customers.0` and so on, and returns their names.
fn create_topics(broker: &Broker, count: usize) -> Vec<String> {
    let names = Vec::from_iter((0..count).map(|number| format!("customers.{number}")));
    for names in names.chunks(500) {
        let topic = |name: &String| {
            let name = TopicName(name.clone().into());
            CreatableTopic::default().with_name(name).with_num_partitions(1).with_replication_factor(1)
        };
        let request = CreateTopicsRequest::default().with_topics(names.iter().map(topic).collect());
        let request = request.with_timeout_ms(60_000);
        // After a timeout, the topics exist.
        until(|| millrace_tests::wire::ask(&broker.bootstrap(), &request).is_ok(), |is_answered| *is_answered);
    }
    names
}

fn write_to_each(broker: &Broker, topics: &[String], value: &str) {
    for topic in topics {
        until(|| produce(broker, topic, &[value]), |error| *error == 0);
    }
}

#[test]
fn a_quiet_topic_that_keeps_no_instance_has_its_mask_its_counters_and_its_problems() {
    let Some(broker) = start() else { return };
    let names = create_topics(&broker, 120);
    accepted(&broker, "apply", &policy(MASK));
    write_to_each(&broker, &names, PLAIN);
    let metrics = crate::hostile::metrics(broker.http());
    let memory = metrics.lines().filter(|line| line.starts_with("millrace_plugin_memory_bytes{"));
    assert_eq!(memory.filter(|line| !line.ends_with(" 0")).count(), 100, "{metrics}");

    // A field that an earlier instance has found stays found.
    write_to_each(&broker, &names[119..], "{}");
    accepted(&broker, "apply", "[topic]\nname = 'customers.new'");
    write_to_each(&broker, &["customers.new".to_owned()], "{}");
    let get = |path| rest::send(broker.http(), "GET", path, "application/json", "").unwrap().1;
    let problems = until(|| get("/v1/problems"), |problems| problems.contains("customers.new"));
    assert!(!problems.contains("customers.119"), "{problems}");
    expect_values(&broker, "customers.119", &format!("{MASKED} {{}}"));

    let flow: Value = serde_json::from_str(&get("/v1/flow?topic=customers.119")).unwrap();
    assert!(flow["parts"].as_array().unwrap().iter().any(|part| part["title"] == "policy customer-data"), "{flow}");
    let is_stored = |edge: &&Value| edge["to"] == "topic customers.119";
    assert_eq!(flow["edges"].as_array().unwrap().iter().find(is_stored).unwrap()["records"], 2, "{flow}");
    assert_eq!(run(&broker, &["topics"], "").1.matches("(policy customer-data)").count(), 121);
}

#[test]
#[ignore = "a benchmark: .ci/campaign measure policies"]
fn the_time_and_the_memory_of_a_policy_on_ten_thousand_topics() {
    let count = extent::variable("MILLRACE_POLICY_TOPICS", 10_000_usize, 10_000);
    let mut broker = Broker::start();
    let pid = broker.pid().unwrap();
    let names = create_topics(&broker, count);
    // Returns the CPU time for each topic.
    let write_to_all = || {
        let before = Usage::of(pid).cpu;
        write_to_each(&broker, &names, PLAIN);
        (Usage::of(pid).cpu - before) / count as u32
    };
    write_to_all();
    eprintln!("without the policy: {:.0?} of CPU time for a batch", write_to_all());

    let before = Usage::of(pid);
    let began = Instant::now();
    accepted(&broker, "plan", &policy(MASK));
    eprintln!("planned in {:.2?}, which includes the compilation of the plugin", began.elapsed());
    let planned = Usage::of(pid);
    // The resident size also has the pages of the binary, and counts those of a component once for each instance.
    let added_mb = || {
        let now = Usage::of(pid);
        let [heap, resident] = [(now.heap_kb, before.heap_kb), (now.resident_kb, before.resident_kb)]
            .map(|(now, before)| (now as f64 - before as f64) / 1024.0);
        format!("{heap:.1} MB of its own, and {resident:.1} MB with mapped files")
    };
    let began = Instant::now();
    assert_eq!(apply_over_http(broker.http(), &[policy(MASK)]).unwrap().0, 200);
    let took = began.elapsed();
    eprintln!("{count} topics: applied in {took:.2?} with {:.2?} of CPU time", Usage::of(pid).cpu - planned.cpu);
    eprintln!("memory added by the policy: {}", added_mb());
    assert!(Usage::of(pid).resident_kb <= before.resident_kb + 50 * 1024);
    for round in 1..=3 {
        let cpu = write_to_all();
        eprintln!("after {round} batches in each topic: {}; {cpu:.0?} of CPU time for a batch", added_mb());
    }
    assert_eq!(read(&broker.bootstrap(), names.last().unwrap()).pop().unwrap().1, MASKED);
}
