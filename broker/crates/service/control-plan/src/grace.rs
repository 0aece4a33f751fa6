//! Refuses a new plugin with windows whose config does not say how long they wait.
//!
//! A plugin cannot correct a result that it has written, so no default is safe: a short one leaves records out, and a long
//! one delays every result.

use super::Desired;
use millrace_config::Problem;
use millrace_metadata::{Attachment, Image, Traits, topic_of_file};
use millrace_model::message;
use serde_json::{Value, json};

const GRACE: &str = "grace";

/// Returns a problem for each plugin of a topic that lacks `grace`, unless it already runs without. `before` is the image before the plan.
pub(super) fn check(topic: &Desired, before: &Image) -> Vec<Problem> {
    let file = topic_of_file(&topic.file.name.value);
    let mut problems = Vec::new();
    for (plugin, attachment) in topic.file.plugins.iter().zip(&topic.attachments) {
        let Some((follow, table)) = attachment.follow.as_ref().zip(table_without_grace(attachment)) else { continue };
        let mut present = before.topics_of_file(file).flat_map(|topic| &topic.attachments);
        let runs_without = present.any(|old| {
            old.follow.as_ref().is_some_and(|old| old.name == follow.name)
                && (old.config == attachment.config || table_without_grace(old).is_some())
        });
        if !runs_without {
            problems.push(plugin.config.place.problem(message!(
                "{name} cannot correct a result that it has written, so it must know how long to wait for delayed records; \
                 add grace = \"1m\" to {table}, or whatever delay your records can have. Results come that much later, and \
                 records with a longer delay are late",
                name = follow.name
            )));
        }
    }
    problems
}

/// Returns the table of an aggregate's config in which `grace` is missing, if there is one.
fn table_without_grace(attachment: &Attachment) -> Option<String> {
    attachment.follow.as_ref()?.state_bytes?;
    let traits = attachment.traits();
    let mut settings = traits.state_rules.iter().flat_map(|rule| &rule.settings);
    let is_required = settings.any(|(key, default)| key == GRACE && default.is_none());
    let has_windows = traits.windows.as_ref().is_some_and(|windows| windows.grace_ms == 0);
    if !is_required && !has_windows {
        return None;
    }

    let config: Value = serde_json::from_str(&attachment.config).ok()?;
    if is_required {
        return config.get(GRACE).is_none().then(|| "config".to_owned());
    }
    // A plugin in Rust can have the table of the SDK's windows under any key.
    let has_shape = |table: &Value| Traits::in_config(&json!({ "window": table }).to_string()).windows.is_some();
    let (key, _) = config.as_object()?.iter().find(|(_, table)| table.get(GRACE).is_none() && has_shape(table))?;
    Some(format!("config.{key}"))
}
