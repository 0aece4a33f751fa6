//! Fetch sessions (KIP-227): a client sends its partitions once, and afterwards only the changes.
//!
//! A session belongs to the connection that created it and ends with it, so there is no global table of sessions. A client
//! that reconnects gets FETCH_SESSION_ID_NOT_FOUND and sends its partitions again, as after an eviction in Kafka. The number
//! of sessions is limited by `max.incremental.fetch.session.cache.slots`; beyond the limit clients fetch without a session.
//!
//! Partitions are read in the order of the session. Those that returned records move to its end, so that every partition gets
//! its turn when the size of the response is limited.

mod idle;

pub(super) use idle::Idle;

use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};
use millrace_protocol::messages::TopicName;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory for the partitions of all sessions. Clients can name partitions that do not exist.
const MEMORY: usize = 128 << 20;

/// A partition of a session.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The topic's id; nil in a session that names its topics.
    pub(super) topic: TopicId,
    /// The topic's name; empty in a session that gives ids.
    pub(super) name: TopicName,
    pub(super) partition: PartitionId,
    /// The offset of the next fetch.
    pub(super) offset: Offset,
    pub(super) max_bytes: u32,
    /// The leader epoch that the client knows; negative if it knows none.
    pub(super) leader_epoch: i32,
    /// The leader epoch of the last record that the client has read; negative if unknown.
    pub(super) last_epoch: LeaderEpoch,
    /// The log start offset of a follower.
    pub(super) log_start: Offset,
    /// The high watermark and the log start offset in the last response.
    pub(super) last_sent: Option<(Offset, Offset)>,
}

impl Entry {
    pub(super) const fn at(&self) -> TopicPartition {
        TopicPartition { topic: self.topic, partition: self.partition }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.partition == other.partition && self.topic == other.topic && self.name == other.name
    }
}

/// The number of sessions, and the memory that their partitions and those of waiting requests need.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    open: AtomicUsize,
    bytes: AtomicUsize,
    waiting: AtomicUsize,
}

/// The largest memory of the partitions of a request that can always wait for records.
const SMALL: usize = 128 << 10;

/// The memory of a waiting request, counted until it is dropped.
#[derive(Debug)]
pub(super) struct WaitingMemory {
    sessions: Arc<Sessions>,
    bytes: usize,
}

