//! Decides from the successive accounts of a reader whether its lag only grows, or whether it stands still.

use millrace_api::{Hold, ReaderKind};
use millrace_control::stats::PartitionAccount;
use millrace_problems::{Code, LagTrend};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Applications commit at least this often; it is the default of Kafka Connect.
const PERIOD: Duration = Duration::from_secs(60);
/// The same for plugins, which commit many times a second.
const PERIOD_OF_PLUGINS: Duration = Duration::from_secs(15);
/// A reader stands still if it has finished no record for this long.
const STANDSTILL: Duration = Duration::from_secs(180);
/// A reader that waits for a transaction of this age is not at fault. The transaction gets an entry of its own.
const EXCUSING_AGE_MS: i64 = 60_000;

/// What the accounts of a reader show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReaderTrouble {
    /// Its lag only grows, and is now so many offsets.
    Growing(i64),
    /// It stands still in these partitions, and no other problem explains that.
    Stalled(Vec<i32>),
}

/// The recent accounts of one reader in one topic.
#[derive(Debug)]
pub(super) struct ReaderProgress {
    trend: LagTrend,
    /// For each partition with waiting records: its last account, and since when the reader has not advanced.
    standing: BTreeMap<i32, (PartitionAccount, Instant)>,
}

/// Returns true if the reader has finished no record between two accounts.
fn stands_still(earlier: &PartitionAccount, later: &PartitionAccount) -> bool {
    let passed = |account: &PartitionAccount| account.end.saturating_sub(account.lag);
    // A queue passes scheduled jobs, markers and aborted records without any consumer.
    let has_same_job = later.untaken_job.is_some() && later.untaken_job == earlier.untaken_job;
    passed(earlier) == passed(later) || (has_same_job && later.lag >= earlier.lag)
}

/// Returns true if records certainly wait, and the reader itself has to get them.
fn has_work(account: &PartitionAccount) -> bool {
    let excuses = |hold: &Hold| match hold {
        Hold::OpenTransaction { transaction } => transaction.age_ms >= Some(EXCUSING_AGE_MS),
        // The records of a merged topic wait for their turns.
        Hold::Halted { problem } => problem == Code::TimeHeld.name(),
        _ => false,
    };
    account.backlog.records > 0 && !account.is_undecided && !account.backlog.holds.iter().any(excuses)
}

impl ReaderProgress {
    pub(super) fn new(kind: ReaderKind) -> Self {
        let period = if kind == ReaderKind::Plugin { PERIOD_OF_PLUGINS } else { PERIOD };
        Self { trend: LagTrend::new(period), standing: BTreeMap::new() }
    }

    /// Adds the present accounts of all partitions.
    pub(super) fn observe(&mut self, accounts: &[PartitionAccount]) -> Option<ReaderTrouble> {
        let (mut ends, mut lag, now, before) = (0_i64, 0_i64, Instant::now(), std::mem::take(&mut self.standing));
        for account in accounts {
            ends = ends.saturating_add(account.end);
            let unchanged = before.get(&account.partition).filter(|(earlier, _)| stands_still(earlier, account));
            // Records that have waited at the same offset still do, also if the leader has not confirmed it this time.
            let still_waits = account.is_undecided && unchanged.is_some();
            if !(has_work(account) || still_waits) {
                continue;
            }
            lag = lag.saturating_add(account.lag);
            let is_explained =
                account.backlog.holds.iter().any(|it| !matches!(it, Hold::NoConsumers | Hold::PendingOffsets { .. }));
            if !is_explained && !account.is_in_flight {
                let since = unchanged.map_or(now, |(_, since)| *since);
                self.standing.insert(account.partition, (account.clone(), since));
            }
        }
        if let Some(lag) = self.trend.observe(ends.saturating_sub(lag), ends) {
            return Some(ReaderTrouble::Growing(lag));
        }
        let stalled = self.standing.iter().filter(|(_, (_, since))| now - *since >= STANDSTILL);
        let stalled = Vec::from_iter(stalled.map(|(partition, _)| *partition));
        (!stalled.is_empty()).then_some(ReaderTrouble::Stalled(stalled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_api::{Backlog, OpenTransaction};

    fn account(lag: i64, records: u64, holds: Vec<Hold>) -> PartitionAccount {
        let backlog = Backlog { records, holds, ..Backlog::NONE };
        PartitionAccount {
            partition: 2,
            end: 7 + lag,
            lag,
            backlog,
            is_undecided: false,
            is_expiring: false,
            is_in_flight: false,
            untaken_job: None,
        }
    }

    /// Returns the result after the accounts of the minutes 1 to 5.
    async fn after_five_minutes(of_minute: impl Fn(i64) -> PartitionAccount) -> Option<ReaderTrouble> {
        let (mut progress, mut last) = (ReaderProgress::new(ReaderKind::Group), None);
        for minute in 1..=5 {
            last = progress.observe(&[of_minute(minute)]);
            tokio::time::advance(PERIOD).await;
        }
        last
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_with_waiting_records_is_reported_whether_or_not_more_arrive() {
        let growing = after_five_minutes(|minute| account(100 * minute, 1, vec![Hold::NoConsumers])).await;
        assert_eq!(growing, Some(ReaderTrouble::Growing(500)));
        assert_eq!(after_five_minutes(|_| account(3, 3, Vec::new())).await, Some(ReaderTrouble::Stalled(vec![2])));
    }

    #[tokio::test(start_paused = true)]
    async fn scheduled_jobs_that_arrive_are_no_progress_of_a_queue() {
        let queue = |minute: i64, lag: i64, untaken_job: Option<i64>| PartitionAccount {
            end: 100 * minute,
            untaken_job,
            ..account(lag, 3, Vec::new())
        };
        assert_eq!(after_five_minutes(|minute| queue(minute, 3, Some(7))).await, Some(ReaderTrouble::Stalled(vec![2])));
        assert_eq!(after_five_minutes(|minute| queue(minute, 3, Some(minute))).await, None);
        assert_eq!(after_five_minutes(|minute| queue(minute, 9 - minute, Some(7))).await, None);
        assert_eq!(after_five_minutes(|minute| queue(minute, 3, None)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_does_not_answer_neither_begins_nor_ends_a_standstill() {
        let unanswered_from = |first: i64| {
            move |minute: i64| PartitionAccount { is_undecided: minute >= first, ..account(3, 3, Vec::new()) }
        };
        assert_eq!(after_five_minutes(unanswered_from(1)).await, None);
        assert_eq!(after_five_minutes(unanswered_from(3)).await, Some(ReaderTrouble::Stalled(vec![2])));
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_that_has_got_all_it_can_is_not_reported() {
        assert_eq!(after_five_minutes(|minute| account(100 * minute, 0, Vec::new())).await, None);
        let behind_transaction = |minute: i64| {
            let transaction = OpenTransaction { age_ms: Some(60_000 * minute), ..OpenTransaction::default() };
            account(100 * minute, 9, vec![Hold::OpenTransaction { transaction }])
        };
        assert_eq!(after_five_minutes(behind_transaction).await, None);
        let working = |_| PartitionAccount { is_in_flight: true, ..account(3, 3, Vec::new()) };
        assert_eq!(after_five_minutes(working).await, None);
    }
}
