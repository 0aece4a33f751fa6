//! The start of a node whose data directory comes from a restore point.

use super::*;
use millrace_bucket::sim::SimStore;
use millrace_bucket::{
    Head, PackBuilder, PartitionPoint, Point, PointRef, Seal, Stream, StreamId, TopicPoint, keys, section,
};
use millrace_config::bucket::BucketOptions;
use millrace_metadata::{Archive, BrokerRegistration, BucketAccess, Image, MetadataVersion};
use millrace_model::record::encode::HeaderSource;
use millrace_model::{Batch, BatchBuilder, BatchHeader, LeaderEpoch, NodeId, Offset, Timestamp};
use millrace_partition::Origin;
use std::path::Path;

const ORDERS: TopicPartition =
    TopicPartition { topic: TopicId::new(uuid::Uuid::from_u128(5)), partition: PartitionId::new(0) };
const STREAM: StreamId = StreamId { incarnation: 1, node: NodeId::new(7), epoch: 1, random: 0 };
const EPOCH: LeaderEpoch = LeaderEpoch::new(0);

fn record() -> Batch {
    let mut builder = BatchBuilder::new();
    builder.append(Timestamp::new(1), None, Some(b"v"), HeaderSource::None).unwrap();
    builder.build().unwrap()
}

/// Writes the restore point of a cluster whose node 7 has one record.
async fn fill(store: &SimStore, options: &NodeOptions, seams: &Seams) {
    let broker = BrokerRegistration {
        id: STREAM.node,
        host: "old".to_owned(),
        port: 9092,
        listeners: BTreeMap::new(),
        rack: None,
        incarnation: uuid::Uuid::from_u128(7),
        node_address: None,
        lost_unsynced: false,
    };
    let topics = vec![NewTopic { attachments: Vec::new(), ..topic(ORDERS.topic) }];
    let commands = vec![
        Command::Upgrade(MetadataVersion::OLDEST),
        Command::RegisterBroker(broker),
        Command::CreateTopics { topics },
    ];
    let image = serde_json::to_vec(&Image::default().apply(1, &Command::All(commands)).0).unwrap();
    let (seal, key) = (Seal::new(options.bucket.as_ref().unwrap()).unwrap(), keys::image(1, 0));
    store.insert(&key, seal.seal(&key, &section::frame(&image).unwrap(), &*seams.random));

    let (mut pack, batch) = (PackBuilder::default(), record());
    let assigned = BatchHeader::assigned(Offset::ZERO, batch.header().batch_length, EPOCH);
    pack.push(
        (ORDERS, EPOCH),
        Offset::ZERO,
        bytes::Bytes::from([&assigned[..], &batch.bytes()[assigned.len()..]].concat()),
    )
    .unwrap();
    let (pieces, pack) = pack.finish(0).unwrap();
    store.insert(&keys::pack(STREAM, 0), pieces.concat().into());

    let (start, end, archive) = (Offset::ZERO, Offset::new(1), Archive::EMPTY);
    let partitions = vec![PartitionPoint { start, stable: end, end, leader_epoch: EPOCH, archive, stream: 0 }];
    let topics = vec![TopicPoint { id: ORDERS.topic, name: "orders".to_owned(), partitions }];
    let streams = vec![Stream { id: STREAM, packs: vec![pack], next: 1 }];
    let reference = PointRef {
        number: 1,
        random: 0,
        incarnation: 1,
        time: Timestamp::new(1),
        image: key,
        precedes_deletion: false,
    };
    store.insert(
        &reference.key(),
        section::encode(&Point { index: 1, topics, streams, plugins: Vec::new(), stale: Vec::new(), origin: None })
            .unwrap(),
    );
    let head = Head {
        cluster_id: "old".to_owned(),
        incarnation: 1,
        random: 0,
        key_check: seal.key_check(&*seams.random),
        points: vec![reference],
        plugins: BTreeMap::new(),
    };
    head.store(open_backup(options, seams).unwrap().unwrap().bucket(), None).await.unwrap();
}

