//! Damage that a node has repaired by itself. An operator need not act at once, but should know of a disk or a store
//! that loses data.

use crate::{Code, Problems, Report};
use millrace_model::{Message, ProblemSubject};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The time for which a repair is listed.
const LISTED_FOR: Duration = Duration::from_secs(3600);
/// The maximum number of listed repairs. Further ones are only logged and counted.
const MAX_LISTED: usize = 1_000;

/// What was damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Repaired {
    /// Records of a replica.
    Records,
    /// A file that can be derived from others, such as an index or a checkpoint.
    DerivedFile,
    /// The metadata of a node.
    Metadata,
    /// An object in the bucket.
    Object,
}

impl Repaired {
    /// All kinds.
    pub const ALL: [Self; 4] = [Self::Records, Self::DerivedFile, Self::Metadata, Self::Object];

    /// Returns the label of the kind in the metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::DerivedFile => "derived-file",
            Self::Metadata => "metadata",
            Self::Object => "object",
        }
    }

    const fn next_step(self) -> &'static str {
        match self {
            Self::Object => "find out what deletes or changes objects in the bucket, such as a lifecycle rule",
            _ => "check the disk and the file system of the node; replace the disk if this happens again",
        }
    }
}

/// The number of repairs since the start, by kind.
pub(crate) type RepairCounts = BTreeMap<Repaired, u64>;

impl Problems {
    /// Logs and counts a repair, and lists it for an hour. `cause` says what was damaged, and what has replaced it.
    pub fn report_repair(&self, kind: Repaired, subject: ProblemSubject, cause: impl Into<Message>) {
        let cause: Message = cause.into();
        tracing::warn!(subject = subject.to_string(), cause = &*cause, "damage was repaired");
        let mut board = self.board();
        *board.repairs.entry(kind).or_default() += 1;
        // No slot removes these reports.
        let is_repair = |report: &Report| report.code == Code::DamageRepaired;
        board.reports.retain(|_, report| !is_repair(report) || report.is_current());
        if board.reports.values().filter(|report| is_repair(report)).count() >= MAX_LISTED {
            return;
        }
        let since = Instant::now();
        let report = Report {
            code: Code::DamageRepaired,
            subject,
            since,
            until: Some(since + LISTED_FOR),
            cause,
            summary: None,
            next_step: kind.next_step().into(),
        };
        board.slots += 1;
        let number = board.slots;
        board.reports.insert(number, report);
    }

    /// Returns the number of repairs of a kind since the start.
    pub fn repairs(&self, kind: Repaired) -> u64 {
        self.board().repairs.get(&kind).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_model::Timestamp;

    #[tokio::test(start_paused = true)]
    async fn a_repair_is_listed_for_an_hour_and_stays_counted() {
        let problems = Problems::default();
        problems.report_repair(Repaired::Records, ProblemSubject::topic("orders"), "copied".to_owned());
        tokio::time::advance(LISTED_FOR / 2).await;
        let listed = problems.list(Timestamp::new(0));
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.code.as_str())), ["damage-repaired"]);
        tokio::time::advance(LISTED_FOR).await;
        assert_eq!(problems.list(Timestamp::new(0)), []);
        assert_eq!([Repaired::Records, Repaired::Object].map(|kind| problems.repairs(kind)), [1, 0]);
    }
}
