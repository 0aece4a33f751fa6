//! Builds the data directories of one node from a restore point. The node then starts as a new cluster, which others can join.
//!
//! Invariants:
//! - Only directories that are empty, or that an unfinished restore has written, are used.
//! - The file `restoring` is synced before anything else is written, and removed after everything is synced. No node starts on a
//!   directory that has it.
//! - A point that would lose plugins or rights, or tear transactions, is restored only if the operator accepts that.
//! - A take-over changes the owner of the bucket before it reads a record, so the former owner cannot delete what it needs.

use crate::base::{CLUSTER_DIR, PLUGINS_DIR, RESTORE_MARKER, RESTORE_NOTE, Seams};
use futures::future::BoxFuture;
use millrace_backup::{
    Backup, DOWNLOAD_BYTES, FoundHead, Inheritance, LoadedPoint, LogTarget, LostRange, OwnerActivity, PointChoice,
    RestoreError,
};
use millrace_bucket::{Head, NoCounts, OpenError, PointRef, ProbeError, probe};
use millrace_cluster::{ClusterError, Founder, found, new_cluster_id};
use millrace_config::units::date_text;
use millrace_files::NodeOptions;
use millrace_metadata::{
    BrokerRegistration, BucketAccess, ClusterBucket, Command, FollowAction, Image, InternalTopic, QueryChange,
    RestoredCluster,
};
use millrace_model::TopicId;
use millrace_plugins::Components;
use millrace_storage::StorageError;
use millrace_storage::data_dir::{DataDir, DataDirs, Meta, encode_uuid};
use millrace_storage::io::Disk;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;
use uuid::Uuid;

/// What a directory can have although it counts as empty.
const IGNORED: [&str; 4] = [".lock", "lost+found", RESTORE_MARKER, "restoring.tmp"];

/// What a restored cluster does with the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreMode {
    /// It becomes the owner. The former one can write to the bucket no more.
    TakeOver,
    /// It never writes to it.
    Copy,
}

/// The options of a restore.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// What the new cluster does with the bucket.
    pub mode: RestoreMode,
    /// The restore point.
    pub point: PointChoice,
    /// The highest replication factor that topics regain.
    pub most_replicas: usize,
    /// The most bytes that are downloaded of partitions which could also be read from the bucket.
    pub download_bytes: u64,
    /// Whether a point is restored that lacks its metadata, or that can tear transactions.
    pub accepts_data_loss: bool,
}

impl RestoreOptions {
    /// Returns the default options, which choose the newest restore point.
    pub const fn new(mode: RestoreMode) -> Self {
        Self {
            mode,
            point: PointChoice::Newest,
            most_replicas: usize::MAX,
            download_bytes: DOWNLOAD_BYTES,
            accepts_data_loss: false,
        }
    }
}

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct Restored {
    /// The restore point.
    pub point: PointRef,
    /// The first metadata of the new cluster.
    pub image: Image,
    /// The size of the records that were downloaded.
    pub downloaded_bytes: u64,
    /// The records of which the bucket has no intact copy.
    pub lost: Vec<LostRange>,
    /// The objects that are missing or damaged, and what follows from that besides lost records.
    pub faults: Vec<String>,
    /// What the cluster has kept of the retention in the old node files.
    pub retention_notes: Vec<String>,
    /// The plugins and queries that a copy has paused.
    pub paused_plugins: Vec<PausedPlugin>,
    /// What a take-over has seen of the former owner.
    pub former_owner: Option<OwnerActivity>,
}

/// A plugin or a query that a copy has paused, because it can reach other systems.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PausedPlugin {
    /// The topic of the plugin, or the one that the query defines.
    pub topic: String,
    /// The name of the plugin, or `None` for a query.
    pub plugin: Option<String>,
}

