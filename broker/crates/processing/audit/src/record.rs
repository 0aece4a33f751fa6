//! An event as the log and the topic have it.

use millrace_access::{Caller, Event, Identity};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// The most bytes of a text. Clients choose most of them.
const TEXT: usize = 512;
/// The most bytes of the description of a change.
const CHANGE_TEXT: usize = 16 << 10;
/// The most bytes of a statement of SQL.
const STATEMENT: usize = 8 << 10;

/// What has happened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A caller has changed the cluster.
    #[default]
    Change,
    /// A client has authenticated.
    Login,
    /// A client has failed to authenticate.
    FailedLogin,
    /// The ACLs do not permit an operation.
    Refusal,
    /// A caller has made a change that applications make all the time, and for which they need few rights or none.
    Routine,
    /// A client has got records of a topic in `audit.read.topics`.
    Read,
}

/// The actions of [`EventKind::Routine`].
const ROUTINE: [&str; 6] = [
    "DeleteRecords",
    "DeleteGroups",
    "OffsetDelete",
    "CreateDelegationToken",
    "RenewDelegationToken",
    "ExpireDelegationToken",
];

impl EventKind {
    /// All kinds.
    pub const ALL: [Self; 6] = [Self::Change, Self::Login, Self::FailedLogin, Self::Refusal, Self::Routine, Self::Read];

    /// Returns the name that users see.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Change => "change",
            Self::Login => "login",
            Self::FailedLogin => "failed-login",
            Self::Refusal => "refusal",
            Self::Routine => "routine",
            Self::Read => "read",
        }
    }

    /// Returns the partition of the topic. Retention by size applies to each partition, so a flood of one kind deletes no other.
    pub const fn partition(self) -> i32 {
        self as i32
    }
}

/// The part of a record that is equal for the repeats of an event.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EventDetails {
    /// What has happened.
    pub event: EventKind,
    /// The client, or `Node:ID`. After a failed login, the user that the client has claimed to be.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The address of the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<IpAddr>,
    /// The groups of a client that has logged in, separated by commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub groups: Option<String>,
    /// The listener of a login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub listener: Option<String>,
    /// The mechanism of a login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mechanism: Option<String>,
    /// The operation that was refused, the request that has made the change, or the way of a read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// The resource of a refusal or a read, or what was changed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The topic from which the records of a read come, if the client has asked for a view or an internal topic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The topics whose records the subject of a change gets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reads: Vec<String>,
    /// The SQL of an ad hoc query, or of the subject of a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub statement: Option<String>,
    /// False if a refusal was only logged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enforced: Option<bool>,
    /// Why a login has failed, or which hook has refused an operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Why the record only counts events, and does not describe them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub omitted: Option<String>,
}

/// The value of a record in the audit topic.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The time of the last of its events, in milliseconds since 1970.
    pub time_ms: i64,
    /// The node that has noticed them.
    pub node: i32,
    /// The number of events that it stands for.
    pub count: u64,
    /// The event.
    #[serde(flatten)]
    pub details: EventDetails,
}

impl From<Event<'_>> for EventDetails {
    fn from(event: Event<'_>) -> Self {
        let text = |text: &str| Some(bounded(text, TEXT));
        let of = |event, identity: &Identity| Self {
            event,
            principal: text(&identity.principal),
            host: Some(identity.host),
            ..Self::default()
        };
        let by = |event, caller: &Caller| match caller {
            Caller::Client(identity) => of(event, identity),
            Caller::Node(node) => Self { event, principal: Some(format!("Node:{node}")), ..Self::default() },
        };
        match event {
            Event::Login { identity, listener, mechanism } => Self {
                groups: text(&identity.groups.join(",")).filter(|groups| !groups.is_empty()),
                listener: text(listener),
                mechanism: text(mechanism),
                ..of(EventKind::Login, identity)
            },
            Event::FailedLogin { user, host, listener, mechanism, reason } => Self {
                event: EventKind::FailedLogin,
                principal: user.map(|user| format!("User:{}", bounded(user, TEXT))),
                host: Some(host),
                listener: text(listener),
                mechanism: text(mechanism),
                reason: text(reason),
                ..Self::default()
            },
            Event::Refusal { identity, operation, resource, enforced, hook } => Self {
                action: Some(format!("{operation:?}")),
                subject: Some(format!("{:?}:{}", resource.kind, bounded(resource.name, TEXT))),
                enforced: Some(enforced),
                reason: hook.map(|hook| format!("the hook {hook} refuses it")),
                ..of(EventKind::Refusal, identity)
            },
            Event::Read { caller, action, topic, source, statement } => Self {
                action: text(action),
                subject: Some(format!("Topic:{topic}")),
                source: source.map(str::to_owned),
                statement: statement.map(|sql| bounded(sql, STATEMENT)),
                ..by(EventKind::Read, caller)
            },
            Event::Definition { caller, action, subject, reads, statement } => Self {
                reads: reads.iter().map(|topic| bounded(topic, TEXT)).collect(),
                statement: statement.map(|sql| bounded(sql, STATEMENT)),
                ..Self::from(Event::Change { caller, action, subject })
            },
            Event::Change { caller, action, subject } => {
                let kind = if ROUTINE.contains(&action) { EventKind::Routine } else { EventKind::Change };
                Self { action: text(action), subject: Some(bounded(subject, CHANGE_TEXT)), ..by(kind, caller) }
            }
        }
    }
}

impl AuditRecord {
    /// Writes it to the node's log. Fields of the type `str` are written with quotes and escapes.
    pub(super) fn log(&self) {
        let it = &self.details;
        tracing::info!(
            target: "millrace_audit",
            principal = it.principal.as_deref(),
            host = it.host.map(tracing::field::display),
            groups = it.groups.as_deref(),
            listener = it.listener.as_deref(),
            mechanism = it.mechanism.as_deref(),
            action = it.action.as_deref(),
            subject = it.subject.as_deref(),
            source = it.source.as_deref(),
            reads = (!it.reads.is_empty()).then(|| it.reads.join(",")).as_deref(),
            statement = it.statement.as_deref(),
            enforced = it.enforced,
            reason = it.reason.as_deref(),
            omitted = it.omitted.as_deref(),
            count = self.count,
            "{}",
            it.event.name(),
        );
    }
}

/// Returns the beginning of a text, and says how much is left out.
fn bounded(text: &str, most: usize) -> String {
    match text.split_at(text.floor_char_boundary(most)) {
        (all, "") => all.to_owned(),
        (beginning, rest) => format!("{beginning}… ({} more bytes)", rest.len()),
    }
}
