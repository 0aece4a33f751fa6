//! Chooses for session windows.

use super::with_traits;
use crate::columns::Window;
use crate::tree::{Core, Keyed, KeyedKind, Node, Op};
use crate::{Planner, SqlError};

impl Planner<'_> {
    /// Chooses for the operator that gives each row its session.
    pub(super) fn choose_sessions(&mut self, mut keyed: Keyed, window: &Window) -> Result<Node, SqlError> {
        keyed.clock = Some(self.require_clock(&mut keyed.input, window.time, "SESSION", keyed.span)?);
        Ok(with_traits(keyed.input.traits.clone(), keyed))
    }
}

/// Lets the sessions before an aggregate compute its calls, so that they need not keep rows. Returns true if they can.
pub(super) fn fuse_with_sessions(aggregate: &mut Keyed) -> bool {
    let (KeyedKind::Aggregate(calls), Core::Keyed(sessions)) = (&aggregate.kind, &mut aggregate.input.core) else {
        return false;
    };
    let KeyedKind::Sessions(window, fused @ None) = &mut sessions.kind else { return false };
    let is_window_time = |op: &Op| matches!(op, Op::Compute(id, _) if *id == window.last);
    let can_move = |op: &Op| matches!(op, Op::Compute(..)) && !op.uses().into_iter().any(|id| window.has(id));
    // Each group must be one session, and nothing before the calls may read its bounds, which are known only at its
    // end.
    let can_fuse = window.follows_from(&aggregate.keys)
        && aggregate.keys.iter().all(|key| window.has(*key) || sessions.keys.contains(key))
        && calls.iter().all(|(_, call)| !call.is_distinct && !call.argument.is_some_and(|id| window.has(id)))
        && aggregate.input.ops.iter().all(|op| is_window_time(op) || can_move(op));
    if can_fuse {
        sessions.input.ops.extend(aggregate.input.ops.extract_if(.., |op| !is_window_time(op)));
        *fused = Some(calls.clone());
    }
    can_fuse
}
