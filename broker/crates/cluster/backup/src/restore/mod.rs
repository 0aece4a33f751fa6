//! Reads restore points back: to verify them, to write the logs of a new cluster, or to copy a deleted topic.
//!
//! Invariants:
//! - Only a take-over and the copy of a topic write to the bucket.
//! - Each offset of a partition is accounted for. A missing range is an error, or a hole that is named, and never a
//!   shorter log.
//! - The number of requests grows with the objects, and not with the partitions in each pack.

mod chain;
mod defaults;
mod head;
mod holes;
mod logs;
mod older_image;
mod pieces;
mod salvage;
mod scan;
mod source;
mod spares;
mod tails;
mod takeover;
#[cfg(test)]
mod tests;
mod topic;
mod transactions;
mod verify;

pub use defaults::Inheritance;
pub(crate) use defaults::defaults_in_force;
pub use head::FoundHead;
pub use holes::LostRange;
pub use logs::{LogTarget, WrittenLogs};
pub use source::DOWNLOAD_BYTES;
pub use takeover::OwnerActivity;
pub use topic::{CopiedTopic, FoundTopic, StoredTopic, TopicCandidate, TopicCopy};
pub use transactions::Commits;
pub use verify::{Depth, Verification};

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use millrace_bucket::{Bucket, BucketError, FormatError, Head, Point, PointRef, Seal, keys, section};
use millrace_cluster::decode_image;
use millrace_config::units::timestamp_text;
use millrace_metadata::Image;
use millrace_model::{ContentHash, Message, Offset, Timestamp, message, own_words};
use millrace_storage::StorageError;
use source::Source;
use thiserror::Error;

/// The most requests that are under way at the same time.
const AT_ONCE: usize = 64;

/// Why a restore point was not read or restored.
#[own_words]
#[derive(Debug, Error)]
pub enum RestoreError {
    /// An object is missing or damaged, or the store has failed.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// The bucket has no such restore point or topic.
    #[error("{0}")]
    NotFound(Message),
    /// The key of the node does not decrypt the bucket.
    #[error("the key in [bucket] is not the one with which {0} was written")]
    WrongKey(String),
    /// The objects lack records.
    #[error("the bucket lacks the offsets from {from} to {last} of {partition}")]
    Gap {
        /// The partition, as `topic/number`.
        partition: String,
        /// The first missing offset.
        from: Offset,
        /// The last one.
        last: Offset,
    },
    /// The objects of a partition contradict each other, or its log cannot be written.
    #[error("{partition}: {reason}")]
    Partition {
        /// The partition, as `topic/number`.
        partition: String,
        /// The reason.
        reason: String,
    },
    /// The configs of a topic are not valid on this node.
    #[error("the configs of {topic} are not valid with those of this node: {reason}")]
    Config {
        /// The topic.
        topic: String,
        /// The reason.
        reason: String,
    },
    /// Another process keeps changing the head.
    #[error(
        "{0} was not taken over, because another restore or cluster has changed its head; stop that, and try again"
    )]
    Contended(String),
    /// A data directory cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The process shuts down.
    #[error("the restore was interrupted")]
    Interrupted,
}

impl RestoreError {
    /// Returns true if the store as a whole has a fault, and not the restore point.
    pub const fn is_outage(&self) -> bool {
        matches!(self, Self::Bucket(error) if error.is_outage())
    }
}

/// Selects a restore point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PointChoice {
    /// The one with the highest number.
    #[default]
    Newest,
    /// The one with this number.
    Number(u64),
    /// The last one at or before this time.
    Time(Timestamp),
}

impl PointChoice {
    /// After a take-over the times are not in the order of the numbers, because its first point repeats an earlier one.
    fn select(self, points: &[PointRef], url: &str) -> Result<PointRef, RestoreError> {
        let (found, wanted) = match self {
            Self::Newest => (points.last(), String::new()),
            Self::Number(number) => (points.iter().find(|it| it.number == number), format!(" {number}")),
            Self::Time(time) => (
                points.iter().filter(|it| it.time <= time).max_by_key(|it| (it.time, it.number)),
                format!(" at or before {}", timestamp_text(time.get())),
            ),
        };
        found
            .cloned()
            .ok_or_else(|| RestoreError::NotFound(message!("{url} has no restore point{}", Message::own(wanted))))
    }
}

/// A restore point with its metadata.
#[derive(Clone, Debug)]
pub struct LoadedPoint {
    /// Its entry in the head.
    pub reference: PointRef,
    /// Its content.
    pub point: Point,
    /// Its metadata, without archives.
    pub image: Image,
    /// The damaged objects that [`Backup::load_intact`] has passed over, and what it has taken instead.
    pub detours: Vec<String>,
    /// Whether its own metadata is damaged, so that `image` is an older one or has only the topics.
    pub lacks_metadata: bool,
}

