//! Sets and reads `throttle_time_ms` in an encoded response, so that no handler and no caller has to know about quotas.

use crate::ApiKey;
use crate::response_shapes::response_shape_of;

/// Sets the time in a response that begins with its size. Does nothing if this version has no such field.
pub fn set_throttle_time(key: ApiKey, version: i16, response: &mut [u8], ms: i32) {
    let header = 8 + usize::from(key.response_header_version(version) >= 1);
    let Some(body) = response.get_mut(header..) else { return };
    if let Some(field) = position(key, version, body).and_then(|at| body.get_mut(at..at + 4)) {
        field.copy_from_slice(&ms.to_be_bytes());
    }
}

/// Returns the time in a response without its size field, if this version has one.
pub fn throttle_time(key: ApiKey, version: i16, response: &[u8]) -> Option<i32> {
    let body = response.get(4 + usize::from(key.response_header_version(version) >= 1)..)?;
    body.get(position(key, version, body)?..)?.first_chunk().copied().map(i32::from_be_bytes)
}

fn position(key: ApiKey, version: i16, body: &[u8]) -> Option<usize> {
    use ApiKey::*;
    let first_from = |first: i16| (version >= first).then_some(0);
    match key {
        Produce => response_shape_of(key)?.end_of_fields(1, version, body),
        ApiVersions if version >= 1 => response_shape_of(key)?.end_of_fields(2, version, body),
        ApiVersions | SaslHandshake | SaslAuthenticate | WriteTxnMarkers | DescribeQuorum | Node | Queue | Jobs => None,
        InitializeShareGroupState
        | ReadShareGroupState
        | WriteShareGroupState
        | DeleteShareGroupState
        | ReadShareGroupStateSummary => None,
        OffsetDelete => Some(2),
        // It is the last field, and these responses have no tagged ones.
        CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken | DescribeDelegationToken => {
            body.len().checked_sub(4 + usize::from(key.is_flexible(version)))
        }
        FindCoordinator | Heartbeat | LeaveGroup | SyncGroup | DescribeGroups | ListGroups => first_from(1),
        ListOffsets | JoinGroup => first_from(2),
        Metadata | OffsetCommit | OffsetFetch => first_from(3),
        _ => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use super::{set_throttle_time, throttle_time};
    use crate::header::begin_response;
    use crate::messages::*;
    use crate::{ApiKey, Encodable};
    use bytes::BytesMut;
    use kafka_protocol::protocol::Message;

    /// Compares the changed bytes with those of a response that has the time.
    fn check<R: Encodable + Message>(key: ApiKey, without: &R, with: &R) {
        for version in R::VERSIONS.min..=R::VERSIONS.max {
            let encode = |response: &R| {
                let mut out = BytesMut::new();
                begin_response(&mut out, key, version, 7);
                response.encode(&mut out, version).unwrap();
                out
            };
            let mut changed = encode(without);
            set_throttle_time(key, version, &mut changed, 0x0102_0304);
            assert_eq!(changed, encode(with), "{key} version {version}");
            let time = (changed != encode(without)).then_some(0x0102_0304);
            assert_eq!(throttle_time(key, version, &changed[4..]), time, "{key} version {version}");
        }
    }

    #[test]
    fn the_time_is_set_in_each_version_that_has_it_and_nothing_else_changes() {
        macro_rules! each {
            ($($key:ident: $response:expr),* $(,)?) => {
                $(check(ApiKey::$key, &$response, &$response.with_throttle_time_ms(0x0102_0304));)*
            };
        }
        let partitions = vec![produce_response::PartitionProduceResponse::default(); 2];
        let topic = produce_response::TopicProduceResponse::default().with_partition_responses(partitions);
        each! {
            Produce: ProduceResponse::default().with_responses(vec![topic.clone()]),
            ApiVersions: ApiVersionsResponse::default().with_api_keys(vec![Default::default(); 3]),
            Fetch: FetchResponse::default(),
            ListOffsets: ListOffsetsResponse::default(),
            Metadata: MetadataResponse::default(),
            OffsetCommit: OffsetCommitResponse::default(),
            OffsetFetch: OffsetFetchResponse::default(),
            FindCoordinator: FindCoordinatorResponse::default(),
            JoinGroup: JoinGroupResponse::default(),
            Heartbeat: HeartbeatResponse::default(),
            LeaveGroup: LeaveGroupResponse::default(),
            SyncGroup: SyncGroupResponse::default(),
            DescribeGroups: DescribeGroupsResponse::default(),
            ListGroups: ListGroupsResponse::default(),
            CreateTopics: CreateTopicsResponse::default(),
            OffsetDelete: OffsetDeleteResponse::default(),
            CreateDelegationToken: CreateDelegationTokenResponse::default(),
            DescribeDelegationToken: DescribeDelegationTokenResponse::default(),
        }
    }
}