/// Why a node was not restored.
#[derive(Debug, Error)]
pub enum RestoreFailure {
    /// The node has no bucket.
    #[error("the node file has no table [bucket]")]
    NoBucket,
    /// The node cannot be a cluster by itself.
    #[error("the first node of a restored cluster needs the roles broker and controller")]
    Roles,
    /// A data directory has files.
    #[error("{} is not empty: it has {entry}; a restore needs empty data directories", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
        /// One of its entries.
        entry: String,
    },
    /// A data directory cannot be opened or written. The log has the reason.
    #[error("{} cannot be used; repair it, or remove it from the data directories", .0.display())]
    Offline(PathBuf),
    /// Topics would lack their plugins, and revoked rights would be valid.
    #[error(
        "the metadata of restore point {point} is damaged, so the cluster could lack plugins that hide data, and ACLs. \
         This is what the restore would do: {}",
        detours.join("; ")
    )]
    LacksMetadata {
        /// The number of the point.
        point: u64,
        /// The damaged objects, and what would replace them.
        detours: Vec<String>,
    },
    /// Some partitions have an older state than the others.
    #[error(
        "restore point {point} has an older state of {first} than of other partitions, so it can tear transactions \
         and make plugins repeat results"
    )]
    TearsTransactions {
        /// The number of the point.
        point: u64,
        /// The name of one of these partitions.
        first: String,
        /// The last point in which they have all taken part.
        whole_point: Option<u64>,
    },
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The store lacks a feature, or the node lacks a right.
    #[error(transparent)]
    Probe(#[from] ProbeError),
    /// The restore point cannot be read.
    #[error(transparent)]
    Point(#[from] RestoreError),
    /// A file cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The metadata cannot be written.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// Opens the restore points in the bucket of a node, if it has one. Sends no request.
///
/// # Errors
/// Fails if the key, the credentials or the certificates cannot be used.
pub fn open_backup(options: &NodeOptions, seams: &Seams) -> Result<Option<Backup>, OpenError> {
    let Some(table) = &options.bucket else { return Ok(None) };
    let (bucket, seal) = super::own::open(table, seams, Arc::new(NoCounts))?;
    Ok(Some(Backup::new(bucket, seal)))
}

/// Restores a cluster into the data directories of a node that does not run. After a failure it can be called again, also with
/// other options. Damaged records are no failure: the result names their objects, and the offsets that are lost.
///
/// # Errors
/// Fails if a directory is not empty, if no restore point can be read, or if the store or a disk fails. The bucket may
/// have been taken over then.
pub fn restore<'a>(
    options: &'a NodeOptions,
    seams: &'a Seams,
    how: RestoreOptions,
) -> BoxFuture<'a, Result<Restored, RestoreFailure>> {
    Box::pin(async move {
        let backup = open_backup(options, seams)?.ok_or(RestoreFailure::NoBucket)?;
        if !options.roles().broker || !options.roles().controller {
            return Err(RestoreFailure::Roles);
        }
        check_empty(options, &*seams.disk)?;
        // A mistake in the options must neither fence a running cluster nor leave a file.
        let FoundHead { head, fault, .. } = backup.find_head().await?;
        let loaded = backup.load_intact(&head, how.point).await?;
        check_point(&loaded, how)?;
        let mut former_owner = None;
        if how.mode == RestoreMode::TakeOver {
            probe(backup.bucket(), &*seams.random).await?;
            let interval = options.bucket.as_ref().map(|table| table.interval).unwrap_or_default();
            former_owner = backup.owner_activity(&head, interval, seams.clock.now()).await?;
        }
        let (cluster_id, directory) = (new_cluster_id(&*seams.random), seams.random.uuid());
        let dirs = Arc::new(begin(options, seams, &cluster_id, directory)?);
        let (access, (incarnation, loaded)) = match how.mode {
            RestoreMode::Copy => (BucketAccess::Copy, (head.incarnation + 1, loaded)),
            RestoreMode::TakeOver => {
                (BucketAccess::Owner, backup.take_over(how.point, &cluster_id, &*seams.random).await?)
            }
        };
        // A take-over loads the point again, and the former owner may have made a newer one.
        check_point(&loaded, how)?;
        tracing::info!(point = loaded.reference.number, partitions = loaded.image.partition_count(), "restoring");
        for stale in &loaded.point.stale {
            tracing::warn!(
                partition = stale.name,
                last_point = stale.last_point,
                "a partition has an older state than the others"
            );
        }
        let mut faults: Vec<String> = fault.into_iter().chain(loaded.detours.clone()).collect();
        faults.extend(write_components(&backup, &head, &loaded, options, seams).await?);
        let keys_with =
            |image: &Image| options.keys.with_dynamic(image.cluster_config(), image.broker_config(options.node_id));
        let Inheritance { configs, offsets_minutes, notes } =
            Inheritance::new(&loaded.image, &keys_with(&loaded.image));
        let target = LogTarget {
            dirs: Arc::clone(&dirs),
            disk: Arc::clone(&seams.disk),
            clock: Arc::clone(&seams.clock),
            offload: Arc::clone(&seams.offload),
            keys: keys_with(&loaded.image.clone().inheriting(&configs, offsets_minutes)),
            download_bytes: how.download_bytes,
        };
        let logs = backup.write_logs(&loaded, &target).await?;
        let image = loaded.image.restored(RestoredCluster {
            cluster_id,
            broker: registration(options, directory),
            bucket: ClusterBucket { url: backup.bucket().url().to_owned(), incarnation, access },
            index: loaded.point.index,
            archives: logs.archives,
            most_replicas: how.most_replicas,
        });
        let mut image = image.inheriting(&configs, offsets_minutes);
        let paused_plugins = if how.mode == RestoreMode::Copy { pause_outside_calls(&mut image) } else { Vec::new() };
        write_note(options, seams, backup.bucket().url(), &loaded.reference, how.mode)?;
        finish(options, seams, &dirs, directory, image.clone())?;
        faults.extend(logs.faults);
        Ok(Restored {
            point: loaded.reference,
            image,
            downloaded_bytes: logs.bytes,
            lost: logs.lost,
            faults,
            retention_notes: notes,
            paused_plugins,
            former_owner,
        })
    })
}

