//! Typed records for plugins that run on this machine. They are decoded and encoded as in the broker, and results are shown as JSON.

use crate::local::encode;
use crate::records::JsonRecord;
use json_scan::tags::{HEADER as TAGS_HEADER, PARTIAL};
use json_scan::types::HEADER as TYPES_HEADER;
use millrace_api::AttachmentInfo;
use millrace_cli_base::client::Connection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Kafka;
use millrace_cli_base::runtime::wait_for;
use millrace_cli_topics::schema::catalog_of_topic;
use millrace_cli_topics::typed::configs_of;
use millrace_metadata::Stage;
use millrace_model::record::Records;
use millrace_plugin_host::{Attachment, Route, RoutePartition};
use millrace_plugins::typed::{Decoded, Describer, PipelineTraits, Session, TypedError, TypedTopic, Typing};
use millrace_schema::{Catalog, CatalogError};
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// The schemas of one pipeline.
pub(crate) struct Types {
    typing: Arc<Typing>,
    outputs: Vec<String>,
    /// By the names of the topics.
    catalogs: BTreeMap<String, Arc<dyn Catalog>>,
    /// It is set once the plugins have started, and has a value if any has asked for the types of fields.
    describer: OnceLock<Option<Describer>>,
}

/// What a pipeline does, as far as its schemas are concerned.
pub(crate) struct Shape {
    pub stage: Stage,
    pub outputs: Vec<String>,
    pub traits: PipelineTraits,
    /// Whether its records come from an earlier step, which may have left them as JSON.
    pub gets_results: bool,
}

impl Shape {
    /// Returns `None` without plugins.
    pub fn of(plugins: &[&AttachmentInfo]) -> Option<Self> {
        let last = plugins.last()?;
        let is_aggregate = plugins.iter().flat_map(|it| &it.follow).any(|follow| follow.state_bytes.is_some());
        let tags = plugins.iter().flat_map(|it| PipelineTraits::tags_in(&it.config)).collect();
        let mut shape = Self::new(last.stage, last.outputs.clone(), is_aggregate, tags);
        shape.traits.has_new_values = plugins.iter().any(|it| PipelineTraits::has_new_values(it.stage, &it.config));
        Some(shape)
    }

    pub const fn new(stage: Stage, outputs: Vec<String>, is_aggregate: bool, tags: Vec<String>) -> Self {
        // A record whose schema is missing gets that as its result, and does not wait.
        Self {
            stage,
            outputs,
            traits: PipelineTraits {
                is_aggregate,
                has_dead_letters: true,
                has_plugins: true,
                tags,
                has_new_values: false,
            },
            gets_results: false,
        }
    }
}

impl Types {
    /// Asks the broker what a topic or a view and the outputs say. `source` is the topic that has the records. Returns `None` if nothing is typed.
    pub async fn load(
        (kafka, http): (&mut Kafka, &Connection),
        (topic, source): (&str, &str),
        shape: Option<Shape>,
    ) -> Result<Option<Self>, CliError> {
        let Some(Shape { stage, outputs, traits, gets_results }) = shape else { return Ok(None) };
        let mut topics = Vec::new();
        let mut catalogs = BTreeMap::new();
        let targets = if stage == Stage::Follow { outputs.clone() } else { vec![topic.to_owned()] };
        for name in [source.to_owned()].into_iter().chain(targets) {
            // The output of a plugin that is only tried may not exist yet.
            topics.push(TypedTopic::new(&name, &configs_of(kafka, http, &name).await.unwrap_or_default()));
            catalogs.insert(name.clone(), catalog_of_topic(http, &name)?);
        }
        let source = topics.remove(0);
        if topics.is_empty() {
            topics.push(source.between_steps());
        }
        let source = if gets_results { source.between_steps() } else { source };
        Ok(Self::new(Typing::new(stage, source, topics, traits), outputs, catalogs))
    }

    /// Returns `None` if nothing is typed.
    pub fn new(
        typing: Arc<Typing>,
        outputs: Vec<String>,
        catalogs: BTreeMap<String, Arc<dyn Catalog>>,
    ) -> Option<Self> {
        typing.converts().then_some(Self { typing, outputs, catalogs, describer: OnceLock::new() })
    }

