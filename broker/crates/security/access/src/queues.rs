//! The dead letters of share groups. The node writes them, so whoever says where they go needs the rights to copy the records there.
//!
//! The default dead-letter topic needs no such rights and has no owner, because only those who may read the queue's topics can
//! read it (`access/derived.rs`).

use crate::{Authorizer, Caller, Denied, Operation, Right};
use millrace_config::kafka_keys::{COPIES_RECORD, DEAD_LETTER_TOPIC, UNLIMITED_HOLD, declared_topics, held_bytes};
use millrace_metadata::{Command, Image, QueueChange, Settings, default_dead_letter_topic};

/// Returns the dead-letter topic in the configs of a group, and whether its dead letters have the records.
pub fn dead_letter_settings(configs: &Settings) -> Option<(&str, bool)> {
    let topic = configs.get(DEAD_LETTER_TOPIC).map(|name| name.trim()).filter(|name| !name.is_empty())?;
    Some((topic, configs.get(COPIES_RECORD).is_none_or(|flag| !flag.trim().eq_ignore_ascii_case("false"))))
}

/// Returns the rights to write dead letters to a topic, with the records of other topics.
pub fn of_dead_letters<'a>(dead_letter_topic: &str, copied: impl IntoIterator<Item = &'a str>) -> Vec<Right> {
    let read = |topic| Right::topic(Operation::Read, topic).needed_for("the records in dead letters");
    copied
        .into_iter()
        .map(read)
        .chain([Right::topic(Operation::Write, dead_letter_topic).needed_for("dead letters")])
        .collect()
}

/// Returns the rights to hold back the retention of further topics, or up to another size. They are those to change the retention.
fn of_holds(image: &Image, group: &str, configs: &Settings) -> Vec<Right> {
    let bytes = held_bytes(configs);
    let before = image.group_config(group).filter(|before| held_bytes(before) == bytes);
    let is_new = |name: &&str| bytes > 0 && before.is_none_or(|before| declared_topics(before).all(|old| old != *name));
    let purpose = if bytes == UNLIMITED_HOLD { "a queue without `hold-retention = false`" } else { "hold-retention" };
    let right = |name: &str| {
        let source = image.topic(name).map_or(name, |topic| image.source(topic).name.as_str());
        Right::topic(Operation::AlterConfigs, source).needed_for(purpose)
    };
    declared_topics(configs).filter(is_new).map(right).collect()
}

impl Authorizer {
    /// Decides whether the caller may give a group these configs. Returns the command that makes it the owner of the group's dead
    /// letters, if it changes them. Topics that no config names are checked when a queue has a dead letter of
    /// them.
    ///
    /// # Errors
    /// Fails with the first right that is missing.
    pub fn require_queue(
        &self,
        image: &Image,
        caller: &Caller,
        group: &str,
        configs: &Settings,
    ) -> Result<Option<Command>, Denied> {
        self.require(image, caller, &of_holds(image, group, configs))?;
        let Some(wanted @ (topic, copies)) = dead_letter_settings(configs) else { return Ok(None) };
        let before = image.group_config(group).filter(|before| dead_letter_settings(before) == Some(wanted));
        if before.is_some() && image.queue_owner(group).is_none() && topic == default_dead_letter_topic(group) {
            return Ok(None);
        }
        let is_new = |name: &&str| before.is_none_or(|before| declared_topics(before).all(|old| old != *name));
        let mut needed = of_dead_letters(topic, declared_topics(configs).filter(|name| copies && is_new(name)));
        needed.retain(|right| before.is_none() || right.operation == Operation::Read);
        self.require(image, caller, &needed)?;
        let owner = self.owner(caller);
        let is_taken_over = before.is_none() && owner.as_ref() != image.queue_owner(group);
        Ok(is_taken_over.then(|| Command::Queue { group: group.to_owned(), change: QueueChange::SetOwner(owner) }))
    }
}