impl Drop for WaitingMemory {
    fn drop(&mut self) {
        self.sessions.waiting.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// Counts one session until it is dropped.
#[derive(Debug)]
struct SessionSlot {
    sessions: Arc<Sessions>,
    bytes: usize,
}

impl SessionSlot {
    /// Returns `None` if there are `slots` sessions.
    fn take(sessions: &Arc<Sessions>, slots: usize) -> Option<Self> {
        let has_room = sessions.open.fetch_add(1, Ordering::Relaxed) < slots;
        let slot = Self { sessions: Arc::clone(sessions), bytes: 0 };
        has_room.then_some(slot)
    }

    /// Counts the memory of the session anew. Returns false if there is not enough for it.
    fn resize(&mut self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.bytes, bytes);
        let all = &self.sessions.bytes;
        let others = all.fetch_sub(before, Ordering::Relaxed).saturating_sub(before);
        all.fetch_add(bytes, Ordering::Relaxed);
        others.saturating_add(bytes) <= MEMORY
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        self.sessions.open.fetch_sub(1, Ordering::Relaxed);
        self.sessions.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The partitions of a client, for one request or for a session.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The id; 0 without a session.
    pub(super) id: i32,
    /// The session epoch of the next request.
    pub(super) epoch: i32,
    /// Topics are identified by id (version 13 and later), not by name.
    pub(super) by_id: bool,
    pub(super) entries: Vec<Entry>,
    /// The further partitions of a follower.
    pub(super) idle: Option<Box<Idle>>,
    slot: Option<SessionSlot>,
}

impl Session {
    /// Returns the partitions of one request.
    pub(super) fn once(by_id: bool, entries: Vec<Entry>) -> Self {
        let mut session = Self { by_id, ..Self::default() };
        match entries.len() {
            0 | 1 => session.entries = entries,
            _ => session.merge(entries),
        }
        session
    }

    /// Turns it into a session, unless there are too many or they need too much memory.
    pub(super) fn keep(&mut self, id: i32, sessions: &Arc<Sessions>, slots: usize) {
        self.slot = SessionSlot::take(sessions, slots);
        if self.fits() {
            self.id = id;
            self.epoch = 1;
        } else {
            self.slot = None;
        }
    }

    /// Returns true if there is memory for the partitions of the session.
    fn fits(&mut self) -> bool {
        let bytes = self.bytes();
        self.slot.as_mut().is_some_and(|slot| slot.resize(bytes))
    }

    fn bytes(&self) -> usize {
        self.entries.iter().map(|entry| size_of::<Entry>() + entry.name.len()).sum()
    }

    /// Reserves the memory that the partitions need while the request waits for records. Returns `None` if there is not enough.
    pub(super) fn reserve(&self, sessions: &Arc<Sessions>) -> Option<WaitingMemory> {
        let is_counted = self.is_kept();
        let bytes = if is_counted { 0 } else { Some(self.bytes()).filter(|bytes| *bytes > SMALL).unwrap_or(0) };
        let others = sessions.waiting.fetch_add(bytes, Ordering::Relaxed);
        let memory = WaitingMemory { sessions: Arc::clone(sessions), bytes };
        (bytes == 0 || others.saturating_add(bytes) <= MEMORY).then_some(memory)
    }

    /// Returns true if it is a session, which outlives the request.
    pub(super) const fn is_kept(&self) -> bool {
        self.slot.is_some()
    }

    /// Increments the session epoch. It wraps to 1, because 0 begins a session.
    pub(super) const fn advance(&mut self) {
        self.epoch = if self.epoch == i32::MAX { 1 } else { self.epoch + 1 };
    }

    /// Adds partitions, or updates those that are in the session already. Returns false if the session needs too much memory then. It
    /// must be dropped.
    pub(super) fn update(&mut self, changed: Vec<Entry>) -> bool {
        let before = self.entries.len();
        self.merge(changed);
        self.entries.len() == before || self.fits()
    }

    /// Keeps each partition once. If a request names it again, the last values count, as in Kafka.
    fn merge(&mut self, changed: Vec<Entry>) {
        let mut known = (changed.len() > 8).then(|| self.places());
        for entry in changed {
            let next = self.entries.len();
            let at = match &mut known {
                Some(known) => Some(*known.entry(key(&entry)).or_insert(next)),
                None => self.entries.iter().position(|it| it.is_same(&entry)),
            };
            match at.and_then(|at| self.entries.get_mut(at)) {
                // A follower drops a response if the leader epoch has changed meanwhile.
                Some(old) if old.leader_epoch != entry.leader_epoch => *old = entry,
                Some(old) => *old = Entry { last_sent: old.last_sent, ..entry },
                None => self.entries.push(entry),
            }
        }
    }

    fn places(&self) -> BTreeMap<(TopicId, TopicName, PartitionId), usize> {
        self.entries.iter().enumerate().map(|(at, entry)| (key(entry), at)).collect()
    }

    /// Removes partitions.
    pub(super) fn forget(&mut self, gone: &[(TopicId, TopicName, PartitionId)]) {
        if gone.is_empty() {
            return;
        }
        let gone: std::collections::BTreeSet<_> = gone.iter().collect();
        self.entries.retain(|entry| !gone.contains(&key(entry)));
    }

    /// Moves the partitions that had records behind the others.
    pub(super) fn rotate(&mut self, had_records: &[bool]) {
        let mut turn = had_records.iter();
        let (later, mut first): (Vec<_>, Vec<_>) =
            self.entries.drain(..).partition(|_| turn.next().copied().unwrap_or(false));
        first.extend(later);
        self.entries = first;
    }
}

fn key(entry: &Entry) -> (TopicId, TopicName, PartitionId) {
    (entry.topic, entry.name.clone(), entry.partition)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(partition: i32, offset: i64) -> Entry {
        Entry {
            topic: TopicId::NIL,
            name: TopicName::default(),
            partition: PartitionId::new(partition),
            offset: Offset::new(offset),
            max_bytes: 1,
            leader_epoch: -1,
            last_epoch: LeaderEpoch::NONE,
            log_start: Offset::ZERO,
            last_sent: None,
        }
    }

    fn large_session() -> Session {
        Session { by_id: true, entries: (0..300_000).map(|p| entry(p, 0)).collect(), ..Session::default() }
    }

    fn order(session: &Session) -> Vec<i32> {
        session.entries.iter().map(|entry| entry.partition.get()).collect()
    }

    #[test]
    fn partitions_that_had_records_go_to_the_end() {
        let mut session = Session::once(true, (0..5).map(|p| entry(p, 0)).collect());
        session.rotate(&[true, false, true, false, false]);
        assert_eq!(order(&session), [1, 3, 4, 0, 2]);
    }

    #[test]
    fn an_update_changes_what_is_there_and_adds_what_is_not() {
        for many in [0, 20] {
            let mut session = Session::once(true, (0..5).map(|p| entry(p, 0)).collect());
            session
                .merge([entry(3, 7), entry(9, 1)].into_iter().chain((100..100 + many).map(|p| entry(p, 0))).collect());
            assert_eq!(&order(&session)[..6], [0, 1, 2, 3, 4, 9]);
            assert_eq!(session.entries[3].offset, Offset::new(7));
        }
    }

    #[test]
    fn a_partition_that_a_request_names_many_times_is_kept_once_with_its_last_values() {
        for many in [3, 300] {
            let mut session = Session::once(true, (0..many).map(|offset| entry(7, offset)).collect());
            session.merge((0..many).map(|offset| entry(8, offset)).collect());
            assert_eq!(order(&session), [7, 8]);
            assert!(session.entries.iter().all(|entry| entry.offset == Offset::new(many - 1)));
        }
    }

    #[test]
    fn sessions_whose_partitions_need_too_much_memory_are_not_kept() {
        let sessions = Arc::<Sessions>::default();
        let mut kept: Vec<_> = (0..10).map(|_| large_session()).collect();
        kept.iter_mut().for_each(|session| session.keep(5, &sessions, 1000));
        kept.retain(Session::is_kept);
        assert!((1..8).contains(&kept.len()), "{}", kept.len());
        let mut small = Session::default();
        small.keep(6, &sessions, 1000);
        assert!(small.is_kept() && !small.update(large_session().entries));
        drop((kept, small));
        assert_eq!((sessions.open.load(Ordering::Relaxed), sessions.bytes.load(Ordering::Relaxed)), (0, 0));
    }

    #[test]
    fn large_requests_wait_only_while_there_is_memory_for_them() {
        let sessions = Arc::<Sessions>::default();
        let large = large_session();
        let mut waiting: Vec<_> = (0..10).map(|_| large.reserve(&sessions)).collect();
        waiting.retain(Option::is_some);
        assert!((1..8).contains(&waiting.len()), "{}", waiting.len());
        assert!(Session::once(true, vec![entry(1, 0)]).reserve(&sessions).is_some());
        waiting.pop();
        assert!(large.reserve(&sessions).is_some());
        drop(waiting);
        assert_eq!(sessions.waiting.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn forgotten_partitions_are_gone() {
        let mut session = Session::once(true, (0..5).map(|p| entry(p, 0)).collect());
        let gone = |p| (TopicId::NIL, TopicName::default(), PartitionId::new(p));
        session.forget(&[gone(0), gone(4), gone(77)]);
        assert_eq!(order(&session), [1, 2, 3]);
    }

    #[test]
    fn places_are_bounded_and_given_back() {
        let open = Arc::<Sessions>::default();
        let mut first = Session::default();
        first.keep(5, &open, 1);
        let mut second = Session::default();
        second.keep(6, &open, 1);
        assert!(first.is_kept() && !second.is_kept());
        drop(first);
        second.keep(6, &open, 1);
        assert_eq!((second.id, second.is_kept()), (6, true));
    }

    #[test]
    fn epochs_wrap_to_one() {
        let mut session = Session { epoch: i32::MAX, ..Session::default() };
        session.advance();
        assert_eq!(session.epoch, 1);
    }
}
