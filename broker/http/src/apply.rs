//! Plans and applies topic files, and adds plugins to the registry.
//!
//! A request takes effect completely or not at all. The topic files are parsed, every plugin is started once, and all
//! commands are applied to a copy of the metadata. Only then are they proposed as one command. Changes wait for each
//! other.

mod connectors;
mod grants;
mod operate;

use super::answer::RefusalsAnswer;
use super::error::ControlError;
use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use millrace_builtins::builtins;
use millrace_cluster::{NodeVersion, PluginError, ProposeError};
use millrace_config::bundle::{ApplyRequest, Bundle};
use millrace_config::follow::StateLimits;
use millrace_config::plan::{self, Defaults, Desired, Plan};
use millrace_config::topic::{PluginUse, SourceFile, check_plugin_name, check_plugin_version, named_topic, parse_all};
use millrace_config::{Place, Problem, Problems, serde_text};
use millrace_metadata::{
    ApplyError, Attachment, Command, ConnectorChange, ContentHash, Follow, HostGrants, Image, Plugin, StartAt, Topic,
};
use millrace_model::{NodeId, Random, TopicId};
use millrace_plugins::{AttachmentError, AttachmentPart, ComponentError, ShadowReport};
use millrace_processor::Connectors;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, PoisonError};
use std::time::Duration;
use tokio::sync::Mutex;

/// How often the brokers are asked to confirm a change, at most.
const CONFIRMATIONS: usize = 4;
/// How often files are planned while other nodes change the same topics, at most.
const ATTEMPTS: usize = 5;

/// Access to the cluster metadata.
pub trait ClusterMetadata: Send + Sync + fmt::Debug {
    /// Returns the current metadata.
    fn image(&self) -> Arc<Image>;

    /// Returns the voters in controller elections.
    fn voters(&self) -> Vec<NodeId>;

    /// Returns the controller, unless it is silent.
    fn controller(&self) -> Option<NodeId>;

    /// Returns the replication factors to which a rebalance raises those of internal topics.
    fn internal_factors(&self) -> Option<millrace_metadata::InternalFactors> {
        None
    }

    /// Asks all nodes for their versions.
    fn versions(&self) -> BoxFuture<'_, BTreeMap<NodeId, Option<NodeVersion>>>;

    /// Proposes a command. Returns when this node has applied the command and updated its partitions.
    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), ProposeError>>;
}

/// Access to the plugins of this node.
pub trait PluginStore: Send + Sync + fmt::Debug {
    /// Compiles and stores a component. Its name in the registry is assigned by [`Command::RegisterPlugin`].
    fn store(&self, hash: ContentHash, component: Bytes) -> BoxFuture<'_, Result<(), ComponentError>>;

    /// Returns true if the component is stored.
    fn has(&self, hash: ContentHash) -> bool;

    /// Returns the bytes of a stored component.
    fn component(&self, hash: ContentHash) -> BoxFuture<'_, Result<Bytes, ComponentError>>;

    /// Returns when all running brokers have stored and compiled a component, so that the metadata can name it. Fails if
    /// one cannot.
    fn share(&self, hash: ContentHash) -> BoxFuture<'_, Result<(), PluginError>>;

    /// Returns the grants that a component gets if its topic file does not name them. It gets none if it cannot be compiled.
    fn needed_grants(&self, hash: ContentHash) -> BoxFuture<'_, HostGrants>;

    /// Compiles, starts and configures a plugin once, for this topic.
    fn check(&self, topic: &str, attachment: &Attachment) -> BoxFuture<'_, Result<(), AttachmentError>>;

    /// Does the same on all other running brokers.
    fn check_elsewhere(&self, topic: &str, attachment: &Attachment) -> BoxFuture<'_, Result<(), PluginError>>;

    /// Waits until the configs and plugins of these topics are in force on every running broker with replicas of them.
    /// Returns the topics for which they are not, with the reasons. Without topics, waits until all of them know this node's metadata.
    fn in_force(&self, topics: Vec<TopicId>) -> BoxFuture<'_, Vec<(TopicId, PluginError)>>;

    /// Returns the last records that the plugins of a topic refused, or on which they failed, on all brokers with
    /// replicas of the topic.
    fn refusals<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, RefusalsAnswer>;

    /// Compares plugins at the stage produce with those in force, over the batches that all brokers get within a time.
    fn shadow<'a>(
        &'a self,
        topic: &'a Topic,
        attachments: &'a [Attachment],
        time: Duration,
    ) -> BoxFuture<'a, Result<ShadowReport, PluginError>>;
}

