//! The errors of a table, each with the commands that let its connector continue.

use crate::lake::OpenCatalog;
use itertools::Itertools as _;
use millrace_iceberg::{Progress, TableError};
use millrace_iceberg_catalog::TableName;
use millrace_model::{IntoOrdered as _, Offset, PartitionId, TopicPartition};
use millrace_plugin_host::connector::Failure;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Offsets for `millrace connector offsets`, by the names of their topics. `None` deletes one.
pub(super) type NewOffsets = BTreeMap<(Arc<str>, PartitionId), Option<Offset>>;

/// Writes the errors of one table.
pub(super) struct WaysOn {
    pub connector: String,
    pub table: TableName,
    pub catalog: OpenCatalog,
    /// The partitions of the table without those of inboxes, each with the name of its topic.
    pub partitions: BTreeMap<TopicPartition, Arc<str>>,
}

impl WaysOn {
    pub fn name_of(&self, at: TopicPartition) -> String {
        format!("{}-{}", self.partitions.get(&at).map_or("", |topic| topic), at.partition)
    }

    /// Returns the steps that set offsets.
    pub fn steps(&self, offsets: &NewOffsets) -> String {
        let name = match self.connector.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it)) {
            true => self.connector.clone(),
            false => format!("'{}'", self.connector.replace('\'', r"'\''")),
        };
        let mut options = offsets.iter().map(|((topic, partition), offset)| {
            format!("--set {topic}/{partition}={}", offset.map_or_else(|| "null".to_owned(), |it| it.to_string()))
        });
        let options = options.join(" ");
        format!("stop the connector, run `millrace connector offsets {name} {options}`, and resume it")
    }

    /// Returns the steps after which the table continues at a progress, or else begins anew.
    pub fn steps_to(&self, progress: Option<&Progress>) -> String {
        let offset = |at: &TopicPartition| Some(progress?.topics.get(&at.topic)?.partitions.get(&at.partition)?.0);
        self.steps(
            &self.partitions.iter().map(|(at, topic)| ((Arc::clone(topic), at.partition), offset(at))).into_map(),
        )
    }

    /// Returns a failure that may go away. A fatal one does not name its table, because the task adds that when it
    /// stops the table.
    pub fn retriable(&self, reason: &str) -> Failure {
        Failure::retriable(format!("table {}: {reason}", self.table))
    }

    /// Returns the failure for an error of the table, whose last commit has this progress.
    pub fn failure(&self, error: &TableError, committed: Option<&Progress>) -> Failure {
        let reason = self.reason(error, committed);
        if error.is_retriable() { self.retriable(&reason) } else { Failure::fatal(reason) }
    }

    /// Returns the reason of that failure, without the name of the table.
    pub fn reason(&self, error: &TableError, committed: Option<&Progress>) -> String {
        let way_on = match error {
            TableError::Unavailable(_) | TableError::Superseded | TableError::Invalid(_) => String::new(),
            TableError::OtherWriter(theirs) => format!(
                ". Set `table` or `namespace` to write another table. To take this one over, {}",
                self.steps_to(Some(theirs))
            ),
            TableError::Dropped | TableError::Recreated => format!(
                ". If the warehouse is a directory, check that all nodes share it. To fill the table anew, {}",
                self.steps_to(None)
            ),
            TableError::RolledBack(Some(earlier)) => format!(". To write them again, {}", self.steps_to(Some(earlier))),
            TableError::RolledBack(None) | TableError::Altered(_) => format!(
                ". Undo that, or drop the table and fill it anew. To continue with the table as it is, {}",
                self.steps_to(committed)
            ),
        };
        format!("{}{way_on}", self.catalog.shown(error))
    }
}
