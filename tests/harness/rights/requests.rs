//! At least one request of each kind. With the rights for them, they change little, so that they can be repeated.

use std::fmt::Debug;

use kafka_protocol::protocol::Request;
use millrace_protocol::messages::*;
use uuid::Uuid;

use super::Guarded;
use crate::batch::Raw;
use crate::queue::Member;

/// Sends requests and judges their responses.
pub trait Ask {
    /// Sends the request that `build` makes for a broker and a version. A case that begins with `list` is filtered instead of refused.
    fn ask<R: Request<Response: Debug>>(&mut self, case: &str, build: impl Fn(&Guarded, i16) -> R);
}

/// Makes a message with these fields.
macro_rules! new {
    ($($kind:ident)::+ { $($field:ident: $value:expr),* $(,)? }) => {{
        let mut message = $($kind)::+::default();
        $(message.$field = $value;)*
        message
    }};
}

fn topic(name: &'static str) -> TopicName {
    TopicName(name.into())
}

fn group(name: &'static str) -> GroupId {
    GroupId(name.into())
}

fn txn() -> TransactionalId {
    TransactionalId("txn-a".into())
}

/// No transactional id has this producer.
const STRANGER: ProducerId = ProducerId(999_999);

/// Sends each request.
pub fn each_request(to: &mut impl Ask) {
    records(to);
    topics(to);
    configs(to);
    groups(to);
    queues(to);
    streams(to);
    offsets(to);
    transactions(to);
    cluster(to);
    security(to);
}

pub(super) fn produce(it: &Guarded, id: Option<TransactionalId>) -> ProduceRequest {
    let batch = match id {
        Some(_) => Raw { attributes: 0x10, producer: (STRANGER.0, 0, 0), ..Raw::default() },
        None => Raw::default(),
    };
    let partition = new!(produce_request::PartitionProduceData { records: Some(batch.bytes()) });
    let data = new!(produce_request::TopicProduceData {
        name: topic("guarded"),
        topic_id: it.topic,
        partition_data: vec![partition]
    });
    new!(ProduceRequest { transactional_id: id, acks: -1, timeout_ms: 30_000, topic_data: vec![data] })
}

fn records(to: &mut impl Ask) {
    to.ask("plain", |it, _| produce(it, None));
    to.ask("transactional", |it, _| produce(it, Some(txn())));
    to.ask("missing", |it, _| {
        let mut request = produce(it, None);
        (request.topic_data[0].name, request.topic_data[0].topic_id) = (topic("missing"), Uuid::from_u128(7));
        request
    });
    for (case, name) in [("existing", "guarded"), ("missing", "missing")] {
        to.ask(case, |it, _| {
            let id = if name == "guarded" { it.topic } else { Uuid::from_u128(7) };
            let partition = new!(fetch_request::FetchPartition { partition_max_bytes: 1 });
            let wanted =
                new!(fetch_request::FetchTopic { topic: topic(name), topic_id: id, partitions: vec![partition] });
            new!(FetchRequest { topics: vec![wanted], session_epoch: -1 })
        });
        let partition = new!(list_offsets_request::ListOffsetsPartition { timestamp: -1 });
        let wanted = new!(list_offsets_request::ListOffsetsTopic { name: topic(name), partitions: vec![partition] });
        to.ask(case, |_, _| new!(ListOffsetsRequest { replica_id: BrokerId(-1), topics: vec![wanted.clone()] }));
        let wanted = new!(offset_for_leader_epoch_request::OffsetForLeaderTopic {
            topic: topic(name),
            partitions: vec![Default::default()]
        });
        to.ask(case, |_, _| new!(OffsetForLeaderEpochRequest { topics: vec![wanted.clone()] }));
        let wanted = new!(delete_records_request::DeleteRecordsTopic {
            name: topic(name),
            partitions: vec![Default::default()]
        });
        to.ask(case, |_, _| new!(DeleteRecordsRequest { topics: vec![wanted.clone()], timeout_ms: 30_000 }));
        let wanted = new!(describe_producers_request::TopicRequest { name: topic(name), partition_indexes: vec![0] });
        to.ask(case, |_, _| new!(DescribeProducersRequest { topics: vec![wanted.clone()] }));
    }
}

pub(super) fn create_topic(name: &'static str) -> CreateTopicsRequest {
    let wanted =
        new!(create_topics_request::CreatableTopic { name: topic(name), num_partitions: 2, replication_factor: 1 });
    new!(CreateTopicsRequest { topics: vec![wanted], timeout_ms: 30_000 })
}

