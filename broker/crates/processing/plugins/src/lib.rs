//! The plugins of this node: their components, and the pipelines of topics and views.
//!
//! ```text
//! Image ─topic.attachments─▶ TopicStage ─job─▶ guest thread: Pipeline ─▶ StageOutcome
//!                                                  │ started once, from components that are found by content hash
//! ```
//!
//! Invariants:
//! - A topic whose plugins cannot run accepts no batch, whatever the fault policy is. Its producers get a retriable error, and so do the
//!   consumers of a view.
//! - When the attachments of a topic change, it gets a new pipeline. A batch runs through exactly one pipeline.
//! - Plugins cannot change the producer id, epoch and last sequence of a batch, so a retry is recognised. They do not get
//!   control batches.
//! - An attachment is accepted only after it was compiled, started and configured once.
//! - A plugin that relies on a description does not run without one (`plugins/migration.rs`).
//! - No guest thread waits for another one. Work that other jobs depend on is a future.
//! - What happens to a record does not depend on its batch. A record is at fault only if the plugin fails in a call
//!   that has no other record, and the search for it never gives up (`plugins/run.rs`).
//! - A failure of the host is never treated as the fault of a record. Clients get a retriable error under every fault
//!   policy.
//! - A batch is appended only after its dead letters are committed (`plugins/stage.rs`). They pass only the policies
//!   of their topic, which lead no further, so they never wait for a batch that waits for them.
//! - The plugins of a topic's policies are the first of its pipeline (`metadata/policies.rs`, `plugins/stage/deferred.rs`).
//! - The consumers of a view never get a record that its plugins have not processed, unless the fault policy is `pass`.
//!   A topic cannot become a view, and a topic file cannot remove the last plugin of a view.
//!
//! This module does not know logs or requests. It reads the topics of tables as a client would (`plugins/table.rs`).
//!
//! After a failed call, the records are tried one by one and not in halves. A call costs less than a new instance, and
//! each failed half would take the whole time limit again.
//!
//! The pipeline also validates, decodes and encodes typed records (`plugins/typed/`). A shadow gets a copy of each
//! batch for which it has room (`plugins/shadow.rs`).

mod absent_fields;
mod breaker;
mod caller;
mod components;
mod connector_descriptions;
mod descriptions;
mod error;
mod grouping;
mod hooks;
mod job;
mod known_faults;
mod migration;
mod node_access;
mod owners;
mod pipeline;
mod rate_share;
mod refusals;
mod run;
pub mod sandbox;
mod shadow;
mod stage;
mod stage_problems;
mod table;
mod tally;
#[cfg(test)]
mod tests;
pub mod typed;

pub use components::{CODECS_VERSION, ComponentBackup, ComponentError, Components};
pub use connector_descriptions::{ConnectorDescription, describe_connector};
pub use descriptions::{traits_of, window_lifetime};
pub use error::{AttachmentError, AttachmentFault, AttachmentPart};
pub use grouping::{Division, group_of};
pub use hooks::{HookPlugins, resolve_hook, users_of_secrets};
pub use node_access::{NodeAccess, TopicAccess};
pub use pipeline::{Diagnosis, Processed};
pub use sandbox::{SANDBOX_MEMORY, TracedRecords};
pub use shadow::LONGEST_SHADOW;
pub use stage::{Halt, TopicStage};
pub use table::{Table, TableError, TableFiles};

pub use millrace_plugin_host::{
    ChangePage, ChangeView, Floor, Horizon, InMemory, KeyChange, KeyedStore, Kind, RecordOrigin, RecordOrigins,
    ResultOrdering, Route, RoutePartition, StoredValue, Stores, Values, WithheldRows, allocator, description,
    held_expiry, held_time, plain_expiry,
};

use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use millrace_cluster::ClusterHandle;
use millrace_config::builtin::{Builtin, first_party};
use millrace_config::kafka_keys::TopicSchemas;
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::{
    Attachment, Command, ContentHash, FaultPolicy, Grants, HostGrants, Image, Plugin as Registration, Stage, Topic,
    is_merged, produce_stage,
};
use millrace_metrics::{Metrics, PluginUsage};
use millrace_model::{Clock, IntoOrdered as _, TopicId, lock};
use millrace_partition::{BatchStage, StageProvider};
use millrace_plugin_host::connector::{ConnectorInstance, ConnectorOptions, Failure};
use millrace_plugin_host::inline::InlineBudget;
use millrace_plugin_host::{Attachment as Attached, GuestThreads, Interfaces, Lane, Plugin, Runtime};
use millrace_plugin_types::{AttachmentOptions, Limits, RefusalInfo};
use millrace_problems::Problems;
use millrace_schema::Catalogs;
use millrace_shares::{Pool, Tenant};
use millrace_storage::io::Disk;
use refusals::RecentRefusals;
use stage::deferred::{DeferredStage, DeferredStages, is_deferred};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::watch;

