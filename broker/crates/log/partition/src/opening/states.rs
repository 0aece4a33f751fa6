//! The partitions that are not open.

use crate::opening_queue::{OpeningQueue, PartitionName};
use crate::state::Start;
use millrace_model::TopicId;
use millrace_storage::data_dir::DirIndex;
use std::collections::BTreeMap;
use std::sync::{Mutex, Weak};
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Opening,
    /// It is being opened, and the checkpoints have its entries, which belong to the topic with this id.
    Deferred(TopicId),
    Failed,
}

pub(super) type Queue = Mutex<OpeningQueue<(Start, Option<DirIndex>)>>;

/// The partitions that are being opened, and those that could not be opened.
#[derive(Debug, Default)]
pub(crate) struct Openings {
    pub(super) states: watch::Sender<BTreeMap<PartitionName, State>>,
    /// The queues of the deferred logs, one for each data directory.
    pub(super) deferred: Mutex<Vec<Weak<Queue>>>,
    /// The logs that have not been open since the start, and of which only a checkpoint knows the log start offset.
    pub(super) trimmed: Mutex<BTreeMap<PartitionName, TopicId>>,
}