fn topics(to: &mut impl Ask) {
    let metadata = |topics, version: i16| {
        new!(MetadataRequest {
            topics: topics,
            allow_auto_topic_creation: version < 4,
            include_topic_authorized_operations: version >= 8,
            include_cluster_authorized_operations: (8..=10).contains(&version),
        })
    };
    let named = |name| Some(vec![new!(metadata_request::MetadataRequestTopic { name: Some(topic(name)) })]);
    to.ask("list", |_, version| metadata((version == 0).then(Vec::new), version));
    to.ask("by name", |_, version| metadata(named("guarded"), version));
    to.ask("to be created", |_, version| metadata(named("not valid!"), version).with_allow_auto_topic_creation(true));
    to.ask("by id", |it, version| match version {
        ..12 => metadata(named("guarded"), version),
        _ => metadata(
            Some(vec![new!(metadata_request::MetadataRequestTopic { name: None, topic_id: it.topic })]),
            version,
        ),
    });
    to.ask("list", |_, _| new!(DescribeTopicPartitionsRequest { response_partition_limit: 100 }));
    for name in ["guarded", "missing"] {
        let wanted = new!(describe_topic_partitions_request::TopicRequest { name: topic(name) });
        to.ask(name, |_, _| {
            new!(DescribeTopicPartitionsRequest { topics: vec![wanted.clone()], response_partition_limit: 100 })
        });
        to.ask(name, |_, _| create_topic(name).with_validate_only(true));
        let wanted =
            new!(create_partitions_request::CreatePartitionsTopic { name: topic(name), count: 3, assignments: None });
        to.ask(name, |_, _| {
            new!(CreatePartitionsRequest { topics: vec![wanted.clone()], timeout_ms: 30_000, validate_only: true })
        });
    }
    to.ask("by id", |it, version| match version {
        ..6 => new!(DeleteTopicsRequest { topic_names: vec![topic("missing")], timeout_ms: 30_000 }),
        _ => new!(DeleteTopicsRequest {
            topics: vec![new!(delete_topics_request::DeleteTopicState { topic_id: it.doomed })],
            timeout_ms: 30_000
        }),
    });
    to.ask("by name", |_, version| match version {
        ..6 => new!(DeleteTopicsRequest { topic_names: vec![topic("doomed")], timeout_ms: 30_000 }),
        _ => new!(DeleteTopicsRequest {
            topics: vec![new!(delete_topics_request::DeleteTopicState { name: Some(topic("doomed")) })],
            timeout_ms: 30_000
        }),
    });
}

fn configs(to: &mut impl Ask) {
    for (kind, name, key, value) in [
        (2, "guarded", "retention.ms", "-1"),
        (2, "missing", "retention.ms", "-1"),
        (4, "1", "log.retention.ms", "-1"),
        (32, "group-b", "consumer.session.timeout.ms", "50000"),
    ] {
        let wanted = new!(describe_configs_request::DescribeConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configuration_keys: Some(vec![key.into()])
        });
        to.ask(name, |_, _| new!(DescribeConfigsRequest { resources: vec![wanted.clone()] }));
        let config = new!(alter_configs_request::AlterableConfig { name: key.into(), value: Some(value.into()) });
        let wanted = new!(alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: vec![config]
        });
        to.ask(name, |_, _| new!(AlterConfigsRequest { resources: vec![wanted.clone()], validate_only: true }));
        let config =
            new!(incremental_alter_configs_request::AlterableConfig { name: key.into(), value: Some(value.into()) });
        let wanted = new!(incremental_alter_configs_request::AlterConfigsResource {
            resource_type: kind,
            resource_name: name.into(),
            configs: vec![config]
        });
        to.ask(name, |_, _| {
            new!(IncrementalAlterConfigsRequest { resources: vec![wanted.clone()], validate_only: true })
        });
    }
    to.ask("all", |_, _| ListConfigResourcesRequest::default());
}

pub(super) fn heartbeat(epoch: i32) -> ConsumerGroupHeartbeatRequest {
    new!(ConsumerGroupHeartbeatRequest {
        group_id: group("group-b"),
        member_id: if epoch == 0 { "member" } else { "stranger" }.into(),
        member_epoch: epoch,
        subscribed_topic_names: Some(vec![topic("guarded")]),
    })
}

