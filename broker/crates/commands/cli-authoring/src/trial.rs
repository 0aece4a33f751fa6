//! Starts the plugins that a broker has shown on this machine, for `millrace plugin replay` and `shadow`. Nothing changes on the broker.

use crate::caller::CallerOptions;
use crate::local;
use crate::pipeline::{LocalPipeline, LocalStep};
use crate::schemas::Schemas;
use millrace_api::AttachmentInfo;
use millrace_api::bundle::ComponentFile;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Kafka;
use millrace_cli_base::steps::FileStep;
use millrace_cli_topics::typed::Reader;
use millrace_metadata::{Attachment, Grants, HostGrants, LookupTable, PluginReference, topic_of_file};
use millrace_plugin_host::{KeyedStore, Plugin};
use millrace_plugins::{AttachmentError, AttachmentFault, Plugins};
use serde_json::Value;
use std::collections::BTreeMap;

/// What starts the plugins of a topic on this machine.
pub(crate) struct Trial<'a> {
    pub kafka: Kafka,
    pub client: Client,
    pub http: &'a Connection,
    pub topic: &'a str,
    /// The topic that has its records.
    pub source: &'a str,
    /// The components that the broker may not have.
    pub files: &'a [ComponentFile],
    pub caller: &'a CallerOptions,
    pub plugins: Plugins,
}

impl Trial<'_> {
    /// Compiles a plugin, and reads its table. It gets its secrets from the config `known`. The error has the kind `NotFound` if the broker
    /// lacks the component.
    pub async fn prepare(&mut self, step: &FileStep, known: Option<&Value>) -> Result<LocalStep, CliError> {
        let plugin = &step.plugin;
        let config = config_of(plugin, known)?;
        let downloaded;
        let component: &[u8] = match self.files.iter().find(|file| file.hash.to_string() == plugin.hash) {
            Some(file) => &file.bytes,
            None => {
                downloaded = self.client.get_bytes(&format!("/v1/components/{}", plugin.hash))?;
                &downloaded
            }
        };
        let mut prepared = compiled(&self.plugins, step, &config, component)?;
        if let Some(table) = plugin.lookup_table() {
            prepared.table = Some(self.read_table(table).await?);
        }
        Ok(prepared)
    }

    /// Returns the schemas of a pipeline, unless nothing is typed.
    pub async fn schemas(&mut self, steps: &[FileStep]) -> Result<Option<Schemas>, CliError> {
        let outputs = steps.last().map_or(&[][..], |last| &last.plugin.outputs);
        Schemas::load((&mut self.kafka, self.http), (self.topic, self.source), outputs).await
    }

    /// Starts a pipeline. The inner error has the position of a plugin that does not start.
    pub fn start(
        &self,
        steps: &[LocalStep],
        schemas: Option<&Schemas>,
    ) -> Result<Result<LocalPipeline, (usize, CliError)>, CliError> {
        let started = LocalPipeline::start(&self.plugins, topic_of_file(self.topic), steps, schemas, self.caller)?;
        Ok(started.map_err(|(at, error)| (at, start_error(steps, at, error))))
    }

    async fn read_table(&mut self, lookup: &LookupTable) -> Result<KeyedStore, CliError> {
        let topic = lookup.topic.as_str();
        let table = KeyedStore::table(lookup.history_ms);
        let mut reader = Reader::new(self.http, topic, false);
        for (partition, range) in self.kafka.ranges(topic, None).await? {
            let mut reading = BTreeMap::from([(partition, range.start)]);
            while reading.get(&partition) < Some(&range.end) {
                for mut record in
                    self.kafka.fetch(topic, &mut reading).await?.into_iter().filter(|it| it.offset < range.end)
                {
                    let unreadable = |reason| CliError::new(format!("the table {topic} cannot be decoded: {reason}"));
                    reader.decode_one(&mut self.kafka, &mut record).await?.map_err(unreadable)?;
                    let Some(key) = &record.key else { continue };
                    table.insert_row(key, record.value.as_deref(), partition, record.timestamp.get());
                }
            }
        }
        Ok(table)
    }
}

/// Returns the config of a plugin, with its secrets from the config `known`.
pub(crate) fn config_of(plugin: &AttachmentInfo, known: Option<&Value>) -> Result<Value, CliError> {
    let mut config = plugin.config.clone();
    if !plugin.is_query_step() && !millrace_secrets::fill_in(&mut config, known) {
        return Err(CliError::new(format!(
            "{}: its config has a secret, which the broker does not show",
            plugin.plugin
        )));
    }
    Ok(config)
}

/// Returns the attachment that a broker has shown, with its whole config.
fn attachment_of(shown: &AttachmentInfo, config: &Value, compiled: &Plugin) -> Attachment {
    let (name, version) = shown.plugin.split_once('@').unwrap_or((&shown.plugin, ""));
    let plugin = PluginReference { name: name.to_owned(), version: version.to_owned(), hash: compiled.hash() };
    // A broker does not show the grant `network`. It needs the follow stage, and includes the clock and random numbers.
    let may_have_network =
        shown.follow.is_some() && shown.host_grants.is_none_or(|it| it == HostGrants::ALL) && !compiled.has_files();
    let imports_http = compiled.imports().iter().any(|name| name.starts_with("wasi:http/"));
    Attachment {
        // With this grant the plugin starts, and all its requests are denied.
        grants: Grants { state: compiled.calls_services() || imports_http && may_have_network, ..Grants::default() },
        outputs: shown.outputs.clone(),
        follow: shown.follow.clone(),
        dead_letter_topic: shown.dead_letter_topic.clone(),
        table: shown.table.clone(),
        // Without these, `${env:NAME}` in a query stays a text.
        host_grants: shown.host_grants.filter(|_| !shown.is_query_step()),
        ..Attachment::new(plugin, shown.stage, config.to_string(), shown.limits, shown.on_fault)
    }
}

/// Compiles the plugin of a step. It has no table yet.
pub(crate) fn compiled(
    plugins: &Plugins,
    step: &FileStep,
    config: &Value,
    component: &[u8],
) -> Result<LocalStep, CliError> {
    let compiled = local::compile(plugins, "the plugin", component)?;
    let compiled = compiled.map_err(|error| CliError::new(format!("{}: {error}", step.plugin.plugin)))?;
    Ok(LocalStep {
        attachment: attachment_of(&step.plugin, config, &compiled),
        is_internal: step.is_internal(),
        table: None,
    })
}

/// Returns the error for the step at a position, which does not start.
pub(crate) fn start_error(steps: &[LocalStep], at: usize, error: AttachmentError) -> CliError {
    let plugin = steps.get(at).map(|step| step.attachment.plugin.to_string()).unwrap_or_default();
    CliError::new(match error.cause {
        AttachmentFault::Secret(reason) => format!("{plugin}: on this machine, {reason}"),
        cause => format!("{plugin}: {cause}"),
    })
}

/// Returns the name in `name@version`.
pub(crate) fn name(plugin: &str) -> &str {
    plugin.split_once('@').map_or(plugin, |(name, _)| name)
}
