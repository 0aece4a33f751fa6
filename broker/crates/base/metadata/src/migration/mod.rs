//! Brings the metadata of any release to the present form. No other module of this crate knows an earlier one.
//!
//! - `between_steps` finds the internal topics that a file keeps and would not create.
//! - `built_in` tells the built-in plugins in a store from those of users.
//! - `join_grace` keeps a join from using what the nodes of the last release lack.
//! - `replay` has the rules by which old entries of the Raft log are applied.
//! - `state_memory` decides a precondition that only those entries have.
//! - `time_logs` deletes the topics in which queries have recorded their pauses.
//! - `traces` tells the kind of a connector's trace that is only a text.
//! - An attachment passes [`Attachment::migrate`] whenever it enters an image: from a command, or from a snapshot,
//!   which is also how a restore reads a bucket. The next snapshot stores the result. From metadata version 14 on,
//!   the image has only migrated attachments, so a new one is left alone unless it runs a stored first-party component.
//!
//! Invariants:
//! - The migration of an attachment is a pure function, and a second run changes nothing. So a node that is killed
//!   repeats it at its next start.
//! - It changes nothing that the state machine compares or decides by. Nodes of the last release apply the same commands
//!   without it, and must get the same responses and generations.
//! - Commands stay as they were written, because a leader sends the entries of its log on to other nodes.

mod between_steps;
mod built_in;
mod join_grace;
mod replay;
mod state_memory;
mod time_logs;
mod traces;
mod traits;

pub(crate) use replay::{FIRST_LEVEL, Rule};
pub use time_logs::QueryTime;
pub(crate) use time_logs::is_time_log;
pub use traces::kind_of_trace;

use crate::{Attachment, MetadataVersion, Query, Topic};
use std::sync::Arc;

impl Attachment {
    /// Brings it to the present form. `version` is that of the image which it enters.
    pub fn migrate(&mut self, version: MetadataVersion) {
        // A file can still name the stored version of a built-in plugin, and give it another config.
        if version < MetadataVersion::V14 || self.plugin.is_early_built_in() {
            traits::declare(self);
        }
    }
}

/// Returns the attachments of a command in the present form.
pub(crate) fn migrated(attachments: &[Attachment], version: MetadataVersion) -> Vec<Attachment> {
    let mut attachments = attachments.to_vec();
    attachments.iter_mut().for_each(|attachment| attachment.migrate(version));
    attachments
}

/// Brings the steps of a query to the present form.
pub(crate) fn migrate_query(query: &mut Arc<Query>, version: MetadataVersion) {
    for task in &mut Arc::make_mut(query).tasks {
        for step in &mut task.steps {
            step.attachment.migrate(version);
        }
    }
}

/// Brings a topic of a snapshot to the present form, with the attachments to which a rollback returns.
pub(crate) fn migrate_topic(topic: &mut Topic, version: MetadataVersion) {
    for attachments in [&mut topic.attachments, &mut topic.previous_attachments, &mut topic.feeds] {
        attachments.iter_mut().for_each(|attachment| attachment.migrate(version));
    }
    if let Some(build) = &mut topic.build {
        migrate_query(&mut build.query, version);
    }
}