/// What precedes the name of a connector where its transforms need that of a topic.
pub const CONNECTOR_SUBJECT: &str = "connector/";

/// Returns the name under which the log lines of a connector are stored, and its transforms are counted. No topic can
/// have this name.
pub fn connector_subject(name: &str) -> String {
    format!("{CONNECTOR_SUBJECT}{name}")
}

/// The time between two searches for unused components.
const CHECK_UNUSED: Duration = Duration::from_secs(60);
/// The time after which a component that no node could send is looked for again.
const FETCH_AGAIN: Duration = Duration::from_secs(5);

/// The options of [`Plugins::open`].
#[derive(Clone, Debug)]
pub struct Options {
    /// The directory of the components, which are stored as `<content hash>.wasm`.
    pub dir: PathBuf,
    /// Maximum number of bytes to which the records of a batch may be decompressed for plugins.
    pub decompressed_limit: usize,
    /// The cluster from which missing components are fetched, if it has other nodes.
    pub cluster: Option<ClusterHandle>,
    /// What plugins may be granted on this node.
    pub policy: Arc<ConnectorPolicy>,
    /// Whether plugins may be granted the clock and random numbers on this node.
    pub host_grants: HostGrants,
    /// The problems of this node.
    pub problems: Problems,
    /// The plugins that the binary contains.
    pub builtins: &'static [Builtin],
    /// The other parts of the node. `None` in a command that runs plugins by itself.
    pub node: Option<NodeAccess>,
}

/// The plugins of this node. Clones share them.
#[derive(Clone, Debug)]
pub struct Plugins(Arc<PluginsInner>);

#[derive(derive_more::Debug)]
#[debug("Plugins({components:?})")]
struct PluginsInner {
    components: Arc<Components>,
    runtime: Runtime,
    threads: Arc<dyn GuestThreads>,
    clock: Arc<dyn Clock>,
    metrics: Metrics,
    options: Options,
    /// The pipelines in use.
    stages: Mutex<BTreeMap<TopicId, Weak<TopicStage>>>,
    deferred: DeferredStages,
    refusals: RecentRefusals,
    descriptions: descriptions::RecentDescriptions,
    tables: table::TableSource,
    /// A permit for each shadow that may run.
    shadows: Pool,
    inline_budget: InlineBudget,
}

impl Plugins {
    /// Opens the plugins in a directory, which is created if it is missing.
    ///
    /// # Errors
    /// Fails if the directory cannot be created.
    pub fn open(
        options: Options,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        runtime: Runtime,
        threads: Arc<dyn GuestThreads>,
        metrics: Metrics,
    ) -> std::io::Result<Self> {
        let components = Components::open(&options, disk, runtime.clone(), Arc::clone(&threads), Arc::clone(&clock))?;
        let used = runtime.clone();
        metrics.plugin_memory(runtime.memory_limit(), move || used.memory());
        Ok(Self(Arc::new(PluginsInner {
            components,
            runtime,
            threads,
            clock,
            metrics,
            options,
            stages: Mutex::default(),
            deferred: DeferredStages::default(),
            refusals: RecentRefusals::default(),
            descriptions: Default::default(),
            tables: table::TableSource::default(),
            shadows: Pool::new("shadows", shadow::AT_ONCE),
            inline_budget: InlineBudget::default(),
        })))
    }

    /// Returns the registries of typed topics, if the plugins run on a node.
    pub fn catalogs(&self) -> Option<&Arc<dyn Catalogs>> {
        self.0.catalogs()
    }

