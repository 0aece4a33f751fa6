//! Reads one page after the other: asks the leaders for the bounds of the partitions, and then fetches and scans in rounds.
//!
//! Kafka's protocol reads only forwards. For the newest records, a fetch begins a window before the edge. If its batches do not reach the edge, they
//! are discarded, and the window shrinks.

use super::cursor::{self, Cursor, Start};
use super::decode::Decoder;
use super::leaders::{FETCH_BYTES, Leaders, partition_bytes};
use super::options::ReadOptions;
use super::scan::{FetchedBatches, Scan};
use super::search::Search;
use super::selection::{Found, NAMED_SKIPS, PartitionCursor, Selection};
use super::tail::Subscription;
use super::{invalid, not_found, panicked};
use crate::RecordService;
use futures::future::join3;
use millrace_access::Caller;
use millrace_api::{DeadLetterState, ReadProgress, RecordsAnswer, UnansweredPartitions};
use millrace_client::{FetchedPartition, Isolation, OffsetSpec};
use millrace_control::{ControlError, required};
use millrace_dead_letter_format::Progress;
use millrace_model::{Offset, PartitionId, TopicId, message};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, sleep_until};

/// The bytes of the records of a page, roughly: as they are shown, and if they are kept as a whole.
const PAGE_BYTES: (usize, usize) = (1 << 20, 8 << 20);
/// A page ends after it has fetched so many bytes.
const SCANNED_BYTES: u64 = 256 << 20;
/// Maximum number of partitions of a fetch.
pub(super) const FETCH_PARTITIONS: usize = 256;
/// The least time of a job, so that a fetch at the end of a page is not wasted.
const JOB_TIME: Duration = Duration::from_millis(200);
/// The fetches without batches after which a page does without a partition, and the pause after each.
const STALLS: (u8, Duration) = (5, Duration::from_millis(50));
/// The largest window, in offsets.
const WIDEST: i64 = 1 << 40;

/// The records of a page, and the response without them.
#[derive(Debug)]
pub(crate) struct Page {
    pub found: Vec<Found>,
    pub answer: RecordsAnswer,
}

impl From<Page> for RecordsAnswer {
    fn from(Page { found, answer }: Page) -> Self {
        Self { records: found.into_iter().map(|found| found.info).collect(), ..answer }
    }
}

/// Reads a topic or a view for one caller. After an error it must not be used again.
pub(crate) struct Reader {
    service: Arc<RecordService>,
    caller: Caller,
    topic: (String, TopicId),
    options: ReadOptions,
    search: Option<Arc<Search>>,
    tracks: Vec<PartitionCursor>,
    /// The cursor for the records after the place at which it began, if the newest come first.
    newer: Option<String>,
    progress: ReadProgress,
}

impl Reader {
    /// The caller must be authorized.
    pub async fn open(
        service: &Arc<RecordService>,
        caller: &Caller,
        name: &str,
        mut options: ReadOptions,
    ) -> Result<Self, ControlError> {
        let leaders = Leaders::new(service, caller, name)?;
        let cursor = &mut options.cursor;
        let mut partitions = Vec::from_iter(leaders.partitions());
        let count = partitions.len();
        partitions.retain(|partition| cursor.partition.is_none_or(|wanted| wanted == partition.get()));
        let mark = cursor::mark(leaders.topic.id);
        if cursor.topic.is_some_and(|topic| topic != mark) || cursor.edges.len() > partitions.len() {
            return Err(invalid(message!(
                "`cursor` belongs to another topic, or {name} was recreated; begin without it"
            )));
        }
        if partitions.is_empty() {
            let last = count.saturating_sub(1);
            return Err(not_found(message!("{name} has no such partition; choose one from 0 to {last}")));
        }
        // All records of a partition that was added since are newer than the cursor.
        let edges = std::mem::take(&mut cursor.edges).into_iter();
        let edges = edges.chain(std::iter::repeat(cursor.topic.replace(mark).map(|_| Offset::ZERO)));
        let tracks =
            partitions.into_iter().zip(edges).map(|(partition, edge)| PartitionCursor::new(partition, edge)).collect();
        let search = match &options.condition {
            Some(condition) => Some(Arc::new(Search::start(service, caller, name, condition).await?)),
            None => None,
        };
        let service = Arc::clone(service);
        let caller = caller.clone();
        let topic = (name.to_owned(), leaders.topic.id);
        Ok(Self { service, caller, topic, options, search, tracks, newer: None, progress: ReadProgress::default() })
    }

