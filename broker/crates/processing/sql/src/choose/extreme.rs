//! Replaces the join of a window's rows with their own maximum or minimum. The join would keep all rows until the window closes,
//! whereas one operator needs only those that have the extreme so far.

use crate::columns::{Columns, Id};
use crate::content::Content;
use crate::exprs::{compare, comparison, flipped};
use crate::tree::{Clock, Core, Join, Keyed, KeyedKind, Method, Node, Op};
use sql_expr::plan::{JoinKind, SortKey};
use sql_expr::{Comparison, Expr};
use std::cmp::Ordering;

/// A side of a join that has the extremes of the other side's rows.
struct Extremes {
    /// The keys of the groups, in the columns of the rows.
    keys: Vec<Id>,
    order: SortKey,
    clock: Clock,
    /// The operators that give a row the columns of its group.
    copies: Vec<Op>,
}

/// Replaces all such joins in a tree whose methods are chosen.
pub(crate) fn replace_joins_with_extremes(node: &mut Node, columns: &Columns) {
    match &mut node.core {
        Core::Scan(_) => {}
        Core::Union(_, branches) => branches.iter_mut().for_each(|it| replace_joins_with_extremes(it, columns)),
        Core::Keyed(keyed) => replace_joins_with_extremes(&mut keyed.input, columns),
        Core::Join(join) => {
            replace_joins_with_extremes(&mut join.left, columns);
            replace_joins_with_extremes(&mut join.right, columns);
            if let Some((keyed, ops)) = replacement(join, columns) {
                node.core = Core::Keyed(Box::new(keyed));
                node.ops.splice(..0, ops);
            }
        }
    }
}

/// Returns the operator that stands for a join, and those that must follow it.
fn replacement(join: &Join, columns: &Columns) -> Option<(Keyed, Vec<Op>)> {
    let Method::Interval { clocks: [left_end, right_end], lower: 0, upper: 0 } = join.method else { return None };
    if join.kind != JoinKind::Inner {
        return None;
    }
    // The conditions stay, and drop what the join would: the rows with a null in a key or in the value.
    let pairs = join.keys.iter().copied().chain([(left_end.time, right_end.time)]);
    let equalities = pairs.map(|(left, right)| compare(Comparison::Equal, Expr::Column(left), Expr::Column(right)));
    let conditions = Vec::from_iter(equalities.chain(join.conditions.iter().cloned()));
    [(&join.left, &join.right), (&join.right, &join.left)].into_iter().find_map(|(rows, groups)| {
        let Extremes { keys, order, clock, copies } = extremes(rows, groups, &conditions, columns)?;
        let kind = KeyedKind::Extreme(order);
        let keyed = Keyed { input: rows.clone(), keys, kind, clock: Some(clock), is_lasting: false, span: join.span };
        let filters = conditions.iter().cloned().map(Op::Filter);
        Some((keyed, copies.into_iter().chain(groups.ops.iter().cloned()).chain(filters).collect()))
    })
}

/// Succeeds if the conditions hold only between a row and its own group, and only if the row has the extreme of that.
fn extremes(rows: &Node, groups: &Node, conditions: &[Expr], columns: &Columns) -> Option<Extremes> {
    let Core::Keyed(keyed) = &groups.core else { return None };
    let (KeyedKind::Aggregate(calls), Some(clock)) = (&keyed.kind, keyed.clock) else { return None };
    let [(result, call)] = calls.as_slice() else { return None };
    let is_maximum = call.function.extreme().filter(|_| call.filter.is_none())? == Ordering::Greater;
    let [own, grouped] = [rows, &keyed.input].map(|node| Content::of(node, columns));
    if own.rows != grouped.rows {
        return None;
    }
    // Returns the column of the rows that is compared with one of the groups, and has the value of `source`.
    let partner = |of_group: Id, source: Id, accepted: &[Comparison]| {
        let mut candidates = own.columns_with(grouped.column(source)).filter(|id| rows.has(*id, columns));
        candidates.find(|id| conditions.iter().any(|it| is_compared(it, [*id, of_group], accepted)))
    };
    let keys = keyed.keys.iter().map(|key| partner(*key, *key, &[Comparison::Equal])).collect::<Option<Vec<_>>>()?;
    let reaches = if is_maximum { Comparison::GreaterOrEqual } else { Comparison::LessOrEqual };
    let value = partner(*result, call.argument?, &[Comparison::Equal, reaches])?;
    let pairs = keyed.keys.iter().copied().zip(keys.iter().copied());
    let (_, end) = pairs.clone().find(|(key, _)| *key == clock.time)?;
    let copies = pairs.chain([(*result, value)]).map(|(of_group, own)| Op::Compute(of_group, Expr::Column(own)));
    Some(Extremes {
        copies: copies.collect(),
        keys,
        order: SortKey { column: value, is_descending: is_maximum, nulls_first: false },
        clock: Clock { time: end, ..clock },
    })
}

fn is_compared(condition: &Expr, pair: [Id; 2], accepted: &[Comparison]) -> bool {
    let Some((Expr::Column(left), how, Expr::Column(right))) = comparison(condition) else { return false };
    [([*left, *right], how), ([*right, *left], flipped(how))].iter().any(|it| it.0 == pair && accepted.contains(&it.1))
}
