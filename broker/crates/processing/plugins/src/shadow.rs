//! Shadows at the produce stage: other plugins get copies of the batches as producers send them, and their results are compared with those
//! of the plugins in force. This must happen in the broker, because only the output of that stage is stored.
//!
//! ```text
//! TopicStage::run ─copy─▶ Tap ─▶ one job at a time: the plugins in force, and the new ones ─▶ ShadowReport
//! ```
//!
//! Invariants:
//! - A producer waits only for the copy. If too many bytes wait for the comparison, its batch is skipped.
//! - Both sides have instances of their own. They change no log, refusal, dead letter or metric of the node.
//! - A report has no key, value, header or reason, because a new plugin may leave what those in force hide. It names only fields that these keep.
//! - A shadow ends after [`LONGEST_SHADOW`] at the latest, so nothing has to stop it. For a longer time, the caller adds up several reports.

use super::pipeline::{AttachmentState, BatchTypes, INDEX_BYTES, Pipeline, Processed};
use super::stage::deferred::is_deferred;
use super::typed::Typing;
use super::{Options, Plugins, PluginsInner, job};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_cluster::PluginError;
use millrace_metadata::{Attachment, Limits, Stage, Topic, produce_stage};
use millrace_metrics::Metrics;
use millrace_model::record::{RecordView, Records};
use millrace_model::{Batch, lock, message, rewrite};
use millrace_partition::{RecordRejection, StageContext, StageOutcome};
use millrace_plugin_host::{CancelToken, Lane, Stores};
use millrace_plugin_types::{ForeignJson, PluginTotals, ShadowReport};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The longest time for which one shadow takes batches.
pub const LONGEST_SHADOW: Duration = Duration::from_secs(5);
/// Maximum number of shadows of a node at the same time.
pub(super) const AT_ONCE: usize = 4;
/// Maximum number of bytes of batches that wait for a shadow.
const WAITING_BYTES: usize = 4 << 20;
/// The time in which batches gather for the next job. Each job ends its thread, because that cannot get its priority back.
const PAUSE: Duration = Duration::from_millis(20);
/// The time in which a job begins with further batches, in nanoseconds. The others are skipped.
const JOB_NS: u64 = 1_000_000_000;
/// The time that the last job gets. A search for faulty records can take seconds.
const LAST_JOB: Duration = Duration::from_secs(15);

/// The shadows of a stage. Each gets copies until it drops its tap.
#[derive(Debug, Default)]
pub(super) struct Taps(Mutex<Vec<Weak<Mutex<Tap>>>>);

/// The batches that wait for a shadow.
#[derive(Debug, Default)]
struct Tap {
    batches: Vec<(Batch, StageContext)>,
    bytes: usize,
    /// The records of these batches and of those that were skipped.
    offered: u64,
}

impl Taps {
    fn open(&self) -> Arc<Mutex<Tap>> {
        let tap = Arc::default();
        let mut taps = lock(&self.0);
        taps.retain(|other| other.strong_count() > 0);
        taps.push(Arc::downgrade(&tap));
        tap
    }

    #[cfg(test)]
    pub(super) fn is_open(&self) -> bool {
        lock(&self.0).iter().any(|tap| tap.strong_count() > 0)
    }

    /// Gives each shadow that has room a copy of a batch. The original would keep its whole request in memory.
    pub(super) fn offer(&self, batch: &Batch, context: &StageContext) {
        for tap in lock(&self.0).iter().filter_map(Weak::upgrade) {
            let mut tap = lock(&tap);
            tap.offered += u64::try_from(batch.header().records_count).unwrap_or(0);
            if tap.bytes + batch.bytes().len() <= WAITING_BYTES
                && let Ok(copy) = Batch::split_from(&mut Bytes::copy_from_slice(batch.bytes()))
            {
                tap.bytes += copy.bytes().len();
                tap.batches.push((copy, context.clone()));
            }
        }
    }
}

impl Plugins {
    /// Compares new plugins at the produce stage with those in force, over the batches that this node gets within a time. The report is empty
    /// if none are in force here. Dropping the future ends the shadow.
    ///
    /// # Errors
    /// Fails if the plugins do not start, or if too many shadows run.
    pub fn shadow<'a>(
        &'a self,
        topic: &'a Topic,
        new: &'a [Attachment],
        time: Duration,
    ) -> BoxFuture<'a, Result<ShadowReport, PluginError>> {
        Box::pin(async move {
            // The first batch finds a deferred stage that the shadow has created.
            let deferred = is_deferred(topic).then(|| {
                self.shared_stage(topic.id, &topic.name, Stage::Produce, produce_stage(&topic.policies, &[]).into())
            });
            let stage = deferred.clone().or_else(|| lock(&self.0.stages).get(&topic.id).and_then(Weak::upgrade));
            let Some(stage) = stage.filter(|_| topic.view_of.is_none()) else { return Ok(ShadowReport::default()) };
            let busy = || PluginError::failed(message!("{AT_ONCE} shadows run already; try again later"));
            let _permit = self.0.shadows.try_take(1).ok_or_else(busy)?;
            let shadow = Arc::new(Shadow {
                plugins: Arc::clone(&self.0),
                in_force: Side::start(&self.0, &topic.name, &stage.attachments).await?,
                new: Side::start(&self.0, &topic.name, new).await?,
                report: Mutex::default(),
            });
            let tap = stage.taps.open();
            let lane = Lane::new();
            let time = time.min(LONGEST_SHADOW);
            let mut offered = 0;
            drop(stage);
            let until = Instant::now() + time;
            let compare = async {
                while Instant::now() < until {
                    sleep(PAUSE).await;
                    let taken = std::mem::take(&mut *lock(&tap));
                    let shadow = Arc::clone(&shadow);
                    offered += taken.offered;
                    if !taken.batches.is_empty() && shadow.refresh_tables().await {
                        job::run(&*self.0.threads, &lane, move |cancel| shadow.compare_all(&taken.batches, cancel))
                            .await;
                    }
                }
            };
            let _ = timeout(time + LAST_JOB, compare).await;
            let report = std::mem::take(&mut *lock(&shadow.report));
            let skipped = offered.saturating_sub(report.records);
            Ok(ShadowReport { skipped, in_force: shadow.in_force.totals(), new: shadow.new.totals(), ..report })
        })
    }
}

