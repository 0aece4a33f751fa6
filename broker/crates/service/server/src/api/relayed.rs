//! Answers the requests that clients have sent to an HTTP port, on the stand-ins for their connections (`server/relayed.rs`).

use super::{KafkaApi, refuse};
use crate::relayed::Sender;
use crate::service::{Answer, Call, Service};
use bytes::Bytes;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;
use tokio::time::sleep;

/// The longest time for which a muted request does not look whether the mute was lifted.
const MUTE_CHECK: Duration = Duration::from_millis(100);

impl KafkaApi {
    /// Answers a request as if it had come on a connection of its client.
    pub(crate) fn call_relayed(&self, mut call: Call, client_id: Option<Bytes>) -> Answer {
        call.header.client_id = client_id;
        let Some(client) = call.caller.client() else { return refuse("a relayed request has no client".to_owned()) };
        let (size, most) = (call.body.len(), self.0.settings.request_max_bytes);
        if size as u64 > u64::from(most) {
            return refuse(format!("the request has {size} bytes, and socket.request.max.bytes is {most}"));
        }
        let (api, connection) = (self.clone(), self.0.stand_ins.of(Sender::of(client, &call)));
        Answer::Alone(Box::pin(async move {
            // A mute wakes only one task, and several requests may wait for it.
            while poll_fn(|cx| Poll::Ready(connection.mute.holds(cx))).await {
                sleep(connection.mute.remaining().clamp(Duration::from_millis(1), MUTE_CHECK)).await;
            }
            api.call(Call { connection, ..call }).outcome().await
        }))
    }
}
