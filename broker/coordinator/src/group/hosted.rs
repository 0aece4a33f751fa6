//! Implements the runtime's interface for [`GroupMachine`].

use super::classic::Token;
use super::machine::{GroupAppend, GroupMachine, GroupStep, Images, Now, Reply, Request};
use super::records::GroupRecord;
use super::timers::Tick;
use super::{GroupError, GroupOptions};
use crate::runtime::machine::{CoordinatorError, DeletedTopic, Envelope, KeyValue, Machine};
use millrace_model::{LeaderEpoch, Offset, ProducerId};
use std::sync::Arc;

/// The options of a [`GroupMachine`].
#[derive(Clone, Debug)]
pub struct GroupSetup {
    /// The settings of the groups.
    pub options: GroupOptions,
    /// Access to the metadata of the cluster.
    pub images: Arc<dyn Images>,
}

impl Machine for GroupMachine {
    type Options = GroupSetup;
    type Request = Request;
    type Reply = Reply;
    type PendingAppend = GroupAppend;
    type Work = std::convert::Infallible;

    const CONTENT: &'static str = "groups";

    fn new(setup: GroupSetup) -> Self {
        Self::new(setup.options, setup.images)
    }

    fn refused(request: &Request, why: CoordinatorError) -> Reply {
        request.refused(why.into())
    }

    fn shares_append(request: &Request) -> bool {
        request.is_commit()
    }

    fn records(pending: &GroupAppend) -> Vec<KeyValue> {
        pending.records.iter().filter_map(GroupRecord::encode).collect()
    }

    fn envelope(pending: &GroupAppend) -> Envelope {
        pending.envelope
    }

    fn handle(&mut self, token: Token, request: Request, now: Now) -> GroupStep {
        self.handle(token, request, now)
    }

    fn conclude(&mut self, pending: GroupAppend, outcome: Result<Offset, CoordinatorError>, now: Now) -> GroupStep {
        self.conclude(pending, outcome.map_err(GroupError::from), now)
    }

    fn next_deadline(&self) -> Option<Tick> {
        self.next_deadline()
    }

    fn expire(&mut self, now: Now) -> Option<GroupStep> {
        self.expire(now)
    }

    fn replay(
        &mut self,
        (key, value): (&[u8], Option<&[u8]>),
        at: Offset,
        transaction: Option<ProducerId>,
        now: Now,
    ) -> Result<(), String> {
        let record = GroupRecord::decode(key, value).map_err(|error| error.to_string())?;
        self.apply(record, at, transaction.unwrap_or(ProducerId::NONE), now);
        Ok(())
    }

    fn replay_marker(&mut self, producer: ProducerId, committed: bool) {
        self.end_transaction(producer, committed);
    }

    fn loaded(&mut self, _epoch: LeaderEpoch, now: Now) -> Vec<GroupStep> {
        self.loaded(now)
    }

    fn topics_deleted(topics: &[DeletedTopic]) -> Option<Request> {
        Some(Request::TopicsDeleted(topics.to_vec()))
    }
}

impl From<CoordinatorError> for GroupError {
    fn from(why: CoordinatorError) -> Self {
        match why {
            CoordinatorError::NotAvailable => Self::NotAvailable,
            CoordinatorError::Loading => Self::Loading,
            CoordinatorError::NotCoordinator => Self::NotCoordinator,
            CoordinatorError::TooLarge => Self::TooLarge,
            CoordinatorError::Fenced => Self::ProducerFenced,
            CoordinatorError::NotInTransaction => Self::InvalidTransaction,
        }
    }
}