/// The result of applying a node's topic files at its start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtStart {
    /// The files were applied.
    Applied(Plan),
    /// The files were only compared with the metadata. `millrace apply` applies them.
    Compared(Plan),
    /// The files are invalid. The topics do not change.
    Refused(Problems),
}

impl AtStart {
    /// Logs the result.
    pub fn log(&self, dir: &std::path::Path) {
        let dir = dir.display();
        if let Self::Applied(plan) | Self::Compared(plan) = self {
            for topic in &plan.unnamed {
                tracing::warn!(%dir, topic, "this topic has plugins, but no topic file; it keeps them");
            }
        }
        match self {
            Self::Applied(plan) => {
                tracing::info!(%dir, differences = plan.differences.len(), "files applied");
            }
            Self::Compared(plan) if plan.is_empty() => tracing::info!(%dir, "the files have not changed"),
            Self::Compared(plan) => {
                for one in &plan.differences {
                    let value = |value: &'_ Option<serde_json::Value>| value.as_ref().map(ToString::to_string);
                    let (before, after) = (value(&one.before), value(&one.after));
                    tracing::warn!(
                        topic = one.topic,
                        what = one.what,
                        action = one.action.name(),
                        before,
                        after,
                        "file differs from the broker"
                    );
                }
                tracing::warn!(%dir, "the topics keep their configs and plugins; run millrace apply to change them");
            }
            Self::Refused(problems) => {
                for problem in problems.iter() {
                    tracing::error!(%problem, "a file is invalid");
                }
                tracing::error!(%dir, "the topics keep their configs and plugins");
            }
        }
    }
}

/// Plans and applies changes of topics and plugins, one at a time.
#[derive(Debug)]
pub struct Applier {
    pub(super) metadata: Arc<dyn ClusterMetadata>,
    store: Arc<dyn PluginStore>,
    random: Arc<dyn Random>,
    defaults: Defaults,
    state_limits: StateLimits,
    connectors: Option<Connectors>,
    one_at_a_time: Mutex<()>,
    /// Topics that do not exist, each with the topic file that describes it and was not applied.
    expected: std::sync::Mutex<BTreeMap<String, String>>,
}

impl Applier {
    /// Creates an applier for this metadata and these plugins.
    pub fn new(
        metadata: Arc<dyn ClusterMetadata>,
        store: Arc<dyn PluginStore>,
        random: Arc<dyn Random>,
        defaults: Defaults,
        state_limits: StateLimits,
    ) -> Self {
        Self {
            metadata,
            store,
            random,
            defaults,
            state_limits,
            connectors: None,
            one_at_a_time: Mutex::new(()),
            expected: std::sync::Mutex::default(),
        }
    }

    /// Lets the applier also handle connector files.
    #[must_use]
    pub fn with_connectors(self, connectors: Connectors) -> Self {
        Self { connectors: Some(connectors), ..self }
    }

    /// Returns the connectors, if the node has any.
    pub const fn connectors(&self) -> Option<&Connectors> {
        self.connectors.as_ref()
    }

    /// Returns the current metadata.
    pub fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    /// Returns the voters in controller elections.
    pub fn voters(&self) -> Vec<NodeId> {
        self.metadata.voters()
    }

    /// Returns the controller, unless it is silent.
    pub fn controller(&self) -> Option<NodeId> {
        self.metadata.controller()
    }

    /// Returns the changes that an apply would make.
    ///
    /// # Errors
    /// Fails with all problems of the files.
    pub async fn plan(&self, request: &ApplyRequest) -> Result<Plan, Problems> {
        self.resolve(request, &self.image()).await.map(|(_, plan)| plan)
    }

    /// Applies topic files. Returns when the new configs and plugins are in force on every running broker with replicas
    /// of the topics.
    ///
    /// # Errors
    /// With [`ControlError::NotInForce`] and [`ControlError::ConnectorsDoNotRun`], the files are applied. With [`ProposeError::TimedOut`], they may be. With any
    /// other error nothing has changed.
    pub async fn apply(&self, request: &ApplyRequest) -> Result<Plan, ControlError> {
        let plan = self.change(request).await?;
        self.wait_for_connectors(request).await.map_err(ControlError::ConnectorsDoNotRun)?;
        Ok(plan)
    }

