//! Writes the logs of all partitions of a restore point into the data directories of a stopped node.
//!
//! The logs end at the high watermarks of the point, and are closed as by a clean shutdown. The node's start then ends the open
//! transactions, and loads groups, queues and the states of plugins, as after any crash.
//!
//! All partitions are downloaded together. One that meets a missing or damaged object drops out, and is completed by
//! itself afterwards (`salvage`), so it delays no other.

use super::holes::{self, LostRange};
use super::pieces::{Downloaded, Piece};
use super::salvage::{Found, Salvage};
use super::source::{choose_history, limit_parts, must_be_local, settings};
use super::spares::Damaged;
use super::tails::Tails;
use super::{AT_ONCE, Backup, Depth, LoadedPoint, RestoreError, Source, all, fault, in_order, unless_outage};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use millrace_bucket::{BucketError, Part};
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::Archive;
use millrace_model::{Batch, Clock, Offload, Offset, TopicId, TopicPartition};
use millrace_partition::log_config;
use millrace_storage::data_dir::{Checkpoint, DataDir, DataDirs, DirIndex};
use millrace_storage::io::Disk;
use millrace_storage::{ClosedLog, Log, LogConfig, LogState, StorageError};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two log lines about the progress.
const PROGRESS: Duration = Duration::from_secs(5);
/// The most downloads whose batches are appended together. A pack has a few bytes for each log, and fewer files stay open than a
/// node can have logs.
const APPENDED_TOGETHER: usize = 32;

/// A change of the open logs. Its error has the position of a log.
type LogsChange = Box<dyn FnOnce(&mut [Log]) -> Result<(), (usize, StorageError)> + Send>;

/// The node that gets the logs.
#[derive(Clone, Debug)]
pub struct LogTarget {
    /// Its data directories. They have their ids, and no logs.
    pub dirs: Arc<DataDirs>,
    /// Their disk.
    pub disk: Arc<dyn Disk>,
    /// Its wall clock.
    pub clock: Arc<dyn Clock>,
    /// Runs the writes.
    pub offload: Arc<dyn Offload>,
    /// Its configs, with the dynamic ones of the restore point.
    pub keys: BrokerKeys,
    /// The most bytes that are downloaded of partitions which could also be read from the bucket. It also limits their parts.
    pub download_bytes: u64,
}

/// The result of writing the logs.
#[derive(Clone, Debug)]
pub struct WrittenLogs {
    /// The archive of each partition. It has history if the log has only the records after it.
    pub archives: Vec<(TopicPartition, Archive)>,
    /// The size of the records in the logs.
    pub bytes: u64,
    /// The records of which no intact copy was found.
    pub lost: Vec<LostRange>,
    /// The objects that are missing or damaged, the transactions whose outcome is lost, and the stale partitions.
    pub faults: BTreeSet<String>,
}

/// How the log of a partition begins.
#[derive(Default)]
struct Beginning {
    /// The state at the end of its history, if it has one.
    state: Option<LogState>,
    /// The parts to download.
    parts: Vec<Part>,
    /// The error of its manifest or its state.
    fault: Option<String>,
}

/// The open logs, in the order of their sources.
struct Logs<'a> {
    backup: &'a Backup,
    sources: &'a [Source],
    target: &'a LogTarget,
    open: Vec<Log>,
    /// The positions of those that have dropped out of the common download.
    damaged: BTreeSet<usize>,
    written: WrittenLogs,
    logged: Instant,
}

