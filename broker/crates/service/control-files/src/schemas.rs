//! Plans the tables `[[schema]]`: the level of each subject, its latest version, and the earlier ones that have a number. No file deletes a version.
//!
//! The number in a table is the name by which the references of the files know that schema. It gets this number if that is still free.
//! Otherwise the references are changed to the version that has the schema, so they mean the same in every cluster.

use super::FileService;
use millrace_access::{Authorizer, Caller, Operation, Resource};
use millrace_api::{ApplyRequest, KeptValue};
use millrace_config::kafka_keys::TopicSchemas;
use millrace_config::registries::BUILT_IN;
use millrace_config::{FileLocation, Problem, Problems};
use millrace_control::ControlError;
use millrace_control_plan::{Differences, Plan};
use millrace_control_queries::plan::Planned;
use millrace_files::Located;
use millrace_files::schema_file::{SchemaFile, parse_schemas};
use millrace_files::topic::TopicFile;
use millrace_metadata::schemas::{
    Compatibility, SchemaChange, SchemaReference, SchemaType, SubjectConfig, Version, qualify, split,
};
use millrace_metadata::{Command, FileSubject, Image};
use millrace_model::{IntoOrdered as _, Message, message};
use millrace_registry::{
    Conflict, FieldChange, Prepared, Registration, Registry, RegistryError, VERSION_PROPERTY, format_of,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of reasons that are shown for one incompatible schema.
const MAX_REASONS: usize = 20;

/// The key of a subject's compatibility level in a file.
const LEVEL: &str = "compatibility";

/// The plan for the schemas of some files. Its commands must precede those for the topics.
pub(crate) struct SchemaPlan {
    pub plan: Plan,
    /// The metadata after it.
    pub image: Image,
    /// The subjects whose latest version it has decided, each with the table or the query that did.
    described: BTreeMap<String, FileLocation>,
}

/// The plan for the schemas so far.
struct Planner<'a> {
    authorizer: &'a Authorizer,
    registry: &'a Registry,
    caller: &'a Caller,
    /// The metadata after the commands of the plan.
    image: Image,
    plan: Plan,
    /// The versions that the tables with a number stand for.
    numbers: BTreeMap<(String, i32), i32>,
    /// The subjects that the files create. Nobody relies on their versions yet.
    new_subjects: BTreeSet<String>,
}

impl FileService {
    /// Returns the plan for the schemas of the files.
    pub(super) async fn plan_schemas(
        &self,
        caller: &Caller,
        (request, topics): (&ApplyRequest, &[TopicFile]),
        image: &Image,
    ) -> Result<SchemaPlan, ControlError> {
        let schemas = parse_schemas(&request.files, topics).map_err(Problems::of_request)?;
        if schemas.is_empty() {
            return Ok(SchemaPlan { plan: Plan::default(), image: image.clone(), described: BTreeMap::new() });
        }
        Problems::check(topics.iter().filter_map(|topic| self.outside_registry(topic)).collect())?;
        let subjects = schemas.iter().map(|schema| &schema.subject.value);
        let mut planner = Planner {
            new_subjects: subjects.filter(|it| image.schemas().versions(it).next().is_none()).cloned().collect(),
            ..self.schema_planner(caller, image)?
        };
        let latest = schemas.iter().filter(|schema| schema.version.is_none());
        let latest = latest.map(|schema| (&schema.subject.value, schema)).into_map();
        let mut problems = Vec::new();
        for schema in &schemas {
            let file = &schema.path.place.file;
            let path = &schema.path.value;
            let Some(sent) = request.schemas.iter().find(|it| it.file == *file && it.path == *path) else {
                problems.push(
                    schema.path.place.problem(message!("the request lacks the text of {path}; use millrace apply")),
                );
                continue;
            };
            match planner.add(schema, latest.get(&schema.subject.value).copied(), &sent.text).await {
                Ok(()) => {}
                Err(error @ (RegistryError::Forbidden(_) | RegistryError::Unavailable(_))) => return Err(error.into()),
                Err(RegistryError::Incompatible(conflict)) => problems.extend(incompatible(schema, &conflict)),
                Err(error) => problems.push(schema.path.place.problem(message!("{path}: {error}"))),
            }
        }
        Problems::check(problems)?;
        let described = latest.into_iter().map(|(subject, schema)| (subject.clone(), schema.path.place.clone()));
        Ok(SchemaPlan { plan: planner.plan, image: planner.image, described: described.into_map() })
    }

