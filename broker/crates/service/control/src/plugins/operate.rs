//! Changes the plugins of a topic without a file: pause, resume, reset and rollback. Each operation returns when its
//! change is in force. A shadow changes nothing.

use super::PluginService;
use super::pipelines::{check_merged_topics, last_changed, resume_feeds};
use crate::impact::Counter;
use crate::plan::{self, Plan};
use crate::rollout::{confirm, share};
use crate::{ControlError, Operation};
use millrace_access::{Caller, RecordHolder, rights};
use millrace_api::ShadowRequest;
use millrace_cluster::ProposeError;
use millrace_files::topic::parse_all;
use millrace_metadata::{Command, FollowAction, Image, Stage, StartAt, Topic};
use millrace_plugin_types::ShadowReport;
use std::time::Duration;

/// What READ is needed for when a plugin or a sink is set back.
pub(crate) const BEFORE_START: &str = "records before the start that its owner has chosen";

impl PluginService {
    /// Pauses, resumes or resets a plugin at the follow stage, with its chain. A pipeline with a merged topic is reset
    /// as a whole.
    ///
    /// # Errors
    /// Fails if the topic has no such plugin. With [`ControlError::Unconfirmed`], the change was made.
    pub async fn control_follower(
        &self,
        caller: &Caller,
        topic: &str,
        name: &str,
        action: FollowAction,
    ) -> Result<(), ControlError> {
        self.guard.authorize_topic(caller, Operation::Alter, topic)?;
        let (topic, image) = (self.metadata.topic(topic)?, self.metadata.image());
        let changed =
            || self.guard.changed(caller, "control-plugin", &format!("{}, plugin {name}: {action:?}", topic.name));
        if let FollowAction::Reset(to) = action {
            let chains = self.chains_of_reset(caller, &image, (&*topic, name), to)?;
            if !chains.is_empty() {
                let change = changed();
                self.reset_together(&chains, to).await?;
                tracing::info!(parent: &change, topic = topic.name, name, ?action, "pipeline reset");
                return Ok(());
            }
        }
        let mut command = Command::ControlFollower { topic: topic.id, name: name.to_owned(), action };
        let feeds = if action == FollowAction::Resume { resume_feeds(&image, &topic, name) } else { Vec::new() };
        if !feeds.is_empty() {
            command = Command::All(feeds.into_iter().chain([command]).collect());
        }
        // During an upgrade, older nodes could not read the command in the log.
        image.apply(image.index() + 1, &command).1.map_err(ProposeError::Refused)?;
        self.metadata.propose(command).await?;
        let change = changed();
        confirm(&*self.metadata, &*self.store, &topic).await?;
        tracing::info!(parent: &change, topic = topic.name, name, ?action, "command for a plugin at the follow stage");
        Ok(())
    }

    /// Requires the right to read what a plugin gets, if a reset can make it copy records that its `from` has left out.
    pub(crate) fn authorize_reset(
        &self,
        caller: &Caller,
        topic: &Topic,
        name: &str,
        to: StartAt,
    ) -> Result<(), ControlError> {
        let mut steps = topic.chain_of(name).into_iter().filter_map(|step| step.follow.as_ref());
        match steps.find(|it| it.from != StartAt::Beginning && to != StartAt::Now) {
            Some(_) => self.guard.require(
                caller,
                &rights::to_read(&self.metadata.image(), RecordHolder::Topic(&topic.name), BEFORE_START),
            ),
            None => Ok(()),
        }
    }

