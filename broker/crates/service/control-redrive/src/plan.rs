//! Reads the dead letters that were not sent back yet, and decides what happens to each. It changes nothing.

use super::Handles;
use super::RedriveError;
use super::judge::Judge;
use super::progress;
use super::verdict::{Obstacle, Target, Verdict};
use millrace_access::Caller;
use millrace_api::{RedriveReport, RedriveRequest, RedriveStop};
use millrace_client::{OffsetSpec, PendingOffsets};
use millrace_connect::run_of_dead_letter;
use millrace_dead_letter_format::{DeadLetter, Progress};
use millrace_metadata::Topic;
use millrace_model::{IntoOrdered as _, Offset, PartitionId};
use millrace_topic_io::{TopicError, TopicIo};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

const SUPERSEDED: &str = "a later dead letter has the same record";

/// The verdicts on the dead letters of one partition.
#[derive(Debug)]
pub(super) struct PartitionPlan {
    /// The offsets over which the progress can move.
    pub range: Range<Offset>,
    /// The progress before the redrive.
    pub progress: Progress,
    /// The offsets that the request has chosen, unless it takes all.
    pub chosen: Option<BTreeSet<Offset>>,
    pub verdicts: BTreeMap<Offset, Verdict>,
}

impl PartitionPlan {
    /// Returns true if the redrive decides about the dead letter at this offset.
    fn takes(&self, offset: Offset) -> bool {
        let is_chosen = self.chosen.as_ref().is_none_or(|chosen| chosen.contains(&offset));
        is_chosen && self.range.contains(&offset) && !self.progress.has_passed(offset)
    }

    /// Returns the first offset from this one on at which it has something to do.
    pub fn next(&self, from: Offset) -> Option<Offset> {
        let next = match self.chosen {
            Some(_) => self.verdicts.range(from..).next().map(|(offset, _)| *offset),
            None => Some(from),
        };
        next.filter(|next| *next < self.range.end)
    }
}

/// The verdicts on the dead letters of a topic.
#[derive(Debug)]
pub(super) struct RedrivePlan {
    pub partitions: BTreeMap<PartitionId, PartitionPlan>,
    /// A report without numbers.
    pub outline: RedriveReport,
}

/// What a plan knows about the records that can have several dead letters.
#[derive(Default)]
struct Duplicates {
    /// The last dead letter of each.
    last: BTreeMap<(Arc<Target>, [i64; 4]), (PartitionId, Offset)>,
    /// The partitions and offsets that the chosen dead letters name. One that names others cannot supersede them.
    origins: BTreeSet<(PartitionId, Offset)>,
}

impl RedrivePlan {
    pub async fn take(
        handles: &Handles,
        topic: &Topic,
        (caller, request): (&Caller, &RedriveRequest),
    ) -> Result<Self, RedriveError> {
        let (io, image) = (&handles.io, handles.io.cluster.image());
        let topic = image.topic_by_id(topic.id).ok_or(TopicError::Deleted)?;

        let outline = RedriveReport { topic: topic.name.clone(), ..RedriveReport::default() };
        let (mut plan, mut duplicates) = (Self { partitions: BTreeMap::new(), outline }, Duplicates::default());
        let mut judge = Judge::new(handles, &topic.name, caller, request);
        for (partition, progress, end) in progress::with_ends(io, topic, PendingOffsets::Fail).await? {
            let (index, start) = (partition.get(), progress.offset());
            let end = request.ends.get(&index).map_or(end, |asked| end.min(Offset::new(*asked))).max(start);
            plan.outline.ends.insert(index, end.get());
            let chosen: Option<BTreeSet<Offset>> = request
                .only
                .as_ref()
                .map(|all| all.get(&index).into_iter().flatten().copied().map(Offset::new).collect());
            let first = chosen.as_ref().map_or(Some(start), |chosen| chosen.range(start..).next().copied());
            let planned = PartitionPlan { range: start..end, progress, chosen, verdicts: BTreeMap::new() };
            plan.partitions.insert(partition, planned);
            plan.judge(&mut judge, &mut duplicates, (topic, partition), first.unwrap_or(end)..end).await?;
        }
        // If a batch was found, the dead letters of its last attempt have been written by now, perhaps after those that
        // were read.
        for (partition, end) in io.offsets(topic, OffsetSpec::LastStable).await? {
            let Some(from) = plan.partitions.get(&partition).map(|it| it.range.end) else { continue };
            plan.judge(&mut judge, &mut duplicates, (topic, partition), from..end).await?;
        }
        plan.note_missing();
        plan.outline.notes.append(&mut judge.notes);
        plan.stop_at_obstacles(request.skip);
        plan.add_notes(io);
        Ok(plan)
    }

