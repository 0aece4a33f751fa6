//! Keeps a query from reading around a mask.
//!
//! A mask of `email` leaves a field `Email` as it is. A query that selects `email` must not find that one, and one that selects
//! `Email` must not give the field `email` a name which a later mask misses.

use millrace_files::TopicFile;
use millrace_files::query::Query;
use millrace_metadata::{Image, Property, Stage, topic_of_file};
use millrace_secrets::is_query_step;
use serde_json::Value;
use std::collections::BTreeSet;

/// Gives the queries of a file the names that plugins may hide: those of the file itself, and those that run before a record
/// is stored in one of its `sources`. `files` are all that are applied with it.
pub fn guard_names(file: &mut TopicFile, sources: &[&str], files: &[TopicFile], image: &Image) {
    let mut configs = Vec::new();
    for other in files {
        let is_own = topic_of_file(&other.name.value) == topic_of_file(&file.name.value);
        let is_source = sources.contains(&other.name.value.as_str());
        let plugins = other.plugins.iter().filter(|plugin| is_own || is_source && plugin.stage == Stage::Produce);
        configs.extend(plugins.filter(|plugin| !plugin.has(Property::KeepsValues)).map(|plugin| &plugin.config.value));
    }
    for name in sources {
        // A topic that is still to be created gets its policies then.
        let policies = image.policies().filter(|policy| image.topic(name).is_none() && policy.matches(name));
        let present = image.topic(name).into_iter().flat_map(|topic| topic.produce_plugins());
        let plugins = present.chain(policies.flat_map(|policy| &policy.attachments));
        configs.extend(plugins.filter(|plugin| !plugin.has(Property::KeepsValues)).map(|plugin| &plugin.config));
    }

    // Only a running plugin can tell which fields it hides, so each word in its config counts.
    let mut names = BTreeSet::new();
    for config in configs.into_iter().filter(|config| !is_query_step(config)) {
        add_words(&serde_json::from_str(config).unwrap_or_default(), &mut names);
    }
    let guard = |query: &mut Query| query.guarded_names.clone_from(&names);
    file.query.iter_mut().for_each(|written| guard(&mut written.query));
    file.plugins.iter_mut().filter_map(|plugin| plugin.query.as_deref_mut()).for_each(guard);
}

fn add_words(config: &Value, words: &mut BTreeSet<String>) {
    let words_of = |text: &str| {
        let parts = text.split(|character: char| !character.is_alphanumeric() && !matches!(character, '_' | '$'));
        parts.map(str::to_owned).collect::<Vec<_>>()
    };
    match config {
        Value::String(text) => words.extend(words_of(text)),
        Value::Array(elements) => elements.iter().for_each(|element| add_words(element, words)),
        Value::Object(members) => members.values().for_each(|member| add_words(member, words)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
