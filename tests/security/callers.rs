//! Plugins that ask who calls, with librdkafka and the topic files of the manual.

use std::fs;
use std::sync::Barrier;

use millrace_protocol::messages::CreateAclsRequest;
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_tests::node::Node;
use millrace_tests::patience::PATIENCE;
use millrace_tests::{paths, patience, ports, rest, wire};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, Headers as _, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer as _};
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use serde_json::{Value, json};

const READ: i8 = 3;
const WRITE: i8 = 4;

/// Returns a node file with passwords on the listener `sasl`. Clients of the listener `open` and of the HTTP port have all rights.
fn node_file(head: &str) -> String {
    let users = ["admin", "alice", "bob"].map(|user| format!("user_{user}=\"{user}-password\"")).join(" ");
    let login = format!("org.apache.kafka.common.security.plain.PlainLoginModule required {users};");
    format!(
        r#"{head}
[config]
"listeners" = "OPEN://127.0.0.1:<open>,SASL://127.0.0.1:<sasl>"
"listener.security.protocol.map" = "OPEN:PLAINTEXT,SASL:SASL_PLAINTEXT"
"inter.broker.listener.name" = "OPEN"
"sasl.enabled.mechanisms" = "PLAIN"
"listener.name.sasl.plain.sasl.jaas.config" = '{login}'
"authorizer.class.name" = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"super.users" = "User:admin;User:ANONYMOUS"
"offsets.topic.num.partitions" = 1
"transaction.state.log.num.partitions" = 1
"#
    )
}

/// Sends a request such as `POST /v1/apply` to the HTTP port, and returns the status and the body of the response.
fn ask(node: &Node, route: &str, body: &Value) -> (u16, String) {
    let (method, path) = route.split_once(' ').unwrap();
    rest::call(node.port("http"), method, path, Some(body).filter(|body| !body.is_null())).unwrap()
}

#[track_caller]
fn succeed(node: &Node, route: &str, body: &Value) -> String {
    let (status, body) = ask(node, route, body);
    assert!((200..300).contains(&status), "{route}: {status} {body}");
    body
}

fn files(texts: &[&str]) -> Value {
    let file = |(at, text)| json!({"file": format!("{at}.toml"), "text": text});
    json!({"files": Vec::from_iter(texts.iter().enumerate().map(file))})
}

/// Applies the files of the manual, with further keys for `orders`. All users may write to `orders`, and read only its views.
fn apply_manual(node: &Node, keys: &str) {
    let page = fs::read_to_string(paths::root().join("broker/docs/security/views.md")).unwrap();
    let page = page.replace("name = \"orders\"\n", &format!("name = \"orders\"\n{keys}\n"));
    let texts = Vec::from_iter(page.split("```toml\n").skip(1).map(|block| block.split("```").next().unwrap()));
    succeed(node, "POST /v1/apply", &files(&texts));
    let acls = [(WRITE, "orders"), (READ, "my-orders"), (READ, "orders-masked")].map(|(operation, topic)| {
        let literal = AclCreation::default().with_resource_type(2).with_resource_pattern_type(3);
        let for_all = literal.with_principal("User:*".into()).with_host("*".into()).with_permission_type(3);
        for_all.with_resource_name(topic.into()).with_operation(operation)
    });
    let created = wire::ask(&node.address("open"), &CreateAclsRequest::default().with_creations(acls.into())).unwrap();
    assert!(created.results.iter().all(|result| result.error_code == 0), "{created:?}");
}

fn client(node: &Node, user: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.address("sasl")).set("security.protocol", "SASL_PLAINTEXT");
    config.set("sasl.mechanism", "PLAIN").set("sasl.username", user).set("sasl.password", format!("{user}-password"));
    config
}

fn order(tenant: impl Into<Value>, number: i64) -> Value {
    json!({"tenant": tenant.into(), "number": number, "email": "someone@example.com"})
}

