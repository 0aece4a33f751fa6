//! Share sessions: the partitions that a member fetches from this broker, and how much it gets at once.

use crate::deliveries::Deliveries;
use crate::queue::{Membership, Queue};
use crate::{QueueError, Queues};
use millrace_coordinator::runtime::machine::Now;
use millrace_coordinator::share_state::StateKey;
use millrace_model::{PartitionId, TopicId, TopicPartition, lock};
use millrace_shares::Tenant;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The records of a member's first fetch. It is small, so that members that start together all get some of a backlog.
const INITIAL_FETCH_SIZE: i64 = 16;
/// A member gets more than its share if it will be done with the records within this time.
const QUICK: Duration = Duration::from_millis(100);
/// The name under which the sessions of a user are counted.
const SESSIONS: &str = "share-sessions";

/// A group and a member.
pub(crate) type SessionKey = (Arc<str>, Arc<str>);

/// The session of one member on this broker.
#[derive(Debug)]
pub struct Session {
    /// The group.
    pub group: Arc<str>,
    /// The member.
    pub member: Arc<str>,
    /// Who has opened it.
    tenant: Tenant,
    state: Mutex<SessionState>,
}

#[derive(Debug)]
struct SessionState {
    /// The epoch of the next request.
    epoch: i32,
    /// Its partitions, each with its queue if that was found.
    partitions: BTreeMap<TopicPartition, Option<Membership>>,
    fetch_size: FetchSize,
    /// The time and the number of records of the last response that had some.
    last: Option<(Instant, i64)>,
    fetches: usize,
    /// Exists until it is closed. Queues watch it, because they must not take this lock while they hold their own.
    presence: Option<Arc<()>>,
}

/// How many records a member should get.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchSize {
    /// It gets no more than this of its share. The number grows with each fetch that reaches it.
    ceiling: i64,
    /// It may always get this many, because it works quickly.
    quick: i64,
}

impl FetchSize {
    /// Returns the records for a member whose share of all is `share`.
    pub fn records(self, share: i64) -> i64 {
        share.min(self.ceiling).max(self.quick).max(1)
    }
}

impl Session {
    fn new(group: Arc<str>, member: &str, fetch_size: FetchSize, fetches: usize) -> Self {
        let presence = Some(Arc::default());
        let state = SessionState { epoch: 1, partitions: BTreeMap::new(), fetch_size, last: None, fetches, presence };
        Self { group, member: member.into(), tenant: Tenant::current(), state: Mutex::new(state) }
    }

    /// Returns a session that is in no table, and whose fetch gets as many records as it asks for. Its member keeps the
    /// records when it is dropped.
    pub(crate) fn of_one_fetch(group: &Arc<str>, member: &str, partitions: &[TopicPartition]) -> Self {
        let fetch_size = FetchSize { ceiling: i64::MAX, quick: i32::MAX.into() };
        // With this number of fetches, the next one begins with the first partition.
        let session = Self::new(Arc::clone(group), member, fetch_size, usize::MAX);
        session.change(partitions.iter().copied(), []);
        session
    }

    /// Returns its partitions.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        lock(&self.state).partitions.keys().copied().collect()
    }

    /// Adds partitions, and removes others.
    pub fn change(
        &self,
        added: impl IntoIterator<Item = TopicPartition>,
        removed: impl IntoIterator<Item = TopicPartition>,
    ) {
        let partitions = &mut lock(&self.state).partitions;
        for at in added {
            partitions.entry(at).or_default();
        }
        removed.into_iter().for_each(|at| drop(partitions.remove(&at)));
    }

    /// Returns the share-partition of one of its partitions.
    pub fn key(&self, at: TopicPartition) -> StateKey {
        StateKey { group: Arc::clone(&self.group), at }
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.state).presence.is_none()
    }

    /// Returns a reference that dangles when it is closed.
    pub(crate) fn presence(&self) -> Weak<()> {
        lock(&self.state).presence.as_ref().map(Arc::downgrade).unwrap_or_default()
    }

    /// Returns the running queue of one of its partitions.
    pub(crate) fn queue(&self, queues: &Queues, at: TopicPartition) -> Result<Arc<Queue>, QueueError> {
        let mut state = lock(&self.state);
        let known = state.partitions.get_mut(&at).ok_or(QueueError::UnknownPartition)?;
        let membership = match known.take().filter(|it| !it.0.is_closed()) {
            Some(membership) => membership,
            None => Membership::new(queues.open(&self.key(at))?),
        };
        Ok(Arc::clone(&known.insert(membership).0))
    }

    /// Begins a fetch. Returns its number, and how much it should get.
    pub(crate) fn begin_fetch(&self) -> (usize, FetchSize) {
        let mut state = lock(&self.state);
        if let Some((sent, records)) = state.last.take() {
            let quick = records as u128 * QUICK.as_micros() / sent.elapsed().as_micros().max(1);
            // A client may ask again before its application has begun with the records, so this grows no faster than the ceiling.
            state.fetch_size.quick = i64::try_from(quick).unwrap_or(i64::MAX).min(state.fetch_size.ceiling);
        }
        state.fetches = state.fetches.wrapping_add(1);
        (state.fetches, state.fetch_size)
    }

    /// Notes that records were acquired, of which some are sent now. Returns how much the member should get next.
    pub(crate) fn served(&self, acquired: i64, sent: i64) -> FetchSize {
        let mut state = lock(&self.state);
        if acquired >= state.fetch_size.ceiling {
            state.fetch_size.ceiling = state.fetch_size.ceiling.saturating_mul(4);
        }
        state.last = (sent > 0).then(|| (Instant::now(), sent));
        state.fetch_size
    }
}

