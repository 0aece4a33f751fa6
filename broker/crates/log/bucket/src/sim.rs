//! An object store in memory for tests, with the faults of a real one.
//!
//! The same random numbers and the same requests have the same result. The store reads no clock and starts no task, so
//! machines with different runtimes can share it.

use crate::store::{PAGE, prefix_of};
use crate::{Condition, Listed, Object, Operation, Store, StoreError, Version};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{Random, lock};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The most requests that overtake a late write.
const LATEST: u64 = 30;

/// What a store does wrong. The default is a store that answers at once and never fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The time of each write.
    pub put_delay: Duration,
    /// The time of each other request.
    pub get_delay: Duration,
    /// The most time that a request takes in addition.
    pub jitter: Duration,
    /// No request gets an answer, or has an effect.
    pub is_down: bool,
    /// The credentials are refused.
    pub is_denied: bool,
    /// The percentage of requests that get the status 503, and have no effect.
    pub throttled: u8,
    /// The percentage of requests that have their effect, but fail. Half of such writes are sent again, as a client would,
    /// and then end with a conflict.
    pub lost_answers: u8,
    /// The percentage of writes and deletions that fail, and have their effect after some later requests. Unless it is 0,
    /// half of those that their callers abandon have it, too.
    pub late_writes: u8,
    /// Limits the failures above to one kind of request.
    pub only: Option<Operation>,
    /// Writes succeed whatever their condition is.
    pub ignores_conditions: bool,
}

/// The requests and the faults so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The writes, also those that have failed.
    pub puts: u64,
    /// The reads.
    pub gets: u64,
    /// The listings.
    pub lists: u64,
    /// The deletions.
    pub deletes: u64,
    /// The bytes that were stored.
    pub bytes_written: u64,
    /// The bytes that were read.
    pub bytes_read: u64,
    /// The requests that had to wait.
    pub delayed: u64,
    /// The requests during an outage.
    pub unanswered: u64,
    /// The requests whose credentials were refused.
    pub denied: u64,
    /// The requests that got the status 503.
    pub throttled: u64,
    /// The answers that were lost.
    pub lost_answers: u64,
    /// The writes and deletions that have arrived late.
    pub late_writes: u64,
    /// The writes that have succeeded against their condition.
    pub ignored_conditions: u64,
}

impl Counters {
    /// Returns the number of all requests.
    pub const fn requests(&self) -> u64 {
        self.puts + self.gets + self.lists + self.deletes
    }
}

/// A simulated store.
#[derive(derive_more::Debug)]
#[debug("SimStore")]
pub struct SimStore {
    random: Arc<dyn Random>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Object>,
    versions: u64,
    faults: Faults,
    counters: Counters,
    /// The late changes, each with the number of the request before which it arrives.
    late: Vec<(u64, Change)>,
}

#[derive(Clone)]
enum Change {
    Put(String, Bytes, Condition),
    Delete(String),
}

/// A change on its way to the store. If it is dropped with its change, its caller has given up or crashed.
struct InFlight<'a>(&'a SimStore, Option<Change>);

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if let Some(change) = self.1.take().filter(|_| self.0.faults().late_writes > 0 && self.0.chance(50)) {
            self.0.postpone(change);
        }
    }
}

fn unavailable(reason: &str) -> StoreError {
    StoreError::Unavailable(reason.to_owned())
}

impl State {
    fn apply(&mut self, change: Change) -> Result<Version, StoreError> {
        match change {
            Change::Delete(key) => Ok(self.objects.remove(&key).map(|object| object.version).unwrap_or_default()),
            Change::Put(key, bytes, condition) => {
                let present = self.objects.get(&key).map(|object| Condition::Unchanged(object.version.clone()));
                if condition != Condition::Always && present.unwrap_or(Condition::Absent) != condition {
                    if !self.faults.ignores_conditions {
                        return Err(StoreError::Conflict);
                    }
                    self.counters.ignored_conditions += 1;
                }
                self.counters.bytes_written += bytes.len() as u64;
                Ok(self.insert(key, bytes))
            }
        }
    }