    pub(super) fn partitions(&self) -> usize {
        self.tracks.len()
    }

    /// Returns the present leaders, if the caller may still read the topic.
    async fn leaders(&self) -> Result<Leaders, ControlError> {
        Leaders::current(&self.service, &self.caller, &self.topic).await
    }

    pub(super) async fn subscribe(&self) -> Result<Subscription, ControlError> {
        Subscription::new(&self.service, &self.leaders().await?)
    }

    /// Moves the ends of the partitions to where they are now, and adds new partitions.
    pub(super) async fn extend(&mut self) -> Result<(), ControlError> {
        let leaders = self.leaders().await?;
        let added = leaders.partitions().skip(self.tracks.len()).filter(|_| self.options.cursor.partition.is_none());
        self.tracks.extend(added.map(|partition| PartitionCursor::new(partition, Some(Offset::ZERO))));
        let known: Vec<_> = self.tracks.iter().filter(|it| it.bounds.is_some()).map(|it| it.partition).collect();
        let mut ends = leaders.offsets(&known, OffsetSpec::LastStable).await;
        for track in &mut self.tracks {
            let end = ends.remove(&track.partition).and_then(Result::ok);
            track.bounds = track.bounds.take().zip(end).map(|(bounds, end)| bounds.start..end);
        }
        Ok(())
    }

    /// Returns the next records: at most `limit`, and those that are found within about this time.
    pub async fn page(&mut self, limit: usize, time: Duration) -> Result<Page, ControlError> {
        let leaders = self.leaders().await?;
        let ReadOptions { cut, keeps_whole, is_exact, cursor: Cursor { is_newest, .. }, .. } = self.options;
        let room = (limit, if keeps_whole { PAGE_BYTES.1 } else { PAGE_BYTES.0 });
        let mut selection = Selection::new(is_newest, std::mem::take(&mut self.tracks), room);
        self.locate(&leaders, &mut selection, limit).await?;
        let until = Instant::now() + time;
        let remaining = selection.remaining();
        let decoder =
            Decoder::new(&self.service, &self.caller, &leaders.image, &leaders.topic).with(self.options.decoders);
        let search = self.search.clone();
        let most_bytes = self.progress.scanned_bytes + SCANNED_BYTES;
        let phrase = self.options.phrase.clone();
        let pieces = VecDeque::new();
        let mut scan = Scan { selection, decoder, search, phrase, pieces, cut, keeps_whole, is_exact, until };
        self.progress.throttled_ms = 0;
        while Instant::now() < until && self.progress.scanned_bytes < most_bytes {
            let chosen = self.choose(&leaders, &scan.selection);
            if chosen.is_empty() || !self.await_quota(&leaders, until).await {
                break;
            }
            scan = self.round(&leaders, scan, &chosen).await?;
        }
        self.progress.scanned += remaining.saturating_sub(scan.selection.remaining());
        let mut page = self.end_page(scan.selection);
        self.add_dead_letter_states(&leaders, &mut page.found).await;
        Ok(page)
    }

