//! ListOffsets (2), versions 1 to 11: finds offsets by timestamp.
//!
//! Negative timestamps have meanings of their own: −1 is the latest offset, −2 the earliest, −3 that of the record with the
//! largest timestamp (version 7), −4 the earliest on local disk (8), −5 the latest in tiered storage (9), and −6 the earliest
//! that is not in tiered storage yet (11). In a topic without history in the bucket, −4 is the earliest offset and −5 finds
//! nothing. Only a search by a real timestamp reads the bucket.
//!
//! In a view, a search by timestamp continues from the record in the source to the first one that the plugins show.
//!
//! A new leader does not name the latest offset before its high watermark has reached that of the former leader (KIP-207).

use super::RequestContext;
use super::errors::ReadFailure;
use millrace_access::{Operation, Resource};
use millrace_model::batch::HEADER_LEN;
use millrace_model::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicPartition, duration_of, join_all};
use millrace_partition::{FoundOffset, OffsetQuery, PartitionHandle, ReadRequest, View};
use millrace_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use millrace_protocol::messages::{ListOffsetsRequest, TopicName};
use millrace_protocol::{ApiKey, ErrorCode, StrBytes};
use millrace_storage::scan_records;
use millrace_view::{Reading, StoredBatch};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::timeout;

/// The replica id of tools that compare replicas, such as `kafka-replica-verification`.
pub(super) const DEBUGGING: i32 = -2;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The longest search through the plugins of a view.
const VIEW_SEARCH: Duration = Duration::from_secs(1);

/// The response if no record matches.
const NOT_FOUND: FoundOffset =
    FoundOffset { offset: Offset::new(-1), timestamp: Timestamp::NONE, epoch: LeaderEpoch::NONE };

pub(super) async fn handle(cx: RequestContext, request: ListOffsetsRequest) -> ListOffsetsResponse {
    let topics = each_once(&request.topics);
    let lookups = topics.iter().map(|(topic, partitions)| one_topic(&cx, topic, partitions, &request));
    ListOffsetsResponse::default().with_topics(join_all(lookups).await)
}

/// The partitions of a topic by their indexes, each with whether the request names it several times.
type Wanted<'a> = BTreeMap<i32, (&'a ListOffsetsPartition, bool)>;

/// Merges the topics of the request. A partition that it names twice gets one error.
fn each_once(topics: &[ListOffsetsTopic]) -> BTreeMap<&TopicName, Wanted<'_>> {
    let mut merged = BTreeMap::<&TopicName, Wanted<'_>>::new();
    for topic in topics {
        let known = merged.entry(&topic.name).or_default();
        for wanted in &topic.partitions {
            let named = known.entry(wanted.partition_index);
            named.and_modify(|(_, twice)| *twice = true).or_insert((wanted, false));
        }
    }
    merged
}

async fn one_topic(
    cx: &RequestContext,
    topic: &TopicName,
    wanted: &Wanted<'_>,
    request: &ListOffsetsRequest,
) -> ListOffsetsTopicResponse {
    let is_allowed = cx.allows(Operation::Describe, Resource::topic(topic));
    let source = &cx.server.partitions.source_named(topic);
    let named = cx.server.partitions.topic_named(topic);
    let (id, view) = (named.as_ref().map(|it| it.id()), &named.and_then(|it| it.view()));
    let lookups = wanted.values().copied().map(|(wanted, twice)| {
        let index = PartitionId::new(wanted.partition_index);
        async move {
            let mut replica = source.as_ref().and_then(|it| it.replica(index)).cloned();
            // librdkafka does not repeat a query of the watermarks.
            if let Some(source) = source.as_ref().filter(|_| is_allowed && replica.is_none()) {
                cx.server.partitions.open_now(source.name(), index).await;
                // A change of the topic may have replaced its entry meanwhile.
                replica = cx.server.partitions.replica(TopicPartition { topic: source.id(), partition: index });
            }
            let found = match replica {
                _ if !is_allowed => Err(ErrorCode::TopicAuthorizationFailed.into()),
                _ if twice => Err(ErrorCode::InvalidRequest.into()),
                Some(handle) => lookup(cx, handle, view.as_ref(), wanted, request).await,
                None => Err(missing(cx, topic, index).into()),
            };
            if let (Ok(found), EARLIEST | LATEST, Some(topic)) = (&found, wanted.timestamp, id) {
                cx.server.clients.note_start(TopicPartition { topic, partition: index }, cx.client_id(), found.offset);
            }
            response(cx.version, wanted.partition_index, found)
        }
    });
    let lookups: Vec<_> = lookups.collect();
    ListOffsetsTopicResponse::default().with_name(topic.clone()).with_partitions(join_all(lookups).await)
}

