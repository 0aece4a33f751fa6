//! Plugins at the follow stage on a running node.

mod idle;
mod rounds;

use super::super::*;
use bytes::Bytes;
use millrace_api::ApplyRequest;
use millrace_config::HostPort;
use millrace_control::ControlError;
use millrace_control_plan::Plan;
use millrace_files::topic::SourceFile;
use millrace_files::{NodeOptions, Overrides};
use millrace_follow::{FollowError, commit_as_leader};
use millrace_metadata::Command;
use millrace_model::builder::BatchBuilder;
use millrace_model::control::Marker;
use millrace_model::record::Records;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{
    Batch, Clock, Compression, PartitionId, ProducerEpoch, ProducerId, SystemClock, partition_of_key, rewrite,
};
use millrace_peer::Peer;
use millrace_plugin_types::RefusalInfo;
use millrace_protocol::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millrace_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DeleteGroupsRequest, EndTxnRequest, GroupId,
    InitProducerIdRequest, OffsetCommitRequest, ProduceRequest, TopicName, TransactionalId, TxnOffsetCommitRequest,
};
use millrace_protocol::{ErrorCode, StrBytes};
use millrace_server::net::Tcp;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpListener;

const ORDERS: &str = "[topic]\nname = \"orders\"\npartitions = 2\n";
const EU: &str = "[topic]\nname = \"eu\"\npartitions = 3\n";

/// Returns the topic file of `orders` with a filter that writes to `eu`.
fn filtered(from: &str) -> String {
    format!(
        "{ORDERS}[[plugin]]\nuse = \"filter-fields\"\nstage = \"follow\"\noutputs = [\"eu\"]\nfrom = \"{from}\"\n\
         config = {{ where = \"region == 'eu'\" }}\nlimits = {{ time = \"5s\" }}\n"
    )
}

struct Bench {
    node: Node,
    client: Peer,
}

impl Bench {
    async fn start(dir: &Path) -> Self {
        Self::start_with(dir, "", None).await
    }

    /// Starts a node with a node file, and with a socket for other nodes if the file has a `[cluster]` table.
    async fn start_with(dir: &Path, file: &str, for_nodes: Option<TcpListener>) -> Self {
        let overrides = Overrides { data_dir: Some(dir.join("data")), ..Overrides::default() };
        let options = NodeOptions::from_text(Some(("node.toml", file, dir)), &overrides).unwrap();
        let seams = super::compiling_seams();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let advertised = HostPort { host: "127.0.0.1".to_owned(), port: address.port() };
        let nodes = for_nodes.map(|listener| Tcp::new(listener, None, None));
        let listeners = Listeners { clients: vec![(Tcp::new(listener, None, None), advertised)], nodes };
        let node = Node::start_on(&options, seams, listeners).await.unwrap();
        Self { node, client: Peer::connect(address, "test").await.unwrap() }
    }

    async fn apply(&self, texts: &[&str]) {
        self.try_apply(texts).await.unwrap();
    }

    async fn try_apply(&self, texts: &[&str]) -> Result<Plan, ControlError> {
        let files = texts.iter().enumerate();
        let files = files.map(|(at, text)| SourceFile { file: format!("{at}.toml"), text: (*text).to_owned() });
        let request = ApplyRequest { files: files.collect(), ..ApplyRequest::default() };
        self.node.control().files.apply(&self.node.caller(), &request).await
    }

    /// Produces a batch to a partition of `orders`, if necessary again while the coordinator starts.
    async fn produce(&mut self, partition: i32, batch: Bytes, transactional: Option<&TransactionalId>) {
        let id = self.node.cluster().image().topic("orders").unwrap().id;
        let data = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
        let topic = TopicProduceData::default().with_topic_id(id.get()).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(5000)
            .with_transactional_id(transactional.cloned())
            .with_topic_data(vec![topic]);
        loop {
            let answer = self.client.ask(&request).await.unwrap();
            match ErrorCode::from_code(answer.responses[0].partition_responses[0].error_code).unwrap() {
                ErrorCode::None => return,
                ErrorCode::NotEnoughReplicas => tokio::time::sleep(Duration::from_millis(5)).await,
                error => panic!("{error}"),
            }
        }
    }

