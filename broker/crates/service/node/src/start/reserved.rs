//! Reserves the topics to which the files of the node give plugins, and lists those that wait for an apply.

use super::Tasks;
use super::member::Member;
use crate::base::tasks::keep_running;
use millrace_cluster::ClusterHandle;
use millrace_files::reserved::ReservingFiles;
use millrace_model::{Message, Offload, ProblemSubject, message};
use millrace_problems::{Code, Slot};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// The time after which the directories are read again.
const INTERVAL: Duration = Duration::from_secs(1);

/// Reserves the topics before any client or connector is served, and starts the task that follows the files.
pub(super) async fn start(member: &Member<'_>, tasks: &mut Tasks) {
    let Member { options, seams, cluster, .. } = member;
    let applied = options.topics.iter().map(|dir| &dir.value);
    let dirs: Vec<PathBuf> = applied.chain(&options.reserve_topics).cloned().collect();
    if dirs.is_empty() {
        // An earlier start may have had files.
        return reserve(cluster, &ReservingFiles::default()).await;
    }
    let files = read_again(ReservingFiles::new(dirs), &*seams.offload).await;
    reserve(cluster, &files).await;
    let handles = (cluster.clone(), Arc::clone(&seams.offload), files);
    tasks.push(keep_running("reserved topics", handles, follow));
}

async fn follow((cluster, offload, mut files): (ClusterHandle, Arc<dyn Offload>, ReservingFiles)) {
    let mut images = cluster.watch();
    let mut slots = BTreeMap::new();
    let mut due = Instant::now() + INTERVAL;
    loop {
        list_missing(&cluster, &files, &mut slots);
        if matches!(timeout_at(due, images.changed()).await, Ok(Err(_))) {
            return std::future::pending().await;
        }
        if Instant::now() >= due {
            files = read_again(files, &*offload).await;
            reserve(&cluster, &files).await;
            due = Instant::now() + INTERVAL;
        }
    }
}

async fn read_again(files: ReservingFiles, offload: &(dyn Offload + 'static)) -> ReservingFiles {
    let copy = files.clone();
    offload.call(move || copy.read_again()).await.unwrap_or(files)
}

async fn reserve(cluster: &ClusterHandle, files: &ReservingFiles) {
    let names = files.topics().map(|(name, reason, _)| (name.to_owned(), reason)).collect();
    if let Err(error) = cluster.reserve_topics(names).await {
        tracing::warn!(%error, "the other nodes do not know yet which topics the files of this node reserve");
    }
}

/// Leaves a problem in `slots` for each reserved topic that does not exist.
fn list_missing(cluster: &ClusterHandle, files: &ReservingFiles, slots: &mut BTreeMap<String, Slot>) {
    let image = cluster.image();
    let mut listed = std::mem::take(slots);
    for (name, reason, file) in files.topics().filter(|(name, ..)| image.topic(name).is_none()) {
        let new = || cluster.problems().slot(Code::FileNotApplied, ProblemSubject::topic(name));
        let slot = listed.remove(name).unwrap_or_else(new);
        let file = file.display();
        slot.report(
            message!(
                "the topic does not exist, and no client can create it, because {file} {reason}",
                reason = Message::from(reason.description())
            ),
            "create it with `millrace apply` and that file, or remove the file",
        );
        slots.insert(name.to_owned(), slot);
    }
}
