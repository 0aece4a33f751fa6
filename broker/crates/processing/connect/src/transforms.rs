//! The transforms and converters of a connector. A source converts after its transforms, and a sink before them.

use crate::convert::{convert, is_null_with_schema};
use crate::error::TaskError;
use crate::record_schema::Schemas;
use crate::routing::Routing;
use crate::rows::{Effects, Refused, Rows};
use crate::typed::Converters;
use millrace_connector_config::{
    Action, ConnectorSettings, Converter, Predicate, RoutedTopics, Router, Step, Transform,
};
use millrace_metadata::{
    Attachment, ConnectorKind, ConnectorSpec, FaultPolicy, Limits, MetadataVersion, PluginReference, Stage,
};
use millrace_metrics::RecordBalance;
use millrace_model::PartitionId;
use millrace_model::builder::BatchBuilder;
use millrace_model::record::{NewRecord, Records};
use millrace_partition::StageContext;
use millrace_plugin_host::connector::Failure;
use millrace_plugins::{Plugins, Stores, TopicStage, connector_subject};
use millrace_schema::Part;
use millrace_topic_io::TopicIo;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The limits of a transform. No client waits for it, and it gets records as large as those of the connector.
const LIMITS: Limits = Limits { memory_bytes: 64 << 20, time_ms: 1000, failures: None };

/// Returns the attachment that runs a transform or a predicate.
pub fn attachment(plugin: &PluginReference, step: &Step) -> Attachment {
    let mut attachment =
        Attachment::new(plugin.clone(), Stage::Follow, step.config.clone(), LIMITS, FaultPolicy::DeadLetter);
    // It enters no image, and a stored component may be unable to describe itself.
    attachment.migrate(MetadataVersion::NEWEST);
    attachment
}

/// The plugin of a transform, a predicate or a converter.
struct Started {
    stage: Arc<TopicStage>,
    /// Its stage in dead letters if it is a converter.
    refuses_at: Option<&'static str>,
    reads_place: bool,
    router: Option<Router>,
}

/// Kafka Connect's name for the stage at which a transform refuses a record.
const TRANSFORMATION: &str = "TRANSFORMATION";

/// Returns the rows without the results of some sources, which are refused for these reasons.
fn refuse(rows: Rows, reasons: BTreeMap<usize, String>, effects: &mut Effects) -> Result<Rows, TaskError> {
    if reasons.is_empty() {
        return Ok(rows);
    }
    let kept = rows.select(|at| rows.sources.get(at).is_some_and(|source| !reasons.contains_key(source)))?;
    let refused = reasons.into_iter().map(|(source, reason)| Refused { source, stage: TRANSFORMATION, reason });
    effects.refused.extend(refused);
    Ok(kept)
}

/// The transforms and converters of a task.
pub(crate) struct Transforms {
    io: Arc<TopicIo>,
    name: String,
    subject: Arc<str>,
    kind: ConnectorKind,
    converters: [Converter; 2],
    converts_first: bool,
    pub typed: Arc<Converters>,
    chain: Vec<Transform<Started>>,
    uses_topics: bool,
    routed_topics: Option<RoutedTopics>,
    dead_letter_topic: Option<String>,
}

impl Transforms {
    pub fn new(
        io: &Arc<TopicIo>,
        plugins: &Plugins,
        name: &str,
        spec: &ConnectorSpec,
        settings: &ConnectorSettings,
        typed: Arc<Converters>,
    ) -> Self {
        let subject = connector_subject(name);
        let mut earlier = Vec::new();
        let mut stage = |step: &Step| {
            let attachment = attachment(spec.transforms.get(&step.key)?, step);
            let stage = plugins.lone_stage(&subject, &attachment, &earlier);
            earlier.push(attachment);
            Some(Started {
                stage,
                refuses_at: step.converter_stage(),
                reads_place: step.reads_place,
                router: step.router.clone(),
            })
        };
        // A config is stored only with a plugin for each step.
        let chain = settings.transforms.iter().filter_map(|transform| transform.started(&mut stage)).collect();
        Self {
            io: Arc::clone(io),
            name: name.to_owned(),
            subject: subject.into(),
            kind: spec.kind,
            converters: settings.converters,
            converts_first: settings.converts_first,
            typed,
            chain,
            uses_topics: settings.routed_topics.is_some() || settings.transforms.iter().any(Transform::uses_topic),
            routed_topics: settings.routed_topics.clone(),
            dead_letter_topic: settings.dead_letter_topic.clone(),
        }
    }

