//! What the topics around a pipeline on this machine say about their schemas.

use millrace_cli_base::client::Connection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Kafka;
use millrace_cli_topics::schema::catalog_of_topic;
use millrace_cli_topics::typed::configs_of;
use millrace_config::kafka_keys::TopicSchemas;
use millrace_metadata::{Attachment, REPARTITION_PREFIX, Settings, Stage, VIEW_KEYS};
use millrace_plugins::typed::{StepPlace, TypedTopic, Typing};
use millrace_schema::Catalog;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The schemas of one pipeline.
#[derive(Clone)]
pub(crate) struct Schemas {
    /// The topic or the view of its file.
    pub topic: String,
    /// The topic that has its records.
    pub source: String,
    /// The configs of the topics that are known. The others take JSON.
    pub configs: BTreeMap<String, Settings>,
    pub catalogs: BTreeMap<String, Arc<dyn Catalog>>,
    /// Whether its records come from an earlier step, which may have left them as JSON.
    pub gets_results: bool,
}

impl Schemas {
    /// Asks the broker about a topic or a view, its source, and these outputs. Returns `None` if none of them is typed.
    pub async fn load(
        (kafka, http): (&mut Kafka, &Connection),
        (topic, source): (&str, &str),
        outputs: &[String],
    ) -> Result<Option<Self>, CliError> {
        let mut configs = BTreeMap::new();
        let mut catalogs = BTreeMap::new();
        for name in [source, topic].into_iter().chain(outputs.iter().map(String::as_str)) {
            // The output of a plugin that is only tried may not exist yet.
            configs.insert(name.to_owned(), configs_of(kafka, http, name).await.unwrap_or_default());
            catalogs.insert(name.to_owned(), catalog_of_topic(http, name)?);
        }
        let is_typed = configs.iter().any(|(name, configs)| TopicSchemas::of(name, configs).is_typed());
        Ok(is_typed.then(|| Self {
            topic: topic.to_owned(),
            source: source.to_owned(),
            configs,
            catalogs,
            gets_results: false,
        }))
    }

    /// Returns the typing of the plugins of one step. `later` are the steps after it.
    pub fn typing(&self, attachments: &[Attachment], is_later_step: bool, later: &[&Attachment]) -> Arc<Typing> {
        let as_json = Settings::from(VIEW_KEYS.map(|key| (key.to_owned(), "json".to_owned())));
        let known = |name: &str| TypedTopic::new(name, self.configs.get(name).unwrap_or(&as_json));
        let topic_of = |name: &str| match name.starts_with(REPARTITION_PREFIX) {
            true => known(&self.source).between_steps(),
            false => known(name),
        };
        let stage = attachments.first().map_or(Stage::Fetch, |first| first.stage);
        let is_later_step = is_later_step || self.gets_results;
        let place =
            StepPlace { stage, topic: &self.topic, source: &self.source, origin: &self.source, is_later_step, later };
        Typing::of_step(&topic_of, &place, attachments)
    }
}
