//! The request for a redrive and its result.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The options of a redrive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RedriveRequest {
    /// Only count what would happen.
    pub dry_run: bool,
    /// The plugin at the follow stage that gets the dead letters whose own plugin is not found.
    pub to: Option<String>,
    /// Append the dead letters whose plugin or sink is not found to their topic, so that all its readers get them
    /// again.
    pub reprocess: bool,
    /// Also send dead letters for which the log no longer shows whether their transaction was committed.
    pub unverified: bool,
    /// Skip dead letters that cannot be sent back, instead of stopping at the first.
    pub skip: bool,
    /// The topics for which the caller vouches that the dead letters which name them are genuine, although the broker
    /// cannot confirm it.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub trust: BTreeSet<String>,
    /// The offsets at which it ends, by partition. With those of a dry run, it sends no dead letter that was not
    /// counted.
    pub ends: BTreeMap<i32, i64>,
    /// The offsets of the chosen dead letters in the dead-letter topic, by partition. All others continue to wait.
    /// Without it, all waiting dead letters are taken.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub only: Option<BTreeMap<i32, BTreeSet<i64>>>,
    /// Send nothing back, and only mark the dead letters as done.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub discard: bool,
}

/// What a redrive has done, or would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedriveReport {
    /// The dead-letter topic.
    pub topic: String,
    /// The number of records that are sent back.
    pub records: u64,
    /// Their numbers by recipient.
    pub to: BTreeMap<String, u64>,
    /// How many of them the readers of their topic get a second time, as a whole or in part.
    pub repeated: u64,
    /// The number of dead letters that are discarded. They remain in the dead-letter topic, but no longer wait.
    #[serde(default)]
    pub discarded: u64,
    /// The numbers of dead letters that are skipped, by reason. They remain in the dead-letter topic.
    pub left_out: BTreeMap<String, u64>,
    /// The numbers of records that a topic, a transform or a share group has refused again, by reason. Their dead
    /// letters are appended to the dead-letter topic.
    pub refused: BTreeMap<String, u64>,
    /// The dead letters before which it stops, at most one in each partition.
    pub stops: Vec<RedriveStop>,
    /// The offsets up to which it has looked, by partition.
    pub ends: BTreeMap<i32, i64>,
    /// Consequences that the numbers do not show.
    pub notes: BTreeSet<String>,
}

/// A dead letter that cannot be sent back now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RedriveStop {
    /// Its partition in the dead-letter topic.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
    /// The number of dead letters that remain in the partition, with this one.
    pub remaining: u64,
    /// Why it is not sent.
    pub reason: String,
    /// What an operator can do. Without it, the cause ends by itself.
    pub next: Option<String>,
}