    /// Leaves the results of Kafka Connect's transforms beside their schemas, for a sink that reads those itself.
    pub fn keeping_envelopes(mut self) -> Self {
        let is_kept = |converter| !self.converts_first && matches!(converter, Converter::Json { envelope: true, .. });
        self.converters =
            self.converters.map(|converter| if is_kept(converter) { Converter::Bytes } else { converter });
        self
    }

    /// Returns true if the records of topics that need no registry remain as they are.
    pub fn is_empty(&self) -> bool {
        self.chain.is_empty() && self.converters == [Converter::Bytes; 2]
    }

    /// Returns true if the transforms need the [`Routing`] of the records.
    pub const fn uses_topics(&self) -> bool {
        self.uses_topics
    }

    /// Returns the records after all transforms and converters. The caller must pass [`Effects::rest`] again. The first record is never part of it.
    /// `schemas` are those that a source has announced, by the sources of the rows.
    pub async fn apply(
        &self,
        mut rows: Rows,
        mut schemas: Vec<Schemas>,
        routing: &mut Routing,
    ) -> Result<(Rows, Effects), TaskError> {
        let mut effects = Effects::default();
        let is_source = self.kind == ConnectorKind::Source;
        let is_typed = |routing: &Routing| routing.topics().into_iter().any(|topic| self.typed.converts(topic));
        if !is_source && is_typed(routing) {
            (rows, effects, schemas) = Box::pin(self.typed.decode(rows, routing)).await?;
        }
        if self.converts_first {
            rows = self.convert(rows, &mut effects.refused).await?;
        }
        let is_plugin = |link: &Transform<Started>| {
            matches!(link.action, Action::Plugin(_)) || matches!(link.predicate, Some(Predicate::Plugin(_)))
        };
        let originals = (!schemas.is_empty() && self.chain.iter().any(is_plugin)).then(|| rows.clone());
        if originals.is_some() {
            let typed = Arc::clone(&self.typed);
            let expose = move || typed.expose(&rows, &schemas, &mut effects).map(|rows| (rows, schemas, effects));
            (rows, schemas, effects) = self.io.compute(expose).await??;
        }
        rows = self.run_chain(rows, routing, &mut effects).await?;
        if let Some(routed) = &self.routed_topics {
            let image = self.io.cluster.image();
            let connector =
                image.connector(&self.name).ok_or_else(|| TaskError::ConnectorDeleted(self.name.clone()))?;
            let refusals =
                routing.refusals(&rows, routed, &connector.topics, self.dead_letter_topic.as_deref(), &image);
            rows = refuse(rows, refusals, &mut effects)?;
        }
        if !self.converts_first && !is_source {
            rows = self.convert(rows, &mut effects.refused).await?;
        }
        if let Some(originals) = originals {
            let typed = Arc::clone(&self.typed);
            let describe = move || typed.describe(rows, (&originals, &schemas), &mut effects).map(|it| (it, effects));
            ((rows, schemas), effects) = self.io.compute(describe).await??;
        } else if !schemas.is_empty() {
            schemas = rows.sources.iter().map(|source| schemas.get(*source).cloned().unwrap_or_default()).collect();
        }
        if !is_source {
            return Ok((
                rows,
                Effects { schemas: if self.typed.exchanges_schemas { schemas } else { Vec::new() }, ..effects },
            ));
        }
        if is_typed(routing) {
            rows = Box::pin(self.typed.encode(rows, &schemas, routing, &mut effects)).await?;
        }
        Ok((self.convert(rows, &mut effects.refused).await?, effects))
    }

