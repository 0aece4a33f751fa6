//! Lists the topics with their plugins.

use super::ListOptions;
use millrace_api::TopicInfo;
use millrace_cli_base::client::Client;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, or_dash};
use millrace_cli_base::steps::behind_internal_topics;

/// `millrace topics`
pub fn list(ListOptions { internal, connection }: &ListOptions, output: &mut Output) -> Result<(), CliError> {
    let topics = Client::new(connection)?.topics()?;
    if connection.json {
        return output.json(&topics);
    }
    // Without the rows of the internal topics, a topic with a join would seem to have no plugin.
    let behind = behind_internal_topics(if *internal { &[] } else { topics.as_slice() });
    let row = |topic: TopicInfo| {
        let mut plugins = Vec::from_iter(topic.policies.iter().map(|policy| format!("(policy {})", policy.name)));
        plugins.extend(topic.plugins.into_iter().map(|one| one.plugin));
        plugins.extend(behind.get(&topic.name).into_iter().flatten().cloned());
        if let Some(newest) = topic.generations.iter().map(|one| one.generation).max() {
            plugins.push(format!("(generation {newest})"));
        }
        plugins.extend(topic.paused.iter().map(|name| format!("({name} is paused)")));
        let mirror = topic.mirror_of.iter().map(|source| format!("(mirror of {})", source.topic));
        let config: Vec<String> = match &topic.view_of {
            Some(source) => vec![format!("(view of {source})")],
            None => mirror.chain(topic.config.iter().map(|(key, value)| format!("{key}={value}"))).collect(),
        };
        vec![
            topic.name,
            topic.partitions.to_string(),
            topic.replication_factor.to_string(),
            or_dash(plugins.join(" ")),
            or_dash(config.join(" ")),
        ]
    };
    let listed = topics.into_iter().filter(|topic| *internal || !millrace_api::is_topic_of_brokers(&topic.name));
    output.table(&["topic", "partitions", "replicas", "plugins", "config"], listed.map(row));
    Ok(())
}