    fn schema_planner<'a>(&'a self, caller: &'a Caller, image: &Image) -> Result<Planner<'a>, ControlError> {
        Ok(Planner {
            authorizer: self.guard.authorizer(),
            registry: self.registries.registry()?,
            caller,
            image: image.clone(),
            plan: Plan::default(),
            numbers: BTreeMap::new(),
            new_subjects: BTreeSet::new(),
        })
    }

    /// Adds the schemas that are derived from a query to a plan.
    pub(super) async fn derive_schemas(
        &self,
        caller: &Caller,
        query: &Planned,
        schemas: &mut SchemaPlan,
    ) -> Result<(), ControlError> {
        let refused = |reason: Message| ControlError::from(Problems::from(query.place.problem(reason)));
        for (subject, text) in &query.schemas {
            let mut planner = self.schema_planner(caller, &schemas.image)?;
            match planner.add(&derived(subject, &query.place), None, text).await {
                Ok(()) => {}
                Err(error @ (RegistryError::Forbidden(_) | RegistryError::Unavailable(_))) => return Err(error.into()),
                Err(RegistryError::Incompatible(conflict)) => return Err(refused(incompatible_results(&conflict))),
                Err(error) => return Err(refused(message!("the schema of the results cannot be registered: {error}"))),
            }
            let other = schemas.described.insert(subject.clone(), query.place.clone());
            if let Some(FileLocation { file, line, .. }) = other.filter(|_| !planner.plan.commands.is_empty()) {
                return Err(refused(message!(
                    "the results have another schema than {file}:{line} gives the subject {subject}; remove that, or select the same columns"
                )));
            }
            schemas.plan.commands.extend(planner.plan.commands);
            schemas.plan.differences.extend(planner.plan.differences);
            schemas.image = planner.image;
        }
        Ok(())
    }

    /// Returns the problem of a topic file with schemas that its topic would not find.
    fn outside_registry(&self, topic: &TopicFile) -> Option<Problem> {
        let first = topic.schemas.first()?;
        let named = TopicSchemas::of("", &topic.configs()).registry;
        let is_built_in = matches!(self.registries.outside().ok()?.choose(named.as_deref()), Ok(None));
        (!is_built_in).then(|| {
            first.subject.place.problem(message!(
                "the topic uses an outside registry, and files change only that of the cluster; register the schema \
                 there, or set \"millrace.schema.registry\" = \"{BUILT_IN}\""
            ))
        })
    }
}