    /// Gives a topic the plugins that it had before their last change. A second rollback undoes the first.
    ///
    /// # Errors
    /// Fails if it had none, or if they cannot run any more. With [`ControlError::Unconfirmed`], the change was made.
    pub async fn roll_back(&self, caller: &Caller, name: &str) -> Result<Plan, ControlError> {
        self.guard.authorize_topic(caller, Operation::AlterConfigs, name)?;
        let refused = |reason: String| ControlError::Rollback { topic: name.to_owned(), reason };
        let (before, named) = (self.metadata.image(), self.metadata.topic(name)?);
        let topic = self.with_returning_plugins(caller, last_changed(&before, &named)?)?;
        let name = topic.name.as_str();
        // Compiling can take minutes. Other changes do not wait for it.
        for attachment in &topic.previous_attachments {
            self.store.check(name, attachment).await.map_err(|error| refused(error.to_string()))?;
            share(&*self.store, [attachment.plugin.hash].into()).await?;
            let checked = self.store.check_elsewhere(name, attachment).await;
            checked.map_err(|error| ControlError::DoesNotStart { topic: name.to_owned(), error })?;
        }
        let one = self.change_lock.lock().await;
        let image = self.metadata.image();
        if image.topic(name).is_none_or(|now| now.generation != topic.generation) {
            return Err(refused("somebody has changed them in the meantime".to_owned()));
        }
        let plan = self.rollback_of(caller, &topic, &image).await?;
        self.metadata.propose(plan.command(&image, self.state_limits)).await?;
        drop(one);
        let change = self.guard.changed(caller, "rollback", name);
        confirm(&*self.metadata, &*self.store, &topic).await?;
        tracing::info!(parent: &change, topic = name, "plugins rolled back");
        Ok(plan)
    }

    /// Authorizes a rollback. Returns the topic with the caller as the owner of the plugins that return.
    pub(crate) fn with_returning_plugins(&self, caller: &Caller, topic: &Topic) -> Result<Topic, ControlError> {
        let (image, name, mut topic) = (self.metadata.image(), topic.name.as_str(), topic.clone());
        let input = rights::input(&image, name);
        self.guard.authorize_attachments(caller, &image, (name, input), &mut topic.previous_attachments).map(|()| topic)
    }

    /// Plans a rollback after which the plugins that return continue at their offsets.
    pub(crate) async fn rollback_of(
        &self,
        caller: &Caller,
        topic: &Topic,
        image: &Image,
    ) -> Result<Plan, ControlError> {
        let refused = |reason: String| ControlError::Rollback { topic: topic.name.clone(), reason };
        let mut plan = Plan::rollback(topic, image, self.state_limits).map_err(refused)?;
        check_merged_topics(topic).map_err(refused)?;
        self.guard.authorize_steps(caller, image, &mut plan)?;
        if let Some(io) = &self.io {
            let unknown = |reason| refused(format!("their offsets cannot be read now, so try again: {reason}"));
            plan.commands.extend(Counter::new(io, image).continuations(topic).await.map_err(unknown)?);
        }
        Ok(plan)
    }

    /// Compares the plugins at the produce stage in the file of a topic with those in force, over the batches that producers send within a time.
    ///
    /// # Errors
    /// Fails if the topic or its file is missing, or if the plugins do not start on a broker.
    pub async fn shadow(
        &self,
        caller: &Caller,
        name: &str,
        request: &ShadowRequest,
    ) -> Result<ShadowReport, ControlError> {
        // A shadow gets the records before the plugins in force have masked them.
        self.guard.authorize_topic(caller, Operation::AlterConfigs, name)?;
        self.guard.authorize_records(caller, name, RecordHolder::Topic(name))?;
        let (topic, image, ShadowRequest { bundle, time_ms }) =
            (self.metadata.topic(name)?, self.metadata.image(), request);
        let desired = plan::resolve(parse_all(&bundle.files)?, &image, &bundle.components)?;
        let file = desired.into_iter().find(|it| it.file.name.value == name);
        let mut attachments = file.ok_or_else(|| ControlError::UnknownTopic(name.to_owned()))?.attachments;
        attachments.retain(|attachment| attachment.stage == Stage::Produce);
        attachments
            .iter()
            .try_for_each(|it| self.guard.require(caller, &rights::of_attachment(&image, name, name, it)))?;
        // Otherwise the brokers would begin at different times, each when it has compiled them.
        share(&*self.store, attachments.iter().map(|attachment| attachment.plugin.hash).collect()).await?;
        self.guard.authorizer().audit_read(&image, caller, "shadow", name);
        let report = self.store.shadow(&topic, &attachments, Duration::from_millis(*time_ms)).await;
        report.map_err(|error| ControlError::DoesNotStart { topic: name.to_owned(), error })
    }
}