    /// Returns the commands that put the first-party plugins of this binary into the cluster's registry.
    ///
    /// Their components become files only when they are used. So the plugin store may name one that was only in another build of the broker.
    /// Such an entry is replaced, unless a topic uses it.
    ///
    /// Those that use the host's codecs or a source's state are left out before [`CODECS_VERSION`], so that files keep
    /// getting a version that every node can run.
    pub fn register_builtins(&self, image: &Image) -> Vec<Command> {
        let needs_new_imports = |builtin: &Builtin| {
            let interfaces = Interfaces::of(builtin.component);
            interfaces.uses_codecs() || interfaces.uses_source_state()
        };
        let mut commands = Vec::new();
        for builtin in self.builtins() {
            let entry = builtin.entry(image);
            match image.plugin(&entry.name, &entry.version) {
                Some(known) if self.0.components.has(known.hash) || attached(image).any(|hash| hash == known.hash) => {
                    continue;
                }
                Some(_) => {
                    commands.push(Command::RemovePlugin { name: entry.name.clone(), version: entry.version.clone() })
                }
                None if image.version() < CODECS_VERSION && needs_new_imports(builtin) => continue,
                None => {}
            }
            commands.push(Command::RegisterPlugin(entry));
        }
        commands
    }

    /// Returns the plugins that the binary contains.
    pub fn builtins(&self) -> &'static [Builtin] {
        self.0.options.builtins
    }

    /// Returns the components of this node.
    pub fn components(&self) -> &Arc<Components> {
        &self.0.components
    }

    /// Returns true if a backup must have a component of the plugin store. That includes a first-party plugin that is in use,
    /// because another build may restore the backup. An unused one of another build may be on no node.
    pub fn needs_backup(&self, image: &Image, hash: ContentHash) -> bool {
        let builtins = self.builtins();
        let is_built_in = builtins.iter().any(|builtin| builtin.hash == hash);
        image.plugins().any(|plugin| plugin.hash == hash && first_party(builtins, plugin).is_none())
            || attached(image).any(|attached| attached == hash)
            || !is_built_in && self.0.components.has(hash)
    }

    /// Fetches the components of the plugin store that this node does not have, now and after each change. Runs forever.
    pub fn fetch_missing(self, mut images: watch::Receiver<Arc<Image>>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut complete = Vec::new();
            loop {
                let registry = components_to_fetch(&images.borrow_and_update(), self.builtins());
                let mut is_complete = true;
                if registry != complete {
                    for hash in registry.iter().filter(|hash| !self.0.components.has(**hash)) {
                        if let Err(error) = self.0.components.plugin(*hash).await {
                            tracing::warn!(component = %hash, %error, "the component of a plugin is not on this node yet");
                            is_complete = false;
                        }
                    }
                }
                let changed = if is_complete {
                    complete = registry;
                    images.changed().await
                } else {
                    tokio::time::timeout(FETCH_AGAIN, images.changed()).await.unwrap_or(Ok(()))
                };
                if changed.is_err() {
                    return;
                }
            }
        })
    }

    /// Checks an attachment to a topic: compiles, starts and configures the plugin once. Dropping the future cancels this.
    pub fn check(&self, topic: &str, attachment: &Attachment) -> BoxFuture<'static, Result<(), AttachmentError>> {
        let inner = Arc::clone(&self.0);
        let topic = Arc::from(topic);
        let attachment = attachment.clone();
        async move {
            check_support(&attachment)?;
            inner.attach(topic, &attachment).await?;
            Ok(())
        }
        .boxed()
    }

    /// Starts a plugin like [`Self::check`], and returns whether it uses the caller.
    pub fn uses_caller(
        &self,
        topic: &str,
        attachment: &Attachment,
    ) -> BoxFuture<'static, Result<bool, AttachmentError>> {
        let inner = Arc::clone(&self.0);
        let topic = Arc::from(topic);
        let attachment = attachment.clone();
        async move { Ok(inner.start(topic, &attachment).await?.uses_caller()) }.boxed()
    }

    /// Starts a plugin like [`Self::check`], and returns what it does to fields, if that is known.
    pub fn effects(
        &self,
        topic: &str,
        attachment: &Attachment,
    ) -> BoxFuture<'static, Result<Option<typed::Effects>, AttachmentError>> {
        let inner = Arc::clone(&self.0);
        let topic = Arc::from(topic);
        let attachment = attachment.clone();
        async move { Ok(typed::Effects::of(&inner.attach(topic, &attachment).await?)) }.boxed()
    }

    /// Waits until the plugins that are attached to a topic run on this node. Returns immediately if the topic has none.
    ///
    /// # Errors
    /// Fails if the plugins do not start. The topic then accepts no batch.
    pub fn ready(&self, topic: TopicId) -> BoxFuture<'static, Result<(), AttachmentError>> {
        let stages = lock(&self.0.stages);
        match stages.get(&topic).and_then(Weak::upgrade) {
            Some(stage) => stage.started().map(|started| started.map(drop)).boxed(),
            None => ready(Ok(())).boxed(),
        }
    }

    /// Returns the pipeline of a single attachment at the follow stage, and begins to start its plugin.
    pub fn follow_stage(&self, topic: &Topic, attachment: &Attachment) -> Arc<TopicStage> {
        let earlier = topic.followers().map(|(other, _)| other).take_while(|other| *other != attachment);
        let earlier: Vec<_> = earlier.filter(|other| other.query_mark().is_none()).cloned().collect();
        // What a step of a query reports can show all its sources, so it belongs to the topic of the query.
        self.lone_stage(attachment.query_mark().map_or(&topic.name, |mark| &mark.topic), attachment, &earlier)
    }

    /// Like [`Self::follow_stage`], for a topic or a connector with this name. `earlier` are its attachments before this one.
    pub fn lone_stage(&self, name: &str, attachment: &Attachment, earlier: &[Attachment]) -> Arc<TopicStage> {
        TopicStage::new(Arc::clone(&self.0), name, attachment.stage, [attachment.clone()].into(), earlier).prepared()
    }

    /// Starts an instance of a connector.
    ///
    /// # Errors
    /// Fails if the component cannot be loaded, is no connector, or does not start.
    pub fn connect(
        &self,
        hash: ContentHash,
        options: ConnectorOptions,
    ) -> BoxFuture<'_, Result<ConnectorInstance, Failure>> {
        Box::pin(async move {
            let plugin = self.0.components.plugin(hash).await?;
            self.0.runtime.connect(&plugin, options).await
        })
    }

    /// Returns what plugins may be granted on this node.
    pub fn policy(&self) -> &Arc<ConnectorPolicy> {
        &self.0.options.policy
    }

    /// Returns the runtime of the plugins.
    pub fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    /// Removes unused components, repeats failed starts and ends the idle pipelines of policies, from time to time. Runs forever.
    pub fn remove_unused(self, images: watch::Receiver<Arc<Image>>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(CHECK_UNUSED).await;
                let components = Arc::clone(&self.0.components);
                let image = Arc::clone(&images.borrow());
                let stages = Vec::from_iter(lock(&self.0.stages).values().filter_map(Weak::upgrade));
                stages.iter().for_each(|stage| stage.repeat_failed_start());
                self.0.end_idle_pipelines(&stages);
                drop(stages);
                let remove = move |_: &_| {
                    let used = used_components(&image);
                    components.remove_unused(|hash| used.contains(&hash));
                    components.unload_files(|hash| attached(&image).any(|attached| attached == hash));
                };
                job::run(&*self.0.threads, &Lane::control(), remove).await;
            }
        })
    }

    /// Returns what each attachment has done on this node.
    pub fn usage(&self) -> Vec<PluginUsage> {
        self.0.metrics.plugin_usage()
    }

    /// Returns the last records of a topic that its plugins refused or failed on, oldest first.
    pub fn refusals(&self, topic: &str) -> Vec<RefusalInfo> {
        self.0.refusals.of(topic)
    }

    /// Returns the last refusal with which one of these attachments at the follow stage has halted in a partition, and the
    /// name of that attachment.
    pub fn last_halt<'a>(&self, topic: &str, partition: i32, steps: &[&'a str]) -> Option<(&'a str, RefusalInfo)> {
        self.0.refusals.last_halt(topic, partition, steps)
    }
}

