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
    remove_raft_voter, sync_group, txn_offset_commit, unregister_broker, unregister_controller, update_features,
    write_txn_markers,
};
use super::{alter_client_quotas, describe_client_quotas};
use super::{alter_user_scram_credentials, describe_user_scram_credentials, sasl_authenticate, sasl_handshake};
use super::{create_delegation_token, describe_delegation_token, expire_delegation_token, renew_delegation_token};
use super::{share, streams, telemetry};
use crate::service::Answer;
use millrace_access::{Operation, ResourceType};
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

/// An operation on resources of a type.
pub type Right = (Operation, ResourceType);

/// A row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The key. Its versions are [`ApiKey::versions`]: those of Kafka 4.4.
    pub key: ApiKey,
    /// The rights for which the handler asks, each for the resources of its type that the request concerns. Empty if every client that has got
    /// in is served.
    pub needs: &'static [Right],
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
    (fn $handler:path) => {
        |context, call| answer(context, call, $handler)
    };
    ($($module:ident)::+) => {
        typed!(fn $($module)::+::handle)
    };
}

/// For handlers that are not async. Only these can refer to this table.
macro_rules! prompt {
    (fn $handler:path) => {
        |context, call| answer(context, call, |cx, request| std::future::ready($handler(cx, request)))
    };
    ($($module:ident)::+) => {
        prompt!(fn $($module)::+::handle)
    };
}

macro_rules! needs {
    ($($operation:ident $resource:ident),*) => {
        &[$((Operation::$operation, ResourceType::$resource)),*]
    };
}

const fn api(key: ApiKey, needs: &'static [Right], handler: fn(&Arc<Context>, Call) -> Answer) -> Api {
    Api { key, needs, handler, pipelining: None }
}