fn groups(to: &mut impl Ask) {
    for (key_type, key) in [(0, "group-a"), (1, "txn-a")] {
        to.ask(key, |_, version| match version {
            ..4 => new!(FindCoordinatorRequest { key_type: key_type, key: key.into() }),
            _ => new!(FindCoordinatorRequest { key_type: key_type, coordinator_keys: vec![key.into()] }),
        });
    }
    to.ask("without a session", |_, _| {
        new!(JoinGroupRequest { group_id: group("group-a"), protocol_type: "consumer".into() })
    });
    to.ask("stranger", |_, _| new!(HeartbeatRequest { group_id: group("group-a"), member_id: "stranger".into() }));
    to.ask("stranger", |_, _| {
        new!(SyncGroupRequest {
            group_id: group("group-a"),
            member_id: "stranger".into(),
            protocol_type: Some("consumer".into()),
            protocol_name: Some("range".into())
        })
    });
    to.ask("stranger", |_, version| match version {
        ..3 => new!(LeaveGroupRequest { group_id: group("group-a"), member_id: "stranger".into() }),
        _ => new!(LeaveGroupRequest {
            group_id: group("group-a"),
            members: vec![new!(leave_group_request::MemberIdentity { member_id: "stranger".into() })]
        }),
    });
    to.ask("existing", |_, version| {
        new!(DescribeGroupsRequest { groups: vec![group("group-a")], include_authorized_operations: version >= 3 })
    });
    to.ask("list", |_, _| ListGroupsRequest::default());
    to.ask("with members", |_, _| new!(DeleteGroupsRequest { groups_names: vec![group("group-b")] }));
    to.ask("stranger", |_, _| heartbeat(5));
    to.ask("existing", |_, _| {
        new!(ConsumerGroupDescribeRequest { group_ids: vec![group("group-b")], include_authorized_operations: true })
    });
}

pub(super) fn sharer(it: &Guarded, id: &str) -> Member {
    Member { group: "group-c".to_owned(), id: id.to_owned(), topic: it.topic, partition: 0 }
}

fn queues(to: &mut impl Ask) {
    to.ask("stranger", |it, _| sharer(it, "stranger").heartbeat(0, "guarded").with_member_epoch(5));
    to.ask("existing", |_, _| {
        new!(ShareGroupDescribeRequest { group_ids: vec![group("group-c")], include_authorized_operations: true })
    });
    to.ask("opens", |it, _| sharer(it, "member").fetch(0, 0, 0).with_share_acquire_mode(0));
    // Each version uses the next epoch of that session.
    to.ask("not held", |it, version| sharer(it, "member").acknowledge(version.into(), &[(0, 0, &[1])]));
    let partitions = vec![describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
        topic_name: topic("guarded"),
        partitions: vec![0],
    }];
    let wanted = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
        group_id: group("group-c"),
        topics: Some(partitions),
    };
    to.ask("existing", |_, _| DescribeShareGroupOffsetsRequest { groups: vec![wanted.clone()] });
    let wanted = alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
        topic_name: topic("guarded"),
        partitions: vec![<_>::default()],
    };
    to.ask("without members", |_, _| AlterShareGroupOffsetsRequest {
        group_id: group("group-d"),
        topics: vec![wanted.clone()],
    });
    let wanted =
        delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic { topic_name: topic("guarded") };
    to.ask("without members", |_, _| DeleteShareGroupOffsetsRequest {
        group_id: group("group-d"),
        topics: vec![wanted.clone()],
    });
    macro_rules! states {
        ($($module:ident::$request:ident::$topic:ident),*) => {$(
            to.ask("own", |it, _| $request { group_id: "raw".into(), topics: vec![$module::$topic { topic_id: it.topic, partitions: vec![<_>::default()] }] });
        )*};
    }
    states!(
        initialize_share_group_state_request::InitializeShareGroupStateRequest::InitializeStateData,
        read_share_group_state_request::ReadShareGroupStateRequest::ReadStateData,
        write_share_group_state_request::WriteShareGroupStateRequest::WriteStateData,
        read_share_group_state_summary_request::ReadShareGroupStateSummaryRequest::ReadStateSummaryData,
        delete_share_group_state_request::DeleteShareGroupStateRequest::DeleteStateData
    );
}

