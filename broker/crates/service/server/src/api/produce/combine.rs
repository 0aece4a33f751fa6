//! Several requests that arrived together: their batches for one partition are appended with one write.

use super::{BatchState, Production, request};
use crate::api::Context;
use crate::service::{Answer, Call};
use millrace_access::Identity;
use millrace_model::TopicPartition;
use millrace_partition::PartitionHandle;
use std::sync::Arc;

/// Returns true if the request names no transactional id, so that no coordinator has to be asked, and wants a response, so
/// that an error does not close the connection before the requests behind it.
pub(in crate::api) fn can_batch(call: &Call) -> bool {
    // The body begins with the transactional id, followed by acks. From version 9 on, the id is a compact string.
    let null_id: &[u8] = if call.header.version >= 9 { &[0] } else { &[0xff; 2] };
    let acks = call.body.strip_prefix(null_id).and_then(|rest| rest.first_chunk());
    acks.is_some_and(|acks| i16::from_be_bytes(*acks) != 0)
}

/// Handles requests in order, up to the first that cannot be decoded.
pub(in crate::api) fn handle_batch(context: &Arc<Context>, calls: Vec<Call>) -> Vec<Answer> {
    let mut productions = Vec::with_capacity(calls.len());
    let mut refused = None;
    for call in calls {
        match request::read(context, call) {
            Ok((production, _)) => productions.push(production),
            Err(answer) => {
                refused = Some(answer);
                break;
            }
        }
    }
    let all = productions.iter_mut().flat_map(Production::batches_with_caller);
    let mut ready: Vec<_> = all.filter(|(_, batch)| matches!(batch, BatchState::Ready(..))).collect();
    // The sort is stable: the batches of one partition stay in order.
    ready.sort_by_key(|(_, batch)| partition(batch));
    let groups = ready.chunk_by_mut(|(caller, batch), (next_caller, next_batch)| {
        partition(batch) == partition(next_batch) && caller == next_caller
    });
    for batches in groups {
        append_all(batches);
    }
    productions.into_iter().map(Production::answer).chain(refused).collect()
}

fn handle(batch: &BatchState) -> Option<&PartitionHandle> {
    match batch {
        BatchState::Ready(_, handle) => Some(handle),
        _ => None,
    }
}

fn partition(batch: &BatchState) -> Option<TopicPartition> {
    handle(batch).map(PartitionHandle::id)
}

/// Appends ready batches of one caller for one partition.
fn append_all(ready: &mut [(Option<&Arc<Identity>>, &mut BatchState)]) {
    if let [(caller, batch)] = ready {
        return batch.append(*caller);
    }
    let Some((caller, first)) = ready.first() else { return };
    let caller = *caller;
    let Some(handle) = handle(first).cloned() else { return };
    let batches = ready.iter().filter_map(|(_, state)| match state {
        BatchState::Ready(batch, _) => Some(batch.clone()),
        _ => None,
    });
    let appends = handle.append_together(caller, batches.collect());
    for ((_, state), append) in ready.iter_mut().zip(appends) {
        **state = BatchState::appending(append, handle.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ConnectionInfo;
    use bytes::BytesMut;
    use millrace_protocol::messages::{ProduceRequest, TransactionalId};
    use millrace_protocol::{ApiKey, Encodable as _, RequestHeader, StrBytes, Versions};

    #[test]
    fn requests_are_combined_that_name_no_transaction_and_want_a_response() {
        for (id, acks, expected) in [(None, -1, true), (None, 1, true), (None, 0, false), (Some("t"), -1, false)] {
            let Versions { min, max } = ApiKey::Produce.understood();
            for version in min..=max {
                let id = id.map(|id| TransactionalId(StrBytes::from_static_str(id)));
                let request = ProduceRequest::default().with_transactional_id(id).with_acks(acks);
                let mut body = BytesMut::new();
                request.encode(&mut body, version).unwrap();
                let header = RequestHeader { key: ApiKey::Produce, version, correlation_id: 1, client_id: None };
                let connection = Arc::new(ConnectionInfo::new(1, ([127, 0, 0, 1], 1).into(), Arc::default()));
                let call =
                    Call { header, body: body.freeze(), out: BytesMut::new(), caller: connection.caller(), connection };
                assert_eq!(can_batch(&call), expected, "version {version}, {request:?}");
            }
        }
    }
}