struct Shadow {
    plugins: Arc<PluginsInner>,
    in_force: Side,
    new: Side,
    report: Mutex<ShadowReport>,
}

/// The plugins in force, or the new ones.
struct Side {
    pipeline: Pipeline,
    typing: Arc<Typing>,
    /// The counters of each plugin, and the memory of its first instance. One that fails is discarded, so there may be none to measure later.
    plugins: Vec<(Arc<AttachmentState>, u64)>,
}

impl Side {
    async fn start(plugins: &Arc<PluginsInner>, topic: &str, attachments: &[Attachment]) -> Result<Self, PluginError> {
        // An open circuit breaker would hide the faults, and its error has the reason of a record.
        let unguarded = |it: &Attachment| Attachment { limits: Limits { failures: None, ..it.limits }, ..it.clone() };
        let attachments: Vec<_> = attachments.iter().map(unguarded).collect();
        let states = AttachmentState::all(&Metrics::new(), topic, &attachments, &[]);
        let pipeline =
            Pipeline::start(Arc::clone(plugins), &topic.into(), Stage::Produce, &attachments, states).await?;
        let image = plugins.image().unwrap_or_default();
        let typing = Typing::in_image(&image, topic, Stage::Produce, &attachments);
        let measured = pipeline.attachments.iter().map(|(attached, state)| (Arc::clone(state), attached.idle_memory()));
        Ok(Self { plugins: measured.collect(), pipeline: pipeline.into_shadow(), typing })
    }

    fn totals(&self) -> Vec<PluginTotals> {
        self.plugins.iter().map(|(state, first_memory)| state.totals(*first_memory)).collect()
    }

    /// Returns the output for a batch, not compressed, and with JSON in place of typed keys and values. Returns `None` if a schema is not loaded.
    fn run(&self, batch: &Batch, context: &StageContext, cancel: &CancelToken, limit: usize) -> Option<Output> {
        let none = |refused, fate, others| Output { section: Bytes::new(), count: 0, refused, fate, others };
        let session = self.typing.session(self.pipeline.plugins.catalogs()).ok()?;
        let mut types = BatchTypes { typing: Arc::clone(&self.typing), session, problems: None };
        Some(match self.pipeline.run(batch, context, &mut types, &Stores::default(), cancel) {
            Err(_) if types.session.is_some_and(|session| session.is_pending()) => return None,
            Ok(Processed { batch: changed, mut dead_letters, .. }) => {
                let kept = changed.as_ref().unwrap_or(batch);
                dead_letters.sort_by_key(|dead_letter| dead_letter.index);
                Output {
                    section: rewrite::plain_records(kept, limit).unwrap_or_default(),
                    count: kept.header().records_count,
                    ..none(dead_letters, "dead letter", "dropped".to_owned())
                }
            }
            Err(StageOutcome::Rejected { records, .. }) => {
                none(records, "rejected", "refused with its batch".to_owned())
            }
            // Faults of the host say nothing about records.
            Err(StageOutcome::Unavailable { message }) => none(Vec::new(), "", format!("not processed ({message})")),
            Err(_) => none(Vec::new(), "", "refused with its batch".to_owned()),
        })
    }
}

/// What one side makes of a batch.
struct Output {
    section: Bytes,
    count: i32,
    /// The records that a plugin refused or failed on, in order, and what becomes of them.
    refused: Vec<RecordRejection>,
    fate: &'static str,
    /// What becomes of the other records that are not kept.
    others: String,
}

impl Output {
    /// Returns for each record of the producer's batch what becomes of it, and the records that are stored for it.
    fn results(&self) -> impl Iterator<Item = (&str, Vec<RecordView<'_>>)> {
        let mut records = Records::new(&self.section, self.count).map_while(Result::ok).peekable();
        (0..).map(move |index| {
            let kept: Vec<_> = std::iter::from_fn(|| records.next_if(|it| it.offset_delta() == index)).collect();
            match self.refused.binary_search_by_key(&index, |record| record.index) {
                Ok(_) => (self.fate, kept),
                Err(_) if kept.is_empty() => (self.others.as_str(), kept),
                Err(_) => ("kept", kept),
            }
        })
    }
}

