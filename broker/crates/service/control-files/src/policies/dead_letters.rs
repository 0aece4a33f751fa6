//! Keeps dead letters from getting around a policy, and from being dropped or changed beyond repair by one.

use super::{planned_policies, subject_of};
use crate::FileService;
use millrace_config::{FileLocation, Problems};
use millrace_control_plan::{Desired, Plan};
use millrace_metadata::{Attachment, FaultPolicy, Image, Policy, Stage, Topic, topic_of_file};
use millrace_model::{Message, message};
use millrace_plugins::description::Action;

/// Returns true if an action gives the same result when it gets its own one. The sample of a hash or a ciphertext is made up, while
/// that of a fixed text is in the config, or has only signs such as `***`.
fn is_repeatable(action: &Action, config: &str) -> bool {
    match action {
        Action::Hides(Some(replacement)) => replacement
            .sample
            .as_ref()
            .is_none_or(|text| config.contains(text) || !text.contains(char::is_alphanumeric)),
        Action::Converts => false,
        _ => true,
    }
}

fn damage(policy: &Policy, writer: &Message, target: &str) -> Message {
    message!(
        "the policy {} could drop the dead letters of {writer} in {target}, or change them so that a redrive gives wrong \
         results; choose a dead-letter-topic that it does not match, or add that topic to its `except`",
        policy.name
    )
}

impl FileService {
    /// Returns true if a policy is known to keep each record that it accepts, and to change it no further in a second pass.
    async fn can_repeat(&self, policy: &Policy) -> bool {
        let subject = subject_of(policy);
        for plugin in &policy.attachments {
            let effects = self.store.effects(&subject, plugin).await.ok().flatten();
            let description = self.store.describe(&subject, plugin).await;
            let fields = description.iter().flat_map(|description| &description.fields).map(|field| &field.action);
            let mut actions = fields.chain(description.iter().flat_map(|description| &description.tagged));
            let keeps_all = matches!(plugin.on_fault, FaultPolicy::Reject | FaultPolicy::Pass)
                && effects.is_some_and(|effects| effects.in_place && !effects.selects);
            if !keeps_all || !actions.all(|action| is_repeatable(action, &plugin.config)) {
                return false;
            }
        }
        true
    }

    /// Refuses the dead-letter topics of these topics that a policy would damage, and warns of outputs whose records pass it twice.
    async fn check_second_pass(
        &self,
        policy: &Policy,
        writers: &[&Topic],
        place: &FileLocation,
        plan: &mut Plan,
    ) -> Result<(), Problems> {
        let name = &policy.name;
        let mut refusals = Vec::new();
        let mut warnings = Vec::<Message>::new();
        for writer in writers {
            let file = topic_of_file(&writer.name);
            let dead_letters = writer.plugins().filter_map(Attachment::dead_letters);
            let reached = dead_letters.filter(|target| policy.matches(target));
            refusals.extend(reached.map(|target| place.problem(damage(policy, &message!("{file}"), target))));
            let outputs = writer.attachments.iter().flat_map(|plugin| &plugin.outputs);
            let twice =
                outputs.filter(|output| policy.changes_records && policy.matches(file) && policy.matches(output));
            warnings.extend(twice.map(|output| {
                message!("policy {name}: the records of {file} pass it again in {output}, so a hash or an encryption is applied twice")
            }));
        }
        if refusals.is_empty() && warnings.is_empty() || self.can_repeat(policy).await {
            return Ok(());
        }
        plan.warnings.append(&mut warnings);
        Problems::check(refusals)
    }

    /// Checks a new version of a policy against all topics and policies of the metadata that has it.
    pub(super) async fn check_dead_letters_of_policy(
        &self,
        policy: &Policy,
        after: &Image,
        place: &FileLocation,
        plan: &mut Plan,
    ) -> Result<(), Problems> {
        for (writer, reached) in
            Vec::from_iter(after.policies().flat_map(|other| [(&**other, policy), (policy, other)]))
        {
            if let Some(target) = writer.dead_letters().find(|target| reached.matches(target))
                && !self.can_repeat(reached).await
            {
                return Err(place.problem(damage(reached, &message!("the policy {}", writer.name), target)).into());
            }
        }
        let writers = Vec::from_iter(after.topics().map(AsRef::as_ref));
        self.check_second_pass(policy, &writers, place, plan).await
    }

    /// Checks the dead letters of topic files against the policies that the plan leaves as they are.
    pub(crate) async fn check_dead_letters(
        &self,
        desired: &[Desired],
        before: &Image,
        plan: &mut Plan,
    ) -> Result<(), Problems> {
        let is_planned = |policy: &Policy| planned_policies(plan).any(|planned| planned.name == policy.name);
        let policies = Vec::from_iter(before.policies().filter(|policy| !is_planned(policy)));
        if desired.is_empty() || policies.is_empty() {
            return Ok(());
        }
        let after = plan.applied_to(before);
        for Desired { file, .. } in desired {
            let Some(topic) = after.topic(&file.name.value) else { continue };
            let present = before.topic(&topic.name).map_or(&[][..], |present| &present.attachments);
            for policy in &policies {
                self.check_second_pass(policy, &[topic], &file.name.place, plan).await?;
                // A plugin that was there before the policy rejects its records instead.
                let is_bypass = |plugin: &Attachment| {
                    plugin.stage == Stage::Produce && plugin.dead_letters().is_some() && !present.contains(plugin)
                };
                let mut plugins = file.plugins.iter().zip(&topic.attachments);
                if policy.changes_records
                    && policy.reaches(topic)
                    && let Some((plugin, _)) = plugins.find(|(_, attachment)| is_bypass(attachment))
                {
                    return Err(Problems::from(plugin.component.place.problem(message!(
                        "the dead letters of this plugin would get around the policy {}, because they are the records as \
                         producers send them; choose another on-fault, or run the plugin at the follow stage",
                        policy.name
                    ))));
                }
            }
        }
        Ok(())
    }
}
