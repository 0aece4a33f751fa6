//! The one place at which every operation meets its caller.

use crate::{Control, ControlError};
use millrace_access::Caller;
use tracing::Span;

/// What a caller wants to do with a [`Resource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Describe it, or find out what a change would do.
    Read,
    /// Append records to it.
    Write,
    /// Change it.
    Alter,
}

/// What an operation concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// The state of this node, as the probes of an orchestrator show it.
    Health,
    /// The cluster, its nodes, and lists of everything in it.
    Cluster,
    /// The topics and connectors that a set of files describes.
    Files,
    /// The plugins of the registry, and uploaded components.
    Registry,
    /// A topic with its plugins.
    Topic(&'a str),
    /// A connector.
    Connector(&'a str),
}

impl Control {
    /// Decides whether a caller may do something. Each operation calls this before it validates or reveals anything.
    /// Returns the span that names the caller in the log line of a change.
    ///
    /// # Errors
    /// None: every caller that a port lets in may do everything.
    pub fn authorize(&self, caller: &Caller, operation: Operation, _: Resource<'_>) -> Result<Span, ControlError> {
        Ok(match operation {
            Operation::Read | Operation::Write => Span::none(),
            Operation::Alter => tracing::info_span!("change", ?caller),
        })
    }
}
