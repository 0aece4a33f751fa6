//! Looks up the last records of keys in a compacted topic, or in a view of one.
//!
//! The index of a view has the keys that the view has shown to this caller, and their offsets. Each record is fetched
//! through the view again, so an answer has nothing that the caller could not consume at this moment. A cursor names
//! only a key of its own response.

use super::decode::Decoder;
use super::leaders::Leaders;
use super::{LONGEST_CUT, RESPONSE_TIME, show, shown_in_pages};
use crate::RecordService;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ErrorKind, KeysAnswer, RecordInfo, StateQuery};
use millrace_config::kafka_keys::TopicSettings;
use millrace_control::{ControlError, index, required};
use millrace_follow::{IndexEntry, IndexKind, IndexPage, IndexQuery};
use millrace_model::message;
use millrace_topic_io::{TopicError, chunk};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time in which a view must show the first record of a response.
const VIEW_TIME: Duration = Duration::from_secs(10);
/// The response of a view ends after the record with which it has this many bytes.
const VIEW_BYTES: usize = 4 << 20;
/// The pause after a view has returned no batch.
const STALL: Duration = Duration::from_millis(20);

impl RecordService {
    /// Returns the current row of each key that matches a query.
    ///
    /// # Errors
    /// Fails if the topic is missing or not compacted, if the query is invalid, or if the index has no answer yet.
    pub async fn read_keys(
        self: &Arc<Self>,
        caller: &Caller,
        topic: &str,
        query: &StateQuery,
    ) -> Result<KeysAnswer, ControlError> {
        self.guard.authorize(caller, Operation::Read, Resource::topic(topic))?;
        self.guard.require_current_acls(caller).await?;
        let leaders = Leaders::new(self, caller, topic)?;
        self.require_compaction(&leaders)?;
        let query = index::query_of(query, topic, leaders.image.source(&leaders.topic))?;
        await_quota(&leaders).await?;
        let page = if leaders.topic.view_of.is_some() {
            self.shown_page(caller, &leaders, query).await?
        } else {
            let page = self.page(&leaders, IndexKind::Compacted, query).await?;
            self.guard.authorizer().audit_read(&leaders.image, caller, "keys", topic);
            leaders.charge(page.entries.iter().map(|entry| entry.bytes.len()).sum());
            page
        };
        let complete = page.is_complete;
        let next = index::next_of(&page);
        let offsets = index::offsets_of(&page);
        let records = self.decode(Decoder::new(self, caller, &leaders.image, &leaders.topic), page.entries).await?;
        Ok(KeysAnswer { complete, records, next, offsets })
    }

    fn require_compaction(&self, Leaders { image, topic, .. }: &Leaders) -> Result<(), ControlError> {
        let stored = image.source(topic);
        let io = required(&self.io)?;
        let by_default = || TopicSettings::of(stored, &io.broker_keys(image)).is_ok_and(|settings| settings.compact);
        if stored.has_policy("compact").unwrap_or_else(by_default) {
            return Ok(());
        }
        let what =
            if topic.view_of.is_some() { message!("the source of {}", topic.name) } else { topic.name.clone().into() };
        let reason =
            message!("{what} is not compacted, so it has no index; set cleanup.policy=compact, or search its records");
        Err(ControlError::Other { kind: ErrorKind::Conflict, reason })
    }

    async fn page(&self, leaders: &Leaders, kind: IndexKind, query: IndexQuery) -> Result<IndexPage, ControlError> {
        let page = required(&self.indexes)?.read(leaders.topic.id, kind, query).await;
        page.map_err(|error| index::failure(&message!("the keys of {}", leaders.topic.name), error))
    }

