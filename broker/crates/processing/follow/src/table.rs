//! The table of an attachment, which its tasks on a node share.

use crate::FollowError;
use millrace_metadata::LookupTable;
use millrace_plugins::{KeyedStore, Plugins};
use millrace_topic_io::TopicIo;

/// The table of an attachment. It is read when a task first needs it.
#[derive(Debug)]
pub(crate) struct Table(millrace_plugins::Table);

impl Table {
    pub fn new(options: LookupTable) -> Self {
        Self(millrace_plugins::Table::new(options))
    }

    /// Returns the entries, with all records that were committed before this call. `report` gets the reasons for records that are not applied as
    /// they are.
    pub async fn current(
        &self,
        io: &TopicIo,
        plugins: &Plugins,
        report: &(dyn Fn(String) + Sync),
    ) -> Result<KeyedStore, FollowError> {
        self.0.current(io, plugins, report).await.map_err(FollowError::Table)
    }
}
