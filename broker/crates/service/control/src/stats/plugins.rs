//! Finds the problems and the figures that belong to an attached plugin.

use millrace_metadata::{Attachment, QUERY_STAGE, Topic};
use millrace_metrics::PluginUsage;
use millrace_problems::{Code, Problem};

/// Returns true if the problem keeps a plugin from processing records.
pub fn halts(problem: &Problem) -> bool {
    problem.code == Code::PluginHalted.name() || problem.code == Code::RightMissing.name()
}

/// Finds the usage of an attachment among those of its topic. Each stage numbers the attachments of a plugin on its own.
/// The steps of its query follow its attachments.
pub fn usage_of<'a>(
    topic: &Topic,
    position: usize,
    mut of_topic: impl Iterator<Item = &'a PluginUsage>,
) -> Option<&'a PluginUsage> {
    if let Some(step) = position.checked_sub(topic.attachments.len()) {
        return of_topic.find(|it| it.stage == QUERY_STAGE && it.attachment as usize == step + 1);
    }
    usage_with_policies(topic, topic.policy_plugins().count() + position, of_topic)
}

/// Like [`usage_of`], for a position among the plugins of the topic's policies and then its attachments.
pub fn usage_with_policies<'a>(
    topic: &Topic,
    position: usize,
    mut of_topic: impl Iterator<Item = &'a PluginUsage>,
) -> Option<&'a PluginUsage> {
    let all = || topic.policy_plugins().chain(&topic.attachments);
    let Attachment { plugin, stage, .. } = all().nth(position)?;
    let nth = all().take(position + 1).filter(|it| it.plugin == *plugin && it.stage == *stage).count();
    let plugin = plugin.to_string();
    of_topic.find(|it| it.plugin == plugin && it.stage == stage.name() && it.attachment as usize == nth)
}
