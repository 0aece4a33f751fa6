//! Watches the time that the later tasks of a query ask of one of its sources.

use crate::FollowError;
use crate::lineage::{Feeder, Lineage};
use crate::rest::Rest;
use crate::task::Task;
use crate::upstream::{HELD, PAUSE};
use millrace_metadata::Image;
use millrace_model::message;
use millrace_problems::{Code, Slot};
use millrace_topic_io::TopicIo;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// Each new request costs every quiet partition a transaction. So there are at most this many within the time after which a
/// partition is idle, which delays its results anyway.
const GRANTS_IN_PAUSE: u32 = 4;
/// The longest time between two readings of the requests.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The latest time that any task asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Request {
    pub time: i64,
    /// The [`Lineage::since`] of the source's task for which it holds.
    pub lineage: u64,
}

/// Reads the requests until it is dropped. All tasks of an attachment on a node share it.
#[derive(Debug)]
pub(super) struct Requests {
    pub latest: watch::Receiver<Option<Request>>,
    _task: JoinSet<()>,
}

impl Requests {
    pub fn watch(of: &Task) -> Self {
        let (sender, latest) = watch::channel(None);
        let held = of.io.cluster.problems().slot(Code::TimeHeld, of.subject());
        let mut task = JoinSet::new();
        let rest = Rest::new(Arc::clone(of.chain.time.lineage(of)), askers_of);
        task.spawn(run(Arc::clone(&of.io), rest, sender, held));
        Self { latest, _task: task }
    }
}

fn askers_of(lineage: &Lineage) -> &[Feeder] {
    lineage.source.as_ref().map(|source| source.askers.as_slice()).unwrap_or_default()
}

async fn run(io: Arc<TopicIo>, mut rest: Rest, latest: watch::Sender<Option<Request>>, held: Slot) {
    let mut succeeded = Instant::now();
    loop {
        let lineage = rest.begin_reading(&io, true);
        let image = io.cluster.image();
        let began = Instant::now();
        let askers = askers_of(&lineage);
        let least_pause = lineage.source.as_ref().map(|source| source.least_pause).unwrap_or_default();
        let mut may_rest = false;
        let mut pause = PAUSE.1;
        match asked_by(&io, &image, askers).await {
            Ok(time) => {
                succeeded = Instant::now();
                held.clear();
                may_rest = rest.is_settled() && rest.notices_all_commits();
                let request = Some(Request { time, lineage: lineage.since });
                if latest.send_if_modified(|known| std::mem::replace(known, request) != request) {
                    pause = (least_pause / GRANTS_IN_PAUSE).clamp(PAUSE.0, LONGEST_PAUSE);
                }
            }
            Err(error) if succeeded.elapsed() >= HELD.0 => held.report(
                message!(
                    "the stream time cannot advance, because the offsets of the later steps cannot be read: {error}"
                ),
                "fix the listed problems of the nodes and of the topic __consumer_offsets",
            ),
            Err(_) => {}
        }
        sleep(pause.max(began.elapsed().min(LONGEST_PAUSE))).await;
        if may_rest {
            // An image that is kept during a rest would keep all that has been replaced since.
            drop(image);
            rest.wait(&io, Duration::MAX).await;
        }
    }
}

async fn asked_by(io: &TopicIo, image: &Image, askers: &[Feeder]) -> Result<i64, FollowError> {
    let mut latest = 0;
    for asker in askers {
        let Some(topic) = image.topic_by_id(asker.topic) else { continue };
        let offsets = asker.offsets(io, topic).await?;
        latest = offsets.iter().map(|it| asker.progress(&it.metadata).asks).fold(latest, i64::max);
    }
    Ok(latest)
}
