//! How far each partition is copied, and at which offsets of the target its records are.

use super::anchor::Anchor;
use crate::topics::is_of_task;
use millrace_model::{Offset, PartitionId, TopicId};
use millrace_plugin_host::connector::Failure;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of runs of a partition that are remembered.
const MAX_RUNS: usize = 32;

/// A partition of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{topic}-{partition}")]
pub(super) struct PartitionName {
    pub topic: Arc<str>,
    pub partition: PartitionId,
}

impl PartitionName {
    /// Returns it as the source partition of a connector.
    pub fn json(&self) -> String {
        serde_json::json!({"partition": self.partition.get(), "topic": &*self.topic}).to_string()
    }
}

/// How far a partition is copied. It is saved as an offset of the connector. One that an operator has set has only the first field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Progress {
    /// The offset in the source at which the copy continues.
    pub offset: i64,
    /// The offsets that the source had after that, at the last fetch.
    #[serde(default)]
    pub lag: i64,
    /// The source's leader epoch of the batch before `offset`. With it, the source notices if it has lost that batch (KIP-320).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub epoch: Option<i32>,
    /// The ids of the original and of the copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ids: Option<[TopicId; 2]>,
    /// The last record that was read, if the source has no topic ids or no leader epochs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// An offset at which the other cluster has had another record than expected. Nothing more is copied, also when
    /// retention removes that record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub differs_at: Option<i64>,
    /// Whether the records between the end of a mirror topic and `offset` are left out on purpose.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skips: bool,
    #[serde(default, skip_serializing_if = "Runs::is_empty")]
    pub runs: Runs,
    /// The end of the mirror topic's log, as it was last known.
    #[serde(skip)]
    pub end: Option<Offset>,
    /// Whether `end` is still right. After an error, the outcome of an append may be unknown.
    #[serde(skip)]
    pub is_end_current: bool,
    /// When `anchor` was last compared, unless there was an error since.
    #[serde(skip)]
    pub compared: Option<Instant>,
    /// Whether `ids` are not saved yet. Nothing is copied before, so that a successor recognises the copy as its own.
    #[serde(skip)]
    pub is_new: bool,
    /// Whether the source has deleted the topic, so that the saved offset can go.
    #[serde(skip)]
    pub is_deleted: bool,
}

impl Progress {
    /// Returns what is saved.
    pub fn json(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|_| !self.is_deleted)
    }

    /// Continues where the log of the mirror topic ends, unless records are skipped.
    pub fn continue_at(&mut self, end: Offset) {
        // What was appended after the last save is fetched again, so that the source compares the leader epoch.
        if self.offset > end.get() && !self.skips || self.offset < end.get() && self.epoch.is_none() {
            self.offset = end.get();
            self.epoch = None;
        }
        self.end = Some(end);
        self.is_end_current = true;
    }

    /// Returns the offset in the target for that of a group in the source, or `None` if there is none yet.
    pub fn translate(&self, offset: i64) -> Option<i64> {
        self.end.map_or_else(|| self.runs.translate(offset), |end| Some(offset.min(end.get())))
    }
}

/// Returns the saved progress of the partitions of a task.
pub(super) fn read(
    saved: &BTreeMap<String, String>,
    share: (u32, u32),
) -> Result<BTreeMap<PartitionName, Progress>, Failure> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Key {
        topic: String,
        partition: i32,
    }
    let mut all = BTreeMap::new();
    for (key, offset) in saved {
        let (Ok(Key { topic, partition }), Ok(progress @ Progress { offset: 0.., .. })) =
            (serde_json::from_str(key), serde_json::from_str(offset))
        else {
            let form = r#"{"topic":NAME,"partition":NUMBER}={"offset":NUMBER}"#;
            return Err(Failure::fatal(format!("the saved offset {key:.300}={offset:.300} is not {form}")));
        };
        let name = PartitionName { topic: topic.into(), partition: PartitionId::new(partition) };
        all.extend(is_of_task(&name.topic, name.partition, share).then_some((name, progress)));
    }
    Ok(all)
}

/// Where an outbound mirror has written records. Each run is an offset of the source, its offset in the target, and the number of records
/// that are consecutive in both. Old runs are thinned out, so a translation can be too early, but never too late.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Runs(Vec<(i64, i64, u32)>);

impl Runs {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the runs of a copy that begins at these offsets.
    pub fn new(source: i64, target: i64) -> Self {
        Self(vec![(source, target, 0)])
    }

    /// Returns true if the copy began after this offset, at the same offset in both clusters. A promoted topic and its
    /// original have the same records before that.
    pub fn begin_alike_after(&self, offset: i64) -> bool {
        self.0.first().is_some_and(|(source, target, _)| source == target && offset < *source)
    }

    /// Returns the offset in the target after the last record.
    pub fn end(&self) -> i64 {
        self.0.last().map_or(0, |(_, target, count)| target.saturating_add((*count).into()))
    }

