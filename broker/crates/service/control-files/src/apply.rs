//! Plans and applies topic files and connector files.
//!
//! A request takes effect completely or not at all. The topic files are parsed, every plugin is started once, and all
//! commands are applied to a copy of the metadata. Only then are they proposed as one command. The changes of a user
//! wait for each other.

use super::FileService;
use super::attach_only::{is_left_alone, only_creates, without_ignored_files};
use super::schemas::SchemaPlan;
use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_access::{Caller, Operation, Resource};
use millrace_api::{ApplyRequest, Hazard, PlanAnswer, StartInfo};
use millrace_cluster::{PluginError, ProposeError};
use millrace_config::kafka_keys::validate_tiering;
use millrace_config::{FileLocation, Problems};
use millrace_control::ControlError;
use millrace_control::rollout::{in_force, share};
use millrace_control_plan::impact::{self, Deletions};
use millrace_control_plan::planner::refused;
use millrace_control_plan::{
    Desired, FileGuard, Hazards, Origin, Plan, check_version, refuse_omissions, settle_grants, unusable_grants,
};
use millrace_files::reserved::has_plugins;
use millrace_files::topic::{PluginUse, TopicFile, named_topic};
use millrace_metadata::{
    ApplyError, Attachment, Command, ConnectorChange, ContentHash, FileSubject, Image, Reservation, topic_of_file,
};
use millrace_model::{IntoOrdered as _, TopicId, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often files are planned while other nodes change the same topics, at most.
const ATTEMPTS: usize = 5;
/// The time after which a plan does without the offsets at which a plugin would begin.
const START_LIMIT: Duration = Duration::from_secs(3);

impl FileService {
    /// Returns the changes that an apply would make.
    ///
    /// # Errors
    /// Fails with all problems of the files.
    pub async fn plan(&self, caller: &Caller, request: &ApplyRequest) -> Result<PlanAnswer, ControlError> {
        let image = self.metadata.image();
        let (_, mut plan) = self.resolve(caller, request, &image).await?;
        plan.hazards = self.hazards(caller, &image, &plan).await;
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

    async fn hazards(&self, caller: &Caller, image: &Image, plan: &Plan) -> Vec<Hazard> {
        let deletions = self.deletions(caller, image);
        let hazards = Hazards { image, store: &*self.store, builtins: self.builtins, deletions };
        hazards.of(&plan.commands, Origin::Files).await
    }

    /// Returns where the new plugins at the follow stage would begin now.
    async fn starts(&self, plan: &Plan) -> Vec<StartInfo> {
        let mut starts = Vec::new();
        let Some(io) = &self.io else { return starts };
        for (topic, follow) in &plan.new_followers {
            let found = tokio::time::timeout(io.cluster.stretch(START_LIMIT), io.starts(topic, follow.from)).await;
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
            plan.warnings
                .extend(self.wait_for_connectors(caller, &described).await.map_err(ControlError::ConnectorsDoNotRun)?);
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
            let one = self.change_lock.lock().await;
            // From here on, a topic of these files is created by the files and not by a client.
            for topic in request.files.iter().filter_map(|file| named_topic(&file.text)) {
                lock(&self.expected).remove(&topic);
            }
            let (desired, plan) =
                self.commit(caller, request).await.inspect_err(|_| self.expect_topics(&request.files))?;
            // A plugin that does not start, or a broker that does not answer, must not delay the change that fixes it.
            drop(one);
            self.access.spread_access(&plan).await;
            for subject in BTreeSet::from_iter(plan.differences.iter().map(millrace_control_access::audited)) {
                self.guard.defined(caller, "apply", &subject);
            }
            self.wait_until_in_force(&desired).await.map_err(ControlError::NotInForce)?;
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
        Ok(())
    }

    /// Plans and proposes. If another node has changed what the plan relies on, the files are planned again.
    async fn commit(&self, caller: &Caller, request: &ApplyRequest) -> Result<(Vec<Desired>, Plan), ControlError> {
        let mut attempts = 1..ATTEMPTS;
        loop {
            let image = self.metadata.image();
            let (desired, mut plan) = self.resolve(caller, request, &image).await?;
            plan.hazards = self.hazards(caller, &image, &plan).await;
            check_version(request.expect.as_deref(), &plan.version(&image))?;
            if !request.allow_removal {
                // An apply of a project's file would also remove the plugins that `plugin dev` leaves alone.
                let command = if request.attach_only.is_some() { "plugin dev" } else { "apply" };
                refuse_omissions(&plan.hazards, command)?;
            }
            if plan.commands.is_empty() {
                return Ok((desired, plan));
            }
            // A broker may have started since.
            share(&*self.store, components(&desired, &plan)).await?;
            let command = plan.command(&image, self.state_limits);
            match self.metadata.propose(command.clone()).await {
                Err(ProposeError::Refused(ApplyError::ConfigChanged | ApplyError::Request { .. }))
                    if attempts.next().is_some() => {}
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
            let (mut desired, SchemaPlan { plan: of_schemas, image: with_schemas, .. }) =
                self.desired(caller, request, image).await?;
            desired.iter_mut().for_each(|topic| topic.overrides.cascade = request.cascade);
            let implied = settle_grants(&*self.store, &mut desired, image).await;
            desired.iter_mut().try_for_each(|topic| FileGuard(&self.guard).authorize_changes(caller, image, topic))?;
            desired.iter_mut().try_for_each(|topic| FileGuard(&self.guard).name_owners(caller, image, topic))?;
            desired.iter().try_for_each(|topic| self.check_reserved(caller, request, &topic.file))?;
            self.check_tiering(&desired, image)?;
            self.check_functions(&desired).await?;
            self.check_attachments(&desired, image).await?;
            let mut plan =
                Plan::new(&desired, &with_schemas, self.defaults, self.state_limits, self.builtins, &*self.random)?;
            plan.commands.splice(..0, of_schemas.commands);
            plan.differences.extend(of_schemas.differences);
            plan.kept = of_schemas.kept;
            plan.warnings.extend(of_schemas.warnings.into_iter().chain(implied));
            for (_, plugin, attachment) in new_attachments(&desired, image) {
                let Some(imports) = self.store.imports(attachment.plugin.hash).await else { continue };
                plan.warnings.extend(unusable_grants(plugin, &attachment.plugin.name, &imports));
            }
            plan.unnamed.retain(|topic| self.guard.may_topic(caller, Operation::DescribeConfigs, topic));
            FileGuard(&self.guard).authorize_steps(caller, image, &mut plan)?;
            self.schemas.check_types(&desired, image, &mut plan).await?;
            self.schemas.check_other_queries(caller, image, &mut plan).await;
            let mut described = desired.clone();
            described.retain(|topic| !is_left_alone(request, image, topic_of_file(&topic.file.name.value)));
            self.plan_queues(caller, &described, image, &mut plan)?;
            self.plan_connectors(caller, request, &described, image, &mut plan).await?;
            self.check_writers(caller, request, &desired, image, &plan)?;
            self.access.plan_access(caller, &request.files, image, &mut plan).await?;
            let may_alter = |subject: &FileSubject| self.may_alter(caller, image, subject);
            described.iter().for_each(|topic| plan.note_file(topic, image, &may_alter));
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
            return Err(Problems::from(file.name.place.problem(reserved.to_string())).into());
        }
        Ok(())
    }

    /// Checks the configs that the files change against the rules of tiered storage.
    fn check_tiering(&self, desired: &[Desired], image: &Image) -> Result<(), Problems> {
        let keys = self.io.as_ref().map(|io| io.broker_keys(image)).unwrap_or_default();
        let check = |topic: &Desired| {
            let file = &topic.file;
            let configs = topic.file.configs();
            if image.topic(&file.name.value).is_some_and(|existing| existing.config == configs) {
                return None;
            }
            let error = validate_tiering(image, &file.name.value, &configs, &keys).err()?;
            let place = file.config.get(error.key()).map_or(&file.name.place, |config| &config.place);
            Some(place.problem(error.to_string()))
        };
        Problems::check(desired.iter().filter_map(check).collect())
    }

    /// Waits until these topics are in force on all brokers with replicas of them.
    async fn wait_until_in_force(&self, applied: &[Desired]) -> Result<(), Problems> {
        let image = self.metadata.image();
        let name = |topic: &Desired| Some((image.topic(&topic.file.name.value)?.id, topic.file.name.place.clone()));
        let mut places: BTreeMap<TopicId, FileLocation> = applied.iter().filter_map(name).into_map();
        for inputs in applied.iter().flat_map(|it| &it.file.plugins).flat_map(|it| &it.follow).map(|it| &it.inputs) {
            for input in inputs.value.iter().filter_map(|input| image.topic(&input.topic)) {
                places.entry(input.id).or_insert_with(|| inputs.place.clone());
            }
        }
        for name in applied.iter().map(|topic| &topic.file.name) {
            for (input, ..) in image.topic(&name.value).map(|topic| image.query_steps(topic)).unwrap_or_default() {
                places.entry(input.id).or_insert_with(|| name.place.clone());
            }
        }
        let mut failed = in_force(&*self.metadata, &*self.store, places.keys().copied().collect()).await;
        if let Some(io) = &self.io {
            for (_, error) in &mut failed {
                error.reason = io.cluster.explain_failed_write(std::mem::take(&mut error.reason)).await;
            }
        }
        let problem = |(topic, error): (TopicId, PluginError)| {
            let place = FileLocation { key: "topic".to_owned(), ..places.get(&topic)?.clone() };
            Some(place.problem(error.reason))
        };
        Problems::check(failed.into_iter().filter_map(problem).collect())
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

/// Returns the attachments that their topics do not have yet, each with the name of the topic and its table in the file.
fn new_attachments<'a>(desired: &'a [Desired], image: &Image) -> Vec<(&'a str, &'a PluginUse, &'a Attachment)> {
    let all = desired.iter().flat_map(|topic| {
        topic.plugins().map(|(plugin, attachment)| (topic.file.name.value.as_str(), plugin, attachment))
    });
    all.filter(|(name, _, new)| image.topic(name).is_none_or(|topic| topic.plugins().all(|it| it != *new))).collect()
}

fn components(desired: &[Desired], plan: &Plan) -> BTreeSet<ContentHash> {
    let connectors = plan.commands.iter().filter_map(|command| match command {
        Command::Connector { change: ConnectorChange::Put(spec), .. } => Some(spec.plugins()),
        _ => None,
    });
    let attached = desired.iter().flat_map(Desired::plugins).map(|(_, attachment)| &attachment.plugin);
    attached.chain(connectors.flatten()).map(|plugin| plugin.hash).collect()
}