    /// Produces records in a transaction and ends it.
    async fn transact(&mut self, partition: i32, records: &[(&str, &str)], commit: bool) {
        let transactional = TransactionalId(StrBytes::from_static_str("test"));
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional.clone()))
            .with_transaction_timeout_ms(60_000)
            .with_producer_id((-1).into())
            .with_producer_epoch(-1);
        let (id, epoch) = loop {
            let answer = self.client.ask(&init).await.unwrap();
            if answer.error_code == 0 {
                break (answer.producer_id, answer.producer_epoch);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let builder = BatchBuilder::new().producer(ProducerId::new(id.0), ProducerEpoch::new(epoch), 0).transactional();
        self.produce(partition, built(builder, records), Some(&transactional)).await;
        let end = EndTxnRequest::default()
            .with_transactional_id(transactional)
            .with_producer_id(id)
            .with_producer_epoch(epoch)
            .with_committed(commit);
        assert_eq!(self.client.ask(&end).await.unwrap().error_code, 0);
    }

    /// Returns the committed records of a partition: keys and values.
    fn output(&self, topic: &str, partition: i32) -> Vec<(String, String)> {
        let image = self.node.cluster().image();
        let at = image.locate(topic, PartitionId::new(partition)).unwrap();
        let handle = self.node.partitions().get(at).unwrap();
        let (reader, upto) = (handle.reader(), handle.last_stable_offset());
        let mut from = reader.start_offset();
        // The producer of each record in a transaction without a marker.
        let mut found: Vec<(Option<ProducerId>, (String, String))> = Vec::new();
        while from < upto {
            let slice = reader.read(from, upto, 1 << 20, true).unwrap();
            for batch in Batch::all(slice.to_bytes().unwrap()).map(Result::unwrap) {
                let header = batch.header();
                from = header.next_offset();
                if let Some(Marker { producer_id, committed, .. }) = Marker::read(header, &batch.records_section()) {
                    found.retain(|(producer, _)| committed || *producer != Some(producer_id));
                    found.iter_mut().filter(|(producer, _)| *producer == Some(producer_id)).for_each(|it| it.0 = None);
                }
                if header.attributes.is_control() {
                    continue;
                }
                let plain = rewrite::plain_records(&batch, 1 << 20).unwrap();
                let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap_or_default().to_vec()).unwrap();
                let records = Records::new(&plain, header.records_count).map(Result::unwrap);
                let producer = header.attributes.is_transactional().then_some(header.producer_id);
                found.extend(records.map(|record| (producer, (text(record.key()), text(record.value())))));
            }
        }
        found.into_iter().map(|(_, record)| record).collect()
    }

    /// Waits until a plugin of `orders` has refused records, and returns the refusals.
    async fn refusals(&self) -> Vec<RefusalInfo> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            let found = self.node.control().plugins.refusals(&self.node.caller(), "orders").await.unwrap().refusals;
            if !found.is_empty() {
                return found;
            }
            assert!(tokio::time::Instant::now() < deadline);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until a partition has this many committed records, and returns them.
    async fn records(&self, topic: &str, partition: i32, count: usize) -> Vec<(String, String)> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            let found = self.output(topic, partition);
            if found.len() >= count {
                return found;
            }
            assert!(tokio::time::Instant::now() < deadline, "only {found:?} of {count} records");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until `eu` has this many records, and returns those of each partition.
    async fn outputs(&self, count: usize) -> [Vec<(String, String)>; 3] {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            let found = [0, 1, 2].map(|partition| self.output("eu", partition));
            if found.iter().map(Vec::len).sum::<usize>() >= count {
                return found;
            }
            assert!(tokio::time::Instant::now() < deadline, "only {found:?} of {count} records");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn built(mut builder: BatchBuilder, records: &[(&str, &str)]) -> Bytes {
    for (key, value) in records {
        let key = Some(key.as_bytes()).filter(|key| !key.is_empty());
        builder.append(SystemClock::default().now(), key, Some(value.as_bytes()), HeaderSource::None).unwrap();
    }
    builder.build().unwrap().into_bytes()
}

fn value(region: &str, number: usize) -> String {
    format!("{{\"region\":\"{region}\",\"number\":{number}}}")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_copies_each_committed_record_once_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[&filtered("beginning"), EU]).await;
    let mut expected: [Vec<(String, String)>; 3] = Default::default();
    let mut number = 0;
    for round in 0..2 {
        for codec in Compression::ALL {
            let records: Vec<_> = (number..number + 30).map(|n| (format!("key-{}", n % 7), n)).collect();
            number += 30;
            let values: Vec<_> = records.iter().map(|(_, n)| value(["eu", "us"][n % 2], *n)).collect();
            let records: Vec<_> = records.iter().zip(&values).map(|((key, _), v)| (key.as_str(), v.as_str())).collect();
            let batch = built(BatchBuilder::new().compression(codec, None), &records);
            bench.produce(0, batch, None).await;
            for (key, value) in records.iter().filter(|(_, value)| value.contains("eu")) {
                let partition = usize::try_from(partition_of_key(key.as_bytes(), 3)).unwrap();
                expected[partition].push(((*key).to_owned(), (*value).to_owned()));
            }
        }
        // Records without a key keep the number of their partition.
        let (aborted, committed) = (value("eu", 100_000 + round), value("eu", 200_000 + round));
        bench.transact(1, &[("", &aborted)], false).await;
        bench.transact(1, &[("", &committed)], true).await;
        expected[1].push((String::new(), committed));

        let count = expected.iter().map(Vec::len).sum();
        let found = bench.outputs(count).await;
        for partition in 0..3 {
            // The order of records of different source partitions is not determined.
            let split = |all: &[(String, String)]| -> (Vec<_>, Vec<_>) {
                all.iter().cloned().partition(|(key, _)| key.is_empty())
            };
            assert_eq!(split(&found[partition]), split(&expected[partition]), "partition {partition}");
        }
        bench.node.shutdown().await.unwrap();
        bench = Bench::start(dir.path()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_record_on_which_the_plugin_fails_stops_it_or_goes_to_the_dead_letter_topic() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[&filtered("beginning"), EU]).await;
    let values = [value("eu", 0), "no JSON".to_owned(), value("eu", 1)];
    let records: Vec<_> = values.iter().map(|value| ("", value.as_str())).collect();
    bench.produce(0, built(BatchBuilder::new(), &records), None).await;
    bench.refusals().await;
    let copied =
        |numbers: &[usize]| -> Vec<_> { numbers.iter().map(|number| (String::new(), value("eu", *number))).collect() };
    assert_eq!(bench.records("eu", 0, 1).await, copied(&[0]), "the plugin halts before the record");

    let faults = "[topic]\nname = \"orders-dead-letters\"\npartitions = 1\n";
    bench.apply(&[&format!("{}on-fault = \"dead-letter\"\n", filtered("beginning")), faults]).await;
    assert_eq!(bench.records("eu", 0, 2).await, copied(&[0, 1]));
    assert_eq!(bench.records("orders-dead-letters", 0, 1).await, [(String::new(), "no JSON".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fault_policy_applies_to_records_that_the_output_refuses() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    let strict = format!("{EU}[topic.config]\n\"cleanup.policy\" = \"compact\"\n\"max.message.bytes\" = 1000\n");
    bench.apply(&[&filtered("beginning"), &strict]).await;
    let [first, second, last, without_key] = [0, 1, 2, 3].map(|number| value("eu", number));
    let large = value(&format!("eu\", \"padding\": \"{}", "x".repeat(2000)), 4);
    bench.produce(0, built(BatchBuilder::new(), &[("a", &first)]), None).await;
    let records = [("a", &*second), ("", &without_key), ("a", &large), ("", &without_key), ("a", &last)];
    bench.produce(0, built(BatchBuilder::new(), &records), None).await;
    let refusals = bench.refusals().await;
    assert!(refusals[0].reason.contains("the topic eu refuses the record: Compacted topic"), "{refusals:?}");
    let keyed =
        |values: &[&String]| -> Vec<_> { values.iter().map(|value| ("a".to_owned(), (*value).clone())).collect() };
    let partition = usize::try_from(partition_of_key(b"a", 3)).unwrap();
    assert_eq!(bench.outputs(2).await[partition], keyed(&[&first, &second]), "the plugin halts before the record");

    let faults = "[topic]\nname = \"orders-dead-letters\"\npartitions = 1\n";
    bench.apply(&[&format!("{}on-fault = \"dead-letter\"\n", filtered("beginning")), faults]).await;
    assert_eq!(bench.outputs(3).await[partition], keyed(&[&first, &second, &last]));
    let dead_letters: Vec<_> =
        bench.records("orders-dead-letters", 0, 3).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(dead_letters, [without_key.clone(), large, without_key]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_router_writes_each_record_to_the_topic_of_its_region() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    let us = EU.replace("eu", "us");
    let router = |options: &str| {
        format!(
            "{ORDERS}[[plugin]]\nuse = \"route-by-field\"\noutputs = [\"us\", \"eu\"]\nlimits = {{ time = \"5s\" }}\n\
             config = {{ field = \"region\", routes = {{ eu = \"eu\", us = \"us\" }} }}\n{options}"
        )
    };
    for (options, reason) in [
        ("stage = \"follow\"\non-fault = \"pass\"", "a router has no fault policy pass"),
        ("stage = \"produce\"", "outputs is for plugins at the follow stage"),
    ] {
        let refused = bench.try_apply(&[&router(options), EU, &us]).await.unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
    let at_produce = router("stage = \"produce\"").replace("outputs = [\"us\", \"eu\"]\n", "");
    let refused = bench.try_apply(&[&at_produce]).await.unwrap_err().to_string();
    assert!(refused.contains("this plugin is a router, which needs stage = \"follow\""), "{refused}");
    let several = filtered("now").replace("[\"eu\"]", "[\"eu\", \"us\"]");
    let refused = bench.try_apply(&[&several, EU, &us]).await.unwrap_err().to_string();
    assert!(refused.contains("only a router can have several outputs"), "{refused}");

    let options = "stage = \"follow\"\non-fault = \"dead-letter\"";
    let faults = "[topic]\nname = \"orders-dead-letters\"\npartitions = 1\n";
    bench.apply(&[&router(options), EU, &us, faults]).await;
    let regions = ["eu", "us", "us", "asia", "eu", "us"];
    let values: Vec<_> = regions.iter().zip(0..).map(|(region, number)| value(region, number)).collect();
    let records: Vec<_> = values.iter().map(|value| ("", value.as_str())).collect();
    bench.produce(1, built(BatchBuilder::new().compression(Compression::Lz4, None), &records), None).await;
    for (topic, partition, region) in [("eu", 1, "eu"), ("us", 1, "us"), ("orders-dead-letters", 0, "asia")] {
        let expected: Vec<_> = values.iter().filter(|value| value.contains(region)).collect();
        let found = bench.records(topic, partition, expected.len()).await;
        assert_eq!(found.iter().map(|(_, value)| value).collect::<Vec<_>>(), expected, "{topic}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_else_changes_the_offset_of_a_plugin() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[&filtered("beginning"), EU]).await;
    let partition = OffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(7);
    let id = bench.node.cluster().image().topic("orders").unwrap().id.get();
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("orders")))
        .with_topic_id(id)
        .with_partitions(vec![partition]);
    let commit = |group: &'static str| {
        let request = OffsetCommitRequest::default().with_group_id(GroupId(StrBytes::from_static_str(group)));
        request.with_generation_id_or_member_epoch(-1).with_topics(vec![topic.clone()])
    };
    for (group, expected) in [
        ("millrace-follow/orders/filter-fields", ErrorCode::UnknownMemberId),
        ("millrace-follow/orders/other", ErrorCode::None),
    ] {
        let answer = bench.client.ask(&commit(group)).await.unwrap();
        assert_eq!(ErrorCode::from_code(answer.topics[0].partitions[0].error_code), Some(expected), "{group}");
    }
    let groups = ["millrace-follow/orders/filter-fields", "millrace-follow/orders/other"];
    let groups = groups.map(|group| GroupId(StrBytes::from_static_str(group))).to_vec();
    let answer = bench.client.ask(&DeleteGroupsRequest::default().with_groups_names(groups)).await.unwrap();
    let errors: Vec<_> = answer.results.iter().map(|result| ErrorCode::from_code(result.error_code).unwrap()).collect();
    assert_eq!(errors, [ErrorCode::NonEmptyGroup, ErrorCode::None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_fences_a_plugin_or_moves_its_offset_in_a_transaction() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[&filtered("beginning"), EU]).await;
    let (text, client) = (StrBytes::from_static_str, &mut bench.client);
    let commit = |id: &TransactionalId, group| {
        let partitions = vec![TxnOffsetCommitRequestPartition::default().with_committed_offset(7)];
        let topic =
            TxnOffsetCommitRequestTopic::default().with_name(TopicName(text("orders"))).with_partitions(partitions);
        let request =
            TxnOffsetCommitRequest::default().with_transactional_id(id.clone()).with_generation_id_or_member_epoch(-1);
        request.with_group_id(GroupId(text(group))).with_topics(vec![topic])
    };
    for id in ["millrace-follow/orders/filter-fields/0", "millrace-connect/shop/0"].map(|id| TransactionalId(text(id)))
    {
        let init =
            InitProducerIdRequest::default().with_transactional_id(Some(id.clone())).with_transaction_timeout_ms(1000);
        let topic = AddPartitionsToTxnTopic::default().with_name(TopicName(text("eu"))).with_partitions(vec![0]);
        let added = AddPartitionsToTxnTransaction::default().with_transactional_id(id.clone()).with_topics(vec![topic]);
        let added = client.ask(&AddPartitionsToTxnRequest::default().with_transactions(vec![added])).await.unwrap();
        let codes = [
            client.ask(&init).await.unwrap().error_code,
            added.results_by_transaction[0].topic_results[0].results_by_partition[0].partition_error_code,
            client.ask(&AddOffsetsToTxnRequest::default().with_transactional_id(id.clone())).await.unwrap().error_code,
            client.ask(&commit(&id, "other")).await.unwrap().topics[0].partitions[0].error_code,
            client.ask(&EndTxnRequest::default().with_transactional_id(id)).await.unwrap().error_code,
        ];
        assert_eq!(codes, [ErrorCode::TransactionalIdAuthorizationFailed.code(); 5]);
    }
    let answer = client.ask(&commit(&TransactionalId(text("own")), "millrace-follow/orders/filter-fields")).await;
    assert_eq!(answer.unwrap().topics[0].partitions[0].error_code, ErrorCode::GroupAuthorizationFailed.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_that_begins_now_gets_the_first_record_after_apply_and_begins_anew_when_it_is_added_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[ORDERS, EU]).await;
    let mut number = 0;
    for round in 1..=2 {
        for (text, times) in [(ORDERS.to_owned(), 2), (filtered("now"), 3)] {
            bench.apply(&[&text]).await;
            for _ in 0..times {
                let value = value("eu", number);
                number += 1;
                bench.produce(0, built(BatchBuilder::new(), &[("", &value)]), None).await;
            }
        }
        let [found, ..] = bench.outputs(3 * round).await;
        let expected = [2, 3, 4, 7, 8, 9];
        let expected: Vec<_> = expected.iter().take(3 * round).map(|n| (String::new(), value("eu", *n))).collect();
        assert_eq!(found, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_that_began_now_reads_later_partitions_from_their_beginning() {
    let dir = tempfile::tempdir().unwrap();
    let mut bench = Bench::start(dir.path()).await;
    bench.apply(&[&filtered("now"), EU]).await;
    // A client is faster than the task of the new partition.
    bench.node.following.abort();
    let topic = bench.node.cluster().image().topic("orders").unwrap().id;
    let more = millrace_metadata::NewPartitions { topic, total: 3, assignment: None, seed: 0 };
    bench.node.cluster().propose(Command::CreatePartitions { topics: vec![more] }).await.unwrap();
    bench.node.partitions().follow(&bench.node.cluster().image()).await;
    bench.produce(2, built(BatchBuilder::new(), &[("a", r#"{"region":"eu"}"#)]), None).await;
    bench.node.shutdown().await.unwrap();
    let bench = Bench::start(dir.path()).await;
    assert_eq!(bench.outputs(1).await.concat().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_task_of_a_former_leader_commits_nothing_after_that_of_a_later_one() {
    let dir = tempfile::tempdir().unwrap();
    let bench = Bench::start(dir.path()).await;
    bench.apply(&[ORDERS]).await;
    // Other errors are those of coordinators that are loading, or completing the last transaction.
    let is_fenced = async |epoch| loop {
        match commit_as_leader(&bench.node.io, "orders", millrace_model::LeaderEpoch::new(epoch)).await {
            Ok(()) => break false,
            Err(FollowError::TakenOver(_)) => break true,
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let all = async { [is_fenced(3).await, is_fenced(5).await, is_fenced(3).await, is_fenced(0).await] };
    let fenced = tokio::time::timeout(Duration::from_secs(120), all).await.unwrap();
    assert_eq!(fenced, [false, false, true, false], "the last one is the leader in the metadata, as after a recovery");
}
