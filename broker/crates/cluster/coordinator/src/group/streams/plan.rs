//! Derives the tasks and the internal topics of a topology from the topics that exist.

use crate::group::types::{ExplainedError, GroupError};
use itertools::Itertools as _;
use millrace_metadata::Image;
use millrace_model::IntoOrdered as _;
use millrace_model::batch::crc;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::streams_group_heartbeat_request::{Subtopology, TopicInfo};
use std::collections::{BTreeMap, BTreeSet};

/// The codes of the statuses with which a group is not ready.
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const MISSING_INTERNAL_TOPICS: i8 = 3;

/// The most tasks of a group.
const MOST_TASKS: i64 = 100_000;

/// The tasks of a subtopology.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub tasks: i32,
    pub has_state: bool,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The subtopologies by their ids. It is empty unless the group is ready.
    pub shapes: BTreeMap<StrBytes, Shape>,
    /// The number of partitions of each internal topic, as far as it is known.
    pub partitions: BTreeMap<String, i32>,
    /// The internal topics that have to be created, with their partitions.
    pub missing: Vec<TopicInfo>,
    /// The status with which the group is not ready.
    pub obstacle: Option<(i8, String)>,
}

/// Returns the topics that a subtopology reads.
pub(super) fn sources_of(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let internal = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(internal).map(|name| name.as_str())
}

fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

/// Returns all topics that a topology names.
pub fn topics_of(subtopologies: &[Subtopology]) -> BTreeSet<&str> {
    let names = subtopologies.iter().flat_map(|it| {
        it.source_topics.iter().chain(&it.repartition_sink_topics).chain(internal_topics(it).map(|topic| &topic.name))
    });
    names.map(|name| name.as_str()).into_set()
}

pub(super) fn partitions_of(image: &Image, topic: &str) -> Option<i32> {
    image.topic(topic).and_then(|topic| image.source(topic).partitions.len().try_into().ok())
}

/// Returns a number that changes with the topics of a topology.
pub(super) fn hash(subtopologies: &[Subtopology], image: &Image) -> i64 {
    let topics = topics_of(subtopologies)
        .into_iter()
        .filter_map(|name| Some((image.topic(name)?.id, partitions_of(image, name)?)));
    let bytes: Vec<u8> =
        topics.flat_map(|(id, count)| id.get().into_bytes().into_iter().chain(count.to_be_bytes())).collect();
    crc(&bytes).into()
}

/// Why there is no plan.
enum Failure {
    /// It may go away when topics change.
    Status(i8, String),
    Invalid(String),
}

fn summary<'a>(topics: impl ExactSizeIterator<Item = &'a str>) -> String {
    let more = topics.len().checked_sub(4).map(|more| format!(" and {} additional topics", more + 1));
    topics.take(3).join(", ") + &more.unwrap_or_default()
}

impl Plan {
    /// Fails if no topics could make the topology run.
    pub fn of(subtopologies: &[Subtopology], image: &Image) -> Result<Self, ExplainedError> {
        let mut planner = Planner { subtopologies, image, decided: BTreeMap::new() };
        match planner.plan() {
            Ok(plan) => Ok(plan),
            Err(Failure::Status(code, detail)) => Ok(Self { obstacle: Some((code, detail)), ..Self::default() }),
            Err(Failure::Invalid(reason)) => Err(ExplainedError::new(GroupError::InvalidTopology, reason)),
        }
    }
}

struct Planner<'a> {
    subtopologies: &'a [Subtopology],
    image: &'a Image,
    /// The partitions that internal topics must have.
    decided: BTreeMap<&'a str, i32>,
}

impl<'a> Planner<'a> {
    fn partitions(&self, topic: &str) -> Option<i32> {
        self.decided.get(topic).copied().or_else(|| partitions_of(self.image, topic))
    }

