//! The responses to requests that list and describe groups.

use super::GroupError;
use crate::group::records::{ConsumerMemberValue, Partitions};
use bytes::Bytes;
use millrace_model::ProducerId;
use std::sync::Arc;

/// A group in a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOverview {
    /// The group.
    pub group: Arc<str>,
    /// The protocol type; may be empty.
    pub protocol_type: String,
    /// The name of the state, for example `Stable`.
    pub state: &'static str,
    /// The name of the group type, for example `classic`.
    pub kind: &'static str,
    /// The number of members.
    pub members: usize,
    /// The topics and partitions whose offsets are in an open transaction, each with its producer.
    pub pending: Vec<(Arc<str>, i32, ProducerId)>,
}

/// A member in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    /// The member id.
    pub member_id: String,
    /// The instance id, if the member is static.
    pub instance_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The address of the client.
    pub client_host: String,
    /// The subscription; empty unless the group is stable.
    pub metadata: Bytes,
    /// The assignment.
    pub assignment: Bytes,
}

/// A group in a DescribeGroups response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupDescription {
    /// The group.
    pub group: Arc<str>,
    /// The name of the state; `Dead` if the group does not exist.
    pub state: &'static str,
    /// The protocol type; may be empty.
    pub protocol_type: String,
    /// The chosen protocol; empty unless the group is stable.
    pub protocol: String,
    /// The members.
    pub members: Vec<MemberDescription>,
    /// The error, if the group cannot be described.
    pub error: Option<GroupError>,
}

/// A member in a ConsumerGroupDescribe response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerMemberDescription {
    /// The member id.
    pub member_id: String,
    /// The member epoch.
    pub epoch: i32,
    /// The metadata and the subscription.
    pub metadata: ConsumerMemberValue,
    /// The current assignment.
    pub assignment: Partitions,
    /// The target assignment.
    pub target: Partitions,
}

/// A group in a ConsumerGroupDescribe response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    /// The group.
    pub group: Arc<str>,
    /// The name of the state.
    pub state: &'static str,
    /// The group epoch.
    pub epoch: i32,
    /// The epoch of the target assignment.
    pub assignment_epoch: i32,
    /// The assignor.
    pub assignor: String,
    /// The members.
    pub members: Vec<ConsumerMemberDescription>,
    /// The error, if the group cannot be described.
    pub error: Option<GroupError>,
}

impl GroupDescription {
    /// Creates the description of a group that cannot be described.
    pub fn refused(group: &Arc<str>, error: GroupError) -> Self {
        let is_dead = matches!(error, GroupError::GroupIdNotFound | GroupError::WrongType);
        let state = if is_dead { "Dead" } else { "" };
        Self { group: Arc::clone(group), state, error: Some(error), ..Self::default() }
    }
}
