//! One hook on one node: its kept answers, the turns of its clients, and its problem.

use super::answers::Answer;
use super::{CallFailure, HookFailure, HookInstances, HookNode};
use futures::future::OptionFuture;
use millrace_metadata::{Hook, HookKind};
use millrace_model::{ProblemSubject, lock, message};
use millrace_problems::{Code, Slot};
use ring::digest;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// Maximum number of kept answers of a hook. Each takes about 150 bytes.
const MAX_ANSWERS: usize = 200_000;
/// The time for which the new questions of a paused asker fail at once. One request can have thousands.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of failures in a row that pauses an asker, as one late answer does. Fewer may be due to their questions.
const MAX_FAILURES: u32 = 3;
/// Maximum number of new logins of one address at the hook, because anybody can make up many credentials.
const LOGINS_OF_ADDRESS: usize = 4;
/// The longest time for which a refused login or a missing secret is kept, so that a new account or value works at once.
const BRIEFLY: Duration = Duration::from_secs(1);
/// The time for which the problem stays listed after a failure.
const LISTED: Duration = Duration::from_secs(30);

type Fingerprint = [u8; digest::SHA256_OUTPUT_LEN];

/// A question, ready to be asked.
#[derive(derive_more::Debug)]
#[debug("Question")]
pub(super) struct Question {
    json: String,
    /// The key of its answer. It is a hash, because the question can have a password.
    fingerprint: Fingerprint,
    /// Questions with the same asker wait for each other.
    asker: String,
    /// The password or the token in it.
    credential: Option<String>,
    /// The address from which a login comes.
    address: Option<IpAddr>,
}

impl Question {
    pub(super) fn new(content: &impl Serialize, asker: &str) -> Arc<Self> {
        Arc::new(Self { asker: asker.to_owned(), ..Self::of(content) })
    }

    /// Nobody knows yet who the client is, so each credential is an asker of its own.
    pub(super) fn of_login(content: &impl Serialize, address: IpAddr, credential: Option<&str>) -> Arc<Self> {
        let question = Self::of(content);
        let asker = question.fingerprint.escape_ascii().to_string();
        Arc::new(Self { asker, credential: credential.map(str::to_owned), address: Some(address), ..question })
    }

    fn of(content: &impl Serialize) -> Self {
        // These types have only texts as keys.
        let json = serde_json::to_string(content).unwrap_or_default();
        let mut fingerprint = Fingerprint::default();
        fingerprint.copy_from_slice(digest::digest(&digest::SHA256, json.as_bytes()).as_ref());
        Self { json, fingerprint, asker: String::new(), credential: None, address: None }
    }
}

#[derive(Debug)]
struct KeptAnswer {
    answer: Arc<Answer>,
    /// The next use from this time on asks again in the background.
    renewal: Instant,
    expiry: Instant,
}

/// The failures of one asker since its last answer.
#[derive(Debug, Default)]
struct Failures {
    count: u32,
    last: Option<Instant>,
}

impl Failures {
    fn are_recent(&self) -> bool {
        self.last.is_some_and(|at| at.elapsed() < PAUSE)
    }
}

/// The turn of one asker.
type Turn = tokio::sync::Mutex<Failures>;

#[derive(derive_more::Debug)]
#[debug("AttachedHook({})", hook.name)]
pub(super) struct AttachedHook {
    pub(super) hook: Arc<Hook>,
    instances: Arc<dyn HookInstances>,
    runtime: Handle,
    problem: Slot,
    last_report: Mutex<Option<Instant>>,
    answers: Mutex<BTreeMap<Fingerprint, KeptAnswer>>,
    turns: Mutex<BTreeMap<String, Arc<Turn>>>,
    logins: Mutex<BTreeMap<IpAddr, Arc<Semaphore>>>,
    is_preparing: AtomicBool,
}

