//! Plans and applies topic files and connector files.
//!
//! A request takes effect completely or not at all. The topic files are parsed, every plugin is started once, and all
//! commands are applied to a copy of the metadata. Only then are they proposed as one command. The changes of a user
//! wait for each other.

use super::FileService;
use super::attach_only::{is_left_alone, only_creates, without_ignored_files};
use super::policies::planned_policies;
use super::schemas::SchemaPlan;
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ApplyRequest, PlanAnswer, StartInfo};
use millrace_cluster::{PluginErrorKind, ProposeError};
use millrace_config::kafka_keys::validate_tiering;
use millrace_config::{FileLocation, Problems};
use millrace_control::ControlError;
use millrace_control::rollout::{in_force, share};
use millrace_control_plan::impact::{self, Deletions};
use millrace_control_plan::planner::refused;
use millrace_control_plan::{
    Desired, FileGuard, Hazards, Origin, Plan, check_bypasses, check_version, refuse_omissions, settle_grants,
    unusable_grants,
};
use millrace_files::reserved::has_plugins;
use millrace_files::topic::{PluginUse, TopicFile, named_topic};
use millrace_metadata::{
    ApplyError, Attachment, Command, ConnectorChange, ContentHash, FileSubject, Image, Reservation, topic_of_file,
};
use millrace_model::{TopicId, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of times that files are planned while other nodes change the same topics.
const MAX_ATTEMPTS: usize = 5;
/// The time after which a plan leaves out the offsets at which a plugin would begin.
const START_OFFSETS_TIMEOUT: Duration = Duration::from_secs(3);

impl FileService {
    /// Returns the changes that an apply would make.
    ///
    /// # Errors
    /// Fails with all problems of the files.
    pub async fn plan(&self, caller: &Caller, request: &ApplyRequest) -> Result<PlanAnswer, ControlError> {
        let image = self.metadata.image();
        let (_, mut plan) = self.resolve(caller, request, &image).await?;
        self.guard.ask_hooks(caller, &image, &plan.commands).await?;
        self.add_hazards(caller, &image, &mut plan).await;
        let version = Some(plan.version(&image));
        let starts = self.starts(&plan).await;
        let image = self.metadata.image();
        let handles = self.io.as_deref().zip(self.connectors.as_ref());
        let mut impacts = impact::of_plan(handles, (&self.guard, caller), &image, &plan).await;
        if let Some(deletions) = self.deletions(caller, &image) {
            impacts.extend(deletions.of_commands(&plan.commands).await);
        }
        Ok(PlanAnswer { starts, impacts, version, ..plan.into() })
    }

    fn deletions<'a>(&'a self, caller: &'a Caller, image: &'a Image) -> Option<Deletions<'a>> {
        Some(Deletions { guard: &self.guard, caller, io: self.io.as_deref()?, stats: self.stats.as_deref()?, image })
    }

    /// Adds to a plan what its commands would destroy or expose, and what its new readers would lack.
    pub(super) async fn add_hazards(&self, caller: &Caller, image: &Image, plan: &mut Plan) {
        let deletions = self.deletions(caller, image);
        let hazards = Hazards { image, store: &*self.store, builtins: self.builtins, deletions };
        // Those of Iceberg tables are known from planning.
        let found = hazards.of(&plan.commands, Origin::Files).await;
        plan.hazards.extend(found);
        if let Some(deletions) = hazards.deletions.as_ref().filter(|_| !plan.commands.is_empty()) {
            let missing = deletions.missing_beginnings(&plan.applied_to(image)).await;
            plan.hazards.extend(missing.hazards);
            plan.warnings.extend(missing.notes);
        }
    }

    /// Returns where the new plugins at the follow stage would begin now.
    async fn starts(&self, plan: &Plan) -> Vec<StartInfo> {
        let mut starts = Vec::new();
        let Some(io) = &self.io else { return starts };
        for (topic, follow) in &plan.new_followers {
            let timeout = io.cluster.stretch(START_OFFSETS_TIMEOUT);
            let found = tokio::time::timeout(timeout, io.starts(topic, follow.from)).await;
            if let Ok(Ok(offsets)) = found {
                let offsets = offsets.iter().map(|offset| offset.get()).collect();
                starts.push(StartInfo { topic: topic.name.clone(), name: follow.name.clone(), offsets });
            }
        }
        starts
    }

    /// Applies topic files. Returns when the new configs and plugins are in force on every running broker with replicas
    /// of the topics.
    ///
    /// # Errors
    /// With [`ControlError::NotInForce`] and [`ControlError::ConnectorsDoNotRun`], the files are applied. With [`ProposeError::TimedOut`], they may be. With any
    /// other error nothing has changed.
    pub fn apply<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a ApplyRequest,
    ) -> BoxFuture<'a, Result<Plan, ControlError>> {
        Box::pin(async move {
            let described = without_ignored_files(request, &self.metadata.image());
            let mut plan = self.change(caller, request).await?;
            plan.warnings.extend(self.wait_for_queues(&described).await);
            let connector_warnings =
                self.wait_for_connectors(caller, &described).await.map_err(ControlError::ConnectorsDoNotRun)?;
            plan.warnings.extend(connector_warnings);
            let change = tracing::info_span!("change", ?caller);
            tracing::info!(parent: &change, differences = plan.differences.len(), "files applied");
            Ok(plan)
        })
    }

    /// Like [`Self::apply`], but does not wait for connectors.
    pub(crate) fn change<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a ApplyRequest,
    ) -> BoxFuture<'a, Result<Plan, ControlError>> {
        async move {
            for topic in request.files.iter().filter_map(|file| named_topic(&file.text)) {
                FileGuard(&self.guard).authorize_file(caller, &self.metadata.image(), &topic)?;
            }
            // Compiling can take minutes. Other changes do not wait for it.
            self.compile(caller, request).await.inspect_err(|_| self.expect_topics(&request.files))?;
            let change_guard = self.change_lock.lock().await;
            // From here on, a topic of these files is created by the files and not by a client.
            for topic in request.files.iter().filter_map(|file| named_topic(&file.text)) {
                lock(&self.expected).remove(&topic);
            }
            let (desired, plan) =
                self.commit(caller, request).await.inspect_err(|_| self.expect_topics(&request.files))?;
            // A plugin that does not start, or a broker that does not answer, must not delay the change that fixes it.
            drop(change_guard);
            self.access.spread_access(&plan).await;
            // The audit log gets one entry for each subject, however many of its values have changed.
            for subject in BTreeSet::from_iter(plan.differences.iter().map(millrace_control_access::audited)) {
                self.guard.defined(caller, "apply", &subject);
            }
            self.wait_until_in_force(&desired).await.map_err(ControlError::NotInForce)?;
            self.confirm_policies_and_hooks(&plan).await?;
            Ok(plan)
        }
        .boxed()
    }

    /// Compiles the plugins of the files on every running broker, and starts the new ones there once.
    async fn compile(&self, caller: &Caller, request: &ApplyRequest) -> Result<(), ControlError> {
        let (desired, plan) = self.resolve(caller, request, &self.metadata.image()).await?;
        if plan.commands.is_empty() {
            return Ok(());
        }
        share(&*self.store, components(&desired, &plan)).await?;
        for (topic, _, attachment) in new_attachments(&desired, &self.metadata.image()) {
            let checked = self.store.check_elsewhere(topic, attachment).await;
            checked.map_err(|error| ControlError::DoesNotStart { topic: topic.to_owned(), error })?;
        }
        self.check_policies_elsewhere(&plan).await
    }

    /// Plans and proposes. If another node has changed what the plan relies on, the files are planned again.
    async fn commit(&self, caller: &Caller, request: &ApplyRequest) -> Result<(Vec<Desired>, Plan), ControlError> {
        let mut attempt = 1;
        loop {
            let image = self.metadata.image();
            let (desired, mut plan) = self.resolve(caller, request, &image).await?;
            self.guard.ask_hooks(caller, &image, &plan.commands).await?;
            self.add_hazards(caller, &image, &mut plan).await;
            check_version(request.expect.as_deref(), &plan.version(&image))?;
            if !request.allow_removal {
                // An apply of a project's file would also remove the plugins that `plugin dev` leaves alone.
                let command = if request.attach_only.is_some() { "plugin dev" } else { "apply" };
                refuse_omissions(&plan.hazards, command)?;
            }
            if plan.commands.is_empty() {
                return Ok((desired, plan));
            }
            plan.settle_rebuilds(&image);
            // A broker that has started since the compilation does not have the components yet.
            share(&*self.store, components(&desired, &plan)).await?;
            let command = plan.command(&image);
            match self.metadata.propose(command.clone()).await {
                Err(ProposeError::Refused(ApplyError::ConfigChanged | ApplyError::Request { .. }))
                    if attempt < MAX_ATTEMPTS =>
                {
                    attempt += 1
                }
                proposed => {
                    proposed?;
                    self.guard.authorizer().audit_stops(&image, &self.metadata.image(), caller, &command);
                    return Ok((desired, plan));
                }
            }
        }
    }

    /// Parses the files, authorizes their changes, starts their new plugins once, and compares them with an image.
    pub(crate) fn resolve<'a>(
        &'a self,
        caller: &'a Caller,
        request: &'a ApplyRequest,
        image: &'a Image,
    ) -> BoxFuture<'a, Result<(Vec<Desired>, Plan), ControlError>> {
        async move {
            self.guard.admit(caller)?;
            let of_hooks = self.plan_hooks(caller, request, image).await?;
            let (mut desired, SchemaPlan { plan: schema_plan, image: with_schemas, .. }) =
                self.desired(caller, request, image).await?;
            for topic in &mut desired {
                topic.overrides.cascade = request.cascade;
            }
            let grant_warnings = settle_grants(&*self.store, &mut desired, image).await;

            // The changes of all topics are authorized before the checks below can reveal anything about them.
            for topic in &mut desired {
                FileGuard(&self.guard).authorize_changes(caller, image, topic)?;
            }
            for topic in &mut desired {
                FileGuard(&self.guard).name_owners(caller, image, topic)?;
            }
            for topic in &desired {
                self.check_reserved(caller, request, &topic.file)?;
            }
            self.check_tiering(&desired, image)?;
            self.check_functions(&desired).await?;
            self.check_attachments(&desired, image).await?;

            // Topics can use the schemas of the same request. So they are compared with an image that has those
            // schemas, and the commands for the schemas come first.
            let mut plan = Plan::new(&desired, &with_schemas, self.defaults, self.builtins, &*self.random)?;
            plan.commands.splice(..0, schema_plan.commands);
            plan.differences.extend(schema_plan.differences);
            plan.kept = schema_plan.kept;
            plan.warnings.extend(schema_plan.warnings);
            plan.warnings.extend(grant_warnings);
            for (_, plugin, attachment) in new_attachments(&desired, image) {
                let Some(imports) = self.store.imports(attachment.plugin.hash).await else { continue };
                plan.warnings.extend(unusable_grants(plugin, &attachment.plugin.name, &imports));
            }
            // The plan must not name topics whose configs the caller may not see.
            plan.unnamed.retain(|topic| self.guard.may_topic(caller, Operation::DescribeConfigs, topic));
            FileGuard(&self.guard).authorize_steps(caller, image, &mut plan)?;
            self.plan_policies(caller, request, image, &mut plan).await?;
            self.check_dead_letters(&desired, image, &mut plan).await?;
            check_bypasses(&*self.store, &desired, image, &plan).await?;
            self.schemas.check_types(&desired, image, &mut plan).await?;
            self.schemas.check_other_queries(caller, image, &mut plan).await;

            // Hooks, queues, connectors and access files add their commands to the same plan.
            plan.commands.extend(of_hooks.commands);
            plan.differences.extend(of_hooks.differences);
            plan.warnings.extend(of_hooks.warnings);
            let mut described = desired.clone();
            described.retain(|topic| !is_left_alone(request, image, topic_of_file(&topic.file.name.value)));
            self.plan_queues(caller, &described, image, &mut plan)?;
            self.plan_connectors(caller, request, &described, image, &mut plan).await?;
            self.check_writers(caller, request, &desired, image, &plan)?;
            self.access.plan_access(caller, &request.files, image, &mut plan).await?;
            let may_alter = |subject: &FileSubject| self.may_alter(caller, image, subject);
            for topic in &described {
                plan.note_file(topic, image, &may_alter);
            }
            Ok((desired, plan))
        }
        .boxed()
    }

    /// Returns true if the caller may change the configs of a topic or a queue. Only then does its file take them over.
    fn may_alter(&self, caller: &Caller, image: &Image, subject: &FileSubject) -> bool {
        match subject {
            FileSubject::Topic(name) => {
                image.topic(name).is_none() || self.guard.may_topic(caller, Operation::AlterConfigs, name)
            }
            FileSubject::Queue(group) => self.guard.may(caller, Operation::AlterConfigs, Resource::group(group)),
            _ => false,
        }
    }

    /// Refuses to create a topic that the file of a node has reserved, unless this may be a version of that file.
    fn check_reserved(&self, caller: &Caller, request: &ApplyRequest, file: &TopicFile) -> Result<(), ControlError> {
        let name = &file.name.value;
        let Err(reserved) = self.metadata.check_unreserved(name) else { return Ok(()) };
        // A producer may create topics, but not choose the plugins of this one.
        self.guard.authorize_topic(caller, Operation::AlterConfigs, name)?;
        let drops_plugins = reserved.reason == Reservation::Plugins && !has_plugins(file);
        if drops_plugins || only_creates(request, name) {
            return Err(Problems::from(file.name.place.problem(reserved)).into());
        }
        Ok(())
    }

    /// Checks the configs that the files change against the rules of tiered storage.
    fn check_tiering(&self, desired: &[Desired], image: &Image) -> Result<(), Problems> {
        let keys = self.io.as_ref().map(|io| io.broker_keys(image)).unwrap_or_default();
        let mut problems = Vec::new();
        for Desired { file, .. } in desired {
            let configs = file.configs();
            if image.topic(&file.name.value).is_some_and(|existing| existing.config == configs) {
                continue;
            }
            if let Err(error) = validate_tiering(image, &file.name.value, &configs, &keys) {
                let place = file.config.get(error.key()).map_or(&file.name.place, |config| &config.place);
                problems.push(place.problem(error));
            }
        }
        Problems::check(problems)
    }

    /// Waits until these topics are in force on all brokers with replicas of them.
    async fn wait_until_in_force(&self, applied: &[Desired]) -> Result<(), Problems> {
        let image = self.metadata.image();
        let places = affected_topics(applied, &image);
        let mut failed = in_force(&*self.metadata, &*self.store, places.keys().copied().collect()).await;
        if let Some(io) = &self.io {
            for (_, error) in failed.iter_mut().filter(|(_, error)| error.kind != PluginErrorKind::DiskFull) {
                error.reason = io.cluster.explain_failed_write(std::mem::take(&mut error.reason)).await;
            }
        }
        let mut problems = Vec::new();
        for (topic, error) in failed {
            let Some(place) = places.get(&topic) else { continue };
            let place = FileLocation { key: "topic".to_owned(), ..place.clone() };
            problems.push(place.problem(error.reason));
        }
        Problems::check(problems)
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

/// Returns the topics whose plugins or configs the files can change, each with the place at which a problem with it is
/// reported. They include the inputs of aggregates and queries, which run steps for the topics of the files.
fn affected_topics(applied: &[Desired], image: &Image) -> BTreeMap<TopicId, FileLocation> {
    let mut places = BTreeMap::new();
    for Desired { file, .. } in applied {
        if let Some(topic) = image.topic(&file.name.value) {
            places.insert(topic.id, file.name.place.clone());
        }
    }
    let plugins = applied.iter().flat_map(|topic| &topic.file.plugins);
    for follow in plugins.flat_map(|plugin| &plugin.follow) {
        for input in follow.inputs.value.iter().filter_map(|input| image.topic(&input.topic)) {
            places.entry(input.id).or_insert_with(|| follow.inputs.place.clone());
        }
    }
    for Desired { file, .. } in applied {
        let Some(topic) = image.topic(&file.name.value) else { continue };
        for (input, ..) in image.query_steps(topic) {
            places.entry(input.id).or_insert_with(|| file.name.place.clone());
        }
    }
    places
}

/// Returns the attachments that their topics do not have yet, each with the name of the topic and its table in the file.
fn new_attachments<'a>(desired: &'a [Desired], image: &Image) -> Vec<(&'a str, &'a PluginUse, &'a Attachment)> {
    let mut new = Vec::new();
    for topic in desired {
        let name = topic.file.name.value.as_str();
        let existing = image.topic(name);
        for (plugin, attachment) in topic.plugins() {
            if existing.is_none_or(|existing| existing.plugins().all(|present| present != attachment)) {
                new.push((name, plugin, attachment));
            }
        }
    }
    new
}

/// Returns the components that the topics, policies, hooks and connectors of a plan use.
fn components(desired: &[Desired], plan: &Plan) -> BTreeSet<ContentHash> {
    let connectors = plan.commands.iter().filter_map(|command| match command {
        Command::Connector { change: ConnectorChange::Put(spec), .. } => Some(spec.plugins()),
        _ => None,
    });
    let attached = desired.iter().flat_map(Desired::plugins).map(|(_, attachment)| &attachment.plugin);
    let of_policies =
        planned_policies(plan).flat_map(|policy| &policy.attachments).map(|attachment| &attachment.plugin);
    let of_hooks = plan.commands.iter().filter_map(|command| match command {
        Command::PutHook(hook) => Some(&hook.plugin),
        _ => None,
    });
    attached.chain(of_policies).chain(of_hooks).chain(connectors.flatten()).map(|plugin| plugin.hash).collect()
}
