//! Requests of this node to itself, without a connection.

use super::api::KafkaApi;
use super::service::{Answer, Call, ConnectionInfo, Outcome, Service};
use crate::processor::LocalBroker;
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use millrace_protocol::RequestHeader;
use millrace_protocol::header::SIZE_LEN;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

impl LocalBroker for KafkaApi {
    fn answer(&self, mut request: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let answer = RequestHeader::split_from(&mut request).map(|header| {
            let connection = Arc::new(ConnectionInfo::new(0, SocketAddr::from((Ipv4Addr::LOCALHOST, 0))));
            connection.set_node(self.0.node);
            self.call(Call { header, body: request, out: BytesMut::new(), connection })
        });
        Box::pin(async move {
            let outcome = match answer.map_err(|error| error.to_string())? {
                Answer::Now(outcome) => outcome,
                Answer::Later(outcome) | Answer::Alone(outcome) => outcome.await,
            };
            match outcome {
                Outcome::Reply(mut reply) if reply.regions.is_empty() && reply.bytes.len() >= SIZE_LEN => {
                    reply.bytes.advance(SIZE_LEN);
                    Ok(reply.bytes.freeze())
                }
                Outcome::Reply(_) => Err("the response is in a file".to_owned()),
                Outcome::Silent(_) => Err("there is no response".to_owned()),
                Outcome::Close(reason) => Err(reason),
            }
        })
    }
}
