//! The head and the newest restore point as the controller knows them, and all changes of a head that it owns.
//!
//! Invariant: a head is written only in place of the one from which it was made. After a conflict or a lost answer the ledger
//! is stale, and the controller reads the bucket again.

use super::cut::Unready;
use super::stale::Earlier;
use super::{Components, Obstacle, cut};
use crate::expiry::{self, Expiry};
use crate::packer::Basis;
use crate::{Context, Damage, LastPoint};
use bytes::Bytes;
use millrace_bucket::{FormatError, Head, Point, PointRef, StalePartition, Stream, TopicPoint, Version, keys, section};
use millrace_cluster::encode_image;
use millrace_metadata::Image;
use millrace_model::{ContentHash, IntoOrdered as _, Timestamp, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// What an attempt has collected for a restore point.
#[derive(Debug)]
pub(super) struct NextPoint {
    pub(super) time: Timestamp,
    pub(super) topics: Vec<TopicPoint>,
    pub(super) streams: Vec<Stream>,
    pub(super) stale: Vec<StalePartition>,
}

#[derive(Debug)]
pub(super) struct Ledger {
    /// The Raft term in which the controller has read it.
    pub(super) term: u64,
    head: Head,
    /// The newest point, if it is of the head's incarnation.
    previous: Option<Arc<Point>>,
    /// Without `previous`, the newest readable point of an earlier incarnation of this cluster.
    inherited: Option<(PointRef, Point)>,
    /// Since when the partitions that were not ready at the last attempt have been so.
    unready_since: BTreeMap<TopicPartition, Instant>,
    /// The [`essence`] of the image that was written last, and its key.
    image: Option<(Image, String)>,
    /// The keys of the components that the newest point has, or that were written for the next one.
    components: BTreeMap<ContentHash, String>,
    /// The index of the last image, and the progress, with which the newest point was found to be current.
    current_with: Option<(u64, Vec<u64>)>,
    is_stale: bool,
}

/// Returns what must differ for an image to be written. Entries of the log that change nothing still raise its index.
fn essence(image: &Image) -> Image {
    image.without_archives().at(0)
}

impl Ledger {
    pub(super) fn new(term: u64, head: Head, previous: Option<Point>) -> Self {
        let components = previous.iter().flat_map(|point| point.plugins.iter().cloned()).into_map();
        Self {
            term,
            head,
            previous: previous.map(Arc::new),
            inherited: None,
            unready_since: BTreeMap::new(),
            image: None,
            components,
            current_with: None,
            is_stale: false,
        }
    }

    pub(super) const fn head(&self) -> &Head {
        &self.head
    }

    /// Returns false if the controller must read the bucket again.
    pub(super) fn is_valid(&self, term: u64, image: &Image) -> bool {
        !self.is_stale && self.term == term && image.owned_incarnation() == Some(self.head.incarnation)
    }

    /// Returns true if the incarnation has a point, against which garbage can be judged.
    pub(super) const fn has_point(&self) -> bool {
        self.previous.is_some()
    }

    /// Gives an incarnation without a point the one from which it repeats the states of stale partitions.
    pub(super) fn inherit(&mut self, point: Option<(PointRef, Point)>) {
        self.inherited = point;
    }

    /// Returns the newest point, if it is of the head's incarnation.
    pub(super) fn newest(&self) -> Option<(PointRef, Arc<Point>)> {
        self.head.points.last().cloned().zip(self.previous.clone())
    }

    /// Returns the point that has the last states of the partitions. `known` can have a later time for it.
    pub(super) fn earlier(&self, known: Option<LastPoint>) -> Option<Earlier<'_>> {
        let own = self.head.points.last().zip(self.previous.as_deref());
        let (reference, point) = own.or(self.inherited.as_ref().map(|(reference, point)| (reference, point)))?;
        let time = known.filter(|it| it.number == reference.number).map_or(reference.time, |it| it.current_at);
        Some(Earlier { point, number: reference.number, time })
    }

    /// Returns the partitions that are stale in the last point.
    pub(super) fn stale_partitions(&self) -> &[StalePartition] {
        self.earlier(None).map(|it| it.point.stale.as_slice()).unwrap_or_default()
    }

    /// Notes the partitions that are not ready. Returns those for which the next point still waits.
    pub(super) fn awaited(&mut self, unready: &Unready, patience: Duration) -> Unready {
        let now = Instant::now();
        self.unready_since =
            unready.keys().map(|at| (*at, self.unready_since.get(at).map_or(now, |it| *it))).into_map();
        let stale = self.stale_partitions().iter().map(|it| it.at).into_set();
        let mut awaited = unready.clone();
        awaited
            .retain(|at, _| !stale.contains(at) && self.unready_since.get(at).is_some_and(|it| now - *it < patience));
        awaited
    }

    /// Lets the next point write its image and its components again if they are damaged.
    pub(super) fn forget_damaged(&mut self, damaged: &[Damage]) {
        for Damage { key, .. } in damaged {
            self.image.take_if(|(_, written)| *written == *key);
            self.components.retain(|_, written| *written != *key);
        }
    }

    /// Returns true if the newest point needs a damaged object that the next one would not. The packs of stale partitions stay.
    pub(super) fn can_replace_any(&self, damaged: &[Damage]) -> bool {
        let Some((reference, point)) = self.newest().filter(|_| !damaged.is_empty()) else { return false };
        let stale = point.stale.iter().map(|it| it.at).into_set();
        let used = point.partitions().filter(|(at, _)| !stale.contains(at)).map(|(_, it)| it.stream).into_set();
        let streams = used.into_iter().filter_map(|position| point.streams.get(position));
        let packs = streams.flat_map(|it| it.packs.iter().map(move |pack| keys::pack(it.id, pack.number)));
        let components = point.plugins.iter().map(|(_, key)| key.clone());
        let replaceable = packs.chain(components).chain([reference.key(), reference.image.clone()]).into_set();
        damaged.iter().any(|damage| replaceable.contains(&damage.key))
    }

    pub(super) fn basis(&self, damaged: &[Damage]) -> Basis {
        let streams = self.previous.iter().flat_map(|point| &point.streams).map(|stream| stream.id).collect();
        let index = self.previous.as_ref().map_or(0, |point| point.index);
        let damaged_packs =
            damaged.iter().filter(|it| it.key.starts_with(keys::PACKS)).map(|it| it.key.clone()).into_set();
        Basis { incarnation: self.head.incarnation, index, streams, damaged_packs }
    }

    pub(super) fn last_point(&self) -> Option<LastPoint> {
        self.head.points.last().map(|point| LastPoint {
            number: point.number,
            time: point.time,
            current_at: point.time,
        })
    }

    /// Returns true if the newest point has this metadata, the progress that the nodes have reported, and the same stale
    /// partitions.
    pub(super) fn is_current(&mut self, image: &Image, progress: &[u64], unready: &Unready) -> bool {
        if !self.stale_partitions().iter().map(|it| &it.at).eq(unready.keys()) {
            return false;
        }
        // An idle cluster is spared the comparison of all partitions.
        let state = Some((image.index(), progress.to_vec()));
        if self.current_with != state {
            self.current_with = state.filter(|_| self.has_state(image, progress));
        }
        self.current_with.is_some()
    }

    fn has_state(&self, image: &Image, progress: &[u64]) -> bool {
        let (Some(point), Some(newest), Some((written, key))) = (&self.previous, self.head.points.last(), &self.image)
        else {
            return false;
        };
        newest.image == *key && cut::is_current(point, image, progress) && *written == essence(image)
    }

    /// Writes the components and the image if they are new, then the point, and then the head.
    pub(super) async fn add_point(
        &mut self,
        (context, components): (&Context, &dyn Components),
        image: &Image,
        NextPoint { time, topics, streams, stale }: NextPoint,
    ) -> Result<LastPoint, Obstacle> {
        let continues = self.previous.as_ref().is_none_or(|point| cut::descends_from(image, point));
        if !continues || image.owned_incarnation() != Some(self.head.incarnation) {
            self.is_stale = true;
            return Err("the cluster has claimed its bucket again".to_owned().into());
        }
        let (number, random) = (self.head.points.last().map_or(1, |point| point.number + 1), context.random.u64());
        let plugins = self.write_components((context, components), number, image).await?;
        let image_key = self.write_image(context, number, image).await?;
        let newest = PointRef {
            number,
            random,
            incarnation: self.head.incarnation,
            time,
            image: image_key,
            precedes_deletion: false,
        };
        let origin = Some(self.head.origin_of(&newest).into());
        let point = Arc::new(Point { index: image.index(), topics, streams, plugins, stale, origin });
        let (shared, key) = (Arc::clone(&point), keys::point(number, random));
        write_object(context, &key, move || section::encode(&*shared)).await?;
        let mut head = self.head.clone();
        if let Some((last, previous)) = head.points.last_mut().zip(self.previous.as_ref()) {
            last.precedes_deletion = previous.topics.iter().any(|topic| image.topic_by_id(topic.id).is_none());
        }
        let mut head = head.with_point(newest, &point);
        // The last point without these stale partitions has whole transactions.
        expiry::thin(&mut head.points, point.stale.iter().filter_map(|it| it.last_point).min());
        self.write_head(context, head).await?;
        self.components = point.plugins.iter().cloned().into_map();
        self.previous = Some(point);
        self.current_with = None;
        self.inherited = None;
        Ok(LastPoint { number, time, current_at: time })
    }

    /// Writes the head without the expired points.
    pub(super) async fn expire(&mut self, context: &Context, expiry: Expiry) -> Result<(), Obstacle> {
        let mut head = self.head.clone();
        expiry.apply(&mut head);
        self.write_head(context, head).await
    }

    /// Returns the version of the head in the bucket, unless another writer has changed it.
    pub(super) async fn check_head(&mut self, context: &Context) -> Result<Version, Obstacle> {
        match Head::load(&context.bucket).await {
            Ok(Some((found, version))) if found == self.head => Ok(version),
            Err(error) if error.is_outage() => Err(error.into()),
            _ => {
                self.is_stale = true;
                Err(format!("another writer has changed the head of {}", context.bucket.url()).into())
            }
        }
    }

    async fn write_head(&mut self, context: &Context, head: Head) -> Result<(), Obstacle> {
        // The condition alone would not notice an emptied bucket, because MinIO accepts `If-Match` for a missing object.
        let version = self.check_head(context).await?;
        let head = Head { random: context.random.u64(), ..head };
        self.is_stale = true;
        head.store(&context.bucket, Some(version)).await?;
        (self.head, self.is_stale) = (head, false);
        Ok(())
    }

    /// Returns the keys of the components of an image that are not built in.
    async fn write_components(
        &mut self,
        (context, components): (&Context, &dyn Components),
        number: u64,
        image: &Image,
    ) -> Result<Vec<(ContentHash, String)>, Obstacle> {
        let names: BTreeMap<ContentHash, String> = image.plugins().map(|it| (it.hash, it.name.clone())).into_map();
        let mut plugins = Vec::new();
        for (hash, name) in names {
            if let Some(key) = self.components.get(&hash) {
                plugins.push((hash, key.clone()));
                continue;
            }
            let loaded = components.load(hash).await;
            let loaded = loaded.map_err(|reason| format!("the component of the plugin {name} is missing: {reason}"))?;
            let Some(bytes) = loaded else { continue };
            let key = keys::plugin(number, context.random.u64(), hash);
            write_sealed(context, &key, move || Ok(bytes)).await?;
            self.components.insert(hash, key.clone());
            plugins.push((hash, key));
        }
        Ok(plugins)
    }

    /// Returns the key of an image with the same essence.
    async fn write_image(&mut self, context: &Context, number: u64, image: &Image) -> Result<String, Obstacle> {
        let wanted = essence(image);
        if let Some((_, key)) = self.image.as_ref().filter(|(written, _)| *written == wanted) {
            return Ok(key.clone());
        }
        let (key, stored) = (keys::image(number, context.random.u64()), image.without_archives());
        let defaults = crate::restore::defaults_in_force(&context.partitions.keys(), image, context.cluster.node_id());
        let stored = stored.with_defaults(defaults);
        let encode = move || encode_image(&stored).map(Bytes::from).map_err(FormatError::Json);
        write_sealed(context, &key, encode).await?;
        self.image = Some((wanted, key.clone()));
        Ok(key)
    }
}

/// Writes an object that is encoded on another thread.
async fn write_object(
    context: &Context,
    key: &str,
    encode: impl FnOnce() -> Result<Bytes, FormatError> + Send + 'static,
) -> Result<(), Obstacle> {
    let encoded = context.offload.call(encode).await;
    let encoded = encoded.ok_or_else(|| format!("cannot encode {key}: the node shuts down"))?;
    let bytes = encoded.map_err(|reason| format!("cannot encode {key}: {reason}"))?;
    Ok(context.bucket.create(key, vec![bytes]).await?)
}

/// Writes an encrypted object.
async fn write_sealed(
    context: &Context,
    key: &str,
    content: impl FnOnce() -> Result<Bytes, FormatError> + Send + 'static,
) -> Result<(), Obstacle> {
    let (seal, random, name) = (context.seal.clone(), Arc::clone(&context.random), key.to_owned());
    write_object(context, key, move || Ok(seal.seal(&name, &section::frame(&content()?)?, &*random))).await
}
