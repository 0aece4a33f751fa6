//! Writes the head again if it is missing or damaged, and the rest of the bucket shows that it is still the cluster's.
//!
//! The proof has two parts. The newest image and the newest point that can be read are of this cluster and its incarnation, so
//! no successor has used the bucket. And objects from before the loss are still there, so the bucket was neither emptied nor
//! unmounted. The attempt that has missed the head can have written an image and a point, which therefore prove nothing.

use super::Points;
use crate::listing::{ListedPoint, list_numbered, list_points};
use crate::owner::{has_used, load_head};
use crate::restore::open_image;
use millrace_bucket::keys;
use millrace_bucket::{BucketError, Head, PointRef, Version, section};
use millrace_metadata::Image;
use millrace_model::{ProblemSubject, lock};
use millrace_problems::Repaired;
use std::collections::BTreeMap;

impl Points {
    /// Reads the head like [`load_head`], after it has repaired it if that is necessary and safe.
    pub(super) async fn load_or_repair_head(&self) -> Result<Option<(Head, Version)>, BucketError> {
        let bucket = &self.context.bucket;
        let image = self.context.cluster.image();
        let found = load_head(bucket, &image).await;
        let fault = match &found {
            Ok(None) => format!("{}/{} was missing", bucket.url(), keys::HEAD),
            Err(error) if !error.is_outage() => error.to_string(),
            _ => return found,
        };
        let Some(incarnation) = image.owned_incarnation().filter(|_| has_used(bucket, &image)) else { return found };
        let head = match self.rebuild_head(incarnation).await {
            Ok(Some(head)) => head,
            Err(error) if error.is_outage() => return Err(error),
            Ok(None) | Err(_) => return found,
        };
        let replaced = match bucket.get(keys::HEAD).await {
            Ok(object) if section::decode::<Head>(&object.bytes).is_ok() => return load_head(bucket, &image).await,
            Ok(object) => Some(object.version),
            Err(error) if error.is_missing() => None,
            Err(error) => return Err(error),
        };
        head.store(bucket, replaced).await?;
        let cause = format!("the head was written again, and lists {} restore points: {fault}", head.points.len());
        self.context.cluster.problems().report_repair(Repaired::Object, ProblemSubject::Bucket, cause);
        load_head(bucket, &image).await
    }

    /// Returns the head that this node remembers, or else one from a listing. Returns `None` without the proof.
    async fn rebuild_head(&self, incarnation: u64) -> Result<Option<Head>, BucketError> {
        let context = &self.context;
        let Some((number, point_key)) = self.newest_in(keys::POINTS).await? else { return Ok(None) };
        let image_key = self.newest_in(keys::IMAGES).await?.map(|(_, key)| key).unwrap_or_default();
        let random = point_key.rsplit_once('-').and_then(|(_, random)| u64::from_str_radix(random, 16).ok());
        let Some(random) = random else { return Ok(None) };
        let Some(listed) = self.list_own_points(incarnation, &image_key).await? else { return Ok(None) };
        let announced = context.status.last_point().map_or(0, |last| last.number);
        let known = lock(&self.last_head).clone().filter(|head| head.incarnation == incarnation);
        if let Some(head) = known
            && let Some(last) = head.points.last().cloned()
            && last.number >= announced
            && last.number + 1 >= number
        {
            // A damaged point, too, is an object from before the loss.
            if !listed.iter().any(|point| head.points.contains(&point.origin.reference))
                && let Err(error) = last.load(&context.bucket).await
                && (error.is_outage() || error.is_missing())
            {
                return Err(error);
            }
            return Ok(Some(Head { random: context.random.u64(), ..head }));
        }
        let has_older_point = listed.len() > 1;
        if !has_older_point
            && (number < announced || self.find_missing_part(&context.cluster.image(), None).await?.is_some())
        {
            return Ok(None);
        }

        // A point without an origin has neither its time nor the key of its image.
        let time = context.clock.now();
        let reference = PointRef { number, random, incarnation, time, image: image_key, precedes_deletion: false };
        let newest = match reference.load(&context.bucket).await {
            Err(error) if error.is_outage() => return Err(error),
            loaded => loaded.ok(),
        };
        let (cluster_id, random) = (context.cluster.cluster_id(), context.random.u64());
        let key_check = context.seal.key_check(&*context.random);
        let mut head =
            Head { cluster_id, incarnation, random, key_check, points: Vec::new(), plugins: BTreeMap::new() };
        // The next sweep deletes the points that the head does not list.
        for older in listed {
            if older.origin.reference.number < number && older.origin.reference.incarnation <= incarnation {
                head = older.append_to(head);
            }
        }
        let Some(point) = newest else { return Ok(Some(head)) };
        let own = point.origin.as_ref().filter(|origin| origin.reference.incarnation == incarnation);
        let reference = own.map_or(reference, |origin| origin.reference.clone());
        Ok(Some(head.with_point(reference, &point)))
    }

    /// Returns the points that can be read, oldest first, if the newest image or else the newest of them shows that the bucket
    /// is this cluster's.
    async fn list_own_points(
        &self,
        incarnation: u64,
        image_key: &str,
    ) -> Result<Option<Vec<ListedPoint>>, BucketError> {
        let cluster_id = self.context.cluster.cluster_id();
        let is_own =
            |image: &Image| image.cluster_id() == Some(&*cluster_id) && image.owned_incarnation() == Some(incarnation);
        let has_own_image = self.read_image(image_key).await?.as_ref().map(is_own);
        if has_own_image == Some(false) {
            return Ok(None);
        }
        let listed = list_points(&self.context.bucket, 0).await?.points;
        let is_proven = match listed.last().map(|newest| &newest.origin) {
            Some(origin) if origin.cluster_id != cluster_id || origin.reference.incarnation > incarnation => false,
            Some(origin) if origin.reference.incarnation == incarnation => true,
            _ => has_own_image.is_some(),
        };
        Ok(is_proven.then_some(listed))
    }

    /// Returns `None` if the image is missing or damaged.
    async fn read_image(&self, key: &str) -> Result<Option<Image>, BucketError> {
        if key.is_empty() {
            return Ok(None);
        }
        let sealed = match self.context.bucket.get(key).await {
            Ok(object) => object.bytes,
            Err(error) if error.is_outage() => return Err(error),
            Err(_) => return Ok(None),
        };
        let (seal, key) = (self.context.seal.clone(), key.to_owned());
        let decode = move || open_image(&seal, &key, &sealed).ok();
        Ok(self.context.offload.call(decode).await.flatten())
    }

    /// Returns the key in a folder that was written for the latest point, with the number of that point.
    async fn newest_in(&self, folder: &str) -> Result<Option<(u64, String)>, BucketError> {
        Ok(list_numbered(&self.context.bucket, folder, None).await?.into_iter().max())
    }
}
