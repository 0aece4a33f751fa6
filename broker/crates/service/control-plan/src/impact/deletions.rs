//! The records that a deletion takes from the readers of a topic. Trims, stricter retention and the
//! deletion of topics and groups all count here. The numbers are offsets, and so upper bounds.

use super::LIMIT;
use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::reports::{ReplicaReport, ReportRequest};
use millrace_api::{Impact, ReaderKind, TopicReader, UnansweredBroker};
use millrace_client::{Isolation, OffsetSpec};
use millrace_config::kafka_keys::{TopicSettings, declared_topics, held_bytes};
use millrace_control::Guard;
use millrace_control::stats::{ClusterStats, Logs, count, has_letters_of_connector};
use millrace_metadata::{Command, Image, Topic};
use millrace_model::{IntoOrdered as _, Message, NodeId, PartitionId, message};
use millrace_topic_io::TopicIo;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::time::{Instant, timeout_at};

/// Maximum number of readers of a topic that are named.
const MAX_NAMED: usize = 20;
/// Why groups are missing although all running brokers have answered.
const NO_COORDINATOR: &str = "a partition of __consumer_offsets has no coordinator";

/// The offsets that are deleted, by partition.
pub type DeletedOffsets = BTreeMap<i32, Range<i64>>;
/// Readers with their unread offsets, if these are known.
type Unread = Vec<(TopicReader, Option<u64>)>;

/// How a change of the metadata deletes records of a topic.
#[derive(Debug)]
pub(crate) enum Deletion {
    Topic,
    /// The topic gets these settings, which keep less.
    Retention(Box<TopicSettings>),
    /// The hold of a queue ends or shrinks, so these settings apply to its records.
    Hold(Box<TopicSettings>),
    /// The topic is no longer tiered, and loses the records that only the bucket has.
    History,
}

impl Deletion {
    fn reason(&self, topic: &str) -> Message {
        match self {
            Self::Topic => message!("{topic} is deleted"),
            Self::Retention(_) => message!("with its new configs, {topic} no longer keeps these records"),
            Self::Hold(_) => message!("the queue no longer holds back the retention of {topic} for these records"),
            Self::History => message!("with remote.log.delete.on.disable, {topic} loses its history in the bucket"),
        }
    }

    /// Returns true if a reader can lose records, and has no other impact that says so.
    pub(crate) fn concerns(&self, reader: &TopicReader, before: &Image, after: &Image) -> bool {
        match self {
            Self::Topic if reader.kind == ReaderKind::Redrive => !has_letters_of_connector(before, &reader.topic),
            Self::Topic => matches!(reader.kind, ReaderKind::Group | ReaderKind::Queue | ReaderKind::Mirror),
            Self::Retention(_) | Self::History => true,
            Self::Hold(_) => hold(after, &reader.group, &reader.topic) < hold(before, &reader.group, &reader.topic),
        }
    }
}

/// Counts for one change, and names only the readers that its caller may describe.
pub struct Deletions<'a> {
    /// Decides which readers the caller may see.
    pub guard: &'a Guard,
    /// Who asks for the deletion.
    pub caller: &'a Caller,
    /// Reads the topics.
    pub io: &'a TopicIo,
    /// Knows the readers and their offsets.
    pub stats: &'a ClusterStats,
    /// The metadata in force.
    pub image: &'a Image,
}

