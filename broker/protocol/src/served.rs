//! Decodes the requests that are served, after [`shape`](crate::shape) has checked their bytes.
//!
//! kafka-protocol knows the versions of Kafka 4.1. Later versions of Kafka 4.3 are decoded here into the same structs:
//! OffsetCommit 10 and OffsetFetch 10 identify topics by id (KIP-848), WriteTxnMarkers 2 adds the transaction version,
//! AddRaftVoter 1 adds when to answer. ListOffsets 11 has the layout of 10.

use crate::ApiKey;
use crate::error::{DecodeError, EncodeError};
use crate::message::encode_response;
use crate::messages::add_raft_voter_request::Listener;
use crate::messages::metadata_request::MetadataRequestTopic;
use crate::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use crate::messages::*;
use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Request, StrBytes};
use millrace_model::wire::{Reader, WireError};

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

/// Decodes a body with kafka-protocol.
pub(crate) fn decoded<T: Decodable>(mut body: Bytes, version: i16) -> Result<T, DecodeError> {
    T::decode(&mut body, version).map_err(|e| DecodeError::Decoder(e.to_string()))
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
                decoded(body, Self::API.layout_version(version))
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

impl Served for OffsetCommitRequest {
    const API: ApiKey = ApiKey::OffsetCommit;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        if version < 10 {
            return decoded(body, version);
        }
        let mut from = Compact::new(&body);
        let request = Self::default()
            .with_group_id(GroupId(from.text()?))
            .with_generation_id_or_member_epoch(from.reader.i32()?)
            .with_member_id(from.text()?)
            .with_group_instance_id(from.nullable_text()?)
            .with_topics(from.array(|from| {
                let topic = OffsetCommitRequestTopic::default().with_topic_id(from.reader.uuid()?);
                Ok(topic.with_partitions(from.array(|from| {
                    Ok(OffsetCommitRequestPartition::default()
                        .with_partition_index(from.reader.i32()?)
                        .with_committed_offset(from.reader.i64()?)
                        .with_committed_leader_epoch(from.reader.i32()?)
                        .with_committed_metadata(from.nullable_text()?))
                })?))
            })?);
        from.reader.skip_tagged_fields()?;
        Ok(request)
    }
}

impl Served for OffsetFetchRequest {
    const API: ApiKey = ApiKey::OffsetFetch;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        if version < 10 {
            let request = decoded::<Self>(body, version)?;
            // All topics can be asked for from version 2 on.
            let is_null = version == 1 && request.topics.is_none();
            return if is_null { Err(WireError::Null { at: 0 }.into()) } else { Ok(request) };
        }
        let mut from = Compact::new(&body);
        let groups = from.array(|from| {
            Ok(OffsetFetchRequestGroup::default()
                .with_group_id(GroupId(from.text()?))
                .with_member_id(from.nullable_text()?)
                .with_member_epoch(from.reader.i32()?)
                .with_topics(from.nullable_array(|from| {
                    let topic = OffsetFetchRequestTopics::default().with_topic_id(from.reader.uuid()?);
                    Ok(topic.with_partition_indexes(from.numbers()?))
                })?))
        })?;
        let request = Self::default().with_groups(groups).with_require_stable(from.reader.i8()? != 0);
        from.reader.skip_tagged_fields()?;
        Ok(request)
    }
}

impl Served for WriteTxnMarkersRequest {
    const API: ApiKey = ApiKey::WriteTxnMarkers;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        if version < 2 {
            let mut request = decoded::<Self>(body, version)?;
            // kafka-protocol keeps the unknown tag 2³² − 1 under this number too.
            for marker in &mut request.markers {
                marker.unknown_tagged_fields.remove(&TRANSACTION_VERSION);
            }
            return Ok(request);
        }
        let mut from = Compact::new(&body);
        let markers = from.array(|from| {
            let marker = WritableTxnMarker::default()
                .with_producer_id(ProducerId(from.reader.i64()?))
                .with_producer_epoch(from.reader.i16()?)
                .with_transaction_result(from.reader.i8()? != 0)
                .with_topics(from.array(|from| {
                    let topic = WritableTxnMarkerTopic::default().with_name(TopicName(from.text()?));
                    Ok(topic.with_partition_indexes(from.numbers()?))
                })?)
                .with_coordinator_epoch(from.reader.i32()?);
            let version = Bytes::copy_from_slice(&from.reader.array::<1>()?);
            Ok(marker.with_unknown_tagged_field(TRANSACTION_VERSION, version))
        })?;
        from.reader.skip_tagged_fields()?;
        Ok(Self::default().with_markers(markers))
    }
}