    /// Like [`Self::apply`], but does not wait for connectors.
    async fn change(&self, request: &ApplyRequest) -> Result<Plan, ControlError> {
        // Compiling can take minutes. Other changes do not wait for it.
        self.compile(request).await.inspect_err(|_| self.expect_topics(&request.files))?;
        let one = self.one_at_a_time.lock().await;
        // From here on, a topic of these files is created by the files and not by a client.
        for topic in request.files.iter().filter_map(|file| named_topic(&file.text)) {
            self.expected().remove(&topic);
        }
        let (desired, plan) = self.commit(request).await.inspect_err(|_| self.expect_topics(&request.files))?;
        // A plugin that does not start, or a broker that does not answer, must not delay the change that mends it.
        drop(one);
        self.wait_until_in_force(&desired).await.map_err(ControlError::NotInForce)?;
        Ok(plan)
    }

    /// Compiles the plugins of the files on every running broker, and starts the new ones there once.
    async fn compile(&self, request: &ApplyRequest) -> Result<(), ControlError> {
        let (desired, plan) = self.resolve(request, &self.image()).await?;
        if plan.commands.is_empty() {
            return Ok(());
        }
        self.share(components(&desired, &plan)).await?;
        for (topic, _, attachment) in new_attachments(&desired, &self.metadata.image()) {
            let checked = self.store.check_elsewhere(topic, attachment).await;
            checked.map_err(|error| ControlError::DoesNotStart { topic: topic.to_owned(), error })?;
        }
        Ok(())
    }

    /// Plans and proposes. If another node has changed what the plan relies on, the files are planned again.
    async fn commit(&self, request: &ApplyRequest) -> Result<(Vec<Desired>, Plan), ControlError> {
        let mut attempts = 1..ATTEMPTS;
        loop {
            let image = self.metadata.image();
            let (desired, plan) = self.resolve(request, &image).await?;
            if plan.commands.is_empty() {
                return Ok((desired, plan));
            }
            // A broker may have started since.
            self.share(components(&desired, &plan)).await?;
            match self.metadata.propose(plan.command(&image, self.state_limits)).await {
                Err(ProposeError::Refused(ApplyError::ConfigChanged | ApplyError::Request { .. }))
                    if attempts.next().is_some() => {}
                proposed => return Ok(proposed.map(|()| (desired, plan))?),
            }
        }
    }

    async fn share(&self, components: BTreeSet<ContentHash>) -> Result<(), ControlError> {
        let shared = components.into_iter().map(|hash| self.store.share(hash));
        try_join_all(shared).await.map(drop).map_err(ControlError::NotShared)
    }

    /// Records the topics of these files that do not exist, for [`Applier::warn_of_created`]. The caller passes files
    /// that were not applied.
    pub fn expect_topics(&self, files: &[SourceFile]) {
        let image = self.metadata.image();
        let named = files.iter().filter_map(|file| Some((named_topic(&file.text)?, file.file.clone())));
        self.expected().extend(named.filter(|(topic, _)| image.topic(topic).is_none()));
    }

    /// Warns about topics that a client created although their topic files were not applied.
    pub fn warn_of_created(&self, image: &Image) {
        self.expected().retain(|topic, file| {
            let is_created = image.topic(topic).is_some();
            if is_created {
                tracing::warn!(
                    topic,
                    file,
                    "a client created this topic before its topic file was applied: \
                     the topic has none of the file's configs and plugins; run millrace apply"
                );
            }
            !is_created
        });
    }

    fn expected(&self) -> std::sync::MutexGuard<'_, BTreeMap<String, String>> {
        self.expected.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn resolve(&self, request: &ApplyRequest, image: &Image) -> Result<(Vec<Desired>, Plan), Problems> {
        let mut desired = plan::resolve(parse_all(&request.files)?, image, &request.components)?;
        let implied = self.settle_grants(&mut desired, image).await;
        self.check_attachments(&desired, image).await?;
        let mut plan = Plan::new(&desired, image, self.defaults, self.state_limits, &*self.random)?;
        plan.warnings.extend(implied);
        self.plan_connectors(request, image, &mut plan).await?;
        Ok((desired, plan))
    }

    /// Waits until these topics are in force on all brokers with replicas of them.
    async fn wait_until_in_force(&self, applied: &[Desired]) -> Result<(), Problems> {
        let image = self.metadata.image();
        let name = |topic: &Desired| Some((image.topic(&topic.file.name.value)?.id, topic.file.name.place.clone()));
        let places: BTreeMap<TopicId, Place> = applied.iter().filter_map(name).collect();
        let failed = self.in_force(places.keys().copied().collect()).await;
        let problem = |(topic, error): (TopicId, PluginError)| {
            let place = Place { key: "topic".to_owned(), ..places.get(&topic)?.clone() };
            Some(place.problem(error.reason))
        };
        Problems::check(failed.into_iter().filter_map(problem).collect())
    }

