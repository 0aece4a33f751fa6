//! Records that a reader will never process. Unlike other problems, a loss outlives the task that has reported it.
//!
//! A loss stays here until the node has put it into the metadata (`node/reports/problems/losses.rs`). It is listed from here
//! only if that has failed, so a loss that an operator has seen normally survives a crash. A reader
//! [waits](Problems::await_loss) for the metadata before it stores an offset after the lost records.

use crate::{Code, Problem, Problems};
use millrace_model::{Offset, ProblemSubject, Timestamp, TopicPartition, lock, millis};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

/// The time for which a loss is listed after its last report.
const LISTED_FOR: Duration = Duration::from_secs(3600);
/// The most losses that a node keeps in memory.
const MOST_UNSTORED: usize = 10_000;
/// The longest time for which a reader waits for the metadata. It is less than the time limit of an acknowledgement.
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// Why the metadata does not have a loss. The loss is listed from memory in all states but the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LossState {
    /// No proposal has ended yet.
    New,
    /// A proposal has failed, for example at a change of the controller. Readers wait for the next one.
    Failed,
    /// A reader has waited in vain. Only a shutdown still waits.
    Overdue,
    /// The metadata has no room, or a shutdown has waited in vain. Nobody waits.
    Unstorable,
}

/// The reports about one reader that the metadata does not have.
#[derive(Clone, Debug)]
pub struct UnstoredLoss {
    /// Its kind.
    pub code: Code,
    /// The reader.
    pub subject: ProblemSubject,
    /// The records of the last report.
    pub records: u64,
    /// The records of the reports before it.
    pub earlier: u64,
    /// What has happened, as the last report says.
    pub cause: String,
    /// What an operator should do.
    pub next_step: String,
    /// The offsets before which these reports count deleted records.
    pub counted: BTreeMap<TopicPartition, Offset>,
    /// The numbers of the first and the last of these reports. The first can be too low.
    numbers: (u64, u64),
    first: Instant,
    last: Instant,
    state: LossState,
}

impl UnstoredLoss {
    /// Returns the time of its first report, and the time at which it ends, in milliseconds since 1970.
    pub fn period(&self, now: Timestamp) -> (i64, i64) {
        let left = LISTED_FOR.saturating_sub(self.last.elapsed());
        (now.get().saturating_sub(millis(self.first.elapsed())), now.get().saturating_add(millis(left)))
    }

    /// Returns true if nobody waits for the metadata to take it any more.
    pub fn is_refused(&self) -> bool {
        self.state == LossState::Unstorable
    }

    const fn total(&self) -> u64 {
        self.earlier.saturating_add(self.records)
    }

    fn problem(&self, now: Timestamp) -> Problem {
        let cause = cause_of_loss(&self.cause, self.earlier);
        Problem::new(self.code, self.subject.clone(), self.period(now).0, cause.into(), self.next_step.clone().into())
    }
}

/// Adds the records of earlier reports to the cause in the last one.
pub fn cause_of_loss(cause: &str, earlier: u64) -> String {
    if earlier == 0 { cause.to_owned() } else { format!("{cause} (and up to {earlier} more before that)") }
}

#[derive(Debug, Default)]
pub(crate) struct Losses {
    unstored: Mutex<BTreeMap<(Code, ProblemSubject), UnstoredLoss>>,
    /// The offsets before which this node has counted deleted records, by subject and partition.
    counted: Mutex<BTreeMap<(ProblemSubject, TopicPartition), Offset>>,
    /// The number of the next report.
    next_number: AtomicU64,
    reported: Notify,
    awaited: Notify,
    /// Changes when a loss is stored, or is listed from memory.
    settled: watch::Sender<()>,
}

impl Losses {
    pub(crate) fn list(&self, now: Timestamp) -> Vec<Problem> {
        let unstored = lock(&self.unstored);
        let listed = unstored.values().filter(|it| it.state > LossState::New && it.last.elapsed() < LISTED_FOR);
        listed.map(|loss| loss.problem(now)).collect()
    }

    fn add(
        &self,
        key: (Code, ProblemSubject),
        records: u64,
        (cause, next_step): (String, String),
        end: Option<(TopicPartition, Offset)>,
    ) {
        let (mut unstored, now) = (lock(&self.unstored), Instant::now());
        if records == 0 || (unstored.len() >= MOST_UNSTORED && !unstored.contains_key(&key)) {
            return;
        }
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let loss = unstored.entry(key).or_insert_with_key(|(code, subject)| UnstoredLoss {
            code: *code,
            subject: subject.clone(),
            records: 0,
            earlier: 0,
            cause: String::new(),
            next_step: String::new(),
            counted: BTreeMap::new(),
            numbers: (number, number),
            first: now,
            last: now,
            state: LossState::New,
        });
        loss.earlier = loss.total();
        (loss.records, loss.cause, loss.next_step) = (records, cause, next_step);
        (loss.numbers.1, loss.last) = (number, now);
        loss.counted.extend(end);
        self.reported.notify_one();
    }

    /// Waits until the reports so far about the chosen losses are stored, or have reached the state `limit`. They get
    /// that state if it takes too long.
    async fn settle(&self, limit: LossState, is_chosen: impl Fn(&UnstoredLoss) -> bool) {
        let (mut changes, end) = (self.settled.subscribe(), self.next_number.load(Ordering::Relaxed));
        let is_open = |loss: &UnstoredLoss| loss.state < limit && loss.numbers.0 < end && is_chosen(loss);
        let has_open = || lock(&self.unstored).values().any(is_open);
        if !has_open() {
            return;
        }
        let stored = async {
            while has_open() {
                self.awaited.notify_one();
                let _ = changes.changed().await;
            }
        };
        if timeout(LONGEST_WAIT, stored).await.is_err() {
            lock(&self.unstored).values_mut().filter(|loss| is_open(loss)).for_each(|loss| loss.state = limit);
            self.settled.send_replace(());
        }
    }

