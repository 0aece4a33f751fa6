//! Finds the restore points of a bucket, also if its head is missing, damaged, or was replaced by an older version.

use super::{Backup, RestoreError};
use crate::listing::{Listing, list_points};
use futures::future::BoxFuture;
use millrace_bucket::{BucketError, Head, PointOrigin, PointRef, StoreError, Version, keys, section};
use millrace_config::units::timestamp_text;
use millrace_model::message;
use std::collections::BTreeMap;

/// The owner and the restore points of a bucket.
#[derive(Clone, Debug)]
pub struct FoundHead {
    /// The head as it should be.
    pub head: Head,
    /// What is wrong with the object, and what was done instead.
    pub fault: Option<String>,
    /// The version of the object, if it exists.
    pub(super) version: Option<Version>,
}

impl Backup {
    /// Returns the head of [`Self::find_head`].
    ///
    /// # Errors
    /// Fails like that.
    pub fn head(&self) -> BoxFuture<'_, Result<Head, RestoreError>> {
        Box::pin(async move { Ok(self.find_head().await?.head) })
    }

    /// Reads the head, and adds the restore points that it lacks from a listing. It writes nothing.
    ///
    /// # Errors
    /// Fails if the bucket has neither a head nor a point, if it has another key, or if the store fails.
    pub fn find_head(&self) -> BoxFuture<'_, Result<FoundHead, RestoreError>> {
        Box::pin(async move {
            let found = self.read_or_rebuild_head().await?;
            if found.fault.is_some() {
                return Ok(found);
            }
            let last = found.head.points.last().map_or(0, |it| it.number);
            let mut listing = match list_points(&self.bucket, last).await {
                // An intact bucket can be restored with credentials that cannot list.
                Err(BucketError::Store { source: StoreError::Denied(_), .. }) => return Ok(found),
                listing => listing?,
            };
            listing.points.retain(|it| continues(&found.head, &it.origin));
            let newest = listing.points.last().map_or(last, |it| it.origin.reference.number);
            // Each point is written before its head, so a head that lacks only one has no fault.
            let mut fault = None;
            if newest > last + 1 {
                let again = self.read_or_rebuild_head().await?;
                if again.head != found.head {
                    return Ok(again);
                }
                let cause =
                    format!("{}/{} is an old version, which ends at point {last}", self.bucket.url(), keys::HEAD);
                fault = Some(describe(&cause, &listing));
            }
            Ok(FoundHead { head: with_listed(found.head, listing), fault, version: found.version })
        })
    }

    /// Like [`Self::find_head`], but trusts a head that can be read.
    pub(super) async fn read_or_rebuild_head(&self) -> Result<FoundHead, RestoreError> {
        let found = match Head::load(&self.bucket).await {
            Ok(Some((head, version))) => FoundHead { head, fault: None, version: Some(version) },
            Ok(None) => self.rebuild_head(None).await?,
            Err(error @ BucketError::Damaged { .. }) => {
                let object = self.bucket.get(keys::HEAD).await?;
                // The version must not be that of a head which its owner has repaired meanwhile.
                match section::decode::<Head>(&object.bytes).ok() {
                    Some(head) => FoundHead { head, fault: None, version: Some(object.version) },
                    None => FoundHead { version: Some(object.version), ..self.rebuild_head(Some(error)).await? },
                }
            }
            Err(error) => return Err(error.into()),
        };
        if !self.seal.matches(&found.head.key_check) {
            return Err(RestoreError::WrongKey(self.bucket.url().to_owned()));
        }
        Ok(found)
    }

    /// Makes a head from a listing. `damage` is the error of the object, if it exists.
    async fn rebuild_head(&self, damage: Option<BucketError>) -> Result<FoundHead, RestoreError> {
        let url = self.bucket.url();
        let cause = damage.as_ref().map_or_else(|| format!("{url}/{} is missing", keys::HEAD), ToString::to_string);
        let listing = list_points(&self.bucket, 0).await?;
        let Some(newest) = listing.points.last() else {
            return Err(RestoreError::NotFound(match (listing.unusable.last(), damage) {
                (Some((_, reason)), _) => message!("{cause}, and no restore point can be used without it: {reason}"),
                (None, Some(_)) => message!("{cause}, and the bucket has no restore point"),
                (None, None) => message!(
                    "{url} has no restore point and no object `head`: no cluster has used it, its volume is not mounted, \
                     or its objects are lost"
                ),
            }));
        };
        let empty = Head {
            cluster_id: newest.origin.cluster_id.clone(),
            incarnation: newest.origin.reference.incarnation,
            random: 0,
            key_check: newest.origin.key_check.clone(),
            points: Vec::new(),
            plugins: BTreeMap::new(),
        };
        let fault = Some(describe(&cause, &listing));
        Ok(FoundHead { head: with_listed(empty, listing), fault, version: None })
    }
}

/// Returns true if a point was made after those of a head. Otherwise it is left from a history that was given up.
fn continues(head: &Head, origin: &PointOrigin) -> bool {
    let is_later = |newest: &PointRef| origin.reference.time > newest.time;
    origin.reference.incarnation >= head.incarnation
        && head.points.last().map_or(origin.cluster_id == head.cluster_id, is_later)
}

/// Returns a head with further points, and with the owner that has made the last one.
fn with_listed(mut head: Head, listing: Listing) -> Head {
    for point in listing.points {
        head.cluster_id.clone_from(&point.origin.cluster_id);
        head.incarnation = point.origin.reference.incarnation;
        head = point.append_to(head);
    }
    head
}

/// Returns the text about a head that a listing has replaced.
fn describe(cause: &str, listing: &Listing) -> String {
    let Some(newest) = listing.points.last().map(|it| &it.origin.reference) else { return cause.to_owned() };
    let time = timestamp_text(newest.time.get());
    let number = newest.number;
    let later = listing.unusable.last().filter(|(unusable, _)| *unusable > number);
    let later = later.map(|(_, reason)| format!("; a later one cannot be used: {reason}")).unwrap_or_default();
    format!("{cause}; the restore points up to {number} of {time} were found by listing the bucket{later}")
}