    /// Like [`PluginStore::in_force`]. A leader finds the start of a plugin at the stage follow when it first runs it. If it is replaced before that,
    /// its successor may already have answered, so all are asked again.
    async fn in_force(&self, topics: Vec<TopicId>) -> Vec<(TopicId, PluginError)> {
        if topics.is_empty() {
            return Vec::new();
        }
        let leaders = || {
            let image = self.image();
            let all = topics.iter().filter_map(|topic| image.topic_by_id(*topic));
            let partitions = all.filter(|topic| has_late_start(topic)).flat_map(|topic| topic.partitions.iter());
            partitions.map(|partition| partition.leader_epoch).collect::<Vec<_>>()
        };
        for _ in 1..CONFIRMATIONS {
            let (asked, failed) = (leaders(), self.store.in_force(topics.clone()).await);
            if asked.is_empty() || !failed.is_empty() {
                return failed;
            }
            // After an empty command, the image has all earlier ones.
            if self.metadata.propose(Command::All(Vec::new())).await.is_err() || leaders() == asked {
                return failed;
            }
        }
        self.store.in_force(topics).await
    }

    /// Plans the topic files in a bundle. Stores their components first.
    ///
    /// # Errors
    /// Fails like [`Applier::plan`].
    pub async fn plan_bundle(&self, bundle: &Bundle) -> Result<Plan, Problems> {
        self.store_components(bundle).await?;
        self.plan(&bundle.request).await
    }

    /// Applies the files in a bundle. Stores their components first. Does not wait for connectors, whose systems may start later.
    ///
    /// # Errors
    /// Fails like [`Applier::apply`].
    pub async fn apply_bundle(&self, bundle: &Bundle) -> Result<Plan, ControlError> {
        self.store_components(bundle).await?;
        self.change(&bundle.request).await
    }

    /// Handles the topic files of a node that starts. If the cluster has no topics, they are applied. Otherwise they
    /// are only compared, because a restart must not undo later changes. Invalid files then do not prevent the start.
    ///
    /// # Errors
    /// Fails like [`Applier::apply`], and only if the cluster has no topics.
    pub async fn at_start(&self, files: &Result<Bundle, Problems>) -> Result<AtStart, ControlError> {
        if self.has_topics() {
            return Ok(self.compare(files).await);
        }
        match files {
            Ok(bundle) => match self.apply_bundle(bundle).await {
                // Another node applied its files at the same time.
                Err(ControlError::Cluster(ProposeError::Refused(_))) if self.has_topics() => {
                    Ok(self.compare(files).await)
                }
                applied => applied.map(AtStart::Applied),
            },
            Err(problems) => Err(problems.clone().into()),
        }
    }

    fn has_topics(&self) -> bool {
        self.metadata.image().topics().any(|topic| !topic.internal)
    }

    async fn compare(&self, files: &Result<Bundle, Problems>) -> AtStart {
        let compared = match files {
            Ok(bundle) => self.plan_bundle(bundle).await,
            Err(problems) => Err(problems.clone()),
        };
        compared.map_or_else(AtStart::Refused, AtStart::Compared)
    }

