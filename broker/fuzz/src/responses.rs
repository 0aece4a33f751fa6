//! The responses that nodes read from each other. The first two bytes of an input select the API key and the version.

use bytes::Bytes;
use millrace_protocol::message::common_versions;
use millrace_protocol::messages::*;
use millrace_protocol::response_shapes::response_shape_of;
use millrace_protocol::{ApiKey, Request, Versions, decode_response};

/// An API key, its versions, and a function that returns true if it can decode a frame.
type Decoder = (ApiKey, Versions, fn(Bytes, i16) -> bool);

fn decoders() -> [Decoder; 21] {
    fn of<T: Request>() -> Decoder {
        let decode = |frame, version| decode_response::<T>(frame, version, 0).is_ok();
        (ApiKey::from_code(T::KEY).unwrap(), common_versions::<T>().unwrap(), decode)
    }
    [
        of::<ProduceRequest>(),
        of::<FetchRequest>(),
        of::<ListOffsetsRequest>(),
        of::<OffsetFetchRequest>(),
        of::<AddPartitionsToTxnRequest>(),
        of::<WriteTxnMarkersRequest>(),
        of::<TxnOffsetCommitRequest>(),
        of::<DescribeQuorumRequest>(),
        of::<ApiVersionsRequest>(),
        of::<MetadataRequest>(),
        of::<FindCoordinatorRequest>(),
        of::<ListGroupsRequest>(),
        of::<OffsetCommitRequest>(),
        of::<DescribeConfigsRequest>(),
        of::<IncrementalAlterConfigsRequest>(),
        of::<DescribeAclsRequest>(),
        of::<DescribeClientQuotasRequest>(),
        of::<DescribeUserScramCredentialsRequest>(),
        of::<CreateTopicsRequest>(),
        of::<CreatePartitionsRequest>(),
        of::<SaslHandshakeRequest>(),
    ]
}

fn is_decoded(data: &[u8]) -> bool {
    let [at, version, frame @ ..] = data else { return false };
    decoders().get(usize::from(*at)).is_some_and(|(_, versions, decode)| {
        versions.contains((*version).into()) && decode(Bytes::copy_from_slice(frame), (*version).into())
    })
}

pub(crate) fn run(data: &[u8]) {
    is_decoded(data);
}

/// Returns a frame for each API key and version.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let (mut all, mut turn) = (Vec::new(), 0_u64);
    for (at, (key, versions, _)) in (0..).zip(decoders()) {
        for version in versions.min..=versions.max {
            let header = vec![0; 4 + usize::from(key.response_header_version(version) >= 1)];
            let body = response_shape_of(key).unwrap().example(version, &mut |n| {
                turn += 1;
                // Arrays are not empty, and tagged fields are sometimes there.
                (turn % n).max(u64::from(n > 2))
            });
            all.push([vec![at, u8::try_from(version).unwrap()], header, body].concat());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_layouts_are_those_of_the_decoders() {
        for seed in seeds() {
            assert!(is_decoded(&seed), "{seed:?}");
        }
    }

    #[test]
    fn an_array_that_announces_billions_of_elements_reserves_no_memory() {
        assert!(!is_decoded(&[&[1, 17][..], &[0; 15], &[0xff, 0xff, 0xff, 0xff, 0x0f]].concat()));
    }
}
