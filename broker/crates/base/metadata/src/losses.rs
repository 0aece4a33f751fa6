//! The records that readers have lost lately. The metadata keeps them, so that the list of problems has them after a
//! restart and after a change of the leader.

use crate::{Image, MetadataVersion, Response};
use millrace_model::{Offset, ProblemSubject, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most losses that an image has. It takes no further ones until some have ended.
pub const MOST_LOSSES: usize = 256;
/// The subject of the entry that counts the losses of one code for which an image has no room. It is taken beyond the limit.
pub const FURTHER_LOSSES: &str = "further subjects";
/// The most characters in the cause and in the next step of a loss.
const LONGEST_TEXT: usize = 1000;
/// The most partitions for which a loss remembers what it has counted.
const MOST_COUNTED: usize = 64;

/// An entry of the list of problems about records that a reader will never process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Loss {
    /// The code of the problem.
    pub code: String,
    /// The [key](ProblemSubject::loss_key) of the reader.
    pub subject: String,
    /// The reader. No command depends on it, so a node of metadata version 13 that drops it computes the same results.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub about: Option<ProblemSubject>,
    /// The time of the first report, in milliseconds since 1970.
    pub since: i64,
    /// The time at which the entry ends.
    pub until: i64,
    /// The records of the last report.
    pub records: u64,
    /// The records of the reports before it.
    pub earlier: u64,
    /// What has happened, as the last report says.
    pub cause: String,
    /// What an operator should do.
    pub next_step: String,
    /// The offsets before which deleted records are counted, by [`Loss::key_of`] their partitions.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counted: BTreeMap<String, i64>,
}

impl Loss {
    /// Returns the key of a partition in [`Self::counted`].
    pub fn key_of(at: TopicPartition) -> String {
        format!("{}/{}", at.topic, at.partition)
    }

    fn add_counted(&mut self, counted: &BTreeMap<String, i64>) {
        for (key, end) in counted {
            if let Some(known) = self.counted.get_mut(key) {
                *known = (*known).max(*end);
            } else if self.counted.len() < MOST_COUNTED {
                self.counted.insert(key.clone(), *end);
            }
        }
    }
}

impl Image {
    /// Returns the losses that have not ended at this time.
    pub fn losses(&self, now: i64) -> impl Iterator<Item = &Loss> {
        self.losses.iter().filter(move |loss| now < loss.until)
    }

    /// Returns the offset before which the deleted records of a partition are counted for a reader.
    pub fn counted_as_lost(&self, reader: &ProblemSubject, at: TopicPartition) -> Option<Offset> {
        let subject = reader.loss_key();
        let key = Loss::key_of(at);
        let of_reader = self.losses.iter().filter(|loss| loss.subject == subject);
        of_reader.filter_map(|loss| loss.counted.get(&key).copied()).max().map(Offset::new)
    }

    pub(crate) fn record_losses(&mut self, now: i64, losses: &[Loss]) -> Response {
        let counts_further = self.version >= MetadataVersion::V14;
        let all = Arc::make_mut(&mut self.losses);
        all.retain(|loss| now < loss.until);
        for loss in losses {
            let [cause, next_step] = [&loss.cause, &loss.next_step].map(|text| format!("{text:.LONGEST_TEXT$}"));
            let counted = &loss.counted;
            let mut loss = Loss { cause, next_step, counted: BTreeMap::new(), ..loss.clone() };
            loss.add_counted(counted);
            if let Some(known) = all.iter_mut().find(|it| it.code == loss.code && it.subject == loss.subject) {
                loss.earlier = loss.earlier.saturating_add(known.earlier).saturating_add(known.records);
                (loss.since, loss.until) = (loss.since.min(known.since), loss.until.max(known.until));
                loss.add_counted(&known.counted);
                *known = loss;
            } else if all.len() < MOST_LOSSES || counts_further && loss.subject == FURTHER_LOSSES {
                all.push(loss);
            }
        }
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Command;

    fn loss(subject: usize, since: i64) -> Loss {
        Loss {
            code: "records-skipped".to_owned(),
            subject: subject.to_string(),
            about: None,
            since,
            until: since + 100,
            records: 1,
            earlier: 0,
            cause: "ü".repeat(2 * LONGEST_TEXT),
            next_step: String::new(),
            counted: BTreeMap::new(),
        }
    }

    fn record(image: &Image, now: i64, subjects: std::ops::Range<usize>) -> Image {
        let losses = subjects.map(|subject| loss(subject, now)).collect();
        image.apply(image.index() + 1, &Command::RecordLosses { now, losses }).0
    }

    #[test]
    fn a_loss_keeps_the_highest_counted_offset_of_a_limited_number_of_partitions() {
        let mut loss = loss(0, 0);
        loss.add_counted(&(0..2 * MOST_COUNTED).map(|index| (format!("{index:03}"), 5)).collect());
        loss.add_counted(&[("000".to_owned(), 3), ("001".to_owned(), 9)].into());
        assert_eq!((loss.counted.len(), loss.counted["000"], loss.counted["001"]), (MOST_COUNTED, 5, 9));
    }

    #[test]
    fn a_full_image_takes_new_losses_only_when_others_have_ended() {
        let empty = Image::default().apply(1, &Command::Upgrade(MetadataVersion::OLDEST)).0;
        let full = record(&record(&empty, 0, 0..MOST_LOSSES + 5), 50, 0..1);
        assert_eq!(full.losses(99).count(), MOST_LOSSES);
        assert!(full.losses(0).all(|it| it.cause.chars().count() == LONGEST_TEXT));
        let later = record(&full, 100, 1000..1001);
        assert_eq!(Vec::from_iter(later.losses(0).map(|it| it.subject.as_str())), ["0", "1000"]);
    }
}
