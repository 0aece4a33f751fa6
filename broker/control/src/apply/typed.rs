//! Compares the plugins of typed topics with the latest schemas, as far as their configs tell what they do. The broker finds the rest when a record comes.

use crate::plan::{Desired, Plan};
use crate::{Control, ControlError};
use json_scan::path;
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas, Validation, is_schema_key};
use millrace_config::{Place, Problem, Problems};
use millrace_metadata::{Attachment, Command, Image, REPARTITION_PREFIX, Stage, Topic};
use millrace_plugins::typed::PipelineTraits;
use millrace_schema::{Catalog as _, ChangeOfMeaning, Query, TaggedFields, Type, Writer};
use serde_json::Value;

/// The first-party plugins that replace the fields of their config by strings.
const HIDING: [&str; 3] = ["encrypt-fields", "hash-fields", "mask-fields"];
/// Those after which a field can be at another path.
const MOVING: [&str; 5] = ["flatten", "jq", "rename-fields", "split", "unwrap-debezium"];
/// Those whose results hardly ever fit the schema of their input.
const RESHAPING: [&str; 5] = ["enrich", "flatten", "rename-fields", "split", "unwrap-debezium"];

/// What is known about the values that a plugin gets and writes.
struct Values<'a> {
    source: &'a Topic,
    /// The latest schema of the source.
    read: Option<Writer>,
    /// The topic that gets them and the schema that they must fit, unless they stay JSON.
    written: Option<(&'a str, Writer)>,
    /// True if that is the schema of the source.
    keeps_schema: bool,
    /// An earlier plugin of the pipeline that moves fields.
    moved_by: Option<&'a str>,
}

#[derive(Default)]
struct Findings {
    problems: Vec<Problem>,
    warnings: Vec<String>,
}

impl Control {
    /// Adds warnings to the plan of the topics. `image` is the metadata before it.
    ///
    /// # Errors
    /// Fails for a plugin that would be at fault for every record, if the plan changes anything. Files that are in force are never refused.
    pub(super) async fn check_types(
        &self,
        desired: &[Desired],
        image: &Image,
        plan: &mut Plan,
    ) -> Result<(), ControlError> {
        if desired
            .iter()
            .all(|topic| topic.attachments.is_empty() && topic.file.schemas.is_empty() && !has_formats(topic))
        {
            return Ok(());
        }
        let (planned, _) = image.apply(image.index() + 1, &Command::All(plan.commands.clone()));
        for wanted in desired {
            let Some(topic) = planned.topic(&wanted.file.name.value) else { continue };
            let (mut findings, mut is_new) = (Findings::default(), image.topic(&topic.name) != Some(topic));
            findings.warnings.extend(self.warning_about_formats(&planned, topic, wanted).await);
            for (at, (plugin, attachment)) in wanted.file.plugins.iter().zip(&topic.attachments).enumerate() {
                let values = self.values(&planned, topic, at, &mut findings).await;
                is_new |= values.written.as_ref().is_some_and(|(_, it)| is_unregistered(image, it));
                findings.check(&values, attachment, &plugin.config.place);
            }
            plan.warnings.extend(findings.warnings);
            match is_new {
                true => Problems::check(findings.problems)?,
                false => plan.warnings.extend(findings.problems.iter().map(Problem::to_string)),
            }
        }
        Ok(())
    }

    /// Returns a warning if the configs of a topic or a view do not fit the schemas that there are.
    async fn warning_about_formats(&self, image: &Image, topic: &Topic, wanted: &Desired) -> Option<String> {
        const LINE: &str = "\"millrace.value.format\" = \"registry\"";
        let (name, source, value) =
            (&topic.name, image.source(topic), TopicSchemas::of(&topic.name, &topic.config).value);
        let SubjectName::Fixed(subject) = &value.subject else { return None };
        if topic.view_of.is_some() {
            let is_futile = value.format == RecordFormat::Json && !is_typed(source);
            is_futile.then(|| format!("{name} shows the values of {} as they are, until that has {LINE}", source.name))
        } else if !value.is_declared && wanted.file.schemas.iter().any(|schema| schema.subject.value == **subject) {
            Some(format!("{name} has a schema, but plugins and commands get its bytes; add {LINE} to [topic.config]"))
        } else if value.validation > Validation::None && is_typed(topic) && self.latest(image, topic).await.is_none() {
            Some(format!("{name} refuses all values until the subject {subject} has a schema"))
        } else {
            None
        }
    }

