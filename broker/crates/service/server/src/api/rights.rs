//! What handlers ask before they act: whether the caller may, and what else it may. Also the audit of the changes that they make.
//!
//! A handler asks for each resource of its request before it validates, resolves or creates anything, so that a refusal says nothing
//! about the resource. Each question is answered by the newest ACLs.

use super::errors::{CLUSTER_AUTHORIZATION_FAILED, Failure};
use super::{Api, Context, RequestContext};
use crate::service::{Answer, Call, ConnectionInfo, Outcome};
use millrace_access::hooks::NotAdmitted;
use millrace_access::{Caller, Event, Operation, Resource, ResourceType};
use millrace_coordinator::group::{GroupError, TopicFilter};
use millrace_metadata::{ApplyError, Command, HookKind, Image, is_plugin_transaction};
use millrace_model::{Message, TopicId};
use millrace_partition::TopicPartitions;
use millrace_protocol::ErrorCode;
use std::sync::Arc;

impl TopicFilter for RequestContext {
    fn shows(&self, topic: &str) -> bool {
        self.sees(topic)
    }
}

impl Context {
    /// Returns true if ACLs decide about the caller, and this node may have missed a change of them because it has no lease.
    #[inline]
    pub(super) fn doubts_acls(&self, caller: &Caller) -> bool {
        self.authorizer.is_enforced() && !self.cluster.has_lease() && self.authorizer.is_subject(caller)
    }

    /// Decides about an operation that the caller has asked for. A refusal is audited.
    #[inline]
    pub(super) fn allows(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        !self.authorizer.is_on() || self.authorizer.allows(&self.cluster.image(), caller, operation, resource)
    }

    /// Decides without an audit event.
    pub(super) fn would_allow(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        !self.authorizer.is_on() || self.authorizer.would_allow(&self.cluster.image(), caller, operation, resource)
    }

    /// Records that the caller has got records of a topic, if its reads are audited.
    pub(super) fn audit_read(&self, caller: &Caller, action: &str, topic: TopicId) {
        if self.authorizer.audit().is_enabled() {
            let image = self.cluster.image();
            image.topic_by_id(topic).inspect(|topic| self.authorizer.audit_read(&image, caller, action, &topic.name));
        }
    }

    /// Returns true if the caller may write with a transactional id. No client may use that of a plugin or a connector, because it could
    /// fence the task, or end its transaction.
    pub(super) fn may_transact(&self, caller: &Caller, id: &str) -> bool {
        self.allows(caller, Operation::Write, Resource::transactional_id(id))
            && (caller.node().is_some() || !is_plugin_transaction(id))
    }

    /// Returns the error if the caller may not read or write the records of a topic. The request gives its name, or else its id.
    /// `topic` is what the request would use, so its name counts even if the metadata has changed meanwhile.
    #[inline]
    pub(super) fn refuses_records(
        &self,
        (connection, caller): (&ConnectionInfo, &Caller),
        operation: Operation,
        topic: Option<&TopicPartitions>,
        (id, name): (TopicId, Option<&str>),
    ) -> Option<ErrorCode> {
        if !self.authorizer.is_on() {
            return None;
        }
        let image = self.cluster.image();
        let is_held = |topic: &TopicPartitions| {
            let holds = || self.authorizer.holds(&image, caller, operation, Resource::topic(topic.name()));
            connection.permitted.has(&image, self.authorizer.period(&image), caller, (topic.id(), operation), holds)
        };
        if caller.node().is_some() || topic.is_some_and(is_held) || !self.authorizer.is_subject(caller) {
            return None;
        }
        let name = topic.map(|topic| &**topic.name()).or(name).or_else(|| Some(&image.topic_by_id(id)?.name));
        let Some(name) = name else { return Some(ErrorCode::UnknownTopicId) };
        let is_allowed = self.authorizer.allows(&image, caller, operation, Resource::topic(name));
        (!is_allowed).then_some(ErrorCode::TopicAuthorizationFailed)
    }
}

