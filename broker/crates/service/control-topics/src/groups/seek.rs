//! Gives a group without members other offsets, and counts the records that it then repeats or skips.

use super::{GroupService, WHILE_LOADING, check_idle, failed, moved, read, unknown};
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{
    ChosenPartitions, ErrorKind, GroupPosition, GroupState, SeekAnswer, SeekRequest, SeekTarget, SoughtPartition,
};
use millrace_client::{Client, ClientError, CoordinatorKind, GroupOffset, Isolation, OffsetSpec, PartitionRef};
use millrace_control::requests::{chosen, client_for, existing, failure, offsets, refusal};
use millrace_control::stats::count;
use millrace_control::{ControlError, required};
use millrace_control_plan::impact::Counter;
use millrace_metadata::Image;
use millrace_model::{IntoOrdered as _, Offset, PartitionId, message};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The least number that looks like a time: this is September 2001 in seconds.
const LEAST_TIME: i64 = 1_000_000_000;

/// The offsets of a group by topic and partition.
type CommittedOffsets = BTreeMap<(String, i32), GroupPosition>;

/// A chosen partition.
struct Choice {
    partition: PartitionRef,
    /// From its first offset to its end.
    offsets: RangeInclusive<i64>,
    committed: GroupPosition,
    /// The offset that the request asks for, if it gives one for this partition.
    wanted: Option<i64>,
}

impl GroupService {
    /// Changes offsets of a group, or only shows the effect. A group that does not exist is created.
    ///
    /// # Errors
    /// Fails while the group has members or belongs to a plugin or a sink that is not stopped, and if a broker does not answer.
    pub async fn seek(&self, caller: &Caller, name: &str, request: &SeekRequest) -> Result<SeekAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Read, Resource::group(name))?;
        let mut model = None;
        if let SeekTarget::Group(other) = &request.to {
            self.guard.authorize(caller, Operation::Describe, Resource::group(other))?;
            let (other, _) = self.find_group(caller, other).await?.ok_or_else(|| unknown(other))?;
            model = Some(committed_offsets(&client_for(&self.io, caller)?, Some(&other)).await?);
        }
        let (client, image) = (client_for(&self.io, caller)?, self.metadata.image());
        let (group, members) = self.find_group(caller, name).await?.unzip();
        check_idle(&image, name, &members.unwrap_or_default())?;
        let before = committed_offsets(&client, group.as_ref()).await?;
        let partitions = self.partitions_to_seek(caller, &image, &request.topics, model.as_ref().unwrap_or(&before))?;
        if partitions.is_empty() {
            let reason =
                message!("there are no committed offsets to start from; name the topics for the group {name:.250}");
            return Err(if group.is_none() && model.is_none() {
                unknown(name)
            } else {
                refusal(ErrorKind::Conflict, reason)
            });
        }
        let mut choices = choices(&client, partitions, &request.to, (&before, model.as_ref())).await?;
        check_offset(&request.to, &choices)?;
        if let Some(shown) = &request.expect {
            choose_shown(name, &mut choices, shown)?;
        }
        let mut answer = self.effect(&image, &choices).await?;
        answer.warnings.extend(group.is_none().then(|| format!("there is no group {name:.250}; the seek creates it")));
        if !request.dry_run && !answer.partitions.is_empty() {
            let is_share = group.is_some_and(|it| it.is_share());
            let stored = WHILE_LOADING.run(|| store(&client, name, is_share, &answer.partitions)).await;
            stored.map_err(|error| {
                failure(&message!("the group {name:.250} may have only some of the offsets"), &error)
            })?;
            self.guard.changed(caller, "seek-group", name);
            required(&self.stats)?.expire_groups().await;
        }
        Ok(SeekAnswer { applied: !request.dry_run, ..answer })
    }

    /// Returns the chosen partitions in order, or else all of the topics with these offsets.
    fn partitions_to_seek(
        &self,
        caller: &Caller,
        image: &Image,
        topics: &[ChosenPartitions],
        committed: &CommittedOffsets,
    ) -> Result<Vec<PartitionRef>, ControlError> {
        let mut wanted = topics.iter().map(|it| (it.topic.as_str(), it.partitions.as_deref())).into_set();
        if wanted.is_empty() {
            let read = committed.keys().map(|(topic, _)| topic.as_str()).filter(|it| image.topic(it).is_some());
            wanted.extend(read.map(|topic| (topic, None)));
        }
        for (topic, _) in &wanted {
            self.guard.authorize(caller, Operation::Read, Resource::topic(topic))?;
        }
        let mut all = BTreeSet::new();
        for (topic, partitions) in wanted {
            all.extend(chosen(image, existing(image, topic)?, partitions)?);
        }
        Ok(all.into_iter().collect())
    }

    async fn effect(&self, image: &Image, choices: &[Choice]) -> Result<SeekAnswer, ControlError> {
        let counter = Counter::new(required(&self.io)?, image);
        let mut answer =
            SeekAnswer { partitions: Vec::new(), exact: true, applied: false, warnings: warnings(choices) };
        for Choice { partition, offsets, committed, wanted } in choices {
            let (Some(wanted), topic) = (wanted, existing(image, &partition.topic)?) else { continue };
            let within = |offset: i64| offset.min(*offsets.end()).max(*offsets.start());
            let (before, after, index) = (committed.committed_offset, within(*wanted), partition.index.get());
            let from = within(before.unwrap_or(0));
            let counted = counter.in_partition(topic, index, from.min(after)..from.max(after)).await;
            let (repeated, skipped) = if after < from { (counted.records, 0) } else { (0, counted.records) };
            // A share group forgets which records after its start offset it is done with.
            let done = committed.queue.and(committed.lag).map_or(0, |lag| count(offsets.end() - from - lag));
            let repeated = repeated + done.min(count(offsets.end() - after));
            answer.exact &= !counted.is_bound && done == 0;
            let topic = topic.name.clone();
            answer.partitions.push(SoughtPartition { topic, partition: index, before, after, repeated, skipped });
        }
        Ok(answer)
    }
}