impl Deletions<'_> {
    /// Returns a warning for each reader that has not read all offsets of a trim.
    pub fn of_trim<'a>(&'a self, topic: &'a Topic, deleted: &'a DeletedOffsets) -> BoxFuture<'a, Vec<Message>> {
        Box::pin(async move {
            let readers = self.stats.readers_for_deletion(self.image, &[topic], ReportRequest::default()).await;
            let counted = readers.for_deletion(self.image, topic).into_iter().map(|reader| {
                let offsets = unread(&reader, deleted);
                (reader, Some(offsets))
            });
            let named = self.named(topic, counted.collect()).into_iter();
            let warnings = named.map(|(subject, offsets)| match offsets {
                Some(offsets) => message!("{subject} has not read {offsets} of these offsets"),
                None => message!("{subject} has not read all of these offsets"),
            });
            let silent = readers.unanswered.iter().filter(|it| may_coordinate(self.image, it));
            let mut unknown: Vec<_> =
                silent.map(|it| message!("the groups of broker {} are not known: {}", it.id, it.reason)).collect();
            if unknown.is_empty() && !readers.has_all {
                unknown.push(message!("some groups are not known: {NO_COORDINATOR}"));
            }
            warnings.chain(unknown).collect()
        })
    }

    /// Returns what the readers of topics would lose by these commands.
    pub fn of_commands<'a>(&'a self, commands: &'a [Command]) -> BoxFuture<'a, Vec<Impact>> {
        Box::pin(async move {
            let (after, _) = self.image.apply(self.image.index() + 1, &Command::All(commands.to_vec()));
            let deletions = self.deletions(&after);
            if deletions.is_empty() {
                return Vec::new();
            }
            let topics: Vec<_> = deletions.iter().map(|(topic, _)| *topic).collect();
            let readers = self.stats.readers_for_deletion(self.image, &topics, ReportRequest::default()).await;
            let logs = self.stats.logs(self.image, &topics).await;
            let until = Instant::now() + LIMIT;
            let mut impacts = Vec::new();
            for (topic, deletion) in &deletions {
                let mut concerned = readers.for_deletion(self.image, topic);
                // A view that is deleted with its source has an entry of its own.
                concerned.retain(|it| !matches!(deletion, Deletion::Topic) || it.topic == topic.name);
                concerned.retain(|it| deletion.concerns(it, self.image, &after));
                if concerned.is_empty() {
                    continue;
                }
                let counted = self.count(topic, deletion, concerned, (&logs, &after), until).await;
                let named = self.named(topic, counted).into_iter();
                impacts
                    .extend(named.map(|(subject, skipped)| skipping(subject, skipped, deletion.reason(&topic.name))));
            }
            for broker in readers.unanswered.iter().filter(|it| may_coordinate(self.image, it)) {
                let reason = message!("that broker has not answered: {}", broker.reason);
                impacts.push(skipping(message!("any group that broker {} coordinates", broker.id), None, reason));
            }
            if !readers.has_all && !readers.unanswered.iter().any(|it| may_coordinate(self.image, it)) {
                impacts.push(skipping("any group that is not known".into(), None, NO_COORDINATOR.into()));
            }
            impacts
        })
    }

    /// Returns what the consumers of a group would repeat or skip without its offsets.
    pub fn of_group<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Vec<Impact>> {
        Box::pin(async move {
            let readers = self.stats.all_readers(self.image).await;
            let names = readers
                .topics_of(group)
                .into_iter()
                .filter(|name| self.guard.may_topic(self.caller, Operation::Describe, name));
            let topics: Vec<_> = names.filter_map(|name| self.image.topic(name)).map(|topic| &**topic).collect();
            let logs = self.stats.logs(self.image, &topics).await;
            let mut impacts = Vec::new();
            for topic in topics {
                let is_it = |it: &TopicReader| it.group == group && it.topic == topic.name;
                let Some(reader) = readers.of(self.image, topic).into_iter().find(is_it) else { continue };
                let offsets = self.leaders(topic, &logs).map(|leaders| stored(&leaders));
                let skipped = offsets.as_ref().map(|offsets| unread(&reader, offsets));
                let all = offsets.map(|offsets| offsets.values().map(|it| count(it.end - it.start)).sum::<u64>());
                let repeated = all.zip(skipped).map(|(all, skipped)| all - skipped);
                let reason = message!(
                    "its offsets in {} are deleted, so its next consumers either begin at the start and repeat records, or \
                 at the end and skip those that wait",
                    topic.name
                );
                impacts.push(Impact { repeated, ..skipping(subject(&reader, topic), skipped, reason) });
            }
            impacts.retain(|it| !it.is_nothing());
            impacts
        })
    }

    /// Returns the topics from which the metadata after a change deletes further records.
    pub(crate) fn deletions(&self, after: &Image) -> Vec<(&Topic, Deletion)> {
        let keys = self.io.broker_keys(self.image);
        let mut released = Vec::new();
        for (group, configs) in self.image.group_configs().filter(|(_, configs)| held_bytes(configs) > 0) {
            let names = declared_topics(configs).filter(|name| hold(after, group, name) < held_bytes(configs));
            released.extend(names.filter_map(|name| Some(self.image.source(self.image.topic(name)?).id)));
        }
        let deletion = |old: &Topic| {
            let Some(new) = after.topic_by_id(old.id) else { return Some(Deletion::Topic) };
            // The original decides what a read replica deletes.
            if new.replica_of().is_some() {
                return None;
            }
            let is_released = released.contains(&old.id);
            if old.config == new.config && !is_released {
                return None;
            }
            let old = TopicSettings::of(old, &keys).ok()?;
            let new = Box::new(TopicSettings::of(new, &keys).ok()?);
            if keeps_less(&old, &new) {
                Some(Deletion::Retention(new))
            } else if deletes_history(&new) && !deletes_history(&old) {
                Some(Deletion::History)
            } else {
                is_released.then_some(Deletion::Hold(new))
            }
        };
        self.image.topics().map(|topic| &**topic).filter_map(|topic| Some((topic, deletion(topic)?))).collect()
    }

    /// Counts the offsets that each reader loses. A queue loses none in a partition that fits into its hold.
    pub(crate) async fn count(
        &self,
        topic: &Topic,
        deletion: &Deletion,
        readers: Vec<TopicReader>,
        (logs, after): (&Logs, &Image),
        until: Instant,
    ) -> Unread {
        let Some(leaders) = self.leaders(topic, logs) else {
            return readers.into_iter().map(|it| (it, None)).collect();
        };
        let (deleted, can_hold) = match deletion {
            Deletion::Topic => (stored(&leaders), false),
            Deletion::History => {
                (leaders.iter().map(|log| (log.partition, log.start..log.local_start)).into_map(), false)
            }
            Deletion::Retention(new) | Deletion::Hold(new) => {
                (self.expired(topic, new, &leaders, until).await, !new.compact)
            }
        };
        let counted = readers.into_iter().map(|reader| {
            let bytes = hold(after, &reader.group, &reader.topic);
            let mut lost = deleted.clone();
            for held in leaders.iter().filter(|it| can_hold && it.total_bytes() <= bytes) {
                lost.remove(&held.partition);
            }
            let offsets = unread(&reader, &lost);
            (reader, Some(offsets))
        });
        counted.collect()
    }

    /// Returns the offsets that these settings can delete now. All offsets of a partition count if it is compacted, if it is
    /// too large, or if its leader does not find the time.
    pub(crate) async fn expired(
        &self,
        topic: &Topic,
        settings: &TopicSettings,
        leaders: &[ReplicaReport],
        until: Instant,
    ) -> DeletedOffsets {
        let mut kept = None;
        if let Some(age) = settings.deleted_after_ms() {
            let oldest = self.io.clock.now().get().saturating_sub(age).max(0);
            let found = self.io.offsets(topic, OffsetSpec::Time(oldest, Isolation::ReadUncommitted));
            kept = Some(timeout_at(until, found).await.ok().and_then(Result::ok).unwrap_or_default());
        }
        let expired = |log: &ReplicaReport| {
            let end = match &kept {
                _ if settings.compact || log.total_bytes() > size_limit(settings) => log.end,
                None => log.start,
                Some(kept) => {
                    let first = kept.get(&PartitionId::new(log.partition)).map(|offset| offset.get());
                    first.filter(|offset| *offset >= 0).unwrap_or(log.end)
                }
            };
            (log.partition, log.start..if deletes_history(settings) { end.max(log.local_start) } else { end })
        };
        leaders.iter().map(expired).into_map()
    }

    /// Returns the logs of the leaders of a topic or a view, if all have answered.
    pub(crate) fn leaders(&self, topic: &Topic, logs: &Logs) -> Option<Vec<ReplicaReport>> {
        let source = self.image.source(topic);
        source.numbered().map(|(index, partition)| logs.replica(source, index.get(), partition.leader)).collect()
    }

    /// Returns the names of the readers that lose offsets, those that lose most first. One entry without a number stands
    /// for those that are too many, or that the caller may not describe.
    fn named(&self, topic: &Topic, mut readers: Unread) -> Vec<(Message, Option<u64>)> {
        readers.retain(|(_, offsets)| *offsets != Some(0));
        readers.sort_by_key(|(_, offsets)| std::cmp::Reverse(*offsets));
        let visible = readers.iter().filter(|(reader, _)| {
            let resource = match reader.kind {
                ReaderKind::Mirror => Resource::connector(&reader.group),
                _ => Resource::group(&reader.group),
            };
            self.guard.may(self.caller, Operation::Describe, resource)
                && self.guard.may_topic(self.caller, Operation::Describe, &reader.topic)
        });
        let mut named = Vec::from_iter(visible.take(MAX_NAMED).map(|(it, offsets)| (subject(it, topic), *offsets)));
        if named.len() < readers.len() {
            named.push(("at least one reader that is not named here".into(), None));
        }
        named
    }
}