    /// Returns a page of a view with the records that it shows now. The page is complete, or it has a record.
    async fn shown_page(
        &self,
        caller: &Caller,
        leaders: &Leaders,
        mut query: IndexQuery,
    ) -> Result<IndexPage, ControlError> {
        let began = Instant::now();
        let mut bytes = 0;
        loop {
            let mut page = self.page(leaders, IndexKind::View(caller.clone()), query.clone()).await?;
            for entry in std::mem::take(&mut page.entries) {
                if !page.entries.is_empty() && (bytes >= VIEW_BYTES || began.elapsed() > RESPONSE_TIME) {
                    page.is_complete = false;
                    break;
                }
                query.last = Some((entry.partition, entry.key.clone()));
                let shown = self.fetch_again(leaders, entry, began + VIEW_TIME).await?;
                bytes += shown.as_ref().map_or(0, |entry| entry.bytes.len());
                page.entries.extend(shown);
            }
            if page.is_complete || !page.entries.is_empty() {
                return Ok(page);
            }
        }
    }

    /// Returns an entry of a view with its record, if the view still shows that record with the same key and a value.
    async fn fetch_again(
        &self,
        leaders: &Leaders,
        entry: IndexEntry,
        until: Instant,
    ) -> Result<Option<IndexEntry>, ControlError> {
        let _turn = self.readers.turn().await;
        let from = [(entry.partition, entry.offset)];
        while Instant::now() < until {
            let fetched = leaders.fetch_at_most(&from, 1, 1).await?.pop().transpose();
            let fetched = fetched.map_err(|failure| ControlError::Unavailable(shown_in_pages(&failure.reason)))?;
            let batches = fetched.map(millrace_client::FetchedPartition::into_batches);
            let Some((batches, aborted)) = batches.filter(|(batches, _)| !batches.is_empty()) else {
                sleep(STALL).await;
                continue;
            };
            let job = move || -> Result<Option<IndexEntry>, TopicError> {
                let chunk = chunk::merge(batches, aborted, entry.offset..entry.offset.next(), 1)?;
                let mut bytes = None;
                chunk.for_each(|record| {
                    let is_same = record.key() == entry.record().and_then(|it| it.key()) && record.value().is_some();
                    bytes = is_same.then(|| record.bytes().to_vec());
                })?;
                Ok(bytes.map(|bytes| IndexEntry { bytes, ..entry }))
            };
            return required(&self.io)?.compute(job).await.flatten().map_err(ControlError::unavailable);
        }
        Err(ControlError::Unavailable(message!("the plugins of {} need more time; try again", leaders.topic.name)))
    }

    async fn decode(
        &self,
        mut decoder: Decoder,
        mut entries: Vec<IndexEntry>,
    ) -> Result<Vec<RecordInfo>, ControlError> {
        loop {
            let job = move || (show_all(&mut decoder, &entries), decoder, entries);
            let shown;
            (shown, decoder, entries) = required(&self.io)?.compute(job).await.map_err(ControlError::unavailable)?;
            match shown {
                Some(records) => return Ok(records),
                None => decoder.load().await,
            }
        }
    }
}

/// Waits for a moment if the caller has exceeded its `consumer_byte_rate`, and fails if that is not enough.
async fn await_quota(leaders: &Leaders) -> Result<(), ControlError> {
    let debt = leaders.charge(0);
    if debt > RESPONSE_TIME {
        let seconds = debt.as_secs();
        return Err(ControlError::Unavailable(message!(
            "your consumer_byte_rate is exceeded; try again in {seconds} s"
        )));
    }
    if !debt.is_zero() {
        sleep(debt).await;
    }
    Ok(())
}

/// Returns the records of entries, or `None` if the decoder has to load a schema first.
fn show_all(decoder: &mut Decoder, entries: &[IndexEntry]) -> Option<Vec<RecordInfo>> {
    entries.iter().filter_map(IndexEntry::record).for_each(|record| decoder.prepare(&record));
    if decoder.is_pending() {
        return None;
    }
    let cut = usize::try_from(LONGEST_CUT).unwrap_or(usize::MAX);
    let shown = |entry: &IndexEntry| {
        let record = entry.record()?;
        let parts = decoder.decode(&record, false);
        Some(show::record(&record, (entry.partition.get(), entry.offset), entry.timestamp, &parts, cut))
    };
    Some(entries.iter().filter_map(shown).collect())
}
