//! Compares the plugins of typed topics with the schemas, as far as the plugins describe what they do. The broker finds the rest when a record comes.
//!
//! One check serves `plan` and the list of problems ([`watch`]). [`Findings`] says what each of them does with the result.

mod conditions;
mod described;
mod fields;
mod keys;
mod lost_tags;
mod similar;
mod tags;
mod watch;

use super::SchemaChecks;
use crate::plan::StoredTypes;
use described::Described;
use futures::future::BoxFuture;
use millrace_config::Problems;
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas, Validation, is_schema_key};
use millrace_config::registries::BUILT_IN;
use millrace_control::ControlError;
use millrace_control_plan::{Desired, Plan};
use millrace_files::query::Definition;
use millrace_metadata::{Attachment, Image, Property, REPARTITION_PREFIX, Stage, Topic, topic_of_file};
use millrace_model::{Message, message};
use millrace_plugins::description::{Action, Layout, OtherFields};
use millrace_schema::{Catalog as _, ChangeOfMeaning, Kin, Part, Query, TaggedFields, Writer, unknown_fields};

/// The advice for a result that no schema of the topic can hold.
const AS_JSON: &str = "run the plugin in a view or at the follow stage, and set \"millrace.value.format\" = \"json\" \
    in [topic.config] of that view or of the output topic";

/// Maximum number of versions of a subject that are compared. They are the latest ones.
const VERSIONS: usize = 32;
/// Maximum number of internal topics through which a record is followed back.
const REPARTITIONS: usize = 16;

/// What is known about the values that a plugin gets and writes.
struct Values<'a> {
    source: &'a Topic,
    /// The versions of the source's values, the latest last.
    read: Vec<Writer>,
    /// Those of its keys.
    keys: Vec<Writer>,
    /// True if a changed key must fit its own schema.
    keeps_key_schema: bool,
    /// The plugins that have had them, in their order.
    earlier: Vec<Described<'a>>,
    /// The topic that gets them and the schema that they must fit, unless they stay JSON.
    written: Option<(&'a str, Writer)>,
    /// True if that is the schema of the source.
    keeps_schema: bool,
}

impl Values<'_> {
    fn versions(&self, part: Part) -> &[Writer] {
        part.of(&self.keys, &self.read)
    }

    /// Returns the fields of the latest version that have these tags in any.
    fn tagged(&self, tags: &[String]) -> Option<TaggedFields> {
        let latest = self.read.last()?;
        let all: Vec<_> = self.read.iter().map(|it| it.registered.clone()).collect();
        Some(TaggedFields::new(latest.registered.clone(), latest.root, tags, &all))
    }

    /// Returns the schema that a changed key or value must fit, if it is known.
    fn written(&self, part: Part) -> Option<&Writer> {
        part.of(self.keys.last().filter(|_| self.keeps_key_schema), self.written.as_ref().map(|(_, schema)| schema))
    }
}

/// What is wrong with one plugin.
#[derive(Default)]
struct Findings {
    /// It cannot work for any record, or would give wrong results or leak data. `plan` refuses its file. If it is in force, it has a problem.
    refusals: Vec<Message>,
    /// The refusal of its key `tags`, which counts like the others.
    refusal_of_tags: Option<Message>,
    /// It names a field that the records no longer have, or not yet. `plan` warns, and it has a problem.
    conflicts: Vec<Message>,
    /// Only `plan` says these.
    warnings: Vec<Message>,
}

