//! Reads the newest restore point of another cluster, and its metadata if the node has the key.

use super::{Remedy, SourceBucket, Stoppage, text};
use crate::restore::open_image;
use millrace_bucket::{Head, Point, PointRef};
use millrace_metadata::{Image, MirrorSource};
use millrace_model::{Offload, Offset, Timestamp, TopicPartition, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The newest restore point of a bucket.
#[derive(Debug)]
pub(super) struct NewestPoint {
    pub(super) reference: PointRef,
    pub(super) point: Point,
    /// Its metadata, or `None` without the key.
    pub(super) image: Option<Arc<Image>>,
}

/// What a node knows of the restore points of other clusters. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct NewestPoints {
    /// The newest one of each bucket that answers, by its URL.
    newest: Arc<Mutex<BTreeMap<String, Arc<NewestPoint>>>>,
    /// The time of the last one that each partition has reached while this node leads it.
    reached: Arc<Mutex<BTreeMap<TopicPartition, Timestamp>>>,
}

impl NewestPoints {
    /// Returns the time of the restore point that a partition of a read replica serves, if this node knows it.
    pub fn reached(&self, at: TopicPartition) -> Option<Timestamp> {
        lock(&self.reached).get(&at).copied()
    }

    pub(super) fn set_reached(&self, at: TopicPartition, time: Timestamp) {
        lock(&self.reached).insert(at, time);
    }

    pub(super) fn retain_reached(&self, is_led: impl Fn(TopicPartition) -> bool) {
        lock(&self.reached).retain(|at, _| is_led(*at));
    }

    /// Returns the end offset of each partition of an original, or nothing if they are not known.
    pub fn ends(&self, original: &MirrorSource) -> Vec<Offset> {
        let Some(newest) = lock(&self.newest).get(&original.cluster).cloned() else { return Vec::new() };
        let topics = newest.point.topics.iter().filter(|topic| topic.id == original.id);
        topics.flat_map(|topic| &topic.partitions).map(|partition| partition.end).collect()
    }

    pub(super) fn set(&self, url: &str, newest: Option<&Arc<NewestPoint>>) {
        let mut all = lock(&self.newest);
        all.remove(url);
        all.extend(newest.map(|newest| (url.to_owned(), Arc::clone(newest))));
    }
}

/// Reads the head, and what `known` lacks of its newest restore point.
pub(super) async fn load(
    source: &SourceBucket,
    offload: &Arc<dyn Offload>,
    known: &mut Option<Arc<NewestPoint>>,
) -> Result<Arc<NewestPoint>, Stoppage> {
    const EMPTY: &str = "the bucket has no restore point";
    let (mut head, _) = text(Head::load(&source.bucket).await)?.ok_or(EMPTY)?;
    let reference = head.points.pop().ok_or(EMPTY)?;
    if let Some(same) = known.as_ref().filter(|it| it.reference == reference) {
        return Ok(Arc::clone(same));
    }
    let mut image = known.as_ref().filter(|it| it.reference.image == reference.image).and_then(|it| it.image.clone());
    if let Some(seal) = &source.seal
        && image.is_none()
    {
        if !seal.matches(&head.key_check) {
            let cause = "the `key` in [[read-replica]] is not the one with which the bucket was written".to_owned();
            return Err(Stoppage { cause, remedy: Remedy::GiveKey });
        }
        let sealed = text(source.bucket.get(&reference.image).await)?.bytes;
        let (seal, key) = (seal.clone(), reference.image.clone());
        let opened =
            offload.call(move || open_image(&seal, &key, &sealed).map(Arc::new)).await.ok_or("the node shuts down")?;
        image = Some(text(opened.map_err(|reason| source.bucket.damaged(&reference.image, reason)))?);
    }
    let point = text(reference.load(&source.bucket).await)?;
    Ok(Arc::clone(known.insert(Arc::new(NewestPoint { reference, point, image }))))
}