impl Backup {
    /// Downloads the records that the node needs in order to serve, and syncs its logs and checkpoints. Records of
    /// which the bucket has no intact copy become holes, and are named in the result.
    ///
    /// # Errors
    /// Fails if the objects contradict each other, if the point expires, or if the store or a disk fails.
    pub fn write_logs<'a>(
        &'a self,
        loaded: &'a LoadedPoint,
        target: &'a LogTarget,
    ) -> BoxFuture<'a, Result<WrittenLogs, RestoreError>> {
        Box::pin(async move {
            let mut configs = BTreeMap::new();
            let mut local = BTreeSet::new();
            let mut compacted = BTreeMap::new();
            for topic in loaded.image.topics() {
                let settings = settings(topic, &target.keys)?;
                local.extend(must_be_local(&topic.name, &settings).then_some(topic.id));
                compacted.extend(settings.compact.then_some((topic.id, settings.delete_retention)));
                configs.insert(topic.id, LogConfig { preallocate: false, ..log_config(&settings) });
            }
            let stored = Source::of_point(&loaded.point);
            let mut sources = stored.clone();
            let beginnings = self.beginnings(&mut sources, &local, target.download_bytes).await?;

            let replicas = Vec::from_iter(sources.iter().map(|source| (Arc::clone(&source.topic), source.at)));
            let places = target.dirs.place(&replicas, |_| false);
            let mut logs = Logs::new(self, &sources, target);
            let mut creations = Vec::new();
            let mut parts = Vec::new();
            for (number, ((source, place), beginning)) in sources.iter().zip(&places).zip(beginnings).enumerate() {
                let config = configs.get(&source.at.topic).cloned().unwrap_or_default();
                creations.push(begin_log(source, beginning.state, *place, config, target));
                parts.extend(beginning.parts.into_iter().map(|part| ((number, source), part)));
                logs.damaged.extend(beginning.fault.is_some().then_some(number));
                logs.written.faults.extend(beginning.fault);
            }
            logs.open = in_order(creations, AT_ONCE).try_collect().await?;
            logs.append_parts(&parts).await?;
            let mut tails = Tails::new(&loaded.point, &sources);
            while let Some(pieces) = tails.next(self).await? {
                logs.append(pieces).await?;
            }
            logs.written.faults.extend(tails.unreadable.iter().map(ToString::to_string));
            logs.written.faults.extend(super::stale_partitions(&loaded.point));
            logs.complete(loaded, &stored, &compacted).await?;
            logs.check_histories().await?;

            let Logs { open, written, .. } = logs;
            let dirs = Arc::clone(&target.dirs);
            let placed = Vec::from_iter(sources.iter().cloned().zip(places).zip(open));
            target.offload.call(move || close(&dirs, placed)).await.ok_or(RestoreError::Interrupted)??;
            Ok(written)
        })
    }

    /// Chooses the partitions that get history, and reads what each log begins with.
    async fn beginnings(
        &self,
        sources: &mut [Source],
        local: &BTreeSet<TopicId>,
        budget: u64,
    ) -> Result<Vec<Beginning>, RestoreError> {
        choose_history(sources, |source| local.contains(&source.at.topic), budget);
        let listings: Vec<_> = sources.iter().map(|source| self.listed(source)).collect();
        let listed: Vec<Beginning> = in_order(listings, AT_ONCE).try_collect().await?;
        let counts: Vec<usize> = listed.iter().map(|it| it.parts.len()).collect();
        limit_parts(sources, counts.into_iter(), |source| local.contains(&source.at.topic), budget);
        let states: Vec<_> = sources.iter_mut().zip(listed).map(|(source, it)| self.with_state(source, it)).collect();
        in_order(states, AT_ONCE).try_collect().await
    }

    async fn listed(&self, source: &Source) -> Result<Beginning, RestoreError> {
        match self.needed_parts(source).await {
            Ok(parts) => Ok(Beginning { parts, ..Beginning::default() }),
            Err(error @ (RestoreError::Bucket(_) | RestoreError::Gap { .. })) if !error.is_outage() => {
                Ok(Beginning { fault: Some(error.to_string()), ..Beginning::default() })
            }
            Err(error) => Err(error),
        }
    }

    /// Replaces the parts of a partition with history by the state after them.
    async fn with_state(&self, source: &mut Source, mut listed: Beginning) -> Result<Beginning, RestoreError> {
        if !source.archive.has_history {
            return Ok(listed);
        }
        if let Some(last) = listed.parts.last() {
            match unless_outage(self.state(source, last).await)? {
                Ok(state) => return Ok(Beginning { state: Some(state), ..Beginning::default() }),
                Err(error) => listed.fault = Some(error.to_string()),
            }
        }
        Ok(Beginning { state: self.shorten_history(source).await?, parts: Vec::new(), fault: listed.fault })
    }

    async fn pieces(&self, numbered: (usize, &Source), part: &Part) -> Result<Vec<Piece>, BucketError> {
        Ok(Piece::of_part(numbered, part, &self.index(numbered.1, part).await?))
    }
}

impl<'a> Logs<'a> {
    fn new(backup: &'a Backup, sources: &'a [Source], target: &'a LogTarget) -> Self {
        let archives = sources.iter().map(|source| (source.at, source.archive)).collect();
        let written = WrittenLogs { archives, bytes: 0, lost: Vec::new(), faults: BTreeSet::new() };
        Self { backup, sources, target, open: Vec::new(), damaged: BTreeSet::new(), written, logged: Instant::now() }
    }