    /// Finds the bounds and the edges that are not known.
    async fn locate(&mut self, leaders: &Leaders, selection: &mut Selection, limit: usize) -> Result<(), ControlError> {
        let unknown: Vec<_> = selection.tracks.iter().filter(|it| it.bounds.is_none()).map(|it| it.partition).collect();
        let began = required(&self.service.io)?.clock.now();
        let start = self.options.cursor.start;
        let without_edge: Vec<_> =
            selection.tracks.iter().filter(|it| it.edge.is_none()).map(|it| it.partition).collect();
        let (timed, time) = if let Start::Time(time) = start { (&without_edge[..], time) } else { (&[][..], 0) };
        let (mut starts, mut ends, mut times) = join3(
            leaders.offsets(&unknown, OffsetSpec::LogStart),
            leaders.offsets(&unknown, OffsetSpec::LastStable),
            leaders.offsets(timed, OffsetSpec::Time(time, Isolation::ReadCommitted)),
        )
        .await;
        let redriven = match self.options.is_waiting_only && !unknown.is_empty() {
            true => self.service.redriven(&leaders.topic.name).await.map_err(ControlError::Unavailable)?,
            false => BTreeMap::new(),
        };
        let window = i64::try_from(limit / selection.tracks.len().max(1)).unwrap_or(0) + 2;
        for at in 0..selection.tracks.len() {
            let Some(track) = selection.tracks.get_mut(at) else { continue };
            let partition = track.partition;
            let Some((first, end)) = starts.remove(&partition).zip(ends.remove(&partition)) else { continue };
            match first.and_then(|first| Ok((first, end?, times.remove(&partition).transpose()?))) {
                Ok(offsets) => {
                    track.window = window;
                    self.place(selection, at, offsets, redriven.get(&partition).map(Progress::offset));
                }
                Err(reason) => track.failure = Some(reason),
            }
        }
        // A partition whose leader answers later begins where it has ended now.
        if start == Start::End {
            self.options.cursor.start = Start::Time(began.get());
        }
        if selection.is_newest && self.newer.is_none() {
            self.newer = Some(Cursor { is_newest: false, ..self.cursor(&selection.tracks) }.text());
        }
        Ok(())
    }

    /// Gives a partition its bounds and its edge. `timed` is the first offset from the time of the start on, or -1.
    fn place(
        &self,
        selection: &mut Selection,
        at: usize,
        (first, end, timed): (Offset, Offset, Option<Offset>),
        redriven: Option<Offset>,
    ) {
        let is_newest = selection.is_newest;
        let Some(track) = selection.tracks.get_mut(at) else { return };
        let start = redriven.map_or(first, |redriven| redriven.max(first));
        let deleted = track.edge.filter(|edge| !is_newest && *edge < first);
        let edge = track.edge.unwrap_or_else(|| match self.options.cursor.start {
            Start::Beginning => start,
            Start::End => end,
            Start::Offset(offset) if is_newest => offset.min(end),
            Start::Offset(offset) => offset,
            Start::Time(_) => timed.filter(|found| *found >= Offset::ZERO).unwrap_or(end),
        });
        track.edge = Some(if is_newest { edge } else { edge.max(start) });
        track.bounds = Some(start..self.options.until.map_or(end, |until| until.min(end)));
        if let Some(edge) = deleted {
            let reason = format!("the records before the offset {first} were deleted before they were read");
            selection.skip(at, (edge, first.since(edge).unsigned_abs()), &reason);
        }
    }

    /// Returns the positions of the partitions for the next fetch: the one whose records come first, and others of its leader.
    fn choose(&self, leaders: &Leaders, selection: &Selection) -> Vec<usize> {
        let wanted = selection.tracks.iter().enumerate().filter(|(at, _)| selection.wanted(*at).is_some());
        let first = self.options.cursor.first;
        let mut all = Vec::from_iter(wanted.map(|(at, it)| (it.stalls, it.rank, at < first, at, it.partition)));
        let leader = all.iter().min().map(|(.., partition)| leaders.leader(*partition));
        all.retain(|(.., partition)| Some(leaders.leader(*partition)) == leader);
        all.sort_unstable();
        all.into_iter().take(FETCH_PARTITIONS).map(|(.., at, _)| at).collect()
    }