impl AttachedHook {
    pub(super) fn new(hook: &Arc<Hook>, node: &HookNode) -> Arc<Self> {
        Arc::new(Self {
            hook: Arc::clone(hook),
            instances: node.host.open(hook),
            runtime: node.runtime.clone(),
            problem: node.problems.slot(Code::HookFailed, ProblemSubject::other(format!("hook {}", hook.name))),
            last_report: Mutex::default(),
            answers: Mutex::default(),
            turns: Mutex::default(),
            logins: Mutex::default(),
            is_preparing: AtomicBool::new(false),
        })
    }

    /// Starts an instance before a client needs it, and forgets the askers that are done.
    pub(super) fn maintain(self: &Arc<Self>) {
        let has_failed = |turn: &Turn| turn.try_lock().is_ok_and(|failures| failures.are_recent());
        lock(&self.turns).retain(|_, turn| Arc::strong_count(turn) > 1 || has_failed(turn));
        lock(&self.logins).retain(|_, places| Arc::strong_count(places) > 1);
        if !self.is_preparing.swap(true, Ordering::Relaxed) {
            let attached = Arc::clone(self);
            self.runtime.spawn(async move {
                if let Err(failure) = attached.instances.prepare().await {
                    attached.report(&failure);
                    tokio::time::sleep(PAUSE).await;
                }
                attached.is_preparing.store(false, Ordering::Relaxed);
            });
        }
    }

    /// Returns the answer to a question without waiting, if it is kept.
    pub(super) fn kept(self: &Arc<Self>, question: &Arc<Question>) -> Option<Arc<Answer>> {
        let now = Instant::now();
        let mut answers = lock(&self.answers);
        let kept = answers.get_mut(&question.fingerprint).filter(|kept| now < kept.expiry)?;
        if now >= kept.renewal {
            // If this attempt fails, a later use makes the next one.
            kept.renewal = now + PAUSE;
            let attached = Arc::clone(self);
            let question = Arc::clone(question);
            self.runtime.spawn(async move { drop(attached.ask_in_turn(&question, now, None).await) });
        }
        Some(Arc::clone(&kept.answer))
    }

    pub(super) async fn ask(self: &Arc<Self>, question: &Arc<Question>) -> Result<Arc<Answer>, HookFailure> {
        match self.kept(question) {
            Some(answer) => Ok(answer),
            None => self.ask_in_turn(question, Instant::now(), question.address).await,
        }
    }

    /// Asks the plugin, unless the same question gets its answer first. The call and the wait for it end after `limits.wait`.
    /// The call takes one of the places of `address`. A renewal has none, so that new logins cannot end those of their neighbours.
    async fn ask_in_turn(
        &self,
        question: &Question,
        began: Instant,
        address: Option<IpAddr>,
    ) -> Result<Arc<Answer>, HookFailure> {
        let failure = || HookFailure { hook: self.hook.name.clone() };
        let wait = Duration::from_millis(self.hook.limits.wait_ms.into());
        let turn = Arc::clone(lock(&self.turns).entry(question.asker.clone()).or_default());
        let mut failures = tokio::time::timeout_at(began + wait, turn.lock()).await.map_err(|_| self.overloaded())?;
        if let Some(answer) = self.answered_since(question, began) {
            return Ok(answer);
        }
        if failures.count >= MAX_FAILURES && failures.are_recent() {
            return Err(failure());
        }
        let new_places = || Arc::new(Semaphore::new(LOGINS_OF_ADDRESS));
        let places = address.map(|address| Arc::clone(lock(&self.logins).entry(address).or_insert_with(new_places)));
        let place = OptionFuture::from(places.as_deref().map(Semaphore::acquire));
        let _place = tokio::time::timeout_at(began + wait, place).await.map_err(|_| self.overloaded())?;
        let asked = Instant::now();
        let late = |_| Err(CallFailure(format!("it has not answered within limits.wait ({wait:?})")));
        match tokio::time::timeout_at(began + wait, self.call(question)).await.unwrap_or_else(late) {
            Ok(answer) => {
                *failures = Failures::default();
                Ok(self.keep(question, answer, asked))
            }
            Err(cause) => {
                let count = if began.elapsed() >= wait { MAX_FAILURES } else { failures.count.saturating_add(1) };
                *failures = Failures { count, last: Some(Instant::now()) };
                self.report(&cause);
                Err(failure())
            }
        }
    }

