//! Reads the committed state of an aggregate, by partition and key. Every node can do that.

use super::PluginService;
use millrace_access::{Caller, RecordHolder};
use millrace_api::{StateAnswer, StateEntry, StateQuery, as_json};
use millrace_control::{ControlError, index, required};
use millrace_follow::{IndexEntry, IndexKind};
use millrace_metadata::{Image, Topic};
use millrace_model::message;
use std::sync::Arc;

impl PluginService {
    /// Returns the first entries of a plugin's state that match a query. The plugin may also be attached to an internal
    /// topic of the topic's file.
    ///
    /// # Errors
    /// Fails if there is no such state or partition, if the query is invalid, or if the index has no answer yet.
    pub async fn read_state(
        &self,
        caller: &Caller,
        topic: &str,
        name: &str,
        query: &StateQuery,
    ) -> Result<StateAnswer, ControlError> {
        self.guard.authorize_records(caller, topic, RecordHolder::Topic(topic))?;
        let image = self.metadata.image();
        let missing = || ControlError::NoState { topic: topic.to_owned(), name: name.to_owned() };
        let (attached_to, changelog) = find_state(&image, topic, name).ok_or_else(missing)?;
        for place in [attached_to, changelog] {
            self.guard.authorize_records(caller, topic, RecordHolder::Topic(&place.name))?;
        }
        self.guard.authorizer().audit_read_of(&image, caller, ("state", topic), RecordHolder::Topic(&changelog.name));
        let query = index::query_of(query, topic, changelog)?;
        let page = required(&self.indexes)?.read(changelog.id, IndexKind::Changelog, query).await;
        let page = page.map_err(|error| index::failure(&message!("the state of {name}"), error))?;
        let shown = |entry: &IndexEntry| StateEntry {
            expires: entry.expires(),
            key: as_json(Some(&entry.key)),
            partition: entry.partition.get(),
            value: as_json(entry.record().and_then(|record| record.value())),
        };
        Ok(StateAnswer {
            complete: page.is_complete,
            entries: page.entries.iter().map(shown).collect(),
            next: index::next_of(&page),
            offsets: index::offsets_of(&page),
        })
    }
}

/// Returns the topic to which an aggregate is attached, and its changelog.
fn find_state<'a>(image: &'a Image, topic: &'a str, name: &str) -> Option<(&'a Arc<Topic>, &'a Arc<Topic>)> {
    image.topics_of_file(topic).find_map(|topic| {
        let (_, follow) = topic.followers().find(|(_, follow)| follow.name == name && follow.state_bytes.is_some())?;
        Some((topic, image.topic(&follow.changelog(&topic.name))?))
    })
}
