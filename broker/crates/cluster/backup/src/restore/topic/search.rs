//! Finds a topic in the restore points by its name, which several topics can have had.

use crate::restore::{Backup, FoundHead, LoadedPoint, PointChoice, RestoreError, all};
use futures::future::BoxFuture;
use millrace_bucket::{BucketError, Head, Point, PointRef};
use millrace_config::units::timestamp_text;
use millrace_metadata::{CONSUMER_OFFSETS, Image, SHARE_GROUP_STATE, TRANSACTION_STATE, Topic};
use millrace_model::{Message, Timestamp, TopicId, message};
use std::sync::Arc;

/// The restore points that are searched at the same time.
const POINTS_AT_ONCE: usize = 8;

/// A topic in a restore point.
#[derive(Clone, Debug)]
pub struct StoredTopic {
    /// The restore point.
    pub loaded: LoadedPoint,
    /// The topic as it was then.
    pub topic: Arc<Topic>,
    /// The reasons why it may not be all that was asked for.
    pub warnings: Vec<Message>,
}

/// A deleted topic in the last restore point that has it.
#[derive(Clone, Debug)]
pub struct TopicCandidate {
    id: TopicId,
    /// The number of the point.
    pub point: u64,
    /// Its time.
    pub time: Timestamp,
    /// The number of partitions.
    pub partitions: usize,
    /// The number of offsets in all of them.
    pub records: i64,
    /// Earlier points that have the topic and other images, newest first.
    earlier: Vec<u64>,
}

/// The result of a search.
#[derive(Debug)]
pub enum FoundTopic {
    /// The topic.
    One(Box<StoredTopic>),
    /// Several deleted topics have had the name, and no restore point was chosen. The newest comes first.
    Several(Vec<TopicCandidate>),
}

/// What the restore points have of the deleted topics with one name.
#[derive(Debug, Default)]
struct Search {
    candidates: Vec<TopicCandidate>,
    /// The numbers of the points that are missing or damaged.
    unreadable: Vec<(u64, BucketError)>,
}

impl Search {
    /// The points must come newest first.
    fn add(&mut self, reference: &PointRef, point: &Point, name: &str, current: &Image) {
        let named = point.topics.iter().find(|topic| topic.name == name);
        let Some(topic) = named.filter(|topic| current.topic_by_id(topic.id).is_none()) else { return };
        match self.candidates.iter_mut().find(|known| known.id == topic.id) {
            Some(known) => known.earlier.push(reference.number),
            None => self.candidates.push(TopicCandidate {
                id: topic.id,
                point: reference.number,
                time: reference.time,
                partitions: topic.partitions.len(),
                records: topic.partitions.iter().map(|it| it.end.get() - it.start.get()).sum(),
                earlier: Vec::new(),
            }),
        }
    }
}

