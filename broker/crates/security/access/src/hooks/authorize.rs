//! The opinions of `authorize` hooks.
//!
//! Rights are decided in the middle of requests, by functions that do not wait. So a question without a kept answer blocks its
//! thread, whose other tasks tokio moves elsewhere. Without an answer the right is denied, and the port that has the request
//! learns from [`Authorizer::is_undecided`] that its client must try again.

use super::answers::Answer;
use super::attached::{AttachedHook, Question};
use super::{Client, HookFailure};
use crate::{Authorizer, Caller, Identity, Operation, Resource, ResourceType};
use futures::FutureExt as _;
use millrace_metadata::{HookKind, Image};
use millrace_model::lock;
use serde::Serialize;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

/// Maximum number of threads that wait for hooks, in all and for one client. Further questions fail at once.
const MAX_WAITING: usize = 256;
const MAX_WAITING_OF_CLIENT: usize = 32;
/// The time for which connections and plugins keep a permission without a look at the hooks' answers.
const PERIOD_MS: u128 = 100;
/// The time for which a failure is remembered. A refused request is answered long before.
const REMEMBERED: Duration = Duration::from_secs(60);

/// What the hooks say together. The variants have the name of the hook that decides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Opinion {
    None,
    Allow(String),
    Deny(String),
    Failed(String),
}

#[derive(Serialize)]
struct Request<'a> {
    client: Client<'a>,
    operation: Operation,
    resource: RequestedResource<'a>,
}

#[derive(Serialize)]
struct RequestedResource<'a> {
    #[serde(rename = "type")]
    kind: ResourceType,
    name: &'a str,
}

fn question(image: &Image, identity: &Identity, operation: Operation, resource: Resource<'_>) -> Arc<Question> {
    let Resource { kind, name } = if resource.kind == ResourceType::Cluster { Resource::CLUSTER } else { resource };
    let request =
        Request { client: Client::of(identity, image), operation, resource: RequestedResource { kind, name } };
    Question::new(&request, &identity.principal)
}

/// The clients that wait for a hook, or have got no answer.
#[derive(Debug, Default)]
pub(super) struct Undecided {
    /// Lets the responses of a node without failures skip the lock.
    has_any: AtomicBool,
    /// The last failure of each [login](login_of).
    last: Mutex<BTreeMap<usize, (Instant, HookFailure)>>,
    waiting: AtomicUsize,
    waiting_by_principal: Mutex<BTreeMap<String, usize>>,
}

/// Tells a connection or an HTTP request from the others of its user, which must go on. Each has one [`Caller`], whose clones share
/// the identity. Its address is used again only after its end, and so before the next request begins.
fn login_of(identity: &Identity) -> usize {
    std::ptr::from_ref(identity).addr()
}

impl Undecided {
    fn note(&self, identity: &Identity, failure: HookFailure) {
        let mut last = lock(&self.last);
        last.insert(login_of(identity), (Instant::now(), failure));
        self.has_any.store(true, Ordering::Release);
    }

    pub(super) fn forget_old(&self) {
        let mut last = lock(&self.last);
        last.retain(|_, (at, _)| at.elapsed() < REMEMBERED);
        self.has_any.store(!last.is_empty(), Ordering::Release);
    }

    /// Runs a function that blocks, unless too many threads do that.
    fn block<T>(&self, principal: &str, wait: impl FnOnce() -> T) -> Option<T> {
        let of_all = self.waiting.fetch_add(1, Ordering::Relaxed);
        let of_client = {
            let mut counts = lock(&self.waiting_by_principal);
            let count = counts.entry(principal.to_owned()).or_default();
            std::mem::replace(count, *count + 1)
        };
        // Half of the places are kept for clients that have none.
        let places = if of_client == 0 { MAX_WAITING } else { MAX_WAITING / 2 };
        let result = (of_all < places && of_client < MAX_WAITING_OF_CLIENT).then(wait);
        self.waiting.fetch_sub(1, Ordering::Relaxed);
        let mut counts = lock(&self.waiting_by_principal);
        let others = counts.remove(principal).filter(|count| *count > 1);
        counts.extend(others.map(|count| (principal.to_owned(), count - 1)));
        result
    }
}

