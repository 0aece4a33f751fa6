//! Records that a reader will never process. Unlike other problems, a loss outlives the task that has reported it.
//!
//! A loss stays here until the node has put it into the metadata (`node/problems/losses.rs`). It is listed from here
//! only if that has failed, so a loss that an operator has seen normally survives a crash.

use crate::{Code, Problem, Problems};
use millrace_model::{Timestamp, lock};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The time for which a loss is listed after its last report.
const LISTED_FOR: Duration = Duration::from_secs(3600);
/// The most losses that a node keeps in memory.
const MOST_UNSTORED: usize = 10_000;

/// The reports about one reader that the metadata does not have.
#[derive(Clone, Debug)]
pub struct UnstoredLoss {
    /// Its kind.
    pub code: Code,
    /// The reader.
    pub subject: String,
    /// The records of the last report.
    pub records: u64,
    /// The records of the reports before it.
    pub earlier: u64,
    /// What has happened, as the last report says.
    pub cause: String,
    /// What an operator should do.
    pub next_step: String,
    first: Instant,
    last: Instant,
    is_listed: bool,
}

impl UnstoredLoss {
    /// Returns the time of its first report, and the time at which it ends, in milliseconds since 1970.
    pub fn period(&self, now: Timestamp) -> (i64, i64) {
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let left = LISTED_FOR.saturating_sub(self.last.elapsed());
        (now.get().saturating_sub(ms(self.first.elapsed())), now.get().saturating_add(ms(left)))
    }

    const fn total(&self) -> u64 {
        self.earlier.saturating_add(self.records)
    }

    fn problem(&self, now: Timestamp) -> Problem {
        Problem {
            code: self.code.name().to_owned(),
            subject: self.subject.clone(),
            since: self.period(now).0,
            cause: cause_of_loss(&self.cause, self.earlier),
            next_step: self.next_step.clone(),
            nodes: Vec::new(),
        }
    }
}

/// Adds the records of earlier reports to the cause in the last one.
pub fn cause_of_loss(cause: &str, earlier: u64) -> String {
    if earlier == 0 { cause.to_owned() } else { format!("{cause} (and up to {earlier} more before that)") }
}

#[derive(Debug, Default)]
pub(crate) struct Losses {
    unstored: Mutex<BTreeMap<(Code, String), UnstoredLoss>>,
    reported: Notify,
}

impl Losses {
    pub(crate) fn list(&self, now: Timestamp) -> Vec<Problem> {
        let unstored = lock(&self.unstored);
        let listed = unstored.values().filter(|it| it.is_listed && it.last.elapsed() < LISTED_FOR);
        listed.map(|loss| loss.problem(now)).collect()
    }
}

impl Problems {
    /// Reports that a reader has lost up to this many further records. The problem is listed until an hour has passed
    /// without another report.
    pub fn report_loss(&self, (code, subject): (Code, String), records: u64, cause: String, next_step: String) {
        let (mut unstored, key, now) = (lock(&self.losses.unstored), (code, subject.clone()), Instant::now());
        let known = unstored.remove(&key);
        let (first, earlier, is_listed) = known.map_or((now, 0, false), |it| (it.first, it.total(), it.is_listed));
        if records.max(earlier) > 0 && unstored.len() < MOST_UNSTORED {
            let loss = UnstoredLoss { code, subject, records, earlier, cause, next_step, first, last: now, is_listed };
            unstored.insert(key, loss);
            self.losses.reported.notify_one();
        }
    }

    /// Waits until there are losses that the metadata does not have, and returns them. Only one task may call this.
    pub async fn unstored_losses(&self) -> Vec<UnstoredLoss> {
        loop {
            let found = {
                let mut unstored = lock(&self.losses.unstored);
                unstored.retain(|_, loss| loss.last.elapsed() < LISTED_FOR);
                Vec::from_iter(unstored.values().cloned())
            };
            if !found.is_empty() {
                return found;
            }
            self.losses.reported.notified().await;
        }
    }

    /// Forgets a loss that the metadata has now. The reports that have come meanwhile remain.
    pub fn loss_stored(&self, stored: &UnstoredLoss) {
        let (mut unstored, key) = (lock(&self.losses.unstored), (stored.code, stored.subject.clone()));
        if let Some(loss) = unstored.remove(&key).filter(|loss| loss.total() > stored.total()) {
            let earlier = loss.earlier.saturating_sub(stored.total());
            unstored.insert(key, UnstoredLoss { earlier, is_listed: false, ..loss });
        }
    }

    /// Lists a loss from this node's memory, because the metadata cannot take it now.
    pub fn loss_not_stored(&self, loss: &UnstoredLoss) {
        if let Some(loss) = lock(&self.losses.unstored).get_mut(&(loss.code, loss.subject.clone())) {
            loss.is_listed = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(problems: &Problems, records: u64) {
        let reader = (Code::RecordsSkipped, "topic a".to_owned());
        problems.report_loss(reader, records, format!("{records} are gone"), String::new());
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_that_cannot_be_stored_is_listed_for_an_hour_after_its_last_report() {
        let problems = Problems::default();
        let causes = || Vec::from_iter(problems.list(Timestamp::new(0)).into_iter().map(|it| it.cause));
        report(&problems, 3);
        assert!(causes().is_empty());
        problems.loss_not_stored(&problems.unstored_losses().await[0]);
        tokio::time::advance(LISTED_FOR / 2).await;
        report(&problems, 2);
        tokio::time::advance(LISTED_FOR / 2).await;
        assert_eq!(causes(), ["2 are gone (and up to 3 more before that)"]);
        tokio::time::advance(LISTED_FOR / 2).await;
        assert!(causes().is_empty());
    }

    #[tokio::test]
    async fn a_report_that_comes_while_a_loss_is_stored_counts_once() {
        let problems = Problems::default();
        report(&problems, 3);
        let first = problems.unstored_losses().await.remove(0);
        report(&problems, 2);
        problems.loss_stored(&first);
        let second = problems.unstored_losses().await.remove(0);
        assert_eq!((second.records, second.earlier), (2, 0));
        problems.loss_stored(&second);
        assert!(lock(&problems.losses.unstored).is_empty());
    }
}