/// Returns false for a fenced broker, whose groups have other coordinators.
fn may_coordinate(image: &Image, broker: &UnansweredBroker) -> bool {
    image.broker(NodeId::new(broker.id)).is_some_and(|it| !it.fenced)
}

fn skipping(subject: Message, skipped: Option<u64>, reason: Message) -> Impact {
    Impact { subject, repeated: Some(0), skipped, exact: false, reason, stops: false }
}

fn subject(reader: &TopicReader, topic: &Topic) -> Message {
    let step = topic.follower_of_group(&reader.group);
    if let Some(mark) = step.and_then(|(step, _)| step.query_mark()) {
        return message!("the step {} of the query of {}", mark.step, mark.topic);
    }
    let noun = match reader.kind {
        ReaderKind::Group => "group",
        ReaderKind::Queue => "queue",
        ReaderKind::Plugin => "plugin with the group",
        ReaderKind::Sink => "sink with the group",
        ReaderKind::Redrive => "next redrive of dead letters with the group",
        ReaderKind::Mirror => "mirror",
    };
    let view = if reader.topic == topic.name { Message::default() } else { message!(" on the view {}", reader.topic) };
    message!("the {noun} {:.250}{view}", reader.group, noun = Message::from(noun))
}

/// Returns the size up to which a group holds back the retention for a topic or a view, or 0.
pub(crate) fn hold(image: &Image, group: &str, topic: &str) -> u64 {
    image.group_config(group).filter(|configs| declared_topics(configs).any(|it| it == topic)).map_or(0, held_bytes)
}

