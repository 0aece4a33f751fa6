//! Refuses topics whose names differ only in case, on a node whose file system ignores it. They would share their directories.
//!
//! This is no rule of the metadata, because other nodes may have other file systems. So it only gives the better message,
//! and `storage` keeps such a topic from taking the directory of another one.

use millrace_metadata::{ApplyError, Command, Image};
use millrace_model::{IntoOrdered as _, message};
use std::collections::BTreeMap;

/// Fails if a command creates a topic whose name differs from another one only in case.
pub(super) fn check(image: &Image, command: &Command) -> Result<(), ApplyError> {
    let mut created = Vec::new();
    add_created(command, &mut created);
    if created.is_empty() {
        return Ok(());
    }
    let mut names: BTreeMap<String, &str> =
        image.topics().map(|topic| (topic.name.to_ascii_lowercase(), topic.name.as_str())).into_map();
    for name in created {
        if *names.entry(name.to_ascii_lowercase()).or_insert(name) != name {
            let reason = message!(
                "the name {name:?} differs from that of another topic only in case, which the file system of this node \
                 ignores; choose another name, or keep the data on a case-sensitive volume"
            );
            return Err(ApplyError::Request { reason });
        }
    }
    Ok(())
}

fn add_created<'a>(command: &'a Command, names: &mut Vec<&'a str>) {
    match command {
        Command::CreateTopics { topics } => names.extend(topics.iter().map(|topic| topic.name.as_str())),
        Command::All(commands) => commands.iter().for_each(|command| add_created(command, names)),
        _ => {}
    }
}