/// Returns the components of the plugin store and of all attachments.
fn used_components(image: &Image) -> BTreeSet<ContentHash> {
    image.plugins().map(|plugin| plugin.hash).chain(attached(image)).into_set()
}

/// Returns the components of all attachments, policies, connectors and hooks.
fn attached(image: &Image) -> impl Iterator<Item = ContentHash> {
    let of_topics = image.topics().flat_map(|topic| topic.plugins().map(|attachment| &attachment.plugin));
    let of_connectors = image.connectors().flat_map(|connector| connector.spec.plugins());
    let of_policies =
        image.policies().flat_map(|policy| policy.attachments.iter().map(|attachment| &attachment.plugin));
    let of_hooks = image.hooks().map(|hook| &hook.plugin);
    of_topics.chain(of_policies).chain(of_connectors).chain(of_hooks).map(|plugin| plugin.hash)
}

/// Returns the components of the plugin store that every node must have as files. Unused first-party plugins of other builds may be on no node.
fn components_to_fetch(image: &Image, builtins: &[Builtin]) -> Vec<ContentHash> {
    let is_needed = |plugin: &Registration| match first_party(builtins, plugin) {
        Some(builtin) => builtin.hash != plugin.hash && attached(image).any(|attached| attached == plugin.hash),
        None => true,
    };
    image.plugins().filter(|plugin| is_needed(plugin)).map(|plugin| plugin.hash).collect()
}

