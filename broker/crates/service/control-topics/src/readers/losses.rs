//! Reports the records that were deleted before a consumer group, a paused plugin or a paused sink had committed them.
//! Queues, and the plugins and sinks that run, notice their own losses. A sink cannot where it has no offset yet.

use super::watch::describe;
use millrace_api::reports::GroupReport;
use millrace_api::{Backlog, ReaderKind};
use millrace_control::stats::{AccountScope, Accounts, ClusterStats, kind_of, step_of_group};
use millrace_metadata::{Image, TargetState};
use millrace_model::{Offset, PartitionId, TopicPartition};
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// What the accounts so far show about a reader in a partition.
#[derive(Clone, Copy, Debug)]
struct KnownPosition {
    committed: i64,
    /// No record before this offset waits for the reader.
    clear_end: i64,
}

impl KnownPosition {
    /// Returns the position after an account, and the deleted offsets that can have had records for the reader. `end`
    /// is the end of the log if no record waits.
    fn after(known: Option<Self>, committed: i64, log_start: i64, end: Option<i64>) -> (Self, Range<i64>) {
        let first = match known {
            Some(known) if known.committed <= committed => known.clear_end.max(committed),
            Some(_) => committed,
            // A consumer that has read a whole transaction stands at its marker.
            None if committed.saturating_add(1) == log_start => log_start,
            None => committed,
        };
        (Self { committed, clear_end: first.max(end.unwrap_or(log_start)) }, first..log_start)
    }
}

/// Offsets that a reader seems to have lost.
struct SuspectedLoss<'a> {
    group: &'a GroupReport,
    topic: &'a str,
    at: TopicPartition,
    offsets: Range<i64>,
}

/// The positions of the readers whose groups this node coordinates.
#[derive(Debug, Default)]
pub(super) struct LossWatch(BTreeMap<(String, TopicPartition), KnownPosition>);

impl LossWatch {
    /// Reports the losses since the last accounts, except those of the `retired` groups.
    pub(super) async fn check(
        &mut self,
        stats: &ClusterStats,
        io: &TopicIo,
        accounts: &Accounts,
        retired: &BTreeSet<String>,
    ) {
        let image = io.cluster.image();
        let suspected = self.observe(&image, accounts, retired);
        if suspected.is_empty() {
            return;
        }
        // The offsets in an account are older than its log starts, and an application may delete what it has just committed.
        let later = stats.take_accounts(AccountScope::Coordinated).await;
        for loss in suspected {
            let group = later.groups.by_name.get(&loss.group.group.name).unwrap_or(loss.group);
            let offsets = group.topics.iter().filter(|it| it.topic == loss.topic).flat_map(|it| &it.offsets);
            let committed = offsets.filter(|(index, _)| *index == loss.at.partition.get()).map(|(_, offset)| *offset);
            let first = committed.fold(loss.offsets.start, i64::max);
            report(io, &image, &loss, first);
        }
    }

    fn observe<'a>(
        &mut self,
        image: &Image,
        accounts: &'a Accounts,
        retired: &BTreeSet<String>,
    ) -> Vec<SuspectedLoss<'a>> {
        let (before, mut suspected) = (std::mem::take(&mut self.0), Vec::new());
        let groups = accounts.groups.by_name.values().filter(|it| !retired.contains(&it.group.name));
        for group in groups {
            for (name, index, offset) in watched_partitions(image, accounts, group) {
                let Some(topic) = image.topic(name) else { continue };
                let partitions = accounts.of(&group.group.name, name);
                let at = topic.at(PartitionId::new(index));
                let key = (group.group.name.clone(), at);
                let known = before.get(&key).copied();
                let Some(log_start) = accounts.groups.log_start(image.source(topic).id, index) else {
                    self.0.extend(known.map(|known| (key, known)));
                    continue;
                };
                let account = partitions.binary_search_by_key(&index, |it| it.partition).ok();
                let account = account.and_then(|position| partitions.get(position));
                let end = account.filter(|it| it.backlog.records == 0 && !it.is_undecided).map(|it| it.end);
                let offset = offset.or_else(|| known.map(|it| it.committed)).unwrap_or(log_start);
                let (position, offsets) = KnownPosition::after(known, offset, log_start, end);
                self.0.insert(key, position);
                if !offsets.is_empty() {
                    suspected.push(SuspectedLoss { group, topic: name, at, offsets });
                }
            }
        }
        suspected
    }
}

