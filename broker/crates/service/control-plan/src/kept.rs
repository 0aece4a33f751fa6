//! The values that stay although a file lacks them, because a command or a Kafka tool has set them.
//!
//! They are added to the parsed file. So all later checks see the topic as it will be, and the comparison finds no difference.

use crate::{Desired, Plan};
use millrace_api::KeptValue;
use millrace_files::query::Definition;
use millrace_files::{Located, TopicFile, queue};
use millrace_metadata::{FileSubject, Image};
use std::collections::BTreeMap;

/// Adds the configs of a topic and of its queues that stay to its file, and returns them.
pub fn add_to_file(file: &mut TopicFile, image: &Image) -> Vec<KeptValue> {
    let name = &file.name.value;
    let mut kept = Vec::new();
    if let Some(topic) = image.topic(name) {
        let subject = FileSubject::Topic(name.clone());
        // A query is always from a file, and so are the configs that it has given its topic.
        let implied = topic.query().map(|query| Definition::of_topic(query).configs).unwrap_or_default();
        for (key, value) in &topic.config {
            let is_from_file = implied.get(key) == Some(value) || image.is_from_file(&subject, key, value);
            if !is_from_file && !file.config.contains_key(key) {
                file.config.insert(key.clone(), Located { value: value.clone(), place: file.name.place.clone() });
                kept.push(KeptValue { topic: name.clone(), what: key.clone(), value: value.clone() });
            }
        }
    }
    for queue in &mut file.queues {
        let group = &queue.group.value;
        let subject = FileSubject::Queue(group.clone());
        let changes = queue.changes();
        for (_, key) in queue::keys() {
            let Some(value) = image.group_config(group).and_then(|configs| configs.get(key)) else { continue };
            // A file also stores some of its defaults, and then lacks nothing.
            let is_implied = changes.get(key).is_some_and(|own| own.as_ref() == Some(value));
            if !is_implied && !image.is_from_file(&subject, key, value) && !queue.configs.contains_key(key) {
                queue.configs.insert(key, Located { value: value.clone(), place: queue.group.place.clone() });
                kept.push(KeptValue { topic: name.clone(), what: of_queue(group, key), value: value.clone() });
            }
        }
    }
    kept
}

fn of_queue(group: &str, key: &str) -> String {
    format!("queue[{group}].{key}")
}

impl Plan {
    /// Notes which configs of a topic and of its queues its file sets, as far as the caller may change those.
    pub fn note_file(
        &mut self,
        Desired { file, .. }: &Desired,
        image: &Image,
        may_alter: &dyn Fn(&FileSubject) -> bool,
    ) {
        let name = &file.name.value;
        let is_kept = |what: &str| self.kept.iter().any(|kept| kept.topic == *name && kept.what == what);
        let mut configs = file.configs();
        configs.retain(|key, _| !is_kept(key));
        let mut all = vec![(FileSubject::Topic(name.clone()), configs)];
        for queue in &file.queues {
            let group = &queue.group.value;
            let set = queue.changes().into_iter().filter_map(|(key, value)| Some((key, value?)));
            let own: BTreeMap<_, _> = set.filter(|(key, _)| !is_kept(&of_queue(group, key))).collect();
            all.push((FileSubject::Queue(group.clone()), own));
        }
        let allowed = all.into_iter().filter(|(subject, _)| may_alter(subject));
        self.commands.extend(allowed.filter_map(|(subject, values)| image.noting_file(subject, &values)));
    }
}
