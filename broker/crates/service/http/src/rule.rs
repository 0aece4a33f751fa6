//! What a route requires of its caller before its body is read. The operation then decides about each resource that it meets.

use crate::call::Call;
use millrace_access::{Operation, Resource};
use millrace_control::ControlError;

/// The least that a route requires.
#[derive(Clone, Copy, Debug)]
pub enum Rule {
    /// Nothing: it is a probe or a login.
    Open,
    /// Credentials, but no right.
    Identified,
    /// Some right. The response has only what the caller may see, or the body names the resources.
    Each,
    /// A right on the cluster.
    Cluster(Operation),
    /// A right on the topic in the path.
    Topic(Operation),
    /// A right on the group in the path.
    Group(Operation),
    /// A right on the transactional id in the path.
    Transaction(Operation),
    /// A right on the plugin in the path.
    Plugin(Operation),
    /// A right on the connector in the path.
    Connector(Operation),
    /// The right to push some plugin.
    Upload,
}

impl Rule {
    /// Fails with the missing right.
    pub(crate) fn check(self, call: &Call) -> Result<(), ControlError> {
        let (guard, caller, name) = (&call.context.guard, &call.caller, call.name());
        let (operation, resource) = match self {
            Self::Open | Self::Identified => return Ok(()),
            Self::Each => return guard.admit(caller),
            Self::Upload => return guard.authorize_upload(caller),
            Self::Cluster(operation) => (operation, Resource::CLUSTER),
            Self::Topic(operation) => (operation, Resource::topic(millrace_access::rights::topic_of_file(name))),
            Self::Group(operation) => (operation, Resource::group(name)),
            Self::Transaction(operation) => (operation, Resource::transactional_id(name)),
            Self::Plugin(operation) => (operation, Resource::plugin(name)),
            Self::Connector(operation) => (operation, Resource::connector(name)),
        };
        // The operation asks again. If refusals are only logged, each would otherwise be logged twice.
        if guard.may(caller, operation, resource) { Ok(()) } else { guard.authorize(caller, operation, resource) }
    }
}
