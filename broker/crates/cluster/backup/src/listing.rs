//! Finds restore points without the head, by listing the bucket. Each point repeats its entry of the head.
//!
//! A point is written after everything that it needs, so one that no head has listed yet is complete, too.

use millrace_bucket::keys::{self, Key};
use millrace_bucket::{Bucket, BucketError, Head, Point, PointOrigin};
use millrace_model::join_all;

/// The bucket keeps thousands of points that thinning has removed from the head. So only the newest ones are all read.
const RECENT_POINTS: usize = 100;
/// Maximum number of points that are read of those before them.
const OLDER_POINTS: usize = 200;
/// The points that are read at the same time.
const POINTS_AT_ONCE: usize = 8;

/// A restore point that a listing has found.
#[derive(Debug)]
pub(crate) struct ListedPoint {
    pub(crate) origin: PointOrigin,
    /// The point without its topics and packs.
    summary: Point,
}

impl ListedPoint {
    /// Returns the head with this point as its newest one.
    pub(crate) fn append_to(self, head: Head) -> Head {
        head.with_point(self.origin.reference, &self.summary)
    }
}

/// The result of a listing.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// The points of one history, oldest first.
    pub(crate) points: Vec<ListedPoint>,
    /// The numbers of the points that cannot be used, oldest first, each with the reason.
    pub(crate) unusable: Vec<(u64, String)>,
}

/// Finds the points whose numbers are above `after`. Fails only during an outage of the store.
pub(crate) async fn list_points(bucket: &Bucket, after: u64) -> Result<Listing, BucketError> {
    let found = sample(list_numbered(bucket, keys::POINTS, Some(keys::point(after, u64::MAX))).await?);
    let mut listing = Listing::default();
    for some in found.chunks(POINTS_AT_ONCE) {
        let mut reads = Vec::new();
        for (_, key) in some {
            reads.push(Point::load(bucket, key));
        }
        for (read, (number, key)) in join_all(reads).await.into_iter().zip(some) {
            match read {
                Ok(Point { origin: Some(origin), index, plugins, stale, .. }) => {
                    let summary =
                        Point { index, topics: Vec::new(), streams: Vec::new(), plugins, stale, origin: None };
                    listing.points.push(ListedPoint { origin: *origin, summary });
                }
                Ok(_) => {
                    let reason = format!("{}/{key} does not repeat its entry of the head", bucket.url());
                    listing.unusable.push((*number, reason));
                }
                Err(error) if error.is_outage() => return Err(error),
                Err(error) => listing.unusable.push((*number, error.to_string())),
            }
        }
    }
    keep_one_history(&mut listing.points);
    Ok(listing)
}

/// Returns the keys in a folder that follow `after`, each with the number of its restore point.
pub(crate) async fn list_numbered(
    bucket: &Bucket,
    folder: &str,
    mut after: Option<String>,
) -> Result<Vec<(u64, String)>, BucketError> {
    let mut found = Vec::new();
    loop {
        let page = bucket.list(folder, after.as_deref()).await?;
        let Some(last) = page.last() else { return Ok(found) };
        after = Some(last.key.clone());
        for object in page {
            if let Some(Key::OfPoint(number)) = Key::parse(&object.key) {
                found.push((number, object.key));
            }
        }
    }
}

/// Keeps the last items, and evenly spaced ones from the first on.
fn sample<T>(mut items: Vec<T>) -> Vec<T> {
    let recent = items.split_off(items.len().saturating_sub(RECENT_POINTS));
    let step = items.len().div_ceil(OLDER_POINTS).max(1);
    items.into_iter().step_by(step).chain(recent).collect()
}

/// Removes the points whose numbers were used again, after a failed attempt or by a later incarnation.
fn keep_one_history(points: &mut Vec<ListedPoint>) {
    points.sort_by_key(|it| (it.origin.reference.incarnation, it.origin.reference.number, it.origin.reference.time));
    points.reverse();
    let mut successor = u64::MAX;
    points.retain(|it| {
        let is_earlier = it.origin.reference.number < successor;
        successor = successor.min(it.origin.reference.number);
        is_earlier
    });
    points.reverse();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_has_the_oldest_point_and_all_recent_ones() {
        for count in [0, 1, 300, 301, 20_000] {
            let all: Vec<usize> = (0..count).collect();
            let kept = sample(all.clone());
            assert!(kept.len() <= RECENT_POINTS + OLDER_POINTS && kept.first() == all.first(), "{count}");
            assert!(kept.ends_with(&all[count.saturating_sub(RECENT_POINTS)..]), "{count}");
        }
    }
}
