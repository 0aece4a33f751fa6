//! Validation before the acknowledgement.

use super::*;
use crate::schemas::{get, ok};
use millrace_model::builder::BatchBuilder;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Compression, Timestamp};
use millrace_protocol::messages::ProduceRequest;
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_tests::wire::ask;

/// Sends one batch. Returns the index and the reason of each record that is refused.
fn refusals(broker: &Broker, topic: &str, codec: Compression, values: &[Option<&[u8]>]) -> Vec<(i32, String)> {
    let mut batch = BatchBuilder::new().compression(codec, None);
    values.iter().for_each(|value| batch.append(Timestamp::new(1), Some(b"k"), *value, HeaderSource::None).unwrap());
    let partition = PartitionProduceData::default().with_records(Some(batch.build().unwrap().bytes().clone()));
    let topics = get(broker.http(), "/v1/topics");
    let info = topics.as_array().unwrap().iter().find(|it| it["name"] == topic).unwrap();
    let data = TopicProduceData::default().with_name(StrBytes::from_string(topic.to_owned()).into());
    let data = data.with_topic_id(info["id"].as_str().unwrap().parse().unwrap()).with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(30_000).with_topic_data(vec![data]);
    let answer = ask(&broker.bootstrap(), &request).unwrap().responses.remove(0).partition_responses.remove(0);
    let expected = if answer.record_errors.is_empty() { 0 } else { ErrorCode::InvalidRecord.code() };
    assert_eq!(answer.error_code, expected, "{answer:?}");
    answer
        .record_errors
        .iter()
        .map(|it| (it.batch_index, it.batch_index_error_message.as_ref().unwrap().to_string()))
        .collect()
}

fn create(broker: &Broker, topic: &str, configs: &[&str]) {
    let configs = configs.iter().flat_map(|config| ["--config", config]);
    done(broker, &Vec::from_iter(["topic", "create", topic, "--partitions", "1"].into_iter().chain(configs)), "");
}

#[test]
fn a_refusal_names_each_record_and_its_field_and_tombstones_pass() {
    let Some(broker) = start().filter(|_| !millrace_tests::broker::has_several_nodes()) else { return };
    let other = register(broker.http(), "other-value", "AVRO", "\"string\"");
    let (good, cut) = (order(1, "a@b.c", "eu"), &order(1, "a@b.c", "eu")[..9]);
    let (foreign, unknown) = ([frame(other), vec![0]].concat(), frame(77));
    let all = [Some(&good[..]), Some(b"text"), None, Some(&foreign), Some(&unknown), Some(cut)];
    let of_ids = [
        (1, "the value is not valid: it does not begin with a zero and the id of a schema".to_owned()),
        (3, "the value is not valid: its schema 2 is no version of the subject orders-value".to_owned()),
        (4, "the value is not valid: the registry has no schema with the id 77".to_owned()),
    ];
    create(&broker, "orders", &["confluent.value.schema.validation=true", "retention.ms=-1"]);
    create(&broker, "checked", &["millrace.value.validation=payload", "millrace.value.subject=orders-value"]);
    for codec in [Compression::None, Compression::Zstd] {
        assert_eq!(refusals(&broker, "orders", codec, &all), of_ids);
        assert_eq!(refusals(&broker, "orders", codec, &[Some(&good), None, Some(cut)]), []);
        let refused = refusals(&broker, "checked", codec, &all);
        assert_eq!((&refused[..3], refused[3].0), (&of_ids[..], 5));
        has(&refused[3].1, "it does not match the schema 1: field email: ");
    }
    assert_eq!(stored(&broker, "orders", 6).len(), 6, "nothing of a refused batch is stored");
    has(&done(&broker, &["plugin", "refusals", "checked"], ""), "field email");

    ok(broker.http(), "DELETE /subjects/orders-value", &Value::Null);
    has(&refusals(&broker, "orders", Compression::None, &[Some(&good)])[0].1, "is no version of the subject");
}

#[test]
fn subjects_follow_the_strategy_and_the_context_and_an_id_can_be_in_a_header() {
    let Some(broker) = start() else { return };
    let strategy =
        "confluent.value.subject.name.strategy=io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
    create(&broker, "mixed", &["millrace.value.validation=payload", strategy, "retention.ms=-1"]);
    has(&post(&broker, "mixed", &order(1, "a", "eu")).1, "is no version of the subject mixed-Order");
    register(broker.http(), "mixed-Order", "AVRO", ORDER);
    let guid = get(broker.http(), "/subjects/mixed-Order/versions/1")["guid"].as_str().unwrap().parse::<uuid::Uuid>();
    let by_guid = [&[1][..], guid.unwrap().as_bytes()].concat();
    let in_header = |frame: &[u8]| record(&payload(2, "b", "us")).header("__value_schema_id", Some(frame));
    store(&broker, "mixed", &[record(&order(1, "a", "eu")), in_header(&by_guid), in_header(&frame(1))]);
    assert!(send(&broker, "mixed", &[in_header(&frame(9))])[0].is_err());
    assert_eq!(
        values(&broker, "mixed", 3),
        [order_json(1, "a", "eu"), order_json(2, "b", "us"), order_json(2, "b", "us")]
    );

    create(&broker, "eu", &["confluent.value.schema.validation=true", "confluent.schema.validation.context.name=eu"]);
    has(&post(&broker, "eu", &order(1, "a", "eu")).1, "the registry has no schema with the id 1");
    assert_eq!(register(broker.http(), ":.eu:eu-value", "AVRO", "\"int\""), 1);
    assert_eq!(post(&broker, "eu", &[frame(1), vec![14]].concat()).0, 200);
    assert_eq!(values(&broker, "eu", 1), ["7"]);
}

#[test]
fn a_compacted_topic_with_validation_still_needs_keys() {
    let Some(broker) = start() else { return };
    create(&broker, "orders", &["millrace.value.validation=id", "cleanup.policy=compact"]);
    // The second time, the schema is known at once.
    for _ in 0..2 {
        has(&post(&broker, "orders", &order(1, "a", "eu")).1, "without key");
    }
}

#[test]
fn a_payload_that_claims_too_much_is_refused_with_the_limit() {
    let Some(broker) = start() else { return };
    let nested = r#"{"type":"record","name":"N","fields":[{"name":"next","type":["null","N"]}]}"#;
    for (topic, schema, payload) in [
        ("nulls", r#"{"type":"array","items":"null"}"#, vec![0x80, 0xa8, 0xd6, 0xb9, 0x07, 0]),
        ("nested", nested, [vec![2; 1000], vec![0]].concat()),
    ] {
        let id = register(broker.http(), &format!("{topic}-value"), "AVRO", schema);
        create(&broker, topic, &["millrace.value.validation=payload"]);
        assert!(send(&broker, topic, &[record(&[frame(id), payload].concat())])[0].is_err(), "{topic}");
        has(&done(&broker, &["plugin", "refusals", topic], ""), "does not match the schema");
    }
}