impl Authorizer {
    /// Asks all `authorize` hooks. A denial ends that, and so does a failure.
    pub(crate) fn opinion(
        &self,
        image: &Image,
        identity: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Opinion {
        if !image.has_hook(HookKind::Authorize) {
            return Opinion::None;
        }
        self.ask_all(image, identity, operation, resource).unwrap_or_else(|failure| {
            self.hooks.undecided.note(identity, failure.clone());
            Opinion::Failed(failure.hook)
        })
    }

    fn ask_all(
        &self,
        image: &Image,
        identity: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<Opinion, HookFailure> {
        let question = question(image, identity, operation, resource);
        let mut opinion = Opinion::None;
        for attached in self.hooks.of(image, HookKind::Authorize)? {
            match *self.ask_now(&attached, identity, &question)? {
                Answer::Allow if opinion == Opinion::None => opinion = Opinion::Allow(attached.hook.name.clone()),
                Answer::Deny => return Ok(Opinion::Deny(attached.hook.name.clone())),
                _ => {}
            }
        }
        Ok(opinion)
    }

    /// Returns the name of a hook whose kept answer is a denial. This asks no question.
    pub(crate) fn denying_hook(
        &self,
        image: &Image,
        identity: &Identity,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Option<String> {
        let hooks = image.has_hook(HookKind::Authorize).then(|| self.hooks.of(image, HookKind::Authorize))?.ok()?;
        let question = question(image, identity, operation, resource);
        let denies = |attached: &&Arc<AttachedHook>| matches!(attached.kept(&question).as_deref(), Some(Answer::Deny));
        hooks.iter().find(denies).map(|attached| attached.hook.name.clone())
    }

    fn ask_now(
        &self,
        attached: &Arc<AttachedHook>,
        identity: &Identity,
        question: &Arc<Question>,
    ) -> Result<Arc<Answer>, HookFailure> {
        let failure = || HookFailure { hook: attached.hook.name.clone() };
        if let Some(answer) = attached.kept(question) {
            return Ok(answer);
        }
        let runtime = &self.hooks.node.get().ok_or_else(failure)?.runtime;
        // A runtime with one thread, as in a simulation, has nobody who could take over.
        let can_block = !Handle::try_current().is_ok_and(|own| own.runtime_flavor() == RuntimeFlavor::CurrentThread);
        let _entered = runtime.enter();
        let mut asking = pin!(attached.ask(question));
        // A quick hook answers on this thread.
        if let Some(answer) = asking.as_mut().now_or_never() {
            return answer;
        }
        let wait = || tokio::task::block_in_place(|| runtime.block_on(asking));
        can_block
            .then(|| self.hooks.undecided.block(&identity.principal, wait))
            .flatten()
            .unwrap_or_else(|| Err(attached.overloaded()))
    }

    /// Returns the failure if a right of the caller was denied since that time only because a hook gave no answer.
    #[inline]
    pub fn is_undecided(&self, caller: impl FnOnce() -> Caller, since: Instant) -> Option<HookFailure> {
        if !self.hooks.undecided.has_any.load(Ordering::Acquire) {
            return None;
        }
        let caller = caller();
        let client = caller.client()?;
        let last = lock(&self.hooks.undecided.last);
        let (at, failure) = last.get(&login_of(client))?;
        (*at >= since).then(|| failure.clone())
    }

    /// Returns a number that changes whenever a decision can have changed without the metadata. It is 0 without hooks.
    #[inline]
    pub fn period(&self, image: &Image) -> u64 {
        if !image.has_hook(HookKind::Authorize) {
            return 0;
        }
        let elapsed = self.hooks.node.get().map(|node| node.since.elapsed()).unwrap_or_default();
        u64::try_from(elapsed.as_millis() / PERIOD_MS).unwrap_or(0) + 1
    }

    /// Returns true if a hook allows an operation on one of the topics. Few hooks answer the question about any topic.
    pub(crate) fn hook_allows_some_topic(&self, image: &Image, identity: &Identity, operation: Operation) -> bool {
        let mut names = image.topics().filter(|topic| !topic.internal).map(|topic| Resource::topic(&topic.name));
        image.has_hook(HookKind::Authorize) && names.any(|topic| self.permits(image, identity, operation, topic))
    }
}