pub(crate) fn size_limit(settings: &TopicSettings) -> u64 {
    settings.retention_bytes.filter(|_| settings.delete).unwrap_or(u64::MAX)
}

pub(crate) const fn deletes_history(settings: &TopicSettings) -> bool {
    !settings.remote_storage && settings.remote_delete_on_disable
}

pub(crate) fn keeps_less(old: &TopicSettings, new: &TopicSettings) -> bool {
    let age_limit = |settings: &TopicSettings| settings.deleted_after_ms().unwrap_or(i64::MAX);
    let is_earlier = new.min_compaction_lag < old.min_compaction_lag || new.delete_retention < old.delete_retention;
    let compacts_more = new.compact && (!old.compact || is_earlier);
    age_limit(new) < age_limit(old) || size_limit(new) < size_limit(old) || compacts_more
}

pub(crate) fn stored(leaders: &[ReplicaReport]) -> DeletedOffsets {
    leaders.iter().map(|log| (log.partition, log.start..log.end)).into_map()
}

/// Returns how many of these offsets a reader has not finished. In a partition without an offset, it has finished none.
fn unread(reader: &TopicReader, deleted: &DeletedOffsets) -> u64 {
    let in_partition = |(partition, range): (&i32, &Range<i64>)| {
        let next = usize::try_from(*partition).ok().and_then(|at| *reader.offsets.get(at)?).unwrap_or(0);
        count(range.end.saturating_sub(range.start.max(next)))
    };
    deleted.iter().map(in_partition).sum()
}