/// All requests that are served. The four most frequent come first, the others in the order of their keys.
// As a constant, it would make each crate that reads it compile the handlers again.
#[rustfmt::skip]
pub static TABLE: &[Api] = &[
    api(ApiKey::Produce, needs![Write Topic, Write TransactionalId], produce::handle).pipelined(produce::can_batch, produce::handle_batch),
    api(ApiKey::Fetch, needs![Read Topic], fetch::handle),
    api(ApiKey::ShareFetch, needs![Read Group, Read Topic], share::fetch::handle),
    api(ApiKey::ShareAcknowledge, needs![Read Group, Read Topic], typed!(share::acknowledge)),
    api(ApiKey::ListOffsets, needs![Describe Topic], typed!(list_offsets)),
    api(ApiKey::Metadata, needs![Describe Topic, Create Topic], typed!(metadata)),
    api(ApiKey::OffsetCommit, needs![Read Group, Read Topic], typed!(offset_commit)),
    api(ApiKey::OffsetFetch, needs![Describe Group, Describe Topic], typed!(offset_fetch)),
    api(ApiKey::FindCoordinator, needs![Describe Group, Describe TransactionalId], typed!(find_coordinator)),
    api(ApiKey::JoinGroup, needs![Read Group], typed!(join_group)),
    api(ApiKey::Heartbeat, needs![Read Group], typed!(heartbeat)),
    api(ApiKey::LeaveGroup, needs![Read Group], typed!(leave_group)),
    api(ApiKey::SyncGroup, needs![Read Group], typed!(sync_group)),
    api(ApiKey::DescribeGroups, needs![Describe Group], typed!(describe_groups)),
    api(ApiKey::ListGroups, needs![Describe Group], typed!(list_groups)),
    api(ApiKey::SaslHandshake, needs![], typed!(sasl_handshake)),
    api(ApiKey::ApiVersions, needs![], prompt!(api_versions)),
    api(ApiKey::CreateTopics, needs![Create Topic], typed!(create_topics)),
    api(ApiKey::DeleteTopics, needs![Delete Topic], typed!(delete_topics)),
    api(ApiKey::DeleteRecords, needs![Delete Topic], typed!(delete_records)),
    api(ApiKey::InitProducerId, needs![Write TransactionalId, Write Topic], typed!(init_producer_id)),
    api(ApiKey::AddPartitionsToTxn, needs![Write TransactionalId, Write Topic], typed!(add_partitions_to_txn)),
    api(ApiKey::AddOffsetsToTxn, needs![Write TransactionalId, Read Group], typed!(add_offsets_to_txn)),
    api(ApiKey::EndTxn, needs![Write TransactionalId], typed!(end_txn)),
    api(ApiKey::WriteTxnMarkers, needs![Alter Cluster], typed!(write_txn_markers)),
    api(ApiKey::TxnOffsetCommit, needs![Write TransactionalId, Read Group, Read Topic], typed!(txn_offset_commit)),
    api(ApiKey::OffsetForLeaderEpoch, needs![Describe Topic], typed!(offset_for_leader_epoch)),
    api(ApiKey::DescribeAcls, needs![Describe Cluster], typed!(describe_acls)),
    api(ApiKey::CreateAcls, needs![Alter Cluster], typed!(create_acls)),
    api(ApiKey::DeleteAcls, needs![Alter Cluster], typed!(delete_acls)),
    api(ApiKey::DescribeConfigs, needs![DescribeConfigs Topic, DescribeConfigs Group, DescribeConfigs Cluster], typed!(describe_configs)),
    api(ApiKey::AlterConfigs, needs![AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster], typed!(alter_configs)),
    api(ApiKey::AlterReplicaLogDirs, needs![Alter Cluster], typed!(alter_replica_log_dirs)),
    api(ApiKey::DescribeLogDirs, needs![Describe Cluster], typed!(describe_log_dirs)),
    api(ApiKey::SaslAuthenticate, needs![], sasl_authenticate::handle),
    api(ApiKey::CreatePartitions, needs![Alter Topic], typed!(create_partitions)),
    api(ApiKey::CreateDelegationToken, needs![CreateTokens User], typed!(create_delegation_token)),
    api(ApiKey::RenewDelegationToken, needs![], typed!(renew_delegation_token)),
    api(ApiKey::ExpireDelegationToken, needs![], typed!(expire_delegation_token)),
    api(ApiKey::DescribeDelegationToken, needs![Describe DelegationToken, DescribeTokens User], prompt!(describe_delegation_token)),
    api(ApiKey::DeleteGroups, needs![Delete Group], typed!(delete_groups)),
    api(ApiKey::ElectLeaders, needs![Alter Cluster], typed!(elect_leaders)),
    api(ApiKey::IncrementalAlterConfigs, needs![AlterConfigs Topic, AlterConfigs Group, AlterConfigs Cluster], typed!(incremental_alter_configs)),
    api(ApiKey::AlterPartitionReassignments, needs![Alter Cluster], typed!(alter_partition_reassignments)),
    api(ApiKey::ListPartitionReassignments, needs![Describe Cluster], prompt!(list_partition_reassignments)),
    api(ApiKey::OffsetDelete, needs![Delete Group, Read Topic], typed!(offset_delete)),
    api(ApiKey::DescribeClientQuotas, needs![DescribeConfigs Cluster], prompt!(describe_client_quotas)),
    api(ApiKey::AlterClientQuotas, needs![AlterConfigs Cluster], typed!(alter_client_quotas)),
    api(ApiKey::DescribeUserScramCredentials, needs![Describe Cluster], prompt!(describe_user_scram_credentials)),
    api(ApiKey::AlterUserScramCredentials, needs![Alter Cluster], typed!(alter_user_scram_credentials)),
    api(ApiKey::DescribeQuorum, needs![Describe Cluster], typed!(describe_quorum)),
    api(ApiKey::UpdateFeatures, needs![Alter Cluster], typed!(update_features)),
    api(ApiKey::DescribeCluster, needs![], typed!(describe_cluster)),
    api(ApiKey::UnregisterBroker, needs![Alter Cluster], typed!(unregister_broker)),
    api(ApiKey::ConsumerGroupHeartbeat, needs![Read Group, Describe Topic], typed!(consumer_group_heartbeat)),
    api(ApiKey::ConsumerGroupDescribe, needs![Describe Group, Describe Topic], typed!(consumer_group_describe)),
    api(ApiKey::GetTelemetrySubscriptions, needs![], prompt!(fn telemetry::subscriptions)),
    api(ApiKey::PushTelemetry, needs![], typed!(fn telemetry::push)),
    api(ApiKey::ListConfigResources, needs![DescribeConfigs Cluster], typed!(list_config_resources)),
    api(ApiKey::DescribeProducers, needs![Read Topic], typed!(describe_producers)),
    api(ApiKey::DescribeTransactions, needs![Describe TransactionalId], typed!(describe_transactions)),
    api(ApiKey::ListTransactions, needs![Describe TransactionalId], typed!(list_transactions)),
    api(ApiKey::DescribeTopicPartitions, needs![Describe Topic], typed!(describe_topic_partitions)),
    api(ApiKey::ShareGroupHeartbeat, needs![Read Group, Describe Topic], typed!(share::heartbeat)),
    api(ApiKey::ShareGroupDescribe, needs![Describe Group, Describe Topic], typed!(share::describe)),
    api(ApiKey::AddRaftVoter, needs![Alter Cluster], typed!(add_raft_voter)),
    api(ApiKey::RemoveRaftVoter, needs![Alter Cluster], typed!(remove_raft_voter)),
    api(ApiKey::InitializeShareGroupState, needs![ClusterAction Cluster], typed!(fn share::state::initialize)),
    api(ApiKey::ReadShareGroupState, needs![ClusterAction Cluster], typed!(fn share::state::read)),
    api(ApiKey::WriteShareGroupState, needs![ClusterAction Cluster], typed!(fn share::state::write)),
    api(ApiKey::DeleteShareGroupState, needs![ClusterAction Cluster], typed!(fn share::state::delete)),
    api(ApiKey::ReadShareGroupStateSummary, needs![ClusterAction Cluster], typed!(fn share::state::summary)),
    api(ApiKey::StreamsGroupHeartbeat, needs![Read Group, Describe Topic], streams::heartbeat::handle),
    api(ApiKey::StreamsGroupDescribe, needs![Describe Group, Describe Topic], typed!(streams::describe)),
    api(ApiKey::DescribeShareGroupOffsets, needs![Describe Group, Describe Topic], typed!(share::describe_offsets)),
    api(ApiKey::AlterShareGroupOffsets, needs![Read Group, Read Topic], typed!(share::alter_offsets)),
    api(ApiKey::DeleteShareGroupOffsets, needs![Delete Group, Read Topic], typed!(share::delete_offsets)),
    api(ApiKey::StreamsGroupTopologyDescriptionUpdate, needs![Read Group], prompt!(streams::topology_description)),
    api(ApiKey::UnregisterController, needs![Alter Cluster], prompt!(unregister_controller)),
];