impl Planner<'_> {
    /// `latest` is the table of the same subject that has no number. It has the settings of the subject.
    async fn add(&mut self, schema: &SchemaFile, latest: Option<&SchemaFile>, text: &str) -> Result<(), RegistryError> {
        let subject = &schema.subject.value;
        let heading = format!("subject {subject}");
        let mut differences = Differences::of(&heading);
        self.require(Operation::Read, subject)?;
        if let Some(latest) = latest {
            self.level(subject, latest.compatibility, &mut differences)?;
        }
        let number = match self.prepare(schema, text).await? {
            Prepared::Existing(found) => found.number,
            Prepared::New(mut new) => {
                let subject = new.subject.clone();
                let schemas = self.image.schemas().clone();
                new.version = schema.version.filter(|number| schemas.next_version(&subject) < Some(*number));
                self.apply(SchemaChange::Register(new))?;
                let Some(after) = self.image.schemas().latest(&subject) else { return Ok(()) };
                self.describe(schemas.latest(&subject), after, &mut differences).await?;
                after.number
            }
        };
        self.numbers.extend(schema.version.map(|named| ((subject.clone(), named), number)));
        self.plan.differences.extend(differences.all);
        Ok(())
    }

    async fn prepare(&mut self, schema: &SchemaFile, text: &str) -> Result<Prepared, RegistryError> {
        let subject = &schema.subject.value;
        let schemas = self.image.schemas();
        let stored = schema.version.map_or_else(|| schemas.latest(subject), |number| schemas.version(subject, number));
        let request = self.registration(schema, stored, text);
        if let Some(stored) = stored.filter(|stored| !schema.normalize && self.is_stored(&request, stored)) {
            return Ok(Prepared::Existing(stored.clone()));
        }
        let prepared = self.register(request.clone()).await?;
        if let Prepared::Existing(found) = &prepared
            && schema.version.is_none()
            && self.image.schemas().latest(&found.subject) != Some(found)
        {
            let warning = message!("{subject} returns to the schema of its version {}, as a new version", found.number);
            let prepared = self.register(Registration { version: Some(-1), ..request }).await?;
            self.plan.warnings.extend(matches!(prepared, Prepared::New(_)).then_some(warning));
            return Ok(prepared);
        }
        Ok(prepared)
    }

    /// The versions of a new subject need not be compatible: those between them may be missing, and the level may have been another.
    async fn register(&self, request: Registration) -> Result<Prepared, RegistryError> {
        match self.registry.prepare(self.caller, &self.image, request.clone()).await {
            Err(RegistryError::Incompatible(_)) if self.new_subjects.contains(&request.subject) => {
                self.registry.prepare(self.caller, &self.image, Registration { force: true, ..request }).await
            }
            prepared => prepared,
        }
    }

    /// `stored` is the version that the table would describe. Its properties stay if the table has tags.
    fn registration(&self, schema: &SchemaFile, stored: Option<&Version>, text: &str) -> Registration {
        let subject = &schema.subject.value;
        let mut request = Registration::new(subject, format_of(schema.schema_type), text);
        request.references.clone_from(&schema.references);
        request.normalize = schema.normalize;
        for reference in &mut request.references {
            let named = (qualify(split(subject).0, &reference.subject), reference.version);
            reference.version = self.numbers.get(&named).copied().unwrap_or(reference.version);
        }
        request.metadata = schema.tags.clone().map(|tags| {
            let mut metadata = stored.and_then(|it| it.schema.definition.metadata.clone()).unwrap_or_default();
            metadata.properties.remove(VERSION_PROPERTY);
            metadata.tags = tags;
            metadata
        });
        request
    }

    /// Returns true if a version has exactly the text, the references and the tags of a table, as after an export. Other versions may
    /// have the same text, so the registry would not always choose this one.
    fn is_stored(&self, request: &Registration, version: &Version) -> bool {
        let schemas = self.image.schemas();
        let stored = &version.schema.definition;
        let resolved = request.references.iter().map(|reference| {
            let target = schemas.target(&version.schema.context, reference).ok()?;
            Some(SchemaReference { version: target.number, ..reference.clone() })
        });
        let tags = stored.metadata.as_ref().map(|metadata| metadata.tags.clone()).unwrap_or_default();
        (format_of(stored.schema_type), &stored.text) == (request.format, &request.text)
            && resolved.eq(stored.references.iter().cloned().map(Some))
            && request.metadata.as_ref().is_none_or(|metadata| metadata.tags == tags)
    }

    fn require(&self, operation: Operation, subject: &str) -> Result<(), RegistryError> {
        let right = millrace_access::Right::new(operation, Resource::subject(subject));
        Ok(self.authorizer.require(&self.image, self.caller, &[right])?)
    }

    fn apply(&mut self, change: SchemaChange) -> Result<(), RegistryError> {
        let command = Command::Schemas(change);
        let (image, outcome) = self.image.apply(self.image.index() + 1, &command);
        outcome.map_err(|error| RegistryError::NotPermitted(Message::of(&error)))?;
        self.image = image;
        self.plan.commands.push(command);
        Ok(())
    }

    /// Sets the subject's own level, or removes the one that a file has set. The other fields of its config stay.
    fn level(
        &mut self,
        subject: &str,
        level: Option<Compatibility>,
        differences: &mut Differences<'_>,
    ) -> Result<(), RegistryError> {
        let before = self.image.schemas().own_config(subject).cloned();
        let present = before.as_ref().and_then(|config| config.compatibility_level);
        let name = |level: Compatibility| level.name().to_lowercase().replace('_', "-");
        let noted = FileSubject::Schemas(subject.to_owned());
        let kept = present.map(name).filter(|own| level.is_none() && !self.image.is_from_file(&noted, LEVEL, own));
        let written = level.map(|level| (LEVEL.to_owned(), name(level))).into_map();
        if let Some(command) = self.image.noting_file(noted, &written)
            && self.require(Operation::AlterConfigs, subject).is_ok()
            && !self.plan.commands.contains(&command)
        {
            self.plan.commands.push(command);
        }
        if let Some(value) = kept {
            let kept = KeptValue { topic: format!("subject {subject}"), what: LEVEL.to_owned(), value };
            // Each version of the subject has a table.
            self.plan.kept.retain(|other| *other != kept);
            self.plan.kept.push(kept);
            return Ok(());
        }
        if present == level {
            return Ok(());
        }
        self.require(Operation::AlterConfigs, subject)?;
        let config = SubjectConfig { compatibility_level: level, ..before.clone().unwrap_or_default() };
        let config = (config != SubjectConfig::default()).then(|| Arc::new(config));
        differences.push(LEVEL, present.map(name).map(Into::into), level.map(name).map(Into::into));
        self.apply(SchemaChange::SetConfig { scope: subject.to_owned(), before: before.map(Arc::new), config })
    }

    async fn describe(
        &self,
        before: Option<&Version>,
        after: &Version,
        differences: &mut Differences<'_>,
    ) -> Result<(), RegistryError> {
        differences.push("version", before.map(|it| it.number.into()), Some(after.number.into()));
        let old = before.map(|it| Arc::clone(&it.schema));
        let new = Arc::clone(&after.schema);
        let [old_references, new_references] =
            [old.as_ref(), Some(&new)].map(|it| references(&it?.definition.references));
        if old_references != new_references {
            differences.push("references", old_references, new_references);
        }
        for FieldChange { field, before, after } in
            self.registry.field_changes((&self.image, self.caller), old, new).await?
        {
            differences.push(format!("field {field}"), before.map(Value::from), after.map(Value::from));
        }
        Ok(())
    }
}

