//! The accounts of readers: what waits for them and what holds them back, and the commands for transactions.

use crate::aggregates::apply;
use crate::commands::{done, run};
use crate::probe::topics::name;
use crate::probe::{frame, read};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TransactionalId};
use millrace_config::kafka_keys::STANDARD_AUTHORIZER;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Clock as _, ProducerEpoch, ProducerId, SystemClock};
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::librdkafka::config;
use millrace_tests::patience::{Closing, until};
use millrace_tests::rest;
use millrace_tests::wire::Wire;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer as _};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(60);
const VIEW: &str = "kind = 'view'\nof = 'logs'\n[[plugin]]\nuse = 'filter-fields'\nstage = 'fetch'\n\
                    limits.time = '10s'\nconfig.where = 'level > 3'\n";
const HALTING: &str = "[[plugin]]\nuse = 'validate-json'\nstage = 'follow'\noutputs = ['out']\non-fault = 'halt'\n\
                       limits.time = '10s'\nconfig.schema.required = ['id']\n";

fn get(broker: &Broker, path: &str) -> Value {
    serde_json::from_str(&rest::call(broker.http(), "GET", path, None).unwrap().1).unwrap()
}

/// Waits until the backlog of a group in its first partition meets a condition, and returns it.
#[track_caller]
pub fn await_backlog(broker: &Broker, group: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
    until(|| get(broker, &format!("/v1/groups/{group}/positions"))[0]["backlog"].clone(), is_reached)
}

/// Opens a transaction right after the offset of the group `shipping`.
fn hold_back_shipping(broker: &Broker) -> Closing<ThreadedProducer<DefaultProducerContext>> {
    apply(broker, &[("parcels", "")]);
    done(broker, &["produce", "parcels", "first"], "");
    done(broker, &["consume", "parcels", "--group", "shipping"], "");
    let mut config = config(&broker.bootstrap());
    config.set("transactional.id", "packer-7").set("client.id", "packer").set("transaction.timeout.ms", "600000");
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> = config.create().map(Closing::new).unwrap();
    producer.init_transactions(PATIENCE).and_then(|()| producer.begin_transaction()).unwrap();
    producer.send(BaseRecord::<str, str>::to("parcels").payload("pending")).unwrap();
    producer.flush(PATIENCE).unwrap();
    producer
}

#[test]
fn records_that_a_view_hides_are_lag_but_no_backlog() {
    if skipped_on_kafka("it has no views") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("logs", ""), ("errors", VIEW)]);
    done(&broker, &["produce", "logs"], &"{\"level\":1}\n".repeat(50));
    done(&broker, &["group", "seek", "alerts", "--to", "start", "-t", "errors"], "");
    let none = json!({"records": 0, "exact": true, "oldest_ms": null, "holds": []});
    await_backlog(&broker, "alerts", |it| *it == none);

    done(&broker, &["produce", "logs"], "{\"level\":1}\n{\"level\":5}\n{\"level\":1}\n");
    let backlog = await_backlog(&broker, "alerts", |it| it["records"] == 1 && it["exact"] == true);
    assert!(backlog["oldest_ms"].is_u64() && backlog["holds"] == json!([{"reason": "no-consumers"}]), "{backlog}");
    let listed = || serde_json::from_str::<Value>(&done(&broker, &["group", "list", "--json"], "")).unwrap();
    until(listed, |it| it[0]["lag"] == 53 && it[0]["backlog"]["records"] == 1);
    let expected = json!([{"group": "alerts", "kind": "group", "topic": "errors", "offsets": [0]}]);
    assert_eq!(get(&broker, "/v1/topics/logs/readers"), expected);
}

#[test]
fn an_open_transaction_is_named_wherever_it_holds_a_reader_and_can_be_aborted() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let broker = Broker::start();
    let producer = hold_back_shipping(&broker);

    let backlog = await_backlog(&broker, "shipping", |it| it["holds"][0]["transaction"]["id"] == "packer-7");
    let open = &backlog["holds"][0]["transaction"];
    assert!(open["client"]["id"] == "packer" && open["first_offset"] == 1 && open["age_ms"].is_u64(), "{open}");
    for command in ["group describe shipping", "consume parcels", "topic describe parcels", "transaction list"] {
        let said = || run(&broker, &Vec::from_iter(command.split(' ')), "");
        until(said, |(code, out, err)| *code == 0 && (out.contains("packer-7") || err.contains("packer-7")));
    }
    until(|| get(&broker, "/v1/topics/parcels/records"), |it| it["open_transactions"][0]["id"] == "packer-7");
    let (code, _, said) =
        run(&broker, &["transaction", "abort", "--producer-id", &open["producer_id"].to_string()], "");
    assert!(code == 1 && said.contains("by its transactional id"), "{said}");
    done(&broker, &["transaction", "abort", "packer-7", "--dry-run"], "");
    assert_eq!(get(&broker, "/v1/transactions/packer-7")["state"], "Ongoing");

    done(&broker, &["transaction", "abort", "packer-7"], "");
    assert!(producer.commit_transaction(PATIENCE).is_err(), "the producer is fenced");
    // The aborted record and its marker are all that follows the group's offset.
    await_backlog(&broker, "shipping", |it| it["records"] == 0);
    assert_eq!(get(&broker, "/v1/groups/shipping/positions")[0]["lag"], 2);
    until(|| get(&broker, "/v1/transactions"), |it| *it == json!([]));
    assert!(run(&broker, &["transaction", "abort", "packer-7"], "").2.contains("has no open transaction"));
    assert!(run(&broker, &["transaction", "describe", "nobody"], "").2.contains("there is no transactional id"));
}

