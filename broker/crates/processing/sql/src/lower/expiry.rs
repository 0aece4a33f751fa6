//! Decides which states `expire-after` applies to.
//!
//! A table is kept whole anyway, so what is computed only from tables does not expire. Nor does an aggregate that can
//! get the retraction of a row that it has forgotten, because it would subtract that from the sum of other rows.

use crate::tree::{Core, Join, Keyed, KeyedKind, Method, Node, only_filters};
use sql_expr::plan::JoinKind;

/// Returns true if the keys of an operator without a window expire.
pub(super) fn expires(keyed: &Keyed) -> bool {
    match keyed.kind {
        _ if keyed.keys.is_empty() || keyed.is_lasting => false,
        KeyedKind::Collect => false,
        KeyedKind::Aggregate(_) => !retracts_old_rows(&keyed.input),
        _ => !lasts(&keyed.input),
    }
}

/// Returns for each side of a regular join whether it is kept without an expiry.
pub(super) fn lasting_sides(join: &Join) -> [bool; 2] {
    [&join.left, &join.right].map(lasts)
}

/// Returns true if all rows are from states that do not expire.
fn lasts(node: &Node) -> bool {
    match &node.core {
        Core::Scan(scan) => scan.is_table,
        Core::Union(_, branches) => branches.iter().all(lasts),
        Core::Keyed(keyed) => node.traits.retracts && !expires(keyed),
        Core::Join(join) => lasts(&join.left) && (only_filters(join.kind) || lasts(&join.right)),
    }
}

/// Returns true if a row can be retracted later than one expiry after its insertion.
fn retracts_old_rows(node: &Node) -> bool {
    match &node.core {
        Core::Union(_, branches) => branches.iter().any(retracts_old_rows),
        Core::Join(join) if join.frees_by_time() && node.traits.retracts => true,
        Core::Join(join) if matches!(join.method, Method::AsOf { .. }) => true,
        Core::Join(join) => {
            let [left_lasts, right_lasts] = lasting_sides(join);
            let [keeps_left, keeps_right] = join.preserves();
            (left_lasts && (right_lasts || keeps_left || join.kind == JoinKind::Semi)) || (right_lasts && keeps_right)
        }
        Core::Scan(_) | Core::Keyed(_) => node.traits.retracts,
    }
}
