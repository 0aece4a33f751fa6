//! The frames of requests: a header, and the body for any API key and version.

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::Decodable;
use millrace_protocol::jobs::JobsRequest;
use millrace_protocol::messages::*;
use millrace_protocol::queues::QueueRequest;
use millrace_protocol::shape::decoded_limit;
use millrace_protocol::shapes::shape_of;
use millrace_protocol::{ApiKey, RequestHeader, Served, decode};

use crate::meter::peak_of;

/// Checks the body of one request.
fn body<T: Served + PartialEq + std::fmt::Debug>(body: &Bytes, version: i16) {
    // The memory for error messages, which does not depend on the request.
    const SPARE: usize = 64 << 10;
    let (read, peak) = peak_of(|| decode::<T>(body.clone(), version));
    assert!(peak <= decoded_limit(body.len()) + SPARE, "{peak} bytes for a body of {}", body.len());
    let Ok(request) = read else { return };
    let mut written = BytesMut::new();
    request.encode(&mut written, version).expect("what was read can be written");
    let mut again = written.freeze();
    // For unknown tags of 2³¹ and above, kafka-protocol writes the number of fields, but not the fields.
    let Ok(reread) = <T as Decodable>::decode(&mut again, version) else { return };
    let shown = || format!("{request:?}");
    let same = again.is_empty() && reread == request;
    assert!(same || shown().contains("unknown_tagged_fields: {-"), "{} reads back as {reread:?}", shown());
}

macro_rules! served {
    ($($request:ty),* $(,)?) => {
        const SERVED: &[(ApiKey, fn(&Bytes, i16))] = &[$((<$request as Served>::API, body::<$request>)),*];
    };
}

served!(
    ProduceRequest,
    FetchRequest,
    ListOffsetsRequest,
    MetadataRequest,
    OffsetCommitRequest,
    OffsetFetchRequest,
    FindCoordinatorRequest,
    JoinGroupRequest,
    HeartbeatRequest,
    LeaveGroupRequest,
    SyncGroupRequest,
    DescribeGroupsRequest,
    ListGroupsRequest,
    ApiVersionsRequest,
    CreateTopicsRequest,
    DeleteTopicsRequest,
    DeleteRecordsRequest,
    InitProducerIdRequest,
    OffsetForLeaderEpochRequest,
    AddPartitionsToTxnRequest,
    AddOffsetsToTxnRequest,
    EndTxnRequest,
    WriteTxnMarkersRequest,
    TxnOffsetCommitRequest,
    DescribeProducersRequest,
    DescribeTransactionsRequest,
    ListTransactionsRequest,
    DescribeAclsRequest,
    CreateAclsRequest,
    DeleteAclsRequest,
    DescribeConfigsRequest,
    DescribeClientQuotasRequest,
    AlterClientQuotasRequest,
    AlterConfigsRequest,
    IncrementalAlterConfigsRequest,
    AlterReplicaLogDirsRequest,
    DescribeLogDirsRequest,
    ListConfigResourcesRequest,
    CreatePartitionsRequest,
    DeleteGroupsRequest,
    OffsetDeleteRequest,
    DescribeClusterRequest,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupDescribeRequest,
    DescribeTopicPartitionsRequest,
    SaslHandshakeRequest,
    SaslAuthenticateRequest,
    DescribeUserScramCredentialsRequest,
    AlterUserScramCredentialsRequest,
    CreateDelegationTokenRequest,
    RenewDelegationTokenRequest,
    ExpireDelegationTokenRequest,
    DescribeDelegationTokenRequest,
    DescribeQuorumRequest,
    ElectLeadersRequest,
    UnregisterBrokerRequest,
    UnregisterControllerRequest,
    UpdateFeaturesRequest,
    AlterPartitionReassignmentsRequest,
    ListPartitionReassignmentsRequest,
    AddRaftVoterRequest,
    RemoveRaftVoterRequest,
    UpdateRaftVoterRequest,
    GetTelemetrySubscriptionsRequest,
    PushTelemetryRequest,
    ShareGroupHeartbeatRequest,
    ShareGroupDescribeRequest,
    ShareFetchRequest,
    ShareAcknowledgeRequest,
    InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest,
    WriteShareGroupStateRequest,
    DeleteShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest,
    StreamsGroupHeartbeatRequest,
    StreamsGroupDescribeRequest,
    DescribeShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsRequest,
    StreamsGroupTopologyDescriptionUpdateRequest,
    QueueRequest,
    JobsRequest,
);

/// Decodes a frame without its size.
pub(crate) fn run(data: &[u8]) {
    let mut frame = Bytes::copy_from_slice(data);
    let Ok(header) = RequestHeader::split_from(&mut frame) else { return };
    assert!(frame.len() < data.len() && data.ends_with(&frame), "the body is what follows the header");
    let _ = header.client_id();
    if let Some((_, read)) = SERVED.iter().find(|(key, _)| *key == header.key) {
        read(&frame, header.version);
    }
}

/// Returns a frame for each API key and version.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    let mut turn = 0_u64;
    for (key, _) in SERVED {
        let shape = shape_of(*key).unwrap();
        for version in key.understood().min..=key.understood().max {
            let mut frame = Vec::new();
            frame.extend(key.code().to_be_bytes());
            frame.extend(version.to_be_bytes());
            frame.extend([0, 0, 0, 9, 0, 2, b'm', b'e']);
            if key.is_flexible(version) {
                frame.extend([1, 7, 1, 0xaa]);
            }
            frame.extend(shape.example(version, &mut |n| {
                turn += 1;
                // Rarely zero, so that an example contains most fields.
                (turn % n).max(n.saturating_sub(1).min(1))
            }));
            all.push(frame);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_that_is_served_is_under_the_target() {
        for key in ApiKey::ALL {
            let fuzzed = SERVED.iter().any(|(known, _)| known == key);
            assert_eq!(fuzzed, shape_of(*key).is_some(), "{key}");
        }
    }
}
