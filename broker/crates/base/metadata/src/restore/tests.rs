//! Tests of the metadata after a restore.

use super::*;
use crate::schemas::SchemaChange;
use crate::{
    AlterPartition, BucketAccess, BucketChange, Command, ConnectorChange, ConnectorKind, ConnectorSpec, Goal,
    InternalFactors, MetadataVersion, NewTopic, Placement, PluginReference,
};
use millrace_model::Offset;
use uuid::Uuid;

const ORDERS: TopicId = TopicId::new(Uuid::from_u128(1));
const FACTORS: InternalFactors =
    InternalFactors { offsets: 3, transactions: 3, transactions_in_sync: 2, shares: 3, shares_in_sync: 2 };

fn registration(id: i32, directory: u128) -> BrokerRegistration {
    BrokerRegistration {
        id: NodeId::new(id),
        host: format!("node-{id}"),
        port: 9092,
        listeners: BTreeMap::new(),
        rack: None,
        incarnation: Uuid::from_u128(directory),
        node_address: None,
        lost_unsynced: false,
    }
}

fn after(image: &Image, commands: impl IntoIterator<Item = Command>) -> Image {
    commands.into_iter().fold(image.clone(), |image, command| {
        let (next, result) = image.apply(image.index() + 1, &command);
        assert!(result.is_ok(), "{command:?}: {result:?}");
        next
    })
}

fn bucket(incarnation: u64) -> ClusterBucket {
    ClusterBucket { url: "s3://backups".to_owned(), incarnation, access: BucketAccess::Owner }
}

/// Returns three brokers with a connector, and a topic of two partitions with three replicas, of which two must be in sync.
fn original() -> Image {
    let orders = NewTopic {
        id: ORDERS,
        name: "orders".to_owned(),
        placement: Placement::Spread { partitions: 2, factor: 3, seed: 0 },
        config: BTreeMap::from([("min.insync.replicas".to_owned(), "2".to_owned())]),
        attachments: Vec::new(),
    };
    let spec = ConnectorSpec {
        kind: ConnectorKind::Source,
        plugin: PluginReference::mirror(),
        settings: BTreeMap::new(),
        transforms: BTreeMap::new(),
        passwords: BTreeSet::new(),
        node: None,
        owner: None,
    };
    let commands = [
        Command::FormCluster { cluster_id: "old".to_owned() },
        Command::Upgrade(MetadataVersion::OLDEST),
        Command::RegisterBroker(registration(1, 1)),
        Command::RegisterBroker(registration(2, 2)),
        Command::RegisterBroker(registration(3, 3)),
        Command::RetireNode { id: NodeId::new(4), directory: Uuid::from_u128(4) },
        Command::CreateTopics { topics: vec![orders] },
        Command::AllocateProducerIds { count: 1000 },
        Command::Connector { name: "copy".to_owned(), change: ConnectorChange::Put(Box::new(spec)) },
        Command::Bucket(BucketChange::Begin(bucket(1))),
    ];
    after(&Image::default(), commands)
}

fn cluster(incarnation: u64) -> RestoredCluster {
    RestoredCluster {
        cluster_id: "new".to_owned(),
        broker: registration(2, 20),
        bucket: bucket(incarnation),
        index: 50,
        archives: Vec::new(),
        most_replicas: usize::MAX,
    }
}

fn started(cluster: RestoredCluster) -> Image {
    after(&original().restored(cluster), [Command::RegisterBroker(registration(2, 20))])
}

fn orders(image: &Image) -> &Topic {
    image.topic_by_id(ORDERS).unwrap()
}

