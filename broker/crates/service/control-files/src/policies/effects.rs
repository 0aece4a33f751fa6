//! Which topics a policy reaches, and what it would break there.

use crate::FileService;
use millrace_access::{Caller, Operation};
use millrace_api::PolicyReach;
use millrace_config::kafka_keys::{RecordFormat, TopicSchemas};
use millrace_control_plan::{Plan, is_known_to_hide};
use millrace_metadata::{Attachment, Image, Policy, Property, Topic, produce_stage};
use millrace_model::{Message, abridged, message};
use std::collections::BTreeSet;

/// Maximum number of topics that a warning names.
const MAX_NAMED: usize = 10;
/// Maximum number of typed topics whose schemas a plan compares with the plugins.
const MAX_TYPED: usize = 100;

/// Returns true if a plugin of a topic rejects the records that it should write to a dead-letter topic.
fn loses_dead_letters(topic: &Topic) -> bool {
    if topic.produce_plugins().all(|plugin| plugin.dead_letters().is_none()) {
        return false;
    }
    let stage = produce_stage(&topic.policies, &topic.attachments);
    topic.produce_plugins().zip(&stage).any(|(stated, running)| stated.on_fault != running.on_fault)
}

impl FileService {
    /// Returns the topics of an image that a policy reaches, and that the caller may know.
    pub(super) fn reach_of(&self, caller: &Caller, policy: &Policy, image: &Image) -> PolicyReach {
        let reached = image.topics().filter(|topic| policy.reaches(topic)).map(|topic| &topic.name);
        let visible = Vec::from_iter(reached.filter(|name| self.guard.may_topic(caller, Operation::Describe, name)));
        let count = visible.len();
        let topics = visible.into_iter().take(PolicyReach::MAX_NAMES).cloned().collect();
        PolicyReach { policy: policy.name.clone(), count, topics }
    }

    async fn may_move_fields(&self, policy: &Policy) -> bool {
        let subject = super::subject_of(policy);
        for plugin in &policy.attachments {
            if !self.store.effects(&subject, plugin).await.ok().flatten().is_some_and(|effects| effects.in_place) {
                return true;
            }
        }
        false
    }

    /// Adds the topics of a policy to a plan, and a warning for each thing that it would break. `after` has the policy.
    pub(super) async fn add_effects(&self, caller: &Caller, policy: &Policy, after: &Image, plan: &mut Plan) {
        plan.policies.push(self.reach_of(caller, policy, after));
        let is_visible = |topic: &Topic| self.guard.may_topic(caller, Operation::DescribeConfigs, &topic.name);
        let matching = after.topics().filter(|topic| policy.matches(&topic.name) && is_visible(topic));
        let (views, topics): (Vec<&Topic>, Vec<&Topic>) =
            matching.map(AsRef::as_ref).partition(|topic| topic.view_of.is_some());
        let moves_fields = self.may_move_fields(policy).await;
        let mut warn = |among: &[&Topic], is_affected: &dyn Fn(&Topic) -> bool, consequence: &'static str| {
            let names = Vec::from_iter(among.iter().filter(|topic| is_affected(topic)).map(|topic| topic.name.clone()));
            if !names.is_empty() {
                let names = abridged(names, MAX_NAMED, ", ");
                plan.warnings.push(message!("policy {}: {}: {names}", policy.name, Message::from(consequence)));
            }
        };
        warn(
            &views,
            &|view| !policy.reaches(after.source(view)),
            "a view stores nothing, and the policy does not reach the sources of these",
        );
        warn(
            &topics,
            &loses_dead_letters,
            "a dead letter would have what a policy changes, so later plugins reject records instead in these topics",
        );
        let attachments = after.topics().flat_map(|topic| &topic.attachments);
        let dead_letters = BTreeSet::from_iter(attachments.filter_map(Attachment::dead_letters));
        warn(
            &topics,
            &|topic| dead_letters.contains(topic.name.as_str()),
            "it also runs on the dead letters in these topics, and may reject them; `except` leaves a topic out",
        );
        let has_later_mask = |topic: &Topic| {
            let later = topic.policies.iter().skip_while(|other| other.name != policy.name).skip(1);
            let mut plugins = later.flat_map(|other| &other.attachments).chain(&topic.attachments);
            plugins.any(|plugin| is_known_to_hide(plugin, None))
        };
        if moves_fields {
            warn(&topics, &has_later_mask, "it may move fields, which a later mask then misses in these topics");
        }
        if policy.dead_letters().next().is_some() {
            warn(
                &topics,
                &has_later_mask,
                "its dead letters have in clear text what a later mask hides in these topics",
            );
        }
        let schemas = |topic: &Topic| TopicSchemas::of(&topic.name, &topic.config);
        let with_configs = Vec::from_iter(topics.iter().copied().filter(|topic| !topic.config.is_empty()));
        if policy.attachments.first().is_some_and(|first| first.has(Property::ReadsJson)) {
            let has_bytes = |topic: &Topic| {
                let value = schemas(topic).value;
                value.is_declared && value.format == RecordFormat::Bytes
            };
            warn(
                &with_configs,
                &has_bytes,
                "its plugin fails on values that are not JSON, and these topics have the format bytes",
            );
        }
        warn(
            &topics,
            &Topic::is_mirror,
            "these mirror topics stop at a record that it rejects, and no longer equal their originals if it changes one",
        );

        let typed = Vec::from_iter(with_configs.iter().copied().filter(|topic| schemas(topic).is_typed()));
        for topic in typed.iter().take(MAX_TYPED) {
            if let Some(reason) = self.schemas.first_refusal(after, &topic.name).await {
                plan.warnings.push(message!(
                    "policy {}: it does not fit the schema of {}: {reason}",
                    policy.name,
                    topic.name
                ));
            }
        }
        if typed.len() > MAX_TYPED {
            let name = &policy.name;
            plan.warnings
                .push(message!("policy {name}: only the schemas of its first {MAX_TYPED} typed topics were checked"));
        }
    }
}