impl RequestContext {
    /// Decides about an operation that the caller has asked for. A refusal is audited.
    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.server.allows(&self.caller, operation, resource)
    }

    /// Decides without an audit event, for the entries of a list.
    pub(super) fn would_allow(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.server.would_allow(&self.caller, operation, resource)
    }

    /// Returns true if the caller has a right on the cluster that stands for another one, for which the handler asks otherwise.
    pub(super) fn holds_on_cluster(&self, operation: Operation) -> bool {
        let authorizer = &self.server.authorizer;
        !authorizer.is_on()
            || authorizer.holds(&self.server.cluster.image(), &self.caller, operation, Resource::CLUSTER)
    }

    /// Returns true if the caller may create this topic, by a right on the cluster or on the topic.
    pub(super) fn may_create(&self, topic: &str) -> bool {
        self.holds_on_cluster(Operation::Create) || self.allows(Operation::Create, Resource::topic(topic))
    }

    /// Returns true if the caller may see a topic that it has not named.
    pub(super) fn sees(&self, topic: &str) -> bool {
        self.would_allow(Operation::Describe, Resource::topic(topic))
    }

    /// Fails if the caller may not do this with the cluster.
    pub(super) fn check_cluster(&self, operation: Operation) -> Result<(), Failure> {
        let refused = || (ErrorCode::ClusterAuthorizationFailed, CLUSTER_AUTHORIZATION_FAILED.to_owned());
        self.allows(operation, Resource::CLUSTER).then_some(()).ok_or_else(refused)
    }

    /// Fails if the caller may not do this with a group.
    pub(super) fn check_group(&self, operation: Operation, group: &str) -> Result<(), GroupError> {
        self.allows(operation, Resource::group(group)).then_some(()).ok_or(GroupError::GroupNotAuthorized)
    }

    /// Returns true if the caller may write with a transactional id.
    pub(super) fn may_transact(&self, id: &str) -> bool {
        self.server.may_transact(&self.caller, id)
    }

    /// Returns the message of a refused command, without the topics that the caller may not see. It has named `asked`.
    pub(super) fn explain(&self, error: &ApplyError, asked: &str) -> String {
        self.hide_topics(&Message::of(error), asked)
    }

    /// Like [`Self::explain`], for any message.
    pub(super) fn hide_topics(&self, message: &Message, asked: &str) -> String {
        let image = self.server.cluster.image();
        self.server.authorizer.hidden_topics(&image, &self.caller, asked).render(message)
    }

    /// See [`millrace_access::Authorizer::admission_turn`].
    pub(super) async fn admission_turn(&self) -> Option<tokio::sync::OwnedMutexGuard<()>> {
        self.server.authorizer.admission_turn(&self.server.cluster.image(), &self.caller).await
    }

    /// Asks the hooks about a change of the topic `asked`. Afterwards `planned` has that change, for the next topic of the request.
    pub(super) async fn ask_hooks(
        &self,
        planned: &mut Arc<Image>,
        asked: &str,
        command: impl FnOnce() -> Command,
    ) -> Result<(), Failure> {
        if !planned.has_hook(HookKind::Admit) {
            return Ok(());
        }
        self.server
            .authorizer
            .admit(planned, &self.caller, &command())
            .await
            .map_err(|error| self.not_admitted(&error, asked))
    }

    pub(super) fn not_admitted(&self, error: &NotAdmitted, asked: &str) -> Failure {
        match error {
            NotAdmitted::Refused { .. } => (ErrorCode::PolicyViolation, self.hide_topics(&Message::of(error), asked)),
            NotAdmitted::Undecided(failure) => (ErrorCode::RequestTimedOut, failure.to_string()),
            NotAdmitted::Invalid(error) => (super::errors::apply(error), self.explain(error, asked)),
        }
    }

    /// Returns the command that makes a change of topics, and stops the dependents that the caller may override.
    pub(super) fn overriding(&self, image: &Image, command: Command, cascade: bool) -> Command {
        self.server.authorizer.overriding(image, &self.caller, command, cascade, self.server.clock.now().get())
    }

    /// Records in the audit log which dependents a command has stopped. It was made for the metadata `before`.
    pub(super) fn audit_stops(&self, before: &Image, command: &Command) {
        self.server.authorizer.audit_stops(before, &self.server.cluster.image(), &self.caller, command);
    }

    /// Returns what the caller may do with a topic, a group or the cluster, as Kafka's bit field (KIP-430).
    pub(super) fn operations(&self, resource: Resource<'_>) -> i32 {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite, Read, Write,
        };
        let all: &[_] = match resource.kind {
            ResourceType::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            ResourceType::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            // Kafka tells nothing about the cluster to those who may not describe it.
            ResourceType::Cluster if self.allows(Describe, resource) => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            _ => &[],
        };
        all.iter().filter(|it| self.would_allow(**it, resource)).map(|it| 1 << it.code()).sum()
    }

    /// Records in the audit log that this request has changed something.
    pub(super) fn changed(&self, subject: &str) {
        let action = self.key.to_string();
        self.server.authorizer.audit().record(Event::Change { caller: &self.caller, action: &action, subject });
    }
}

/// Answers a request when the node knows that its ACLs are current. If that takes more than a moment, closes the connection, so that the
/// client asks another broker. An error code would make it give up.
pub(super) fn when_current(context: &Arc<Context>, api: &'static Api, call: Call) -> Answer {
    let context = Arc::clone(context);
    Answer::Alone(Box::pin(async move {
        let brokers: Vec<_> = context.cluster.image().brokers().map(|broker| broker.id()).collect();
        if !context.cluster.confirm_unreplaced(&brokers).await {
            return Outcome::Close("this node hears from no controller, so its ACLs may be outdated".to_owned());
        }
        (api.handler)(&context, call).outcome().await
    }))
}
