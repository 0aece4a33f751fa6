//! Decodes the requests that are served, after [`shape`](crate::shape) has checked their bytes.

use crate::ApiKey;
use crate::error::{DecodeError, EncodeError};
use crate::message::{decoder_error, encode_response};
use crate::messages::metadata_request::MetadataRequestTopic;
use crate::messages::*;
use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Request};
use millrace_model::wire::WireError;

/// A request that a broker serves.
///
/// kafka-protocol's codecs are generic over their buffers, so they are compiled in the crate that calls them. The methods of this
/// trait have no default bodies: each is compiled here, once, and not with every change of the package `millrace`.
pub trait Served: Request {
    /// The API key.
    const API: ApiKey;

    /// Decodes a body that was checked.
    ///
    /// # Errors
    /// Fails with [`DecodeError`] for errors that the check does not find: text that is not UTF-8, or null in a field that must
    /// not be null.
    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError>;

    /// Appends a response with size and header.
    ///
    /// # Errors
    /// Fails with [`EncodeError`] and appends nothing.
    fn respond(
        out: &mut BytesMut,
        version: i16,
        correlation_id: i32,
        response: &Self::Response,
    ) -> Result<(), EncodeError>;
}

fn decoded<T: Decodable>(mut body: Bytes, version: i16) -> Result<T, DecodeError> {
    T::decode(&mut body, version).map_err(decoder_error)
}

macro_rules! respond {
    () => {
        fn respond(
            out: &mut BytesMut,
            version: i16,
            correlation_id: i32,
            response: &Self::Response,
        ) -> Result<(), EncodeError> {
            encode_response(out, Self::API, version, correlation_id, response)
        }
    };
}

macro_rules! served {
    ($($request:ty = $key:ident),* $(,)?) => {
        $(impl Served for $request {
            const API: ApiKey = ApiKey::$key;

            fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
                decoded(body, version)
            }

            respond!();
        })*
    };
}

served! {
    ProduceRequest = Produce,
    FetchRequest = Fetch,
    ListOffsetsRequest = ListOffsets,
    FindCoordinatorRequest = FindCoordinator,
    JoinGroupRequest = JoinGroup,
    HeartbeatRequest = Heartbeat,
    LeaveGroupRequest = LeaveGroup,
    SyncGroupRequest = SyncGroup,
    DescribeGroupsRequest = DescribeGroups,
    ListGroupsRequest = ListGroups,
    ApiVersionsRequest = ApiVersions,
    CreateTopicsRequest = CreateTopics,
    DeleteTopicsRequest = DeleteTopics,
    DeleteRecordsRequest = DeleteRecords,
    InitProducerIdRequest = InitProducerId,
    OffsetForLeaderEpochRequest = OffsetForLeaderEpoch,
    AddPartitionsToTxnRequest = AddPartitionsToTxn,
    AddOffsetsToTxnRequest = AddOffsetsToTxn,
    EndTxnRequest = EndTxn,
    TxnOffsetCommitRequest = TxnOffsetCommit,
    DescribeProducersRequest = DescribeProducers,
    DescribeTransactionsRequest = DescribeTransactions,
    ListTransactionsRequest = ListTransactions,
    DescribeConfigsRequest = DescribeConfigs,
    AlterReplicaLogDirsRequest = AlterReplicaLogDirs,
    ListConfigResourcesRequest = ListConfigResources,
    AlterConfigsRequest = AlterConfigs,
    IncrementalAlterConfigsRequest = IncrementalAlterConfigs,
    CreatePartitionsRequest = CreatePartitions,
    DeleteGroupsRequest = DeleteGroups,
    OffsetDeleteRequest = OffsetDelete,
    DescribeClientQuotasRequest = DescribeClientQuotas,
    AlterClientQuotasRequest = AlterClientQuotas,
    DescribeClusterRequest = DescribeCluster,
    SaslHandshakeRequest = SaslHandshake,
    SaslAuthenticateRequest = SaslAuthenticate,
    DescribeUserScramCredentialsRequest = DescribeUserScramCredentials,
    AlterUserScramCredentialsRequest = AlterUserScramCredentials,
    CreateDelegationTokenRequest = CreateDelegationToken,
    RenewDelegationTokenRequest = RenewDelegationToken,
    ExpireDelegationTokenRequest = ExpireDelegationToken,
    DescribeDelegationTokenRequest = DescribeDelegationToken,
    DescribeQuorumRequest = DescribeQuorum,
    ElectLeadersRequest = ElectLeaders,
    UpdateFeaturesRequest = UpdateFeatures,
    UnregisterBrokerRequest = UnregisterBroker,
    AlterPartitionReassignmentsRequest = AlterPartitionReassignments,
    ListPartitionReassignmentsRequest = ListPartitionReassignments,
    ConsumerGroupHeartbeatRequest = ConsumerGroupHeartbeat,
    ConsumerGroupDescribeRequest = ConsumerGroupDescribe,
    DescribeTopicPartitionsRequest = DescribeTopicPartitions,
    RemoveRaftVoterRequest = RemoveRaftVoter,
    UpdateRaftVoterRequest = UpdateRaftVoter,
    AddRaftVoterRequest = AddRaftVoter,
    DescribeLogDirsRequest = DescribeLogDirs,
    OffsetCommitRequest = OffsetCommit,
    OffsetFetchRequest = OffsetFetch,
    UnregisterControllerRequest = UnregisterController,
    WriteTxnMarkersRequest = WriteTxnMarkers,
    GetTelemetrySubscriptionsRequest = GetTelemetrySubscriptions,
    PushTelemetryRequest = PushTelemetry,
    ShareGroupHeartbeatRequest = ShareGroupHeartbeat,
    ShareGroupDescribeRequest = ShareGroupDescribe,
    ShareFetchRequest = ShareFetch,
    ShareAcknowledgeRequest = ShareAcknowledge,
    InitializeShareGroupStateRequest = InitializeShareGroupState,
    ReadShareGroupStateRequest = ReadShareGroupState,
    WriteShareGroupStateRequest = WriteShareGroupState,
    DeleteShareGroupStateRequest = DeleteShareGroupState,
    ReadShareGroupStateSummaryRequest = ReadShareGroupStateSummary,
    StreamsGroupHeartbeatRequest = StreamsGroupHeartbeat,
    StreamsGroupDescribeRequest = StreamsGroupDescribe,
    DescribeShareGroupOffsetsRequest = DescribeShareGroupOffsets,
    AlterShareGroupOffsetsRequest = AlterShareGroupOffsets,
    DeleteShareGroupOffsetsRequest = DeleteShareGroupOffsets,
    StreamsGroupTopologyDescriptionUpdateRequest = StreamsGroupTopologyDescriptionUpdate,
    crate::queues::QueueRequest = Queue,
    crate::jobs::JobsRequest = Jobs,
}