impl SchemaChecks {
    /// Adds warnings to the plan of the topics. `image` is the metadata before it.
    ///
    /// # Errors
    /// Fails for a plugin that would be at fault for every record, give wrong results or leak data, even if it is in force.
    pub fn check_types<'a>(
        &'a self,
        desired: &'a [Desired],
        image: &'a Image,
        plan: &'a mut Plan,
    ) -> BoxFuture<'a, Result<(), ControlError>> {
        Box::pin(async move {
            let is_plain = |topic: &Desired| {
                topic.attachments.is_empty()
                    && topic.query.is_none()
                    && topic.file.schemas.is_empty()
                    && !has_formats(topic)
            };
            if desired.iter().all(is_plain) {
                return Ok(());
            }
            let planned = plan.applied_to(image);
            for wanted in desired {
                let Some(topic) = planned.topic(&wanted.file.name.value) else { continue };
                let reason = self.reason_against_plain(&planned, topic).await;
                let mut problems = Vec::from_iter(reason.map(|reason| wanted.file.name.place.problem(reason)));
                plan.warnings.extend(self.warning_about_formats(&planned, topic, wanted).await);
                let merged = topic.with_policy_plugins();
                // The file cannot change a policy, so what is wrong with one does not make it invalid.
                for (at, policy) in Vec::from_iter(topic.policies_of_plugins().enumerate()) {
                    let Findings { refusals, refusal_of_tags, conflicts, warnings } =
                        self.findings(&planned, &merged, at).await;
                    let all = refusals.into_iter().chain(refusal_of_tags).chain(conflicts).chain(warnings);
                    plan.warnings.extend(all.map(|reason| message!("policy {}: {reason}", policy.name)));
                }
                for (at, plugin) in (topic.policy_plugins().count()..).zip(&wanted.file.plugins) {
                    let findings = self.findings(&planned, &merged, at).await;
                    plan.warnings.extend(findings.conflicts.into_iter().chain(findings.warnings));
                    problems.extend(findings.refusals.into_iter().map(|reason| plugin.config.place.problem(reason)));
                    problems.extend(findings.refusal_of_tags.map(|reason| plugin.place_of_key("tags").problem(reason)));
                }
                Problems::check(problems)?;
            }
            Ok(self.check_lost_tags(desired, image, &planned).await?)
        })
    }

    /// Returns a reason for which the plugins of a topic, or those of its policies, do not fit the schemas in an image.
    pub fn first_refusal<'a>(&'a self, image: &'a Image, file: &'a str) -> BoxFuture<'a, Option<Message>> {
        Box::pin(async move {
            for topic in Vec::from_iter(image.topics_of_file(file)) {
                let topic = topic.with_policy_plugins();
                for at in 0..topic.attachments.len() {
                    let Findings { refusals, refusal_of_tags, .. } = self.findings(image, &topic, at).await;
                    if let Some(reason) = refusals.into_iter().chain(refusal_of_tags).next() {
                        return Some(reason);
                    }
                }
            }
            let is_in_file = |name: &str| topic_of_file(name) == file;
            let lost = self.lost_tags(image, &is_in_file).await;
            lost.into_iter().find(|lost| lost.way.iter().any(|name| is_in_file(name))).map(|lost| lost.reason)
        })
    }

    /// Checks the plugin at a position of a topic.
    async fn findings(&self, image: &Image, topic: &Topic, at: usize) -> Findings {
        let mut findings = Findings::default();
        let values = self.values(image, topic, at, &mut findings).await;
        if let Some(attachment) = topic.attachments.get(at) {
            let plugin = self.described(&topic.name, attachment).await;
            findings.refusals.extend(self.reason_against_tags(image, &values, &plugin).await);
            findings.refusals.extend(self.reason_against_inputs(image, topic, attachment).await);
            findings.check(&values, &plugin);
        }
        findings
    }

    /// Returns why nothing could read the plain keys or values of a topic.
    async fn reason_against_plain(&self, image: &Image, topic: &Topic) -> Option<Message> {
        let schemas = TopicSchemas::of(&topic.name, &topic.config);
        for (part, plain) in Part::BOTH.into_iter().zip(schemas.plain()) {
            let Some((subject, _)) = plain else { continue };
            let name = Message::from(part.name());
            if matches!(self.registries.outside().ok()?.choose(schemas.registry.as_deref()), Ok(Some(_))) {
                return Some(message!(
                    "plain {name}s need the registry of the cluster; set \"millrace.schema.registry\" = \"{BUILT_IN}\""
                ));
            }
            if image.schemas().latest(&subject).is_none() || image.schemas().alias(&subject).is_some() {
                return Some(message!(
                    "plain {name}s need a schema under the subject {subject}; add a table [[schema]]"
                ));
            }
            if self.schema_versions(image, topic, part, 1).await.is_empty() {
                return Some(message!("the schema of {subject} lacks the message of \"millrace.{name}.message\""));
            }
        }
        None
    }

    /// Returns a warning if the configs of a topic or a view do not fit the schemas that there are.
    async fn warning_about_formats(&self, image: &Image, topic: &Topic, wanted: &Desired) -> Option<Message> {
        const LINE: &str = "\"millrace.value.format\" = \"registry\"";
        let name = &topic.name;
        let source = image.source(topic);
        let value = TopicSchemas::of(&topic.name, &topic.config).value;
        let SubjectName::Fixed(subject) = &value.subject else { return None };
        if topic.view_of.is_some() {
            let is_futile = value.format == RecordFormat::Json && !is_typed(source);
            is_futile.then(|| message!("{name} shows the values of {} as they are, until that has {LINE}", source.name))
        } else if !value.is_declared && wanted.file.schemas.iter().any(|schema| schema.subject.value == **subject) {
            Some(message!("{name} has a schema, but plugins and commands get its bytes; add {LINE} to [topic.config]"))
        } else if value.validation > Validation::None && is_typed(topic) && self.latest(image, topic).await.is_none() {
            Some(message!("{name} refuses all values until the subject {subject} has a schema"))
        } else {
            None
        }
    }

    /// Finds the schemas of the plugin at a position of a topic.
    async fn values<'a>(&self, image: &'a Image, topic: &'a Topic, at: usize, findings: &mut Findings) -> Values<'a> {
        let source = image.source(topic);
        let (first, mut steps) = upstream(image, source);
        let mut values = Values {
            source,
            read: self.schema_versions(image, first, Part::Value, VERSIONS).await,
            keys: self.schema_versions(image, first, Part::Key, VERSIONS).await,
            keeps_key_schema: false,
            earlier: Vec::new(),
            written: None,
            keeps_schema: true,
        };
        let Some((attachment, earlier)) = topic.attachments.get(..=at).and_then(<[_]>::split_last) else {
            return values;
        };
        let in_chain = earlier.iter().rev().take_while(|it| it.passes_on() && attachment.follow.is_some()).count();
        let is_earlier = |(at, it): &(usize, &Attachment)| {
            it.stage == attachment.stage && (attachment.follow.is_none() || at + in_chain >= earlier.len())
        };
        steps.extend(earlier.iter().enumerate().filter(is_earlier).map(|(_, it)| it));
        for step in steps {
            values.earlier.push(self.described(&topic.name, step).await);
        }
        values.keeps_key_schema = attachment.follow.is_none()
            && TopicSchemas::of(&topic.name, &topic.config).key.format != RecordFormat::Json;
        let is_aggregate = attachment.follow.as_ref().is_some_and(|follow| follow.state_bytes.is_some());
        let targets = attachment.outputs.iter().filter_map(|name| image.topic(name)).map(AsRef::as_ref);
        for target in targets.chain(attachment.follow.is_none().then_some(topic)) {
            let settings = TopicSchemas::of(&target.name, &target.config).value;
            if settings.format == RecordFormat::Json || target.name.starts_with(REPARTITION_PREFIX) {
                continue;
            }
            let own = if attachment.stage == Stage::Follow { self.latest(image, target).await } else { None };
            values.keeps_schema = own.is_none();
            // Values that a query has computed are no copies.
            let mut steps = values.earlier.iter().map(|it| it.attachment).chain([attachment]);
            let is_copy =
                !steps.any(|it| Definition::of_attachment(it).is_some_and(|it| !StoredTypes::of(&it).keeps_values));
            if let Some((read, own)) = values.read.last().zip(own.as_ref()).filter(|_| is_copy) {
                findings.compare_versions(&target.name, read, own, &values.read);
            }
            let needs_own = attachment.stage == Stage::Follow && (is_aggregate || !is_typed(source));
            if let (None, SubjectName::Fixed(subject), true) = (&own, &settings.subject, needs_own && is_typed(target))
            {
                let name = &attachment.plugin.name;
                let output = &target.name;
                findings
                    .warnings
                    .push(message!("{name} waits with JSON for {output} until the subject {subject} has a schema"));
            }
            let schema = if own.is_some() || is_aggregate { own } else { self.latest(image, source).await };
            values.written = schema.map(|schema| (target.name.as_str(), schema));
        }
        values
    }

    /// Returns the latest schema of the values of a typed topic, if it is known.
    async fn latest(&self, image: &Image, topic: &Topic) -> Option<Writer> {
        self.schema_versions(image, topic, Part::Value, 1).await.pop()
    }

    /// Returns the last versions of the keys or the values of a typed topic, the latest last. Of an outside registry only that one is known.
    async fn schema_versions(&self, image: &Image, topic: &Topic, part: Part, most: usize) -> Vec<Writer> {
        let TopicSchemas { registry, key, value, .. } = TopicSchemas::of(&topic.name, &topic.config);
        let settings = part.of(key, value);
        let (SubjectName::Fixed(subject), RecordFormat::Registry, Some(own), Some(outside)) =
            (settings.subject, settings.format, self.registries.registry().ok(), self.registries.outside().ok())
        else {
            return Vec::new();
        };
        let versions = match outside.choose(registry.as_deref()) {
            Ok(Some(outside)) => Vec::from_iter(outside.fetch(&Query::Latest { subject }).await.ok().flatten()),
            Ok(None) => own.versions_in(image, &subject, most).await.unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        versions.into_iter().filter_map(|it| Writer::new(it, settings.message.as_deref()).ok()).collect()
    }
}

