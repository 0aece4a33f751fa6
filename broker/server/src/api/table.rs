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
        |context, call| answer(context, call, |cx, request| std::future::ready($module::handle(cx, request)))
    };
}

const fn api(key: ApiKey, handler: fn(&Arc<Context>, Call) -> Answer) -> Api {
    Api { key, handler, pipelining: None }
}

/// All requests that are served. The two most frequent come first, the others in the order of their keys.
pub const TABLE: &[Api] = &[
    api(ApiKey::Produce, produce::handle).pipelined(produce::can_batch, produce::handle_batch),
    api(ApiKey::Fetch, fetch::handle),
    api(ApiKey::ListOffsets, typed!(list_offsets)),
    api(ApiKey::Metadata, typed!(metadata)),
    api(ApiKey::OffsetCommit, typed!(offset_commit)),
    api(ApiKey::OffsetFetch, typed!(offset_fetch)),
    api(ApiKey::FindCoordinator, typed!(find_coordinator)),
    api(ApiKey::JoinGroup, typed!(join_group)),
    api(ApiKey::Heartbeat, typed!(heartbeat)),
    api(ApiKey::LeaveGroup, typed!(leave_group)),
    api(ApiKey::SyncGroup, typed!(sync_group)),
    api(ApiKey::DescribeGroups, typed!(describe_groups)),
    api(ApiKey::ListGroups, typed!(list_groups)),
    api(ApiKey::ApiVersions, prompt!(api_versions)),
    api(ApiKey::CreateTopics, typed!(create_topics)),
    api(ApiKey::DeleteTopics, typed!(delete_topics)),
    api(ApiKey::DeleteRecords, typed!(delete_records)),
    api(ApiKey::InitProducerId, typed!(init_producer_id)),
    api(ApiKey::AddPartitionsToTxn, typed!(add_partitions_to_txn)),
    api(ApiKey::AddOffsetsToTxn, typed!(add_offsets_to_txn)),
    api(ApiKey::EndTxn, typed!(end_txn)),
    api(ApiKey::WriteTxnMarkers, typed!(write_txn_markers)),
    api(ApiKey::TxnOffsetCommit, typed!(txn_offset_commit)),
    api(ApiKey::OffsetForLeaderEpoch, typed!(offset_for_leader_epoch)),
    api(ApiKey::DescribeAcls, typed!(describe_acls)),
    api(ApiKey::CreateAcls, typed!(create_acls)),
    api(ApiKey::DeleteAcls, typed!(delete_acls)),
    api(ApiKey::DescribeConfigs, typed!(describe_configs)),
    api(ApiKey::AlterConfigs, typed!(alter_configs)),
    api(ApiKey::AlterReplicaLogDirs, typed!(alter_replica_log_dirs)),
    api(ApiKey::DescribeLogDirs, typed!(describe_log_dirs)),
    api(ApiKey::CreatePartitions, typed!(create_partitions)),
    api(ApiKey::DeleteGroups, typed!(delete_groups)),
    api(ApiKey::ElectLeaders, typed!(elect_leaders)),
    api(ApiKey::IncrementalAlterConfigs, typed!(incremental_alter_configs)),
    api(ApiKey::AlterPartitionReassignments, typed!(alter_partition_reassignments)),
    api(ApiKey::ListPartitionReassignments, prompt!(list_partition_reassignments)),
    api(ApiKey::OffsetDelete, typed!(offset_delete)),
    api(ApiKey::DescribeQuorum, typed!(describe_quorum)),
    api(ApiKey::UpdateFeatures, typed!(update_features)),
    api(ApiKey::DescribeCluster, typed!(describe_cluster)),
    api(ApiKey::UnregisterBroker, typed!(unregister_broker)),
    api(ApiKey::ConsumerGroupHeartbeat, typed!(consumer_group_heartbeat)),
    api(ApiKey::ConsumerGroupDescribe, typed!(consumer_group_describe)),
    api(ApiKey::ListConfigResources, typed!(list_config_resources)),
    api(ApiKey::DescribeProducers, typed!(describe_producers)),
    api(ApiKey::DescribeTransactions, typed!(describe_transactions)),
    api(ApiKey::ListTransactions, typed!(list_transactions)),
    api(ApiKey::DescribeTopicPartitions, typed!(describe_topic_partitions)),
    api(ApiKey::AddRaftVoter, typed!(add_raft_voter)),
    api(ApiKey::RemoveRaftVoter, typed!(remove_raft_voter)),
];
