//! Quotas: their requests, which are also run against Kafka, and their effect on connections and real clients.

use std::time::{Duration, Instant};

use millrace_peer::Peer;
use millrace_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::describe_client_quotas_request::ComponentData;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::*;
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_tests::broker::{Broker, Kind};
use millrace_tests::delay;
use millrace_tests::node::Node;
use millrace_tests::{librdkafka, patience, rest, tools, wire};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

const PLAIN: &str = "listen = \"127.0.0.1:<kafka>\"\n[config]\n";

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Splits `a=1,b` into its keys and values.
fn pairs(list: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    list.split_terminator(',').map(|item| item.split_once('=').map_or((item, None), |(key, value)| (key, Some(value))))
}

/// Returns the code and the message. A type without a name is the default, and a key without a value is removed.
fn alter(address: &str, entity: &str, values: &str, validate_only: bool) -> (i16, String) {
    let part = |(kind, name): (_, Option<_>)| {
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    let op = |(key, value): (_, Option<&str>)| {
        let op = OpData::default().with_key(text(key)).with_remove(value.is_none());
        op.with_value(value.map_or(0.0, |value| value.parse().unwrap()))
    };
    let entry = EntryData::default().with_entity(pairs(entity).map(part).collect());
    let entries = vec![entry.with_ops(pairs(values).map(op).collect())];
    let request = AlterClientQuotasRequest::default().with_entries(entries).with_validate_only(validate_only);
    let result = wire::ask(address, &request).unwrap().entries.remove(0);
    (result.error_code, result.error_message.unwrap_or_default().to_string())
}

fn set(address: &str, entity: &str, values: &str) {
    assert_eq!(alter(address, entity, values, false), (0, String::new()));
}

/// Returns a line for each entity, or the error. The name `*` matches all names and the default.
fn describe(address: &str, filter: &str, strict: bool) -> Vec<String> {
    let component = |(kind, name): (_, Option<&str>)| {
        let match_type = name.map_or(1, |name| if name == "*" { 2 } else { 0 });
        let component = ComponentData::default().with_entity_type(text(kind)).with_match_type(match_type);
        component.with_match(name.filter(|name| *name != "*").map(text))
    };
    let request = DescribeClientQuotasRequest::default().with_components(pairs(filter).map(component).collect());
    let response = wire::ask(address, &request.with_strict(strict)).unwrap();
    let error =
        (response.error_code != 0).then(|| format!("{} {}", response.error_code, response.error_message.unwrap()));
    let lines = response.entries.into_iter().flatten().map(|entry| {
        let parts =
            entry.entity.iter().map(|it| format!("{}={}", it.entity_type, it.entity_name.as_deref().unwrap_or("")));
        let mut words: Vec<_> = parts.chain(entry.values.iter().map(|it| format!("{}={}", it.key, it.value))).collect();
        words.sort();
        words.join(" ")
    });
    let mut lines: Vec<_> = lines.chain(error).collect();
    lines.sort();
    lines
}

fn create(name: &str, partitions: i32) -> CreateTopicsRequest {
    let topic = CreatableTopic::default().with_name(TopicName(text(name))).with_num_partitions(partitions);
    CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)])
}

fn metric(node: &Node, series: &str) -> f64 {
    let all = rest::call(node.port("http"), "GET", "/metrics", None).unwrap().1;
    all.lines().find_map(|line| line.strip_prefix(series)).map_or(0.0, |value| value.trim().parse().unwrap())
}

fn post(node: &Node, bytes: usize) -> (u16, String) {
    let path = "/v1/topics/orders/records";
    rest::send(node.port("http"), "POST", path, "application/octet-stream", &"x".repeat(bytes)).unwrap()
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
}