/// Produces values without waiting for one before the next. Each has a forged header, and its number as its timestamp.
fn produce(producer: &FutureProducer, topic: &str, values: &[Value]) -> Vec<Result<(), RDKafkaErrorCode>> {
    let send = |value: &Value| {
        let (text, forged) = (value.to_string(), Header { key: "producer", value: Some("User:admin") });
        let record = FutureRecord::<(), _>::to(topic).headers(OwnedHeaders::new().insert(forged));
        let record = record.timestamp(timestamp(value["number"].as_i64().unwrap_or(0)));
        producer.send_result(if value.is_null() { record } else { record.payload(&text) }).unwrap()
    };
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let wait = |sent| match patience::during(&"a delivery", || runtime.block_on(sent)) {
        Ok(Ok(_)) => Ok(()),
        Ok(Err((KafkaError::MessageProduction(code), _))) => Err(code),
        other => panic!("{other:?}"),
    };
    Vec::from_iter(values.iter().map(send)).into_iter().map(wait).collect()
}

/// Returns a time at which retention has not deleted a record yet.
fn timestamp(number: i64) -> i64 {
    static START: std::sync::LazyLock<i64> =
        std::sync::LazyLock::new(|| rdkafka::Timestamp::now().to_millis().unwrap());
    *START + number
}

fn consumer(node: &Node, user: &str) -> BaseConsumer {
    let mut config = client(node, user);
    config.set("group.id", user).set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    config.set("fetch.wait.max.ms", "10").create().unwrap()
}

fn position(topic: &str, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, offset).unwrap();
    list
}

/// Reads a topic to its end. Each value gets a field `producer` with the headers of that name.
fn read(node: &Node, user: &str, topic: &str) -> Result<Vec<Value>, RDKafkaErrorCode> {
    let (consumer, mut values) = (consumer(node, user), Vec::new());
    consumer.assign(&position(topic, Offset::Offset(0))).unwrap();
    loop {
        let record = match consumer.poll(PATIENCE).unwrap() {
            Ok(record) => record,
            Err(KafkaError::PartitionEOF(_)) => return Ok(values),
            // It needs no group for partitions that it has chosen itself.
            Err(KafkaError::MessageConsumption(RDKafkaErrorCode::GroupAuthorizationFailed)) => continue,
            Err(error) => return Err(error.rdkafka_error_code().unwrap()),
        };
        let headers = record.headers().into_iter().flat_map(|all| all.iter()).filter(|it| it.key == "producer");
        let mut value: Value = serde_json::from_slice(record.payload().unwrap()).unwrap();
        value["producer"] = headers.map(|header| json!(header.value.map(String::from_utf8_lossy))).collect();
        values.push(value);
    }
}

fn column(values: &[Value], field: &str) -> Value {
    values.iter().map(|value| value[field].clone()).collect()
}

