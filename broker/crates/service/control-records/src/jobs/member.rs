//! The member of a share group that stands for all workers of one user on this node.
//!
//! Its first heartbeat creates the queue if there is none. Its heartbeats show that the queue has consumers. Requests send them, so the member leaves the
//! group by its session timeout when the workers stop.
//!
//! The member also waits for jobs. It has one watch on each leader, however many requests wait, and a watch that ends
//! wakes only one of them. A request that stops waiting wakes the next.

use super::{QueueAccess, ask};
use crate::ingest::HTTP_CLIENT;
use millrace_api::ErrorKind;
use millrace_client::{ClientError, CoordinatorKind, QueueRefusal, check_with, group_id, text, topic_name};
use millrace_config::kafka_keys::declared_topics;
use millrace_control::ControlError;
use millrace_model::{Message, NodeId, Random, duration_of, lock, message};
use millrace_protocol::jobs::JobAction;
use millrace_protocol::messages::ShareGroupHeartbeatRequest;
use millrace_shares::{Permit, Pool, displaced};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// Maximum number of members. A further one displaces one of the user that has most.
const MAX_MEMBERS: usize = 1024;
/// Maximum number of requests of a tenant that wait for jobs. Each keeps a connection of the HTTP port.
const MAX_WAITING: usize = 128;
/// The time in which a member must join its group. The cluster may have to create the coordinator's topic first.
const JOIN_TIME: Duration = Duration::from_secs(10);
/// The time for a later heartbeat, which delays one request.
const HEARTBEAT_TIME: Duration = Duration::from_secs(2);
/// The pause after a leader or a coordinator has failed.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long a leader holds a watch. It is shorter than the timeout of requests between nodes.
const WATCH_MS: i64 = 5_000;
/// The least time between two watches on a leader, in case it announces jobs that no take gets.
const WATCH_PAUSE: Duration = Duration::from_millis(10);

/// A topic, a group and a principal.
type MemberKey = [String; 3];

/// The members of a node.
#[derive(Debug)]
pub(crate) struct Members {
    /// Each with the time of its last request.
    table: Mutex<BTreeMap<MemberKey, (Arc<Member>, Instant)>>,
    waiting: Pool,
}

impl Default for Members {
    fn default() -> Self {
        Self { table: Mutex::default(), waiting: Pool::new("waiting-workers", MAX_WAITING) }
    }
}

#[derive(Debug)]
pub(super) struct Member {
    id: String,
    has_joined: AtomicBool,
    /// It is locked during a heartbeat.
    next_heartbeat: tokio::sync::Mutex<Instant>,
    /// The number of takes. Each begins with another leader.
    turns: AtomicUsize,
    /// For each leader the time at which the next watch may begin, or `None` while one runs.
    watches: Mutex<BTreeMap<NodeId, Option<Instant>>>,
    woken: Notify,
}

/// The place of a request among those that wait for jobs.
pub(super) struct WaitingRequest {
    member: Arc<Member>,
    _place: Permit,
}

impl Drop for WaitingRequest {
    fn drop(&mut self) {
        // There may be further jobs, and the watch that has woken this request has to be replaced.
        self.member.woken.notify_one();
    }
}

impl Members {
    pub(super) fn of(&self, queue: &QueueAccess<'_>, random: &dyn Random) -> Arc<Member> {
        let principal = queue.caller.client().map(|client| client.principal.clone()).unwrap_or_default();
        let key = [queue.topic.name.clone(), queue.group.to_owned(), principal];
        let mut table = lock(&self.table);
        let now = Instant::now();
        if table.len() >= MAX_MEMBERS && !table.contains_key(&key) {
            let entries = table.iter().map(|(key @ [.., principal], (_, used))| (key, principal.as_str(), *used));
            displaced(entries).cloned().and_then(|key| table.remove(&key));
        }
        let (member, used) = table.entry(key).or_insert_with(|| (Arc::new(Member::new(random)), now));
        *used = now;
        Arc::clone(member)
    }

    pub(super) fn place(&self, member: &Arc<Member>) -> Result<WaitingRequest, ControlError> {
        let place = self.waiting.try_take(1).ok_or_else(|| {
            ControlError::Unavailable(message!(
                "there is no job now, and you have your share of the {MAX_WAITING} requests that may wait for jobs on this \
                 node; try again later, or ask another node"
            ))
        })?;
        Ok(WaitingRequest { member: Arc::clone(member), _place: place })
    }
}

impl Member {
    fn new(random: &dyn Random) -> Self {
        Self {
            id: random.uuid().to_string(),
            has_joined: AtomicBool::new(false),
            next_heartbeat: tokio::sync::Mutex::new(Instant::now()),
            turns: AtomicUsize::new(0),
            watches: Mutex::default(),
            woken: Notify::new(),
        }
    }

    pub fn next_turn(&self) -> usize {
        self.turns.fetch_add(1, Ordering::Relaxed)
    }

