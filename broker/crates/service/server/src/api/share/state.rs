//! The requests to the share coordinator: InitializeShareGroupState (83), ReadShareGroupState (84), WriteShareGroupState (85),
//! DeleteShareGroupState (86) and ReadShareGroupStateSummary (87).
//!
//! Nodes send them. Each partition succeeds or fails by itself.

use super::wire;
use crate::api::errors::Refusal;
use crate::api::{RequestContext, text};
use millrace_access::Operation as Right;
use millrace_coordinator::share_state::{Operation, ShareState, StateKey};
use millrace_metadata::Feature;
use millrace_protocol::messages::*;
use uuid::Uuid;

/// The most batches in the response to one request. It can name a large state many times.
const MOST_BATCHES: usize = 1 << 20;

/// Runs the operations of one request.
struct Runner<'a> {
    cx: &'a RequestContext,
    group: &'a str,
    /// Why all are refused.
    refusal: Option<Refusal>,
}

impl<'a> Runner<'a> {
    fn new(cx: &'a RequestContext, group: &'a str) -> Self {
        let refusal = match cx.check_cluster(Right::ClusterAction) {
            Ok(()) => cx.require(Feature::Share).err(),
            Err((code, message)) => Some((code, Some(text(message)))),
        };
        Self { cx, group, refusal }
    }

    async fn run(&self, topic: Uuid, partition: i32, operation: Operation) -> Result<ShareState, Refusal> {
        self.refusal.clone().map_or(Ok(()), Err)?;
        let key = StateKey { group: self.group.into(), at: wire::partition(topic, partition) };
        let outcome = self.cx.server.groups.share_states().run_here(&key, operation).await;
        outcome.map_err(|error| (error.code(), Some(text(error.to_string()))))
    }
}

/// Defines a handler. The five requests have the same form, but no common types.
macro_rules! handler {
    ($name:ident($request:ty) -> $module:ident::{$response:ident, $topic:ident}, $operation:expr, $result:expr) => {
        pub(in crate::api) async fn $name(cx: RequestContext, request: $request) -> $response {
            let (runner, mut results, mut batches) = (Runner::new(&cx, &request.group_id), Vec::new(), 0);
            for topic in request.topics.into_iter().filter(|_| !runner.group.is_empty()) {
                let mut partitions = Vec::new();
                for data in topic.partitions {
                    let result = $module::PartitionResult::default().with_partition(data.partition);
                    let outcome = match batches {
                        ..MOST_BATCHES => runner.run(topic.topic_id, data.partition, $operation(data)).await,
                        _ => Err(wire::invalid("The request names too many states.")),
                    };
                    partitions.push(match outcome.inspect(|state| batches += state.batches.len()) {
                        Ok(state) => $result(result, state, cx.version),
                        Err((code, message)) => result.with_error_code(code.code()).with_error_message(message),
                    });
                }
                results.push($module::$topic { topic_id: topic.topic_id, partitions });
            }
            $response { results }
        }
    };
}

/// The result of a request that returns nothing of the state.
fn plain<R>(result: R, _: ShareState, _: i16) -> R {
    result
}

handler!(
    initialize(InitializeShareGroupStateRequest) -> initialize_share_group_state_response::{InitializeShareGroupStateResponse, InitializeStateResult},
    |data: initialize_share_group_state_request::PartitionData| Operation::Initialize { state_epoch: data.state_epoch, start: data.start_offset },
    plain
);

handler!(
    read(ReadShareGroupStateRequest) -> read_share_group_state_response::{ReadShareGroupStateResponse, ReadStateResult},
    |data: read_share_group_state_request::PartitionData| Operation::Read { leader_epoch: data.leader_epoch },
    |result: read_share_group_state_response::PartitionResult, state: ShareState, _| {
        let result = result.with_state_epoch(state.state_epoch).with_start_offset(state.start);
        result.with_state_batches(state.batches).with_progress(state.progress)
    }
);

handler!(
    write(WriteShareGroupStateRequest) -> write_share_group_state_response::{WriteShareGroupStateResponse, WriteStateResult},
    |data: write_share_group_state_request::PartitionData| Operation::Write(ShareState {
        state_epoch: data.state_epoch,
        leader_epoch: data.leader_epoch,
        start: data.start_offset,
        complete: data.delivery_complete_count,
        batches: data.state_batches,
        progress: data.progress,
    }),
    plain
);

handler!(
    delete(DeleteShareGroupStateRequest) -> delete_share_group_state_response::{DeleteShareGroupStateResponse, DeleteStateResult},
    |_| Operation::Delete,
    plain
);

handler!(
    summary(ReadShareGroupStateSummaryRequest) -> read_share_group_state_summary_response::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult},
    |_| Operation::Summary,
    |result: read_share_group_state_summary_response::PartitionResult, state: ShareState, version| {
        let result = result.with_state_epoch(state.state_epoch).with_leader_epoch(state.leader_epoch);
        result.with_start_offset(state.start).with_delivery_complete_count(if version >= 1 { state.complete } else { -1 })
    }
);