    async fn append_parts(&mut self, parts: &[((usize, &Source), Part)]) -> Result<(), RestoreError> {
        let backup = self.backup;
        for some in parts.chunks(AT_ONCE) {
            let lists: Vec<_> = some.iter().map(|(numbered, part)| backup.pieces(*numbered, part)).collect();
            let lists = all(lists).await;
            let mut pieces = Vec::new();
            for (((number, _), _), list) in some.iter().zip(lists) {
                match unless_outage(list)? {
                    Ok(list) => pieces.extend(list),
                    Err(_) => {
                        self.damaged.insert(*number);
                    }
                }
            }
            self.append(pieces).await?;
        }
        Ok(())
    }

    async fn append(&mut self, mut pieces: Vec<Piece>) -> Result<(), RestoreError> {
        let backup = self.backup;
        pieces.retain(|piece| !self.damaged.contains(&piece.source));
        let mut downloads = together(backup.download(pieces));
        while let Some(downloaded) = downloads.next().await {
            let mut appends = BTreeMap::<usize, Vec<Batch>>::new();
            for (piece, batches) in downloaded.into_iter().flatten() {
                match unless_outage(batches)? {
                    Ok(batches) if !self.damaged.contains(&piece.source) => {
                        self.written.bytes += piece.chunk.span.len;
                        appends.entry(piece.source).or_default().extend(batches);
                    }
                    _ => {
                        self.damaged.insert(piece.source);
                    }
                }
            }
            self.change(Box::new(move |logs| append_all(logs, &appends))).await?;
        }
        Ok(())
    }

    /// Appends what is intact to the logs that have not reached their ends. `stored` has the archives of the restore
    /// point.
    async fn complete(
        &mut self,
        loaded: &LoadedPoint,
        stored: &[Source],
        compacted: &BTreeMap<TopicId, Duration>,
    ) -> Result<(), RestoreError> {
        let backup = self.backup;
        let mut short = Vec::new();
        let mut damaged = Damaged::new();
        for (number, (source, log)) in stored.iter().zip(&self.open).enumerate() {
            if log.end_offset() < source.end {
                short.push((number, source, log.end_offset()));
                damaged.insert(source.at, compacted.get(&source.at.topic).copied());
            }
        }
        let mut spares = backup.spares(&loaded.reference, &loaded.point, &damaged).await?;
        for (number, source, from) in short {
            let spares = spares.remove(&source.at).unwrap_or_default();
            let is_compacted = compacted.contains_key(&source.at.topic);
            let mut salvage = Salvage::begin(backup, source, from, spares, is_compacted, Depth::Full).await?;
            while let Some(found) = salvage.next().await? {
                self.append_found(number, source, &salvage, found).await?;
            }
            // The log has more than its archive now. A tiered topic must not delete these records for being in the
            // bucket.
            if let Some((_, archive)) = self.written.archives.get_mut(number)
                && salvage.exceeds_archive
                && !archive.has_history
            {
                let Archive { version, start, .. } = *archive;
                *archive = Archive { version: version + 1, start, end: start, ..Archive::EMPTY };
            }
            self.written.faults.extend(salvage.faults);
        }
        Ok(())
    }

    async fn append_found(
        &mut self,
        number: usize,
        source: &Source,
        salvage: &Salvage<'_>,
        found: Found,
    ) -> Result<(), RestoreError> {
        let change: Box<dyn FnOnce(&mut Log) -> Result<(), StorageError> + Send> = match found {
            Found::Batches(batches) => {
                self.written.bytes += batches.iter().map(|batch| batch.bytes().len() as u64).sum::<u64>();
                Box::new(move |log| holes::append_salvaged(log, batches))
            }
            Found::Lost(offsets) => {
                let log = self.open.get(number).ok_or(RestoreError::Interrupted)?;
                let now = self.target.clock.now();
                let markers = holes::markers(log, source, salvage, &offsets, now, &mut self.written.faults);
                let upto = offsets.end;
                self.written.lost.push(LostRange::new(source, offsets, false));
                Box::new(move |log| holes::append_hole(log, &markers, upto))
            }
        };
        self.change(Box::new(move |logs| logs.get_mut(number).map_or(Ok(()), change).map_err(|error| (number, error))))
            .await
    }