/// Moves replicas until a goal is reached. New replicas are in sync at once.
fn reach(mut image: Image, goal: &Goal) -> Image {
    loop {
        let plan = image.plan_moves(goal, Some(10), Some(&FACTORS)).unwrap();
        if plan.commands.is_empty() {
            return image;
        }
        image = after(&image, plan.commands);
        let topic = orders(&image).clone();
        for (index, it) in topic.numbered().filter(|(_, it)| it.is_reassigned()) {
            let (leader_epoch, partition_epoch, isr) = (it.leader_epoch, it.partition_epoch, it.replicas.clone());
            let partitions = vec![AlterPartition { at: topic.at(index), leader_epoch, partition_epoch, isr }];
            let broker = image.broker(it.leader).unwrap().broker_epoch();
            image = after(&image, [Command::AlterPartitions { broker, partitions }]);
        }
    }
}

fn join(image: &Image, id: u8) -> Image {
    reach(after(image, [Command::RegisterBroker(registration(id.into(), 100 + u128::from(id)))]), &Goal::Spread)
}

#[test]
fn the_restored_broker_leads_everything_and_commits_alone() {
    let at = orders(&original()).at(millrace_model::PartitionId::new(1));
    let archive = Archive { version: 3, start: Offset::new(5), end: Offset::new(5), ..Archive::EMPTY };
    let image = started(RestoredCluster { archives: vec![(at, archive)], ..cluster(2) });
    assert_eq!((image.cluster_id(), image.brokers().len(), image.retired().len()), (Some("new"), 1, 0));
    assert_eq!((image.owned_incarnation(), image.archive(at)), (Some(2), archive));
    assert!(image.has_adopted(Uuid::from_u128(20)));
    for partition in &orders(&image).partitions {
        assert_eq!((partition.leader, &partition.isr), (NodeId::new(2), &vec![NodeId::new(2)]));
        assert_eq!(partition.min_insync(image.min_insync_replicas(orders(&image))), 1);
    }
    let connector = image.connector("copy").unwrap();
    assert_eq!((connector.target, connector.ending.len()), (TargetState::Paused, 0));
    assert_eq!(connector.run.broker, Some(image.broker(NodeId::new(2)).unwrap().broker_epoch()));
    assert_eq!(serde_json::from_str::<Image>(&serde_json::to_string(&image).unwrap()).unwrap(), image);
}

#[test]
fn each_restore_of_a_point_continues_far_above_the_one_before() {
    let numbers = |image: &Image| {
        let epoch = orders(image).partitions[0].leader_epoch.get();
        [i64::try_from(image.index()).unwrap(), image.next_producer_id().get(), epoch.into()]
    };
    let images = [original(), original().restored(cluster(2)), original().restored(cluster(3))];
    for pair in images.windows(2) {
        assert!(numbers(&pair[0]).into_iter().zip(numbers(&pair[1])).all(|(before, after)| after >= before + 10_000));
        assert_eq!(pair[1].first_producer_id(), pair[1].next_producer_id());
    }
}

