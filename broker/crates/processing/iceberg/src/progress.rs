//! Which records a table has, and how that is stored in it.

use crate::TableError;
use millrace_iceberg_format::SnapshotId;
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The key of the [`Checkpoint`] in the properties of the table, and in the summary of each snapshot of a writer.
pub(crate) const KEY: &str = "millrace.progress";
pub(crate) const VERSION: u32 = 1;

/// The records that a table has, and who has written them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The id of the cluster.
    pub cluster: String,
    /// The incarnation of the cluster, which a restore raises.
    pub incarnation: u64,
    /// The name of the connector.
    pub connector: String,
    /// The topics.
    pub topics: BTreeMap<TopicId, TopicProgress>,
}

/// The records of one topic that a table has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicProgress {
    /// The name of the topic.
    pub name: String,
    /// For each partition, the offset of the next record, and the leader epoch of the batch before it.
    pub partitions: BTreeMap<PartitionId, (Offset, LeaderEpoch)>,
}

impl Progress {
    /// Reads the progress from the properties of a table or the summary of a snapshot.
    ///
    /// # Errors
    /// Fails if it is damaged, or has the format of a later release.
    pub fn read(properties: &BTreeMap<String, String>) -> Result<Option<Self>, TableError> {
        Ok(Checkpoint::read(properties)?.map(|it| it.progress))
    }

    /// Fails if another connector, cluster or incarnation has written this progress.
    pub(crate) fn check_writer(&self, own: &Self) -> Result<(), TableError> {
        let is_own =
            self.cluster == own.cluster && self.connector == own.connector && self.incarnation <= own.incarnation;
        if is_own { Ok(()) } else { Err(TableError::OtherWriter(Box::new(self.clone()))) }
    }

    /// Fails if `next` would have records written again. It may leave out whole topics.
    pub(crate) fn check_next(&self, next: &Self) -> Result<(), TableError> {
        self.check_writer(next)?;
        for (stored, next) in self.topics.iter().filter_map(|(id, stored)| Some((stored, next.topics.get(id)?))) {
            for (partition, (end, _)) in &stored.partitions {
                if next.partitions.get(partition).is_none_or(|(offset, _)| offset < end) {
                    return Err(TableError::Invalid(format!(
                        "the table has {}-{partition} up to offset {end}, and a commit must not go back",
                        stored.name
                    )));
                }
            }
        }
        Ok(())
    }
}

/// The table as the last commit of a writer has left it. It is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Checkpoint {
    pub version: u32,
    pub progress: Progress,
    pub snapshot_id: SnapshotId,
    pub sequence_number: i64,
    pub schema_id: i32,
    pub spec_id: i32,
    /// The number of rows that a query sees.
    pub rows: u64,
    /// The time of the oldest deletion whose row is still in a data file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_delete_ms: Option<Timestamp>,
    /// Snapshots before this sequence number have deleted rows that the current one does not store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_erasure: Option<i64>,
}

impl Checkpoint {
    pub fn read(properties: &BTreeMap<String, String>) -> Result<Option<Self>, TableError> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let Some(text) = properties.get(KEY) else { return Ok(None) };
        let damaged = |error: serde_json::Error| {
            TableError::Altered(format!("its property {KEY} is damaged at character {}", error.column()))
        };
        match serde_json::from_str::<Versioned>(text).map_err(damaged)?.version {
            VERSION => serde_json::from_str(text).map(Some).map_err(damaged),
            version => Err(TableError::Invalid(format!(
                "a later release has written the table, with version {version} of {KEY}. Upgrade this node"
            ))),
        }
    }

    pub fn to_property(&self) -> (String, String) {
        (KEY.to_owned(), serde_json::to_string(self).unwrap_or_default())
    }
}
