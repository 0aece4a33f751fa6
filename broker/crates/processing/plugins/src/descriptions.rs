//! Asks plugins what they do (`wit/describe.wit`), for the checks of a plan and for the traits that the metadata stores.

use super::Plugins;
use futures::future::BoxFuture;
use millrace_metadata::{Attachment, HostGrants, Property, StateRule, Traits};
use millrace_model::lock;
use millrace_plugin_host::description::{self, Description};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// The number of descriptions that a node keeps. A plan needs each of them several times.
const KEPT: usize = 128;
/// Maximum number of rules for a state, and of settings in each. The metadata stores them.
const MAX_RULES: usize = 16;

/// The last descriptions, each with its attachment.
#[derive(Default)]
pub(super) struct RecentDescriptions(Mutex<VecDeque<(Attachment, Arc<Description>)>>);

impl Plugins {
    /// Starts a plugin, and returns its description. There is none if it has none, or if it does not start. [`Self::check`] says why.
    pub fn describe<'a>(
        &'a self,
        topic: &'a str,
        attachment: &'a Attachment,
    ) -> BoxFuture<'a, Option<Arc<Description>>> {
        Box::pin(async move {
            // The description can decide which of these grants the plugin gets.
            let HostGrants { clock, random } = self.0.options.host_grants;
            let allowed =
                |wanted: HostGrants| HostGrants { clock: wanted.clock && clock, random: wanted.random && random };
            let attachment = Attachment { host_grants: attachment.host_grants.map(allowed), ..attachment.clone() };

            if let Some((_, known)) = lock(&self.0.descriptions.0).iter().find(|(other, _)| *other == attachment) {
                return Some(Arc::clone(known));
            }
            if !self.0.components.plugin(attachment.plugin.hash).await.ok()?.describes_itself() {
                return None;
            }
            let description = Arc::clone(self.0.start(topic.into(), &attachment).await.ok()?.description()?);
            let mut recent = lock(&self.0.descriptions.0);
            recent.truncate(KEPT - 1);
            recent.push_front((attachment, Arc::clone(&description)));
            Some(description)
        })
    }
}

/// Returns the part of a description that the metadata stores.
pub fn traits_of(description: &Description) -> Traits {
    let mut properties = Vec::new();
    for property in description.properties.iter().map(|it| property_of(*it)) {
        if !properties.contains(&property) {
            properties.push(property);
        }
    }
    let rule = |rule: &description::StateRule| StateRule {
        settings: rule.settings.iter().take(MAX_RULES).map(|it| (it.key.clone(), it.default.clone())).collect(),
        consequence: rule.consequence.clone(),
    };
    Traits {
        properties,
        needs: description.needs.map(|needs| HostGrants { clock: needs.clock, random: needs.random }),
        state_rules: description.state_rules.iter().take(MAX_RULES).map(rule).collect(),
        table_warning: description.table_warning.clone(),
    }
}

const fn property_of(declared: description::Property) -> Property {
    match declared {
        description::Property::ReadsJson => Property::ReadsJson,
        description::Property::ReadsFrames => Property::ReadsFrames,
        description::Property::KeepsKeys => Property::KeepsKeys,
        description::Property::ReplacesKeys => Property::ReplacesKeys,
        description::Property::KeepsValues => Property::KeepsValues,
        description::Property::KeepsTypes => Property::KeepsTypes,
        description::Property::Reshapes => Property::Reshapes,
        description::Property::Selects => Property::Selects,
        description::Property::Decrypts => Property::Decrypts,
        description::Property::IgnoresOrder => Property::IgnoresOrder,
        description::Property::JoinsTables => Property::JoinsTables,
        description::Property::StampsWindows => Property::StampsWindows,
    }
}
