//! What the plugins of a topic have logged, the records that they have refused, and where they spend their time.

use super::PluginService;
use millrace_access::{Caller, Operation, RecordHolder, Resource, rights};
use millrace_api::{LogsAnswer, LogsQuery, ProfileAnswer, ProfileQuery, RefusalsAnswer};
use millrace_control::logs::read_log;
use millrace_control::{ControlError, required};
use millrace_metadata::Topic;
use millrace_model::{IntoOrdered as _, message};

impl PluginService {
    /// Returns the last lines that the plugins of a topic have logged.
    ///
    /// # Errors
    /// Fails if the topic does not exist, or if the lines cannot be read now.
    pub async fn plugin_logs(
        &self,
        caller: &Caller,
        topic: &str,
        query: LogsQuery,
    ) -> Result<LogsAnswer, ControlError> {
        let place = RecordHolder::Reports(topic);
        self.guard.authorize_records(caller, topic, place)?;
        let topic = self.metadata.topic(topic)?;
        self.guard.authorizer().audit_read_of(&self.metadata.image(), caller, ("logs", &topic.name), place);
        let mut answer = read_log(required(&self.io)?, &topic.name, query).await?;
        let is_withheld = self.withholding(caller, &topic);
        answer.lines.retain(|line| !line.get("plugin").and_then(|plugin| plugin.as_str()).is_some_and(&is_withheld));
        Ok(answer)
    }

    /// Returns a function that is true for a plugin whose words the caller may not see. Those of policies get the records before any mask.
    /// A plugin that is no longer attached may have belonged to one, if the topic has ever had one.
    fn withholding<'a>(&self, caller: &Caller, topic: &'a Topic) -> impl Fn(&str) -> bool + use<'a> {
        let may_alter = |resource| self.guard.may(caller, Operation::Alter, resource);
        let is_open = topic.policy_generation == 0 && topic.policies.is_empty() || may_alter(Resource::CLUSTER);
        let mut is_shown = topic.plugins().map(|own| (own.plugin.to_string(), true)).into_map();
        for (attachment, policy) in topic.policy_plugins().zip(topic.policies_of_plugins()) {
            let may_change = policy.owner().is_some() && may_alter(Resource::policy(&policy.name));
            *is_shown.entry(attachment.plugin.to_string()).or_insert(true) &= may_change;
        }
        let is_step = move |name: &str| topic.query().is_some_and(|query| query.task_of(name).is_some());
        move |plugin| !(is_open || is_step(plugin) || is_shown.get(plugin) == Some(&true))
    }

    /// Samples the plugins of a topic's file on all brokers. Those on internal topics whose reports the caller may not see are left out.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn profile(
        &self,
        caller: &Caller,
        topic: &str,
        query: ProfileQuery,
    ) -> Result<ProfileAnswer, ControlError> {
        // A profile has no records, but it shows which code they reach.
        self.guard.authorize_records(caller, topic, RecordHolder::Reports(topic))?;
        let image = self.metadata.image();
        let mut subjects = vec![self.metadata.topic(topic)?.name.clone()];
        for internal in image.topics_behind(topic) {
            if self.guard.has(caller, &rights::to_see_plugins(&image, &internal.name)) {
                subjects.push(internal.name.clone());
            }
        }
        Ok(self.store.profile(subjects, query.time()).await)
    }

    /// Returns the last records that the plugins of a topic refused, or on which they failed, on all brokers with
    /// replicas of the topic.
    ///
    /// # Errors
    /// Fails if the topic does not exist.
    pub async fn refusals(&self, caller: &Caller, topic: &str) -> Result<RefusalsAnswer, ControlError> {
        let place = RecordHolder::Reports(topic);
        self.guard.authorize_records(caller, topic, place)?;
        let topic = self.metadata.topic(topic)?;
        self.guard.authorizer().audit_read_of(&self.metadata.image(), caller, ("refusals", &topic.name), place);
        let mut answer = self.store.refusals(&topic.name).await;
        // The offset of a step is not one of this topic. Its reason names the record of the source.
        let is_step = |name: &str| topic.query().is_some_and(|query| query.task_of(name).is_some());
        answer.refusals.iter_mut().filter(|refusal| is_step(&refusal.plugin)).for_each(|refusal| refusal.offset = None);
        let is_withheld = self.withholding(caller, &topic);
        for refusal in answer.refusals.iter_mut().filter(|refusal| is_withheld(&refusal.plugin)) {
            refusal.reason = message!("only the producer and those who may change the topic's policies see the reason");
            refusal.stack.clear();
        }
        self.add_refusals_of_copies(caller, &topic.name, &mut answer).await;
        for refusal in &mut answer.refusals {
            refusal.origin.take_if(|origin| !self.guard.may_topic(caller, Operation::Describe, &origin.topic));
        }
        Ok(answer)
    }

    /// Adds the records of a topic that its aggregates have refused behind their internal topics, each at its own place.
    async fn add_refusals_of_copies(&self, caller: &Caller, file: &str, answer: &mut RefusalsAnswer) {
        let image = self.metadata.image();
        for internal in image.topics_behind(file) {
            if !self.guard.has(caller, &rights::to_see_plugins(&image, &internal.name)) {
                continue;
            }
            let place = RecordHolder::Reports(&internal.name);
            self.guard.authorizer().audit_read_of(&image, caller, ("refusals", file), place);
            let behind = self.store.refusals(&internal.name).await;
            for mut refusal in behind.refusals {
                let Some(origin) = refusal.origin.as_ref().filter(|origin| origin.topic == file) else { continue };
                refusal.partition = origin.partition;
                refusal.offset = Some(origin.offset);
                answer.refusals.push(refusal);
            }
            answer.unanswered.retain(|broker| behind.unanswered.iter().all(|other| other.id != broker.id));
            answer.unanswered.extend(behind.unanswered);
        }
        answer.refusals.sort_by_key(|refusal| refusal.time_ms);
    }
}