/// Refuses attachments with options that are not implemented.
fn check_support(attachment: &Attachment) -> Result<(), AttachmentError> {
    let unsupported =
        |reason: String| Err(AttachmentError::new(&attachment.plugin, AttachmentFault::Unsupported(reason)));
    if attachment.grants != Grants::default() && attachment.stage != Stage::Follow {
        return unsupported("only a plugin at the follow stage can have grants".to_owned());
    }
    match (attachment.stage, attachment.on_fault) {
        (_, FaultPolicy::Drop | FaultPolicy::Pass)
        | (Stage::Produce | Stage::Fetch, FaultPolicy::Reject)
        | (Stage::Fetch, FaultPolicy::Halt)
        | (Stage::Follow, FaultPolicy::Halt | FaultPolicy::DeadLetter) => Ok(()),
        (Stage::Produce, FaultPolicy::DeadLetter) if attachment.dead_letter_topic.is_some() => Ok(()),
        (stage, policy) => unsupported(format!("the {stage} stage has no fault policy {policy}")),
    }
}

/// Refuses attachments that a plugin of this kind cannot have.
fn check_kind(plugin: &Plugin, attachment: &Attachment) -> Result<(), &'static str> {
    // The runtime refuses a connector.
    let (Some(kind), follow) = (plugin.kind(), attachment.follow.as_ref()) else { return Ok(()) };
    let has_state = follow.is_some_and(|follow| follow.state_bytes.is_some());
    let table = attachment.lookup_table();
    let has_table = table.is_some();
    let has_history = table.is_some_and(|table| table.history_ms.is_some());
    let is_table_optional = || {
        let config: serde_json::Value = serde_json::from_str(&attachment.config).unwrap_or_default();
        config.get("optional-table").is_some_and(|flag| flag == true)
    };
    match (kind, attachment.stage) {
        (Kind::Aggregate, _) if !has_state => {
            Err("this plugin is an aggregate, which needs stage = \"follow\" and a limit such as state = \"64MiB\"")
        }
        (Kind::Aggregate, _) if attachment.on_fault == FaultPolicy::Pass => {
            Err("an aggregate has no fault policy pass, because its output has other records than its topic")
        }
        _ if has_state && kind != Kind::Aggregate => Err("only an aggregate has state"),
        (Kind::Aggregate, _) if follow.is_some_and(|follow| follow.retracts) => {
            Err("an aggregate cannot retract, because its results are no rows of its topic")
        }
        _ if plugin.uses_table_history() && !has_history => {
            Err("this plugin looks up keys as of a time, which needs table = { topic = \"TOPIC\", history = \"7d\" }")
        }
        _ if plugin.uses_table() && !has_table && !is_table_optional() => {
            Err("this plugin looks up keys, which needs table = { topic = \"TOPIC\" }")
        }
        _ if has_table && !plugin.uses_table() => Err("this plugin does not look up keys in a table"),
        _ if has_history && !plugin.uses_table_history() => Err(
            "this plugin looks up only the latest rows; remove `table.history`, or use a plugin that looks up earlier ones",
        ),
        (Kind::Router, Stage::Follow) if attachment.on_fault == FaultPolicy::Pass => {
            Err("a router has no fault policy pass, because only the router knows the output of a record")
        }
        (Kind::Router, Stage::Follow)
            if attachment.passes_on() || attachment.outputs.iter().any(|it| is_merged(it)) =>
        {
            Err("a router chooses among topics, so it needs outputs, and is the last step of its chain")
        }
        (Kind::Router, Stage::Follow) => Ok(()),
        (Kind::Router, _) => Err("this plugin is a router, which needs stage = \"follow\" and outputs"),
        _ => Ok(()),
    }
}

