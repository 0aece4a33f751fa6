//! The formats of restore points and of the head, which lists them. Each is one section.

use crate::{Bucket, BucketError, Condition, PackRef, StreamId, Version, keys, section};
use futures::future::BoxFuture;
use millrace_metadata::Archive;
use millrace_model::{ContentHash, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The owner of a bucket and its restore points. It changes only on the condition that it is as its writer has read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Head {
    /// The id of the cluster that owns the bucket.
    pub cluster_id: String,
    /// Its incarnation.
    pub incarnation: u64,
    /// Differs between all writes, so that a writer recognizes its own after a lost answer.
    pub random: u64,
    /// A known text, encrypted. It shows whether a node has the right key.
    pub key_check: String,
    /// The restore points that have not expired, oldest first.
    pub points: Vec<PointRef>,
    /// The keys of the components that these need, each with the number of the last point that does, or with `None` if the
    /// newest one does.
    pub plugins: BTreeMap<String, Option<u64>>,
}

/// What the head says about a restore point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PointRef {
    /// Its number, which increases by one from point to point, also across restores.
    pub number: u64,
    /// The rest of its key.
    pub random: u64,
    /// The incarnation of the cluster whose state it is.
    pub incarnation: u64,
    /// The moment of that state.
    pub time: Timestamp,
    /// The key of its image.
    pub image: String,
    /// True if it has a topic that the point after it lacks.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub precedes_deletion: bool,
}

/// The state that a cluster would have had if all its nodes had crashed at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Point {
    /// The index of the metadata at that moment. The stored image can be older, if only archives have changed since.
    pub index: u64,
    /// The topics that have partitions.
    pub topics: Vec<TopicPoint>,
    /// The packs of each node, and then those that the stale partitions need. A writer can occur several times.
    pub streams: Vec<Stream>,
    /// The components of the plugins that are not built in, with their keys.
    pub plugins: Vec<(ContentHash, String)>,
    /// The partitions that have an older state than the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale: Vec<StalePartition>,
    /// What the head has about it. A stored point without it is found only through the head.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<PointOrigin>>,
}

/// What a restore point repeats of the head, so that it can be restored without that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PointOrigin {
    /// The id of the cluster that has written the point.
    pub cluster_id: String,
    /// [`Head::key_check`].
    pub key_check: String,
    /// The entry of the point.
    pub reference: PointRef,
}

/// A partition that could not take part in a restore point. The point repeats its last state in the bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct StalePartition {
    /// The partition.
    pub at: TopicPartition,
    /// Its name, as `TOPIC-NUMBER`.
    pub name: String,
    /// Why it could not take part.
    pub reason: String,
    /// The number of the last point in which it has taken part, if there is one.
    pub last_point: Option<u64>,
    /// The last moment at which it was known to have that state.
    pub last_time: Option<Timestamp>,
}

/// A topic in a restore point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPoint {
    /// Its id.
    pub id: TopicId,
    /// Its name.
    pub name: String,
    /// Its partitions in the order of their ids.
    pub partitions: Vec<PartitionPoint>,
}

/// A partition in a restore point. The records from `start` to `archive.end` are in parts, and the rest in the extents of
/// `stream` that have `leader_epoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct PartitionPoint {
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Its parts. They end at or before `stable`, and begin at or before `start`.
    pub archive: Archive,
    /// The position of its leader's packs in [`Point::streams`].
    pub stream: usize,
}

/// The packs of one writer that a restore point needs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    /// The writer.
    pub id: StreamId,
    /// The packs, oldest first.
    pub packs: Vec<PackRef>,
    /// No later restore point needs a pack that has a lower number and is not in `packs`.
    pub next: u64,
}

