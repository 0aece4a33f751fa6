//! Watches for disks that block, so that the node does not keep leaderships for which it takes no writes.
//!
//! The heartbeats of such a node continue, so it has to ask the controller to fence it. The watchdog has a thread of its
//! own, because a blocked write stops a worker of the runtime if the system refuses the thread that would take over.

use super::disks;
use millrace_cluster::ClusterHandle;
use millrace_model::ProblemSubject;
use millrace_partition::{Partitions, StallDetector, StalledOperation};
use millrace_problems::Code;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{Builder, JoinHandle};

const NEXT_STEP: &str = "check the disk, its free space and the kernel log; the node \
     recovers automatically when the disk works again";

/// The thread of the watchdog. It ends when this is dropped.
#[derive(Debug)]
pub struct Watchdog {
    stop: Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Watchdog {
    /// Starts the thread. Fails if the system refuses it.
    pub fn start(cluster: ClusterHandle, partitions: Partitions) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let run = move || watch(&cluster, StallDetector::new(partitions), &stopped);
        Ok(Self { stop, thread: Some(Builder::new().name("millrace-disks".to_owned()).spawn(run)?) })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.stop.send(());
        // The data directories stay locked until the thread has dropped the partitions.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn watch(cluster: &ClusterHandle, mut detector: StallDetector, stopped: &Receiver<()>) {
    let (mut known, mut was_stuck) = (BTreeSet::new(), false);
    let mut listed = BTreeMap::new();
    let subject = ProblemSubject::NodePart { node: cluster.node_id(), part: "metadata log".to_owned() };
    let metadata = cluster.problems().slot(Code::DiskFailed, subject);
    while stopped.recv_timeout(detector.interval()) == Err(RecvTimeoutError::Timeout) {
        let stalled = detector.sample();
        // A stalled write also stops the fetcher or the coordinator that makes it, so it is not enough to take one directory offline.
        let has_stalled_write = stalled.iter().any(|(_, operation)| *operation == StalledOperation::Write);
        let is_stuck = cluster.is_stuck();
        // This comes before the log lines, which may go to the same disk.
        cluster.set_blocked(has_stalled_write || is_stuck);
        listed.retain(|stall, _| stalled.contains(stall));
        for stall in stalled.difference(&known) {
            let slot = cluster.problems().slot(Code::DiskFailed, disks::subject(cluster.node_id(), &stall.0));
            slot.report("the disk has not responded within log.dir.failure.timeout.ms", NEXT_STEP);
            listed.insert(stall.clone(), slot);
        }
        match is_stuck {
            true => metadata.report(
                "the metadata log cannot be written, because its disk does not \
                 respond, or is full and the reserved space is used up",
                NEXT_STEP,
            ),
            false => metadata.clear(),
        }
        match (was_stuck, is_stuck) {
            (false, true) => tracing::error!(
                "the metadata log cannot be written, because its disk hangs or is full; other replicas have to take over"
            ),
            (true, false) => tracing::info!("the metadata log can be written again"),
            _ => {}
        }
        for (directory, operation) in stalled.difference(&known) {
            tracing::error!(
                directory = %directory.display(), ?operation,
                "a disk has not responded within log.dir.failure.timeout.ms; other replicas have to take over",
            );
        }
        for (directory, operation) in known.difference(&stalled) {
            tracing::info!(directory = %directory.display(), ?operation, "a disk responds again");
        }
        (known, was_stuck) = (stalled, is_stuck);
    }
}