    /// Names the records that stay in the bucket, but cannot be read there.
    async fn check_histories(&mut self) -> Result<(), RestoreError> {
        let backup = self.backup;
        let histories: Vec<&Source> = self.sources.iter().filter(|source| source.archive.has_history).collect();
        let checks: Vec<_> = histories.iter().map(|source| backup.missing_history(source)).collect();
        let checks = all(checks).await;
        for (source, missing) in histories.into_iter().zip(checks) {
            for (offsets, error) in missing? {
                self.written.lost.push(LostRange::new(source, offsets, true));
                self.written.faults.insert(error.to_string());
            }
        }
        Ok(())
    }

    /// Changes the logs on another thread.
    async fn change(&mut self, change: LogsChange) -> Result<(), RestoreError> {
        let mut open = std::mem::take(&mut self.open);
        let changed = self.target.offload.call(move || change(&mut open).map(|()| open));
        self.open = match changed.await.ok_or(RestoreError::Interrupted)? {
            Ok(open) => open,
            Err((number, error)) => {
                return Err(self.sources.get(number).map_or(RestoreError::Interrupted, |it| fault(it, error)));
            }
        };
        if self.logged.elapsed() >= PROGRESS {
            self.logged = Instant::now();
            tracing::info!(bytes = self.written.bytes, "downloading records");
        }
        Ok(())
    }
}

/// Creates the empty log of a partition.
async fn begin_log(
    source: &Source,
    state: Option<LogState>,
    place: Option<DirIndex>,
    config: LogConfig,
    target: &LogTarget,
) -> Result<Log, RestoreError> {
    let place = place.ok_or_else(|| fault(source, "no data directory can take its log"))?;
    let seams = (Arc::clone(&target.disk), Arc::clone(&target.clock));
    let dirs = Arc::clone(&target.dirs);
    let own = source.clone();
    let created = target.offload.call(move || create(dirs.get(place), seams, &own, config, state.as_ref()));
    Ok(created.await.ok_or(RestoreError::Interrupted)??)
}

/// Joins the downloads that have arrived.
fn together(downloads: BoxStream<'_, Downloaded>) -> BoxStream<'_, Vec<Downloaded>> {
    downloads.ready_chunks(APPENDED_TOGETHER).boxed()
}

/// Creates a log that continues after its archive with this state, or else begins at the start of its archive.
fn create(
    dir: &DataDir,
    (disk, clock): (Arc<dyn Disk>, Arc<dyn Clock>),
    Source { topic, at, archive, .. }: &Source,
    config: LogConfig,
    state: Option<&LogState>,
) -> Result<Log, StorageError> {
    let (path, context) = dir.create_partition(topic, at.partition, at.topic)?;
    let mut log = Log::open(disk, clock, path, config, context)?;
    if let Some(state) = state {
        log.set_history_start(Some(archive.start));
        log.continue_at(archive.end, state)?;
    } else if archive.start > Offset::ZERO {
        log.restart_at(archive.start)?;
    }
    Ok(log)
}

fn append_all(logs: &mut [Log], appends: &BTreeMap<usize, Vec<Batch>>) -> Result<(), (usize, StorageError)> {
    for (number, batches) in appends {
        if let Some(log) = logs.get_mut(*number) {
            log.append_replicated(batches).map_err(|error| (*number, error))?;
        }
    }
    Ok(())
}

/// Closes and syncs the logs, and writes the checkpoints.
fn close(dirs: &DataDirs, logs: Vec<((Source, Option<DirIndex>), Log)>) -> Result<(), RestoreError> {
    let mut by_dir = BTreeMap::<DirIndex, (Vec<ClosedLog>, Vec<(Source, Offset)>)>::new();
    for ((source, place), mut log) in logs {
        source.check_end(log.end_offset())?;
        // The log start offset can be within the first batch.
        log.advance_start(source.archive.start)?;
        let (closed, starts) = by_dir.entry(place.unwrap_or_default()).or_default();
        starts.push((source, log.start_offset()));
        closed.push(log.close_without_sync(true)?);
    }
    for (place, (closed, starts)) in by_dir {
        ClosedLog::sync_all(closed).into_iter().try_for_each(|synced| synced.map(drop))?;
        let writer = dirs.get(place).checkpoint_writer();
        writer.write(Checkpoint::LogStart, || starts.iter().map(|(it, start)| (&it.topic, it.at.partition, *start)))?;
        for checkpoint in [Checkpoint::RecoveryPoint, Checkpoint::HighWatermark] {
            writer.write(checkpoint, || starts.iter().map(|(it, _)| (&it.topic, it.at.partition, it.end)))?;
        }
    }
    Ok(())
}
