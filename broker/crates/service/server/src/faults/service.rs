//! The service of the listeners of a sandbox.

use super::topics::{self, Selection};
use super::{Effect, Fault, Faults, responses};
use crate::api::{KafkaApi, refuse};
use crate::service::{Answer, Call, ConnectionInfo, Service};
use millrace_model::lock;
use millrace_protocol::ApiKey;
use millrace_protocol::messages::FetchRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// The connections of the clients of one node, by their ascending numbers.
#[derive(Debug, Default)]
pub(super) struct Connections {
    next: AtomicU64,
    /// Those before this one are cut. Their tasks may run a moment longer.
    first_open: AtomicU64,
    dismissals: watch::Sender<()>,
}

impl Connections {
    pub(super) fn cut(&self) {
        self.first_open.store(self.next.load(Ordering::SeqCst), Ordering::SeqCst);
        self.dismissals.send_replace(());
    }

    fn is_cut(&self, connection: &ConnectionInfo) -> bool {
        connection.id < self.first_open.load(Ordering::SeqCst)
    }
}

/// The handlers of a node behind the faults of its sandbox.
#[derive(Debug)]
pub struct FaultyApi {
    api: Arc<KafkaApi>,
    faults: Arc<Faults>,
    connections: Arc<Connections>,
}

impl FaultyApi {
    /// Wraps the handlers. Must be called within the runtime of the node.
    pub fn new(api: Arc<KafkaApi>, faults: Arc<Faults>) -> Self {
        let connections = Arc::<Connections>::default();
        {
            let mut nodes = lock(&faults.nodes);
            nodes.retain(|node| node.strong_count() > 0);
            nodes.push(Arc::downgrade(&connections));
        }
        if let Some(mut dismissals) = api.dismissals() {
            let connections = Arc::clone(&connections);
            let task = async move {
                while dismissals.changed().await.is_ok() {
                    connections.cut();
                }
            };
            tokio::spawn(task);
        }
        Self { api, faults, connections }
    }

    fn selection(&self, fault: &Fault) -> Selection {
        Selection::new(fault.topic.as_deref(), &self.api.0.cluster.image())
    }

    /// Starts a request for whose kind a fault waits.
    fn call_with_faults(&self, call: Call) -> Answer {
        let key = call.header.key;
        // A request within a fetch session need not name its partitions. Without the session, the client names them again.
        let is_incremental = || topics::decoded::<FetchRequest>(&call).is_some_and(|it| it.session_epoch > 0);
        if key == ApiKey::Fetch && self.faults.any(key, Fault::needs_topics) && is_incremental() {
            return responses::end_fetch_session(call);
        }
        let named = topics::named_by(&call).unwrap_or_default();
        let applies = |fault: &Fault| {
            let selection = self.selection(fault);
            !fault.needs_topics() || named.iter().any(|(name, id)| selection.has(name, *id))
        };
        let Some(fault) = self.faults.take(key, applies) else { return self.api.call(call) };
        tracing::info!(request = %key, effect = ?fault.effect, "a fault is injected");
        match fault.effect {
            Effect::Error(error) => responses::fail(&self.api, call, error.code(), self.selection(&fault)),
            Effect::Disconnect => refuse("a fault of the sandbox closes it".to_owned()),
            Effect::Delay(delay) => {
                let api = Arc::clone(&self.api);
                Answer::Alone(Box::pin(async move {
                    tokio::time::sleep(delay).await;
                    api.call(call).outcome().await
                }))
            }
        }
    }
}

impl Service for FaultyApi {
    fn call(&self, call: Call) -> Answer {
        let key = call.header.key;
        if self.connections.is_cut(&call.connection) {
            refuse("the sandbox has cut it".to_owned())
        } else if self.faults.any(key, |_| true) && key.understood().contains(call.header.version) {
            self.call_with_faults(call)
        } else {
            self.api.call(call)
        }
    }

    fn call_batch(&self, calls: Vec<Call>) -> Vec<Answer> {
        self.api.call_batch(calls)
    }

    fn can_batch(&self, call: &Call) -> bool {
        self.api.can_batch(call)
            && !self.connections.is_cut(&call.connection)
            && !self.faults.any(call.header.key, |_| true)
    }

    fn can_pipeline(&self, key: ApiKey) -> bool {
        self.api.can_pipeline(key)
    }

    fn tenant(&self, caller: &millrace_access::Caller) -> millrace_shares::Tenant {
        self.api.tenant(caller)
    }

    fn dismissals(&self) -> Option<watch::Receiver<()>> {
        Some(self.connections.dismissals.subscribe())
    }

    fn admit(&self, connection: &ConnectionInfo) -> Option<Duration> {
        self.connections.next.store(connection.id + 1, Ordering::SeqCst);
        self.api.admit(connection)
    }

    fn connections(&self, change: i64) {
        self.api.connections(change);
    }

    fn refused(&self) {
        self.api.refused();
    }

    fn answered(&self, key: ApiKey, time: Duration) {
        self.api.answered(key, time);
    }

    fn sent(&self, bytes: u64) {
        self.api.sent(bytes);
    }
}