pub(super) fn streams_join() -> StreamsGroupHeartbeatRequest {
    let subtopology = new!(streams_group_heartbeat_request::Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec![topic("guarded")]
    });
    new!(StreamsGroupHeartbeatRequest {
        group_id: group("group-e"),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        process_id: Some("process".into()),
        topology: Some(streams_group_heartbeat_request::Topology { epoch: 0, subtopologies: vec![subtopology] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
    })
}

fn streams(to: &mut impl Ask) {
    to.ask("joins", |_, _| streams_join());
    to.ask("existing", |_, _| {
        new!(StreamsGroupDescribeRequest { group_ids: vec![group("group-e")], include_authorized_operations: true })
    });
    to.ask("existing", |_, _| {
        new!(StreamsGroupTopologyDescriptionUpdateRequest { group_id: group("group-e"), member_id: "member".into() })
    });
}

pub(super) fn commit(it: &Guarded) -> OffsetCommitRequest {
    let wanted = new!(offset_commit_request::OffsetCommitRequestTopic {
        name: topic("guarded"),
        topic_id: it.topic,
        partitions: vec![Default::default()]
    });
    new!(OffsetCommitRequest { group_id: group("group-a"), topics: vec![wanted] })
}

fn offsets(to: &mut impl Ask) {
    to.ask("existing", |it, _| commit(it));
    for (case, is_named) in [("all", false), ("named", true)] {
        to.ask(case, |it, version| {
            let old = new!(offset_fetch_request::OffsetFetchRequestTopic {
                name: topic("guarded"),
                partition_indexes: vec![0]
            });
            let wanted = new!(offset_fetch_request::OffsetFetchRequestTopics {
                name: topic("guarded"),
                topic_id: it.topic,
                partition_indexes: vec![0]
            });
            let wanted = new!(offset_fetch_request::OffsetFetchRequestGroup {
                group_id: group("group-a"),
                topics: is_named.then(|| vec![wanted])
            });
            match version {
                ..8 => new!(OffsetFetchRequest {
                    group_id: group("group-a"),
                    topics: (is_named || version < 2).then(|| vec![old])
                }),
                _ => new!(OffsetFetchRequest { groups: vec![wanted] }),
            }
        });
    }
    let partition = new!(offset_delete_request::OffsetDeleteRequestPartition { partition_index: 1 });
    let wanted =
        new!(offset_delete_request::OffsetDeleteRequestTopic { name: topic("guarded"), partitions: vec![partition] });
    to.ask("existing", |_, _| new!(OffsetDeleteRequest { group_id: group("group-a"), topics: vec![wanted.clone()] }));
}

pub(super) fn init_producer(id: Option<&'static str>) -> InitProducerIdRequest {
    new!(InitProducerIdRequest {
        transactional_id: id.map(|id| TransactionalId(id.into())),
        transaction_timeout_ms: 60_000
    })
}

fn transactions(to: &mut impl Ask) {
    to.ask("idempotent", |_, _| init_producer(None));
    to.ask("transactional", |_, _| init_producer(Some("txn-a")));
    let wanted =
        new!(add_partitions_to_txn_request::AddPartitionsToTxnTopic { name: topic("guarded"), partitions: vec![0] });
    let one = new!(add_partitions_to_txn_request::AddPartitionsToTxnTransaction {
        transactional_id: txn(),
        producer_id: STRANGER,
        topics: vec![wanted.clone()]
    });
    to.ask("stranger", |_, version| match version {
        ..4 => new!(AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: txn(),
            v3_and_below_producer_id: STRANGER,
            v3_and_below_topics: vec![wanted.clone()]
        }),
        _ => new!(AddPartitionsToTxnRequest { transactions: vec![one.clone()] }),
    });
    to.ask("stranger", |_, _| {
        new!(AddOffsetsToTxnRequest { transactional_id: txn(), producer_id: STRANGER, group_id: group("group-a") })
    });
    to.ask("stranger", |_, _| new!(EndTxnRequest { transactional_id: txn(), producer_id: STRANGER }));
    let wanted = new!(txn_offset_commit_request::TxnOffsetCommitRequestTopic {
        name: topic("guarded"),
        partitions: vec![Default::default()]
    });
    to.ask("stranger", |it, _| {
        new!(TxnOffsetCommitRequest {
            transactional_id: txn(),
            producer_id: STRANGER,
            group_id: group("group-a"),
            topics: vec![wanted.clone().with_topic_id(it.topic)]
        })
    });
    let wanted =
        new!(write_txn_markers_request::WritableTxnMarkerTopic { name: topic("missing"), partition_indexes: vec![0] });
    let marker = new!(write_txn_markers_request::WritableTxnMarker { producer_id: STRANGER, topics: vec![wanted] });
    to.ask("missing", |_, _| new!(WriteTxnMarkersRequest { markers: vec![marker.clone()] }));
    to.ask("existing", |_, _| new!(DescribeTransactionsRequest { transactional_ids: vec![txn()] }));
    to.ask("list", |_, _| ListTransactionsRequest::default());
}