    fn insert(&mut self, key: String, bytes: Bytes) -> Version {
        self.versions += 1;
        let version = Version { tag: Some(self.versions.to_string()), generation: None };
        self.objects.insert(key, Object { bytes, version: version.clone() });
        version
    }

    fn deliver_late(&mut self, request: u64) {
        for (_, change) in Vec::from_iter(self.late.extract_if(.., |(due, _)| *due <= request)) {
            self.counters.late_writes += 1;
            drop(self.apply(change));
        }
    }
}

impl SimStore {
    /// Creates an empty store without faults.
    pub fn new(random: Arc<dyn Random>) -> Arc<Self> {
        Arc::new(Self { random, state: Mutex::default() })
    }

    /// Returns the present faults.
    pub fn faults(&self) -> Faults {
        lock(&self.state).faults
    }

    /// Replaces the faults. The new ones also hit the requests that are on their way to the store.
    pub fn set_faults(&self, faults: Faults) {
        lock(&self.state).faults = faults;
    }

    /// Returns the requests and the faults so far.
    pub fn counters(&self) -> Counters {
        lock(&self.state).counters
    }

    /// Lets all late writes and deletions arrive now.
    pub fn settle(&self) {
        lock(&self.state).deliver_late(u64::MAX);
    }

    /// Returns the keys of all objects in their order. Like the methods below, it is no request.
    pub fn keys(&self) -> Vec<String> {
        lock(&self.state).objects.keys().cloned().collect()
    }

    /// Returns the content of an object.
    pub fn object(&self, key: &str) -> Option<Bytes> {
        lock(&self.state).objects.get(key).map(|object| object.bytes.clone())
    }

    /// Writes an object without a condition.
    pub fn insert(&self, key: &str, bytes: Bytes) {
        lock(&self.state).insert(key.to_owned(), bytes);
    }

    /// Removes an object, and returns its content.
    pub fn remove(&self, key: &str) -> Option<Bytes> {
        lock(&self.state).objects.remove(key).map(|object| object.bytes)
    }

    /// Inverts one byte of an object, so a second call repairs it. Returns false if there is no such byte.
    pub fn damage(&self, key: &str, position: usize) -> bool {
        let mut state = lock(&self.state);
        let Some(object) = state.objects.get_mut(key) else { return false };
        let mut bytes = object.bytes.to_vec();
        let Some(byte) = bytes.get_mut(position) else { return false };
        *byte = !*byte;
        object.bytes = bytes.into();
        true
    }

    fn chance(&self, percent: u8) -> bool {
        percent > 0 && self.random.u64() % 100 < u64::from(percent)
    }

    fn postpone(&self, change: Change) {
        let mut state = lock(&self.state);
        let due = state.counters.requests() + 1 + self.random.u64() % LATEST;
        state.late.push((due, change));
    }

    /// Counts a request. Returns the time that it takes in each direction.
    fn begin(&self, operation: Operation) -> Duration {
        let mut state = lock(&self.state);
        let State { faults, counters, .. } = &mut *state;
        let (count, delay) = match operation {
            Operation::Put => (&mut counters.puts, faults.put_delay),
            Operation::Get => (&mut counters.gets, faults.get_delay),
            Operation::List => (&mut counters.lists, faults.get_delay),
            Operation::Delete => (&mut counters.deletes, faults.get_delay),
        };
        *count += 1;
        let share = u32::try_from(self.random.u64() % 1001).unwrap_or(0);
        let delay = delay + faults.jitter * share / 1000;
        counters.delayed += u64::from(!delay.is_zero());
        delay / 2
    }

