//! Copies the versions, configs and modes of another registry into this one, for `millrace schema import` and for mirrors.
//!
//! Invariants:
//! - No id and no version that exists gets another schema, and nothing is deleted permanently.
//! - A version is imported only if all that it refers to has the same meaning here.
//! - Steps that were applied change nothing when they are repeated.

use crate::handle::Lane;
use crate::parser::{parse, texts};
use crate::prepare::{CONTRACT_BYTES, check_size, check_subject};
use crate::{
    ImportAnswer, ImportNote, ImportRequest, ImportStep, ImportedVersion, Registry, RegistryError, contract, format_of,
};
use futures::future::BoxFuture;
use millrace_access::{Caller, Event, Operation, Resource, Right};
use millrace_cluster::ProposeError;
use millrace_metadata::schemas::{
    DEFAULT_CONTEXT, Definition, Mode, NewVersion, SchemaChange, StoredSchema, SubjectConfig, qualify, split,
};
use millrace_metadata::{Command, Image};
use millrace_schema::limits;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The highest id that [`ImportStep::ReserveIds`] leaves to imports.
const RESERVED_IDS: i32 = 1_000_000_000;
/// About the most bytes of the steps of one command.
const BATCH_BYTES: usize = 256 << 10;
/// How often a batch is prepared while others change its subjects.
const ATTEMPTS: usize = 5;

/// Splits steps into batches of about this size.
pub fn batches(steps: Vec<ImportStep>, bytes: usize) -> Vec<Vec<ImportStep>> {
    let (mut all, mut size) = (Vec::<Vec<_>>::new(), 0);
    for step in steps {
        size += step.bytes();
        match all.last_mut().filter(|_| size <= bytes) {
            Some(last) => last.push(step),
            None => {
                size = step.bytes();
                all.push(vec![step]);
            }
        }
    }
    all
}

impl Registry {
    /// Applies the steps of an import. One that cannot be applied is in the answer, and does not keep the others from being applied.
    ///
    /// # Errors
    /// Fails if the caller lacks ALTER on the cluster, or if the cluster takes no change. Some steps may then be applied.
    pub fn import<'a>(
        &'a self,
        caller: &'a Caller,
        request: ImportRequest,
    ) -> BoxFuture<'a, Result<ImportAnswer, RegistryError>> {
        Box::pin(async move {
            let right = Right::new(Operation::Alter, Resource::CLUSTER).needed_for("importing schemas");
            self.0.authorizer.require(&self.0.cluster.image(), caller, &[right])?;
            let (mut answer, mut missed) = (ImportAnswer::default(), BTreeSet::new());
            for steps in batches(request.steps, BATCH_BYTES) {
                let batch = self.import_batch(caller, steps.into(), request.dry_run, missed).await?;
                answer.add(batch.answer);
                missed = batch.missed;
            }
            Ok(answer)
        })
    }

    async fn import_batch(
        &self,
        caller: &Caller,
        steps: Arc<[ImportStep]>,
        dry_run: bool,
        missed: Missed,
    ) -> Result<Batch, RegistryError> {
        let mut attempts = 1..ATTEMPTS;
        loop {
            let (image, steps, time) = (self.0.cluster.image(), Arc::clone(&steps), self.0.clock.now().get());
            let (commands, answer, missed) = (Vec::new(), ImportAnswer::default(), missed.clone());
            let mut batch = Batch { image: Image::clone(&image), commands, answer, missed, dry_run, time };
            let prepare = self.run(Lane::Checks, (image, caller), move |_| {
                steps.iter().for_each(|step| batch.add(step));
                Ok(batch)
            });
            let mut batch = prepare.await?;
            if batch.commands.is_empty() {
                return Ok(batch);
            }
            match self.0.cluster.propose(Command::All(std::mem::take(&mut batch.commands))).await {
                Err(ProposeError::Refused(_)) if attempts.next().is_some() => continue,
                proposed => drop(proposed?),
            }
            let ImportAnswer { imported, deleted, settings, .. } = &batch.answer;
            let subject = format!("{imported} versions, {deleted} deletions, and {} configs and modes", settings.len());
            self.0.authorizer.audit().record(Event::Change { caller, action: "import schemas", subject: &subject });
            tracing::info!(?caller, change = subject, "schemas imported");
            return Ok(batch);
        }
    }
}

/// The subjects and numbers of the versions that could not be imported.
type Missed = BTreeSet<(String, i32)>;

/// The commands for some steps.
struct Batch {
    /// The metadata after the commands.
    image: Image,
    commands: Vec<Command>,
    answer: ImportAnswer,
    missed: Missed,
    dry_run: bool,
    time: i64,
}