#[test]
fn a_context_that_only_the_lost_voters_knew_uses_none_of_its_ids_again() {
    let image = after(&original(), [Command::Upgrade(MetadataVersion::V14)]);
    let stored = serde_json::to_string(&image.recovered(&BTreeSet::new()).0).unwrap();
    let recovered: Image = serde_json::from_str(&stored).unwrap();
    let subject = ":.shop:orders-value";
    let new = crate::schemas::NewVersion {
        subject: subject.to_owned(),
        definition: serde_json::from_str(r#"{"schemaType": "AVRO", "schema": "\"int\""}"#).unwrap(),
        guid: Uuid::nil(),
        id: None,
        version: None,
        time: 0,
        basis: recovered.schemas().basis(subject, &[]).unwrap(),
    };
    let (_, response) =
        recovered.apply(recovered.index() + 1, &Command::Schemas(SchemaChange::Register(Box::new(new))));
    assert_eq!(response, Ok(crate::Response::SchemaVersion { id: 10_001, version: 1 }));
}

#[test]
fn schema_ids_that_may_have_been_assigned_after_the_point_are_not_used_again() {
    let mut image = original();
    image.schemas.change(&SchemaChange::ReserveIds { context: "shop".to_owned(), last_id: 3 }).unwrap();
    let images = [image.restored(cluster(2)), image.restored(cluster(3)), image.recovered(&BTreeSet::new()).0];
    assert_eq!(images.map(|it| it.schemas().last_id("shop")), [10_003, 20_003, 10_003]);
}

#[test]
fn topics_regain_their_replicas_as_brokers_join_and_can_then_have_fewer() {
    let counts = |image: &Image| Vec::from_iter(orders(image).partitions.iter().map(|it| it.replicas.len()));
    let two = join(&started(cluster(2)), 1);
    assert_eq!((counts(&two), two.intended_factor(orders(&two))), (vec![2, 2], 3));
    assert_eq!(Vec::from_iter(two.lacking_replicas().map(|(topic, factor)| (topic.id, factor))), [(ORDERS, 3)]);
    let three = join(&two, 3);
    assert_eq!((counts(&three), three.lacking_replicas().count()), (vec![3, 3], 0));
    let lowered = reach(three, &Goal::Factor("orders".to_owned(), 2));
    assert_eq!(counts(&join(&lowered, 4)), [2, 2]);
}

#[test]
fn a_replication_factor_that_an_operator_chooses_replaces_the_former_one() {
    let chosen = reach(started(cluster(2)), &Goal::Factor("orders".to_owned(), 1));
    assert_eq!((chosen.lacking_replicas().count(), orders(&join(&chosen, 1)).replication_factor()), (0, 1));
    let limited = started(RestoredCluster { most_replicas: 2, ..cluster(2) });
    assert_eq!(limited.intended_factor(orders(&limited)), 2);
}

#[test]
fn a_copy_has_one_broker_and_ends_when_that_starts_again() {
    let id = |number| TopicId::new(Uuid::from_u128(number));
    let begin = |number, broker| {
        let (topic, name, broker) = (id(number), "gone".to_owned(), NodeId::new(broker));
        Command::Restore(RestoreChange::BeginCopy { topic, name, broker })
    };
    let end = |number| Command::Restore(RestoreChange::EndCopy(id(number)));
    let copying = after(&original(), [begin(7, 1)]);
    assert_eq!(Vec::from_iter(copying.topics_being_restored()), [(id(7), "gone")]);
    assert!(copying.apply(99, &begin(8, 2)).1.unwrap_err().to_string().contains("node 1 is restoring gone"));
    assert_eq!(after(&copying, [end(7)]).topics_being_restored().count(), 0);
    let restarted = after(&copying, [Command::RegisterBroker(registration(1, 1))]);
    assert_eq!(restarted.topics_being_restored().count(), 0);
    assert!(restarted.apply(99, &end(7)).1.is_err());
    assert_eq!(Vec::from_iter(after(&restarted, [begin(8, 2)]).topics_being_restored()), [(id(8), "gone")]);
}

#[test]
fn a_copy_ends_when_the_cluster_no_longer_owns_the_bucket_with_its_parts() {
    let topic = TopicId::new(Uuid::from_u128(7));
    let begin = RestoreChange::BeginCopy { topic, name: "gone".to_owned(), broker: NodeId::new(1) };
    let copying = after(&original(), [Command::Bucket(BucketChange::Begin(bucket(1))), Command::Restore(begin)]);
    let moved = ClusterBucket { url: "s3://moved".to_owned(), ..bucket(1) };
    for (change, continues) in [
        (BucketChange::Begin(bucket(1)), true),
        (BucketChange::Continue(moved.clone()), true),
        (BucketChange::Fence { incarnation: 2 }, true),
        (BucketChange::Fence { incarnation: 1 }, false),
        (BucketChange::Continue(bucket(2)), false),
        (BucketChange::Begin(moved), false),
        (BucketChange::End, false),
    ] {
        let command = Command::Bucket(change);
        let image = after(&copying, [command.clone()]);
        assert_eq!(image.topics_being_restored().count(), usize::from(continues), "{command:?}");
        let (_, ended) = image.apply(99, &Command::Restore(RestoreChange::EndCopy(topic)));
        assert_eq!(ended.is_ok(), continues, "{command:?}");
    }
}
