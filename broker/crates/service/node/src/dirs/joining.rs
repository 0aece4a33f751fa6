//! Opens, forms or joins the cluster of a data directory, and updates `meta.properties`.

use super::adopt::{self, Adoption};
use super::{new_disk, shared_configs};
use crate::base::{CLUSTER_DIR, Seams, StartError};
use futures::future::BoxFuture;
use millrace_cluster::{
    ACCEPT_LOSS, Cluster, ClusterError, ClusterHandle, ClusterOptions, NodeRequests, OtherNodes, UnwitnessedJournal,
    unwitnessed_journal,
};
use millrace_config::HostPort;
use millrace_files::{ClusterTable, NodeOptions};
use millrace_metadata::schemas::{SchemaChange, Schemas};
use millrace_metadata::{Address, BrokerRegistration, Command, MetadataVersion};
use millrace_model::{IntoOrdered as _, Random, Timestamp, TopicId};
use millrace_peer::{Introduction, Peers};
use millrace_storage::StorageError;
use millrace_storage::data_dir::{DataDir, DataDirs, Meta, decode_uuid, encode_uuid};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// The number of producer ids that lost metadata is assumed to have allocated at most.
const LOST_PRODUCER_IDS: u32 = 1 << 30;
/// On average, lost metadata is assumed to have assigned at most one schema id in this time.
const MS_PER_SCHEMA_ID: i64 = 10_000;

/// Opens the cluster of the data directory, forms a new one, or joins that of the other nodes. `advertised` has the
/// addresses of the listeners for clients.
pub fn join<'a>(
    dirs: &'a mut DataDirs,
    options: &'a NodeOptions,
    seams: &'a Seams,
    advertised: Vec<HostPort>,
    requests: NodeRequests,
) -> BoxFuture<'a, Result<ClusterHandle, StartError>> {
    Box::pin(join_and_adopt(dirs, options, seams, advertised, requests))
}

