//! Chooses for session windows.

use super::with_traits;
use crate::columns::{Id, Window};
use crate::tree::{Core, Keyed, KeyedKind, Node, Op};
use crate::{Planner, SqlError};

impl Planner<'_> {
    /// Chooses for the operator that gives each row its session.
    pub(super) fn choose_sessions(&mut self, mut keyed: Keyed, window: &Window) -> Result<Node, SqlError> {
        if self.corrects() {
            keyed.clock = self.floor_clock(&mut keyed.input, window.time);
            return Ok(self.with_corrected_rows(keyed));
        }
        keyed.clock = Some(self.require_clock(&mut keyed.input, window.time, "SESSION", keyed.span)?);
        Ok(with_traits(keyed.input.traits.clone(), keyed))
    }

    /// Lets the sessions before an aggregate compute its calls, so that they need not keep rows. If they can, it returns
    /// the key of the results, which the query has written as `key`.
    pub(super) fn fuse_with_sessions(&self, aggregate: &mut Keyed, key: &[Id]) -> Option<Vec<Id>> {
        let KeyedKind::Aggregate(calls) = &aggregate.kind else { return None };
        let Core::Keyed(sessions) = &mut aggregate.input.core else { return None };
        let KeyedKind::Sessions(window, fused @ None) = &mut sessions.kind else { return None };
        let corrects = self.corrects();
        let is_window_time = |op: &Op| matches!(op, Op::Compute(id, _) if *id == window.last);
        let can_move = |op: &Op| match op {
            Op::Compute(..) => !op.uses().into_iter().any(|id| window.has(id)),
            // A condition on the keys drops whole sessions.
            Op::Filter(_) => corrects && op.uses().iter().all(|id| sessions.keys.contains(id)),
            _ => false,
        };
        // Each group must be one session, and nothing before the calls may read its bounds, which are known only at its
        // end. A retracted row can split its session, which only the rows tell.
        let can_fuse = window.follows_from(&aggregate.keys)
            && !sessions.input.traits.retracts
            && aggregate.keys.iter().all(|key| window.has(*key) || sessions.keys.contains(key))
            && calls.iter().all(|(_, call)| !call.argument.is_some_and(|id| window.has(id)))
            && (corrects || calls.iter().all(|(_, call)| !call.is_distinct))
            && aggregate.input.ops.iter().all(|op| is_window_time(op) || can_move(op));
        if !can_fuse {
            return None;
        }
        sessions.input.ops.extend(aggregate.input.ops.extract_if(.., |op| !is_window_time(op)));
        *fused = Some(calls.clone());

        // The start identifies a session. With its end in the key, each new row would delete a result and write another.
        let is_implied = |id: Id| corrects && key.contains(&window.start) && id != window.start && window.has(id);
        Some(key.iter().copied().filter(|id| !is_implied(*id)).collect())
    }
}
