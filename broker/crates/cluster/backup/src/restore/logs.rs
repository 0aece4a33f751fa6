//! Writes the logs of all partitions of a restore point into the data directories of a stopped node.
//!
//! The logs end at the high watermarks of the point, and are closed as by a clean shutdown. The node's start then ends the open
//! transactions, and loads groups, queues and the states of plugins, as after any crash.

use super::pieces::{Downloaded, Piece};
use super::source::{choose_history, limit_parts, must_be_local, settings};
use super::tails::Tails;
use super::{AT_ONCE, Backup, LoadedPoint, RestoreError, Source, fault, in_order};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use millrace_bucket::{BucketError, Part};
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::Archive;
use millrace_model::{Batch, Clock, Offload, Offset, TopicPartition};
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
}

/// The open logs, in the order of their sources.
struct Logs<'a> {
    sources: &'a [Source],
    offload: &'a dyn Offload,
    open: Vec<Log>,
    bytes: u64,
    logged: Instant,
}

impl Backup {
    /// Downloads the records that the node needs in order to serve, and syncs its logs and checkpoints.
    ///
    /// # Errors
    /// Fails if an object or a record is missing or damaged, or if the store or a disk fails.
    pub fn write_logs<'a>(
        &'a self,
        loaded: &'a LoadedPoint,
        target: &'a LogTarget,
    ) -> BoxFuture<'a, Result<WrittenLogs, RestoreError>> {
        Box::pin(async move {
            let (mut configs, mut local) = (BTreeMap::new(), BTreeSet::new());
            for topic in loaded.image.topics() {
                let settings = settings(topic, &target.keys)?;
                local.extend(must_be_local(&topic.name, &settings).then_some(topic.id));
                configs.insert(topic.id, LogConfig { preallocate: false, ..log_config(&settings) });
            }
            let mut sources = Source::of_point(&loaded.point);
            choose_history(&mut sources, |source| local.contains(&source.at.topic), target.download_bytes);
            let listings = Vec::from_iter(sources.iter().map(|source| self.needed_parts(source)));
            let parts: Vec<Vec<Part>> = in_order(listings, AT_ONCE).try_collect().await?;
            limit_parts(
                &mut sources,
                parts.iter().map(Vec::len),
                |it| local.contains(&it.at.topic),
                target.download_bytes,
            );
            let replicas = Vec::from_iter(sources.iter().map(|source| (Arc::clone(&source.topic), source.at)));
            let places = target.dirs.place(&replicas, |_| false);
            let beginnings = Vec::from_iter(sources.iter().zip(&places).zip(parts).map(|((source, place), parts)| {
                self.begin_log(
                    (source, parts),
                    *place,
                    configs.get(&source.at.topic).cloned().unwrap_or_default(),
                    target,
                )
            }));
            let begun: Vec<(Log, Vec<Part>)> = in_order(beginnings, AT_ONCE).try_collect().await?;
            let (open, parts): (Vec<Log>, Vec<Vec<Part>>) = begun.into_iter().unzip();
            let mut logs =
                Logs { sources: &sources, offload: &*target.offload, open, bytes: 0, logged: Instant::now() };
            let mut all_parts = Vec::new();
            for (numbered, parts) in sources.iter().enumerate().zip(parts) {
                all_parts.extend(parts.into_iter().map(|part| (numbered, part)));
            }
            for some in all_parts.chunks(AT_ONCE) {
                let lists = Vec::from_iter(some.iter().map(|(numbered, part)| self.pieces(*numbered, part)));
                let pieces: Vec<Piece> = in_order(lists, AT_ONCE).try_concat().await?;
                logs.append(self, pieces).await?;
            }
            let mut tails = Tails::new(&loaded.point, &sources);
            while let Some(pieces) = tails.next(self).await? {
                logs.append(self, pieces).await?;
            }
            tails.check()?;
            let Logs { open, bytes, .. } = logs;
            let archives = Vec::from_iter(sources.iter().map(|source| (source.at, source.archive)));
            let (dirs, all) = (Arc::clone(&target.dirs), Vec::from_iter(sources.iter().cloned().zip(places).zip(open)));
            target.offload.call(move || close(&dirs, all)).await.ok_or(RestoreError::Interrupted)??;
            Ok(WrittenLogs { archives, bytes })
        })
    }

    /// Creates the empty log of a partition. Returns it with the parts that it still needs.
    async fn begin_log(
        &self,
        (source, mut parts): (&Source, Vec<Part>),
        place: Option<DirIndex>,
        config: LogConfig,
        target: &LogTarget,
    ) -> Result<(Log, Vec<Part>), RestoreError> {
        let place = place.ok_or_else(|| fault(source, "no data directory can take its log"))?;
        let mut state = None;
        if let Some(last) = parts.last().copied().filter(|_| source.archive.has_history) {
            state = Some(self.state(source, &last).await?);
            parts.clear();
        }
        let (disk, clock, dirs) = (Arc::clone(&target.disk), Arc::clone(&target.clock), Arc::clone(&target.dirs));
        let own = source.clone();
        let created = target.offload.call(move || create(dirs.get(place), (disk, clock), &own, config, state.as_ref()));
        Ok((created.await.ok_or(RestoreError::Interrupted)??, parts))
    }

    async fn pieces(&self, numbered: (usize, &Source), part: &Part) -> Result<Vec<Piece>, BucketError> {
        Ok(Piece::of_part(numbered, part, &self.index(numbered.1, part).await?))
    }
}

impl Logs<'_> {
    async fn append(&mut self, backup: &Backup, pieces: Vec<Piece>) -> Result<(), RestoreError> {
        let mut downloads = together(backup.download(pieces));
        while let Some(downloaded) = downloads.next().await {
            let mut appends = BTreeMap::<usize, Vec<Batch>>::new();
            for (piece, batches) in downloaded.into_iter().flatten() {
                self.bytes += piece.chunk.span.len;
                appends.entry(piece.source).or_default().extend(batches?);
            }
            let mut open = std::mem::take(&mut self.open);
            let appended = self.offload.call(move || append_all(&mut open, &appends).map(|()| open));
            self.open = match appended.await.ok_or(RestoreError::Interrupted)? {
                Ok(open) => open,
                Err((number, error)) => {
                    return Err(self.sources.get(number).map_or(RestoreError::Interrupted, |it| fault(it, error)));
                }
            };
            if self.logged.elapsed() >= PROGRESS {
                self.logged = Instant::now();
                tracing::info!(bytes = self.bytes, "downloading records");
            }
        }
        Ok(())
    }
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