/// Returns the error for a partition that this node does not have.
pub(super) fn missing(cx: &RequestContext, topic: &str, index: PartitionId) -> ErrorCode {
    let image = cx.server.cluster.image();
    let source = image.topic(topic).map(|topic| image.source(topic));
    let Some(source) = source.filter(|it| it.partition(index).is_some()) else {
        return ErrorCode::UnknownTopicOrPartition;
    };
    cx.server.partitions.prioritize(&source.name, index);
    ErrorCode::NotLeaderOrFollower
}

/// Compares the leader epoch that a client knows with the current one. A negative epoch is always valid.
pub(super) fn check_epoch(handle: &PartitionHandle, known: i32) -> Result<(), ErrorCode> {
    match known {
        ..0 => Ok(()),
        known if known < handle.leader_epoch().get() => Err(ErrorCode::FencedLeaderEpoch),
        known if known > handle.leader_epoch().get() => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

fn response(version: i16, index: i32, found: Result<FoundOffset, ReadFailure>) -> ListOffsetsPartitionResponse {
    let (found, ReadFailure { code, reason }) = match found {
        Ok(found) => (found, ReadFailure::from(ErrorCode::None)),
        Err(failure) => (NOT_FOUND, failure),
    };
    let reason = reason.filter(|_| ApiKey::ListOffsets.is_flexible(version));
    let response = ListOffsetsPartitionResponse::default()
        .with_partition_index(index)
        .with_error_code(code.code())
        .with_reason(reason.map(|reason| StrBytes::from_string(reason.into())).unwrap_or_default())
        .with_offset(found.offset.get())
        .with_timestamp(found.timestamp.get());
    if version < 4 { response } else { response.with_leader_epoch(found.epoch.get()) }
}

async fn lookup(
    cx: &RequestContext,
    handle: PartitionHandle,
    view: Option<&View>,
    wanted: &ListOffsetsPartition,
    request: &ListOffsetsRequest,
) -> Result<FoundOffset, ReadFailure> {
    check_epoch(&handle, wanted.current_leader_epoch)?;
    let leads = handle.is_leader() && !handle.is_catching_up() && !cx.server.sends_away(&cx.caller);
    if !leads && request.replica_id.0 != DEBUGGING {
        return Err(ErrorCode::NotLeaderOrFollower.into());
    }
    let first_version = match wanted.timestamp {
        MAX_TIMESTAMP => 7,
        EARLIEST_LOCAL => 8,
        LATEST_TIERED => 9,
        EARLIEST_PENDING_UPLOAD => 11,
        // Other negative timestamps have no meaning yet.
        ..EARLIEST_PENDING_UPLOAD => i16::MAX,
        _ => 1,
    };
    if cx.version < first_version {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    let end = match (request.replica_id.0, request.isolation_level) {
        (DEBUGGING, _) => handle.log_end(),
        (_, 1) => handle.last_stable_offset(),
        _ => handle.high_watermark(),
    };
    // A client would take a smaller latest offset than before for the loss of records. It asks again.
    let is_behind = handle.is_behind_former_leader();
    let not_available = if cx.version < 5 { ErrorCode::LeaderNotAvailable } else { ErrorCode::OffsetNotAvailable };
    match wanted.timestamp {
        LATEST if is_behind => Err(not_available.into()),
        LATEST => Ok(FoundOffset { offset: end, timestamp: Timestamp::NONE, epoch: handle.leader_epoch() }),
        time => {
            let query = match time {
                EARLIEST => OffsetQuery::Earliest,
                EARLIEST_LOCAL => OffsetQuery::EarliestLocal,
                LATEST_TIERED => OffsetQuery::LatestArchived,
                EARLIEST_PENDING_UPLOAD => OffsetQuery::EarliestUnarchived,
                MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
                time => OffsetQuery::Since(Timestamp::new(time)),
            };
            let search = handle.find_offset(query, end);
            let found = match search_limit(&handle, request).filter(|_| time >= 0 || time == MAX_TIMESTAMP) {
                Some(limit) => timeout(limit, search).await.map_err(|_| ErrorCode::RequestTimedOut)?,
                None => search.await,
            };
            let mut found = found.map(|found| found.unwrap_or(NOT_FOUND));
            // The record with the largest timestamp may be one that the view hides.
            if let (Ok(found), Some(view)) = (&mut found, view)
                && *found != NOT_FOUND
                && (time >= 0 || time == MAX_TIMESTAMP && !cx.sees(handle.topic()))
            {
                let from = if time >= 0 { FoundOffset { timestamp: Timestamp::new(time), ..*found } } else { *found };
                *found = first_shown(cx, view, &handle, from, end).await;
            }
            let depends_on_end =
                time >= MAX_TIMESTAMP || time == EARLIEST_PENDING_UPLOAD && handle.archive().has_history;
            match found {
                Ok(NOT_FOUND) if is_behind && depends_on_end => Err(not_available.into()),
                Ok(found) => Ok(found),
                Err(error) => {
                    tracing::warn!(%error, "offsets could not be looked up");
                    Err(error.into())
                }
            }
        }
    }
}

/// Returns how long a search by timestamp can take if it may have to wait for the bucket (KIP-1075).
fn search_limit(handle: &PartitionHandle, request: &ListOffsetsRequest) -> Option<Duration> {
    let asked = (request.timeout_ms > 0).then(|| duration_of(request.timeout_ms));
    handle.archive().has_history.then(|| asked.unwrap_or_else(|| handle.settings().remote_search_timeout))
}

/// Returns the first record with at least this timestamp that a view shows in a range. If the plugins fail or take too long, returns the offset that
/// the search has reached, with the timestamp that was asked for: that of a hidden record must not be seen. A consumer that begins there misses no record.
async fn first_shown(
    cx: &RequestContext,
    view: &View,
    source: &PartitionHandle,
    mut from: FoundOffset,
    end: Offset,
) -> FoundOffset {
    let reading = Reading::new(view, &cx.caller.with_roles(&cx.server.cluster.image()));
    let search = async {
        while from.offset < end {
            let (start, time) = (from.offset, from.timestamp);
            let read = source.read(ReadRequest::new(start, end, 1)).batches().await.ok()?;
            let stored = StoredBatch::all(read.slice).next()?;
            let shown = cx.server.views.outcome(&reading, (source.index(), start), stored).await.ok()?;
            let (epoch, next) = (shown.header().leader_epoch, shown.header().next_offset());
            let find = move || match shown.header() {
                header if header.attributes.is_control() || header.records_count == 0 => Ok(None),
                header => {
                    let section = shown.bytes().get(HEADER_LEN..).unwrap_or_default();
                    scan_records(header, section, |offset, at| (start..end).contains(&offset) && at >= time)
                }
            };
            if let Some((offset, timestamp)) = cx.server.partitions.heavy().call(find).await?.ok()? {
                return Some(FoundOffset { offset, timestamp, epoch });
            }
            (from.offset, from.epoch) = (next, epoch);
        }
        Some(NOT_FOUND)
    };
    timeout(VIEW_SEARCH, search).await.ok().flatten().unwrap_or(from)
}
