//! Decisions that name the missing right, for those who can be told more than an error code, and for owners.

use crate::{ANONYMOUS, Authorizer, Caller, Identity, Operation, Proof, Resource, ResourceType, Right};
use millrace_metadata::Image;
use millrace_metadata::security::{Owner, Pattern, Rules, Security};
use millrace_model::{Message, lock, message};
use std::sync::{Arc, Mutex};

/// A right that a principal does not have.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{}", self.message())]
pub struct Denied {
    /// The principal.
    pub principal: String,
    /// The right, in the words of [`Right`].
    pub right: Message,
    /// How the principal can get it.
    pub next_step: &'static str,
}

/// The next step after a hook has given no answer.
const AWAIT_HOOK: &str = "try again later, and see `millrace status` for the cause";

impl Denied {
    /// Returns true if the right is only missing because a hook has given no answer.
    pub fn is_undecided(&self) -> bool {
        self.next_step == AWAIT_HOOK
    }

    /// Returns the refusal of a right.
    pub fn new(caller: &Caller, right: impl Into<Message>) -> Self {
        let principal = caller.client().map_or(ANONYMOUS, |identity| &identity.principal);
        Self { principal: principal.to_owned(), right: right.into(), next_step: "ask an administrator for the right" }
    }

    /// Returns its text, without the next step.
    pub fn message(&self) -> Message {
        message!("{principal} lacks {right}", principal = self.principal.escape_debug(), right = self.right)
    }
}

impl std::error::Error for Denied {}

impl From<&Owner> for Caller {
    fn from(Owner { principal, groups, host }: &Owner) -> Self {
        Identity { principal: principal.clone(), groups: groups.clone(), host: *host, proof: Proof::Owner }.into()
    }
}

impl Authorizer {
    /// Decides about rights that the caller needs. The first refusal is audited.
    ///
    /// # Errors
    /// Fails with the first right that is missing.
    pub fn require(&self, image: &Image, caller: &Caller, rights: &[Right]) -> Result<(), Denied> {
        let began = tokio::time::Instant::now();
        let missing = rights.iter().find(|right| !self.allows(image, caller, right.operation, right.resource()));
        if let Some(right) = missing {
            let denied = Denied::new(caller, right);
            let Some(failure) = self.is_undecided(|| caller.clone(), began) else { return Err(denied) };
            let right = message!("a decision of the hook {} about {}", failure.hook, denied.right);
            return Err(Denied { right, next_step: AWAIT_HOOK, ..denied });
        }
        rights.iter().try_for_each(|right| self.require_login_for(caller, right))
    }

    /// Decides in the same way without an audit event.
    pub fn would_allow_all(&self, image: &Image, caller: &Caller, rights: &[Right]) -> bool {
        rights.iter().all(|right| {
            self.would_allow(image, caller, right.operation, right.resource()) && !self.needs_login_for(caller, right)
        })
    }

    /// Decides whether the caller may create a topic. As in Kafka, CREATE on the cluster covers all topics.
    ///
    /// # Errors
    /// Fails with the right on the topic.
    pub fn require_creation(&self, image: &Image, caller: &Caller, topic: &str) -> Result<(), Denied> {
        match self.holds(image, caller, Operation::Create, Resource::CLUSTER) {
            true => Ok(()),
            false => self.require(image, caller, &[Right::topic(Operation::Create, topic)]),
        }
    }

    /// Returns true if the caller may do anything at all with a topic, a group, a plugin, a connector, a subject or the cluster. Nothing is audited.
    pub fn has_some_right(&self, image: &Image, caller: &Caller) -> bool {
        use ResourceType::{Cluster, Connector, Group, Plugin, Policy, Subject, Topic};
        [Cluster, Connector, Plugin, Topic, Group, Subject, Policy].into_iter().any(|kind| {
            let may = |operation, name| self.would_allow(image, caller, operation, Resource { kind, name });
            may(Operation::Describe, "")
                || acls_of(image, kind).any(|(name, rules)| rules.iter().any(|rule| may(rule.operation, name)))
        }) || caller.client().is_some_and(|client| self.hook_allows_some_topic(image, client, Operation::Describe))
    }

    /// Returns the owner of what the caller adds or changes. `None` stands for the node.
    pub fn owner(&self, caller: &Caller) -> Option<Owner> {
        let Identity { principal, groups, host, proof } = caller.client()?;
        // While a cluster is being secured, its administrators are anonymous. Their plugins must not stop when the ACLs are enforced.
        let has_owners = self.is_enforced() || self.is_on() && !proof.is_anonymous();
        let is_stored = has_owners && *proof != Proof::TokenFile;
        is_stored.then(|| Owner { principal: principal.clone(), groups: groups.clone(), host: *host })
    }
}

fn acls_of(image: &Image, kind: ResourceType) -> impl Iterator<Item = (&str, &Rules)> {
    [Pattern::Literal, Pattern::Prefixed]
        .into_iter()
        .flat_map(move |pattern| image.security().acls.of_type(kind, pattern))
}

/// A decision that is repeated only when the ACLs, the answers of hooks or the needed rights have changed. So it costs little for each batch, and is audited once.
#[derive(Debug, Default)]
pub struct KeptDecision(Mutex<Option<Arc<Kept>>>);

#[derive(Debug)]
struct Kept {
    index: u64,
    period: u64,
    security: Security,
    needs: Needs,
    decision: Result<(), Denied>,
}

/// Callers, each with the rights that it needs.
type Needs = Vec<(Caller, Vec<Right>)>;

impl KeptDecision {
    /// Returns the decision for an image. `needs` is called once for each image, because a change of another plugin can add to them.
    ///
    /// # Errors
    /// Fails with the first right that is missing.
    pub fn get(&self, authorizer: &Authorizer, image: &Image, needs: impl FnOnce() -> Needs) -> Result<(), Denied> {
        let (index, period) = (image.index(), authorizer.period(image));
        let earlier = match &*lock(&self.0) {
            // A caller with an older image must not bring a revoked right back.
            Some(kept) if (kept.index, kept.period) >= (index, period) => return kept.decision.clone(),
            earlier => earlier.clone(),
        };
        // The lock is not held meanwhile, because a hook can take long.
        let needs = needs();
        let holds_all = || needs.iter().all(|(caller, rights)| authorizer.would_allow_all(image, caller, rights));
        let is_valid = |kept: &Arc<Kept>| {
            let has_same_answers = || kept.period.max(period) == 0 || kept.decision.is_ok() == holds_all();
            let is_decided = !kept.decision.as_ref().is_err_and(Denied::is_undecided);
            is_decided && kept.security == *image.security() && kept.needs == needs && has_same_answers()
        };
        let decision = match earlier.filter(is_valid) {
            Some(kept) => kept.decision.clone(),
            None => needs.iter().try_for_each(|(caller, rights)| authorizer.require(image, caller, rights)),
        };
        let mut kept = lock(&self.0);
        if kept.as_ref().is_none_or(|other| (other.index, other.period) < (index, period)) {
            let security = image.security().clone();
            *kept = Some(Arc::new(Kept { index, period, security, needs, decision: decision.clone() }));
        }
        decision
    }
}
