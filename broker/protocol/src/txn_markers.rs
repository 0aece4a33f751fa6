//! WriteTxnMarkers requests of version 2 to other brokers. Version 2 adds the transaction version to each marker (KIP-890), and
//! kafka-protocol knows only version 1.

use crate::ApiKey;
use crate::messages::write_txn_markers_request::WritableTxnMarker;
use crate::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use crate::served::{Served, TRANSACTION_VERSION, transaction_version};
use bytes::Bytes;
use kafka_protocol::protocol::buf::{ByteBuf, ByteBufMut};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message, Request, VersionRange};
use millrace_model::wire::Writer;

const VERSION: i16 = 2;

/// A WriteTxnMarkers request that is sent in version 2.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VersionedTxnMarkers(pub WriteTxnMarkersRequest);

/// Sets the transaction version of a marker.
#[must_use]
pub fn with_transaction_version(marker: WritableTxnMarker, version: i8) -> WritableTxnMarker {
    marker.with_unknown_tagged_field(TRANSACTION_VERSION, Bytes::copy_from_slice(&version.to_be_bytes()))
}

impl VersionedTxnMarkers {
    fn body(&self) -> Bytes {
        Writer::encode(true, |to| to.array(&self.0.markers, write_marker).tags(0))
    }
}

fn write_marker<'a>(to: &'a mut Writer, marker: &WritableTxnMarker) -> &'a mut Writer {
    to.i64(marker.producer_id.0).i16(marker.producer_epoch).i8(marker.transaction_result.into());
    to.array(&marker.topics, |to, topic| {
        to.string(&topic.name).array(&topic.partition_indexes, |to, index| to.i32(*index)).tags(0)
    });
    to.i32(marker.coordinator_epoch).i8(transaction_version(marker)).tags(0)
}

impl Message for VersionedTxnMarkers {
    const VERSIONS: VersionRange = VersionRange { min: VERSION, max: VERSION };
    const DEPRECATED_VERSIONS: Option<VersionRange> = None;
}

impl HeaderVersion for VersionedTxnMarkers {
    fn header_version(_version: i16) -> i16 {
        WriteTxnMarkersRequest::header_version(1)
    }
}

impl Encodable for VersionedTxnMarkers {
    fn encode<B: ByteBufMut>(&self, buf: &mut B, _version: i16) -> anyhow::Result<()> {
        buf.put_slice(&self.body());
        Ok(())
    }

    fn compute_size(&self, _version: i16) -> anyhow::Result<usize> {
        Ok(self.body().len())
    }
}

impl Decodable for VersionedTxnMarkers {
    fn decode<B: ByteBuf>(buf: &mut B, _version: i16) -> anyhow::Result<Self> {
        let body = buf.copy_to_bytes(buf.remaining());
        Ok(Self(WriteTxnMarkersRequest::read(body, VERSION)?))
    }
}

impl Request for VersionedTxnMarkers {
    const KEY: i16 = ApiKey::WriteTxnMarkers as i16;
    type Response = WriteTxnMarkersResponse;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::write_txn_markers_request::WritableTxnMarkerTopic;
    use crate::messages::{ProducerId, TopicName};
    use crate::{StrBytes, decode, encode_request};
    use bytes::BytesMut;

    #[test]
    fn a_sent_request_is_what_a_broker_decodes() {
        let topic = WritableTxnMarkerTopic::default()
            .with_name(TopicName(StrBytes::from_static_str("orders")))
            .with_partition_indexes(vec![0, 7]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(5))
            .with_producer_epoch(3)
            .with_transaction_result(true)
            .with_topics(vec![topic])
            .with_coordinator_epoch(9);
        let markers = vec![with_transaction_version(marker.clone(), 2), with_transaction_version(marker, 0)];
        let request = VersionedTxnMarkers(WriteTxnMarkersRequest::default().with_markers(markers));
        let mut frame = BytesMut::new();
        encode_request(&mut frame, VERSION, 1, "n", &request).unwrap();
        // Size, key, version, correlation id, client id, tags.
        let body = frame.freeze().slice(4 + 2 + 2 + 4 + 3 + 1..);
        let decoded: WriteTxnMarkersRequest = decode(body, VERSION).unwrap();
        assert_eq!(decoded, request.0);
        assert_eq!(decoded.markers.iter().map(transaction_version).collect::<Vec<_>>(), [2, 0]);
    }
}