    /// Judges the dead letters at these offsets. Those that the redrive does not take only supersede earlier ones.
    async fn judge(
        &mut self,
        judge: &mut Judge<'_>,
        duplicates: &mut Duplicates,
        (topic, partition): (&Topic, PartitionId),
        mut offsets: Range<Offset>,
    ) -> Result<(), RedriveError> {
        let request = judge.request;
        if let Some(chosen) = request.only.as_ref().filter(|_| request.discard) {
            let last = chosen.get(&partition.get()).and_then(BTreeSet::last);
            offsets.end = offsets.end.min(last.map_or(Offset::ZERO, |last| Offset::new(*last).next()));
        }
        while !offsets.is_empty() {
            let chunk = judge.io.read(topic, partition, offsets.clone()).await?;
            offsets.start = chunk.next;
            for (offset, record) in chunk.owned_records()? {
                if request.discard {
                    self.set((partition, offset), Verdict::Discard);
                    continue;
                }
                let (run, dead_letter) = (run_of_dead_letter(&record), DeadLetter::read(record));
                if request.only.is_some() {
                    let origin = dead_letter.as_ref().map(|it| (it.partition, it.offset));
                    if self.partitions.get(&partition).is_some_and(|it| it.takes(offset)) {
                        duplicates.origins.extend(origin);
                    } else if origin.is_none_or(|origin| !duplicates.origins.contains(&origin)) {
                        continue;
                    }
                }
                let verdict = judge.verdict(dead_letter, run).await?;
                if let Verdict::Send(target, Some(identity)) = &verdict
                    && let Some(earlier) = duplicates.last.insert((Arc::clone(target), *identity), (partition, offset))
                {
                    self.set(earlier, Verdict::LeaveOut(SUPERSEDED.into()));
                }
                self.set((partition, offset), verdict);
            }
        }
        Ok(())
    }

    fn set(&mut self, (partition, offset): (PartitionId, Offset), verdict: Verdict) {
        if let Some(planned) = self.partitions.get_mut(&partition).filter(|it| it.takes(offset)) {
            planned.verdicts.insert(offset, verdict);
        }
    }

    /// Adds a note if chosen offsets have no dead letter that waits.
    fn note_missing(&mut self) {
        let of_partition = |it: &PartitionPlan| Some(it.chosen.as_ref()?.len().saturating_sub(it.verdicts.len()));
        let missing: usize = self.partitions.values().filter_map(of_partition).sum();
        if missing > 0 {
            self.outline.notes.insert(format!(
                "no dead letter waits at {missing} of the chosen offsets, for example because it was sent back, \
                 discarded or deleted before"
            ));
        }
    }

    /// Ends each partition before its first dead letter that cannot be sent. With `skip`, only before one that can be
    /// sent later.
    fn stop_at_obstacles(&mut self, skip: bool) {
        for (partition, PartitionPlan { range, verdicts, .. }) in &mut self.partitions {
            for verdict in verdicts.values_mut().filter(|_| skip) {
                if let Verdict::Stop(Obstacle { reason, next: Some(_) }) = verdict {
                    *verdict = Verdict::LeaveOut(std::mem::take(reason).into());
                }
            }
            let first = verdicts.iter().find_map(|(offset, verdict)| match verdict {
                Verdict::Stop(obstacle) => Some((*offset, obstacle.clone())),
                _ => None,
            });
            let Some((offset, Obstacle { reason, next })) = first else { continue };
            let (remaining, next) = (verdicts.split_off(&offset).len() as u64, next.map(str::to_owned));
            self.outline.stops.push(RedriveStop {
                partition: partition.get(),
                offset: offset.get(),
                remaining,
                reason,
                next,
            });
            range.end = offset;
        }
    }

    fn add_notes(&mut self, io: &TopicIo) {
        let (image, targets) = (io.cluster.image(), self.targets());
        self.outline.notes.extend(targets.iter().filter_map(|target| target.note(&image)));
    }

    /// Returns all recipients.
    pub fn targets(&self) -> BTreeSet<Arc<Target>> {
        let verdicts = self.partitions.values().flat_map(|partition| partition.verdicts.values());
        let target = |verdict: &Verdict| match verdict {
            Verdict::Send(target, _) => Some(Arc::clone(target)),
            _ => None,
        };
        verdicts.filter_map(target).into_set()
    }

    /// Returns the report of a redrive in which no record is refused.
    pub fn dry_run(&self) -> RedriveReport {
        let mut report = self.outline.clone();
        self.partitions.values().flat_map(|it| it.verdicts.values()).for_each(|verdict| verdict.count(&mut report));
        report
    }
}