    /// Waits until the caller has paid for its earlier fetches. Returns false if the page ends before that.
    async fn await_quota(&mut self, leaders: &Leaders, until: Instant) -> bool {
        let debt = leaders.charge(0);
        if debt.is_zero() {
            return true;
        }
        let paid = Instant::now() + debt;
        sleep_until(paid.min(until)).await;
        self.progress.throttled_ms = paid.saturating_duration_since(until).as_millis().try_into().unwrap_or(u64::MAX);
        paid <= until
    }

    /// Fetches some partitions once, and scans their batches.
    async fn round(&mut self, leaders: &Leaders, mut scan: Scan, chosen: &[usize]) -> Result<Scan, ControlError> {
        let readers = &self.service.readers;
        let plugins = required(&self.service.sandboxes)?;
        let searching = if scan.is_search() { Some(readers.search().await) } else { None };
        let mut turn = readers.turn().await;
        let from: Vec<_> = chosen.iter().filter_map(|at| fetch_offset(&scan.selection, *at)).collect();
        let fetched = leaders.fetch(&from).await?;
        let mut is_stalled = false;
        for ((&at, &(_, offset)), fetched) in chosen.iter().zip(&from).zip(fetched) {
            let size = fetched.as_ref().map_or(0, |fetched| fetched.records.len());
            self.progress.scanned_bytes += size as u64;
            match fetched {
                Ok(fetched) if size > 0 => {
                    let has_room = size < partition_bytes(FETCH_BYTES, chosen.len()) / 2;
                    let is_view = leaders.topic.view_of.is_some();
                    scan.pieces.extend(piece(&mut scan.selection, (at, offset), fetched, (has_room, is_view)));
                }
                Ok(_) if chosen.first() != Some(&at) => {}
                failed => is_stalled |= stall(&mut scan.selection, at, failed.err().map(|it| it.reason)),
            }
        }
        let began = Instant::now();
        let page_end = scan.until;
        while !scan.pieces.is_empty() {
            scan.decoder.load().await;
            scan.until = page_end.max(Instant::now() + JOB_TIME);
            // The job has the turn, because it keeps its batches for a moment if this future is dropped.
            let job = plugins.in_background(move |cancel| (scan.run(cancel), scan, turn));
            let outcome;
            (outcome, scan, turn) = job.await.ok_or_else(panicked)?;
            outcome.map_err(|reason| ControlError::Unavailable(message!("the records cannot be scanned: {reason}")))?;
        }
        scan.until = page_end;
        drop(turn);
        // All searches together get half the time of one processor.
        if searching.is_some() {
            sleep(began.elapsed()).await;
        }
        drop(searching);
        if is_stalled {
            sleep(STALLS.1).await;
        }
        Ok(scan)
    }

    fn cursor(&self, tracks: &[PartitionCursor]) -> Cursor {
        Cursor { edges: tracks.iter().map(|track| track.edge).collect(), ..self.options.cursor.clone() }
    }

    fn end_page(&mut self, mut selection: Selection) -> Page {
        let (found, skipped, skips) = selection.take();
        let progress = &mut self.progress;
        progress.total = progress.scanned.saturating_add(selection.remaining());
        progress.matched += found.len() as u64;
        progress.skipped = progress.skipped.saturating_add(skipped);
        progress.skipped_records.extend(skips);
        progress.skipped_records.truncate(NAMED_SKIPS);
        let mut failures = BTreeMap::<_, Vec<_>>::new();
        for track in &mut selection.tracks {
            if let Some(reason) = track.failure.take() {
                // The leader may have changed, or retention may have passed the edge.
                track.bounds = None;
                failures.entry(reason).or_default().push(track.partition.get());
            }
        }
        let complete = failures.is_empty() && selection.remaining() == 0;
        let unanswered = failures.into_iter().map(|(reason, partitions)| UnansweredPartitions { partitions, reason });
        progress.unanswered = unanswered.collect();
        let tracks = &selection.tracks;
        let first = self.options.cursor.first;
        let is_unread =
            |at: &usize| tracks.get(*at).is_some_and(|it| it.rank == i64::MIN) && selection.wanted(*at).is_some();
        self.options.cursor.first = (first..tracks.len()).chain(0..tracks.len()).find(is_unread).unwrap_or(0);
        let next = self.cursor(tracks).text();
        let newer = self.newer.clone();
        let progress = self.progress.clone();
        self.tracks = selection.tracks;
        Page {
            found,
            answer: RecordsAnswer {
                records: Vec::new(),
                next,
                newer,
                complete,
                progress,
                open_transactions: Vec::new(),
            },
        }
    }