/// Returns the number of records that the plugins of a topic have got.
fn records_of_plugins(node: &Node, topic: &str) -> u64 {
    let metrics = succeed(node, "GET /metrics", &Value::Null);
    let is_it =
        |line: &&str| line.starts_with("millrace_plugin_records_total{") && line.contains(&format!("\"{topic}\""));
    metrics.lines().find(is_it).unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn two_users_read_one_view_at_the_same_time_and_each_gets_only_its_rows() {
    let node = Node::with(&node_file(""));
    apply_manual(&node, "");
    let users = [("alice", [1, 2, 3, 7, 8, 9]), ("bob", [4, 5, 6, 10, 11, 12])];
    let producers = users.map(|(user, _)| client(&node, user).set("batch.num.messages", "2").create().unwrap());
    for half in [0..3, 3..6] {
        for ((user, numbers), producer) in users.iter().zip(&producers) {
            let orders = Vec::from_iter(numbers[half.clone()].iter().map(|number| order(*user, *number)));
            assert_eq!(produce(producer, "orders", &orders), [Ok(()); 3]);
        }
    }
    let together = Barrier::new(4);
    std::thread::scope(|scope| {
        for (user, numbers) in users.iter().chain(&users) {
            scope.spawn(|| {
                together.wait();
                assert_eq!(column(&read(&node, user, "my-orders").unwrap(), "number"), json!(*numbers));
                let masked = read(&node, user, "orders-masked").unwrap();
                assert_eq!(column(&masked, "email"), json!(vec!["***"; 12]));
            });
        }
    });
    // The two consumers of a user have shared their runs, and all four those of the view that does not ask.
    assert_eq!(["my-orders", "orders-masked"].map(|view| records_of_plugins(&node, view)), [24, 12]);
    assert_eq!(read(&node, "admin", "my-orders"), Ok(Vec::new()));
    assert_eq!(read(&node, "alice", "orders"), Err(RDKafkaErrorCode::TopicAuthorizationFailed));

    // Offset 0 is the control record that names the plugins.
    for (user, offset) in [("alice", 7), ("bob", 4)] {
        let found =
            consumer(&node, user).offsets_for_times(position("my-orders", Offset::Offset(timestamp(4))), PATIENCE);
        assert_eq!(found.unwrap().elements()[0].offset(), Offset::Offset(offset), "{user}");
    }
}

#[test]
fn two_users_cannot_share_a_queue_on_a_view_that_asks_who_calls() {
    let node = Node::with(&node_file(""));
    apply_manual(&node, "");
    let settings = tempfile::NamedTempFile::new().unwrap();
    let login = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"admin-password\";";
    fs::write(&settings, format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n"))
        .unwrap();
    let producer = client(&node, "alice").create().unwrap();
    for (view, is_refused) in [("orders-masked", false), ("my-orders", true)] {
        let mut worker = millrace_tests::queue::Worker::join(&node.address("open"), view, view);
        for number in [1, 2] {
            worker.fetch(1, 1_000).unwrap();
            assert_eq!(produce(&producer, "orders", &[order("alice", number)]), [Ok(())]);
        }
        let mut other = std::process::Command::new(millrace_tests::broker::millrace());
        other.args(["consume", view, "--queue", view, "--kafka", &node.address("sasl"), "--command-config"]);
        let output = other.arg(settings.path()).output().unwrap();
        let says_why = String::from_utf8_lossy(&output.stderr).contains("another user reads it");
        assert_eq!((says_why, output.stdout.is_empty()), (is_refused, is_refused), "{output:?}");
    }
}

#[test]
fn a_forged_tenant_is_refused_and_a_forged_header_is_replaced() {
    let node = Node::with(&node_file(""));
    apply_manual(&node, "");
    let alice = client(&node, "alice").create().unwrap();
    for forged in [order("bob", 1), order(["alice", "bob"], 1), json!({"number": 1}), Value::Null] {
        assert_eq!(
            produce(&alice, "orders", std::slice::from_ref(&forged)),
            [Err(RDKafkaErrorCode::InvalidRecord)],
            "{forged}"
        );
    }
    assert_eq!(produce(&alice, "orders", &[order("alice", 2)]), [Ok(())]);

    // The first batch of a transaction is appended on another path.
    let admin: FutureProducer = client(&node, "admin").set("transactional.id", "t").create().unwrap();
    admin.init_transactions(PATIENCE).and_then(|()| admin.begin_transaction()).unwrap();
    assert_eq!(produce(&admin, "orders", &[order("admin", 3)]), [Ok(())]);
    admin.commit_transaction(PATIENCE).unwrap();
    let stored = patience::until(|| read(&node, "admin", "orders").unwrap(), |stored| stored.len() > 1);
    assert_eq!(column(&stored, "producer"), json!([["User:alice"], ["User:admin"]]));
}

#[test]
fn a_posted_record_has_its_user_as_the_caller_also_if_another_node_leads() {
    let seeds = [ports::free(), ports::free()].map(|port| format!("127.0.0.1:{port}"));
    let [leader, other] = [1, 2].map(|id| {
        let cluster = format!("[cluster]\nlisten = '{}'\nseeds = ['{}']", seeds[id - 1], seeds[0]);
        Node::with(&node_file(&format!("node-id = {id}\n{cluster}")))
    });
    apply_manual(&leader, "replica-assignment = [[1]]");
    let route = "POST /v1/topics/orders/records";
    for node in [&leader, &other] {
        patience::until(|| ask(node, route, &order("ANONYMOUS", 1)), |(status, _)| *status == 200);
        let (status, body) = ask(node, route, &order("admin", 2));
        assert!(status == 422 && body.contains("does not meet the condition"), "{status} {body}");
    }
    assert_eq!(column(&read(&leader, "admin", "orders").unwrap(), "producer"), json!(vec![["User:ANONYMOUS"]; 2]));
}

#[test]
fn neither_the_output_of_a_plugin_nor_a_redrive_passes_for_its_owner() {
    let node = Node::with(&node_file(""));
    apply_manual(&node, "");
    let copy = |name: &str| {
        format!(
            "[[plugin]]\nuse = 'filter-fields'\nname = '{name}'\nstage = 'follow'\noutputs = ['{name}']\non-fault = 'dead-letter'\n\
             config = {{ where = 'number exists' }}\n"
        )
    };
    let stamped = "[topic]\nname = 'stamped'\n[[plugin]]\nuse = 'add-headers'\nstage = 'produce'\nconfig.caller.producer = 'name'";
    let checked = "[topic]\nname = 'checked'\n[[plugin]]\nuse = 'filter-fields'\nstage = 'produce'\non-fault = 'dead-letter'\n\
                   config = { where = 'tenant == $caller.name', otherwise = 'reject' }";
    let inbox = format!("[topic]\nname = 'inbox'\n{}{}", copy("orders"), copy("stamped"));
    let [first, second] = ["checked", "inbox"].map(|topic| format!("[topic]\nname = '{topic}-dead-letters'"));
    succeed(&node, "POST /v1/apply", &files(&[stamped, checked, &inbox, &first, &second]));

    // The tenant of the records owns the plugins, and starts the redrive.
    let admin = client(&node, "admin").create().unwrap();
    for topic in ["inbox", "checked"] {
        assert_eq!(produce(&admin, topic, &[order("ANONYMOUS", 1)]), [Ok(())]);
    }
    let awaited = |topic, count| patience::until(|| read(&node, "admin", topic).unwrap(), |found| found.len() == count);
    assert_eq!(column(&awaited("stamped", 1), "producer"), json!([[null]]));
    awaited("inbox-dead-letters", 1);
    succeed(&node, "POST /v1/topics/checked-dead-letters/redrive", &json!({}));
    awaited("checked-dead-letters", 2);
    assert_eq!(["orders", "checked"].map(|topic| read(&node, "admin", topic).unwrap().len()), [0, 0]);
}

#[test]
fn a_sink_gets_the_rows_of_its_owner() {
    let dir = tempfile::tempdir().unwrap();
    let (node, path) = (Node::with(&node_file("")), dir.path().join("rows.jsonl"));
    apply_manual(&node, "");
    assert_eq!(produce(&client(&node, "alice").create().unwrap(), "orders", &[order("alice", 1)]), [Ok(())]);
    succeed(&node, "POST /v1/topics/orders/records", &order("ANONYMOUS", 2));
    let sink = json!({"connector.class": "file-sink", "topics": "my-orders", "file": path, "grants.write": dir.path()});
    succeed(&node, "PUT /connectors/rows/config", &sink);
    let written = patience::until(|| fs::read_to_string(&path).unwrap_or_default(), |text| text.contains("ANONYMOUS"));
    assert!(!written.contains("alice"), "{written}");
}