/// Returns a text about each partition of which a restore point has only an older state.
fn stale_partitions(point: &Point) -> impl Iterator<Item = String> {
    point.stale.iter().map(|stale| {
        let since = stale.last_time.map_or_else(|| "its creation".to_owned(), |time| timestamp_text(time.get()));
        format!("the restore point can lack the records of {} since {since}: {}", stale.name, stale.reason)
    })
}

/// The restore points of a bucket. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Backup {
    bucket: Bucket,
    seal: Seal,
}

impl Backup {
    /// Takes a bucket, and the key of its images and components.
    pub fn new(bucket: Bucket, seal: Seal) -> Self {
        Self { bucket: bucket.patient(), seal }
    }

    /// Returns the bucket.
    pub const fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Reads one of the restore points in a head, with its metadata.
    ///
    /// # Errors
    /// Fails if there is no such point, or if it cannot be read.
    pub fn load<'a>(&'a self, head: &'a Head, choice: PointChoice) -> BoxFuture<'a, Result<LoadedPoint, RestoreError>> {
        Box::pin(async move {
            let reference = choice.select(&head.points, self.bucket.url())?;
            let point = self.point(&reference).await?;
            let image = self.image(&reference, &point).await?;
            Ok(LoadedPoint { reference, point, image, detours: Vec::new(), lacks_metadata: false })
        })
    }

    /// Like [`Self::load`], but replaces a damaged image by an older one, which gets the topics of the point. If
    /// there is none, or if the point is damaged, it takes the next older point, unless the choice is a number. If no
    /// point has an image, only the topics come back.
    ///
    /// # Errors
    /// Fails if no such point can be read, or if the store fails.
    pub fn load_intact<'a>(
        &'a self,
        head: &'a Head,
        choice: PointChoice,
    ) -> BoxFuture<'a, Result<LoadedPoint, RestoreError>> {
        Box::pin(async move {
            let mut candidates = head.points.clone();
            let mut reference = choice.select(&candidates, self.bucket.url())?;
            let mut errors: Vec<String> = Vec::new();
            loop {
                let number = reference.number;
                let error = match unless_outage(self.load_with_any_image(head, reference).await)? {
                    Ok(mut loaded) => {
                        errors.dedup();
                        let instead = |error| format!("{error}; the older point {number} is restored instead");
                        loaded.detours.extend(errors.into_iter().map(instead));
                        return Ok(loaded);
                    }
                    Err(error) => error,
                };
                candidates.retain(|it| it.number != number);
                errors.push(error.to_string());
                match choice.select(&candidates, self.bucket.url()) {
                    Ok(older) => reference = older,
                    Err(_) => return self.load_without_image(head, choice, errors).await?.ok_or(error.into()),
                }
            }
        })
    }

    /// Takes the first intact point that a choice selects. `errors` tell why no image could be read.
    async fn load_without_image(
        &self,
        head: &Head,
        choice: PointChoice,
        mut errors: Vec<String>,
    ) -> Result<Option<LoadedPoint>, RestoreError> {
        let mut candidates = head.points.clone();
        while let Ok(reference) = choice.select(&candidates, self.bucket.url()) {
            candidates.retain(|it| it.number != reference.number);
            let Ok(point) = unless_outage(self.point(&reference).await)? else { continue };
            let Some(image) = older_image::of_topics(&point) else { continue };
            errors.dedup();
            let detour = format!(
                "{}; point {} is restored without its metadata: all topics come back with their records, but with one \
                 replica and with configs that delete nothing, so add their configs and plugins, and all connectors, \
                 schemas, users and ACLs again before clients connect",
                errors.join("; "),
                reference.number
            );
            return Ok(Some(LoadedPoint { reference, point, image, detours: vec![detour], lacks_metadata: true }));
        }
        Ok(None)
    }

    async fn load_with_any_image(&self, head: &Head, reference: PointRef) -> Result<LoadedPoint, BucketError> {
        let point = self.point(&reference).await?;
        let error = match unless_outage(self.image(&reference, &point).await)? {
            Ok(image) => {
                return Ok(LoadedPoint { reference, point, image, detours: Vec::new(), lacks_metadata: false });
            }
            Err(error) => error,
        };
        let is_older = |it: &&PointRef| {
            it.incarnation == reference.incarnation && it.number < reference.number && it.image != reference.image
        };
        let older = head.points.iter().rfind(is_older);
        // An older point would also lose the records since then.
        let Some(older) = older else { return Err(error) };
        let has_components = |it: Point| it.plugins.iter().all(|plugin| point.plugins.contains(plugin));
        if !unless_outage(self.point(older).await)?.is_ok_and(has_components) {
            return Err(error);
        }
        let Ok(image) = unless_outage(self.stored_image(&older.image).await)? else { return Err(error) };
        let (image, created) = older_image::fit(image, &point);
        if !has_same_partitions(&image, &point) {
            return Err(error);
        }
        let mut detours = vec![format!(
            "{error}; the metadata of point {} of {} is restored instead, so repeat later changes of configs, plugins, \
             schemas, users and ACLs",
            older.number,
            timestamp_text(older.time.get())
        )];
        if !created.is_empty() {
            detours.push(format!(
                "that metadata lacks these topics, which come back with their records, but with one replica, without \
                 plugins, and with configs that delete nothing: {}",
                created.join(", ")
            ));
        }
        let reference = PointRef { image: older.image.clone(), ..reference };
        Ok(LoadedPoint { reference, point, image, detours, lacks_metadata: true })
    }

    async fn point(&self, reference: &PointRef) -> Result<Point, BucketError> {
        reference.load(&self.bucket).await
    }

    /// Reads the image of a restore point, and checks that both have the same partitions.
    async fn image(&self, reference: &PointRef, point: &Point) -> Result<Image, BucketError> {
        let image = self.stored_image(&reference.image).await?;
        if !has_same_partitions(&image, point) {
            return Err(self.bucket.damaged(&reference.key(), "its image has other partitions"));
        }
        Ok(image)
    }

    async fn stored_image(&self, key: &str) -> Result<Image, BucketError> {
        let json = self.unsealed(key).await?;
        decode_image(&json).map_err(|error| self.bucket.damaged(key, error))
    }

    /// Reads a component from the object that a restore point names for it.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store fails.
    pub fn component<'a>(&'a self, hash: ContentHash, key: &'a str) -> BoxFuture<'a, Result<Bytes, BucketError>> {
        Box::pin(async move {
            let component = self.unsealed(key).await?;
            if ContentHash::of(&component) != hash {
                return Err(self.bucket.damaged(key, "the component has another hash"));
            }
            Ok(component.into())
        })
    }

    /// Reads a component from any intact object that the head lists for it. Returns `None` if it lists none. This is for
    /// running nodes, so it does not wait for a store that is down.
    ///
    /// # Errors
    /// Fails if all these objects are missing or damaged, or if the store fails.
    pub fn find_component(
        bucket: Bucket,
        seal: Seal,
        hash: ContentHash,
    ) -> BoxFuture<'static, Result<Option<Bytes>, BucketError>> {
        Box::pin(async move {
            let backup = Self { bucket, seal };
            let Some((head, _)) = Head::load(&backup.bucket).await? else { return Ok(None) };
            let mut outcome = Ok(None);
            for key in head.plugins.keys() {
                if !keys::is_of_plugin(key, hash) {
                    continue;
                }
                match unless_outage(backup.component(hash, key).await)? {
                    Ok(component) => return Ok(Some(component)),
                    Err(error) => outcome = Err(error),
                }
            }
            outcome
        })
    }

    async fn unsealed(&self, key: &str) -> Result<Vec<u8>, BucketError> {
        let download = move || async move {
            let object = self.bucket.get(key).await?;
            let framed = self.seal.open(key, &object.bytes);
            framed.and_then(|framed| section::unframe(&framed)).map_err(|reason| self.bucket.damaged(key, reason))
        };
        millrace_bucket::until_intact(download).await
    }
}