impl Point {
    /// Reads the restore point with this key.
    ///
    /// # Errors
    /// Fails if it is missing or damaged, or if the store fails.
    pub fn load<'a>(bucket: &'a Bucket, key: &'a str) -> BoxFuture<'a, Result<Self, BucketError>> {
        Box::pin(crate::until_intact(move || async move {
            let bytes = bucket.get(key).await?.bytes;
            let point: Self = section::decode(&bytes).map_err(|reason| bucket.damaged(key, reason))?;
            if let Some(other) = point.origin.as_ref().map(|it| it.reference.key()).filter(|own| own != key) {
                return Err(bucket.damaged(key, format!("it has the content of {other}")));
            }
            Ok(point)
        }))
    }

    /// Returns all partitions.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, &PartitionPoint)> {
        self.topics.iter().flat_map(|topic| {
            let ids = (0..).map(move |index| TopicPartition { topic: topic.id, partition: PartitionId::new(index) });
            ids.zip(&topic.partitions)
        })
    }

    /// Returns one partition.
    pub fn partition(&self, at: TopicPartition) -> Option<&PartitionPoint> {
        let topic = self.topics.iter().find(|topic| topic.id == at.topic)?;
        topic.partitions.get(usize::try_from(at.partition.get()).ok()?)
    }
}

impl PartitionPoint {
    /// Returns the offset from which its records are in packs. It has none there unless that is before `end`.
    pub fn tail_start(&self) -> Offset {
        self.start.max(self.archive.end)
    }
}

impl Head {
    /// Reads the head, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if it is damaged, or if the store fails.
    pub fn load(bucket: &Bucket) -> BoxFuture<'_, Result<Option<(Self, Version)>, BucketError>> {
        Box::pin(crate::until_intact(move || async move {
            let object = match bucket.get(keys::HEAD).await {
                Err(error) if error.is_missing() => return Ok(None),
                object => object?,
            };
            let head = section::decode(&object.bytes).map_err(|reason| bucket.damaged(keys::HEAD, reason))?;
            Ok(Some((head, object.version)))
        }))
    }

    /// Returns the origin of a point that it is about to get.
    pub fn origin_of(&self, reference: &PointRef) -> PointOrigin {
        PointOrigin {
            cluster_id: self.cluster_id.clone(),
            key_check: self.key_check.clone(),
            reference: reference.clone(),
        }
    }

    /// Returns it with a newest point, whose components replace those of the point before it as the current ones.
    #[must_use]
    pub fn with_point(mut self, reference: PointRef, point: &Point) -> Self {
        let before = self.points.last().map(|last| last.number);
        for last_use in self.plugins.values_mut() {
            *last_use = last_use.or(before);
        }
        self.plugins.extend(point.plugins.iter().map(|(_, key)| (key.clone(), None)));
        self.points.push(reference);
        self
    }

    /// Writes the head in place of a version, or as the first one. `random` must be new.
    ///
    /// # Errors
    /// Fails with a conflict if another writer has changed it. After any other error it may be written.
    pub fn store<'a>(
        &'a self,
        bucket: &'a Bucket,
        replaces: Option<Version>,
    ) -> BoxFuture<'a, Result<Version, BucketError>> {
        Box::pin(async move {
            let bytes = section::encode(self).map_err(|reason| bucket.damaged(keys::HEAD, reason))?;
            match bucket.put(keys::HEAD, vec![bytes], replaces.map_or(Condition::Absent, Condition::Unchanged)).await {
                Err(error) if error.is_conflict() => match Self::load(bucket).await? {
                    Some((found, version)) if found == *self => Ok(version),
                    _ => Err(error),
                },
                result => result,
            }
        })
    }
}

impl PointRef {
    /// Returns the key of the restore point.
    pub fn key(&self) -> String {
        keys::point(self.number, self.random)
    }

    /// Reads the restore point.
    ///
    /// # Errors
    /// Fails if it is missing or damaged, or if the store fails.
    pub fn load<'a>(&'a self, bucket: &'a Bucket) -> BoxFuture<'a, Result<Point, BucketError>> {
        Box::pin(async move { Point::load(bucket, &self.key()).await })
    }
}