async fn node(dir: &Path, file: &str) -> (NodeOptions, Seams, Arc<SimStore>) {
    let overrides = Overrides { data_dir: Some(dir.join("data")), ..Overrides::default() };
    let mut options = NodeOptions::from_text(Some(("node.toml", file, dir)), &overrides).unwrap();
    options.bucket = Some(BucketOptions::directory(&dir.join("bucket"), "0123456789abcdef0123456789abcdef"));
    let machine = Seams::of_this_machine(Some(1), millrace_builtins::builtins());
    let store = SimStore::new(Arc::clone(&machine.random));
    let seams = Seams { store: Some(Arc::<SimStore>::clone(&store)), dial: Arc::new(millrace_peer::NoDial), ..machine };
    fill(&store, &options, &seams).await;
    (options, seams, store)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_node_leads_alone_whether_or_not_it_has_seeds() {
    let with_seeds = "node-id = 1\n[cluster]\nlisten = '127.0.0.1:9192'\nseeds = ['127.0.0.1:9192', '127.0.0.1:9193']";
    for file in ["", with_seeds] {
        let dir = tempfile::tempdir().unwrap();
        let (options, seams, _) = node(dir.path(), file).await;
        let restored = restore(&options, &seams, RestoreOptions::new(RestoreMode::TakeOver)).await.unwrap();
        let mut dirs = DataDirs::open(Arc::clone(&seams.disk), options.data_dir.clone(), &[]).unwrap();
        let address = HostPort { host: "localhost".into(), port: 9092 };
        let requests = NodeRequests::new(options.node_id, NodeServices::default());
        let cluster = joining::join(&mut dirs, &options, &seams, vec![address], requests).await.unwrap();
        let (metrics, dirs) = (Metrics::new(), Arc::new(dirs));
        let plugins = open_plugins(&options, &seams, &cluster, &metrics, None).await.unwrap();
        let counts = Arc::new(counters::Appends::new(&metrics));
        let partitions = open_partitions(&dirs, &options, &seams, &cluster, &plugins, counts, None).await.unwrap();
        cluster.unfence().await;
        let image = cluster.image();
        assert_eq!((image.cluster_id(), image.owned_incarnation()), (restored.image.cluster_id(), Some(2)));
        partitions.apply(&image).await;
        partitions.in_line_with(image.index()).await;
        let partition = partitions.get(ORDERS).unwrap();
        partition.append(record(), Origin::Client).await.unwrap();
        assert_eq!(partition.log_end(), Offset::new(2));
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_has_failed_cannot_be_started_but_can_be_repeated() {
    let dir = tempfile::tempdir().unwrap();
    let (options, seams, store) = node(dir.path(), "").await;
    let (how, puts) = (RestoreOptions::new(RestoreMode::Copy), store.counters().puts);
    // An object of the point that contradicts it ends the restore after that has begun to write.
    let key = keys::point(1, 0);
    let intact = store.object(&key).unwrap();
    let mut point: Point = section::decode(&intact).unwrap();
    point.topics[0].partitions[0].archive.end = Offset::new(2);
    store.insert(&key, section::encode(&point).unwrap());
    assert!(matches!(restore(&options, &seams, how).await, Err(RestoreFailure::Point(_))));
    let refusal = first_start::check(&options, &*seams.disk).unwrap_err().to_string();
    assert!(refusal.contains("has not finished"), "{refusal}");
    store.insert(&key, intact);
    let restored = restore(&options, &seams, how).await.unwrap();
    assert_eq!((restored.image.bucket().unwrap().access, store.counters().puts), (BucketAccess::Copy, puts));
    first_start::check_restore_finished(&options, &*seams.disk).unwrap();
    assert!(matches!(restore(&options, &seams, how).await, Err(RestoreFailure::NotEmpty { .. })));
}
