//! What each node does when the controller asks.

use super::messages::{Answer, NodeCut, Request, Response};
use super::{Points, cut, replica_records};
use crate::owner;
use crate::packer::{Basis, Packer};
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_bucket::PartitionPoint;
use millrace_cluster::Reporter;
use millrace_model::{BoxError, TopicPartition, lock};
use millrace_partition::{Cut, Pause};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

/// The time for which a node waits for the metadata of the controller.
const METADATA_TIME: Duration = Duration::from_secs(1);

/// What this node has recorded in its last pause.
#[derive(Debug)]
pub(super) struct Recording {
    round: u64,
    /// `None` after the controller has ended it.
    pause: Option<Pause>,
    cuts: Vec<Cut>,
}

impl Reporter<Request, Answer> for Points {
    fn report<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Answer, BoxError>> {
        self.answer(request).map(Ok).boxed()
    }
}

impl Points {
    pub(super) fn answer<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Answer> {
        Box::pin(async move {
            match request {
                Request::Check { url } if url == self.context.bucket.url() => Ok(Response::Done),
                Request::Check { url } => {
                    Err(format!("its node file has the bucket {}, and not {url}", self.context.bucket.url()))
                }
                Request::Prepare { index, basis, .. } => self.prepare(*index, basis).await,
                Request::Pause { round, limit, skipped } => self.pause(*round, *limit, skipped),
                Request::Resume { round } => self.resume(*round).map(Response::Cut),
                Request::Upload { round, basis } => self.upload(*round, basis).await,
                Request::Announce { last, obstacle, damaged } => {
                    *lock(&self.announced) = Instant::now();
                    self.context.status.set_last_point(*last);
                    self.context.status.set_point_obstacle(obstacle.clone());
                    self.context.status.set_damaged(damaged.clone());
                    Ok(Response::Done)
                }
                Request::Finish => self.make_last_point().await,
                Request::Uploads => Ok(Response::Uploads(self.context.status.uploads())),
                Request::Suspect { objects } => {
                    objects.iter().for_each(|damage| self.context.status.suspect(damage.clone()));
                    Ok(Response::Done)
                }
                Request::Records { at, from, upto } => replica_records::read(&self.context, *at, *from, *upto).await,
                Request::Sweep => {
                    self.owe_sweep();
                    Ok(Response::Done)
                }
            }
        })
    }

    /// Returns the packer, if this node may write under the incarnation of the controller.
    async fn packer(&self, basis: &Basis) -> Result<MutexGuard<'_, Packer>, String> {
        if owner::confirm(&self.context).await? != basis.incarnation {
            return Err("the cluster has claimed its bucket again".to_owned());
        }
        self.packer.try_lock().map_err(|_| "it is still uploading for an earlier restore point".to_owned())
    }

    async fn prepare(&self, index: u64, basis: &Basis) -> Answer {
        let partitions = &self.context.partitions;
        // An archive from before the incarnation began must not get into its first point.
        if tokio::time::timeout(self.context.cluster.stretch(METADATA_TIME), partitions.in_line_with(index))
            .await
            .is_err()
        {
            return Err("its partitions have not followed the newest metadata yet".to_owned());
        }
        let mut packer = self.packer(basis).await?;
        let mut cuts = self.without_excluded_records(partitions.cuts());
        let mut unready = packer.find_unreadable(&self.context, &cuts).await;
        cuts.retain(|cut| !unready.contains_key(&cut.partition.id()));
        packer.prepare(&self.context, basis, &cuts).await?;
        unready.extend(self.closed_logs());
        unready.extend(cuts.iter().filter(|cut| !cut.is_complete).map(|cut| (cut.partition.id(), why_incomplete(cut))));
        let ready = cuts.iter().filter(|cut| !unready.contains_key(&cut.partition.id()));
        let progress = cut::progress(ready.map(|cut| (cut.start, cut.end)));
        if unready.is_empty() {
            Ok(Response::Progress(progress))
        } else {
            Ok(Response::PartlyReady(progress, unready.into_iter().collect()))
        }
    }

    /// Lets the partitions that are left out of the backup begin at their ends. A restore then makes them empty, and the
    /// offsets of their readers are not beyond the end.
    fn without_excluded_records(&self, mut cuts: Vec<Cut>) -> Vec<Cut> {
        let image = self.context.cluster.image();
        for cut in cuts.iter_mut().filter(|cut| !image.is_backed_up(cut.partition.id())) {
            cut.start = cut.end;
            cut.stable = cut.end;
        }
        cuts
    }

    /// Returns the partitions that this node leads and whose logs are not open, each with the reason.
    fn closed_logs(&self) -> BTreeMap<TopicPartition, String> {
        let (cluster, partitions) = (&self.context.cluster, &self.context.partitions);
        let mut closed = BTreeMap::new();
        for topic in cluster.image().topics() {
            let led = topic.numbered().filter(|(_, partition)| partition.leader == cluster.node_id());
            for (index, _) in led.filter(|(index, _)| partitions.replica(topic.at(*index)).is_none()) {
                let state =
                    if partitions.has_failed(&topic.name, index) { "cannot be opened" } else { "is not open yet" };
                closed.insert(topic.at(index), format!("the log of its leader {state}"));
            }
        }
        closed
    }

    fn pause(&self, round: u64, limit: Duration, skipped: &BTreeSet<TopicPartition>) -> Answer {
        let mut recording = lock(&self.recording);
        let (pause, mut cuts) =
            self.context.partitions.pause(limit).ok_or("it is still paused for an earlier attempt")?;
        cuts.retain(|cut| !skipped.contains(&cut.partition.id()));
        *recording = Some(Recording { round, pause: Some(pause), cuts });
        Ok(Response::Done)
    }

    /// Ends the pause of a round. Returns its cut if it has lasted until now.
    fn resume(&self, round: u64) -> Result<Option<NodeCut>, String> {
        let mut slot = lock(&self.recording);
        let Some(recording) = slot.as_mut().filter(|it| it.round == round) else { return Ok(None) };
        if !recording.pause.take().is_some_and(Pause::end) {
            *slot = None;
            return Ok(None);
        }
        if let Some(cut) = recording.cuts.iter().find(|cut| !cut.is_complete) {
            return Err(format!("the partition {} is not ready: {}", cut.partition.name(), why_incomplete(cut)));
        }
        recording.cuts = self.without_excluded_records(std::mem::take(&mut recording.cuts));
        let entry = |cut: &Cut| {
            let Cut { start, stable, end, leader_epoch, archive, .. } = *cut;
            (cut.partition.id(), PartitionPoint { start, stable, end, leader_epoch, archive, stream: 0 })
        };
        Ok(Some(recording.cuts.iter().map(entry).collect()))
    }

    async fn upload(&self, round: u64, basis: &Basis) -> Answer {
        // The packer is locked first, so that it never gets a cut after a newer one.
        let mut packer = self.packer(basis).await?;
        let recording = lock(&self.recording).take_if(|it| it.round == round && it.pause.is_none());
        let Recording { cuts, .. } = recording.ok_or("it has restarted, or another controller has asked it since")?;
        packer.upload(&self.context, basis, &cuts).await.map(Response::Packed)
    }
}

fn why_incomplete(cut: &Cut) -> String {
    match cut.partition.matches_archive() {
        true => "too few replicas have confirmed the records of its new leader".to_owned(),
        false => "its leader still downloads records from the bucket".to_owned(),
    }
}