/// Why a step is not applied.
enum Obstacle {
    Conflict(String),
    Other(String),
}

impl<E: Into<RegistryError>> From<E> for Obstacle {
    fn from(error: E) -> Self {
        Self::Other(error.into().to_string())
    }
}

impl Batch {
    fn add(&mut self, step: &ImportStep) {
        let scope = qualify(DEFAULT_CONTEXT, step.scope());
        let checked = check_subject(&scope, !matches!(step, ImportStep::Version(_))).map_err(Obstacle::from);
        let outcome = checked.and_then(|()| match step {
            ImportStep::Version(version) => self.version(&scope, version),
            ImportStep::Delete { version, id, .. } => self.delete(&scope, *version, *id),
            ImportStep::Config { config, .. } => self.config(&scope, config.as_deref().cloned()),
            ImportStep::Mode { mode, .. } => self.mode(&scope, *mode),
            ImportStep::ReserveIds { .. } if self.image.schemas().last_id(split(&scope).0) >= RESERVED_IDS => Ok(()),
            ImportStep::ReserveIds { .. } => self
                .apply(vec![SchemaChange::ReserveIds { context: split(&scope).0.to_owned(), last_id: RESERVED_IDS }]),
        });
        let (list, reason) = match outcome {
            Ok(()) => return,
            Err(Obstacle::Conflict(reason)) => (&mut self.answer.conflicts, reason),
            Err(Obstacle::Other(reason)) => (&mut self.answer.skipped, reason),
        };
        let what = match step {
            ImportStep::Version(it) => {
                self.missed.insert((scope.clone(), it.version));
                format!("version {}", it.version)
            }
            ImportStep::Delete { version, .. } => format!("the deletion of version {version}"),
            ImportStep::Config { .. } => "the config".to_owned(),
            ImportStep::Mode { .. } | ImportStep::ReserveIds { .. } => "the mode".to_owned(),
        };
        list.push(note(&scope, format!("{what}: {reason:.1000}")));
    }

    /// Adds all changes or none.
    fn apply(&mut self, changes: Vec<SchemaChange>) -> Result<(), Obstacle> {
        if !self.dry_run {
            let commands = Vec::from_iter(changes.into_iter().map(Command::Schemas));
            let (image, outcome) = self.image.apply(self.image.index() + 1, &Command::All(commands.clone()));
            outcome.map_err(|error| Obstacle::Other(error.to_string()))?;
            self.image = image;
            self.commands.extend(commands);
        }
        Ok(())
    }

    fn version(&mut self, subject: &str, given: &ImportedVersion) -> Result<(), Obstacle> {
        let (schemas, context, ImportedVersion { id, version, .. }) = (self.image.schemas(), split(subject).0, given);
        if *id < 0 || *version < 1 {
            return Err(Obstacle::Other("its id or its number is out of range".to_owned()));
        }
        let mut used = given.definition.references.iter().map(|it| (qualify(context, &it.subject), it.version));
        if let Some((other, number)) = used.find(|it| self.missed.contains(it)) {
            return Err(Obstacle::Other(format!("it refers to version {number} of {other}, which is not imported")));
        }
        let stored = schemas.schema(context, *id);
        if let Some(stored) = stored.filter(|stored| !self.is_same(stored, &given.definition)) {
            let owner =
                schemas.uses(stored).next().map(|it| format!(", that of version {} of {}", it.number, it.subject));
            return Err(Obstacle::Conflict(format!(
                "its id {id} means another schema here{}",
                owner.unwrap_or_default()
            )));
        }
        match schemas.version(subject, *version).map(|present| (present.schema.id, present.is_deleted)) {
            Some((other, _)) if other != *id => {
                Err(Obstacle::Conflict(format!("it has the id {id} there, and {other} here")))
            }
            Some((_, is_deleted)) if given.deleted || !is_deleted => {
                self.answer.present += 1;
                Ok(())
            }
            // A server of the other registry that lags behind can make a version look deleted for one import.
            _ => {
                schemas.check_writable(subject)?;
                let changes = if self.dry_run { Vec::new() } else { self.registration(subject, given, stored)? };
                self.apply(changes).map(|()| self.answer.imported += 1)
            }
        }
    }