    async fn add_dead_letter_states(&self, leaders: &Leaders, found: &mut Vec<Found>) {
        let is_waiting_only = self.options.is_waiting_only;
        if !is_waiting_only && found.iter().all(|found| found.info.dead_letter.is_none()) {
            return;
        }
        let Ok(redriven) = self.service.redriven(&leaders.image.source(&leaders.topic).name).await else { return };
        found.retain_mut(|Found { info, .. }| {
            let offset = Offset::new(info.offset);
            let passed = redriven.get(&PartitionId::new(info.partition)).filter(|progress| progress.has_passed(offset));
            if let Some(dead_letter) = &mut info.dead_letter {
                dead_letter.state = match passed.map(|progress| progress.is_discarded(offset)) {
                    None => DeadLetterState::Waiting,
                    Some(None) => DeadLetterState::Unknown,
                    Some(Some(is_discarded)) if is_discarded => DeadLetterState::Discarded,
                    Some(Some(_)) => DeadLetterState::Redriven,
                };
            }
            // Chosen dead letters can be passed while earlier ones wait.
            !(is_waiting_only && passed.is_some())
        });
    }
}

fn fetch_offset(selection: &Selection, at: usize) -> Option<(PartitionId, Offset)> {
    let rest = selection.wanted(at)?;
    let track = selection.tracks.get(at)?;
    let offset = if selection.is_newest { rest.end.plus(-track.window).max(rest.start) } else { rest.start };
    Some((track.partition, offset))
}

/// Notes a fetch that has failed for a partition, or has no batches although it had to. Returns true if it is repeated.
fn stall(selection: &mut Selection, at: usize, error: Option<String>) -> bool {
    let Some(track) = selection.tracks.get_mut(at) else { return false };
    track.stalls += 1;
    let reason = "the leader returns no records yet: it is new, or the plugins of the view need more time";
    track.failure = error.or_else(|| (track.stalls >= STALLS.0).then(|| reason.to_owned()));
    track.failure.is_none()
}

/// Returns the batches that were fetched from an offset on, unless they do not reach the edge.
fn piece(
    selection: &mut Selection,
    (at, from): (usize, Offset),
    fetched: FetchedPartition,
    (has_room, is_view): (bool, bool),
) -> Option<FetchedBatches> {
    let rest = selection.wanted(at)?;
    let (batches, mut aborted) = fetched.into_batches();
    let first = batches.first()?.header().base_offset;
    let end = batches.last()?.header().next_offset();
    let with_records = batches.into_iter().map(|batch| {
        let has_records = aborted.admits(&batch) && !batch.header().attributes.is_control();
        (batch, has_records)
    });
    let mut batches = VecDeque::from_iter(with_records);
    if !selection.is_newest {
        return Some(FetchedBatches { at, batches, offsets: from..end });
    }
    let window = &mut selection.tracks.get_mut(at)?.window;
    if end < rest.end {
        *window = end.since(from).min(rest.end.since(from) / 2).max(1);
        return None;
    }
    *window = if has_room { WIDEST.min(*window * 4) } else { *window };
    // The first batch stays also if it begins after the edge. The offsets before it then have no records.
    let later = batches.iter().skip(1).rev().take_while(|(batch, _)| batch.header().base_offset >= rest.end).count();
    batches.truncate(batches.len() - later);
    // A view leaves out the records of its first batch that precede the offset.
    let start = if is_view { from } else { first.min(from) };
    Some(FetchedBatches { at, batches: batches.into_iter().rev().collect(), offsets: start..end })
}