/// Refuses several outputs for a plugin that would write only to the first.
fn check_outputs(plugin: &Plugin, attachment: &Attachment) -> Result<(), AttachmentFault> {
    if attachment.routed().is_some() && plugin.kind() == Some(Kind::Router) {
        return Err(AttachmentFault::Outputs("a router chooses among its `outputs`, so it has no `routed-outputs`"));
    }
    let reason = match plugin.kind().filter(|_| attachment.outputs_in_file().len() > 1) {
        Some(Kind::Aggregate) if !plugin.chooses_outputs() => {
            "this aggregate does not choose the outputs of its results, so it can have only one"
        }
        Some(Kind::Filter | Kind::Transform | Kind::Function) => {
            "only a router can have several outputs, or an aggregate that chooses among them"
        }
        _ => return Ok(()),
    };
    Err(AttachmentFault::Outputs(reason))
}

/// Returns the grants that an attachment has on a node that allows these.
fn narrowed(wanted: Option<HostGrants>, allowed: HostGrants) -> Result<HostGrants, AttachmentFault> {
    let key = match wanted {
        Some(wanted) if wanted.clock && !allowed.clock => "clock",
        Some(wanted) if wanted.random && !allowed.random => "random",
        _ => return Ok(wanted.unwrap_or(allowed)),
    };
    Err(AttachmentFault::Unsupported(format!(
        "this node does not allow the grant (`{key}` in [plugins] of its config)"
    )))
}

impl PluginsInner {
    fn catalogs(&self) -> Option<&Arc<dyn Catalogs>> {
        self.options.node.as_ref().map(|node| &node.catalogs)
    }

    fn image(&self) -> Option<Arc<Image>> {
        self.options.node.as_ref().map(|node| node.cluster.image())
    }

    /// Returns `None` while the node starts or stops.
    fn topics(&self) -> Option<Arc<TopicAccess>> {
        self.options.node.as_ref()?.topics.upgrade()
    }

    /// Like [`Self::start`], and refuses a plugin that uses the caller where it cannot rely on one.
    async fn attach(&self, topic: Arc<str>, attachment: &Attachment) -> Result<Attached, AttachmentError> {
        let attached = self.start(topic, attachment).await?;
        if attached.uses_caller() {
            caller::check(attachment).map_err(|cause| AttachmentError::new(&attachment.plugin, cause))?;
        }
        Ok(attached)
    }

    /// Compiles a plugin, then starts and configures an instance of it.
    async fn start(&self, topic: Arc<str>, attachment: &Attachment) -> Result<Attached, AttachmentError> {
        let replaced = self.replaced_aggregate(attachment);
        let attachment = replaced.as_ref().unwrap_or(attachment);
        let attached = self.start_component(Arc::clone(&topic), attachment).await?;
        if attached.lacks_description() {
            return Ok(attached.with_description(self.migrated_description(topic, attachment).await?));
        }
        Ok(attached)
    }