#[test]
fn group_describe_names_a_transaction_with_its_offsets_and_an_offset_beyond_the_end() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("parcels", "")]);
    done(&broker, &["produce", "parcels"], "a\nb\n");
    let mut of_consumer = config(&broker.bootstrap());
    of_consumer.set("group.id", "shipping").set("enable.auto.commit", "false");
    let consumer: Closing<BaseConsumer> = of_consumer.create().map(Closing::new).unwrap();
    let at = |offset: i64| {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset("parcels", 0, Offset::Offset(offset)).unwrap();
        offsets
    };
    let described = || done(&broker, &["group", "describe", "shipping"], "");
    until(|| consumer.commit(&at(9), CommitMode::Sync), Result::is_ok).unwrap();
    until(described, |it| it.contains("the committed offset 9 is beyond the end 2"));

    consumer.commit(&at(0), CommitMode::Sync).unwrap();
    let mut config = config(&broker.bootstrap());
    config.set("transactional.id", "packer-7").set("client.id", "packer").set("transaction.timeout.ms", "600000");
    let producer: Closing<ThreadedProducer<DefaultProducerContext>> = config.create().map(Closing::new).unwrap();
    producer.init_transactions(PATIENCE).and_then(|()| producer.begin_transaction()).unwrap();
    producer.send_offsets_to_transaction(&at(1), &consumer.group_metadata().unwrap(), PATIENCE).unwrap();
    let said = until(described, |it| it.contains("the transaction \"packer-7\" of the client \"packer\""));
    assert!(said.contains("has offsets of the group") && !said.contains("beyond"), "{said}");
    producer.commit_transaction(PATIENCE).unwrap();
    await_backlog(&broker, "shipping", |it| it["records"] == 1 && it["holds"] == json!([{"reason": "no-consumers"}]));
}

#[test]
fn consume_names_the_transaction_that_holds_a_queue_back() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let broker = Broker::start();
    let _producer = hold_back_shipping(&broker);
    apply(&broker, &[("parcels", "[[queue]]\ngroup = 'workers'\n")]);
    until(|| run(&broker, &["consume", "parcels", "--queue", "workers"], ""), |(_, _, err)| err.contains("packer-7"));
    let described: Value =
        serde_json::from_str(&done(&broker, &["group", "describe", "workers", "--json"], "")).unwrap();
    assert!(described["queues"][0]["behind_transaction"].as_i64() > Some(0), "{described}");
}

#[test]
fn groups_are_sorted_by_their_lag() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("logs", "")]);
    done(&broker, &["produce", "logs"], "a\nb\nc\n");
    for (group, offset) in [("a", "2"), ("b", "0"), ("c", "1")] {
        done(&broker, &["group", "seek", group, "--to", offset, "--topics", "logs"], "");
    }
    let command = ["group", "list", "--sort", "lag", "--json"];
    let listed = || serde_json::from_str::<Value>(&done(&broker, &command, "")).unwrap();
    until(listed, |it| it[0]["name"] == "b" && it[1]["name"] == "c" && it[2]["name"] == "a");
}

#[test]
fn queues_and_plugins_have_the_same_account_and_a_halted_plugin_makes_its_topic_unhealthy() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("in", &format!("{HALTING}[[queue]]\ngroup = 'workers'\n")), ("out", "")]);
    await_backlog(&broker, "workers", |it| it["records"] == 0);
    done(&broker, &["produce", "in"], "{}\n{\"id\":2}\n");
    let of_queue = await_backlog(&broker, "workers", |it| it["records"] == 2);
    assert_eq!(of_queue["holds"], json!([{"reason": "no-consumers"}]));
    let halted = json!([{"reason": "halted", "problem": "plugin-halted"}]);
    await_backlog(&broker, "millrace-follow%2Fin%2Fvalidate-json", |it| it["records"] == 2 && it["holds"] == halted);
    let health = |topic: &str| get(&broker, &format!("/v1/topics/{topic}"))["summary"]["health"].clone();
    until(|| [health("in"), health("out")], |it| it[0] == "plugin-halted" && it[1] == "healthy");
    let readers = get(&broker, "/v1/topics/in/readers");
    assert!(readers[0]["kind"] == "plugin" && readers[1]["kind"] == "queue", "{readers}");
}