/// Refuses a point that would give a cluster which is wrong without showing it, unless the operator accepts that.
fn check_point(loaded: &LoadedPoint, how: RestoreOptions) -> Result<(), RestoreFailure> {
    if how.accepts_data_loss {
        return Ok(());
    }
    let point = loaded.reference.number;
    if loaded.lacks_metadata {
        return Err(RestoreFailure::LacksMetadata { point, detours: loaded.detours.clone() });
    }
    let has_transactions =
        loaded.image.topics().any(|topic| InternalTopic::of(&topic.name) == Some(InternalTopic::Transactions));
    let stale = &loaded.point.stale;
    match stale.first() {
        Some(first) if has_transactions => Err(RestoreFailure::TearsTransactions {
            point,
            first: first.name.clone(),
            whole_point: stale.iter().filter_map(|partition| partition.last_point).min(),
        }),
        _ => Ok(()),
    }
}

/// Pauses the plugins and queries that may use the network. In a copy, they would repeat the calls of the original.
fn pause_outside_calls(image: &mut Image) -> Vec<PausedPlugin> {
    let mut paused = BTreeSet::new();
    for topic in image.topics() {
        for (attachment, follow) in topic.followers() {
            if attachment.grants.network.is_empty() || topic.control(&follow.name).paused {
                continue;
            }
            paused.insert(match attachment.query_mark() {
                Some(mark) => PausedPlugin { topic: mark.topic.clone(), plugin: None },
                None => PausedPlugin { topic: topic.name.clone(), plugin: Some(follow.name.clone()) },
            });
        }
    }
    for PausedPlugin { topic, plugin } in &paused {
        let Some(topic) = image.topic(topic).map(|topic| topic.id) else { continue };
        let command = match plugin {
            Some(name) => Command::ControlFollower { topic, name: name.clone(), action: FollowAction::Pause },
            None => Command::Query { topic, change: QueryChange::Control(FollowAction::Pause) },
        };
        // Only a query that has stopped refuses this, and it calls nothing.
        *image = image.apply(image.index(), &command).0;
    }
    paused.into_iter().collect()
}

fn paths(options: &NodeOptions) -> impl Iterator<Item = &PathBuf> {
    std::iter::once(&options.data_dir).chain(&options.further_data_dirs)
}

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StorageError + use<> {
    let path = path.to_owned();
    move |source| StorageError::Io { operation, path, source }
}

