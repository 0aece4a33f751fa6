//! Chains at the follow stage: an attachment without outputs passes its records to the next one, in the same task and the same transaction.
//!
//! Each step has its own name, offset, state and fault policy. A chain has at most one step with state. A single attachment with outputs is
//! a chain of one step.

use crate::{Attachment, Topic};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A former attachment that has written to an internal topic which remains. If its successor began anew, that topic would get the records twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Predecessor {
    /// Its name.
    pub name: String,
    /// The index of the command that had added or reset it.
    pub since: u64,
}

/// The steps of a chain, in order. There is at least one.
pub type Chain<'a> = Vec<&'a Attachment>;

impl Attachment {
    /// Returns true if the next attachment at the follow stage gets its records.
    pub const fn passes_on(&self) -> bool {
        self.follow.is_some() && self.outputs.is_empty()
    }

    /// Returns true if it runs at the follow stage under this name.
    pub fn is_step(&self, name: &str) -> bool {
        self.follow.as_ref().is_some_and(|follow| follow.name == name)
    }
}

/// Returns the chains among the attachments of a topic.
pub fn chains<'a>(attachments: impl IntoIterator<Item = &'a Attachment>) -> Vec<Chain<'a>> {
    let steps = Vec::from_iter(attachments.into_iter().filter(|it| it.follow.is_some()));
    steps.split_inclusive(|step| !step.passes_on()).map(<[_]>::to_vec).collect()
}

/// Returns the chain that has the step with this name, or no steps.
pub fn chain_of<'a>(attachments: impl IntoIterator<Item = &'a Attachment>, name: &str) -> Chain<'a> {
    let mut chain = Chain::new();
    let mut has_name = false;
    for step in attachments.into_iter().filter(|attachment| attachment.follow.is_some()) {
        chain.push(step);
        has_name |= step.is_step(name);
        if step.passes_on() {
            continue;
        }
        if has_name {
            break;
        }
        chain.clear();
    }
    if has_name { chain } else { Chain::new() }
}

impl Topic {
    /// Returns its chains. Each copy for an aggregate is one, and so is each task of a query.
    pub fn chains(&self) -> Vec<Chain<'_>> {
        chains(self.attachments.iter().chain(&self.feeds))
    }

    /// Returns the chain that has the step with this name, or no steps.
    pub fn chain_of(&self, name: &str) -> Chain<'_> {
        chain_of(self.attachments.iter().chain(&self.feeds), name)
    }

    /// Returns the topics that get the records of the step with this name in the end.
    pub fn outputs_after(&self, name: &str) -> &[String] {
        self.chain_of(name).pop().map_or(&[], |last| &last.outputs)
    }
}
