//! Watches the time that the later tasks of a query ask of one of its sources.

use crate::FollowError;
use crate::lineage::{Feeder, Lineage};
use crate::task::Task;
use crate::upstream::PAUSE;
use futures::FutureExt as _;
use millrace_metadata::{Follow, Image};
use millrace_model::TopicId;
use millrace_topic_io::TopicIo;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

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
        let mut task = JoinSet::new();
        task.spawn(run(Arc::clone(&of.io), of.at.topic, of.chain.main.follow.clone(), sender).boxed());
        Self { latest, _task: task }
    }
}

async fn run(io: Arc<TopicIo>, topic: TopicId, follow: Follow, latest: watch::Sender<Option<Request>>) {
    let mut index = 0;
    let mut lineage = Lineage::default();
    loop {
        let image = io.cluster.image();
        let began = Instant::now();
        if index != image.index() {
            (index, lineage) = (image.index(), Lineage::of(&image, topic, &follow));
        }
        let askers = lineage.source.as_ref().map_or(&[][..], |source| &source.askers);
        // The tasks that ask read from the same coordinators, and list it if those fail.
        let is_changed = asked_by(&io, &image, askers).await.is_ok_and(|time| {
            let request = Some(Request { time, lineage: lineage.since });
            latest.send_if_modified(|known| std::mem::replace(known, request) != request)
        });
        let pause = if is_changed { PAUSE.0 } else { PAUSE.1 };
        sleep(pause.max(began.elapsed().min(Duration::from_secs(1)))).await;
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