    /// Returns the last records that the plugins of a topic refused, or on which they failed, on all brokers with
    /// replicas of the topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn refusals(&self, topic: &str) -> Result<RefusalsAnswer, ControlError> {
        if self.metadata.image().topic(topic).is_none() {
            return Err(ControlError::UnknownTopic { topic: topic.to_owned() });
        }
        Ok(self.store.refusals(topic).await)
    }

    /// Stores a component that a topic file names by path.
    ///
    /// # Errors
    /// Fails if the bytes have another hash or are not a plugin.
    pub async fn store(&self, hash: ContentHash, component: Bytes) -> Result<(), ControlError> {
        let found = ContentHash::of(&component);
        if found != hash {
            return Err(ControlError::ComponentHash { expected: hash, found });
        }
        if !self.store.has(hash) {
            self.store.store(hash, component).await?;
        }
        Ok(())
    }

    /// Returns the bytes of a component.
    ///
    /// # Errors
    /// Fails if this node does not have it.
    pub async fn component(&self, hash: ContentHash) -> Result<Bytes, ControlError> {
        if !self.store.has(hash) {
            return Err(ControlError::UnknownPlugin { plugin: hash.to_string() });
        }
        Ok(self.store.component(hash).await?)
    }

    /// Adds a plugin to the registry.
    ///
    /// # Errors
    /// Fails if the name, the version or the component is invalid, if the name is reserved, or if a broker cannot store
    /// the component.
    pub async fn push(&self, name: &str, version: &str, component: Bytes) -> Result<Plugin, ControlError> {
        check_plugin_name(name).map_err(ControlError::PluginName)?;
        check_plugin_version(version).map_err(ControlError::PluginName)?;
        if version.split('.').count() != 3 {
            return Err(ControlError::PluginName(format!("{version:?} is not a complete version: write 1.2.3")));
        }
        // Topic files that name a first-party plugin without a version must continue to get that plugin.
        if name == millrace_metadata::MIRROR || builtins().iter().any(|builtin| builtin.name == name) {
            return Err(ControlError::ReservedName { name: name.to_owned() });
        }
        let hash = ContentHash::of(&component);
        let size = component.len() as u64;
        // Compiling can take minutes. Other changes do not wait for it. Even a component that is here may not compile: nodes fetch uploads before
        // that is known.
        self.store.store(hash, component).await?;
        self.share([hash].into()).await?;
        let one = self.one_at_a_time.lock().await;
        let plugin = Plugin { name: name.to_owned(), version: version.to_owned(), hash, size };
        self.metadata.propose(Command::RegisterPlugin(plugin.clone())).await?;
        drop(one);
        // The user's next request may go to another node.
        self.store.in_force(Vec::new()).await;
        Ok(plugin)
    }

    /// Removes a plugin from the registry.
    ///
    /// # Errors
    /// Fails if the plugin does not exist, is part of Millrace, or is attached to a topic.
    pub async fn delete_plugin(&self, name: &str, version: &str) -> Result<(), ControlError> {
        let _one = self.one_at_a_time.lock().await;
        let plugin = format!("{name}@{version}");
        if self.metadata.image().plugin(name, version).is_none() {
            return Err(ControlError::UnknownPlugin { plugin });
        }
        if builtins().iter().any(|builtin| (builtin.name, builtin.version) == (name, version)) {
            return Err(ControlError::PartOfMillrace { plugin });
        }
        Ok(self.metadata.propose(Command::RemovePlugin { name: name.to_owned(), version: version.to_owned() }).await?)
    }

    async fn store_components(&self, bundle: &Bundle) -> Result<(), Problems> {
        for one in &bundle.components {
            if self.store.has(one.hash) {
                continue;
            }
            let stored = self.store.store(one.hash, Bytes::from(one.bytes.clone())).await;
            stored.map_err(|error| one.refused(&error.to_string()))?;
        }
        Ok(())
    }

    /// Starts each new attachment once. Existing attachments were checked when they were attached.
    async fn check_attachments(&self, desired: &[Desired], image: &Image) -> Result<(), Problems> {
        let mut problems = Vec::new();
        for (topic, plugin, attachment) in new_attachments(desired, image) {
            if let Err(error) = self.store.check(topic, attachment).await {
                problems.push(refused(plugin, &error));
            }
        }
        Problems::check(problems)
    }
}

/// Returns true if a plugin of the topic would skip the records that are produced before it has started.
fn has_late_start(topic: &Topic) -> bool {
    let start = |follow: &Follow| topic.control(&follow.name).reset.map_or(follow.from, |(start, _)| start);
    topic.followers().any(|(_, follow)| start(follow) != StartAt::Beginning)
}

/// Returns the attachments that their topics do not have yet, each with the name of the topic and its table in the file.
fn new_attachments<'a>(desired: &'a [Desired], image: &Image) -> Vec<(&'a str, &'a PluginUse, &'a Attachment)> {
    let all = desired.iter().flat_map(|topic| {
        let attached = topic.file.plugins.iter().zip(&topic.attachments);
        attached.map(|(plugin, attachment)| (topic.file.name.value.as_str(), plugin, attachment))
    });
    all.filter(|(name, _, attachment)| image.topic(name).is_none_or(|it| !it.attachments.contains(attachment)))
        .collect()
}

fn components(desired: &[Desired], plan: &Plan) -> BTreeSet<ContentHash> {
    let connectors = plan.commands.iter().filter_map(|command| match command {
        Command::Connector { change: ConnectorChange::Put(spec), .. } => Some(spec.plugins()),
        _ => None,
    });
    let attached = desired.iter().flat_map(|topic| &topic.attachments).map(|attachment| &attachment.plugin);
    attached.chain(connectors.flatten()).map(|plugin| plugin.hash).collect()
}

/// Converts the error of an attachment to a problem at the key that must change.
fn refused(plugin: &PluginUse, error: &AttachmentError) -> Problem {
    let place = match error.part() {
        AttachmentPart::Plugin => &plugin.component.place,
        AttachmentPart::Config => &plugin.config.place,
        AttachmentPart::Limits => &plugin.limits,
    };
    place.problem(serde_text::plain(&error.to_string()))
}