impl Shadow {
    /// Brings the tables of both sides up to date. Returns false if one is not, so that the batches must be skipped.
    async fn refresh_tables(&self) -> bool {
        let tables: Vec<_> =
            self.in_force.plugins.iter().chain(&self.new.plugins).filter_map(|it| it.0.table.clone()).collect();
        for table in tables {
            if table.refresh(Plugins(Arc::clone(&self.plugins)), Box::new(|_, _| {})).await.is_none() {
                return false;
            }
        }
        true
    }

    fn compare_all(&self, batches: &[(Batch, StageContext)], cancel: &CancelToken) {
        let PluginsInner { threads, clock, options: Options { decompressed_limit, .. }, .. } = &*self.plugins;
        threads.step_back();
        let until = clock.monotonic_ns().saturating_add(JOB_NS);
        for (batch, context) in batches.iter().take_while(|_| clock.monotonic_ns() < until) {
            let outputs = [&self.in_force, &self.new].map(|it| it.run(batch, context, cancel, *decompressed_limit));
            let [Some(old), Some(new)] = outputs else { continue };
            // The header of a batch that the plugins cannot read may claim any number of records.
            let count =
                usize::try_from(batch.header().records_count).unwrap_or(0).min(*decompressed_limit / INDEX_BYTES);
            let mut report = ShadowReport { records: count as u64, ..ShadowReport::default() };
            for (old, new) in old.results().zip(new.results()).take(count) {
                let kinds = differences(&old, &new);
                report.different += u64::from(!kinds.is_empty());
                kinds.into_iter().for_each(|kind| report.count(kind, 1));
            }
            lock(&self.report).add(report);
        }
    }
}

/// Describes how two results for a record differ, without their content.
fn differences(old: &(&str, Vec<RecordView<'_>>), new: &(&str, Vec<RecordView<'_>>)) -> Vec<String> {
    if old.0 != new.0 {
        return vec![format!("{} before, now {}", old.0, new.0)];
    }
    if old.1.len() != new.1.len() {
        return vec!["another number of records".to_owned()];
    }
    let mut kinds = Vec::new();
    for (old, new) in old.1.iter().zip(&new.1) {
        let parts = [
            ("another key", old.key() != new.key()),
            ("other headers", old.headers() != new.headers()),
            ("another timestamp", old.timestamp_delta() != new.timestamp_delta()),
        ];
        kinds.extend(parts.into_iter().filter(|(_, differs)| *differs).map(|(kind, _)| kind.to_owned()));
        if old.value() != new.value() {
            kinds.extend(changed_fields(old.value(), new.value()).unwrap_or_else(|| vec!["another value".to_owned()]));
        }
    }
    kinds.sort();
    kinds.dedup();
    kinds
}

/// Returns the differences of two JSON objects, if there are any. Only the names of the old one are shown, because it is stored.
fn changed_fields(old: Option<&[u8]>, new: Option<&[u8]>) -> Option<Vec<String>> {
    let parse = |value: Option<&[u8]>| serde_json::from_slice::<BTreeMap<String, ForeignJson>>(value?).ok();
    let mut kinds = Vec::new();
    add_changed_fields("", &parse(old)?, &parse(new)?, &mut kinds);
    Some(kinds).filter(|kinds| !kinds.is_empty())
}

fn add_changed_fields(
    parent: &str,
    old: &BTreeMap<String, ForeignJson>,
    new: &BTreeMap<String, ForeignJson>,
    kinds: &mut Vec<String>,
) {
    for (name, value) in old {
        let path = if parent.is_empty() { format!("{name:.64}") } else { format!("{parent:.128}.{name:.64}") };
        match (value, new.get(name)) {
            (ForeignJson::Object(old), Some(ForeignJson::Object(new))) => add_changed_fields(&path, old, new, kinds),
            (_, Some(other)) if other == value => {}
            (_, Some(_)) => kinds.push(format!("another value of the field {path}")),
            (_, None) => kinds.push(format!("without the field {path}")),
        }
    }
    if new.keys().any(|name| !old.contains_key(name)) {
        kinds.push(if parent.is_empty() { "further fields".to_owned() } else { format!("further fields in {parent}") });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_key_of_serde_json_is_a_key_like_any_other() {
        let changed = |old: &str, new: &str| changed_fields(Some(old.as_bytes()), Some(new.as_bytes()));
        let of_a = Some(vec!["another value of the field a".to_owned()]);
        assert_eq!(changed(r#"{"a":{"$serde_json::private::RawValue":"1"}}"#, r#"{"a":1}"#), of_a);
        assert_eq!(changed(r#"{"a":[{"$serde_json::private::RawValue":1}]}"#, r#"{"a":[]}"#), of_a);
        assert_eq!(changed(r#"{"a":{"x":1.5,"y":null}}"#, r#"{"a": {"y": null, "x": 1.5}}"#), None);
    }
}