    fn registration(
        &self,
        subject: &str,
        given: &ImportedVersion,
        stored: Option<&Arc<StoredSchema>>,
    ) -> Result<Vec<SchemaChange>, RegistryError> {
        let definition = match stored {
            Some(stored) => Arc::clone(&stored.definition),
            None => self.storable(split(subject).0, &given.definition)?.into(),
        };
        let new = NewVersion {
            subject: subject.to_owned(),
            guid: given.guid.as_ref().and_then(|guid| guid.parse().ok()).unwrap_or_else(|| contract::guid(&definition)),
            basis: self.image.schemas().basis(subject, &definition.references)?,
            definition,
            id: Some(given.id),
            version: Some(given.version),
            time: given.time.unwrap_or(self.time),
        };
        let delete =
            SchemaChange::Delete { subject: subject.to_owned(), version: Some(given.version), permanent: false };
        Ok([SchemaChange::Register(new.into())].into_iter().chain(given.deleted.then_some(delete)).collect())
    }

    /// Returns a schema in the form in which a registration stores it, so that serializers find it.
    fn storable(&self, context: &str, given: &Definition) -> Result<Definition, RegistryError> {
        let (schemas, mut definition, format) = (self.image.schemas(), given.clone(), format_of(given.schema_type));
        check_size("the schema, apart from its text,", given.bytes() - given.text.len(), CONTRACT_BYTES)?;
        let used = texts(schemas, context, &given.references)?;
        definition.text = parse(format, &given.text, &used)?.canonical();
        if definition.text != given.text {
            check_size("the schema as it is stored", definition.text.len(), limits::SCHEMA_BYTES)?;
            parse(format, &definition.text, &used)?;
        }
        for reference in &mut definition.references {
            reference.version = schemas.target(context, reference)?.number;
        }
        Ok(definition)
    }

    fn is_same(&self, stored: &StoredSchema, given: &Definition) -> bool {
        let mut given = given.clone();
        for (reference, own) in given.references.iter_mut().zip(&stored.definition.references) {
            // It was the latest version at the time of the import.
            reference.version = if reference.version == -1 { own.version } else { reference.version };
        }
        given == *stored.definition || self.storable(&stored.context, &given).is_ok_and(|it| it == *stored.definition)
    }

    fn delete(&mut self, subject: &str, version: i32, id: i32) -> Result<(), Obstacle> {
        let is_live =
            self.image.schemas().version(subject, version).is_some_and(|it| it.schema.id == id && !it.is_deleted);
        if is_live && !self.missed.contains(&(subject.to_owned(), version)) {
            let subject = subject.to_owned();
            // The original may have been deleted in spite of references.
            self.apply(vec![SchemaChange::Withdraw { subject, version: Some(version) }])?;
            self.answer.deleted += 1;
        }
        Ok(())
    }

    fn config(&mut self, scope: &str, mut config: Option<SubjectConfig>) -> Result<(), Obstacle> {
        let (schemas, is_context) = (self.image.schemas(), split(scope).1.is_empty());
        if let Some(config) = &mut config {
            check_size("the config", config.bytes(), CONTRACT_BYTES)?;
            config.default_rule_set.iter_mut().chain(&mut config.override_rule_set).try_for_each(contract::complete)?;
        }
        let before = schemas.own_config(scope).cloned();
        let present = if is_context { Some(schemas.config(scope)) } else { before.clone() };
        if present.map(with_defaults) == config.clone().map(with_defaults) || is_context && config.is_none() {
            return Ok(());
        }
        let text = match &config {
            Some(config) => format!("the config is now {:.300}", serde_json::to_string(config).unwrap_or_default()),
            None => "it has no config of its own any more".to_owned(),
        };
        let (before, config) = (before.map(Arc::new), config.map(Arc::new));
        self.apply(vec![SchemaChange::SetConfig { scope: scope.to_owned(), before, config }])?;
        self.answer.settings.push(note(scope, text));
        Ok(())
    }

    fn mode(&mut self, scope: &str, mode: Option<Mode>) -> Result<(), Obstacle> {
        let schemas = self.image.schemas();
        if mode != if split(scope).1.is_empty() { Some(schemas.mode(scope)) } else { schemas.own_mode(scope) } {
            self.apply(vec![SchemaChange::SetMode { scope: scope.to_owned(), mode, force: true }])?;
            let text = mode.map(|mode| format!("the mode is now {}", serde_json::to_string(&mode).unwrap_or_default()));
            self.answer
                .settings
                .push(note(scope, text.unwrap_or_else(|| "it has no mode of its own any more".to_owned())));
        }
        Ok(())
    }
}

/// Registries differ in whether they write the defaults.
fn with_defaults(mut config: SubjectConfig) -> SubjectConfig {
    config.compatibility_level.get_or_insert_default();
    config.normalize.get_or_insert_default();
    config.validate_fields.get_or_insert_default();
    config
}

fn note(scope: &str, text: String) -> ImportNote {
    ImportNote { scope: if scope.is_empty() { ":.:".to_owned() } else { format!("{scope:.1024}") }, text }
}
