//! Asks the hooks of the cluster, and keeps their answers. This crate runs no plugin: the node gives it a [`HookHost`].
//!
//! Invariants:
//! - A failure of a hook is never a decision. It is a listed problem, and the client gets an error after which it tries again.
//! - No answer is used for longer than the `cache` of its hook. From half of that time on, it is renewed in the background, so a
//!   steady client never waits, and outlasts a short outage of the hook's server.
//! - Nodes, the token file and super users depend on no hook.
//! - Each client has one open question at a hook, so one whose questions loop or wait leaves the other instances to the others.

mod admit;
mod answers;
mod attached;
mod authenticate;
mod authorize;
mod secrets;

pub use admit::NotAdmitted;
pub use answers::{HookUser, InvalidAnswer, check_answer};
pub use authenticate::{Credential, LoginAttempt, LoginVerdict};
pub(crate) use authorize::Opinion;
pub use secrets::SecretWatch;

use crate::{Authorizer, Caller, Identity, Proof};
use attached::AttachedHook;
use futures::future::BoxFuture;
use millrace_config::kafka_keys::BrokerKeys;
use millrace_metadata::{Hook, HookKind, Image};
use millrace_model::{lock, own_words};
use millrace_problems::Problems;
use serde::Serialize;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use thiserror::Error;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

/// The interval at which a node looks for new values of secrets, and starts the hooks that do not run.
const UPKEEP: Duration = Duration::from_secs(1);

/// Runs the plugins of hooks.
pub trait HookHost: Debug + Send + Sync {
    /// Returns the instances of a hook. They start when they are needed, and end with the result.
    fn open(&self, hook: &Arc<Hook>) -> Arc<dyn HookInstances>;
}

/// The instances of one hook.
pub trait HookInstances: Debug + Send + Sync {
    /// Starts an instance, unless one runs.
    fn prepare(&self) -> BoxFuture<'_, Result<(), CallFailure>>;

    /// Returns the answer to a question. Both are JSON. No log line or error has `credential`.
    fn ask(&self, question: String, credential: Option<String>) -> BoxFuture<'_, Result<String, CallFailure>>;
}

/// The reason why an instance has not started or answered. It is for operators.
#[derive(Clone, Debug, Error)]
#[error("{0}")]
pub struct CallFailure(pub String);

/// A hook has not answered. The cause is in the list of problems, because it can name servers and other clients.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("the hook {hook} gives no answer; try again later, and see `millrace status` for the cause")]
pub struct HookFailure {
    /// The name of the hook.
    pub hook: String,
}

impl HookFailure {
    /// Returns true if a message tells of such a failure. Kafka's protocol has no code for it, and the problems of files have only texts.
    pub fn is_in(text: &str) -> bool {
        text.split("the hook ")
            .skip(1)
            .filter_map(|rest| rest.split_once(' '))
            .any(|it| it.1.starts_with("gives no answer;"))
    }
}

/// What the hooks need of their node.
#[derive(Debug)]
struct HookNode {
    host: Arc<dyn HookHost>,
    images: watch::Receiver<Arc<Image>>,
    problems: Problems,
    /// The defaults of topics follow from them.
    keys: BrokerKeys,
    runtime: Handle,
    since: Instant,
}

/// The hooks of a node.
#[derive(Debug, Default)]
pub(crate) struct Hooks {
    node: OnceLock<HookNode>,
    attached: Mutex<AttachedHooks>,
    admission_turns: admit::AdmissionTurns,
    undecided: authorize::Undecided,
    secrets: secrets::UsedSecrets,
}

#[derive(Debug, Default)]
struct AttachedHooks {
    /// The index of the image that has these hooks.
    index: u64,
    all: Vec<Arc<AttachedHook>>,
}

impl Hooks {
    /// Returns the hooks of a kind, in their order. They are those of the node's newest metadata, because `image` can be outdated, or
    /// only planned.
    fn of(&self, image: &Image, kind: HookKind) -> Result<Vec<Arc<AttachedHook>>, HookFailure> {
        let Some(node) = self.node.get() else {
            return image
                .hooks_of(kind)
                .next()
                .map_or(Ok(Vec::new()), |hook| Err(HookFailure { hook: hook.name.clone() }));
        };
        Ok(self.update(node).all.iter().filter(|attached| attached.hook.kind == kind).cloned().collect())
    }

    /// Follows the metadata. A changed hook loses its instances and its answers.
    fn update(&self, node: &HookNode) -> MutexGuard<'_, AttachedHooks> {
        let mut attached = lock(&self.attached);
        let image = Arc::clone(&node.images.borrow());
        if image.index() != attached.index {
            let kept = |hook: &Arc<Hook>| attached.all.iter().find(|kept| kept.hook == *hook).cloned();
            let all = image.hooks().map(|hook| kept(hook).unwrap_or_else(|| AttachedHook::new(hook, node))).collect();
            *attached = AttachedHooks { index: image.index(), all };
        }
        attached
    }
}

/// A client, as a question has it.
#[derive(Debug, Serialize)]
struct Client<'a> {
    principal: &'a str,
    name: &'a str,
    groups: Vec<&'a str>,
    host: IpAddr,
}

impl<'a> Client<'a> {
    fn of(identity: &'a Identity, image: &'a Image) -> Self {
        let groups = identity.groups.iter().map(String::as_str).chain(image.security().roles_of(&identity.principal));
        let mut groups = Vec::from_iter(groups.map(|group| group.strip_prefix("Group:").unwrap_or(group)));
        groups.sort_unstable();
        groups.dedup();
        Self { principal: &identity.principal, name: identity.name(), groups, host: identity.host.to_canonical() }
    }
}

impl Authorizer {
    /// Lets the node run hooks. Until then, each of them fails. `keys` are those of the node file.
    pub fn run_hooks_with(
        &self,
        host: Arc<dyn HookHost>,
        images: watch::Receiver<Arc<Image>>,
        problems: Problems,
        keys: BrokerKeys,
    ) {
        let runtime = Handle::current();
        self.hooks.node.get_or_init(|| HookNode { host, images, problems, keys, runtime, since: Instant::now() });
    }

    /// Starts and ends the instances of hooks as the metadata changes, and looks for new values of secrets. Returns when the node stops.
    pub fn keep_hooks(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Some(node) = self.hooks.node.get() else { return };
            let mut images = node.images.clone();
            loop {
                let image = Arc::clone(&images.borrow_and_update());
                let attached = self.hooks.update(node).all.clone();
                attached.iter().for_each(AttachedHook::maintain);
                self.hooks.undecided.forget_old();
                self.renew_secrets(&image);
                let changed = if attached.is_empty() {
                    images.changed().await
                } else {
                    tokio::time::timeout(UPKEEP, images.changed()).await.unwrap_or(Ok(()))
                };
                if changed.is_err() {
                    return;
                }
            }
        })
    }

    /// Returns the client unless it is an administrator, who must be able to remove a broken hook.
    fn under_hooks<'a>(&self, caller: &'a Caller) -> Option<&'a Identity> {
        let identity = caller.client().filter(|client| client.proof != Proof::TokenFile)?;
        (!identity.principals().any(|principal| self.is_super_user(principal))).then_some(identity)
    }
}