    fn advance(&self, loss: &UnstoredLoss, state: LossState) {
        if let Some(loss) = lock(&self.unstored).get_mut(&(loss.code, loss.subject.clone())) {
            loss.state = loss.state.max(state);
        }
        self.settled.send_replace(());
    }
}

impl Problems {
    /// Reports that a reader has lost up to this many further records. The problem is listed until an hour has passed
    /// without another report.
    pub fn report_loss(&self, reader: (Code, ProblemSubject), records: u64, cause: String, next_step: String) {
        self.losses.add(reader, records, (cause, next_step), None);
    }

    /// Reports the deleted offsets of a reader that this node has not counted yet. `describe` gets their number and
    /// the first of them, and returns the cause and the next step.
    pub fn report_deleted(
        &self,
        (subject, at): (&ProblemSubject, TopicPartition),
        offsets: Range<Offset>,
        describe: impl FnOnce(u64, Offset) -> (String, String),
    ) {
        let (mut counted, key) = (lock(&self.losses.counted), (subject.clone(), at));
        let first = counted.get(&key).map_or(offsets.start, |end| offsets.start.max(*end));
        if first >= offsets.end {
            return;
        }
        if counted.len() >= MOST_UNSTORED {
            counted.pop_first();
        }
        counted.insert(key, offsets.end);
        let (reader, records) = ((Code::RecordsSkipped, subject.clone()), offsets.end.since(first).unsigned_abs());
        self.losses.add(reader, records, describe(records, first), Some((at, offsets.end)));
    }

    /// Returns when the metadata has all reports so far about a reader, or cannot take them now.
    pub async fn await_loss(&self, code: Code, subject: &ProblemSubject) {
        self.losses.settle(LossState::Overdue, |loss| loss.code == code && loss.subject == *subject).await;
    }

    /// Like [`Self::await_loss`], for all readers. It also waits for the losses that their readers have passed.
    pub async fn await_losses(&self) {
        self.losses.settle(LossState::Unstorable, |_| true).await;
    }

    /// Returns the number of records in the reports about a reader that the metadata does not have.
    pub fn unstored_records(&self, code: Code, subject: ProblemSubject) -> u64 {
        lock(&self.losses.unstored).get(&(code, subject)).map_or(0, UnstoredLoss::total)
    }

    /// Returns when somebody waits for a loss to be stored. Only one task may call this.
    pub async fn loss_awaited(&self) {
        self.losses.awaited.notified().await;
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
            let numbers = (stored.numbers.1 + 1, loss.numbers.1);
            unstored.insert(key, UnstoredLoss { earlier, numbers, state: LossState::New, ..loss });
        }
        drop(unstored);
        self.losses.settled.send_replace(());
    }

    /// Lists a loss from this node's memory, because its proposal has failed. Its reader waits for the next one.
    pub fn loss_not_stored(&self, loss: &UnstoredLoss) {
        self.losses.advance(loss, LossState::Failed);
    }

    /// Lists a loss from this node's memory and lets its reader go on, because the metadata has no room for it.
    pub fn loss_refused(&self, loss: &UnstoredLoss) {
        self.losses.advance(loss, LossState::Unstorable);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::LazyLock;

    static READER: LazyLock<ProblemSubject> = LazyLock::new(|| ProblemSubject::topic("a"));

    fn report(problems: &Problems, records: u64) {
        let reader = (Code::RecordsSkipped, READER.clone());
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

    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_until_its_last_report_is_stored() {
        let problems = Problems::default();
        report(&problems, 3);
        let first = problems.unstored_losses().await.remove(0);
        report(&problems, 2);
        let mut waiting = std::pin::pin!(problems.await_loss(Code::RecordsSkipped, &READER));
        problems.loss_stored(&first);
        assert!(timeout(Duration::ZERO, &mut waiting).await.is_err());
        let second = problems.unstored_losses().await.remove(0);
        report(&problems, 1);
        problems.loss_stored(&second);
        assert!(timeout(Duration::ZERO, &mut waiting).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_loss_is_listed_from_memory_if_a_stop_has_waited_for_it_in_vain() {
        let problems = Problems::default();
        report(&problems, 3);
        problems.await_losses().await;
        assert_eq!(problems.list(Timestamp::new(0)).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_waits_after_a_failed_proposal_but_not_for_room_in_the_metadata() {
        let problems = Problems::default();
        report(&problems, 3);
        let loss = problems.unstored_losses().await.remove(0);
        let mut waiting = std::pin::pin!(problems.await_loss(Code::RecordsSkipped, &READER));
        problems.loss_not_stored(&loss);
        assert!(timeout(Duration::ZERO, &mut waiting).await.is_err());
        problems.loss_refused(&loss);
        assert!(timeout(Duration::ZERO, &mut waiting).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_waits_for_a_loss_that_its_reader_has_passed() {
        let problems = Problems::default();
        let unstored = || problems.unstored_records(Code::RecordsSkipped, READER.clone());
        report(&problems, 3);
        problems.await_loss(Code::RecordsSkipped, &READER).await;
        assert_eq!(unstored(), 3);
        let mut stopping = std::pin::pin!(problems.await_losses());
        assert!(timeout(Duration::ZERO, &mut stopping).await.is_err());
        problems.loss_stored(&problems.unstored_losses().await[0]);
        assert!(timeout(Duration::ZERO, &mut stopping).await.is_ok());
        assert_eq!(unstored(), 0);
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
