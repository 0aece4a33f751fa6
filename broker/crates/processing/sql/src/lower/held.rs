//! The forms of the operators whose windows never close, for queries that correct their results.

use crate::columns::{Columns, Id};
use crate::tree::{Core, Keyed, KeyedKind, Op};
use sql_expr::aggregate::AggregateFunction;
use sql_expr::plan::{Aggregate, Extreme, Rank, Sessions, SortKey, Sorted, Stateful, UpdatedExtreme, UpdatedSessions};

/// Turns an operator that waits for the end of its windows into one that holds them under the floor.
pub(super) fn without_waiting(stateful: Stateful, keyed: &Keyed, needed: &[Id], columns: &Columns) -> Stateful {
    match stateful {
        Stateful::Aggregate(waiting) => {
            Stateful::Aggregate(Aggregate { window_end: None, held_by: waiting.window_end, ..waiting })
        }
        Stateful::Rank(waiting) => Stateful::Rank(Rank { window_end: None, held_by: waiting.window_end, ..waiting }),
        Stateful::Sorted(waiting) => {
            Stateful::Sorted(Sorted { window_end: None, held_by: waiting.window_end, ..waiting })
        }
        Stateful::Sessions(Sessions { keys, time, gap, calls }) => {
            let shows_end = matches!(&keyed.kind, KeyedKind::Sessions(window, _) if needed.contains(&window.end));
            let has_floor = keyed.clock.is_some();
            Stateful::UpdatedSessions(UpdatedSessions { keys, time, gap, calls, shows_end, has_floor })
        }
        Stateful::Extreme(Extreme { keys, order, window_end }) => {
            let retracts = keyed.input.traits.retracts;
            let can_recede = can_recede(keyed, columns);
            Stateful::UpdatedExtreme(UpdatedExtreme { keys, order, held_by: window_end, retracts, can_recede })
        }
        other => other,
    }
}

/// Returns true if this is an extreme that can return to a row which it has passed.
pub(super) fn can_recede(keyed: &Keyed, columns: &Columns) -> bool {
    let KeyedKind::Extreme(order) = keyed.kind else { return false };
    keyed.input.traits.retracts && !only_improves(keyed, order, columns)
}

/// Returns true if each retracted row of the input is replaced by one with the same keys that is not later in `order`.
/// That holds for the counts of a stream's groups in descending order, for example.
fn only_improves(extreme: &Keyed, order: SortKey, columns: &Columns) -> bool {
    let Core::Keyed(groups) = &extreme.input.core else { return false };
    let KeyedKind::Aggregate(calls) = &groups.kind else { return false };
    let Some((_, call)) = calls.iter().find(|(id, _)| *id == order.column) else { return false };
    let improves = match call.function {
        AggregateFunction::Count | AggregateFunction::Max => order.is_descending,
        AggregateFunction::Min => !order.is_descending,
        _ => false,
    };
    // A row that a filter or a fault takes out has no successor.
    let keeps_rows = |op: &Op| match op {
        Op::Compute(id, value) => !value.can_fail() || columns[*id].window.is_some(),
        _ => false,
    };
    improves
        && groups.clock.is_some()
        && !groups.input.traits.retracts
        && columns.determines(&groups.keys, &extreme.keys)
        && extreme.input.ops.iter().all(keeps_rows)
}
