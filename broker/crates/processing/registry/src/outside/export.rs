//! Reads all that another registry has, and turns it into the steps of an import.

use super::rest::{Document, Rest};
use crate::{ImportNote, ImportStep, ImportedVersion};
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use millrace_config::client::path_segment;
use millrace_metadata::schemas::{
    DEFAULT_CONTEXT, Definition, GLOBAL_SCOPE, Mode, Schemas, SubjectConfig, Version, context_scope, qualify, split,
};
use millrace_model::IntoOrdered as _;
use millrace_schema::CatalogError;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The subjects that are read at the same time.
const AT_ONCE: usize = 4;
/// The most bytes of all versions. The registry of a cluster stores half as many, but a schema only once for all its versions.
const MOST_BYTES: usize = 128 << 20;

/// The content of a registry.
#[derive(Debug, Default)]
pub struct Export {
    /// The subjects, and the contexts as scopes without versions.
    scopes: BTreeMap<String, Scope>,
}

#[derive(Clone, Debug, Default)]
struct Scope {
    versions: BTreeMap<i32, Arc<Document>>,
    live: BTreeSet<i32>,
    config: Option<SubjectConfig>,
    mode: Option<Mode>,
}

struct Reading<'a> {
    rest: &'a Rest,
    known: &'a Export,
    with_modes: bool,
    bytes: AtomicUsize,
}

impl Reading<'_> {
    /// Returns the subjects and the contexts.
    async fn scopes(&self) -> Result<BTreeSet<String>, CatalogError> {
        let mut all: BTreeSet<String> =
            self.rest.send("GET", "/subjects?deleted=true", &serde_json::Value::Null).await?;
        let contexts: Vec<String> = self.rest.get_if_served("/contexts").await?.unwrap_or_default();
        let contexts =
            contexts.iter().map(|name| qualify(&format!(".{}", name.trim_matches(':').trim_start_matches('.')), ""));
        for scope in contexts.filter(|scope| !scope.is_empty() && scope != GLOBAL_SCOPE) {
            let path = format!("/subjects?deleted=true&subjectPrefix={}", path_segment(&scope));
            all.extend(self.rest.get::<Vec<String>>(&path).await?.unwrap_or_default());
            all.insert(scope);
        }
        let contexts = Vec::from_iter(all.iter().map(|subject| context_scope(subject)));
        Ok(all
            .iter()
            .map(|subject| qualify(DEFAULT_CONTEXT, subject))
            .chain(contexts)
            .chain([String::new()])
            .into_set())
    }

    async fn scope(&self, name: &str) -> Result<Scope, CatalogError> {
        #[derive(Deserialize)]
        struct Modes {
            mode: Mode,
        }
        let (is_context, mut scope) = (split(name).1.is_empty(), Scope::default());
        let path = if name.is_empty() { String::new() } else { format!("/{}", path_segment(name)) };
        let query = if is_context { "?defaultToGlobal=true" } else { "" };
        scope.config = self.rest.get_if_served(&format!("/config{path}{query}")).await?;
        if self.with_modes {
            scope.mode = self.rest.get_if_served::<Modes>(&format!("/mode{path}{query}")).await?.map(|it| it.mode);
        }
        self.count(name.len() + scope.config.as_ref().map_or(0, SubjectConfig::bytes))?;
        if !is_context {
            // In this order, a version that is registered meanwhile does not look deleted.
            let all = self.rest.get(&format!("/subjects{path}/versions?deleted=true")).await?.unwrap_or_default();
            scope.live = self.rest.get(&format!("/subjects{path}/versions")).await?.unwrap_or_default();
            scope.versions = self.versions(name, all).await?;
        }
        Ok(scope)
    }

    /// A number gets another schema only after a permanent deletion. So the known versions are used again, if the newest of them is unchanged.
    async fn versions(
        &self,
        subject: &str,
        numbers: BTreeSet<i32>,
    ) -> Result<BTreeMap<i32, Arc<Document>>, CatalogError> {
        let (mut all, mut is_unchanged) = (BTreeMap::new(), false);
        for number in numbers.into_iter().rev().filter(|number| *number > 0) {
            let known = self.known.scopes.get(subject).and_then(|scope| scope.versions.get(&number));
            let document = match known.filter(|_| is_unchanged) {
                Some(known) => Some(Arc::clone(known)),
                None => self.rest.version(subject, number).await?.map(Arc::new),
            };
            let Some(document) = document else { continue };
            is_unchanged = known == Some(&document);
            let links = document.links().iter().map(|link| link.name.len() + link.subject.len() + 64);
            let contract = document.metadata.iter().chain(&document.rule_set).map(|it| it.to_string().len());
            self.count(document.schema.len() + links.chain(contract).sum::<usize>())?;
            all.insert(number, document);
        }
        Ok(all)
    }

    fn count(&self, bytes: usize) -> Result<(), CatalogError> {
        match self.bytes.fetch_add(bytes + 256, Ordering::Relaxed) + bytes > MOST_BYTES {
            true => Err(CatalogError::Refused(format!("{} has more than {MOST_BYTES} bytes of schemas", self.rest))),
            false => Ok(()),
        }
    }
}