    /// Finds the schemas of the plugin at a position of a topic.
    async fn values<'a>(&self, image: &'a Image, topic: &'a Topic, at: usize, findings: &mut Findings) -> Values<'a> {
        let source = image.source(topic);
        let mut values = Values { source, read: None, written: None, keeps_schema: true, moved_by: None };
        let Some((attachment, earlier)) = topic.attachments.get(..=at).and_then(<[_]>::split_last) else {
            return values;
        };
        let earlier = earlier.iter().filter(|it| it.stage == attachment.stage && it.follow.is_none());
        values.moved_by = earlier.map(|it| it.plugin.name.as_str()).find(|name| MOVING.contains(name));
        values.read = self.latest(image, source).await;
        let is_aggregate = PipelineTraits::of(std::slice::from_ref(attachment)).is_aggregate;
        let targets = attachment.outputs.iter().filter_map(|name| image.topic(name)).map(AsRef::as_ref);
        for target in targets.chain(attachment.follow.is_none().then_some(topic)) {
            let settings = TopicSchemas::of(&target.name, &target.config).value;
            if settings.format == RecordFormat::Json || target.name.starts_with(REPARTITION_PREFIX) {
                continue;
            }
            let own = if attachment.stage == Stage::Follow { self.latest(image, target).await } else { None };
            values.keeps_schema = own.is_none();
            for change in
                values.read.iter().zip(&own).flat_map(|(read, own)| ChangeOfMeaning::between(read, own)).take(10)
            {
                let (output, error) = (&target.name, change.error);
                findings.warnings.push(format!(
                    "in the schema of {output}, {error}; unless a plugin converts it, the record is at fault"
                ));
            }
            let needs_own = attachment.stage == Stage::Follow && (is_aggregate || !is_typed(source));
            if let (None, SubjectName::Fixed(subject), true) = (&own, &settings.subject, needs_own && is_typed(target))
            {
                let (name, output) = (&attachment.plugin.name, &target.name);
                findings
                    .warnings
                    .push(format!("{name} waits with JSON for {output} until the subject {subject} has a schema"));
            }
            let schema = if own.is_some() || is_aggregate { own } else { self.latest(image, source).await };
            values.written = schema.map(|schema| (target.name.as_str(), schema));
        }
        values
    }

    /// Returns the latest schema of the values of a typed topic, if it is known.
    async fn latest(&self, image: &Image, topic: &Topic) -> Option<Writer> {
        let TopicSchemas { registry, value, .. } = TopicSchemas::of(&topic.name, &topic.config);
        let (SubjectName::Fixed(subject), RecordFormat::Registry) = (value.subject, value.format) else { return None };
        let registered = match self.services().ok()?.outside.choose(registry.as_deref()).ok()? {
            Some(outside) => outside.fetch(&Query::Latest { subject }).await.ok()?,
            None => self.schemas().ok()?.latest_in(image, &subject).await.ok()?,
        };
        Writer::new(registered?, value.message.as_deref()).ok()
    }
}

fn has_formats(topic: &Desired) -> bool {
    topic.file.config.keys().any(|key| is_schema_key(key))
}

fn is_typed(topic: &Topic) -> bool {
    TopicSchemas::of(&topic.name, &topic.config).value.format == RecordFormat::Registry
}

/// Returns true if a schema is one that the plan registers.
fn is_unregistered(image: &Image, writer: &Writer) -> bool {
    writer.registered.guid.is_some_and(|guid| image.schemas().with_guid(guid).next().is_none())
}

