//! Requests for a view: a topic that shows the records of another one after its plugins have processed them.

use super::node::{Node, Stages};
use super::records::{batch, name, produce};
use super::requests::{append, create, fetch, only, read};
use crate::Options;
use bytes::Bytes;
use futures::future::{BoxFuture, pending, ready};
use millrace_metadata::{Command, NewTopic, Placement};
use millrace_model::batch::HEADER_LEN;
use millrace_model::builder::Section;
use millrace_model::codec::Compression;
use millrace_model::record::Records;
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, BatchBuilder, Timestamp, TopicId, rewrite};
use millrace_partition::{BatchStage, RecordRejection, StageContext, StageOutcome};
use millrace_peer::Peer;
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use millrace_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use millrace_protocol::messages::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// Processes the batches of `public`: replaces `secret`, drops those with `drop`, refuses those with `halt`, and never ends with `slow`.
#[derive(Debug, Default)]
pub(super) struct Plugins {
    runs: AtomicUsize,
}

impl BatchStage for Plugins {
    fn run(&self, batch: Batch, context: StageContext) -> BoxFuture<'static, StageOutcome> {
        if &*context.topic != "public" {
            return Box::pin(ready(StageOutcome::Unchanged));
        }
        self.runs.fetch_add(1, Ordering::Relaxed);
        if batch.bytes().windows(4).any(|part| part == b"slow") {
            return Box::pin(pending());
        }
        Box::pin(async move {
            tokio::task::yield_now().await;
            process(&batch)
        })
    }
}

fn process(batch: &Batch) -> StageOutcome {
    let mut records = batch.bytes().to_vec();
    let find = |word: &[u8], records: &[u8]| records.windows(word.len()).position(|part| part == word);
    if find(b"halt", &records).is_some() {
        let records = vec![RecordRejection { index: 0, reason: "halt".into() }];
        return StageOutcome::Rejected { records, message: "halt".into() };
    }
    let section = if find(b"drop", &records).is_some() {
        Section::default()
    } else if let Some(at) = find(b"secret", &records) {
        records[at..at + 6].copy_from_slice(b"******");
        Section::encoded(records, batch.header().records_count, Some(0))
    } else {
        return StageOutcome::Unchanged;
    };
    StageOutcome::Replaced(rewrite::replace_records(batch.header(), section, Compression::None, None).unwrap())
}

struct Views {
    node: Node,
    plugins: Arc<Plugins>,
    client: Peer,
    orders: Uuid,
    public: Uuid,
}

impl Views {
    /// Starts a node with the topic `orders` of two partitions and its view `public`.
    async fn start() -> Self {
        let plugins = Arc::<Plugins>::default();
        let node = Node::with(&[], Options::default(), Stages(Some(plugins.clone()))).await;
        let mut client = node.client().await;
        let (orders, public) = (create(&mut client, "orders", 2).await, Uuid::from_u128(77));
        let topic = NewTopic {
            id: TopicId::new(public),
            name: "public".to_owned(),
            placement: Placement::View { of: TopicId::new(orders) },
            config: Default::default(),
            attachments: Vec::new(),
        };
        node.context.cluster.propose(Command::CreateTopics { topics: vec![topic] }).await.unwrap();
        node.context.partitions.opened(node.context.cluster.image().index(), &["public"]).await;
        Self { node, plugins, client, orders, public }
    }

    async fn write(&mut self, values: &[&str]) -> i64 {
        append(&mut self.client, "orders", self.orders, 0, values).await
    }

    async fn offset_at(&mut self, timestamp: i64) -> (i64, i64) {
        let partition = ListOffsetsPartition::default().with_timestamp(timestamp).with_current_leader_epoch(-1);
        let topic = ListOffsetsTopic::default().with_name(name("public")).with_partitions(vec![partition]);
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
        let partition = self.client.ask(&request).await.unwrap().topics.remove(0).partitions.remove(0);
        assert_eq!(partition.error_code, 0);
        (partition.offset, partition.timestamp)
    }

    fn fetch(&self, from: i64, wait: Duration) -> FetchRequest {
        fetch("public", self.public, &[(0, from)]).with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap())
    }

    fn runs(&self) -> usize {
        self.plugins.runs.load(Ordering::Relaxed)
    }
}

/// Returns the base offset and the records of each batch, as text without the other fields.
fn shown(records: Option<&Bytes>) -> Vec<(i64, String)> {
    let batches = Batch::all(records.cloned().unwrap_or_default()).map(|batch| {
        let batch = batch.unwrap();
        batch.check_crc().unwrap();
        let records = Records::new(&batch.bytes()[HEADER_LEN..], batch.header().records_count);
        let values = records.map(|record| str::from_utf8(record.unwrap().value().unwrap()).unwrap());
        (batch.header().base_offset.get(), values.collect())
    });
    batches.collect()
}