impl Export {
    /// Reads a registry. `known` is an earlier result, which saves requests.
    ///
    /// # Errors
    /// Fails if a request fails, or if the registry is too large.
    pub fn read<'a>(rest: &'a Rest, known: &'a Self, with_modes: bool) -> BoxFuture<'a, Result<Self, CatalogError>> {
        Box::pin(async move {
            let reading = &Reading { rest, known, with_modes, bytes: AtomicUsize::new(0) };
            let read = |name: String| async move { (reading.scope(&name).await, name) };
            let (mut each, mut scopes) =
                (stream::iter(reading.scopes().await?).map(read).buffered(AT_ONCE), BTreeMap::new());
            while let Some((scope, name)) = each.next().await {
                scopes.insert(name, scope?);
            }
            Ok(Self { scopes })
        })
    }

    /// Returns the subjects of another cluster with their configs. Modes and the configs of contexts are left out.
    pub fn of(schemas: &Schemas) -> Self {
        let mut scopes = [(String::new(), Scope::default())].into_map();
        for version in schemas.versions_from("") {
            scopes.entry(context_scope(&version.subject)).or_default();
            let scope = scopes.entry(version.subject.to_string()).or_default();
            scope.versions.insert(version.number, Arc::new(document(version)));
            scope.live.extend((!version.is_deleted).then_some(version.number));
        }
        for (name, _) in schemas.settings().filter(|(name, _)| !split(name).1.is_empty()) {
            scopes.entry(name.to_owned()).or_default().config = schemas.own_config(name).cloned();
        }
        Self { scopes }
    }

    /// Repeats the subjects that are named after a topic under the name of its copy. Other schemas may refer to the first names.
    pub fn repeat_subjects(&mut self, topic: &str, copy: &str) {
        let mut repeated = Vec::new();
        for (name, scope) in &self.scopes {
            let (context, subject) = split(name);
            if let Some(rest) = subject.strip_prefix(topic).filter(|rest| rest.starts_with('-')) {
                repeated.push((qualify(context, &format!("{copy}{rest}")), scope.clone()));
            }
        }
        for (name, scope) in repeated {
            self.scopes.entry(name).or_insert(scope);
        }
    }

    /// Returns the versions, each after those that it refers to.
    fn sorted(&self) -> Vec<(&str, i32, &Document)> {
        let find = |subject: &str, number: i32| {
            let (subject, scope) = self.scopes.get_key_value(subject)?;
            let number = if number == -1 { *scope.live.last()? } else { number };
            Some((subject.as_str(), number, &**scope.versions.get(&number)?))
        };
        let all = self
            .scopes
            .iter()
            .flat_map(|(subject, scope)| scope.versions.keys().filter_map(move |it| find(subject, *it)));
        let (mut open, mut seen, mut sorted) =
            (Vec::from_iter(all.rev().map(|it| (it, false))), BTreeSet::new(), Vec::new());
        while let Some((version @ (subject, number, document), is_ready)) = open.pop() {
            if is_ready {
                sorted.push(version);
            } else if seen.insert((subject, number)) {
                open.push((version, true));
                let used =
                    document.links().iter().filter_map(|it| find(&qualify(split(subject).0, &it.subject), it.version));
                open.extend(used.map(|it| (it, false)));
            }
        }
        sorted
    }