/// Kafka closes the connection if the resource type, the pattern type, the operation or the permission of an ACL has the number
/// of `UNKNOWN`. It accepts numbers without a name.
fn known_acls(mut kinds: impl Iterator<Item = [i8; 4]>) -> Result<(), DecodeError> {
    let known = |kinds: [i8; 4]| !kinds.contains(&0);
    if kinds.all(known) { Ok(()) } else { Err(DecodeError::Decoder("access rules of an unknown kind".to_owned())) }
}

impl Served for DescribeAclsRequest {
    const API: ApiKey = ApiKey::DescribeAcls;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        let request = decoded::<Self>(body, version)?;
        let Self { resource_type_filter, pattern_type_filter, operation, permission_type, .. } = request;
        known_acls(std::iter::once([resource_type_filter, pattern_type_filter, operation, permission_type]))?;
        Ok(request)
    }
}

impl Served for CreateAclsRequest {
    const API: ApiKey = ApiKey::CreateAcls;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        let request = decoded::<Self>(body, version)?;
        let kinds = request.creations.iter();
        known_acls(kinds.map(|a| [a.resource_type, a.resource_pattern_type, a.operation, a.permission_type]))?;
        Ok(request)
    }
}

impl Served for DeleteAclsRequest {
    const API: ApiKey = ApiKey::DeleteAcls;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        let request = decoded::<Self>(body, version)?;
        let kinds = request.filters.iter();
        known_acls(kinds.map(|a| [a.resource_type_filter, a.pattern_type_filter, a.operation, a.permission_type]))?;
        Ok(request)
    }
}

impl Served for MetadataRequest {
    const API: ApiKey = ApiKey::Metadata;

    respond!();

    /// Refuses nulls that kafka-protocol accepts although these versions have none.
    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        let request = decoded::<Self>(body, version)?;
        let nameless = |topics: &Vec<MetadataRequestTopic>| topics.iter().any(|topic| topic.name.is_none());
        if (version == 0 && request.topics.is_none()) || (version < 10 && request.topics.as_ref().is_some_and(nameless))
        {
            return Err(WireError::Null { at: 0 }.into());
        }
        Ok(request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decode;

    #[test]
    fn an_offset_commit_of_version_10_names_topics_by_id() {
        let mut body = vec![2, b'g', 0, 0, 0, 5, 2, b'm', 0, 2];
        body.extend([7; 16]);
        body.extend([2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 4, 3, b'h', b'i', 0, 0, 0]);
        let request: OffsetCommitRequest = decode(body.into(), 10).unwrap();
        assert_eq!((request.group_id.as_str(), request.generation_id_or_member_epoch), ("g", 5));
        let topic = &request.topics[0];
        assert_eq!(topic.topic_id, uuid::Uuid::from_bytes([7; 16]));
        let partition = &topic.partitions[0];
        assert_eq!((partition.partition_index, partition.committed_offset), (3, 9));
        assert_eq!(partition.committed_metadata.as_deref(), Some("hi"));
    }

    #[test]
    fn an_offset_fetch_of_version_10_may_ask_for_all_topics() {
        let body = vec![2, 2, b'g', 0, 0xff, 0xff, 0xff, 0xff, 0, 0, 1, 0];
        let request: OffsetFetchRequest = decode(body.into(), 10).unwrap();
        assert_eq!(request.groups[0].topics, None);
        assert!(request.require_stable);
    }

    #[test]
    fn a_field_is_null_only_in_the_versions_that_allow_it() {
        let all_topics = Bytes::from_static(&[0, 1, b'g', 0xff, 0xff, 0xff, 0xff]);
        assert!(decode::<OffsetFetchRequest>(all_topics.clone(), 1).is_err());
        assert_eq!(decode::<OffsetFetchRequest>(all_topics, 2).unwrap().topics, None);
    }

    #[test]
    fn markers_of_version_2_say_how_the_transaction_was_done() {
        let mut body = vec![2];
        body.extend(7_i64.to_be_bytes());
        body.extend([0, 3, 1, 2, 2, b't', 2, 0, 0, 0, 5, 0, 0, 0, 0, 9, 2, 0, 0]);
        let request: WriteTxnMarkersRequest = decode(body.into(), 2).unwrap();
        let marker = &request.markers[0];
        assert_eq!((marker.producer_id.0, marker.producer_epoch, marker.transaction_result), (7, 3, true));
        assert_eq!((marker.coordinator_epoch, &marker.topics[0].partition_indexes[..]), (9, &[5][..]));
        assert_eq!(marker.transaction_version, 2);
    }
}
