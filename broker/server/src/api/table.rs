//! The table of all requests that are served.

use super::{
    Call, Context, add_offsets_to_txn, add_partitions_to_txn, add_raft_voter, alter_configs,
    alter_partition_reassignments, alter_replica_log_dirs, answer, api_versions, consumer_group_describe,
    consumer_group_heartbeat, create_acls, create_partitions, create_topics, delete_acls, delete_groups,
    delete_records, delete_topics, describe_acls, describe_cluster, describe_configs, describe_groups,
    describe_log_dirs, describe_producers, describe_quorum, describe_topic_partitions, describe_transactions,
    elect_leaders, end_txn, fetch, find_coordinator, heartbeat, incremental_alter_configs, init_producer_id,
    join_group, leave_group, list_config_resources, list_groups, list_offsets, list_partition_reassignments,
    list_transactions, metadata, offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch, produce,
    remove_raft_voter, sync_group, txn_offset_commit, unregister_broker, update_features, write_txn_markers,
};
use crate::service::Answer;
use millrace_protocol::ApiKey;
use std::sync::Arc;

/// Whether a request needs authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Principal {
    /// Clients may send it before they authenticate.
    Unauthenticated,
    /// The client must have authenticated if the listener requires it.
    Authenticated,
}

/// The kind of resource to which an access rule applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The cluster.
    Cluster,
    /// Each topic that the request names.
    Topic,
    /// Each group that the request names.
    Group,
    /// The transactional id that the request names.
    TransactionalId,
    /// The topic, group or broker to which a config belongs.
    Config,
}

/// The operations in Kafka's access rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kafka's and documented there")]
pub enum Operation {
    Read,
    Write,
    Create,
    Delete,
    Describe,
    DescribeConfigs,
    Alter,
    AlterConfigs,
    IdempotentWrite,
}

/// The permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// No permission.
    Free,
    /// This operation on the resources that the request names.
    Needs(Operation, Resource),
}

/// The quota to which a request counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// Bytes produced.
    Produce,
    /// Bytes fetched.
    Fetch,
    /// Time spent on requests.
    Request,
    /// Partitions created and deleted.
    ControllerMutation,
    /// No quota.
    Exempt,
}

/// How requests are handled while earlier ones of the same connection are unanswered.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pipelining {
    /// Returns true if the request can be handled together with those that follow it.
    pub(super) can_batch: fn(&Call) -> bool,
    /// Handles such requests; see [`Service::call_batch`](crate::Service::call_batch).
    pub(super) handle_batch: fn(&Arc<Context>, Vec<Call>) -> Vec<Answer>,
}

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The key. Its versions are [`ApiKey::versions`]: those of Kafka 4.3.
    pub key: ApiKey,
    /// Whether clients may send it before they authenticate.
    pub principal: Principal,
    /// The required permission.
    pub access: Access,
    /// The quota to which it counts.
    pub quota: Quota,
    pub(super) handler: fn(&Arc<Context>, Call) -> Answer,
    /// `None` if such a request waits until every earlier one is answered.
    pub(super) pipelining: Option<Pipelining>,
}

impl Api {
    /// Returns the row of an API key.
    pub fn of(key: ApiKey) -> Option<&'static Self> {
        TABLE.iter().find(|api| api.key == key)
    }

    const fn pipelined(
        self,
        can_batch: fn(&Call) -> bool,
        handle_batch: fn(&Arc<Context>, Vec<Call>) -> Vec<Answer>,
    ) -> Self {
        Self { pipelining: Some(Pipelining { can_batch, handle_batch }), ..self }
    }
}

macro_rules! typed {
    ($module:ident) => {
        |context, call| answer(context, call, $module::handle)
    };
}

/// For handlers that are not async. Only these can refer to this table.
macro_rules! prompt {
    ($module:ident) => {
        |context, call| answer(context, call, |asked, request| std::future::ready($module::handle(asked, request)))
    };
}

use Access::{Free, Needs};
use Principal::{Authenticated, Unauthenticated};

