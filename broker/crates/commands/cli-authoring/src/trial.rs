//! Runs the plugins of a topic on this machine, for `millrace plugin replay` and `shadow`. Nothing changes on the broker.

use crate::caller::CallerOptions;
use crate::local;
use crate::local::load_with;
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
use millrace_connector_config::ConnectorPolicy;
use millrace_files::query;
use millrace_metadata::{FaultPolicy, HostGrants, LookupTable, topic_of_file};
use millrace_plugin_host::{Attachment, CancelToken, KeyedStore, RuntimeOptions, Stores};
use millrace_plugin_types::{AttachmentOptions, Grants, Limits, PluginTotals};
use serde::Deserialize as _;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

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
    pub builtins: &'a [Builtin],
}

/// A plugin that runs on this machine.
pub(crate) struct LocalPlugin {
    pub step: FileStep,
    pub attached: Attachment,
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
        let plugins = Vec::from_iter(steps.iter().map(|step| &step.plugin));
        let shape = Shape::of(&plugins).map(|shape| Shape { gets_results, ..shape });
        Types::load((&mut self.kafka, self.http), (self.topic, self.source), shape).await
    }

    async fn read_table(&mut self, lookup: &LookupTable) -> Result<KeyedStore, CliError> {
        let topic = lookup.topic.as_str();
        let (table, mut reader) = (KeyedStore::table(lookup.history_ms), Reader::new(self.http, topic, false));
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

impl LocalPlugin {
    /// Starts a plugin, without a table. With `shows_exceptions`, its results carry those, and the caller must take them.
    pub fn start(
        step: &FileStep,
        config: &Value,
        component: &[u8],
        caller: &CallerOptions,
        builtins: &[Builtin],
        shows_exceptions: bool,
    ) -> Result<Self, CliError> {
        let (plugin, topic) = (&step.plugin, topic_of_file(&step.topic));
        let failed = |reason: &dyn std::fmt::Display| CliError::new(format!("{}: {reason}", plugin.plugin));
        let (runtime, loaded) =
            load_with(component, builtins, RuntimeOptions { shows_exceptions, ..RuntimeOptions::default() })?;
        let HostGrants { clock, random } = plugin.host_grants.unwrap_or(HostGrants::ALL);
        let (mut inputs, mut broadcast) = (Vec::new(), Vec::new());
        if let Some(follow) = plugin.follow.as_ref().filter(|follow| !follow.inputs.is_empty()) {
            inputs.extend(follow.input_names(topic).map(str::to_owned));
            broadcast.extend(follow.inputs.iter().filter(|input| input.broadcast).map(|input| input.topic.clone()));
        }
        let mut options = AttachmentOptions {
            name: plugin.plugin.as_str().into(),
            topic: topic.into(),
            stage: plugin.stage.name(),
            outputs: plugin.outputs.clone(),
            inputs,
            broadcast,
            config: config.to_string(),
            secrets: Vec::new(),
            limits: Limits {
                memory: plugin.limits.memory_bytes,
                time: Duration::from_millis(plugin.limits.time_ms.into()),
            },
            clock,
            random,
        };
        if plugin.host_grants.is_some() && !is_query_step(plugin) {
            let read = ConnectorPolicy::default().read_secrets(&mut options);
            read.map_err(|reason| failed(&format!("on this machine, {reason}")))?;
        }
        let (loaded, cancel) = (loaded.map_err(|error| failed(&error))?, CancelToken::default());
        // The grant `network` needs the follow stage, and includes the other two. Here all requests are denied.
        let may_have_network = plugin.follow.is_some() && clock && random;
        let imports_http = loaded.imports().iter().any(|name| name.starts_with("wasi:http/"));
        let attached = match loaded.calls_services() || imports_http && may_have_network {
            true => outside_task(|| runtime.attach_granted(&loaded, options, Grants::default(), &cancel)),
            false => runtime.attach(&loaded, options, &cancel),
        };
        let follow = plugin.follow.as_ref();
        Ok(Self {
            step: step.clone(),
            attached: attached.map_err(|error| failed(&error))?,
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
        outside_task(|| local::wake(&self.attached, &stores, until))
    }

    /// Returns the partitions in which it has a state.
    pub fn partitions(&self) -> Vec<i32> {
        self.states.keys().copied().collect()
    }

    /// Returns the results for records of one partition. The state is empty at first.
    pub fn run(&mut self, partition: i32, input: &[JsonRecord]) -> Result<Vec<Value>, CliError> {
        let stores = self.stores(partition);
        // An instance that fails is discarded, so there may be none to measure afterwards.
        let memory_before = self.attached.idle_memory();
        let (results, time) = outside_task(|| local::run(&self.attached, &stores, input))?;
        let PluginTotals { records, dropped, rejected, faults, seconds, memory_bytes, .. } = &mut self.totals;
        for (total, name) in [(dropped, "dropped"), (rejected, "rejected"), (faults, "fault")] {
            *total += results.iter().filter(|result| result.get(name).is_some()).count() as u64;
        }
        *records += input.len() as u64;
        *seconds += time.as_secs_f64();
        *memory_bytes = self.attached.idle_memory().max(memory_before).max(*memory_bytes);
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
