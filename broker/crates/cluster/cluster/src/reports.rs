//! What other crates ask other nodes for: figures such as offsets, sizes and counters, the steps of restore points, and
//! records for a repair.
//!
//! This crate carries the requests and the reports as JSON, and does not know their fields.

use super::handle::ClusterHandle;
use super::messages::{NodeRequest, PluginError, RequestError, encode};
use super::network::{AskError, CallError};
use futures::future::BoxFuture;
use millrace_model::{BoxError, NodeId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A kind of request. A node has one [`Reporter`] for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    /// The figures that the HTTP API shows.
    Figures,
    /// The steps of restore points. They have connections of their own, and only a node with a bucket answers them.
    RestorePoints,
    /// The records that a damaged replica lacks.
    Copies,
}

/// Answers the requests of one [`Channel`].
pub trait Reporter<Request, Report>: Send + Sync + fmt::Debug {
    /// Returns the requested parts, or the reason why one of them is not known now.
    fn report<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Report, BoxError>>;
}

/// A [`Reporter`] without its types.
trait JsonReporter: Send + Sync + fmt::Debug {
    /// Returns the encoded response to a request.
    fn answer(&self, request: Value) -> BoxFuture<'_, Vec<u8>>;
}

impl<Request: DeserializeOwned + Send + Sync + 'static, Report: Serialize + 'static> JsonReporter
    for Weak<dyn Reporter<Request, Report>>
{
    fn answer(&self, request: Value) -> BoxFuture<'_, Vec<u8>> {
        let report = async move {
            let reporter = self.upgrade().ok_or(RequestError::NotJoined)?;
            let request = serde_json::from_value(request).map_err(RequestError::invalid)?;
            Ok(reporter.report(&request).await.map_err(PluginError::failed)?)
        };
        Box::pin(async move { encode(report.await) })
    }
}

/// Answers the requests of other nodes on a channel, as long as its [`Reporter`] exists.
#[derive(Debug)]
pub struct ChannelReporter(Box<dyn JsonReporter>);

impl ChannelReporter {
    /// Takes a weak reference to the reporter.
    pub fn new<Request, Report>(reporter: &Arc<dyn Reporter<Request, Report>>) -> Self
    where
        Request: DeserializeOwned + Send + Sync + 'static,
        Report: Serialize + 'static,
    {
        Self(Box::new(Arc::downgrade(reporter)))
    }

    /// Returns the encoded response to a request.
    pub(super) fn answer(&self, request: Value) -> BoxFuture<'_, Vec<u8>> {
        self.0.answer(request)
    }
}

impl ClusterHandle {
    /// Asks the reporter of another node.
    ///
    /// # Errors
    /// Fails if there is no report within the limit.
    pub async fn ask_on_channel<Report: DeserializeOwned>(
        &self,
        channel: Channel,
        node: NodeId,
        request: impl Serialize,
        limit: Duration,
    ) -> Result<Report, AskError> {
        let (quorum, address) = self.route_to(node)?;
        let request = serde_json::to_value(request)?;
        let (client, request) = match channel {
            Channel::Figures => (&quorum.proposals, NodeRequest::Report(request)),
            Channel::Copies => (&quorum.proposals, NodeRequest::Copy(request)),
            Channel::RestorePoints => (&quorum.points, NodeRequest::RestorePoint(request)),
        };
        client.ask((node, &address), &request, limit).await.map_err(|error| match error {
            CallError::Refused { error: RequestError::NotJoined, .. } if channel == Channel::RestorePoints => {
                AskError::NoBucket
            }
            error => AskError::Call(error),
        })
    }
}