    /// Returns the steps that copy it, and the versions that no step can describe. With a `context` such as `.east`, the default context
    /// becomes that, and `.eu` becomes `.east.eu`.
    pub fn steps(&self, context: Option<&str>) -> (Vec<ImportStep>, Vec<ImportNote>) {
        let (mut steps, mut deletions, mut skipped) = (Vec::new(), Vec::new(), Vec::new());
        for (name, version, document) in self.sorted() {
            let (subject, deleted) =
                (moved(context, name), self.scopes.get(name).is_some_and(|it| !it.live.contains(&version)));
            let Some((id, definition)) = document.id.zip(definition(document, context)) else {
                let text = format!(
                    "version {version} has no id, or a type, metadata or rules that this registry does not know"
                );
                skipped.push(ImportNote { scope: subject, text });
                continue;
            };
            deletions.extend(deleted.then(|| ImportStep::Delete { subject: subject.clone(), version, id }));
            let (guid, time) = (document.guid.clone(), document.ts);
            steps.push(ImportStep::Version(
                ImportedVersion { subject, version, id, guid, definition, time, deleted }.into(),
            ));
        }
        // A version can be deleted only after those that refer to it, and a mode can forbid all other changes.
        steps.extend(deletions.into_iter().rev());
        for (name, scope) in &self.scopes {
            let alias = scope.config.as_ref().and_then(|it| Some(moved_if_qualified(context, it.alias.as_ref()?)));
            let config = scope.config.clone().map(|config| SubjectConfig { alias, ..config }.into());
            steps.push(ImportStep::Config { scope: moved(context, name), config });
        }
        for (name, scope) in &self.scopes {
            // Some registries answer for a subject with the mode of its context.
            let above =
                self.scopes.get(&context_scope(name)).filter(|_| !split(name).1.is_empty()).and_then(|it| it.mode);
            let step =
                ImportStep::Mode { scope: moved(context, name), mode: scope.mode.filter(|mode| Some(*mode) != above) };
            steps.extend(scope.mode.or(above).map(|_| step));
        }
        (steps, skipped)
    }

    /// Returns the steps that keep the ids of its contexts free for further imports.
    pub fn reservations(&self, context: Option<&str>) -> Vec<ImportStep> {
        let contexts = self.scopes.keys().filter(|name| split(name).1.is_empty());
        contexts.map(|name| ImportStep::ReserveIds { scope: moved(context, name) }).collect()
    }
}

fn moved(context: Option<&str>, scope: &str) -> String {
    match (context, split(scope)) {
        (None, _) => scope.to_owned(),
        (Some(context), (DEFAULT_CONTEXT, name)) => format!(":{context}:{name}"),
        (Some(context), (own, name)) => format!(":{context}{own}:{name}"),
    }
}

/// A name without a context moves with the subject that has it.
fn moved_if_qualified(context: Option<&str>, name: &str) -> String {
    if name.starts_with(":.") { moved(context, name) } else { name.to_owned() }
}

/// If the definition is no document, the result has no id, and [`Export::steps`] lists the version as skipped.
fn document(Version { schema, time, .. }: &Version) -> Document {
    let converted = serde_json::to_value(&*schema.definition).and_then(serde_json::from_value::<Document>);
    let (id, guid, ts) = (Some(schema.id), Some(schema.guid.to_string()), Some(*time));
    converted.map(|document| Document { id, guid, ts, ..document }).unwrap_or_default()
}

fn definition(document: &Document, context: Option<&str>) -> Option<Definition> {
    let (schema_type, references) = (Some(document.format().to_owned()), Some(document.links().to_vec()));
    let complete = serde_json::to_value(Document { schema_type, references, ..document.clone() }).ok()?;
    let mut definition: Definition = serde_json::from_value(complete).ok()?;
    definition.references.iter_mut().for_each(|it| it.subject = moved_if_qualified(context, &it.subject));
    Some(definition)
}