/// Returns the table that a derived schema would have in a file.
fn derived(subject: &str, place: &FileLocation) -> SchemaFile {
    let at = |value: &str| Located { value: value.to_owned(), place: place.clone() };
    SchemaFile {
        subject: at(subject),
        path: at(""),
        schema_type: SchemaType::Avro,
        compatibility: None,
        normalize: false,
        references: Vec::new(),
        version: None,
        tags: None,
    }
}

fn incompatible_results(Conflict { subject, backward, forward, reserved, .. }: &Conflict) -> Message {
    let reason = backward.iter().chain(forward).map(|it| &it.description).chain(reserved).next();
    message!(
        "the schema of the new results is not compatible with that of {subject}: {}; cast the column to its former type, \
         give it another name, or set the compatibility of the subject to none",
        difference(reason.map_or("", |reason| reason.trim_end_matches('.')))
    )
}

/// Takes a difference between two versions of a subject. It quotes only these, and the caller has READ on the subject.
fn difference(description: &str) -> Message {
    Message::own(description.to_owned())
}

fn references(all: &[SchemaReference]) -> Option<Value> {
    let each: Vec<_> = all.iter().map(|it| format!("{}@{}", it.subject, it.version)).collect();
    (!all.is_empty()).then(|| each.join(", ").into())
}

fn incompatible(
    schema: &SchemaFile,
    Conflict { subject, level, version, backward, forward, reserved }: &Conflict,
) -> Vec<Problem> {
    let path = &schema.path.value;
    let number = version.as_ref().map_or(0, |version| version.number);
    let backward = backward
        .iter()
        .map(|it| message!("{path} cannot read version {number} of {subject}: {}", difference(&it.description)));
    let forward = forward
        .iter()
        .map(|it| message!("version {number} of {subject} cannot read {path}: {}", difference(&it.description)));
    let reasons = reserved
        .iter()
        .map(|reason| message!("{path}: {}", difference(reason)))
        .chain(backward)
        .chain(forward)
        .take(MAX_REASONS);
    let level = Message::own(level.name().to_lowercase().replace('_', "-"));
    let advice =
        message!("the level of {subject} is {level}; change {path}, or set another level with compatibility = \"…\"");
    reasons.chain([advice]).map(|reason| schema.path.place.problem(reason)).collect()
}