/// Returns the topic from which the records of an internal one come, and the plugins that have had them, in their order.
fn upstream<'a>(image: &'a Image, mut topic: &'a Topic) -> (&'a Topic, Vec<&'a Attachment>) {
    let mut plugins = Vec::new();
    while topic.name.starts_with(REPARTITION_PREFIX) && plugins.len() < REPARTITIONS {
        let own = image.topics_of_file(topic_of_file(&topic.name));
        let mut all = own.flat_map(|topic| topic.chains().into_iter().map(move |it| (&**topic, it)));
        let writes = |chain: &[&Attachment]| chain.last().is_some_and(|it| it.outputs.contains(&topic.name));
        let Some((input, chain)) = all.find(|(_, chain)| writes(chain)) else { break };
        plugins.splice(..0, chain.into_iter().filter(|it| !it.is_feed()));
        topic = input;
    }
    (topic, plugins)
}

fn has_schemas(topic: &Topic) -> bool {
    topic.config.keys().any(|key| is_schema_key(key))
}

fn has_formats(topic: &Desired) -> bool {
    topic.file.config.keys().any(|key| is_schema_key(key))
}

fn is_typed(topic: &Topic) -> bool {
    TopicSchemas::of(&topic.name, &topic.config).value.format == RecordFormat::Registry
}

