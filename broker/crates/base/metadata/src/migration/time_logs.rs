//! Removes the *time logs*, in which queries have recorded the pauses of their sources up to metadata version 13.
//!
//! No task of this release reads or writes them. Until the cluster has version 14, the state machine must still count them
//! among the topics of their query, as the nodes of the last release do.

use crate::names::CHANGELOGS;
use crate::{ContentHash, Image, QueryBuild, QueryTask, Topic};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What precedes the hash in the name of a time log.
const TIME_LOG: &str = "stream_time_of_";
/// Maximum number of bytes of the name of a source in that of a time log.
const NAME_IN_TIME_LOG: usize = 200;

/// What the time logs of a query belong to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTime {
    id: String,
    grace_ms: u64,
}

/// Returns true if this is the name of a time log.
pub(crate) fn is_time_log(name: &str) -> bool {
    let last_part = name.strip_prefix(CHANGELOGS).and_then(|rest| rest.rsplit_once('.'));
    last_part.is_some_and(|(_, last)| last.starts_with(TIME_LOG))
}

impl QueryBuild {
    /// Returns the time log of a task, if it can have one. `results` is the topic that has this build.
    pub(crate) fn time_log(&self, results: &str, task: &QueryTask) -> Option<String> {
        let (time, source) = self.query.time.as_ref().zip(task.source())?;
        let hash = ContentHash::of(format!("{results}/{}/{}", task.name, time.id).as_bytes()).to_string();
        Some(format!("{CHANGELOGS}{source:.NAME_IN_TIME_LOG$}.{TIME_LOG}{hash:.16}"))
    }
}

impl Image {
    /// Deletes all time logs. Their queries keep their builds, and so their states.
    pub(super) fn remove_time_logs(&mut self) {
        let has_logs = |topic: &&Arc<Topic>| topic.query().is_some_and(|query| query.time.is_some());
        let results: Vec<_> = self.topics().filter(has_logs).cloned().collect();
        for topic in results {
            let mut topic = Topic::clone(&topic);
            let Some(build) = &mut topic.build else { continue };
            for task in &build.query.tasks {
                let log = build.time_log(&topic.name, task).and_then(|name| self.topic(&name).cloned());
                if let Some(log) = log {
                    self.discard_topic(&log);
                }
            }
            Arc::make_mut(&mut build.query).time = None;
            self.put_topic(Arc::new(topic));
        }
    }
}