/// Decrypts and decodes the image with this key. Blocks.
pub(crate) fn open_image(seal: &Seal, key: &str, sealed: &[u8]) -> Result<Image, FormatError> {
    let json = section::unframe(&seal.open(key, sealed)?)?;
    Ok(decode_image(&json)?)
}

fn has_same_partitions(image: &Image, point: &Point) -> bool {
    let count = |id| image.topic_by_id(id).map_or(0, |topic| topic.partitions.len());
    let total: usize = point.topics.iter().map(|topic| topic.partitions.len()).sum();
    total == image.partition_count() && point.topics.iter().all(|it| it.partitions.len() == count(it.id))
}

/// Separates an outage of the store, which ends the work, from the fault of one object.
fn unless_outage<T>(result: Result<T, BucketError>) -> Result<Result<T, BucketError>, BucketError> {
    match result {
        Err(error) if error.is_outage() => Err(error),
        result => Ok(result),
    }
}

/// Runs several of these futures at a time, and returns their results in their order.
fn in_order<'a, T: Send + 'a>(futures: Vec<impl Future<Output = T> + Send + 'a>, at_once: usize) -> BoxStream<'a, T> {
    stream::iter(futures).buffered(at_once).boxed()
}

/// Runs these futures like [`in_order`], and returns all their results.
fn all<'a, T: Send + 'a>(futures: Vec<impl Future<Output = T> + Send + 'a>) -> BoxFuture<'a, Vec<T>> {
    Box::pin(in_order(futures, AT_ONCE).collect::<Vec<T>>())
}

/// Returns the error for a partition whose objects or log are not as they must be.
fn fault(source: &Source, reason: impl ToString) -> RestoreError {
    RestoreError::Partition { partition: source.to_string(), reason: reason.to_string() }
}