    async fn run_chain(&self, mut rows: Rows, routing: &mut Routing, effects: &mut Effects) -> Result<Rows, TaskError> {
        for link in &self.chain {
            let mut of_link = Effects::default();
            let mut changed = self.run_link(link, &rows, routing, &mut of_link).await?;
            let mut divided = BTreeSet::new();
            if let (Action::Plugin(plugin), Some(_)) = (&link.action, &self.routed_topics) {
                (changed, divided) = routing.take_chosen(changed, &rows.sources, plugin.router.as_ref())?;
            }
            let source = |at: usize| rows.sources.get(at).copied().unwrap_or_default();
            let stage = if let Action::Plugin(plugin) = &link.action { plugin.refuses_at } else { None };
            let of_rows = |it: Refused| Refused { source: source(it.source), stage: stage.unwrap_or(it.stage), ..it };
            effects.refused.extend(of_link.refused.into_iter().map(of_rows));
            effects.balances.append(&mut of_link.balances);
            let first = source(0);
            let rest = of_link.rest.map(source);
            rows = Rows { sources: changed.sources.iter().copied().map(source).collect(), ..changed };
            let reason =
                "a transform has chosen several topics for its parts; choose the topic before the record is split";
            rows = refuse(rows, divided.into_iter().map(|source| (source, reason.to_owned())).collect(), effects)?;
            let Some(rest) = rest else { continue };
            rows = rows.select(|at| rows.sources.get(at).is_some_and(|source| *source < rest))?;
            // An earlier transform has made several records of this one, and their results alone are too large.
            if rest == first {
                let reason = "the results of its transforms are too large together".to_owned();
                effects.refused.push(Refused { source: first, stage: TRANSFORMATION, reason });
            }
            effects.defer(rest.max(first + 1));
        }
        Ok(rows)
    }

    /// Runs one transform. The sources of its results and of its effects are positions in `input`.
    async fn run_link(
        &self,
        Transform { action, predicate, negate }: &Transform<Started>,
        input: &Rows,
        routing: &mut Routing,
        effects: &mut Effects,
    ) -> Result<Rows, TaskError> {
        let rows = input.numbered();
        let Some(predicate) = predicate else { return self.act(action, rows, input, routing, effects).await };
        let matching = self.matching(predicate, input, routing, effects).await?;
        let failed = BTreeSet::from_iter(effects.refused.iter().map(|it| it.source));
        let end = effects.rest;
        let applies = |at: usize| {
            (!failed.contains(&at) && end.is_none_or(|end| at < end)).then(|| matching.contains(&at) != *negate)
        };
        let changed = self.act(action, rows.select(|at| applies(at) == Some(true))?, input, routing, effects).await?;
        let mut all: Vec<_> = rows.iter().filter(|(at, _)| applies(*at) == Some(false)).chain(changed.iter()).collect();
        all.sort_by_key(|(source, _)| *source);
        Rows::collect(all.into_iter())
    }

