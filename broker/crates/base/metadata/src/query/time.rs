//! The *time logs* of a query: for each task on a source, a compacted topic with the advances of the stream time that no
//! record has caused. A later build follows them, and so finds the same records late.

use super::{Query, QueryBuild, QueryTask};
use crate::names::CHANGELOGS;
use crate::{ContentHash, Image, Topic};
use serde::{Deserialize, Serialize};

/// What precedes the hash in the name of a time log. It lets the name pass for that of a step's changelog.
const TIME_LOG: &str = "stream_time_of_";
/// The most bytes of the name of a source in that of a time log.
const NAME_IN_TIME_LOG: usize = 200;

/// What the time logs of a query belong to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTime {
    /// Queries agree in this if they have the same state and the same settings for time.
    pub id: String,
    /// How far records may be out of order.
    pub grace_ms: u64,
}

/// Returns true if this is the name of a time log.
pub fn is_time_log(name: &str) -> bool {
    let last_part = name.strip_prefix(CHANGELOGS).and_then(|rest| rest.rsplit_once('.'));
    last_part.is_some_and(|(_, last)| last.starts_with(TIME_LOG))
}

impl QueryBuild {
    /// Returns the time log of a task, if it can have one. `results` is the topic that has this build.
    pub fn time_log(&self, results: &str, task: &QueryTask) -> Option<String> {
        let (time, source) = self.query.time.as_ref().zip(task.source())?;
        let hash = ContentHash::of(format!("{results}/{}/{}", task.name, time.id).as_bytes()).to_string();
        Some(format!("{CHANGELOGS}{source:.NAME_IN_TIME_LOG$}.{TIME_LOG}{hash:.16}"))
    }
}

impl Image {
    /// Returns the [twin](QueryBuild::twin) for a new build of a topic. Only the queries of one owner affect each other.
    pub(super) fn twin_for(&self, topic: &Topic, query: &Query) -> Option<String> {
        let has_same_time = |other: &Query| other.time == query.time;
        if query.time.is_none() || topic.query().is_some_and(has_same_time) {
            return None;
        }
        let principal = |query: &Query| query.owner.as_ref().map(|owner| owner.principal.clone());
        let running = self.topics().filter(|other| !other.has_stopped_query());
        let builds = running.filter_map(|other| Some((other.build.as_ref()?, &other.name)));
        let equal = builds.filter(|(it, _)| has_same_time(&it.query) && principal(&it.query) == principal(query));
        equal.min_by_key(|(build, _)| build.number).map(|(_, name)| name.clone())
    }

    /// Returns the time log that a task of a build follows in place of its own, if there is one.
    pub fn time_log_of_twin(&self, build: &QueryBuild, task: &QueryTask) -> Option<String> {
        let twin = self.topic(build.twin.as_deref()?)?;
        twin.build.as_ref().filter(|other| other.query.time == build.query.time)?.time_log(&twin.name, task)
    }
}
