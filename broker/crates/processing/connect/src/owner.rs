//! The rights with which a run acts: those of the connector's owner.

use millrace_access::{Caller, Denied, KeptDecision, Operation, Right, rights};
use millrace_metadata::{Connector, ConnectorSpec, Image, Trace, TraceKind};
use millrace_model::lock;
use millrace_plugin_host::connector::Failure;
use millrace_topic_io::TopicIo;
use std::sync::{Arc, Mutex};

/// The owner of a connector, or the node if it has none.
#[derive(Debug)]
pub(crate) struct Owner {
    io: Arc<TopicIo>,
    pub caller: Caller,
    /// The rights that the config needs.
    needed: Vec<Right>,
    decision: KeptDecision,
    /// The refusal that has ended the present attempt.
    refusal: Mutex<Option<Denied>>,
}

impl Owner {
    pub fn new(io: &Arc<TopicIo>, spec: &ConnectorSpec) -> Self {
        let of_config = |_| [rights::of_settings(&spec.settings), rights::of_named_topics(spec.kind, &spec.settings)];
        Self {
            io: Arc::clone(io),
            caller: spec.owner.as_ref().map_or(Caller::Node(io.cluster.node_id()), Caller::from),
            needed: spec.owner.iter().flat_map(of_config).flatten().collect(),
            decision: KeptDecision::default(),
            refusal: Mutex::default(),
        }
    }

    /// Decides about the rights that the config needs. It is cheap enough for each round of a task.
    pub fn check_config(&self) -> Result<(), Denied> {
        if self.needed.is_empty() {
            return Ok(());
        }
        let image = self.io.cluster.image();
        self.decision.get(&self.io.authorizer, &image, || vec![(self.caller.clone(), self.needed.clone())])
    }

    /// Decides about operations on a topic that a task has met.
    pub fn check_topic(&self, image: &Image, operations: &[Operation], topic: &str) -> Result<(), Denied> {
        operations.iter().try_for_each(|operation| match operation {
            Operation::Create => self.io.authorizer.require_creation(image, &self.caller, topic),
            _ => self.io.authorizer.require(image, &self.caller, &[Right::topic(*operation, topic)]),
        })
    }

    /// Decides about a right without an audit event.
    pub fn has(&self, image: &Image, right: &Right) -> bool {
        self.io.authorizer.would_allow(image, &self.caller, right.operation, right.resource())
    }

    /// Returns true if a pattern of the connector covers a topic of this cluster. As for a consumer, it leaves out those that the owner may
    /// not describe. One that the connector has used stays, so that the loss of its right is a problem and not a silent gap.
    pub fn sees(&self, image: &Image, connector: &str, topic: &str) -> bool {
        self.caller.node().is_some()
            || image.connector(connector).is_some_and(|connector| connector.topics.contains(topic))
            || self.has(image, &Right::topic(Operation::Describe, topic))
    }

    /// Returns the failure that ends an attempt because of a refusal. The run then waits for the right, whatever its timeout for retries is.
    pub fn stop(&self, denied: Denied) -> Failure {
        let failure = Failure::retriable(Trace::missing_right(&denied).text);
        *lock(&self.refusal) = Some(denied);
        failure
    }

    /// Returns the refusal that has ended the last attempt, once.
    pub fn take_refusal(&self) -> Option<Denied> {
        lock(&self.refusal).take()
    }
}

/// Returns true if all that keeps a connector from running is a right that its owner lacks. Its errors then quote no record.
pub fn only_waits_for_right(connector: &Connector) -> bool {
    let mut kinds = connector.runs().filter_map(|(_, run)| run.kind_of_trace()).peekable();
    kinds.peek().is_some() && kinds.all(|kind| kind == TraceKind::MissingRight)
}