#[test]
fn quotas_are_validated_and_described_as_in_kafka() {
    let broker = Broker::start();
    let address = &broker.bootstrap();
    let refusals = [
        ("", "producer_byte_rate=1", "Invalid empty client quota entity"),
        ("group=a", "producer_byte_rate=1", "Unhandled client quota entity type: group"),
        ("user=", "producer_byte_rate=1", "Empty user not supported"),
        ("user=a,ip", "producer_byte_rate=1", "Invalid quota entity combination, IP entity should"),
        ("user=a", "connection_creation_rate=1", "Invalid configuration key connection_creation_rate"),
        ("ip", "producer_byte_rate=1", "Invalid configuration key producer_byte_rate"),
        ("user=a", "request_percentage=0", "Quota request_percentage must be greater than 0"),
        ("user=a", "request_percentage=1,producer_byte_rate=1.5", "producer_byte_rate cannot be a fractional value."),
        ("user=a", "consumer_byte_rate=1e19", "Proposed value for consumer_byte_rate is too large for a LONG."),
        ("ip", "connection_creation_rate=3e9", "Proposed value for connection_creation_rate is too large for an INT."),
    ];
    for (entity, values, expected) in refusals {
        let (code, message) = alter(address, entity, values, false);
        assert!(
            code == ErrorCode::InvalidRequest.code() && message.starts_with(expected),
            "{values}: {code} {message}"
        );
    }
    let twice = alter(address, "user=a", "request_percentage=1,request_percentage=2", false);
    assert_eq!(twice.0, ErrorCode::InvalidRequest.code());
    assert_eq!(alter(address, "user=b", "request_percentage=1", true).0, 0);
    set(address, "user=c", "no_such_key");
    set(address, "user=a", "producer_byte_rate=1000,request_percentage=12.5");
    set(address, "user=a,client-id", "consumer_byte_rate=2000");
    set(address, "client-id=app", "controller_mutation_rate=0.5");
    set(address, "user=a", "producer_byte_rate");
    set(address, "ip=10.0.0.1", "connection_creation_rate=7");
    let [both, client, ip, user] = [
        "client-id= consumer_byte_rate=2000 user=a",
        "client-id=app controller_mutation_rate=0.5",
        "connection_creation_rate=7 ip=10.0.0.1",
        "request_percentage=12.5 user=a",
    ];
    patience::until(|| describe(address, "", false), |all| *all == [both, client, ip, user]);
    let filters: [(_, _, &[&str]); 7] = [
        ("", true, &[]),
        ("user=a", false, &[both, user]),
        ("user=a", true, &[user]),
        ("client-id", false, &[both]),
        ("client-id=*", false, &[both, client]),
        ("group=a", false, &["35 Unsupported entity type group"]),
        ("user,user", false, &["42 Entity type user cannot appear more than once in the filter."]),
    ];
    for (filter, strict, expected) in filters {
        assert_eq!(describe(address, filter, strict), expected, "{filter} {strict}");
    }
    assert!(describe(address, "user,ip", false)[0].starts_with("42 Invalid entity filter component combination."));
    if Kind::from_environment() == Kind::Millrace {
        assert!(alter(address, "ip=localhost", "connection_creation_rate=1", false).1.contains("is not a valid IP"));
    }
}

#[needs(java)]
#[test]
#[ignore = "a further case: .ci/campaign full"]
fn kafka_configs_sets_and_describes_quotas() {
    let java = tools::java();
    let node = Node::with(PLAIN);
    let run = |arguments: &str| {
        let mut command = java.tool("org.apache.kafka.tools.ConfigCommand");
        tools::stdout(command.args(["--bootstrap-server", &node.address("kafka")]).args(arguments.split(' ')))
    };
    run("--alter --add-config producer_byte_rate=1024 --user alice --client-defaults");
    let described = run("--describe --entity-type users --entity-type clients");
    assert!(
        described.contains("user-principal 'alice', the default client-id are producer_byte_rate=1024.0"),
        "{described}"
    );
}

