//! Lets workers of the HTTP port receive and acknowledge the jobs of queues.
//!
//! ```text
//! worker ─HTTP─▶ any node ─take, watch, acknowledge─▶ the leaders, which have the locks (`share/jobs.rs`)
//!                    └─heartbeat─▶ the group's coordinator
//! ```
//!
//! Invariants:
//! - No node keeps anything for one worker. A [`receipt`] has all that another node needs to find its lock.
//! - A request that waits has no lock. It takes jobs only when a leader has said that there are some.
//! - Jobs that were taken and do not get into a response return to their queue, and their deliveries do not count.
//! - The leaders get each request with the worker as its caller, and apply its ACLs, its quota and the audit log.

mod acknowledge;
mod member;
mod receipt;
mod receive;

pub(super) use member::Members;
pub use receive::ReceivedJobs;

use super::ingest::HTTP_CLIENT;
use crate::RecordService;
use millrace_access::{Caller, Operation, Resource};
use millrace_client::{Client, ClientError, Destination, check_with, text};
use millrace_control::requests::unknown_topic;
use millrace_control::{ControlError, required};
use millrace_metadata::{Image, Topic};
use millrace_model::{Message, NodeId};
use millrace_protocol::StrBytes;
use millrace_protocol::jobs::{JobAction, JobsRequest, JobsResponse};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A queue as of one image, for a caller that may read it.
struct QueueAccess<'a> {
    caller: &'a Caller,
    group: &'a str,
    image: Arc<Image>,
    topic: Arc<Topic>,
    /// Acts for the caller.
    client: Client,
}

impl RecordService {
    fn queue<'a>(&self, caller: &'a Caller, (topic, group): (&str, &'a str)) -> Result<QueueAccess<'a>, ControlError> {
        self.guard.authorize(caller, Operation::Read, Resource::topic(topic))?;
        self.guard.authorize(caller, Operation::Read, Resource::group(group))?;
        let client = required(&self.io)?.client.acting_for(caller);
        let image = self.metadata.image();
        let topic = image.topic(topic).cloned().ok_or_else(|| unknown_topic(topic))?;
        Ok(QueueAccess { caller, group, image, topic, client })
    }
}

impl QueueAccess<'_> {
    /// Returns the partitions of each leader.
    fn leaders(&self) -> Vec<(NodeId, Vec<i32>)> {
        let mut led = BTreeMap::<NodeId, Vec<i32>>::new();
        for (index, partition) in self.image.source(&self.topic).numbered() {
            led.entry(partition.leader).or_default().push(index.get());
        }
        led.into_iter().collect()
    }

    fn request(&self, action: JobAction) -> JobsRequest {
        JobsRequest {
            group_id: text(self.group),
            topic_id: self.topic.id.get(),
            client_id: StrBytes::from_static_str(HTTP_CLIENT),
            action: action.code(),
            ..JobsRequest::default()
        }
    }
}

/// Sends a request to a leader, and fails if its response has an error.
async fn ask(client: &Client, leader: NodeId, request: &JobsRequest) -> Result<JobsResponse, ClientError> {
    let response = client.ask(Destination::Broker(leader), request).await?;
    check_with("the request to the leader", response.error_code, response.error_message.as_ref())?;
    Ok(response)
}

/// Returns the reason why a leader has failed.
fn explain(error: &ClientError) -> Message {
    match error {
        ClientError::NoDestination(_) => "a partition has no leader".into(),
        _ => Message::of(error),
    }
}