async fn committed_offsets(client: &Client, group: Option<&GroupState>) -> Result<CommittedOffsets, ControlError> {
    let Some(group) = group else { return Ok(CommittedOffsets::new()) };
    match read::committed_offsets(client, group, &[]).await {
        Ok((all, None)) => Ok(all.into_iter().map(|it| ((it.topic.clone(), it.partition), it)).into_map()),
        Ok((_, Some(error))) | Err(error) => Err(failed(&group.name, &error)),
    }
}

/// Finds the offset that a target means in each partition. `model` has the offsets of the other group.
async fn choices(
    client: &Client,
    partitions: Vec<PartitionRef>,
    target: &SeekTarget,
    (before, model): (&CommittedOffsets, Option<&CommittedOffsets>),
) -> Result<Vec<Choice>, ControlError> {
    let starts = offsets(client, &partitions, OffsetSpec::LogStart).await?;
    let ends = offsets(client, &partitions, OffsetSpec::HighWatermark).await?;
    let mut at_time = match target {
        SeekTarget::Time(time) => {
            offsets(client, &partitions, OffsetSpec::Time(*time, Isolation::ReadUncommitted)).await?
        }
        _ => Vec::new(),
    }
    .into_iter();
    let choice = |(partition, (start, end)): (PartitionRef, (i64, i64))| {
        let key = (partition.topic.to_string(), partition.index.get());
        let committed = before.get(&key).cloned().unwrap_or_default();
        let wanted = match target {
            SeekTarget::Start => Some(start),
            SeekTarget::End => Some(end),
            SeekTarget::Time(_) => at_time.next().map(|found| if found < 0 { end } else { found.min(end) }),
            SeekTarget::Offset(offset) => Some(*offset),
            SeekTarget::Shift(shift) => committed.committed_offset.map(|it| it.saturating_add(*shift)),
            SeekTarget::Group(_) => model.and_then(|model| model.get(&key)?.committed_offset),
        };
        Choice { partition, offsets: start..=end, committed, wanted }
    };
    Ok(partitions.into_iter().zip(starts.into_iter().zip(ends)).map(choice).collect())
}

/// Chooses the offsets of a dry run, so that no record is skipped that has arrived since. Fails if the group has moved meanwhile.
fn choose_shown(group: &str, choices: &mut [Choice], shown: &SeekAnswer) -> Result<(), ControlError> {
    let shown = shown.partitions.iter().map(|sought| ((sought.topic.as_str(), sought.partition), sought)).into_map();
    let mut has_moved = false;
    for choice in choices {
        let sought = shown.get(&(&*choice.partition.topic, choice.partition.index.get())).copied();
        has_moved |= sought.is_some_and(|sought| sought.before != choice.committed.committed_offset);
        choice.wanted = sought.map(|sought| sought.after);
    }
    if has_moved {
        return Err(moved(group));
    }
    Ok(())
}

/// Refuses an offset that is probably a time, which rpk takes in the same place. The group would skip all its records.
fn check_offset(target: &SeekTarget, choices: &[Choice]) -> Result<(), ControlError> {
    match target {
        SeekTarget::Offset(offset @ LEAST_TIME..) if choices.iter().all(|it| it.offsets.end() < offset) => {
            let reason = message!(
                "the offset {offset} is beyond the end of each partition, and looks like a time; give it as a time \
                 (`--to @{offset}`), or seek to the end"
            );
            Err(refusal(ErrorKind::Conflict, reason))
        }
        _ => Ok(()),
    }
}

/// Says which partitions do not get what the request asks for.
fn warnings(choices: &[Choice]) -> Vec<String> {
    let warning = |is_meant: fn(&Choice) -> bool, what: &str| {
        let mut meant = choices.iter().filter(|it| is_meant(it));
        let PartitionRef { topic, index, .. } = &meant.next()?.partition;
        let more = Some(meant.count()).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
        Some(format!("partition {index} of {topic}{}: {what}", more.unwrap_or_default()))
    };
    let left =
        warning(|it| it.wanted.is_none(), "there is no committed offset to start from, so nothing changes there");
    let is_outside = |it: &Choice| it.wanted.is_some_and(|wanted| !it.offsets.contains(&wanted));
    left.into_iter()
        .chain(warning(is_outside, "the offset is out of range, so the start or the end of the partition is used"))
        .collect()
}

async fn store(
    client: &Client,
    group: &str,
    is_share: bool,
    partitions: &[SoughtPartition],
) -> Result<(), ClientError> {
    let offset = |it: &SoughtPartition| {
        GroupOffset::new(&it.topic, PartitionId::new(it.partition), Offset::new(it.after), String::new())
    };
    let offsets: Vec<_> = partitions.iter().map(offset).collect();
    let coordinator = client.coordinator(CoordinatorKind::Group, group).await?;
    match is_share {
        true => client.restart_queues(coordinator, group, &offsets).await,
        false => client.commit_offsets(coordinator, group, &offsets).await,
    }
}