impl Findings {
    /// Warns of the fields of the source's schema that are something else in that of an output.
    fn compare_versions(&mut self, output: &str, read: &Writer, own: &Writer, versions: &[Writer]) {
        for ChangeOfMeaning { error, .. } in ChangeOfMeaning::between(read, own).into_iter().take(10) {
            self.warnings.push(message!(
                "in the schema of {output}, {error}; unless a plugin converts it, the record causes a fault"
            ));
        }
        let versions = Vec::from_iter(versions.iter().map(|version| version.registered.clone()));
        for field in unknown_fields(read, own, &versions).into_iter().take(10) {
            self.warnings.push(message!(
                "the schema of {output} lacks the field {field}; \
                 a copy keeps it as an unknown field, unless a plugin removes it"
            ));
        }
    }

    fn check(&mut self, values: &Values<'_>, plugin: &Described<'_>) {
        let name = plugin.name;
        let source = &values.source.name;
        let reshapes = values.keeps_schema && plugin.attachment.has(Property::Reshapes);
        if let Some((target, _)) = values.written.as_ref().filter(|_| reshapes) {
            self.warnings.push(message!(
                "{name} changes the shape of the values of {source}, and a result that does not fit their schema is \
                 a fault; the results go to {target}. To get them as JSON instead, {AS_JSON}"
            ));
        }
        let removes_in_place = plugin.description.as_ref().is_some_and(|it| {
            let removes = it.fields.iter().any(|field| matches!(field.action, Action::Removes));
            matches!(it.layout, Layout::InPlace) && (removes || it.other_fields == OtherFields::Removed)
        });
        if let Some((target, _)) = values.written.as_ref().filter(|_| removes_in_place) {
            self.warnings.push(message!(
                "in {target}, a field that {name} removes gets the default of the schema or null, and without either \
                 the record causes a fault; to leave the field out instead, {AS_JSON}"
            ));
        }
        let mut tagged = Vec::new();
        for tag in plugin.traits.tags.iter().filter(|_| plugin.tagged().is_some()) {
            tagged.extend(self.tagged(values, name, tag, &plugin.traits.tags));
        }
        self.check_tags_of_keys(values, plugin);
        self.check_fields(values, plugin, &tagged);
        self.check_declared_results(values, plugin);
        self.check_condition(values, plugin);
        for field in plugin.named_fields() {
            if let Action::Matches(texts) = &field.action {
                self.check_routes(values, plugin, field, texts);
            }
        }
    }

    /// Returns the paths of the fields with a tag, as far as they are the same in all values.
    fn tagged(&mut self, values: &Values<'_>, name: &str, tag: &str, selected: &[String]) -> Vec<Vec<String>> {
        let source = &values.source.name;
        if !is_typed(values.source) {
            let reason = message!(
                "{name} selects fields by `tags`, which come from schemas, but {source} is not set to use schemas for \
                 its values; add \"millrace.value.format\" = \"registry\" to [topic.config] of {source}, or hide the \
                 fields of its JSON by their paths"
            );
            self.refusal_of_tags = Some(reason);
        }
        let Some((schema, tagged)) = values.read.last().zip(values.tagged(&[tag.to_owned()])) else {
            return Vec::new();
        };
        if tagged.is_empty() {
            let id = schema.registered.id;
            let absent = message!("no field of the schema {id} of {source} has the tag {tag} of {name}");
            let kin = Kin {
                versions: values.read.iter().map(|version| version.registered.clone()).collect(),
                ..Kin::default()
            };
            let is_meant = |other: &&String| !selected.contains(other) && similar::is_similar(tag, other);
            match kin.tags().iter().find(is_meant) {
                Some(other) => {
                    self.refusal_of_tags = Some(message!("{absent}, but one has {other}; add that to `tags`"))
                }
                None => self.warnings.push(absent),
            }
        }
        tagged.common_paths()
    }
}
