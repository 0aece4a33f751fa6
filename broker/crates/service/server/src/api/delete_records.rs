//! DeleteRecords (21), versions 0 to 2: moves the log start offset of partitions; −1 stands for the high watermark.
//!
//! The response waits for the in-sync followers, up to `timeout_ms` (KIP-107). If the cluster has a bucket, it also waits
//! until the metadata has trimmed the archives. A leader that has lost its log would otherwise download the deleted records.

use super::list_offsets::missing;
use super::{RequestContext, errors};
use millrace_access::{Operation, Resource};
use millrace_cluster::ClusterHandle;
use millrace_metadata::{ArchiveChange, ArchiveStep, BucketChange, Command, Image, InternalTopic};
use millrace_model::{LeaderEpoch, Offset, PartitionId, duration_of};
use millrace_partition::{DeleteRecordsError, PartitionHandle};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::delete_records_request::DeleteRecordsTopic;
use millrace_protocol::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use millrace_protocol::messages::{DeleteRecordsRequest, TopicName};
use std::collections::BTreeMap;
use tokio::time::{Instant, timeout_at};

/// The most trims in one command.
const TRIMS: usize = 1000;

/// The deletion of records in one partition.
struct Deletion {
    partition: PartitionHandle,
    /// The leader epoch under which it began.
    epoch: LeaderEpoch,
    /// The new log start offset.
    outcome: Result<Offset, ErrorCode>,
}

impl Deletion {
    /// Returns the trim that the archive of the partition still needs.
    fn trim(&self, image: &Image) -> Option<ArchiveChange> {
        let (at, start) = (self.partition.id(), self.outcome.ok()?);
        let change = ArchiveChange { at, leader_epoch: self.epoch, step: ArchiveStep::Trim { start, left: None } };
        // An archive without parts needs it too, because its first part can be under way.
        (image.bucket().is_some() && image.archive(at).start < start).then_some(change)
    }
}

pub(super) async fn handle(cx: RequestContext, request: DeleteRecordsRequest) -> DeleteRecordsResponse {
    let (mut found, mut topics) = (Vec::new(), Vec::new());
    for (topic, partitions) in each_once(&request.topics) {
        let is_allowed = cx.allows(Operation::Delete, Resource::topic(topic));
        let find = |index| match is_allowed {
            true => partition(&cx, topic, PartitionId::new(index)),
            false => Err(ErrorCode::TopicAuthorizationFailed),
        };
        let results = partitions.into_iter().map(|(index, offset)| match find(index) {
            Ok(partition) => {
                found.push((partition, offset));
                response(index, Ok(0))
            }
            Err(error) => response(index, Err(error)),
        });
        topics.push(DeleteRecordsTopicResult::default().with_name(topic.clone()).with_partitions(results.collect()));
    }
    let results = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    let results = results.filter(|result| result.error_code == ErrorCode::None.code());
    let until = Instant::now() + duration_of(request.timeout_ms);
    let mut deletions = Vec::with_capacity(found.len());
    let leaderships = Vec::from_iter(found.iter().map(|(partition, _)| (partition.clone(), partition.leader_epoch())));
    let deleted = cx.server.partitions.delete_records(found).await;
    for ((partition, epoch), outcome) in leaderships.into_iter().zip(deleted) {
        if let Ok(start) = &outcome {
            cx.changed(&format!("records of partition {}-{} before {start}", partition.topic(), partition.index()));
        }
        deletions.push(Deletion { partition, epoch, outcome: outcome.map_err(|error| code(&error)) });
    }
    trim_archives(&cx.server.cluster, &mut deletions).await;
    for (result, Deletion { partition, outcome, .. }) in results.collect::<Vec<_>>().into_iter().zip(deletions) {
        let outcome = match outcome {
            Ok(start) => match timeout_at(until, partition.deleted_everywhere(start)).await {
                Ok(done) => done.map(|()| start.get()).map_err(|error| errors::append(&error)),
                Err(_) => Err(ErrorCode::RequestTimedOut),
            },
            Err(error) => Err(error),
        };
        *result = response(result.partition_index, outcome);
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

/// Deletes the records from the archives, too. A deletion for which that fails gets a retriable error.
async fn trim_archives(cluster: &ClusterHandle, deletions: &mut [Deletion]) {
    let image = cluster.image();
    let trims = Vec::from_iter(deletions.iter().filter_map(|deletion| deletion.trim(&image)));
    if trims.is_empty() {
        return;
    }
    for some in trims.chunks(TRIMS) {
        if let Err(error) = cluster.propose(Command::Bucket(BucketChange::Archives(some.to_vec()))).await {
            tracing::warn!(%error, "deleted records may remain in the backup, so DeleteRecords must be repeated");
            break;
        }
    }
    let image = cluster.image();
    for deletion in deletions {
        if let Some(trim) = deletion.trim(&image) {
            let leads = image.partition(trim.at).is_some_and(|(_, it)| it.leader_epoch == trim.leader_epoch);
            deletion.outcome = Err(if leads { ErrorCode::RequestTimedOut } else { ErrorCode::NotLeaderOrFollower });
        }
    }
}

/// Returns the offset of each partition. If the request names a partition twice, the last offset counts.
fn each_once(topics: &[DeleteRecordsTopic]) -> BTreeMap<&TopicName, BTreeMap<i32, i64>> {
    let mut wanted = BTreeMap::<&TopicName, BTreeMap<i32, i64>>::new();
    for topic in topics {
        for partition in &topic.partitions {
            wanted.entry(&topic.name).or_default().insert(partition.partition_index, partition.offset);
        }
    }
    wanted
}

fn partition(cx: &RequestContext, topic: &str, index: PartitionId) -> Result<PartitionHandle, ErrorCode> {
    if cx.server.cluster.image().topic(topic).is_some_and(|topic| topic.view_of.is_some()) {
        return Err(ErrorCode::InvalidRequest);
    }
    match cx.server.partitions.topic_named(topic).and_then(|topic| topic.get(index).cloned()) {
        None => Err(missing(cx, topic, index)),
        Some(_) if InternalTopic::of(topic).is_some() => Err(ErrorCode::InvalidTopicException),
        Some(handle) => Ok(handle),
    }
}

fn code(error: &DeleteRecordsError) -> ErrorCode {
    match error {
        DeleteRecordsError::Policy { .. } | DeleteRecordsError::ReadReplica { .. } => ErrorCode::PolicyViolation,
        DeleteRecordsError::OutOfRange { .. } => ErrorCode::OffsetOutOfRange,
        DeleteRecordsError::Untrimmed { .. } => ErrorCode::RequestTimedOut,
        DeleteRecordsError::Log(error) => errors::append(error),
    }
}

fn response(index: i32, outcome: Result<i64, ErrorCode>) -> DeleteRecordsPartitionResult {
    let (start, error) = match outcome {
        Ok(start) => (start, ErrorCode::None),
        Err(error) => (-1, error),
    };
    DeleteRecordsPartitionResult::default()
        .with_partition_index(index)
        .with_low_watermark(start)
        .with_error_code(error.code())
}