    fn plan(&mut self) -> Result<Plan, Failure> {
        let sources = self.subtopologies.iter().flat_map(|it| &it.source_topics).map(|name| name.as_str());
        let absent = sources.filter(|name| self.image.topic(name).is_none()).into_set();
        if !absent.is_empty() {
            return Err(Failure::Status(
                MISSING_SOURCE_TOPICS,
                format!("Source topics {} are missing.", summary(absent.into_iter())),
            ));
        }
        self.repartition()?;
        self.subtopologies.iter().try_for_each(|subtopology| self.copartition(subtopology))?;
        let mut plan = Plan::default();
        for subtopology in self.subtopologies {
            let id = &subtopology.subtopology_id;
            let tasks = sources_of(subtopology).filter_map(|name| self.partitions(name)).max();
            let tasks =
                tasks.ok_or_else(|| Failure::Invalid(format!("No source topics found for subtopology {id}")))?;
            self.decided.extend(subtopology.state_changelog_topics.iter().map(|topic| (topic.name.as_str(), tasks)));
            plan.shapes.insert(id.clone(), Shape { tasks, has_state: !subtopology.state_changelog_topics.is_empty() });
        }
        if plan.shapes.values().map(|shape| i64::from(shape.tasks.max(0))).sum::<i64>() > MOST_TASKS {
            return Err(Failure::Invalid(format!("The topology has more than {MOST_TASKS} tasks.")));
        }
        let internal = self.subtopologies.iter().flat_map(internal_topics).map(|topic| (topic.name.as_str(), topic));
        for (name, topic) in internal.into_map() {
            let wanted = self.partitions(name).unwrap_or_default();
            plan.partitions.insert(name.to_owned(), wanted);
            match partitions_of(self.image, name) {
                None => plan.missing.push(topic.clone().with_partitions(wanted)),
                Some(found) if found == wanted => {}
                Some(found) => {
                    let detail = format!(
                        "Existing topic {name} has different number of partitions: expected {wanted}, found {found}"
                    );
                    return Err(Failure::Status(INCORRECTLY_PARTITIONED_TOPICS, detail));
                }
            }
        }
        if !plan.missing.is_empty() {
            let names = summary(plan.missing.iter().map(|topic| topic.name.as_str()));
            (plan.shapes, plan.obstacle) =
                (BTreeMap::new(), Some((MISSING_INTERNAL_TOPICS, format!("Internal topics are missing: {names}"))));
        }
        Ok(plan)
    }

    /// Unless its partitions are set, a repartition topic gets as many as the largest topic that its writer reads.
    fn repartition(&mut self) -> Result<(), Failure> {
        let read = || self.subtopologies.iter().flat_map(|it| &it.repartition_source_topics);
        self.decided = read()
            .filter(|topic| topic.partitions != 0)
            .map(|topic| (topic.name.as_str(), topic.partitions))
            .into_map();
        let external =
            |it: &Subtopology| it.source_topics.iter().filter_map(|name| partitions_of(self.image, name)).max();
        let writers = self.subtopologies.iter().filter(|it| !it.repartition_sink_topics.is_empty());
        let mut open: Vec<_> = writers.map(|it| (it, external(it))).collect();
        while !open.is_empty() {
            let known = open.iter().enumerate().filter_map(|(at, (it, external))| {
                let internal = Vec::from_iter(
                    it.repartition_source_topics.iter().map(|topic| self.decided.get(topic.name.as_str()).copied()),
                );
                Some((at, internal.iter().chain([external]).flatten().copied().max()?, internal.contains(&None)))
            });
            // A writer whose inputs are all known goes first. In a cycle there is none.
            let (at, count, _) = known.min_by_key(|(.., lacks_inputs)| *lacks_inputs).ok_or_else(|| {
                Failure::Invalid("Failed to compute number of partitions for all repartition topics. There may be loops in the topology that cannot be resolved.".to_owned())
            })?;
            for topic in &open.remove(at).0.repartition_sink_topics {
                self.decided.entry(topic.as_str()).or_insert(count);
            }
        }
        if read().any(|topic| !self.decided.contains_key(topic.name.as_str())) {
            let reason = "Failed to compute number of partitions for all repartition topics, because a repartition source topic is never used as a sink topic.";
            return Err(Failure::Invalid(reason.to_owned()));
        }
        Ok(())
    }

    /// Topics that are joined must have the same number of partitions. Repartition topics adapt, unless theirs is set.
    fn copartition(&mut self, subtopology: &'a Subtopology) -> Result<(), Failure> {
        fn chosen<'a, T>(all: &'a [T], indexes: &[i16]) -> Result<Vec<&'a T>, Failure> {
            let chosen: Option<_> = indexes.iter().map(|index| all.get(usize::try_from(*index).ok()?)).collect();
            chosen.ok_or_else(|| {
                Failure::Invalid("A copartition group names a topic that its subtopology does not have.".to_owned())
            })
        }
        for group in &subtopology.copartition_groups {
            let internal = chosen(&subtopology.repartition_source_topics, &group.repartition_source_topics)?;
            let external = chosen(&subtopology.source_topics, &group.source_topics)?.into_iter();
            let fixed = external.chain(internal.iter().filter(|topic| topic.partitions != 0).map(|topic| &topic.name));
            let fixed = fixed.filter_map(|name| Some((name.as_str(), self.partitions(name)?))).into_map();
            if fixed.values().min() != fixed.values().max() {
                let all = fixed.iter().map(|(name, count)| format!("{name}={count}")).join(", ");
                let detail = format!("Following topics do not have the same number of partitions: [{{{all}}}]");
                return Err(Failure::Status(INCORRECTLY_PARTITIONED_TOPICS, detail));
            }
            let largest = || internal.iter().filter_map(|topic| self.partitions(&topic.name)).max();
            if let Some(count) = fixed.into_values().next().or_else(largest) {
                self.decided.extend(internal.iter().map(|topic| (topic.name.as_str(), count)));
            }
        }
        Ok(())
    }
}