    /// Like [`Self::start`], but the result may [lack its description](Attached::lacks_description).
    async fn start_component(&self, topic: Arc<str>, attachment: &Attachment) -> Result<Attached, AttachmentError> {
        let failed = |cause| AttachmentError::new(&attachment.plugin, cause);
        let plugin = self.components.plugin(attachment.plugin.hash).await.map_err(|error| failed(error.into()))?;
        check_kind(&plugin, attachment).map_err(|reason| failed(AttachmentFault::Unsupported(reason.to_owned())))?;
        check_outputs(&plugin, attachment).map_err(failed)?;
        // Only the sandbox grants `state`, and it takes the network away on purpose.
        if plugin.calls_services() && attachment.grants.network.is_empty() && !attachment.grants.state {
            return Err(failed(millrace_plugin_host::AttachError::Services.into()));
        }
        let HostGrants { clock, random } =
            narrowed(attachment.host_grants, self.options.host_grants).map_err(failed)?;
        let mut inputs = Vec::new();
        let mut broadcast = Vec::new();
        if let Some(follow) = attachment.follow.as_ref().filter(|follow| !follow.inputs.is_empty()) {
            inputs.extend(follow.input_names(&topic).map(str::to_owned));
            broadcast.extend(follow.inputs.iter().filter(|input| input.broadcast).map(|input| input.topic.clone()));
        }
        let mut options = AttachmentOptions {
            name: attachment.plugin.to_string().into(),
            topic,
            stage: attachment.stage.name(),
            outputs: attachment.outputs.clone(),
            inputs,
            broadcast,
            config: attachment.config.clone(),
            secrets: millrace_secrets::written_in(&attachment.config),
            limits: Limits {
                memory: attachment.limits.memory_bytes,
                time: Duration::from_millis(attachment.limits.time_ms.into()),
            },
            clock,
            random,
        };
        let cluster = self.options.node.as_ref().map(|node| &node.cluster);
        let rate_share = rate_share::of_topic(cluster, Arc::clone(&options.topic));
        let runtime = self.runtime.clone();
        let grants = attachment.grants.clone();
        let policy = self.policy_for(&hooks::references_of(attachment)).await;
        // Without `host_grants`, a config is taken as it is. That of a connector's transform is already resolved.
        let may_refer = attachment.host_grants.is_some();
        let start = move |cancel: &_| -> Result<_, AttachmentFault> {
            if may_refer {
                policy.read_secrets(&mut options).map_err(|error| AttachmentFault::Secret(error.to_string()))?;
            }
            if grants == Grants::default() {
                return Ok(runtime.attach(&plugin, options, cancel)?);
            }
            let granted = policy.grant(&grants, &mut options.secrets);
            let grants = granted.map_err(|error| AttachmentFault::Unsupported(error.to_string()))?;
            Ok(runtime.attach_granted(&plugin, options, grants, rate_share, cancel)?)
        };
        let has_timeout = attachment.follow.as_ref().is_some_and(|follow| follow.time.idle_timeout(false).is_some());
        match job::run(&*self.threads, &Lane::control(), start).await {
            Some(Ok(attached)) if has_timeout && !attached.can_wake() => {
                let reason =
                    "idle-timeout has no effect, because this plugin has no windows that close without a record";
                Err(failed(AttachmentFault::Unsupported(reason.to_owned())))
            }
            Some(attached) => attached.map_err(failed),
            None => Err(failed(ComponentError::Interrupted.into())),
        }
    }
}

impl Plugins {
    /// Returns the pipeline of a topic, if it has one with these attachments.
    fn present_stage(&self, topic: TopicId, attachments: &[Attachment]) -> Option<Arc<TopicStage>> {
        let stage = lock(&self.0.stages).get(&topic).and_then(Weak::upgrade);
        stage.filter(|stage| *stage.attachments == *attachments)
    }

    /// Returns the pipeline of a topic with these attachments. A new one is not started yet.
    fn shared_stage(
        &self,
        topic: TopicId,
        name: &str,
        stage: Stage,
        attachments: Arc<[Attachment]>,
    ) -> Arc<TopicStage> {
        if let Some(present) = self.present_stage(topic, &attachments) {
            return present;
        }
        // Plugins without an owner belong to the node, whoever needs them first.
        let _entered = Tenant::NODE.enter();
        let stage = TopicStage::new(Arc::clone(&self.0), name, stage, attachments, &[]);
        let mut stages = lock(&self.0.stages);
        // A look at all entries for each new one would make a change of many topics quadratic.
        if stages.insert(topic, Arc::downgrade(&stage)).is_none() && stages.len().is_power_of_two() {
            stages.retain(|_, stage| stage.strong_count() > 0);
        }
        stage
    }
}

impl StageProvider for Plugins {
    fn batch_stage(&self, topic: &Topic) -> Option<Arc<dyn BatchStage>> {
        let schemas = TopicSchemas::of(&topic.name, &topic.config);
        let (stage, attachments, has_work_for_host) = if topic.view_of.is_some() {
            let own = topic.attachments.iter().filter(|attachment| attachment.stage == Stage::Fetch);
            (Stage::Fetch, own.cloned().collect(), schemas.has_json())
        } else {
            (Stage::Produce, produce_stage(&topic.policies, &topic.attachments), schemas.is_validated())
        };
        let is_needed = has_work_for_host || !attachments.is_empty();
        let present = self.present_stage(topic.id, &attachments).filter(|_| is_needed);
        if present.is_none() {
            lock(&self.0.stages).remove(&topic.id);
        }
        if is_deferred(topic) {
            return Some(Arc::new(DeferredStage::new(self.clone(), topic, attachments, present)));
        }
        let create = || self.shared_stage(topic.id, &topic.name, stage, attachments.into()).prepared();
        is_needed.then(|| present.unwrap_or_else(create) as _)
    }
}
