//! ElectLeaders (43), versions 0 to 2: elects the preferred leaders of partitions, or any living replica of partitions without a leader (KIP-460).
//!
//! Version 0 elects preferred leaders only, version 1 adds the type of the election and an error for the whole request. Without a list of partitions, all
//! are asked for, and those that need no election are left out of the response.

use super::once::each_topic_once;
use super::{RequestContext, errors, text};
use millrace_access::Operation;
use millrace_metadata::{Command, ElectionKind, Image, Response};
use millrace_model::{IntoOrdered as _, PartitionId, TopicPartition};
use millrace_protocol::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};
use millrace_protocol::messages::{ElectLeadersRequest, ElectLeadersResponse, TopicName};
use millrace_protocol::{ErrorCode, StrBytes};
use std::collections::BTreeMap;

/// The types of elections.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// The partitions of a topic whose errors are explained. A message is many times as large as the four bytes that ask for it.
const MOST_MESSAGES: usize = 10;

/// The partitions that the request names.
type Wanted = Vec<(TopicName, Vec<i32>)>;

/// The result of a partition, by its topic and index.
type Results = BTreeMap<TopicPartition, (ErrorCode, Option<StrBytes>)>;

pub(super) async fn handle(cx: RequestContext, request: ElectLeadersRequest) -> ElectLeadersResponse {
    let context = &cx.server;
    let wanted = request.topic_partitions.map(|topics| {
        let named = topics.into_iter().map(|topic| (topic.topic, topic.partitions));
        each_topic_once(named)
    });
    if let Err((code, message)) = cx.check_cluster(Operation::Alter) {
        return refuse(cx.version, wanted, code, &message);
    }
    let kind = match request.election_type {
        PREFERRED => ElectionKind::Preferred,
        UNCLEAN => ElectionKind::Unclean,
        other => {
            let reason = format!("Unknown election type {other}");
            return refuse(cx.version, wanted, ErrorCode::InvalidRequest, &reason);
        }
    };
    if request.timeout_ms <= 0 {
        return refuse(cx.version, wanted, ErrorCode::RequestTimedOut, "The request timed out.");
    }
    let image = context.cluster.image();
    let partitions = wanted.as_ref().map(|wanted| known(&image, wanted));
    let results = match context.cluster.propose(Command::ElectLeaders { partitions, kind }).await {
        Ok(Response::Elected(elected)) => elected.into_iter().map(|(at, elected)| match elected {
            Ok(_) => (at, (ErrorCode::None, None)),
            Err(error) => (at, (errors::apply(&error), Some(text(error.to_string())))),
        }),
        Ok(_) => return refuse(cx.version, wanted, ErrorCode::UnknownServerError, "The election has no result."),
        Err(error) => return refuse(cx.version, wanted, errors::propose(&error), &error.to_string()),
    };
    let results: Results = results.into_map();
    for (at, _) in results.iter().filter(|(_, (error, _))| error.is_none()) {
        let topic = image.topic_by_id(at.topic).map_or("", |topic| &topic.name);
        cx.changed(&format!("leader of partition {topic}-{}", at.partition));
    }
    context.partitions.nearly_in_line_with(context.cluster.image().index()).await;
    let topics = match wanted {
        Some(wanted) => wanted.into_iter().map(|(topic, indexes)| named(&image, &results, topic, &indexes)).collect(),
        None => all(&context.cluster.image(), &results),
    };
    ElectLeadersResponse::default().with_replica_election_results(topics)
}

fn known(image: &Image, wanted: &Wanted) -> Vec<TopicPartition> {
    let found = wanted.iter().flat_map(|(topic, indexes)| {
        let topic = image.topic(topic);
        indexes.iter().filter_map(move |index| {
            let (topic, index) = (topic?, PartitionId::new(*index));
            topic.partition(index).map(|_| topic.at(index))
        })
    });
    found.collect()
}

/// Returns the results of a topic that the request names.
fn named(image: &Image, results: &Results, topic: TopicName, indexes: &[i32]) -> ReplicaElectionResult {
    let id = image.topic(&topic).map(|topic| topic.id);
    let partitions = indexes.iter().enumerate().map(|(place, index)| {
        let at = id.map(|id| TopicPartition { topic: id, partition: PartitionId::new(*index) });
        let (error, message) = at.and_then(|at| results.get(&at).cloned()).unwrap_or_else(|| {
            let what = if id.is_some() {
                format!("partition as {}-{index}", topic.as_str())
            } else {
                format!("topic as {:.250}", topic.as_str())
            };
            (ErrorCode::UnknownTopicOrPartition, (place < MOST_MESSAGES).then(|| text(format!("No such {what}"))))
        });
        result(*index, error, message)
    });
    let partitions = partitions.collect();
    ReplicaElectionResult::default().with_topic(topic).with_partition_result(partitions)
}

/// Returns the results of all topics in which an election took place or failed.
fn all(image: &Image, results: &Results) -> Vec<ReplicaElectionResult> {
    let mut topics = BTreeMap::<_, Vec<PartitionResult>>::new();
    for (at, (error, message)) in results {
        topics.entry(at.topic).or_default().push(result(at.partition.get(), *error, message.clone()));
    }
    let named = topics.into_iter().filter_map(|(id, partitions)| {
        let name = TopicName(text(&image.topic_by_id(id)?.name));
        Some(ReplicaElectionResult::default().with_topic(name).with_partition_result(partitions))
    });
    named.collect()
}

fn result(index: i32, error: ErrorCode, message: Option<StrBytes>) -> PartitionResult {
    PartitionResult::default().with_partition_id(index).with_error_code(error.code()).with_error_message(message)
}

/// Returns the response to a request that failed as a whole.
fn refuse(version: i16, wanted: Option<Wanted>, error: ErrorCode, reason: &str) -> ElectLeadersResponse {
    let topics = wanted.unwrap_or_default().into_iter().map(|(topic, indexes)| {
        let message = |place| (place < MOST_MESSAGES).then(|| text(reason));
        let partitions = indexes.into_iter().enumerate().map(|(place, index)| result(index, error, message(place)));
        ReplicaElectionResult::default().with_topic(topic).with_partition_result(partitions.collect())
    });
    let response = ElectLeadersResponse::default().with_replica_election_results(topics.collect());
    if version == 0 { response } else { response.with_error_code(error.code()) }
}