#[test]
fn a_throttled_fetch_mutes_its_connection_until_the_quota_changes_and_others_get_no_records() {
    let node = Node::with(PLAIN);
    let address = &node.address("kafka");
    let id = wire::ask(address, &create("orders", 1)).unwrap().topics[0].topic_id;
    assert_eq!(post(&node, 100_000).0, 200);
    set(address, "client-id=slow", "consumer_byte_rate=10");
    let partition = FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic_id(id).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_topics(vec![topic]).with_min_bytes(1).with_max_wait_ms(600_000);
    let fetch = async |peer: &mut Peer| {
        let response = peer.ask(&request).await.unwrap();
        let bytes = response.responses[0].partitions[0].records.as_ref().map_or(0, |records| records.len());
        (bytes > 100_000, response.throttle_time_ms > 9_000_000)
    };
    block_on(async {
        let connect = async |client_id| Peer::connect(address, client_id).await.unwrap();
        let mut first = connect("slow").await;
        assert_eq!(fetch(&mut first).await, (true, true));
        assert_eq!(fetch(&mut connect("slow").await).await, (false, true));
        assert_eq!(fetch(&mut connect("other").await).await, (true, false));
        let mut next = std::pin::pin!(fetch(&mut first));
        assert!(tokio::time::timeout(Duration::from_millis(300), &mut next).await.is_err());
        std::thread::scope(|scope| drop(scope.spawn(|| set(address, "client-id=slow", "consumer_byte_rate"))));
        assert_eq!(next.await, (true, false));
    });
    assert!(metric(&node, "millrace_throttled_seconds_total{quota=\"consumer_byte_rate\"}") > 18_000.0);
}

#[test]
fn a_producer_without_acks_is_held_up_and_posted_records_count_towards_the_same_quota() {
    let node = Node::with(PLAIN);
    let address = &node.address("kafka");
    wire::ask(address, &create("orders", 1)).unwrap();
    set(address, "user=ANONYMOUS", "producer_byte_rate=10");
    let mut config = librdkafka::config(address);
    let producer: BaseProducer = config.set("acks", "0").set("batch.num.messages", "1").create().unwrap();
    (0..5).for_each(|_| producer.send(BaseRecord::<(), _>::to("orders").payload(&[0; 10_000])).unwrap());
    producer.flush(Duration::from_secs(120)).unwrap();
    let appended = || metric(&node, "millrace_appended_records_total ");
    patience::until(appended, |records| *records > 0.0);
    let (status, error) = post(&node, 10);
    assert!(status == 503 && error.contains("User:ANONYMOUS has exceeded its producer_byte_rate"), "{status} {error}");
    assert_eq!(appended(), 1.0);
    set(address, "user=ANONYMOUS", "producer_byte_rate");
    patience::until(appended, |records| *records == 5.0);
    assert_eq!(post(&node, 10).0, 200);
}

#[test]
fn the_quota_of_a_user_applies_to_the_clients_that_log_in_as_that_user() {
    let node = Node::with(
        r#"[config]
"listeners" = "OPEN://127.0.0.1:<open>,SASL://127.0.0.1:<sasl>"
"listener.security.protocol.map" = "OPEN:PLAINTEXT,SASL:SASL_PLAINTEXT"
"inter.broker.listener.name" = "OPEN"
"sasl.enabled.mechanisms" = "PLAIN"
"listener.name.sasl.plain.sasl.jaas.config" = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="alice-password" user_bob="bob-password";'
"#,
    );
    wire::ask(&node.address("open"), &create("orders", 1)).unwrap();
    set(&node.address("open"), "user=alice", "producer_byte_rate=10");
    for (user, throttles) in [("bob", 0.0), ("alice", 1.0)] {
        let mut config = librdkafka::config(&node.address("sasl"));
        config.set("security.protocol", "SASL_PLAINTEXT").set("sasl.mechanism", "PLAIN").set("sasl.username", user);
        let producer: BaseProducer = config.set("sasl.password", format!("{user}-password")).create().unwrap();
        producer.send(BaseRecord::<(), _>::to("orders").payload(&[0; 10_000])).unwrap();
        producer.flush(Duration::from_secs(120)).unwrap();
        assert_eq!(metric(&node, "millrace_throttles_total{quota=\"producer_byte_rate\"}"), throttles, "{user}");
    }
}

