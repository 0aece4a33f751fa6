//! The errors of attachments.

use super::ComponentError;
use millrace_cluster::{PluginError, PluginErrorKind};
use millrace_metadata::PluginReference;
use millrace_model::{Message, own_words};
use millrace_plugin_host::AttachError;
use millrace_plugin_host::connector::Failure;
use millrace_plugin_types::Fault;
use thiserror::Error;

/// The error of an attachment that does not start.
#[own_words]
#[derive(Clone, Debug, Error)]
#[error("{}: {cause}", Message::own(plugin.clone()))]
pub struct AttachmentError {
    /// The plugin as `name@version`.
    pub plugin: String,
    /// The cause.
    #[source]
    pub cause: AttachmentFault,
}

/// The reason why an attachment does not start.
#[own_words]
#[derive(Clone, Debug, Error)]
pub enum AttachmentFault {
    /// An option of the attachment is not implemented.
    #[error("{0}")]
    Unsupported(String),
    /// The plugin would write only to the first of its outputs.
    #[error("{}; name one topic, or move `outputs` to a router after this plugin", Message::from(*.0))]
    Outputs(&'static str),
    /// A secret to which the config refers cannot be read on this node.
    #[error("{0}")]
    Secret(String),
    /// The plugin describes itself in its log, so the broker cannot know what it must hide for it.
    #[error(
        "it describes itself in its log, so the broker cannot tell what it hides and which types it needs; let it \
         export millrace:plugin/describe, build it again, and apply the file that names it"
    )]
    DescribedInLog,
    /// A stored first-party plugin needs the description of its present version, and that version does not start.
    #[error(
        "the broker cannot tell what it hides, because the present version of the plugin does not start in its place: \
         {0}; correct the file that names it, and apply that"
    )]
    NotDescribed(Box<Self>),
    /// The component is missing or is not a plugin.
    #[error(transparent)]
    Component(#[from] ComponentError),
    /// The plugin does not start, or refuses its config.
    #[error(transparent)]
    Attach(#[from] AttachError),
}

/// The part of an attachment that causes an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachmentPart {
    /// The plugin, its stage or its fault policy.
    Plugin,
    /// The config.
    Config,
    /// The limits.
    Limits,
    /// The outputs.
    Outputs,
}

impl From<ComponentError> for PluginError {
    fn from(error: ComponentError) -> Self {
        let kind = if error.is_of_component() {
            PluginErrorKind::NotAPlugin
        } else if error.is_of_full_disk() {
            PluginErrorKind::DiskFull
        } else {
            PluginErrorKind::Failed
        };
        Self { kind, reason: Message::of(&error) }
    }
}

impl From<ComponentError> for Failure {
    fn from(error: ComponentError) -> Self {
        if error.is_of_full_disk() { Self::of_full_disk(error) } else { Self::retriable(error) }
    }
}

impl From<AttachmentError> for PluginError {
    fn from(error: AttachmentError) -> Self {
        let reason = Message::of(&error);
        match error.cause {
            AttachmentFault::Component(cause) => Self { reason, ..cause.into() },
            _ => Self::failed(reason),
        }
    }
}

impl AttachmentError {
    /// Creates the error of an attachment of this plugin.
    pub(super) fn new(plugin: &PluginReference, cause: impl Into<AttachmentFault>) -> Self {
        Self { plugin: plugin.to_string(), cause: cause.into() }
    }

    /// Returns true if the disk of this node has no space for the plugin.
    pub(super) const fn is_of_full_disk(&self) -> bool {
        matches!(&self.cause, AttachmentFault::Component(error) if error.is_of_full_disk())
    }

    /// Returns the plugin's own reason, if it has refused its config.
    pub fn reason_of_plugin(&self) -> Option<&str> {
        match &self.cause {
            AttachmentFault::Attach(AttachError::Configure(reason)) => Some(reason),
            _ => None,
        }
    }

    /// Returns the part of the attachment that must be changed.
    pub const fn part(&self) -> AttachmentPart {
        match &self.cause {
            AttachmentFault::Secret(_) | AttachmentFault::Attach(AttachError::Configure(_)) => AttachmentPart::Config,
            AttachmentFault::Attach(
                AttachError::Limits(_) | AttachError::Memory(_) | AttachError::Fault(Fault::Time(_)),
            ) => AttachmentPart::Limits,
            AttachmentFault::Outputs(_) => AttachmentPart::Outputs,
            _ => AttachmentPart::Plugin,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_without_space_keeps_that_cause_for_other_nodes_and_for_connectors() {
        let full = ComponentError::DiskFull("the disk of node 1 is full".to_owned());
        for (cause, kind) in [(full, PluginErrorKind::DiskFull), (ComponentError::Interrupted, PluginErrorKind::Failed)]
        {
            let is_of_full_disk = kind == PluginErrorKind::DiskFull;
            assert_eq!(Failure::from(cause.clone()).is_of_full_disk, is_of_full_disk);
            let error = AttachmentError { plugin: "mask@1.0.0".to_owned(), cause: cause.into() };
            assert_eq!(error.is_of_full_disk(), is_of_full_disk);
            assert_eq!(PluginError::from(error).kind, kind);
        }
    }
}