    /// Notes that records with these offsets were appended to the target, from this offset on.
    pub fn add(&mut self, offsets: &[Offset], mut target: i64) {
        // After an unclean election, the target has other records at the offsets that it has lost.
        self.0.retain_mut(|(_, first, count)| {
            *count = u32::try_from(target.saturating_sub(*first).clamp(0, (*count).into())).unwrap_or(0);
            *first <= target
        });
        for run in offsets.chunk_by(|one, next| one.next() == *next) {
            let (Some(source), Ok(count)) = (run.first().map(|it| it.get()), u32::try_from(run.len())) else {
                continue;
            };
            let follows = |first: i64, before: u32, next: i64| first.checked_add(before.into()) == Some(next);
            match self.0.last_mut() {
                Some((from, to, before))
                    if follows(*from, *before, source) && follows(*to, *before, target) && *before < 1 << 31 =>
                {
                    *before += count
                }
                _ => self.0.push((source, target, count)),
            }
            target = target.saturating_add(count.into());
            if self.0.len() > MAX_RUNS {
                self.thin_out(source);
            }
        }
    }

    /// Removes the run whose neighbours are closest, in relation to their age. So the error of a translation grows with the lag of its group.
    fn thin_out(&mut self, newest: i64) {
        let loss = |three: &[(i64, i64, u32)]| match three {
            [(before, ..), _, (after, ..)] => after.abs_diff(*before) as f64 / (newest.abs_diff(*after) as f64 + 1.0),
            _ => f64::MAX,
        };
        let least = self.0.windows(3).map(loss).enumerate().min_by(|a, b| a.1.total_cmp(&b.1));
        self.0.remove(least.map_or(0, |(at, _)| at + 1));
    }

    fn translate(&self, offset: i64) -> Option<i64> {
        let before = self.0.iter().rev().find(|(source, ..)| *source <= offset);
        // The records before the first run may have been copied before an operator set the offset, so their place is not known.
        before.map(|(source, target, count)| target.saturating_add(offset.saturating_sub(*source).min((*count).into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(numbers: impl IntoIterator<Item = i64>) -> Vec<Offset> {
        numbers.into_iter().map(Offset::new).collect()
    }

    #[test]
    fn offsets_are_translated_exactly_across_gaps_and_foreign_records() {
        let mut runs = Runs::new(5, 0);
        runs.add(&offsets([10, 11, 12, 20]), 0);
        runs.add(&offsets([21, 22]), 4);
        runs.add(&offsets([23]), 9);
        let translated = [4, 5, 10, 12, 13, 19, 20, 22, 23, 24, 99].map(|offset| runs.translate(offset).unwrap_or(-1));
        assert_eq!(translated, [-1, 0, 0, 2, 3, 3, 3, 5, 9, 10, 10]);
        assert_eq!(runs.0.len(), 4);
    }

    #[test]
    fn the_error_of_a_translation_is_less_than_the_lag_of_its_group() {
        let mut runs = Runs::default();
        runs.add(&offsets((0..100_000).map(|record| 2 * record)), 0);
        assert_eq!(runs.0.len(), MAX_RUNS);
        for record in 0..100_000 {
            let early = record - runs.translate(2 * record).unwrap();
            assert!(early >= 0 && early <= 2 * (100_000 - record), "record {record} is translated {early} too early");
        }
    }

    #[test]
    fn a_mirror_topic_continues_at_its_end_unless_an_operator_skips_records() {
        let continued = |offset, is_saved: bool| {
            let mut progress =
                Progress { offset, epoch: is_saved.then_some(3), skips: !is_saved, ..Progress::default() };
            progress.continue_at(Offset::new(50));
            (progress.offset, progress.epoch)
        };
        assert_eq!([40, 50, 60].map(|offset| continued(offset, true)), [(40, Some(3)), (50, Some(3)), (50, None)]);
        assert_eq!([40, 60].map(|offset| continued(offset, false)), [(50, None), (60, None)]);
    }

    #[test]
    fn saved_progress_is_read_again() {
        let anchor = Some(Anchor { offset: 4, checksum: None });
        let progress = Progress { offset: 5, anchor, differs_at: Some(4), ..Progress::default() };
        assert_eq!(serde_json::from_str::<Progress>(&progress.json().unwrap()).unwrap(), progress);
    }

    #[test]
    fn no_translation_skips_a_record() {
        let (mut runs, mut copied, mut source, mut target) = (Runs::default(), Vec::new(), 0, 0);
        for step in 0..300 {
            let count = 1 + step % 4;
            (source, target) = (source + step % 3, target + step % 5 / 3);
            runs.add(&offsets(source..source + count), target);
            copied.extend((0..count).map(|at| (source + at, target + at)));
            (source, target) = (source + count, target + count);
            assert!(copied.iter().all(|(source, target)| runs.translate(*source).is_some_and(|it| it <= *target)));
        }
    }
}