const LONG: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_of_a_view_get_what_its_plugins_leave_at_the_same_offsets() {
    let mut views = Views::start().await;
    for values in [&["plain"][..], &["drop", "drop"], &["secret"]] {
        views.write(values).await;
    }
    let expected = [(0, "plain".to_owned()), (1, String::new()), (3, "******".to_owned())];
    for version in [4, 11, 12, 13, 17] {
        let mut request = views.fetch(0, LONG);
        if version < 7 {
            request.session_epoch = 0;
        }
        let answer = read(&mut views.client, version, &request).await;
        let partition = only(&answer);
        assert_eq!((partition.error_code, partition.high_watermark), (0, 4), "version {version}");
        assert_eq!(shown(partition.records.as_ref()), expected, "version {version}");
    }
    assert_eq!(views.runs(), 3, "the results are kept for other consumers");
    let answer = read(&mut views.client, 12, &fetch("orders", views.orders, &[(0, 3)])).await;
    assert_eq!(shown(only(&answer).records.as_ref()), [(3, "secret".to_owned())], "the source has not changed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_has_the_partitions_leaders_and_offsets_of_its_source() {
    let mut views = Views::start().await;
    views.write(&["secret", "drop"]).await;
    let topics = ["orders", "public"].map(|it| MetadataRequestTopic::default().with_name(Some(name(it))));
    let request = MetadataRequest::default().with_topics(Some(topics.to_vec()));
    let answer = views.client.ask(&request).await.unwrap();
    assert_eq!(answer.topics[1].topic_id, views.public);
    assert_eq!(answer.topics[1].partitions.len(), 2);
    assert_eq!(answer.topics[0].partitions, answer.topics[1].partitions);

    for (timestamp, offset) in [(-1, 2), (-2, 0), (1_700_000_000_000, -1)] {
        assert_eq!(views.offset_at(timestamp).await.0, offset, "timestamp {timestamp}");
    }
    views.write(&["secret", "b"]).await;
    assert_eq!(views.offset_at(1_700_000_000_000).await.0, 2, "the records before it are hidden");
    let partition = OffsetForLeaderPartition::default().with_current_leader_epoch(-1).with_leader_epoch(0);
    let topic = OffsetForLeaderTopic::default().with_topic(name("public")).with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let answer = views.client.ask(&request).await.unwrap();
    assert_eq!((answer.topics[0].partitions[0].error_code, answer.topics[0].partitions[0].end_offset), (0, 4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_by_time_that_the_plugins_do_not_finish_tells_nothing_about_hidden_records() {
    for obstacle in ["halt", "slow"] {
        let mut views = Views::start().await;
        for value in ["drop", obstacle, "plain"] {
            views.write(&[value]).await;
        }
        assert_eq!(views.offset_at(7).await, (1, 7), "{obstacle}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_would_change_the_records_of_a_view_is_refused_with_an_error_that_is_not_retriable() {
    let mut views = Views::start().await;
    for version in [9, 13] {
        let request = produce("public", views.public, 0, batch(&["new"]));
        let sent = views.client.send_version(version, &request).await.unwrap();
        let answer: ProduceResponse = views.client.receive(sent).await.unwrap();
        let partition = &answer.responses[0].partition_responses[0];
        assert_eq!(partition.error_code, ErrorCode::InvalidRequest.code(), "version {version}");
        let reason = partition.error_message.as_deref();
        assert_eq!(reason, Some("public is a view of orders and stores nothing"), "version {version}");
    }
    let partition = DeleteRecordsPartition::default().with_offset(-1);
    let topic = DeleteRecordsTopic::default().with_name(name("public")).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000);
    let answer = views.client.ask(&request).await.unwrap();
    assert_eq!(answer.topics[0].partitions[0].error_code, ErrorCode::InvalidRequest.code());

    let topic = AddPartitionsToTxnTopic::default().with_name(name("public")).with_partitions(vec![0]);
    let request = AddPartitionsToTxnRequest::default().with_v3_and_below_topics(vec![topic]);
    let sent = views.client.send_version(3, &request).await.unwrap();
    let answer: AddPartitionsToTxnResponse = views.client.receive(sent).await.unwrap();
    let partition = &answer.results_by_topic_v3_and_below[0].results_by_partition[0];
    assert_eq!(partition.partition_error_code, ErrorCode::InvalidRequest.code());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_waits_until_the_plugins_leave_a_record() {
    let mut views = Views::start().await;
    // These are too few to be merged.
    for _ in 0..5 {
        views.write(&["drop"]).await;
    }
    let began = Instant::now();
    let request = views.fetch(0, Duration::from_millis(300));
    let answer = read(&mut views.client, 12, &request).await;
    assert!(began.elapsed() >= Duration::from_millis(300), "the response came after {:?}", began.elapsed());
    assert_eq!(shown(only(&answer).records.as_ref()).last(), Some(&(4, String::new())), "the consumer advances");

    let (mut one, mut other, request) = (views.node.client().await, views.node.client().await, views.fetch(0, LONG));
    let waiting = futures::future::join(read(&mut one, 12, &request), read(&mut other, 12, &request));
    let received = views.node.next_fetches(2);
    let writing = async {
        received.await;
        views.write(&["drop"]).await;
        views.write(&["secret"]).await;
    };
    let (answers, ()) = futures::join!(waiting, writing);
    for answer in [answers.0, answers.1] {
        assert_eq!(shown(only(&answer).records.as_ref()).last(), Some(&(6, "******".to_owned())));
    }
    assert_eq!(views.runs(), 7, "each batch passes the plugins once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backlog_of_small_batches_passes_the_plugins_together_and_only_once() {
    let mut views = Views::start().await;
    for _ in 0..17 {
        views.write(&["drop"]).await;
    }
    let request = views.fetch(0, Duration::from_millis(300));
    let answer = read(&mut views.client, 12, &request).await;
    assert_eq!(shown(only(&answer).records.as_ref()).last(), Some(&(16, String::new())), "the consumer advances");
    assert_eq!(views.runs(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_view_that_halts_reports_an_error_at_the_batch_and_repeats_it_slowly() {
    let mut views = Views::start().await;
    for values in ["plain", "halt", "plain"] {
        views.write(&[values]).await;
    }
    let request = views.fetch(0, LONG);
    let answer = read(&mut views.client, 12, &request).await;
    assert_eq!(shown(only(&answer).records.as_ref()), [(0, "plain".to_owned())], "the records before the batch");
    let began = Instant::now();
    let request = views.fetch(1, Duration::from_millis(300));
    let answer = read(&mut views.client, 12, &request).await;
    assert_eq!(only(&answer).error_code, ErrorCode::UnknownServerError.code());
    assert!(began.elapsed() >= Duration::from_millis(300), "the response came after {:?}", began.elapsed());
    let request = views.fetch(2, LONG);
    let answer = read(&mut views.client, 12, &request).await;
    assert_eq!(shown(only(&answer).records.as_ref()), [(2, "plain".to_owned())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_batch_holds_up_neither_the_response_nor_other_partitions() {
    let mut views = Views::start().await;
    views.write(&["slow"]).await;
    append(&mut views.client, "orders", views.orders, 1, &["secret"]).await;
    let request = fetch("public", views.public, &[(0, 0), (1, 0)]).with_max_wait_ms(60_000).with_min_bytes(1 << 20);
    let answer = read(&mut views.client, 12, &request).await;
    let [slow, other] = &answer.responses[0].partitions[..] else { panic!("{answer:?}") };
    assert_eq!((slow.error_code, slow.high_watermark, shown(slow.records.as_ref())), (0, 1, Vec::new()));
    assert_eq!(shown(other.records.as_ref()), [(0, "******".to_owned())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_of_all_sizes_are_the_same_when_they_come_from_the_cache() {
    let mut views = Views::start().await;
    let sizes = [10, 3900, 10, 50, 4000, 20_000, 9000, 10, 10, 70_000];
    let values =
        Vec::from_iter(sizes.iter().flat_map(|size| ["secret", "plain"].map(|it| it.to_owned() + &"x".repeat(*size))));
    for value in &values {
        let mut batch = BatchBuilder::new();
        batch.append(Timestamp::new(0), None, Some(value.as_bytes()), HeaderSource::None).unwrap();
        let request = produce("orders", views.orders, 0, batch.build().unwrap().into_bytes()).with_timeout_ms(60_000);
        let answer = views.client.ask(&request).await.unwrap();
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    }
    let expected = Vec::from_iter((0..).zip(values.iter().map(|value| value.replace("secret", "******"))));
    for from in [0, 0, 7] {
        let (request, expected) = (views.fetch(from, Duration::ZERO), &expected[from as usize..]);
        // A response has only the batches that the plugins finish within a second. Later ones find those in the cache.
        for attempt in 1.. {
            let began = Instant::now();
            let answer = read(&mut views.client, 12, &request).await;
            let (took, batches) = (began.elapsed(), shown(only(&answer).records.as_ref()));
            assert_eq!((only(&answer).error_code, &batches[..]), (0, &expected[..batches.len()]));
            if batches.len() == expected.len() {
                break;
            }
            assert!(took >= Duration::from_secs(1) && attempt < 60, "{} batches after {took:?}", batches.len());
        }
    }
    assert_eq!(views.runs(), values.len());
}
