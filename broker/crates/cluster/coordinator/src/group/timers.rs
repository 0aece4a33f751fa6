//! The deadlines of all groups of a shard, in one queue instead of a timer for each member.
//!
//! Each deadline has a [`Key`]. Setting a deadline with the same key again replaces it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use crate::runtime::machine::Tick;

/// Identifies a deadline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// The session of a member, or a member id that was assigned and has not joined.
    Session(Arc<str>, String),
    /// The end of the join phase of a group.
    Join(Arc<str>),
    /// The end of the sync phase of a group.
    Sync(Arc<str>),
    /// A member of a consumer group has to revoke partitions.
    Revocation(Arc<str>, String),
    /// A member of the classic protocol has to join a consumer group again.
    Rejoin(Arc<str>, String),
    /// A member of the classic protocol that joined a consumer group has to sync.
    MemberSync(Arc<str>, String),
    /// The members of a group may be beyond the records that a log has lost.
    Cut(Arc<str>),
    /// The search for expired offsets.
    Expiry,
}

/// What happens at a deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// The session of the member has expired.
    Session,
    /// The delay of the first rebalance ends, or is extended if members have joined.
    InitialJoin {
        /// The length of the delay.
        delay_ms: i32,
        /// By how much it can still be extended.
        remaining_ms: i32,
    },
    /// Members that have not joined again are removed.
    Join,
    /// Members that have not synced are removed.
    Sync {
        /// The generation.
        generation: i32,
    },
    /// The member has not revoked its partitions.
    Revocation {
        /// The epoch of the member if it has not.
        epoch: i32,
    },
    /// The session of a member of a share group has expired.
    ShareSession,
    /// The session of a member of a streams group has expired, or it has not revoked its tasks.
    Streams {
        /// For a revocation, the epoch of the member if it has not.
        epoch: Option<i32>,
    },
    /// The members are removed, and the offsets move back.
    Cut,
    /// Expired offsets are removed.
    Expiry,
}

/// The deadlines of one shard.
#[derive(Debug, Default)]
pub struct Timers {
    deadlines: BTreeMap<Key, (Tick, Due)>,
    queue: BTreeSet<(Tick, Key)>,
}

impl Timers {
    /// Sets a deadline, or replaces it.
    pub fn set(&mut self, key: Key, at: Tick, due: Due) {
        if let Some((before, _)) = self.deadlines.insert(key.clone(), (at, due)) {
            self.queue.remove(&(before, key.clone()));
        }
        self.queue.insert((at, key));
    }

    /// Sets a deadline unless there is one.
    pub fn set_if_absent(&mut self, key: Key, at: Tick, due: Due) {
        if !self.deadlines.contains_key(&key) {
            self.set(key, at, due);
        }
    }

    /// Removes a deadline.
    pub fn cancel(&mut self, key: &Key) {
        if let Some((at, _)) = self.deadlines.remove(key) {
            self.queue.remove(&(at, key.clone()));
        }
    }

    /// Removes the deadlines of the phases of a group. Those of sessions remain and have no effect without their members.
    pub fn cancel_phases(&mut self, group: &Arc<str>) {
        self.cancel(&Key::Join(Arc::clone(group)));
        self.cancel(&Key::Sync(Arc::clone(group)));
    }

    /// Removes the deadlines of a member of a consumer group.
    pub fn cancel_member(&mut self, group: &Arc<str>, member: &str) {
        for make in [Key::Session, Key::Revocation, Key::Rejoin, Key::MemberSync] {
            self.cancel(&make(Arc::clone(group), member.to_owned()));
        }
    }

    /// Returns the next deadline.
    pub fn next(&self) -> Option<Tick> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Removes and returns a deadline that has passed.
    pub fn pop(&mut self, now: Tick) -> Option<(Key, Due)> {
        if self.next()? > now {
            return None;
        }
        let (_, key) = self.queue.pop_first()?;
        let (_, due) = self.deadlines.remove(&key)?;
        Some((key, due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_can_be_replaced_and_removed() {
        let group: Arc<str> = "g".into();
        let mut timers = Timers::default();
        let session = Key::Session(Arc::clone(&group), "m".into());
        timers.set(session.clone(), 10, Due::Session);
        timers.set(Key::Join(Arc::clone(&group)), 20, Due::Join);
        timers.set(Key::Expiry, 25, Due::Expiry);
        timers.set(session.clone(), 30, Due::Session);
        assert_eq!(timers.next(), Some(20));
        timers.cancel_phases(&group);
        assert_eq!(timers.pop(24), None);
        assert_eq!(timers.pop(30), Some((Key::Expiry, Due::Expiry)));
        assert_eq!(timers.pop(30), Some((session, Due::Session)));
        assert_eq!(timers.next(), None);
    }
}