fn cluster(to: &mut impl Ask) {
    to.ask("list", |_, _| new!(DescribeClusterRequest { include_cluster_authorized_operations: true }));
    to.ask("list", |_, _| new!(DescribeLogDirsRequest { topics: None }));
    let wanted =
        new!(alter_replica_log_dirs_request::AlterReplicaLogDirTopic { name: topic("guarded"), partitions: vec![0] });
    let dir =
        new!(alter_replica_log_dirs_request::AlterReplicaLogDir { path: "/missing".into(), topics: vec![wanted] });
    to.ask("missing", |_, _| new!(AlterReplicaLogDirsRequest { dirs: vec![dir.clone()] }));
    let wanted = new!(elect_leaders_request::TopicPartitions { topic: topic("guarded"), partitions: vec![0] });
    to.ask("needless", |_, _| new!(ElectLeadersRequest { topic_partitions: Some(vec![wanted.clone()]) }));
    let wanted = new!(alter_partition_reassignments_request::ReassignableTopic {
        name: topic("guarded"),
        partitions: vec![Default::default()]
    });
    to.ask("cancel", |_, _| new!(AlterPartitionReassignmentsRequest { topics: vec![wanted.clone()] }));
    to.ask("all", |_, _| ListPartitionReassignmentsRequest::default());
    let wanted = new!(describe_quorum_request::TopicData {
        topic_name: topic("__cluster_metadata"),
        partitions: vec![Default::default()]
    });
    to.ask("metadata", |_, _| new!(DescribeQuorumRequest { topics: vec![wanted.clone()] }));
    let update = new!(update_features_request::FeatureUpdateKey { feature: "missing".into(), max_version_level: 1 });
    to.ask("missing", |_, _| new!(UpdateFeaturesRequest { feature_updates: vec![update.clone()] }));
    to.ask("missing", |_, _| new!(UnregisterBrokerRequest { broker_id: BrokerId(77) }));
    to.ask("missing", |_, _| new!(UnregisterControllerRequest { controller_id: 77 }));
    to.ask("elsewhere", |_, _| {
        new!(AddRaftVoterRequest { cluster_id: Some("other".into()), voter_id: 77, timeout_ms: 30_000 })
    });
    to.ask("elsewhere", |_, _| new!(RemoveRaftVoterRequest { cluster_id: Some("other".into()), voter_id: 77 }));
}

pub(super) fn all_acls() -> DescribeAclsRequest {
    new!(DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    })
}

fn security(to: &mut impl Ask) {
    let acl = new!(create_acls_request::AclCreation {
        resource_type: 2,
        resource_name: "other".into(),
        principal: "User:other".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    });
    to.ask("invalid", |_, _| new!(CreateAclsRequest { creations: vec![acl.clone().with_resource_name("".into())] }));
    to.ask("missing", |_, _| all_acls().with_principal_filter(Some("User:missing".into())));
    let filter =
        new!(delete_acls_request::DeleteAclsFilter { resource_type_filter: 2, operation: 3, permission_type: 3 });
    to.ask("missing", |_, _| new!(DeleteAclsRequest { filters: vec![filter.clone()] }));
    to.ask("all", |_, _| DescribeClientQuotasRequest::default());
    let entity =
        new!(alter_client_quotas_request::EntityData { entity_type: "user".into(), entity_name: Some("other".into()) });
    let op = new!(alter_client_quotas_request::OpData { key: "producer_byte_rate".into(), value: 1000.0 });
    let entry = new!(alter_client_quotas_request::EntryData { entity: vec![entity], ops: vec![op] });
    to.ask("user", |_, _| new!(AlterClientQuotasRequest { entries: vec![entry.clone()], validate_only: true }));
    to.ask("all", |_, _| DescribeUserScramCredentialsRequest::default());
    let deletion =
        new!(alter_user_scram_credentials_request::ScramCredentialDeletion { name: "missing".into(), mechanism: 1 });
    to.ask("missing", |_, _| new!(AlterUserScramCredentialsRequest { deletions: vec![deletion.clone()] }));
    // An anonymous client gets no further than to the error that tokens need a login.
    to.ask("list", |_, _| CreateDelegationTokenRequest::default());
    to.ask("list", |_, _| RenewDelegationTokenRequest::default());
    to.ask("list", |_, _| ExpireDelegationTokenRequest::default());
    to.ask("list", |_, _| DescribeDelegationTokenRequest::default());
}
