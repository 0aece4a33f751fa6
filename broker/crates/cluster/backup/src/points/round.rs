//! One attempt of the controller at a restore point.

use super::cut::Unready;
use super::ledger::{Ledger, NextPoint};
use super::messages::{ANSWER_TIME, NodeCut, Request, Response};
use super::{Obstacle, Points, cut, stale};
use crate::LastPoint;
use crate::packer::{Basis, UPLOAD_TIME};
use millrace_bucket::Stream;
use millrace_metadata::Image;
use millrace_model::{IntoOrdered as _, NodeId, Timestamp};
use millrace_partition::LONGEST_PAUSE;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The limit of a pause, unless the nodes need longer.
pub(super) const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// The longest limit of a pause on a fast network.
const LONGEST_FAST_PAUSE: Duration = Duration::from_millis(500);
/// The time for the last packs of an upload.
const LAST_PACKS_TIME: Duration = Duration::from_secs(300);

/// Points wait for a partition at least this long, and for two intervals. An election or a restart then makes none stale.
const UNREADY_PATIENCE: Duration = Duration::from_secs(5);

/// The state of the cluster at one moment.
struct Moment {
    time: Timestamp,
    image: Arc<Image>,
    cuts: Vec<NodeCut>,
}

impl Points {
    /// Makes a restore point, unless the last one still has the state of the cluster. Adjusts the limit of the pause.
    pub(super) async fn make_point(&self, ledger: &mut Ledger, limit: &mut Duration) -> Result<LastPoint, Obstacle> {
        let (cluster, began) = (&self.context.cluster, self.context.clock.now());
        let image = cluster.image();
        let damaged = self.context.status.damaged();
        ledger.forget_damaged(&damaged);
        let basis = ledger.basis(&damaged);
        let (nodes, mut unready) = cut::leaders(&image);
        let prepare = Request::Prepare { index: image.index(), basis: basis.clone(), can_skip: true };
        let mut progress = Vec::new();
        for (of_node, others) in self.ask_all(&nodes, (&prepare, ANSWER_TIME), Response::progress).await? {
            progress.push(of_node);
            unready.extend(others);
        }
        let patience = UNREADY_PATIENCE.max(self.context.options.interval.saturating_mul(2));
        let awaited = ledger.awaited(&unready, patience);
        if !awaited.is_empty() {
            return Err(cut::describe(&image, &awaited).into());
        }
        let is_current = !ledger.can_replace_any(&damaged) && ledger.is_current(&image, &progress, &unready);
        if let Some(last) = ledger.last_point().filter(|_| is_current) {
            return Ok(LastPoint { current_at: began, ..last });
        }
        let round = self.context.random.u64();
        let Moment { time, image, cuts } = self.record(round, (&nodes, &unready), limit).await?;
        if cluster.confirm_controller().await != Some(ledger.term) {
            return Err(Obstacle::not_controller());
        }
        let earlier = ledger.earlier(self.context.status.last_point());
        let repeated = stale::repeat(&image, &unready, earlier, nodes.len());
        let topics = cut::topics(&image, &nodes, cuts, &repeated.states)?;
        let mut streams = self.pack(round, (&nodes, &image), basis).await?;
        streams.extend(repeated.streams);
        let next = NextPoint { time, topics, streams, stale: repeated.stale };
        ledger.add_point((&self.context, &*self.components), &image, next).await
    }

    /// Pauses all nodes, and takes the image while all of them are paused.
    async fn record(
        &self,
        round: u64,
        (nodes, unready): (&[NodeId], &Unready),
        limit: &mut Duration,
    ) -> Result<Moment, Obstacle> {
        let pause = Request::Pause { round, limit: *limit, skipped: unready.keys().copied().into_set() };
        let resume = Request::Resume { round };
        let longest = (LONGEST_FAST_PAUSE + self.context.cluster.round_trip() * 2).min(LONGEST_PAUSE);
        let began = Instant::now();
        let paused = self.ask_all(nodes, (&pause, 2 * longest), Response::done).await;
        let time = self.context.clock.now();
        let image = match paused.is_ok() {
            true => timeout(*limit, self.context.cluster.committed_image()).await.ok().flatten(),
            false => None,
        };
        let needed = began.elapsed();
        let resumed = self.ask_all(nodes, (&resume, ANSWER_TIME), Response::cut).await;
        let cuts: Option<Vec<NodeCut>> = paused.and(resumed)?.into_iter().collect();
        let Some((image, cuts)) = image.zip(cuts) else {
            let reason = format!("the nodes could not record the same moment within {} ms", limit.as_millis());
            *limit = (2 * needed.max(*limit)).min(longest);
            return Err(reason.into());
        };
        *limit = (3 * needed).clamp(SHORTEST_PAUSE, longest);
        Ok(Moment { time, image, cuts })
    }

    /// Lets the nodes upload their cuts. That can take minutes, so a node that is cut off counts as failed when it is fenced.
    async fn pack(
        &self,
        round: u64,
        (nodes, image): (&[NodeId], &Image),
        basis: Basis,
    ) -> Result<Vec<Stream>, Obstacle> {
        let (request, mut images) = (Request::Upload { round, basis }, self.context.cluster.watch());
        let is_up = |image: &Image, node: NodeId| image.broker(node).is_some_and(|broker| !broker.fenced);
        let has_lost_node = |now: &Arc<Image>| nodes.iter().any(|node| is_up(image, *node) && !is_up(now, *node));
        let lost = async { images.wait_for(has_lost_node).await.is_ok() };
        tokio::select! {
            biased;
            streams = self.ask_all(nodes, (&request, UPLOAD_TIME + LAST_PACKS_TIME), Response::packed) => streams,
            _ = lost => Err("a node has stopped during its upload".to_owned().into()),
        }
    }
}