    /// Returns the positions of the records for which a predicate holds.
    async fn matching(
        &self,
        predicate: &Predicate<Started>,
        input: &Rows,
        routing: &Routing,
        effects: &mut Effects,
    ) -> Result<BTreeSet<usize>, TaskError> {
        if let Predicate::Plugin(filter) = predicate {
            return Ok(self.run(&filter.stage, input.numbered(), effects).await?.sources.into_iter().collect());
        }
        let mut by_topic = BTreeMap::new();
        let mut holds = |source, record: NewRecord<'_>| match predicate {
            Predicate::Topic(pattern) => {
                routing.topic(source).is_some_and(|it| *by_topic.entry(it).or_insert_with(|| pattern.is_match(it)))
            }
            Predicate::Header(name) => record.headers.to_pairs().iter().any(|(key, _)| *key == name.as_bytes()),
            Predicate::Tombstone | Predicate::Plugin(_) => record.value.is_none_or(is_null_with_schema),
        };
        Ok(input.iter().enumerate().filter(|(_, (source, record))| holds(*source, *record)).map(|(at, _)| at).collect())
    }

    /// Applies a transform to some rows, whose sources are positions in `input`.
    async fn act(
        &self,
        action: &Action<Started>,
        rows: Rows,
        input: &Rows,
        routing: &mut Routing,
        effects: &mut Effects,
    ) -> Result<Rows, TaskError> {
        match action {
            Action::Plugin(Started { stage, reads_place: false, .. }) => self.run(stage, rows, effects).await,
            Action::Plugin(Started { stage, .. }) => {
                Routing::detach(&self.run(stage, routing.attach(&rows, &input.sources)?, effects).await?)
            }
            Action::Drop => Ok(Rows::default()),
            Action::Route(router) => {
                let sources = BTreeSet::from_iter(rows.sources.iter().filter_map(|at| input.sources.get(*at)).copied());
                // All results of a record have one topic.
                if input.sources.iter().filter(|source| sources.contains(source)).count() > rows.sources.len() {
                    return Err(TaskError::DividedRecord);
                }
                routing.route(router, &sources);
                Ok(rows)
            }
        }
    }

    async fn run(&self, stage: &TopicStage, rows: Rows, effects: &mut Effects) -> Result<Rows, TaskError> {
        let Some(batch) = rows.batch.clone() else { return Ok(rows) };
        let context = StageContext {
            topic: Arc::clone(&self.subject),
            partition: PartitionId::new(0),
            now: self.io.clock.now(),
            offsets: millrace_partition::RecordOffsets::None,
            caller: None,
        };
        let processed = stage.follow(batch, context, Stores::default()).await.map_err(|halt| {
            TaskError::Halted(Failure { is_of_full_disk: halt.is_of_full_disk, ..Failure::retriable(halt.reason) })
        })?;
        let source =
            |at: i32| usize::try_from(at).ok().and_then(|at| rows.sources.get(at)).copied().unwrap_or_default();
        let dead_letters = processed.dead_letters.into_iter();
        let refused = dead_letters.map(|it| Refused {
            source: source(it.index),
            stage: TRANSFORMATION,
            reason: it.reason.to_string(),
        });
        effects.refused.extend(refused);
        effects.rest = processed.deferred.and_then(|at| rows.sources.get(at).copied()).or(effects.rest);
        let by_settings = |balance: RecordBalance| match self.dead_letter_topic.is_some() {
            true => balance,
            false => RecordBalance { dead_letters: 0, dropped: balance.dead_letters, ..balance },
        };
        let balance = processed.balances.first().copied().map(by_settings);
        effects.balances.extend(stage.plugin_metrics().cloned().zip(balance));
        let Some(batch) = processed.batch else { return Ok(rows) };
        // The offset delta of each record is the position of the one from which it was made.
        let section = batch.records_section();
        let records = Records::new(&section, batch.header().records_count).map_while(Result::ok);
        Rows::collect(records.map(|record| (source(record.offset_delta()), NewRecord::of(batch.header(), &record))))
    }

    async fn convert(&self, rows: Rows, refused: &mut Vec<Refused>) -> Result<Rows, TaskError> {
        let [of_key, of_value] = self.converters;
        let kind = self.kind;
        if self.converters == [Converter::Bytes; 2] {
            return Ok(rows);
        }
        let convert_all = move || {
            let mut batch = BatchBuilder::new();
            let mut sources = Vec::new();
            let mut refused = Vec::new();
            for (source, record) in rows.iter() {
                match (convert(of_key, kind, record.key), convert(of_value, kind, record.value)) {
                    (Ok(key), Ok(value)) => {
                        NewRecord { key: key.as_deref(), value: value.as_deref(), ..record }.append_to(&mut batch)?;
                        sources.push(source);
                    }
                    (Err(reason), _) => refused.push(Refused::by_converter(source, Part::Key, &reason)),
                    (_, Err(reason)) => refused.push(Refused::by_converter(source, Part::Value, &reason)),
                }
            }
            Ok::<_, TaskError>((Rows::built(batch, sources)?, refused))
        };
        let (rows, unconverted) = self.io.compute(convert_all).await??;
        refused.extend(unconverted);
        Ok(rows)
    }
}