    async fn call(&self, question: &Question) -> Result<Answer, CallFailure> {
        let text = self.instances.ask(question.json.clone(), question.credential.clone()).await?;
        Answer::parse(self.hook.kind, &text).map_err(|invalid| CallFailure(invalid.to_string()))
    }

    /// Returns an answer that lasts for more than half of its time beyond `time`. An older one is what the caller wants to replace.
    fn answered_since(&self, question: &Question, time: Instant) -> Option<Arc<Answer>> {
        let answers = lock(&self.answers);
        let kept = answers.get(&question.fingerprint)?;
        let is_new = kept.expiry > time + self.lifetime(&kept.answer) / 2 && kept.expiry > Instant::now();
        is_new.then(|| Arc::clone(&kept.answer))
    }

    fn lifetime(&self, answer: &Answer) -> Duration {
        let cache = Duration::from_millis(self.hook.cache_ms);
        match (self.hook.kind, answer) {
            (HookKind::Admit, _) => Duration::ZERO,
            (HookKind::Authorize, _) | (_, Answer::User(_) | Answer::Secret(_)) => cache,
            (HookKind::Authenticate | HookKind::Secrets, _) => cache.min(BRIEFLY),
        }
    }

    /// Keeps an answer. Its time counts from the question, because the hook can have read its source that early.
    fn keep(&self, question: &Question, answer: Answer, asked: Instant) -> Arc<Answer> {
        let lifetime = self.lifetime(&answer);
        let answer = Arc::new(answer);
        let Some(expiry) = asked.checked_add(lifetime).filter(|_| !lifetime.is_zero()) else { return answer };
        let mut answers = lock(&self.answers);
        if answers.len() >= MAX_ANSWERS {
            answers.retain(|_, kept| asked < kept.expiry);
            // The keys are hashes, so this removes a random part.
            while answers.len() > MAX_ANSWERS * 3 / 4 {
                answers.pop_first();
            }
        }
        let kept = KeptAnswer { answer: Arc::clone(&answer), renewal: asked + lifetime / 2, expiry };
        answers.insert(question.fingerprint, kept);
        answer
    }

    /// Reports that a question was not asked, because too many others of its client wait.
    pub(super) fn overloaded(&self) -> HookFailure {
        // The failure of the question before it says more.
        if lock(&self.last_report).is_none_or(|at| at.elapsed() > LISTED) {
            self.report(&CallFailure("a client has more questions than it answers within limits.wait".to_owned()));
        }
        HookFailure { hook: self.hook.name.clone() }
    }

    fn report(&self, cause: &CallFailure) {
        let earlier = lock(&self.last_report).replace(Instant::now());
        if earlier.is_none_or(|at| at.elapsed() > LISTED) {
            tracing::warn!(hook = self.hook.name.as_str(), cause = cause.0.as_str(), "a hook gives no answer");
        }
        let effect = match self.hook.kind {
            HookKind::Admit => message!("topics cannot be created, changed or deleted"),
            HookKind::Authenticate => message!("its users cannot log in"),
            HookKind::Authorize => message!("requests without a cached decision are refused"),
            HookKind::Secrets => message!("plugins and connectors that refer to it cannot start"),
        };
        self.problem.report_for(
            LISTED,
            message!("{} fails, so {effect}: {cause}", self.hook.plugin),
            message!(
                "correct its file or the server that it asks, and clients recover by themselves; \
                 `millrace hook delete {}` removes it",
                self.hook.name
            ),
        );
    }
}
