//! Encodes DescribeLogDirs responses. kafka-protocol knows versions up to 4; version 5 adds to each directory whether it is
//! cordoned, which is always false here.

use crate::ApiKey;
use crate::error::{DecodeError, EncodeError};
use crate::header::{begin_response, end_response};
use crate::message::encode_response;
use crate::messages::DescribeLogDirsRequest;
use crate::messages::describe_log_dirs_response::{DescribeLogDirsResult, DescribeLogDirsTopic};
use crate::served::{Served, decoded};
use bytes::{BufMut, Bytes, BytesMut};
use millrace_model::wire::Writer;

impl Served for DescribeLogDirsRequest {
    const API: ApiKey = ApiKey::DescribeLogDirs;

    fn read(body: Bytes, version: i16) -> Result<Self, DecodeError> {
        decoded(body, Self::API.layout_version(version))
    }

    fn respond(
        out: &mut BytesMut,
        version: i16,
        correlation: i32,
        response: &Self::Response,
    ) -> Result<(), EncodeError> {
        if version < 5 {
            return encode_response(out, Self::API, version, correlation, response);
        }
        let start = begin_response(out, Self::API, version, correlation);
        out.put_slice(&Writer::encode(true, |to| {
            to.i32(response.throttle_time_ms).i16(response.error_code).array(&response.results, write_dir).tags(0)
        }));
        end_response(out, start, 0);
        Ok(())
    }
}

fn write_dir<'a>(to: &'a mut Writer, dir: &DescribeLogDirsResult) -> &'a mut Writer {
    const NOT_CORDONED: i8 = 0;
    to.i16(dir.error_code).string(&dir.log_dir).array(&dir.topics, write_topic);
    to.i64(dir.total_bytes).i64(dir.usable_bytes).i8(NOT_CORDONED).tags(0)
}

fn write_topic<'a>(to: &'a mut Writer, topic: &DescribeLogDirsTopic) -> &'a mut Writer {
    to.string(&topic.name).array(&topic.partitions, |to, it| {
        to.i32(it.partition_index).i64(it.partition_size).i64(it.offset_lag).i8(it.is_future_key.into()).tags(0)
    });
    to.tags(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StrBytes;
    use crate::messages::describe_log_dirs_response::DescribeLogDirsPartition;
    use crate::messages::{DescribeLogDirsResponse, TopicName};

    #[test]
    fn version_5_is_version_4_and_a_byte_for_each_directory() {
        let partition = DescribeLogDirsPartition::default().with_partition_index(3).with_partition_size(1 << 40);
        let topic = DescribeLogDirsTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("t")))
            .with_partitions(vec![partition]);
        let dir = DescribeLogDirsResult::default()
            .with_log_dir(StrBytes::from_static_str("/data"))
            .with_topics(vec![topic])
            .with_total_bytes(9)
            .with_usable_bytes(8);
        let response = DescribeLogDirsResponse::default().with_results(vec![dir]);
        let (mut four, mut five) = (BytesMut::new(), BytesMut::new());
        DescribeLogDirsRequest::respond(&mut four, 4, 77, &response).unwrap();
        DescribeLogDirsRequest::respond(&mut five, 5, 77, &response).unwrap();
        // The response ends with the tags of the directory and its own. The new byte comes before both.
        let mut expected = four.to_vec();
        expected.insert(expected.len() - 2, 0);
        expected[3] += 1;
        assert_eq!(five.to_vec(), expected);
    }
}