    /// Joins the group, or sends a heartbeat if one is due. A member that has joined works on without its coordinator.
    pub async fn attend(&self, queue: &QueueAccess<'_>) -> Result<(), ControlError> {
        if self.has_joined.load(Ordering::Relaxed) {
            let due = self.next_heartbeat.try_lock().ok().filter(|next| **next <= Instant::now());
            let Some(mut next) = due else { return Ok(()) };
            *next = Instant::now() + HEARTBEAT_TIME + RETRY_PAUSE;
            match timeout(HEARTBEAT_TIME, self.heartbeat(queue)).await {
                Ok(Ok(time)) => *next = time,
                Ok(Err(HeartbeatError::Refused(error))) => {
                    self.has_joined.store(false, Ordering::Relaxed);
                    return Err(error);
                }
                _ => {}
            }
            return Ok(());
        }
        let mut reason = message!("its coordinator has not answered");
        let joined = timeout(JOIN_TIME, self.join(queue, &mut reason)).await;
        joined.unwrap_or_else(|_| {
            let group = queue.group;
            Err(ControlError::Unavailable(message!("the group {group:.250} cannot be joined now: {reason}; try again")))
        })
    }

    /// Sends heartbeats until one succeeds, and notes the last error in `reason`.
    async fn join(&self, queue: &QueueAccess<'_>, reason: &mut Message) -> Result<(), ControlError> {
        let mut next = self.next_heartbeat.lock().await;
        while !self.has_joined.load(Ordering::Relaxed) {
            match self.heartbeat(queue).await {
                Ok(time) => {
                    *next = time;
                    self.has_joined.store(true, Ordering::Relaxed);
                }
                Err(HeartbeatError::Refused(error)) => return Err(error),
                Err(HeartbeatError::Transient(error)) => {
                    *reason = Message::of(&error);
                    sleep(RETRY_PAUSE).await;
                }
            }
        }
        Ok(())
    }

    /// Returns the time of the next heartbeat. Each looks for the queue, because the group may have been deleted since the last.
    async fn heartbeat(&self, queue: &QueueAccess<'_>) -> Result<Instant, HeartbeatError> {
        let failed = |error| HeartbeatError::of(queue, error);
        let configs = queue.image.group_config(queue.group);
        if configs.into_iter().flat_map(declared_topics).all(|topic| topic != queue.topic.name) {
            queue.client.ensure_queue(queue.group, &queue.topic.name).await.map_err(failed)??;
        }
        self.send_heartbeat(queue).await.map_err(failed)
    }

    /// Sends a heartbeat with the epoch 0, which joins the group unless the member is in it.
    async fn send_heartbeat(&self, queue: &QueueAccess<'_>) -> Result<Instant, ClientError> {
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(group_id(queue.group))
            .with_member_id(text(&self.id))
            .with_subscribed_topic_names(Some(vec![topic_name(&queue.topic.name)]));
        let coordinator = queue.client.coordinator(CoordinatorKind::Group, queue.group).await?;
        let response = queue.client.ask_relayed(coordinator, HTTP_CLIENT, &request).await?;
        check_with("ShareGroupHeartbeat", response.error_code, response.error_message.as_ref())?;
        Ok(Instant::now() + duration_of(response.heartbeat_interval_ms))
    }

    /// Returns when a leader may have jobs.
    pub async fn await_jobs(self: &Arc<Self>, queue: &QueueAccess<'_>) {
        for (leader, partitions) in queue.leaders() {
            let Some(start) = lock(&self.watches).insert(leader, None).unwrap_or_else(|| Some(Instant::now())) else {
                continue;
            };
            let request = queue.request(JobAction::Watch).with_partitions(partitions).with_time_ms(WATCH_MS);
            let member = Arc::clone(self);
            let client = queue.client.clone();
            // The watch outlives this request, because the leader keeps the connection busy until it answers.
            tokio::spawn(async move {
                sleep_until(start).await;
                if ask(&client, leader, &request).await.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
                lock(&member.watches).insert(leader, Some(Instant::now() + WATCH_PAUSE));
                member.woken.notify_one();
            });
        }
        self.woken.notified().await;
    }
}

/// Why a heartbeat has failed.
enum HeartbeatError {
    /// The member is refused, and would be refused again.
    Refused(ControlError),
    /// Another attempt can succeed.
    Transient(ClientError),
}

impl HeartbeatError {
    fn of(queue: &QueueAccess<'_>, error: ClientError) -> Self {
        if error.response().is_none() || error.is_of_failover() {
            return Self::Transient(error);
        }
        let kind = if error.lacks_right() { ErrorKind::Forbidden } else { ErrorKind::Conflict };
        let reason = message!("the group {:.250} cannot be read as a queue: {error}", queue.group);
        Self::Refused(ControlError::Other { kind, reason })
    }
}

impl From<QueueRefusal> for HeartbeatError {
    fn from(refusal: QueueRefusal) -> Self {
        let kind = match refusal {
            QueueRefusal::Forbidden { .. } => ErrorKind::Forbidden,
            QueueRefusal::WouldSkipJobs { .. } => ErrorKind::Conflict,
        };
        Self::Refused(ControlError::Other { kind, reason: Message::of(&refusal) })
    }
}