/// Returns the topic, the number and the committed offset of each partition in which a reader does not notice a loss.
fn watched_partitions<'a>(
    image: &Image,
    accounts: &Accounts,
    group: &'a GroupReport,
) -> Vec<(&'a str, i32, Option<i64>)> {
    let mut all = Vec::new();
    for committed in group.topics.iter().filter(|it| is_watched(image, accounts, group, &it.topic)) {
        let offsets = committed.offsets.iter().filter(|(_, offset)| *offset >= 0);
        all.extend(offsets.map(|(index, offset)| (committed.topic.as_str(), *index, Some(*offset))));
    }
    for (topic, partitions) in &group.uncommitted {
        if accounts.groups.sinks.contains(&group.group.name, topic) {
            all.extend(partitions.keys().map(|index| (topic.as_str(), *index, None)));
        }
    }
    all
}

fn is_watched(image: &Image, accounts: &Accounts, group: &GroupReport, topic: &str) -> bool {
    let name = &group.group.name;
    match kind_of(image, group) {
        ReaderKind::Group => true,
        ReaderKind::Plugin => step_of_group(image, name).is_some_and(|(owner, step)| owner.control(step).paused),
        ReaderKind::Sink => {
            image.sink_of_group(name).is_some_and(|it| it.target != TargetState::Running)
                && accounts.groups.sinks.contains(name, topic)
        }
        _ => false,
    }
}

fn report(io: &TopicIo, image: &Image, loss: &SuspectedLoss<'_>, first: i64) {
    let (topic, partition) = (loss.topic, loss.at.partition);
    let Some((subject, _)) = describe(image, loss.group, topic, &Backlog::NONE) else { return };
    let offsets = Offset::new(first)..Offset::new(loss.offsets.end);
    io.cluster.report_deleted((&subject, loss.at), offsets, |records, first| {
        let cause = format!(
            "up to {records} records, starting at offset {first}, were deleted from partition {partition} of {topic} \
             before the reader committed them"
        );
        let next_step = format!(
            "produce these records again if the reader needs them. To prevent this, raise the retention of {topic}, or \
             keep the reader from falling behind. If a group is no longer used, delete it with `millrace group delete`"
        );
        (cause, next_step)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of lost offsets after each account.
    fn lost(accounts: &[(i64, i64, Option<i64>)]) -> Vec<i64> {
        let mut known = None;
        let each = accounts.iter().map(|&(committed, log_start, end)| {
            let (position, offsets) = KnownPosition::after(known, committed, log_start, end);
            known = Some(position);
            (offsets.end - offsets.start).max(0)
        });
        each.collect()
    }

    #[test]
    fn each_deleted_offset_after_the_committed_one_counts_once() {
        assert_eq!(lost(&[(3, 0, None), (3, 4, None), (3, 4, None), (3, 9, None), (20, 15, None)]), [0, 1, 0, 5, 0]);
        assert_eq!(lost(&[(3, 10, Some(10)), (3, 10, Some(10))]), [7, 0]);
    }

    #[test]
    fn offsets_without_records_for_the_reader_are_no_loss() {
        assert_eq!(lost(&[(3, 0, Some(9)), (3, 0, None), (3, 9, None), (3, 12, None)]), [0, 0, 0, 3]);
        assert_eq!(lost(&[(3, 4, Some(4))]), [0]);
    }

    #[test]
    fn records_wait_again_after_a_seek_back() {
        assert_eq!(lost(&[(9, 0, Some(9)), (2, 0, None), (2, 5, None)]), [0, 0, 3]);
    }
}