    /// Decides whether the store serves a request. Returns the faults that can still hit it.
    fn admit(&self, operation: Operation) -> Result<Faults, StoreError> {
        let mut state = lock(&self.state);
        let request = state.counters.requests();
        state.deliver_late(request);
        let faults = Some(state.faults).filter(|it| it.only.is_none_or(|only| only == operation)).unwrap_or_default();
        if faults.is_down {
            state.counters.unanswered += 1;
            Err(unavailable("cannot connect to the simulated store"))
        } else if faults.is_denied {
            state.counters.denied += 1;
            Err(StoreError::Denied("403 Forbidden (ExpiredToken)".to_owned()))
        } else if self.chance(faults.throttled) {
            state.counters.throttled += 1;
            Err(unavailable("503 Service Unavailable (SlowDown)"))
        } else {
            Ok(faults)
        }
    }

    fn deliver_answer(&self, faults: Faults) -> Result<(), StoreError> {
        let is_lost = self.chance(faults.lost_answers);
        lock(&self.state).counters.lost_answers += u64::from(is_lost);
        if is_lost { Err(unavailable("the connection was closed before the answer")) } else { Ok(()) }
    }

    async fn read<T>(
        &self,
        operation: Operation,
        read: impl FnOnce(&mut State) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let way = self.begin(operation);
        travel(way).await;
        let admitted = self.admit(operation).and_then(|faults| self.deliver_answer(faults));
        let result = admitted.and_then(|()| read(&mut lock(&self.state)));
        travel(way).await;
        result
    }

    async fn change(&self, operation: Operation, change: Change) -> Result<Version, StoreError> {
        let (way, mut in_flight) = (self.begin(operation), InFlight(self, Some(change.clone())));
        travel(way).await;
        in_flight.1.take();
        let result = self.admit(operation).and_then(|faults| {
            if self.chance(faults.late_writes) {
                self.postpone(change);
                return Err(unavailable("the simulated store has not answered in time"));
            }
            let result = lock(&self.state).apply(change.clone());
            match self.deliver_answer(faults) {
                Ok(()) => result,
                Err(_) if operation == Operation::Put && self.chance(50) => lock(&self.state).apply(change),
                Err(error) => Err(error),
            }
        });
        travel(way).await;
        result
    }
}

async fn travel(time: Duration) {
    if !time.is_zero() {
        tokio::time::sleep(time).await;
    }
}

impl Store for SimStore {
    fn put<'a>(
        &'a self,
        key: &'a str,
        pieces: Vec<Bytes>,
        condition: Condition,
    ) -> BoxFuture<'a, Result<Version, StoreError>> {
        Box::pin(self.change(Operation::Put, Change::Put(key.to_owned(), pieces.concat().into(), condition)))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> BoxFuture<'a, Result<Object, StoreError>> {
        Box::pin(self.read(Operation::Get, move |state| {
            let mut object = state.objects.get(key).ok_or(StoreError::NotFound)?.clone();
            if let Some(range) = range {
                let len = object.bytes.len();
                let within = |position: u64| usize::try_from(position).map_or(len, |position| position.min(len));
                object.bytes = object.bytes.slice(within(range.start)..within(range.end));
            }
            state.counters.bytes_read += object.bytes.len() as u64;
            Ok(object)
        }))
    }

    fn list<'a>(&'a self, folder: &'a str, after: Option<&'a str>) -> BoxFuture<'a, Result<Vec<Listed>, StoreError>> {
        Box::pin(self.read(Operation::List, move |state| {
            let (prefix, after) = (prefix_of(folder), after.unwrap_or_default());
            let later = state.objects.range(prefix.as_str().max(after).to_owned()..);
            let found = later.take_while(|(key, _)| key.starts_with(&prefix)).filter(|(key, _)| key.as_str() > after);
            let listed = found.map(|(key, object)| Listed { key: key.clone(), size: object.bytes.len() as u64 });
            Ok(listed.take(PAGE).collect())
        }))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move { self.change(Operation::Delete, Change::Delete(key.to_owned())).await.map(drop) })
    }
}