    /// Learns what the plugins of the pipeline, in their order, want to know of types.
    pub fn serve<'a>(types: Option<&Self>, plugins: impl IntoIterator<Item = &'a Attachment>) {
        if let Some(types) = types {
            types.describer.get_or_init(|| Describer::of(plugins));
        }
    }

    fn describer(&self) -> Option<&Describer> {
        self.describer.get()?.as_ref()
    }

    /// Calls `plugins` with the JSON of records. Returns their results, with a rejection for each record that cannot be decoded or encoded.
    pub fn run(
        types: Option<&Self>,
        stored: &[JsonRecord],
        plugins: impl FnOnce(&[JsonRecord]) -> Result<Vec<Value>, CliError>,
    ) -> Result<Vec<Value>, CliError> {
        let Some(types) = types else { return plugins(stored) };
        let decoded = types.decode(stored)?;
        let mut results = plugins(&Vec::from_iter(decoded.iter().flatten().cloned()))?.into_iter();
        let result = |decoded: Result<_, _>| decoded.map_or_else(rejected, |_| results.next().unwrap_or_default());
        let mut results: Vec<_> = decoded.into_iter().map(result).collect();
        types.check(stored, &mut results).map(|()| results)
    }

    /// Returns each record as plugins get it, or the reason why it cannot be decoded.
    pub fn decode(&self, stored: &[JsonRecord]) -> Result<Vec<Result<JsonRecord, String>>, CliError> {
        self.with_decoded(stored, |decoded, session| {
            let described = self.describer().map_or(Ok(None), |it| decoded.described(it, session, usize::MAX))?;
            let section = described.as_ref().map_or(&decoded.section, |it| &it.section);
            let mut unreadable = decoded.unreadable.iter().peekable();
            let records = Records::new(section, decoded.count).flatten().zip(stored);
            Ok(Vec::from_iter(records.map(|(record, stored)| {
                match unreadable.next_if(|it| it.index == record.offset_delta()) {
                    Some(unreadable) => Err(unreadable.reason.clone()),
                    None => Ok(JsonRecord::from(&record).with_caller(stored.caller.clone()).with_origin_of(stored)),
                }
            })))
        })
    }

    /// Replaces each result of these records that does not fit its schema by a rejection, and takes the headers of the tags and the types from the others.
    pub fn check(&self, stored: &[JsonRecord], results: &mut [Value]) -> Result<(), CliError> {
        let mut section = Vec::new();
        let mut count = 0;
        let mut routes = Vec::new();
        for (index, result) in (0..).zip(&mut *results) {
            let all = match result.get_mut("emitted").and_then(Value::as_array_mut) {
                Some(emitted) => emitted.as_mut_slice(),
                None => std::slice::from_mut(result),
            };
            for result in all {
                let Ok(mut record) = JsonRecord::deserialize(&*result) else { continue };
                routes.extend(record.to.iter().filter_map(|to| self.route(to, count)));
                record.headers.retain(|header| header.key != TYPES_HEADER || self.describer().is_none());
                record.append_to(index, &mut section)?;
                record.headers.retain(|header| header.key != TAGS_HEADER && header.key != PARTIAL);
                *result = json!(record);
                count += 1;
            }
        }
        let count = i32::try_from(count).unwrap_or(i32::MAX);
        let encoded =
            self.with_decoded(stored, |decoded, session| decoded.encode(session, &section, count, &routes))?;
        for unfit in encoded.unfit {
            if let Some(result) = usize::try_from(unfit.index).ok().and_then(|at| results.get_mut(at)) {
                *result = rejected(unfit.reason);
            }
        }
        Ok(())
    }

    fn route(&self, to: &str, record: usize) -> Option<Route> {
        let output = self.outputs.iter().position(|output| Some(output.as_str()) == to.split('/').next())?;
        Some(Route { record, output, partition: RoutePartition::ByKey })
    }

    /// Decodes records, and repeats a step with them until all schemas are loaded.
    fn with_decoded<T>(
        &self,
        stored: &[JsonRecord],
        step: impl Fn(&mut Decoded<'_>, &mut Session) -> Result<T, TypedError>,
    ) -> Result<T, CliError> {
        let records = encode(stored)?;
        let count = i32::try_from(stored.len()).unwrap_or(i32::MAX);
        let catalog = |topic: &TypedTopic| {
            let catalog = self.catalogs.get(topic.name()).cloned();
            catalog.ok_or_else(|| CatalogError::Refused(format!("the schemas of {} are not known", topic.name())))
        };
        let session = self.typing.session_with(&catalog).map_err(CliError::new)?;
        let mut session = session.ok_or_else(|| CliError::new("no topic is typed"))?;
        loop {
            match session.decode(records.data(), count, usize::MAX).and_then(|mut it| step(&mut it, &mut session)) {
                Err(TypedError::Pending) => wait_for(session.fetch())?.map_err(CliError::new)?,
                outcome => return outcome.map_err(CliError::new),
            }
        }
    }
}

pub(crate) fn rejected(reason: String) -> Value {
    json!({"rejected": reason})
}