#[test]
fn the_rate_of_a_plugin_is_named() {
    if skipped_on_kafka("it has no plugins") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("in", &format!("{HALTING}rate = 1\n")), ("out", "")]);
    done(&broker, &["produce", "in"], &"{\"id\":1}\n".repeat(500));
    let rate = json!([{"reason": "rate", "per_second": 1}]);
    await_backlog(&broker, "millrace-follow%2Fin%2Fvalidate-json", |it| it["holds"] == rate);
}

#[test]
fn a_caller_that_may_not_describe_a_transaction_learns_only_that_there_is_one() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let keys = [("authorizer.class.name", STANDARD_AUTHORIZER), ("allow.everyone.if.no.acl.found", "true")];
    let config = keys.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
    let broker = Broker::with(Options { config, ..Options::default() });
    let _producer = hold_back_shipping(&broker);
    let text = "[user]\nname = 'ANONYMOUS'\n[[deny]]\noperation = 'all'\ntransactional-id = 'packer-7'";
    let files = json!({"files": [{"file": "anonymous.toml", "text": text}]});
    assert_eq!(rest::call(broker.http(), "POST", "/v1/apply", Some(&files)).unwrap().0, 200);
    await_backlog(&broker, "shipping", |it| it["holds"][0]["transaction"]["first_offset"] == 1);
    for path in ["groups", "groups/shipping/positions", "topics/parcels/transactions", "topics/parcels/records"] {
        let shown = get(&broker, &format!("/v1/{path}")).to_string();
        assert!(shown.contains("first_offset") && !shown.contains("packer"), "{path}: {shown}");
    }
    assert_eq!(get(&broker, "/v1/transactions"), json!([]));
    assert_eq!(rest::call(broker.http(), "POST", "/v1/transactions/packer-7/abort", Some(&json!({}))).unwrap().0, 403);
}

#[test]
fn a_quota_that_slows_down_a_consumer_is_named() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("large", "")]);
    done(&broker, &["produce", "large"], &format!("{}\n", "x".repeat(100_000)).repeat(10));
    done(&broker, &["quota", "set", "--client-id", "slow", "--consume-rate", "1KiB"], "");
    let mut config = config(&broker.bootstrap());
    config.set("group.id", "reports").set("client.id", "slow").set("enable.auto.commit", "false");
    let consumer: Closing<BaseConsumer> = config.create().map(Closing::new).unwrap();
    let mut start = TopicPartitionList::new();
    start.add_partition_offset("large", 0, Offset::Offset(0)).unwrap();
    until(|| consumer.commit(&start, CommitMode::Sync), Result::is_ok).unwrap();
    consumer.assign(&start).unwrap();
    let quota = json!({"reason": "quota", "client": "slow"});
    await_backlog(&broker, "reports", |it| it["holds"].as_array().is_some_and(|holds| holds.contains(&quota)));
}

#[test]
fn a_member_that_has_never_committed_has_a_backlog_from_where_it_fetches() {
    if skipped_on_kafka("it has no HTTP port") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("jobs", "")]);
    done(&broker, &["produce", "jobs"], "a\nb\nc\n");
    let await_records = |consumer: &BaseConsumer, group: &str, records: u64| {
        let backlog = || {
            drop(consumer.poll(Duration::from_millis(10)));
            get(&broker, &format!("/v1/groups/{group}/positions"))[0]["backlog"].clone()
        };
        until(backlog, |it| it["records"] == records && it["exact"] == true);
    };
    let members = [("reading", "classic", "earliest"), ("stuck", "consumer", "latest")];
    let [reading, stuck] = members.map(|(group, protocol, start)| {
        let mut config = config(&broker.bootstrap());
        config.set("group.id", group).set("client.id", group).set("group.protocol", protocol);
        config.set("auto.offset.reset", start).set("enable.auto.commit", "false");
        let consumer: Closing<BaseConsumer> = config.create().map(Closing::new).unwrap();
        consumer.subscribe(&["jobs"]).unwrap();
        await_records(&consumer, group, 0);
        consumer
    });
    stuck.pause(&stuck.assignment().unwrap()).unwrap();
    done(&broker, &["produce", "jobs", "d"], "");
    await_records(&stuck, "stuck", 1);
    await_records(&reading, "reading", 0);
    until(|| get(&broker, "/v1/groups"), |it| it[0]["backlog"]["records"] == 0 && it[1]["backlog"]["records"] == 1);
    until(|| get(&broker, "/v1/topic-summaries"), |all| all[0]["largest_lag"] == 1);
    until(|| get(&broker, "/v1/overview"), |overview| overview["groups"]["lag"] == 1);
    until(|| get(&broker, "/v1/flow?search=stuck"), |flow| flow["edges"][0]["lag"] == 1);
}