impl Served for AddRaftVoterRequest {
    const API: ApiKey = ApiKey::AddRaftVoter;

    respond!();

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        if version == 0 {
            return decoded(body, version);
        }
        let mut from = Compact::new(&body);
        let request = Self::default()
            .with_cluster_id(from.nullable_text()?)
            .with_timeout_ms(from.reader.i32()?)
            .with_voter_id(from.reader.i32()?)
            .with_voter_directory_id(from.reader.uuid()?)
            .with_listeners(from.array(|from| {
                let listener = Listener::default().with_name(from.text()?).with_host(from.text()?);
                Ok(listener.with_port(from.reader.i16()?.cast_unsigned()))
            })?);
        // Whether the response may come before the change is committed. It never does.
        from.reader.i8()?;
        from.reader.skip_tagged_fields()?;
        Ok(request)
    }
}

/// The unknown tagged field in which a decoded marker keeps its transaction version, because the struct has no field for it. Fields
/// with this tag from clients are dropped.
pub(crate) const TRANSACTION_VERSION: i32 = -1;

/// Returns the transaction version of a marker: a level of the feature `transaction.version`.
pub fn transaction_version(marker: &WritableTxnMarker) -> i8 {
    let version = marker.unknown_tagged_fields.get(&TRANSACTION_VERSION).and_then(|bytes| bytes.first());
    version.map_or(0, |byte| i8::from_be_bytes([*byte]))
}

/// Adds the strings and arrays of kafka-protocol's structs to a reader. Text is a slice of the body.
struct Compact<'a> {
    body: &'a Bytes,
    reader: Reader<'a>,
}

impl<'a> Compact<'a> {
    fn new(body: &'a Bytes) -> Self {
        Self { body, reader: Reader::new(body).flexible(true) }
    }

    fn nullable_text(&mut self) -> Result<Option<StrBytes>, DecodeError> {
        let Some(length) = self.reader.string_length()? else { return Ok(None) };
        let at = self.reader.at();
        self.reader.take(length)?;
        let text = StrBytes::from_utf8(self.body.slice(at..at + length)).map_err(|_| WireError::Text { at })?;
        Ok(Some(text))
    }

    fn text(&mut self) -> Result<StrBytes, DecodeError> {
        let at = self.reader.at();
        Ok(self.nullable_text()?.ok_or(WireError::Null { at })?)
    }

    /// Reads an array of structs, and skips their tagged fields. The body was checked, so the array is as long as announced.
    fn nullable_array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, DecodeError>,
    ) -> Result<Option<Vec<T>>, DecodeError> {
        let Some(count) = self.reader.nullable_length()? else { return Ok(None) };
        let read = |_| -> Result<T, DecodeError> {
            let read = element(self)?;
            self.reader.skip_tagged_fields()?;
            Ok(read)
        };
        (0..count).map(read).collect::<Result<Vec<T>, _>>().map(Some)
    }

    fn numbers(&mut self) -> Result<Vec<i32>, WireError> {
        (0..self.reader.length()?).map(|_| self.reader.i32()).collect()
    }

    fn array<T>(&mut self, element: impl FnMut(&mut Self) -> Result<T, DecodeError>) -> Result<Vec<T>, DecodeError> {
        let at = self.reader.at();
        Ok(self.nullable_array(element)?.ok_or(WireError::Null { at })?)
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
    fn no_unknown_tag_of_version_1_passes_for_the_transactions_version() {
        let mut body = vec![2];
        body.extend(7_i64.to_be_bytes());
        body.extend([0, 3, 1, 2, 2, b't', 2, 0, 0, 0, 5, 0, 0, 0, 0, 9]);
        body.extend([1, 0xff, 0xff, 0xff, 0xff, 0x0f, 1, 2, 0]);
        let request: WriteTxnMarkersRequest = decode(body.into(), 1).unwrap();
        assert_eq!(transaction_version(&request.markers[0]), 0);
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
    }
}
