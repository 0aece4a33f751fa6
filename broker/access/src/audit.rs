//! The events of the audit log.

use crate::{Caller, Identity, Operation, Resource};
use std::fmt;
use std::net::IpAddr;

/// Something that the audit log records. No field has a secret.
#[derive(Clone, Copy, Debug)]
pub enum Event<'a> {
    /// A client has authenticated.
    Login {
        /// The client.
        identity: &'a Identity,
        /// The name of the listener.
        listener: &'a str,
        /// Such as `SCRAM-SHA-256`, `SSL` or `Basic`.
        mechanism: &'a str,
    },
    /// A client has failed to authenticate.
    FailedLogin {
        /// The name that it has claimed, if any.
        user: Option<&'a str>,
        /// Its address.
        host: IpAddr,
        /// The name of the listener.
        listener: &'a str,
        /// Such as `SCRAM-SHA-256`, `SSL` or `Basic`.
        mechanism: &'a str,
        /// The cause, which may say more than the client is told.
        reason: &'a str,
    },
    /// The ACLs do not permit an operation.
    Refusal {
        /// The client.
        identity: &'a Identity,
        /// The operation.
        operation: Operation,
        /// The resource.
        resource: Resource<'a>,
        /// False if refusals are only logged, so that the operation went on.
        enforced: bool,
    },
    /// A caller has changed the cluster.
    Change {
        /// The caller.
        caller: &'a Caller,
        /// The request or the operation, such as `CreateAcls` or `apply`.
        action: &'a str,
        /// What was changed.
        subject: &'a str,
    },
}

/// Records events. It is called on the threads that serve clients, so it must not wait.
pub trait Audit: Send + Sync + fmt::Debug {
    /// Records an event.
    fn record(&self, event: Event<'_>);
}

/// Records nothing.
#[derive(Clone, Copy, Debug)]
pub struct NoAudit;

impl Audit for NoAudit {
    fn record(&self, _: Event<'_>) {}
}