#[test]
fn a_transaction_that_no_coordinator_knows_is_hanging_and_is_aborted_by_its_producer_id() {
    if skipped_on_kafka("it has no HTTP port") || skipped_on_several_nodes("the batch is sent to one node") {
        return;
    }
    let config = vec![("transaction.partition.verification.enable".to_owned(), "false".to_owned())];
    let broker = Broker::with(Options { config, ..Options::default() });
    apply(&broker, &[("parcels", "")]);
    done(&broker, &["produce", "parcels", "first"], "");
    done(&broker, &["consume", "parcels", "--group", "shipping"], "");
    // Without the verification, a Produce request of an older version opens a transaction behind the coordinator's back.
    let open = |sequence: i32| {
        let producer = ProducerId::new(4711);
        let mut batch = BatchBuilder::new().producer(producer, ProducerEpoch::new(0), sequence).transactional();
        batch.append(SystemClock::default().now(), None, Some("lost".as_bytes()), HeaderSource::None).unwrap();
        let data = PartitionProduceData::default().with_records(Some(batch.build().unwrap().into_bytes()));
        let topic = TopicProduceData::default().with_name(name("parcels")).with_partition_data(vec![data]);
        let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic]);
        let request = request.with_transactional_id(Some(TransactionalId("gone".into())));
        let mut wire = Wire::connect(broker.port(), PATIENCE).unwrap();
        wire.send_frame(&frame(&request, 9).unwrap()).unwrap();
        assert_eq!(read::<ProduceRequest>(&mut wire, 9).unwrap().responses[0].partition_responses[0].error_code, 0);
    };
    open(0);
    done(&broker, &["produce", "parcels", "last"], "");

    let is_hanging = |all: &Value| all[0]["state"] == "Hanging" && all[0]["producer_id"] == 4711;
    until(|| get(&broker, "/v1/transactions"), is_hanging);
    await_backlog(&broker, "shipping", |it| it["holds"][0]["transaction"]["first_offset"] == 1);
    done(&broker, &["transaction", "abort", "--producer-id", "4711", "--dry-run"], "");
    assert!(is_hanging(&get(&broker, "/v1/transactions")));
    let abort = |query: &str, dry_run: bool| {
        let path = format!("/v1/producers/4711/abort{query}");
        rest::call(broker.http(), "POST", &path, Some(&json!({"dry_run": dry_run}))).unwrap()
    };
    let shown = || {
        let answer: Value = serde_json::from_str(&abort("", true).1).unwrap();
        format!("?expect={}", answer["revision"].as_str().unwrap_or("0"))
    };
    let of_first = shown();
    done(&broker, &["transaction", "abort", "--producer-id", "4711"], "");
    until(|| get(&broker, "/v1/transactions"), |it| *it == json!([]));
    await_backlog(&broker, "shipping", |it| it["records"] == 1 && it["exact"] == true);
    let again = run(&broker, &["transaction", "abort", "--producer-id", "4711"], "").2;
    assert!(again.contains("has no open transaction"), "{again}");

    open(1);
    until(|| get(&broker, "/v1/transactions"), is_hanging);
    assert_eq!(abort(&of_first, false).0, 409);
    assert_eq!(abort(&shown(), false).0, 200);
}

#[test]
fn the_backlog_of_a_view_that_uses_the_caller_is_that_of_the_groups_consumer() {
    if skipped_on_kafka("it has no views") {
        return;
    }
    let broker = Broker::start();
    apply(&broker, &[("logs", ""), ("own", &VIEW.replace("level > 3", "by == $caller.name"))]);
    done(&broker, &["produce", "logs"], &"{\"by\":\"bob\"}\n".repeat(5));
    let mut config = config(&broker.bootstrap());
    config.set("group.id", "mine").set("enable.auto.commit", "false");
    let consumer: Closing<BaseConsumer> = config.create().map(Closing::new).unwrap();
    let mut start = TopicPartitionList::new();
    start.add_partition_offset("own", 0, Offset::Offset(0)).unwrap();
    until(|| consumer.commit(&start, CommitMode::Sync), Result::is_ok).unwrap();
    await_backlog(&broker, "mine", |it| it["records"] == 0 && it["exact"] == true);

    done(&broker, &["produce", "logs"], "{\"by\":\"ANONYMOUS\"}\n{\"by\":\"bob\"}\n");
    let backlog = await_backlog(&broker, "mine", |it| it["records"] == 1 && it["exact"] == true);
    assert!(backlog["oldest_ms"].is_u64(), "{backlog}");
}
