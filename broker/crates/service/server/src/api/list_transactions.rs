//! ListTransactions (66), versions 0 to 2: the transactional ids that this broker coordinates.
//!
//! - Version 1 adds a filter for their duration, 2 a regular expression that must match the whole id (KIP-1152).

use super::once::once;
use super::{RequestContext, text, txn_wire};
use millrace_access::{Operation, Resource};
use millrace_coordinator::txn::{ListTxns, TxnDescription, TxnState};
use millrace_model::{IntoOrdered as _, ProducerId};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::list_transactions_response::TransactionState;
use millrace_protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, ProducerId as WireProducerId, TransactionalId,
};
use regex::{Regex, RegexBuilder};
use std::collections::BTreeSet;

/// The longest pattern. A class such as `\w` needs thousands of times its length in memory.
pub(super) const LONGEST_PATTERN: usize = 1024;
/// The size limit of a compiled pattern.
const LARGEST_PATTERN: usize = 1 << 20;

/// States that Kafka has and never stores.
const PASSING: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(super) async fn handle(cx: RequestContext, request: ListTransactionsRequest) -> ListTransactionsResponse {
    let refused = |code: ErrorCode| ListTransactionsResponse::default().with_error_code(code.code());
    let pattern = match request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty()) {
        Some(pattern) => match compile(pattern) {
            Some(pattern) => Some(pattern),
            None => return refused(ErrorCode::InvalidRegularExpression),
        },
        None => None,
    };
    let state = |name: &str| TxnState::ALL.into_iter().find(|state| state.name() == name);
    let filters = &request.state_filters;
    let named: BTreeSet<&str> = filters.iter().map(|name| name.as_str()).into_set();
    let producers = request.producer_id_filters.iter().map(|id| ProducerId::new(id.0)).into_set();
    let unknown = filters.iter().filter(|name| state(name).is_none() && !PASSING.contains(&name.as_str()));
    let unknown = once(unknown.cloned());
    let states = TxnState::ALL.into_iter().filter(|state| named.contains(state.name())).collect();
    let ask =
        ListTxns { states, producers, longer_than_ms: if cx.version >= 1 { request.duration_filter } else { -1 } };
    // If the filter has only unknown states, it matches nothing.
    let listed = if !filters.is_empty() && ask.states.is_empty() {
        Vec::new()
    } else {
        match cx.server.transactions.list(&ask).await {
            Ok(listed) => listed,
            Err(error) => return refused(txn_wire::code(error)),
        }
    };
    let visible = listed.iter().filter(|txn| cx.would_allow(Operation::Describe, Resource::transactional_id(&txn.id)));
    let matching = visible.filter(|txn| pattern.as_ref().is_none_or(|pattern| pattern.is_match(&txn.id)));
    ListTransactionsResponse::default()
        .with_unknown_state_filters(unknown)
        .with_transaction_states(matching.map(line).collect())
}

/// Returns `None` if the pattern is invalid or too large.
fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > LONGEST_PATTERN {
        return None;
    }
    RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(LARGEST_PATTERN).build().ok()
}

fn line(txn: &TxnDescription) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(TransactionalId(text(&txn.id)))
        .with_producer_id(WireProducerId(txn.producer.id.get()))
        .with_transaction_state(text(txn.state.name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_that_need_much_memory_are_refused() {
        assert!(compile(r"orders-\w+").is_some_and(|pattern| pattern.is_match("orders-1")));
        for pattern in [vec![r"\w\w"; 10_000].join("|"), r"(\w{500}){500}".to_owned(), "(".to_owned()] {
            assert!(compile(&pattern).is_none(), "{} bytes", pattern.len());
        }
    }
}
