//! The records that readers have lost lately. The metadata keeps them, so that the list of problems has them after a
//! restart and after a change of the leader.

use crate::{Image, Response};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most losses that an image has. It takes no further ones until some have ended.
pub const MOST_LOSSES: usize = 256;
/// The most characters in the cause and in the next step of a loss.
const LONGEST_TEXT: usize = 1000;

/// An entry of the list of problems about records that a reader will never process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Loss {
    /// The code of the problem.
    pub code: String,
    /// The reader.
    pub subject: String,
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
}

impl Image {
    /// Returns the losses that have not ended at this time.
    pub fn losses(&self, now: i64) -> impl Iterator<Item = &Loss> {
        self.losses.iter().filter(move |loss| now < loss.until)
    }

    pub(crate) fn record_losses(&mut self, now: i64, losses: &[Loss]) -> Response {
        let all = Arc::make_mut(&mut self.losses);
        all.retain(|loss| now < loss.until);
        for loss in losses {
            let [cause, next_step] = [&loss.cause, &loss.next_step].map(|text| format!("{text:.LONGEST_TEXT$}"));
            let mut loss = Loss { cause, next_step, ..loss.clone() };
            if let Some(known) = all.iter_mut().find(|it| it.code == loss.code && it.subject == loss.subject) {
                loss.earlier = loss.earlier.saturating_add(known.earlier).saturating_add(known.records);
                (loss.since, loss.until) = (loss.since.min(known.since), loss.until.max(known.until));
                *known = loss;
            } else if all.len() < MOST_LOSSES {
                all.push(loss);
            }
        }
        Response::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, MetadataVersion};

    fn loss(subject: usize, since: i64) -> Loss {
        Loss {
            code: "records-skipped".to_owned(),
            subject: subject.to_string(),
            since,
            until: since + 100,
            records: 1,
            earlier: 0,
            cause: "ü".repeat(2 * LONGEST_TEXT),
            next_step: String::new(),
        }
    }

    fn record(image: &Image, now: i64, subjects: std::ops::Range<usize>) -> Image {
        let losses = subjects.map(|subject| loss(subject, now)).collect();
        image.apply(image.index() + 1, &Command::RecordLosses { now, losses }).0
    }

    #[test]
    fn a_full_image_takes_new_losses_only_when_others_have_ended() {
        assert_eq!(record(&Image::default(), 0, 0..1).losses(0).count(), 0, "it needs version 12");
        let empty = Image::default().apply(1, &Command::Upgrade(MetadataVersion::V12)).0;
        let full = record(&record(&empty, 0, 0..MOST_LOSSES + 5), 50, 0..1);
        assert_eq!(full.losses(99).count(), MOST_LOSSES);
        assert!(full.losses(0).all(|it| it.cause.chars().count() == LONGEST_TEXT));
        let later = record(&full, 100, 1000..1001);
        assert_eq!(Vec::from_iter(later.losses(0).map(|it| it.subject.as_str())), ["0", "1000"]);
    }
}