/// Closes a session when it is dropped, unless another has replaced it. The connection that has opened the session keeps it.
///
/// A drop means that the broker has ended the connection, so the deliveries to the member do not count. If the member
/// has ended it, the owner must call [`Self::member_left`].
#[derive(Debug)]
pub struct SessionGuard {
    queues: Queues,
    session: Arc<Session>,
}

impl SessionGuard {
    /// Returns the session, unless it was closed or replaced.
    pub fn session(&self) -> Option<&Arc<Session>> {
        Some(&self.session).filter(|session| !session.is_closed())
    }

    /// Returns true if the session is open, and its member has a lock on any record.
    pub fn has_locks(&self) -> bool {
        let has_locks = |queue: &Arc<Queue>| queue.look(|it| it.has_locks(&self.session.member)) == Some(true);
        !self.session.is_closed() && self.queues.of_group(&self.session).iter().any(has_locks)
    }

    /// Closes the session like [`Queues::close_session`].
    pub fn member_left(self) {
        self.queues.close_session(&self.session);
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        self.queues.end_session(&self.session, |deliveries, member, _| deliveries.withdraw_all(member));
    }
}

impl Queues {
    /// Opens a session with no partitions. It replaces the member's former one, whose records the member keeps.
    ///
    /// # Errors
    /// Fails with [`QueueError::SessionLimit`].
    pub fn open_session(&self, group: &str, member: &str) -> Result<(Arc<Session>, SessionGuard), QueueError> {
        let fetch_size = FetchSize { ceiling: INITIAL_FETCH_SIZE, quick: 0 };
        // Short sessions must not all begin with the same partition.
        let fetches = self.context().node.random.u64() as usize;
        let session = Arc::new(Session::new(group.into(), member, fetch_size, fetches));
        let (mut sessions, key) = (lock(&self.0.sessions), (Arc::clone(&session.group), Arc::clone(&session.member)));
        let is_new = !sessions.contains_key(&key);
        if is_new && !has_room(&session.tenant, sessions.len(), self.context().options.max_sessions) {
            session.tenant.note_shortage(SESSIONS);
            return Err(QueueError::SessionLimit);
        }
        session.tenant.note_taken(SESSIONS, 1);
        if let Some(former) = sessions.insert(key, Arc::clone(&session)) {
            former.tenant.note_returned(SESSIONS, 1);
            end(&former);
        }
        Ok((Arc::clone(&session), SessionGuard { queues: self.clone(), session }))
    }

    /// Returns the session of a member for its next request. The last request of a session has no epoch.
    ///
    /// # Errors
    /// Fails with [`QueueError::SessionNotFound`] and [`QueueError::SessionEpoch`], and then changes nothing.
    pub fn session(&self, group: &str, member: &str, epoch: Option<i32>) -> Result<Arc<Session>, QueueError> {
        let session =
            lock(&self.0.sessions).get(&(group.into(), member.into())).cloned().ok_or(QueueError::SessionNotFound)?;
        match (&mut lock(&session.state).epoch, epoch) {
            (_, None) => {}
            (next, Some(epoch)) if *next == epoch => *next = epoch.checked_add(1).unwrap_or(1),
            _ => return Err(QueueError::SessionEpoch),
        }
        Ok(session)
    }

    /// Ends the session of a member that has gone. The deliveries of the records that it holds count
    /// as failed, because one of them may have made the member crash.
    pub fn close_session(&self, session: &Arc<Session>) {
        self.end_session(session, Deliveries::release_all);
    }

    fn end_session(&self, session: &Arc<Session>, take_back: fn(&mut Deliveries, &str, Now)) {
        {
            let (mut sessions, key) =
                (lock(&self.0.sessions), (Arc::clone(&session.group), Arc::clone(&session.member)));
            if !sessions.get(&key).is_some_and(|present| Arc::ptr_eq(present, session)) {
                return;
            }
            sessions.remove(&key);
            session.tenant.note_returned(SESSIONS, 1);
        }
        end(session);
        for queue in self.of_group(session) {
            queue.update(|deliveries, now| take_back(deliveries, &session.member, now));
        }
    }

    /// Returns the queues of a session's group. The member can hold records of partitions that have left its session.
    fn of_group(&self, session: &Session) -> Vec<Arc<Queue>> {
        let first = session.key(TopicPartition { topic: TopicId::NIL, partition: PartitionId::new(0) });
        let queues = lock(&self.0.queues);
        let of_group = queues.range(first..).take_while(|(key, _)| key.group == session.group);
        of_group.map(|(_, queue)| Arc::clone(queue)).collect()
    }
}

/// Returns true if a tenant may open another session. One connection can open any number of them.
fn has_room(tenant: &Tenant, open: usize, limit: usize) -> bool {
    let own = tenant.held(SESSIONS);
    let of_others = (open as u64).saturating_sub(own);
    open < limit && own < tenant.share_of(limit as u64, of_others).max(1)
}

fn end(session: &Session) {
    let mut state = lock(&session.state);
    state.presence = None;
    state.partitions.clear();
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_shares::Tenants;

    #[test]
    fn a_user_gets_three_quarters_of_the_sessions_that_others_leave() {
        let tenants = Tenants::default();
        let mut open = 0;
        let totals = [tenants.user("bob"), tenants.user("alice"), Tenant::NODE].map(|tenant| {
            while has_room(&tenant, open, 64) {
                tenant.note_taken(SESSIONS, 1);
                open += 1;
            }
            open
        });
        assert_eq!(totals, [48, 60, 64]);
    }
}