impl Findings {
    fn check(&mut self, values: &Values<'_>, attachment: &Attachment, place: &Place) {
        let (name, source) = (attachment.plugin.name.as_str(), &values.source.name);
        let config: Value = serde_json::from_str(&attachment.config).unwrap_or_default();
        if let Some((target, _)) = values.written.as_ref().filter(|_| values.keeps_schema && RESHAPING.contains(&name))
        {
            self.warnings.push(format!(
                "{name} changes the shape of the values of {source}, and a result that does not fit their schema is a fault; \
                 a view or an output can have \"millrace.value.format\" = \"json\" (this goes to {target})"
            ));
        }
        if let Some((target, _)) = values.written.as_ref().filter(|_| name == "project-fields") {
            self.warnings.push(format!(
                "in {target}, a field that {name} removes gets the default of the schema or null, and without either the record is at \
                 fault; a view or an output with \"millrace.value.format\" = \"json\" leaves it out"
            ));
        }
        if !HIDING.contains(&name) {
            return;
        }
        let mut paths = named_paths(&config);
        for tag in PipelineTraits::tags_in(&config) {
            paths.extend(self.tagged(values, name, &tag, place));
        }
        let decrypts = config.get("mode").is_some_and(|mode| mode == "decrypt");
        let Some((_, schema)) = values.written.as_ref().filter(|_| values.moved_by.is_none() && !decrypts) else {
            return;
        };
        for path in paths {
            let (found, field, id) =
                (types_at(schema, &path, name != "mask-fields"), path.join("."), schema.registered.id);
            match found.iter().find(|it| **it != &Type::Null) {
                _ if found.iter().any(|it| matches!(it, Type::Text | Type::Any)) => {}
                Some(other) => self.problems.push(place.problem(format!(
                    "{name} makes a string of the field {field}, which is {} in the schema {id}; \
                     let its type allow a string, or write to a view or an output with \"millrace.value.format\" = \"json\"",
                    other.name()
                ))),
                None if found.is_empty() => self.warnings.push(format!("{name} hides the field {field} of {source}, which the schema {id} lacks")),
                None => {}
            }
        }
    }

    /// Returns the paths of the fields with a tag, as far as they are the same in all values.
    fn tagged(&mut self, values: &Values<'_>, name: &str, tag: &str, place: &Place) -> Vec<Vec<String>> {
        let source = &values.source.name;
        if !is_typed(values.source) {
            let reason = format!(
                "tags are in schemas; add \"millrace.value.format\" = \"registry\" to [topic.config] of {source}"
            );
            self.problems.push(place.problem(reason));
        }
        if let Some(earlier) = values.moved_by {
            let reason =
                format!("a tag names a field of the stored record, which {earlier} may move; put {name} before it");
            self.problems.push(place.problem(reason));
        }
        let Some(schema) = &values.read else { return Vec::new() };
        let tagged = TaggedFields::new(schema.registered.clone(), schema.root, &[tag.to_owned()], &[]);
        if tagged.is_empty() {
            self.warnings.push(format!(
                "no field of the schema {} of {source} has the tag {tag} of {name}",
                schema.registered.id
            ));
        }
        tagged.common_paths()
    }
}

/// Returns the paths in `fields` of a config.
fn named_paths(config: &Value) -> Vec<Vec<String>> {
    let fields = config.get("fields").and_then(Value::as_array).into_iter().flatten();
    fields.filter_map(|field| path::parse(field.get("path").unwrap_or(field).as_str()?).ok()).collect()
}

/// Returns the types that the field at a path can have. If a plugin replaces each element, those of an array are its elements'.
fn types_at<'a>(schema: &'a Writer, path: &[String], replaces_elements: bool) -> Vec<&'a Type> {
    let types = schema.registered.schema.types();
    let elements = |mut found: Vec<&'a Type>| {
        // Arrays within arrays are rare, and a recursive type could have them without end.
        for _ in 0..3 {
            let inner = |it: &'a Type| if let Type::Array(element) = it { types.branches(*element) } else { vec![it] };
            found = found.into_iter().flat_map(inner).take(1000).collect();
        }
        found
    };
    let mut found = types.branches(schema.root);
    for name in path {
        let field = |object: &'a Type| match object {
            Type::Record { fields, is_open, .. } => match fields.iter().find(|field| field.name == *name) {
                Some(field) => types.branches(field.of),
                None => Vec::from_iter(is_open.then_some(&Type::Any)),
            },
            Type::Map(value) => types.branches(*value),
            Type::Any => vec![object],
            _ => Vec::new(),
        };
        found = elements(found).into_iter().flat_map(field).collect();
    }
    if replaces_elements { elements(found) } else { found }
}