/// Returns the entries of a directory that count as its content.
fn entries(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, StorageError> {
    match disk.list(dir) {
        Ok(names) => Ok(names.into_iter().filter(|name| !IGNORED.contains(&name.as_str())).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(failed("list", dir)(error)),
    }
}

fn check_empty(options: &NodeOptions, disk: &dyn Disk) -> Result<(), RestoreFailure> {
    let marker = disk.read(&options.data_dir.join(RESTORE_MARKER), 1 << 20).unwrap_or_default();
    let marker = String::from_utf8_lossy(&marker);
    // The first directory may be named in another way this time.
    let is_unfinished =
        |path: &PathBuf| marker.lines().any(|line| *path == options.data_dir || Path::new(line) == path);
    for path in paths(options).filter(|path| !is_unfinished(path)) {
        if let Some(entry) = entries(disk, path)?.into_iter().next() {
            return Err(RestoreFailure::NotEmpty { path: path.clone(), entry });
        }
    }
    Ok(())
}

/// Marks the restore as unfinished, removes what an earlier one has left, and opens the directories.
fn begin(options: &NodeOptions, seams: &Seams, cluster_id: &str, directory: Uuid) -> Result<DataDirs, RestoreFailure> {
    let (disk, marker) = (&*seams.disk, options.data_dir.join(RESTORE_MARKER));
    let mut locks = Vec::new();
    for path in paths(options) {
        disk.create_dir_all(path).map_err(failed("create", path))?;
        locks.push(DataDir::lock(disk, path)?);
    }
    // A node may have used the directories since they were checked.
    check_empty(options, disk)?;
    let lines: String = paths(options).map(|path| path.display().to_string() + "\n").collect();
    disk.replace_synced(&marker, lines.as_bytes()).map_err(failed("write", &marker))?;
    for dir in paths(options) {
        for path in entries(disk, dir)?.into_iter().map(|name| dir.join(name)) {
            let is_dir = disk.stat(&path).is_ok_and(|stat| stat.is_dir);
            let removed = if is_dir { disk.remove_dir_all(&path) } else { disk.remove_file(&path) };
            removed.map_err(failed("remove", &path))?;
        }
    }
    drop(locks);
    let mut dirs = DataDirs::open(Arc::clone(&seams.disk), options.data_dir.clone(), &options.further_data_dirs)?;
    dirs.prepare(&|dir| {
        let id = if dir.path() == options.data_dir { directory } else { seams.random.uuid() };
        let (cluster_id, directory_id) = (Some(cluster_id.to_owned()), Some(encode_uuid(TopicId::new(id))));
        dir.set_meta(Meta { cluster_id, node_id: Some(options.node_id.get()), directory_id })
    })?;
    match dirs.offline().first() {
        Some(path) => Err(RestoreFailure::Offline(path.clone())),
        None => Ok(dirs),
    }
}

/// Writes the components of which the bucket has an intact copy. Returns a text about each of the others.
async fn write_components(
    backup: &Backup,
    head: &Head,
    loaded: &LoadedPoint,
    options: &NodeOptions,
    seams: &Seams,
) -> Result<Vec<String>, RestoreFailure> {
    let dir = options.data_dir.join(PLUGINS_DIR);
    seams.disk.create_dir_all(&dir).map_err(failed("create", &dir))?;
    let mut faults = Vec::new();
    for (hash, key) in &loaded.point.plugins {
        // Other points can have the same component in another object. Its key ends with the hash, too.
        let suffix = key.rsplit('-').next().unwrap_or(key);
        let copies: Vec<&String> = head.plugins.keys().filter(|it| *it != key && it.ends_with(suffix)).collect();
        let mut component = backup.component(*hash, key).await;
        for copy in copies {
            if component.as_ref().is_err_and(|error| !error.is_outage()) {
                component = backup.component(*hash, copy).await;
            }
        }
        match component {
            Ok(component) => {
                let path = Components::file(&dir, *hash);
                seams.disk.replace_synced(&path, &component).map_err(failed("write", &path))?;
            }
            Err(error) if error.is_outage() => return Err(RestoreError::from(error).into()),
            Err(error) => {
                let plugins = loaded.image.plugins().filter(|plugin| plugin.hash == *hash);
                faults.extend(
                    plugins.map(|it| format!("{error}; the plugin {} cannot run until it is uploaded again", it.name)),
                );
            }
        }
    }
    Ok(faults)
}

/// Returns the registration that ties the node id to the data directory. The node replaces it when it starts.
fn registration(options: &NodeOptions, incarnation: Uuid) -> BrokerRegistration {
    let address = options.ports.clients.first().map(|listener| &listener.advertised);
    BrokerRegistration {
        id: options.node_id,
        host: address.map(|it| it.host.clone()).unwrap_or_default(),
        port: address.map_or(0, |it| it.port),
        listeners: BTreeMap::new(),
        rack: None,
        incarnation,
        node_address: None,
        lost_unsynced: false,
    }
}

/// Describes the restore for the audit log, which returns to the point with all other topics.
fn write_note(
    options: &NodeOptions,
    seams: &Seams,
    url: &str,
    point: &PointRef,
    mode: RestoreMode,
) -> Result<(), StorageError> {
    let kind = if mode == RestoreMode::Copy { "a copy" } else { "its owner" };
    let time = date_text(point.time.get());
    let text = format!("the cluster from {url} at point {} of {time}, as {kind}", point.number);
    let path = options.data_dir.join(RESTORE_NOTE);
    seams.disk.replace_synced(&path, text.as_bytes()).map_err(failed("write", &path))
}

/// Writes the metadata, and leaves the directories as a clean shutdown does.
fn finish(
    options: &NodeOptions,
    seams: &Seams,
    dirs: &DataDirs,
    directory: Uuid,
    image: Image,
) -> Result<(), RestoreFailure> {
    let for_others = options.cluster.as_ref().map(|table| (table.advertised.to_string(), table.max_metadata_version));
    let founder = Founder { node: options.node_id, directory, for_others };
    found(&seams.disk, &options.data_dir.join(CLUSTER_DIR), &founder, image)?;
    for (_, dir) in dirs.iter() {
        dir.mark_recovered().and_then(|()| dir.mark_clean())?;
        // The directory itself may be new.
        if let Some(parent) = dir.path().parent().filter(|parent| !parent.as_os_str().is_empty()) {
            drop(seams.disk.sync_dir(parent));
        }
    }
    let marker = options.data_dir.join(RESTORE_MARKER);
    let removed = seams.disk.remove_file(&marker).and_then(|()| seams.disk.sync_dir(&options.data_dir));
    Ok(removed.map_err(failed("remove", &marker))?)
}