#[test]
fn mutations_request_time_and_connections_are_limited() {
    let node = Node::with(PLAIN);
    let address = &node.address("kafka");
    set(address, "client-id=test", "controller_mutation_rate=0.001");
    let outcome = |request: CreateTopicsRequest| {
        let response = wire::ask(address, &request).unwrap();
        (response.topics[0].error_code, response.throttle_time_ms > 1_000_000)
    };
    assert_eq!(outcome(create("only-checked", 3).with_validate_only(true)), (0, false));
    assert_eq!(outcome(create("in/valid", 3)), (ErrorCode::InvalidTopicException.code(), false));
    assert_eq!(outcome(create("orders", 3)), (0, false));
    let refused = ErrorCode::ThrottlingQuotaExceeded.code();
    assert_eq!(outcome(create("payments", 1)), (refused, true));
    let orders = TopicName(text("orders"));
    let more = create_partitions_request::CreatePartitionsTopic::default().with_name(orders.clone()).with_count(4);
    let grow = CreatePartitionsRequest::default().with_topics(vec![more.with_assignments(None)]).with_timeout_ms(9000);
    assert_eq!(wire::ask(address, &grow).unwrap().results[0].error_code, refused);
    let topic = delete_topics_request::DeleteTopicState::default().with_name(Some(orders));
    let delete = DeleteTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(9000);
    assert_eq!(wire::ask(address, &delete).unwrap().responses[0].error_code, refused);

    set(address, "client-id=busy", "request_percentage=0.0000001");
    block_on(async {
        let mut peer = Peer::connect(address, "busy").await.unwrap();
        let began = Instant::now();
        let throttle = peer.ask(&MetadataRequest::default()).await.unwrap().throttle_time_ms;
        peer.ask(&MetadataRequest::default()).await.unwrap();
        assert!((1..=1000).contains(&throttle) && began.elapsed() >= Duration::from_secs(1), "{throttle}");
    });

    set(address, "ip=127.0.0.1", "connection_creation_rate=1");
    let connect = || {
        delay::pace(Duration::from_millis(100));
        Vec::from_iter((0..20).map(|_| std::net::TcpStream::connect(address).unwrap())).len()
    };
    patience::until(connect, |_| metric(&node, "millrace_connections_refused_total ") > 0.0);
    assert!(node.log().contains("their address exceeds its connection_creation_rate"));
}

#[test]
#[ignore = "measures for a minute: .ci/campaign measure quotas"]
fn librdkafka_gets_its_rate_within_a_tenth() {
    const RATE: f64 = 1e6;
    const RECORDS: u32 = 30_000;
    let node = Node::with(PLAIN);
    let address = &node.address("kafka");
    wire::ask(address, &create("orders", 1)).unwrap();
    set(address, "user", &format!("producer_byte_rate={RATE},consumer_byte_rate={RATE}"));
    let check = |what: &str, began: Instant| {
        let rate = f64::from(RECORDS) * 1000.0 / began.elapsed().as_secs_f64();
        eprintln!("{what}: {rate:.0} bytes of values a second");
        assert!((0.9 * RATE..1.1 * RATE).contains(&rate), "{what}: {rate}");
    };
    let (producer, began) = (librdkafka::config(address).create::<BaseProducer>().unwrap(), Instant::now());
    (0..RECORDS).for_each(|_| producer.send(BaseRecord::<(), _>::to("orders").payload(&[0; 1000])).unwrap());
    producer.flush(Duration::from_secs(120)).unwrap();
    check("produce", began);

    let mut config = librdkafka::config(address);
    let consumer: BaseConsumer = config.set("group.id", "unused").set("enable.auto.commit", "false").create().unwrap();
    let mut partitions = rdkafka::TopicPartitionList::new();
    partitions.add_partition_offset("orders", 0, rdkafka::Offset::Offset(0)).unwrap();
    consumer.assign(&partitions).unwrap();
    let began = Instant::now();
    (0..RECORDS).for_each(|_| drop(consumer.poll(Duration::from_secs(60)).unwrap().unwrap()));
    check("consume", began);
}
