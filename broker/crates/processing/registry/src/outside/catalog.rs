//! The catalog of a registry that is reached by requests.

use super::cache::{Answer, Cache, Loaded};
use super::rest::context_of;
use crate::SchemaAnswer;
use futures::future::BoxFuture;
use millrace_model::{Offload, lock};
use millrace_problems::Slot;
use millrace_schema::{Cached, Catalog, CatalogError, Fetch, Format, Query, Reference, Registered, Schema, SchemaId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// The time for one schema with all its references, including the wait for a turn.
const TIME_LIMIT: Duration = Duration::from_secs(15);
/// The time after a failure in which expired answers are used without a request.
const AFTER_FAILURE: Duration = Duration::from_secs(10);
/// The schemas that are fetched at the same time.
const AT_ONCE: usize = 8;
const NEXT_STEP: &str = "check that the schema registry is running, and check its URL and credentials under \
    [[schema-registry]] in the node file. Until it answers, cached schemas keep working, and records with other \
    schemas get a retriable error";

/// Answers the questions of a catalog with texts.
pub trait Source: Send + Sync + fmt::Debug {
    /// Returns the schema with its references, if it exists.
    fn find(&self, query: &Query) -> Fetch<Option<SchemaAnswer>>;

    /// Like [`Catalog::register`]. Returns the id.
    fn register(&self, subject: &str, format: Format, text: &str) -> Fetch<i32>;
}

/// A [`Catalog`] that keeps the answers of a [`Source`]. Cheap to clone. Its futures need a runtime of tokio.
#[derive(Clone, Debug)]
pub struct OutsideCatalog(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    source: Arc<dyn Source>,
    offload: Option<Arc<dyn Offload>>,
    problem: Option<Slot>,
    cache: Mutex<Cache>,
    /// The questions that are being asked. Callers with the same one take turns.
    turns: Mutex<BTreeMap<Query, Weak<Turn>>>,
    /// Orders the calls and the requests.
    events: AtomicU64,
    permits: Semaphore,
    failed: Mutex<Option<Instant>>,
}

/// The last answer, and the event before which a call must have begun to share it.
type Turn = tokio::sync::Mutex<Option<(u64, Answer)>>;

/// Parses a schema. It can take some hundred milliseconds.
///
/// # Errors
/// Fails if the schema is invalid.
pub fn parse(texts: &SchemaAnswer) -> Result<Registered, CatalogError> {
    let SchemaAnswer { id, guid, format, text, references, tags } = texts;
    let refused = |reason: String| CatalogError::Refused(format!("the schema {id} cannot be used: {reason}"));
    let format = Format::named(format).ok_or_else(|| refused(format!("its type {format:.30?} is not supported")))?;
    let references: Vec<_> = references.iter().map(|(name, text)| Reference { name, text }).collect();
    let schema = Schema::parse(format, text, &references).map_err(|error| refused(error.to_string()))?.into();
    Ok(Registered { id: *id, guid: guid.as_ref().and_then(|guid| guid.parse().ok()), schema, tags: tags.clone() })
}

impl OutsideCatalog {
    /// Creates an empty catalog. `offload` parses the schemas; without it, the caller's thread does. `problem` is listed while the source
    /// gives no answer.
    pub fn new(source: Arc<dyn Source>, offload: Option<Arc<dyn Offload>>, problem: Option<Slot>) -> Self {
        Self(Arc::new(Shared {
            source,
            offload,
            problem,
            cache: Mutex::default(),
            turns: Mutex::default(),
            events: AtomicU64::new(0),
            permits: Semaphore::new(AT_ONCE),
            failed: Mutex::default(),
        }))
    }

    /// Like [`Catalog::fetch`], but returns the texts.
    ///
    /// # Errors
    /// Fails if the registry gives no answer.
    pub fn texts<'a>(&'a self, query: &'a Query) -> BoxFuture<'a, Result<Option<SchemaAnswer>, CatalogError>> {
        Box::pin(async move { Ok(self.0.answer(query).await?.map(|found| found.texts.clone())) })
    }

    /// Notes how a request has ended. Returns true if the registry has answered.
    pub(super) fn note(&self, error: Option<&CatalogError>) -> bool {
        self.0.note(error)
    }
}

impl Shared {
    fn note(&self, error: Option<&CatalogError>) -> bool {
        let cause = error.filter(|error| matches!(error, CatalogError::Unavailable(_)));
        *lock(&self.failed) = cause.map(|_| Instant::now());
        match (&self.problem, cause) {
            (Some(problem), Some(cause)) => problem.report(cause.to_string(), NEXT_STEP),
            (Some(problem), None) => problem.clear(),
            (None, _) => {}
        }
        cause.is_none()
    }

    fn event(&self) -> u64 {
        self.events.fetch_add(1, Ordering::SeqCst)
    }

    async fn answer(&self, query: &Query) -> Answer {
        let last = {
            let mut cache = lock(&self.cache);
            // An absence is confirmed, because the schema may have been registered a moment ago.
            if let Some(answer @ (Ok(Some(_)) | Err(_))) = cache.current(query) {
                return answer.clone();
            }
            cache.last(query)
        };
        if last.is_some() && lock(&self.failed).is_some_and(|at| at.elapsed() < AFTER_FAILURE) {
            return Ok(last);
        }
        let answer = tokio::time::timeout(TIME_LIMIT, self.shared_answer(query)).await.unwrap_or_else(|_| {
            let error =
                CatalogError::Unavailable(format!("the registry has not returned a schema within {TIME_LIMIT:?}"));
            self.note(Some(&error));
            Err(error)
        });
        match answer {
            Err(CatalogError::Unavailable(_)) if last.is_some() => Ok(last),
            answer => answer,
        }
    }

    /// Uses the request of another caller if that is recent enough. An absence counts only if its request began after this call.
    async fn shared_answer(&self, query: &Query) -> Answer {
        let (called, turn) = (self.event(), self.turn(query));
        let mut turn = turn.lock().await;
        if let Some((_, answer)) = turn.as_ref().filter(|(event, _)| called < *event) {
            return answer.clone();
        }
        let _permit = self.permits.acquire().await;
        let began = self.event();
        let answer = self.load(query).await;
        if self.note(answer.as_ref().err()) {
            lock(&self.cache).put(query.clone(), answer.clone());
        }
        *turn = Some((if matches!(answer, Ok(None)) { began } else { self.event() }, answer.clone()));
        answer
    }

    fn turn(&self, query: &Query) -> Arc<Turn> {
        let mut turns = lock(&self.turns);
        turns.get(query).and_then(Weak::upgrade).unwrap_or_else(|| {
            let turn = Arc::default();
            turns.retain(|_, turn| turn.strong_count() > 0);
            turns.insert(query.clone(), Arc::downgrade(&turn));
            turn
        })
    }

    async fn load(&self, query: &Query) -> Answer {
        let Some(texts) = self.source.find(query).await? else { return Ok(None) };
        let by_id = match query {
            Query::Id { .. } => query.clone(),
            Query::InSubject { subject, .. } | Query::Latest { subject } => of_number(subject, texts.id),
        };
        if let Some(known) = lock(&self.cache).last(&by_id).filter(|known| known.texts == texts) {
            return Ok(Some(known));
        }
        let job = move || parse(&texts).map(|parsed| Arc::new(Loaded { registered: parsed.into(), texts }));
        let loaded = match &self.offload {
            Some(offload) => {
                offload.call(job).await.ok_or_else(|| CatalogError::Unavailable("the node stops".into()))??
            }
            None => job()?,
        };
        lock(&self.cache).put(by_id, Ok(Some(Arc::clone(&loaded))));
        Ok(Some(loaded))
    }
}

fn of_number(subject: &str, id: i32) -> Query {
    Query::Id { context: context_of(subject).into(), id: SchemaId::Number(id) }
}

impl Catalog for OutsideCatalog {
    fn cached(&self, query: &Query) -> Cached {
        match lock(&self.0.cache).current(query) {
            Some(Ok(Some(found))) => Cached::Found(Arc::clone(&found.registered)),
            Some(Ok(None)) => Cached::Absent,
            Some(Err(_)) | None => Cached::Unknown,
        }
    }

    fn fetch(&self, query: &Query) -> Fetch<Option<Arc<Registered>>> {
        let (shared, query) = (Arc::clone(&self.0), query.clone());
        Box::pin(async move { Ok(shared.answer(&query).await?.map(|found| Arc::clone(&found.registered))) })
    }

    fn register(&self, subject: &str, format: Format, text: &str) -> Fetch<Arc<Registered>> {
        let (catalog, registered) = (self.clone(), self.0.source.register(subject, format, text));
        let subject: Arc<str> = subject.into();
        Box::pin(async move {
            let id = registered.await?;
            lock(&catalog.0.cache).expire(&Query::Latest { subject: Arc::clone(&subject) });
            // Another server of the registry may not have it yet.
            let late = || CatalogError::Unavailable(format!("the registry does not return the new schema {id} yet"));
            catalog.fetch(&of_number(&subject, id)).await?.ok_or_else(late)
        })
    }
}
