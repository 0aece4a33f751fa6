//! The fetched records of a partition, until the target of a sink has confirmed them or they are skipped.

use crate::error::TaskError;
use crate::ledger::{Fate, Ledger};
use crate::record_schema::Schemas;
use crate::rows::{Effects, Refused, Rows};
use crate::target::{Exclusion, Exclusions, Offer};
use crate::worker::FIRST_PAUSE;
use millrace_connector_config::ConnectorSettings;
use millrace_model::{Offset, TopicPartition};
use millrace_plugin_host::connector::{Failure, Outcome, Unconfirmed};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Kafka Connect's name for the stage at which a sink refuses a record.
pub(crate) const PUT: &str = "TASK_PUT";
/// Its name for the stage before the converters.
const CONSUME: &str = "KAFKA_CONSUME";

/// Fetched records of a partition on their way to the sink.
pub(crate) struct Delivery {
    /// The topic to which the records were written.
    pub topic: Arc<str>,
    /// The topic and the partition as the sink knows them.
    pub known_as: (Arc<str>, i32),
    /// The offsets that the records have in their topic, if they were fetched from the inbox.
    pub origins: Option<Vec<Offset>>,
    /// The records as they were fetched, their offsets, and the offset after them.
    pub fetched: Rows,
    pub offsets: Vec<Offset>,
    pub next: Offset,
    /// The leader epoch of their last batch.
    pub last_epoch: Option<i32>,
    /// Those that the sink has yet to confirm.
    pub rows: Rows,
    /// The schemas of these, if the sink takes any.
    pub schemas: Vec<Schemas>,
    /// The refused ones to which `errors.tolerance` was not applied yet.
    pub refused: Vec<Refused>,
    /// The sources of the records that the transforms have returned. `None` if there are no transforms.
    pub results: Option<Vec<usize>>,
    /// The sources of the records that were refused and skipped.
    pub skipped: BTreeSet<usize>,
    /// The number of records whose fates are in the ledger.
    pub passed: usize,
    /// The source of the first record that is not confirmed, and since when it is the first.
    pub first: (usize, Instant),
    /// The last pause for that record, and its reason.
    pub waited: Option<(Duration, String)>,
    /// The time of the next attempt.
    pub due: Instant,
}

/// Removes the results of excluded records.
pub(crate) fn without(exclusions: Exclusions, rows: &Rows, effects: &mut Effects) -> Result<Rows, TaskError> {
    let is_kept = |at: usize| rows.sources.get(at).is_some_and(|source| !exclusions.contains_key(source));
    let kept = rows.select(is_kept)?;
    let mut positions = 0..;
    effects.schemas.retain(|_| positions.next().is_some_and(is_kept));
    effects.refused.retain(|it| !exclusions.contains_key(&it.source));
    for (source, exclusion) in exclusions.into_iter().filter(|(source, _)| effects.rest.is_none_or(|it| *source < it)) {
        if let Exclusion::Refused(reason) = exclusion {
            effects.refused.push(Refused { source, stage: CONSUME, reason });
        }
    }
    Ok(kept)
}

pub(crate) fn source(rows: &Rows, record: &Unconfirmed) -> usize {
    rows.sources.get(record.index as usize).copied().unwrap_or_default()
}

impl Delivery {
    /// Returns the open records as the target gets them.
    pub fn offer(&self, at: TopicPartition) -> Offer<'_> {
        let Self { known_as, offsets, origins, rows, schemas, refused, .. } = self;
        Offer { at, known_as, rows, schemas, offsets, origins: origins.as_deref(), refused }
    }

    /// Adds the fates of the records before a source, or of all, to the ledger.
    pub fn pass(&mut self, at: TopicPartition, end: Option<usize>, settings: &ConnectorSettings, ledger: &mut Ledger) {
        let sources = self.passed..end.unwrap_or(self.offsets.len());
        let Some(offsets @ [first, ..]) = self.offsets.get(sources.clone()) else { return };
        self.passed = sources.end;
        let all = *first..first.plus(offsets.len() as i64);
        if self.results.is_none() && self.skipped.is_empty() && offsets.last().is_some_and(|last| all.contains(last)) {
            return ledger.passed(at, all, Fate::Delivered(1));
        }
        let results = self.results.as_deref().unwrap_or_default();
        let mut results = results.iter().skip(results.partition_point(|source| *source < sources.start)).peekable();
        for (source, offset) in sources.zip(offsets) {
            let made = std::iter::from_fn(|| results.next_if_eq(&&source)).count() as u64;
            let fate = match self.skipped.contains(&source) {
                true => Fate::Skipped { is_dead_letter: settings.dead_letter_topic.is_some() },
                false => Fate::Delivered(if self.results.is_some() { made } else { 1 }),
            };
            ledger.passed(at, *offset..offset.next(), fate);
        }
    }

    /// Keeps the records that the sink wants again, and chooses the time of the next attempt. After progress, that is now.
    pub fn keep(&mut self, mut again: Vec<Unconfirmed>, settings: &ConnectorSettings) -> Result<(), Failure> {
        let Some(first) = again.first().cloned() else {
            self.rows = Rows::default();
            return Ok(());
        };
        let source = source(&self.rows, &first);
        let now = Instant::now();
        self.due = now;
        if source != self.first.0 {
            self.first = (source, now);
            self.waited = None;
        } else if settings.retry_timeout.is_some_and(|timeout| now - self.first.1 >= timeout) {
            let outcome = if first.outcome == Outcome::Uncertain {
                "the target system may have it"
            } else {
                "it is not delivered"
            };
            let reason = format!("errors.retry.timeout has expired, and {outcome}: {}", first.reason);
            self.refused.push(Refused { source, stage: PUT, reason });
            again.remove(0);
        } else {
            let last = self.waited.as_ref().map_or(Duration::ZERO, |(last, _)| *last);
            let pause = (2 * last).min(settings.longest_pause).max(FIRST_PAUSE);
            (self.due, self.waited) = (now + pause, Some((pause, first.reason)));
        }
        let again: BTreeSet<_> = again.iter().map(|it| it.index as usize).collect();
        self.rows = self.rows.select(|at| again.contains(&at))?;
        self.schemas = again.iter().filter_map(|at| self.schemas.get(*at).cloned()).collect();
        Ok(())
    }
}
