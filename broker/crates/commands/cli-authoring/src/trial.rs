//! Runs the plugins of a topic on this machine, for `millrace plugin replay` and `shadow`. Nothing changes on the broker.

use crate::caller::CallerOptions;
use crate::local;
use crate::records::JsonRecord;
use crate::typed::{Shape, Types};
use millrace_api::AttachmentInfo;
use millrace_api::bundle::ComponentFile;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::Kafka;
use millrace_cli_base::steps::FileStep;
use millrace_cli_topics::typed::Reader;
use millrace_config::builtin::Builtin;
use millrace_files::query;
use millrace_metadata::{Attachment, FaultPolicy, Grants, HostGrants, LookupTable, PluginReference, topic_of_file};
use millrace_plugin_host::{Attachment as Attached, KeyedStore, Plugin, RuntimeOptions, Stores};
use millrace_plugin_types::PluginTotals;
use millrace_plugins::{AttachmentFault, SandboxStep};
use serde::Deserialize as _;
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
    pub builtins: &'static [Builtin],
}

/// A plugin that runs on this machine.
pub(crate) struct LocalPlugin {
    pub step: FileStep,
    running: SandboxStep,
    on_fault: FaultPolicy,
    state_bytes: Option<u64>,
    states: BTreeMap<i32, KeyedStore>,
    pub table: Option<KeyedStore>,
    caller: CallerOptions,
    pub totals: PluginTotals,
}

impl Trial<'_> {
    /// Starts a plugin. It gets its secrets from the config `known`. The error has the kind `NotFound` if the broker lacks the component.
    pub async fn start(&mut self, step: &FileStep, known: Option<&Value>) -> Result<LocalPlugin, CliError> {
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
        let mut started = LocalPlugin::start(step, &config, component, self.caller, self.builtins, false)?;
        if let Some(table) = plugin.lookup_table() {
            started.table = Some(self.read_table(table).await?);
        }
        Ok(started)
    }

    /// Returns the schemas of a pipeline, unless nothing is typed. With `gets_results`, its records come from an
    /// earlier step.
    pub async fn types(&mut self, steps: &[FileStep], gets_results: bool) -> Result<Option<Types>, CliError> {
        let plugins: Vec<_> = steps.iter().map(|step| &step.plugin).collect();
        let shape = Shape::of(&plugins).map(|shape| Shape { gets_results, ..shape });
        Types::load((&mut self.kafka, self.http), (self.topic, self.source), shape).await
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

/// Returns true for a step of a query. Its config has no secrets, whatever the texts in the query look like.
pub(crate) fn is_query_step(plugin: &AttachmentInfo) -> bool {
    [query::PLUGIN, query::AGGREGATE].contains(&name(&plugin.plugin))
        && plugin.plugin.ends_with(millrace_config::builtin::BUILTIN_SUFFIX)
}

/// Returns the config of a plugin, with its secrets from the config `known`.
pub(crate) fn config_of(plugin: &AttachmentInfo, known: Option<&Value>) -> Result<Value, CliError> {
    let mut config = plugin.config.clone();
    if !is_query_step(plugin) && !millrace_secrets::fill_in(&mut config, known) {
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
        host_grants: shown.host_grants.filter(|_| !is_query_step(shown)),
        ..Attachment::new(plugin, shown.stage, config.to_string(), shown.limits, shown.on_fault)
    }
}

impl LocalPlugin {
    pub fn attached(&self) -> &Attached {
        self.running.plugin()
    }

    /// Starts a plugin, without a table. With `shows_exceptions`, its results carry those, and the caller must take them.
    pub fn start(
        step: &FileStep,
        config: &Value,
        component: &[u8],
        caller: &CallerOptions,
        builtins: &'static [Builtin],
        shows_exceptions: bool,
    ) -> Result<Self, CliError> {
        let plugin = &step.plugin;
        let failed = |reason: &dyn std::fmt::Display| CliError::new(format!("{}: {reason}", plugin.plugin));
        let plugins = local::in_memory(builtins, RuntimeOptions { shows_exceptions, ..RuntimeOptions::default() })?;
        let compiled = local::compile(&plugins, "the plugin", component)?.map_err(|error| failed(&error))?;
        let attachment = attachment_of(plugin, config, &compiled);
        let running =
            local::start(&plugins, topic_of_file(&step.topic), &attachment)?.map_err(|error| match error.cause {
                AttachmentFault::Secret(reason) => failed(&format!("on this machine, {reason}")),
                cause => failed(&cause),
            })?;
        let follow = plugin.follow.as_ref();
        Ok(Self {
            step: step.clone(),
            running,
            on_fault: plugin.on_fault,
            state_bytes: follow.and_then(|follow| follow.state_bytes),
            states: BTreeMap::new(),
            table: None,
            caller: caller.clone(),
            totals: PluginTotals { plugin: plugin.plugin.clone(), ..PluginTotals::default() },
        })
    }

    fn stores(&mut self, partition: i32) -> Stores {
        let state = self
            .state_bytes
            .map(|limit| self.states.entry(partition).or_insert_with(|| KeyedStore::new(limit)).clone());
        Stores { state, table: self.table.clone(), caller: self.caller.identity(), origins: None }
    }

    /// Returns what an aggregate emits in calls without records, as the time of a partition advances to `until`.
    pub fn wake(&mut self, partition: i32, until: i64) -> Vec<Result<JsonRecord, Value>> {
        let stores = self.stores(partition);
        if !stores.state.as_ref().is_some_and(|state| state.is_due(until)) {
            return Vec::new();
        }
        outside_task(|| local::wake(&self.running, &stores, until))
    }

    /// Returns the partitions in which it has a state.
    pub fn partitions(&self) -> Vec<i32> {
        self.states.keys().copied().collect()
    }

    /// Returns the results for records of one partition. The state is empty at first.
    pub fn run(&mut self, partition: i32, input: &[JsonRecord]) -> Result<Vec<Value>, CliError> {
        let stores = self.stores(partition);
        // An instance that fails is discarded, so there may be none to measure afterwards.
        let memory_before = self.attached().idle_memory();
        let (results, time) = outside_task(|| local::run(&self.running, &stores, input))?;
        let PluginTotals { records, dropped, rejected, faults, seconds, memory_bytes, .. } = &mut self.totals;
        for (total, name) in [(dropped, "dropped"), (rejected, "rejected"), (faults, "fault")] {
            *total += results.iter().filter(|result| result.get(name).is_some()).count() as u64;
        }
        *records += input.len() as u64;
        *seconds += time.as_secs_f64();
        *memory_bytes = self.running.plugin().idle_memory().max(memory_before).max(*memory_bytes);
        Ok(results)
    }

    /// Applies the fault policy to the result for a record. Returns the records that the next plugin gets, or else the result as an error.
    pub fn outputs(&self, input: &JsonRecord, result: &Value) -> Vec<Result<JsonRecord, Value>> {
        if self.on_fault == FaultPolicy::Pass && result.get("rejected").or(result.get("fault")).is_some() {
            return vec![Ok(input.clone())];
        }
        let all = result.get("emitted").and_then(Value::as_array).map_or(std::slice::from_ref(result), Vec::as_slice);
        all.iter().map(|one| JsonRecord::deserialize(one).map_err(|_| one.clone())).collect()
    }
}

/// Calls a plugin on another thread, because that of a task cannot wait for one with grants.
fn outside_task<T: Send>(call: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(call).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Returns the name in `name@version`.
pub(crate) fn name(plugin: &str) -> &str {
    plugin.split_once('@').map_or(plugin, |(name, _)| name)
}