const fn api(
    key: ApiKey,
    principal: Principal,
    access: Access,
    quota: Quota,
    handler: fn(&Arc<Context>, Call) -> Answer,
) -> Api {
    Api { key, principal, access, quota, handler, pipelining: None }
}

/// All requests that are served. The two most frequent come first, the others in the order of their keys.
#[rustfmt::skip]
pub const TABLE: &[Api] = &[
    api(ApiKey::Produce, Authenticated, Needs(Operation::Write, Resource::Topic), Quota::Produce, produce::handle)
        .pipelined(produce::can_batch, produce::handle_batch),
    api(ApiKey::Fetch, Authenticated, Needs(Operation::Read, Resource::Topic), Quota::Fetch, fetch::handle),
    api(ApiKey::ListOffsets, Authenticated, Needs(Operation::Describe, Resource::Topic), Quota::Request, typed!(list_offsets)),
    api(ApiKey::Metadata, Authenticated, Needs(Operation::Describe, Resource::Topic), Quota::Request, typed!(metadata)),
    api(ApiKey::OffsetCommit, Authenticated, Needs(Operation::Read, Resource::Group), Quota::Request, typed!(offset_commit)),
    api(ApiKey::OffsetFetch, Authenticated, Needs(Operation::Describe, Resource::Group), Quota::Request, typed!(offset_fetch)),
    api(ApiKey::FindCoordinator, Authenticated, Needs(Operation::Describe, Resource::Group), Quota::Request, typed!(find_coordinator)),
    api(ApiKey::JoinGroup, Authenticated, Needs(Operation::Read, Resource::Group), Quota::Request, typed!(join_group)),
    api(ApiKey::Heartbeat, Authenticated, Needs(Operation::Read, Resource::Group), Quota::Request, typed!(heartbeat)),
    api(ApiKey::LeaveGroup, Authenticated, Needs(Operation::Read, Resource::Group), Quota::Request, typed!(leave_group)),
    api(ApiKey::SyncGroup, Authenticated, Needs(Operation::Read, Resource::Group), Quota::Request, typed!(sync_group)),
    api(ApiKey::DescribeGroups, Authenticated, Needs(Operation::Describe, Resource::Group), Quota::Request, typed!(describe_groups)),
    api(ApiKey::ListGroups, Authenticated, Needs(Operation::Describe, Resource::Group), Quota::Request, typed!(list_groups)),
    api(ApiKey::ApiVersions, Unauthenticated, Free, Quota::Exempt, prompt!(api_versions)),
    api(ApiKey::CreateTopics, Authenticated, Needs(Operation::Create, Resource::Topic), Quota::ControllerMutation, typed!(create_topics)),
    api(ApiKey::DeleteTopics, Authenticated, Needs(Operation::Delete, Resource::Topic), Quota::ControllerMutation, typed!(delete_topics)),
    api(ApiKey::DeleteRecords, Authenticated, Needs(Operation::Delete, Resource::Topic), Quota::Request, typed!(delete_records)),
    api(ApiKey::InitProducerId, Authenticated, Needs(Operation::IdempotentWrite, Resource::Cluster), Quota::Request, typed!(init_producer_id)),
    api(ApiKey::AddPartitionsToTxn, Authenticated, Needs(Operation::Write, Resource::TransactionalId), Quota::Request, typed!(add_partitions_to_txn)),
    api(ApiKey::AddOffsetsToTxn, Authenticated, Needs(Operation::Write, Resource::TransactionalId), Quota::Request, typed!(add_offsets_to_txn)),
    api(ApiKey::EndTxn, Authenticated, Needs(Operation::Write, Resource::TransactionalId), Quota::Request, typed!(end_txn)),
    api(ApiKey::WriteTxnMarkers, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(write_txn_markers)),
    api(ApiKey::TxnOffsetCommit, Authenticated, Needs(Operation::Write, Resource::TransactionalId), Quota::Request, typed!(txn_offset_commit)),
    api(ApiKey::OffsetForLeaderEpoch, Authenticated, Needs(Operation::Describe, Resource::Topic), Quota::Request, typed!(offset_for_leader_epoch)),
    api(ApiKey::DescribeAcls, Authenticated, Needs(Operation::Describe, Resource::Cluster), Quota::Request, typed!(describe_acls)),
    api(ApiKey::CreateAcls, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(create_acls)),
    api(ApiKey::DeleteAcls, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(delete_acls)),
    api(ApiKey::DescribeConfigs, Authenticated, Needs(Operation::DescribeConfigs, Resource::Config), Quota::Request, typed!(describe_configs)),
    api(ApiKey::AlterConfigs, Authenticated, Needs(Operation::AlterConfigs, Resource::Config), Quota::Request, typed!(alter_configs)),
    api(ApiKey::AlterReplicaLogDirs, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(alter_replica_log_dirs)),
    api(ApiKey::DescribeLogDirs, Authenticated, Needs(Operation::Describe, Resource::Cluster), Quota::Request, describe_log_dirs::handle),
    api(ApiKey::CreatePartitions, Authenticated, Needs(Operation::Alter, Resource::Topic), Quota::ControllerMutation, typed!(create_partitions)),
    api(ApiKey::DeleteGroups, Authenticated, Needs(Operation::Delete, Resource::Group), Quota::Request, typed!(delete_groups)),
    api(ApiKey::ElectLeaders, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(elect_leaders)),
    api(ApiKey::IncrementalAlterConfigs, Authenticated, Needs(Operation::AlterConfigs, Resource::Config), Quota::Request, typed!(incremental_alter_configs)),
    api(ApiKey::AlterPartitionReassignments, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(alter_partition_reassignments)),
    api(ApiKey::ListPartitionReassignments, Authenticated, Needs(Operation::Describe, Resource::Cluster), Quota::Request, prompt!(list_partition_reassignments)),
    api(ApiKey::OffsetDelete, Authenticated, Needs(Operation::Delete, Resource::Group), Quota::Request, typed!(offset_delete)),
    api(ApiKey::DescribeQuorum, Authenticated, Needs(Operation::Describe, Resource::Cluster), Quota::Request, typed!(describe_quorum)),
    api(ApiKey::UpdateFeatures, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(update_features)),
    api(ApiKey::DescribeCluster, Authenticated, Needs(Operation::Describe, Resource::Cluster), Quota::Request, typed!(describe_cluster)),
    api(ApiKey::UnregisterBroker, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(unregister_broker)),
    api(ApiKey::ConsumerGroupHeartbeat, Authenticated, Needs(Operation::Read, Resource::Group), Quota::Request, typed!(consumer_group_heartbeat)),
    api(ApiKey::ConsumerGroupDescribe, Authenticated, Needs(Operation::Describe, Resource::Group), Quota::Request, typed!(consumer_group_describe)),
    api(ApiKey::ListConfigResources, Authenticated, Needs(Operation::DescribeConfigs, Resource::Cluster), Quota::Request, typed!(list_config_resources)),
    api(ApiKey::DescribeProducers, Authenticated, Needs(Operation::Read, Resource::Topic), Quota::Request, typed!(describe_producers)),
    api(ApiKey::DescribeTransactions, Authenticated, Needs(Operation::Describe, Resource::TransactionalId), Quota::Request, typed!(describe_transactions)),
    api(ApiKey::ListTransactions, Authenticated, Needs(Operation::Describe, Resource::TransactionalId), Quota::Request, typed!(list_transactions)),
    api(ApiKey::DescribeTopicPartitions, Authenticated, Needs(Operation::Describe, Resource::Topic), Quota::Request, typed!(describe_topic_partitions)),
    api(ApiKey::AddRaftVoter, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(add_raft_voter)),
    api(ApiKey::RemoveRaftVoter, Authenticated, Needs(Operation::Alter, Resource::Cluster), Quota::Request, typed!(remove_raft_voter)),
];