async fn join_and_adopt(
    dirs: &mut DataDirs,
    options: &NodeOptions,
    seams: &Seams,
    advertised: Vec<HostPort>,
    requests: NodeRequests,
) -> Result<ClusterHandle, StartError> {
    let known = dirs.iter().find_map(|(_, dir)| dir.meta()?.cluster_id.clone());
    check_further(dirs, options, seams, known.as_ref())?;
    crate::dirs::admission::check_markers(options, &*seams.disk)?;
    let lost_unsynced = dirs.iter().any(|(_, dir)| lost_unsynced(dir));
    let dir = dirs.first_mut();
    let incarnation = incarnation(dir, options, &*seams.random)?;
    let cluster_dir = dir.path().join(CLUSTER_DIR);
    let is_new = seams.disk.stat(&cluster_dir).is_err();
    if !is_new && dir.meta().and_then(|meta| meta.directory_id.as_deref()).and_then(decode_uuid).is_none() {
        return Err(StartError::NoIdentity { path: dir.path().to_owned() });
    }
    // In a cluster of several nodes, the node that forms the cluster chooses the id.
    let chooses_id = is_new && options.cluster.is_none();
    let cluster_id = known.or_else(|| chooses_id.then(|| millrace_cluster::new_cluster_id(&*seams.random)));
    let meta = |cluster_id| Meta {
        cluster_id,
        node_id: Some(options.node_id.get()),
        directory_id: Some(encode_uuid(TopicId::new(incarnation))),
    };
    let was_member = dir.meta().is_some() && !dir.is_foreign();
    // The directory's id is stored before the cluster is formed, because it is part of the registration and must not change if this start
    // is interrupted.
    if is_new {
        keep_meta(dir, meta(cluster_id.clone()))?;
    }
    let table = options.cluster.as_ref();
    let names = options.ports.clients.iter().map(|listener| listener.port.name.clone());
    let mut listeners =
        names.zip(advertised.iter().map(|it| Address { host: it.host.clone(), port: it.port })).into_map();
    if listeners.keys().eq(["PLAINTEXT"]) {
        listeners.clear();
    }
    let registration = |first: HostPort| BrokerRegistration {
        id: options.node_id,
        host: first.host,
        port: first.port,
        listeners,
        rack: table.and_then(|table| table.rack.clone()),
        incarnation,
        node_address: table.map(|table| table.advertised.to_string()),
        lost_unsynced,
    };
    let others = |table: &ClusterTable| OtherNodes {
        address: table.advertised.to_string(),
        seeds: table.seeds.iter().map(ToString::to_string).collect(),
        directory: incarnation,
        was_member,
        forms: table.roles.controller,
        peers: Peers::new(Arc::clone(&seams.dial), Introduction { node: options.node_id, cluster: None }),
        requests,
        session_timeout: options.settings.broker_session_timeout,
        quorum: options.settings.quorum,
        balance_interval: options.settings.leader_balance_interval,
        only_controller: !options.roles().broker,
        max_version: table.max_metadata_version,
        clock: Arc::clone(&seams.clock),
        progress: seams.progress.clone(),
        security: crate::dirs::admission::of_node(options),
    };
    let marker = cluster_dir.join(ACCEPT_LOSS);
    let mut accepts_loss = seams.disk.stat(&marker).is_ok();
    // A node serves only after its journal is synced, so its directory can stand in for a missing witness.
    let has_served_alone = table.is_none() && !is_new && !dir.is_foreign();
    let unwitnessed = has_served_alone.then(|| unwitnessed_journal(&seams.disk, &cluster_dir)).flatten();
    let mut loss = match unwitnessed {
        Some(journal) => check_journal(dir, &cluster_dir, journal, accepts_loss)?,
        None => None,
    };
    let cluster_options = ClusterOptions {
        accepts_loss,
        cluster_id,
        broker: advertised.into_iter().next().map(registration),
        others: table.map(others),
        ..ClusterOptions::new(options.node_id, cluster_dir)
    };
    let cluster_seams = millrace_cluster::Seams {
        disk: Arc::clone(&seams.disk),
        offload: Arc::clone(&seams.offload),
        random: Arc::clone(&seams.random),
    };
    let cluster = Cluster::start(cluster_options, cluster_seams).await?;
    keep_meta(dir, meta(Some(cluster.cluster_id())))?;
    crate::dirs::admission::check_restored(options, &*seams.disk, &cluster.image())?;
    crate::dirs::admission::update_markers(options, &*seams.disk)?;
    dirs.prepare(&|dir| {
        let known = dir.meta().and_then(|meta| meta.directory_id.as_deref()).and_then(decode_uuid);
        let directory_id = Some(encode_uuid(known.unwrap_or_else(|| TopicId::new(seams.random.uuid()))));
        keep_meta(dir, Meta { directory_id, ..meta(Some(cluster.cluster_id())) })
    })?;
    shared_configs::share(&cluster, &options.keys).await?;
    if unwitnessed.is_some()
        && loss.is_none()
        && let Some(log) = adopt::unknown_log(dirs, &cluster.image())
    {
        // The journal has a witness by now. With the file, the next start adopts the logs if this one is interrupted.
        let created = seams.disk.replace_synced(&marker, b"");
        created.map_err(|source| ClusterError::Io { operation: "create", path: marker.clone(), source })?;
        accepts_loss = true;
        loss = Some(format!("the journal has lost entries, because it does not know the log {}", log.display()));
    }
    if let Some(cause) = loss {
        cluster.report_lost_metadata(cause);
    }
    // This comes before the adoption, which ends the time in which the directory counts as new.
    new_disk::hold_lost_partitions(dirs, &cluster, incarnation)?;
    if accepts_loss {
        // The first batches of a producer with a used id would be dropped as retries.
        cluster.propose_at_start(Command::AllocateProducerIds { count: LOST_PRODUCER_IDS }).await?;
    }
    // This comes before the adoption, so that a start which is interrupted leaves it to the next one.
    let is_unadopted =
        || !cluster.image().has_adopted(incarnation) && adopt::unknown_log(dirs, &cluster.image()).is_some();
    if accepts_loss || was_member && table.is_none() && (is_new || is_unadopted()) {
        skip_schema_ids(&cluster, seams.clock.now()).await?;
    }
    let adoption = Adoption {
        dirs,
        disk: &*seams.disk,
        cluster: &cluster,
        node: options.node_id,
        // The lost entries may have created topics. Under another id, the directory is adopted once more.
        directory: if accepts_loss { seams.random.uuid() } else { incarnation },
        keys: &options.keys,
        random: &*seams.random,
        builtins: seams.builtins,
    };
    adoption.run().await?;
    if accepts_loss {
        // The file must not accept the next loss, too.
        let removed = seams.disk.remove_file(&marker);
        let removed = removed.and_then(|()| marker.parent().map_or(Ok(()), |dir| seams.disk.sync_dir(dir)));
        removed.map_err(|source| ClusterError::Io { operation: "remove", path: marker, source })?;
    }
    if is_new && was_member && table.is_none() && cluster.image().topic_count() > 0 {
        cluster.report_lost_metadata(format!("the directory {CLUSTER_DIR}/ with all metadata of the node was missing"));
    }
    Ok(cluster)
}

/// Lets new schemas get other ids than lost ones had. Otherwise the records of these would be read with a wrong schema.
async fn skip_schema_ids(cluster: &ClusterHandle, now: Timestamp) -> Result<(), StartError> {
    let image = cluster.image();
    // The lost metadata may itself have skipped ids, and only the clock knows that it was earlier.
    let least = i32::try_from(now.get() / MS_PER_SCHEMA_ID).unwrap_or(0);
    if image.version() >= MetadataVersion::V14 {
        let change = SchemaChange::SkipIds { count: Schemas::SKIPPED_IDS, least };
        cluster.propose_at_start(Command::Schemas(change)).await?;
        return Ok(());
    }
    for context in image.schemas().used_contexts() {
        let last_id = image.schemas().last_id(context).saturating_add(Schemas::SKIPPED_IDS).max(least);
        let change = SchemaChange::ReserveIds { context: context.to_owned(), last_id };
        cluster.propose_at_start(Command::Schemas(change)).await?;
    }
    Ok(())
}