impl Backup {
    /// Finds a topic by its name: in the chosen restore point, or else the deleted one in the last point that has it.
    ///
    /// # Errors
    /// Fails if there is none, or if the store fails.
    pub fn find_topic<'a>(
        &'a self,
        name: &'a str,
        choice: Option<PointChoice>,
        current: &'a Image,
    ) -> BoxFuture<'a, Result<FoundTopic, RestoreError>> {
        Box::pin(async move {
            let FoundHead { head, fault, .. } = self.find_head().await?;
            let search = self.search(&head, name, current).await?;
            let mut stored = match (choice, search.candidates.as_slice()) {
                (Some(choice), _) => self.load_topic(&head, choice, name).await?,
                (None, []) => return Err(not_found(name, current, &search)),
                (None, [only]) => self.load_last(&head, only, name, &search).await?,
                (None, several) => return Ok(FoundTopic::Several(several.to_vec())),
            };
            stored.warnings.extend(fault.into_iter().map(Message::from));
            for candidate in &search.candidates {
                let TopicCandidate { id, point, records, .. } = *candidate;
                let time = timestamp_text(candidate.time.get());
                if id != stored.topic.id {
                    stored.warnings.push(message!(
                        "another deleted topic had the name {name}, with {records} records in point {point} of {time}"
                    ));
                } else if point == stored.loaded.reference.number
                    && !(stored.loaded.image.is_closed(id) && current.was_saved(id))
                {
                    stored.warnings.push(message!(
                        "the last records may be lost: any that were written after {time} could not be uploaded before \
                         the deletion"
                    ));
                }
            }
            Ok(FoundTopic::One(Box::new(stored)))
        })
    }

    async fn search(&self, head: &Head, name: &str, current: &Image) -> Result<Search, RestoreError> {
        // Points with the same image have the same topics, so the last one that can be read stands for them.
        let runs: Vec<&[PointRef]> = head.points.chunk_by(|a, b| a.image == b.image).rev().collect();
        let mut search = Search::default();
        for some in runs.chunks(POINTS_AT_ONCE) {
            let mut requests = Vec::new();
            for run in some {
                requests.push(self.read_backwards(run));
            }
            for (reference, point) in all(requests).await.into_iter().flatten() {
                match point {
                    Ok(point) => search.add(reference, &point, name, current),
                    Err(error) if error.is_outage() => return Err(error.into()),
                    Err(error) => search.unreadable.push((reference.number, error)),
                }
            }
        }
        Ok(search)
    }

    /// Reads points from the last one on, until one is intact or the store fails.
    async fn read_backwards<'a>(&self, points: &'a [PointRef]) -> Vec<(&'a PointRef, Result<Point, BucketError>)> {
        let mut outcomes = Vec::new();
        for reference in points.iter().rev() {
            let point = self.point(reference).await;
            let is_damaged = point.as_ref().is_err_and(|error| !error.is_outage());
            outcomes.push((reference, point));
            if !is_damaged {
                break;
            }
        }
        outcomes
    }

    /// Loads a topic from the last of its points whose image is intact.
    async fn load_last(
        &self,
        head: &Head,
        candidate: &TopicCandidate,
        name: &str,
        search: &Search,
    ) -> Result<StoredTopic, RestoreError> {
        let mut passed_over = Vec::new();
        for (number, error) in &search.unreadable {
            if *number > candidate.point {
                passed_over.push(message!("point {number} may have later records, but cannot be read: {error}"));
            }
        }
        let mut number = candidate.point;
        let mut earlier = candidate.earlier.iter();
        loop {
            match (self.load_topic(head, PointChoice::Number(number), name).await, earlier.next()) {
                (Ok(mut stored), _) => {
                    stored.warnings.extend(passed_over);
                    return Ok(stored);
                }
                (Err(error), Some(next)) if !error.is_outage() => {
                    passed_over.push(message!("point {number} may have later records, but cannot be read: {error}"));
                    number = *next;
                }
                (Err(error), _) => return Err(error),
            }
        }
    }

    async fn load_topic(&self, head: &Head, choice: PointChoice, name: &str) -> Result<StoredTopic, RestoreError> {
        let loaded = self.load_intact(head, choice).await?;
        let Some(topic) = loaded.image.topic(name).filter(|topic| topic.view_of.is_none()).cloned() else {
            let number = loaded.reference.number;
            let reason = message!("restore point {number} has no topic {name:.250} with records of its own");
            return Err(RestoreError::NotFound(reason));
        };
        let warnings = shortcomings(&loaded, &topic);
        Ok(StoredTopic { loaded, topic, warnings })
    }
}

/// Returns what a restore point is known to lack of a topic.
fn shortcomings(loaded: &LoadedPoint, topic: &Topic) -> Vec<Message> {
    let mut warnings = Vec::from_iter(loaded.detours.iter().cloned().map(Message::from));
    if topic.numbered().any(|(index, _)| !loaded.image.is_backed_up(topic.at(index))) {
        warnings.push("it was left out of the backup, so it comes back without its records".into());
    }
    for stale in &loaded.point.stale {
        let name = loaded.image.topic_by_id(stale.at.topic).map(|it| it.name.as_str());
        let consequence = match name {
            _ if stale.at.topic == topic.id => "its last records could not be uploaded, and transactions can be torn",
            Some(TRANSACTION_STATE) => "a commit that was under way may be undone",
            Some(CONSUMER_OFFSETS | SHARE_GROUP_STATE) => "groups and queues can get older offsets",
            _ => continue,
        };
        let since = stale.last_time.map(|time| format!(" since {}", timestamp_text(time.get()))).unwrap_or_default();
        warnings.push(message!(
            "{} has taken part in no restore point{since}, so {consequence}",
            stale.name,
            since = Message::own(since),
            consequence = Message::from(consequence)
        ));
    }
    warnings
}

fn not_found(name: &str, current: &Image, search: &Search) -> RestoreError {
    let reason = match current.topic(name) {
        Some(topic) if topic.view_of.is_none() => {
            message!("{name} was not deleted; to restore an earlier state, choose a restore point and another name")
        }
        _ => message!("no restore point has a deleted topic {name:.250} with records of its own"),
    };
    RestoreError::NotFound(match search.unreadable.first() {
        Some((number, error)) => message!("{reason}; point {number} cannot be read: {error}"),
        None => reason,
    })
}