/// Fails if the journal of a single node has lost entries, unless that is accepted. Returns the cause of an accepted loss.
fn check_journal(
    dir: &DataDir,
    cluster_dir: &Path,
    journal: UnwitnessedJournal,
    accepts_loss: bool,
) -> Result<Option<String>, StartError> {
    let (offset, finding) = match journal {
        UnwitnessedJournal::Empty => (0, "the file is missing or has no records although the node has served"),
        UnwitnessedJournal::Torn { offset } if dir.was_clean() => {
            (offset, "the last record is incomplete although the node was shut down cleanly")
        }
        UnwitnessedJournal::Torn { .. } | UnwitnessedJournal::Whole => return Ok(None),
    };
    let reason = format!("{finding}, so entries of the metadata are lost");
    let damage = ClusterError::Corrupt { path: cluster_dir.join("journal"), offset, reason };
    if accepts_loss {
        return Ok(Some(damage.to_string()));
    }
    // No log was opened. Without the marker, the next start would take the damage for the result of a crash.
    if dir.was_clean() {
        dir.mark_clean()?;
    }
    Err(damage.into())
}

/// Checks that the further data directories belong to the first one.
fn check_further(
    dirs: &DataDirs,
    options: &NodeOptions,
    seams: &Seams,
    cluster: Option<&String>,
) -> Result<(), StartError> {
    for (index, dir) in dirs.iter().skip(1) {
        let Some(meta) = dir.meta() else { continue };
        let reason = if meta.cluster_id.as_ref().is_some_and(|id| Some(id) != cluster) {
            "belongs to another cluster; empty it, or remove it from the list"
        } else if meta.node_id.is_some_and(|id| id != options.node_id.get()) {
            "belongs to another node; empty it, or remove it from the list"
        } else if !dir.id().is_empty() && dirs.iter().any(|(at, other)| at < index && other.id() == dir.id()) {
            "is a copy of another data directory; remove one of them from the list"
        } else if seams.disk.stat(&dir.path().join(CLUSTER_DIR)).is_ok() {
            "has the metadata of the cluster; put it first in the list"
        } else if options.cluster.is_none() && dirs.first().meta().is_none() && !dir.is_foreign() {
            "has logs, but the first data directory is empty; mount its disk, or put this one first if that disk is lost"
        } else {
            continue;
        };
        return Err(StartError::Directory { path: dir.path().to_owned(), reason });
    }
    Ok(())
}

/// Returns true if the machine lost power while a process used the directory: records that were not synced may be missing.
fn lost_unsynced(dir: &DataDir) -> bool {
    !dir.is_foreign() && !dir.was_clean() && !dir.same_boot()
}

fn keep_meta(dir: &mut DataDir, meta: Meta) -> Result<(), StorageError> {
    if dir.meta() == Some(&meta) { Ok(()) } else { dir.set_meta(meta) }
}

/// Returns the id of the data directory. It distinguishes this broker from another one with the same node id.
fn incarnation(dir: &DataDir, options: &NodeOptions, random: &dyn Random) -> Result<Uuid, StartError> {
    let Some(meta) = dir.meta() else { return Ok(random.uuid()) };
    match meta.node_id {
        // A node that no cluster has accepted can try again with another id.
        Some(found) if found != options.node_id.get() && meta.cluster_id.is_some() => {
            Err(StartError::OtherNode { path: dir.path().to_owned(), found, asked: options.node_id.get() })
        }
        _ => Ok(meta.directory_id.as_deref().and_then(decode_uuid).map_or_else(|| random.uuid(), TopicId::get)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_files::Overrides;

    #[tokio::test]
    async fn a_directory_keeps_its_node_id_from_its_first_cluster_on() {
        let dir = tempfile::tempdir().unwrap();
        let seams = Seams::of_this_machine(Some(1), &[]);
        let mut data_dir = DataDir::open(Arc::clone(&seams.disk), dir.path().join("data")).unwrap();
        let options = Overrides { node_id: Some(5), ..Overrides::default() };
        let options = NodeOptions::from_text(None, &options).unwrap();
        let mut start = |cluster_id| {
            data_dir.set_meta(Meta { cluster_id, node_id: Some(3), directory_id: None }).unwrap();
            incarnation(&data_dir, &options, &*seams.random)
        };
        assert!(start(None).is_ok());
        assert!(matches!(start(Some("a".to_owned())), Err(StartError::OtherNode { found: 3, asked: 5, .. })));
    }
}
