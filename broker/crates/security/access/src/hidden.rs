//! Takes the names of the topics that a caller may not describe out of errors, warnings and problems.
//!
//! These texts are written without a caller, as a [`Message`]. The ports [render](HiddenTopics::render) it for one, and search only its
//! operands. A text that a plugin writes, that Kafka's protocol carries or that the metadata stores is one operand. So is any
//! other `String`, which keeps a text from leaking if its author has not thought of hidden topics.
//!
//! A text about one topic can name another only if a view, a query, a plugin, a connector or a
//! queue connects the two, or if their names collide. Only such topics are hidden. Any other topic has no effect on the
//! result, so a topic with the name `state` garbles nobody else's sentences, and a caller cannot find out which names
//! exist.

use crate::origins::parents;
use crate::queues::dead_letter_settings;
use crate::{Authorizer, Caller, Operation, RecordHolder, Resource, origins};
use millrace_config::kafka_keys::declared_topics;
use millrace_metadata::security::Owner;
use millrace_metadata::{DEAD_LETTER_TOPIC, Image, topic_of_file};
use millrace_model::{IntoOrdered as _, Message};
use millrace_secrets::HIDDEN;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

/// The topics that must not be named in the response to one request.
#[derive(derive_more::Debug)]
#[debug("HiddenTopics")]
pub struct HiddenTopics<'a> {
    authorizer: &'a Authorizer,
    image: &'a Image,
    caller: &'a Caller,
    request: &'a str,
    /// They are only searched for when a text has the name of a topic that the caller may not describe.
    names: OnceCell<BTreeSet<String>>,
    /// Whether a dependent is stopped. Its problem can name a topic that no longer exists.
    has_stops: OnceCell<bool>,
}

/// The topics that one topic file, connector or queue connects.
struct Connected {
    topics: BTreeSet<String>,
    /// Whether the caller can get texts about it, whatever its rights on those topics are.
    is_seen: bool,
}

impl Authorizer {
    /// Returns true if there can be topics that the caller may not describe.
    pub fn hides_topics_from(&self, caller: &Caller) -> bool {
        self.is_enforced() && self.is_subject(caller)
    }

    /// Returns the topics that are hidden from a caller. Those that occur in the text of its `request` are not.
    pub fn hidden_topics<'a>(&'a self, image: &'a Image, caller: &'a Caller, request: &'a str) -> HiddenTopics<'a> {
        HiddenTopics { authorizer: self, image, caller, request, names: OnceCell::new(), has_stops: OnceCell::new() }
    }
}

impl HiddenTopics<'_> {
    /// Replaces the hidden names in a foreign text or in a name.
    pub fn hide(&self, text: &str) -> String {
        self.render(&text.to_owned().into())
    }

    /// Returns the text of a message without the hidden names, and without the internal topics and the steps that contain one.
    pub fn render(&self, message: &Message) -> String {
        if !self.authorizer.hides_topics_from(self.caller) {
            return message.to_string();
        }
        let mut shown = String::with_capacity(message.len());
        let mut start = 0;
        for piece in message.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator).trim_end_matches('.');
            // Own words can complete a name, as in `{topic}.dlq`, so a word with any part of an operand is searched.
            let is_own = message.is_own(start..start + word.len());
            let is_hidden = !is_own && self.topics_in(word).into_iter().any(|name| self.is_hidden(name));
            start += piece.len();
            shown.push_str(if is_hidden { HIDDEN } else { word });
            shown.push_str(piece.get(word.len()..).unwrap_or_default());
        }
        shown
    }

    /// Returns the names of topics that a word may stand for or contain.
    fn topics_in<'w>(&'w self, word: &'w str) -> Vec<&'w str> {
        let mut names = vec![word];
        if self.image.topic(word).is_some() && !word.starts_with("__") {
            return names;
        }
        // A partition or a subject is named after its topic.
        let is_suffix = |end: &str| matches!(end, "key" | "value") || end.parse::<u32>().is_ok();
        names.extend(word.rsplit_once('-').filter(|(_, end)| is_suffix(end)).map(|(topic, _)| topic));
        // A changelog can belong to a repartition topic, which belongs to a file.
        for parent in parents(self.image, word) {
            names.extend([parent, topic_of_file(parent)]);
        }
        // The name of a step on another topic ends with that of its file, with underscores for dots.
        let ends = word.match_indices("_of_").filter_map(|(at, infix)| word.get(at + infix.len()..));
        names.extend(ends.filter_map(|end| self.image.colliding_topic(end)).map(|topic| topic.name.as_str()));
        names
    }

    fn is_hidden(&self, name: &str) -> bool {
        let has_stops = || *self.has_stops.get_or_init(|| self.image.topics().any(|it| !it.stops.is_empty()));
        let may_be_topic = self.image.topic(name).is_some() || has_stops();
        let is_candidate = may_be_topic && !name.starts_with("__") && !self.sees(Resource::topic(name));
        is_candidate && self.names.get_or_init(|| self.search()).contains(name)
    }

    fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorizer.would_allow(self.image, self.caller, operation, resource)
    }

    fn sees(&self, resource: Resource<'_>) -> bool {
        self.may(Operation::Describe, resource) || self.may(Operation::DescribeConfigs, resource)
    }

    fn owns(&self, owner: Option<&Owner>) -> bool {
        owner.zip(self.caller.client()).is_some_and(|(owner, client)| owner.principal == client.principal)
    }

    /// Returns the topics that are connected with what the caller sees or has named, and whose names it has no way to know.
    fn search(&self) -> BTreeSet<String> {
        // The request can be JSON, in which a name can follow an escape.
        let request = self.request.replace("\\n", " ").replace("\\t", " ");
        let asked = request.split(is_separator).map(str::to_owned).into_set();
        let mut known = asked.clone();
        let all = self.connections(&asked, &mut known);

        let mut by_topic = BTreeMap::<&str, Vec<&Connected>>::new();
        for connected in &all {
            connected.topics.iter().for_each(|name| by_topic.entry(name).or_default().push(connected));
        }
        let mut next: Vec<_> = all.iter().filter(|it| it.is_seen).collect();
        let mut reached = BTreeSet::new();
        while let Some(connected) = next.pop() {
            for name in connected.topics.iter().filter(|name| reached.insert(*name)) {
                next.extend(by_topic.remove(name.as_str()).unwrap_or_default());
            }
        }
        // The refusal of a new topic names the one with which it collides.
        for word in &asked {
            if let Some(topic) = self.image.colliding_topic(word)
                && (self.may(Operation::Create, Resource::topic(word))
                    || self.may(Operation::Create, Resource::CLUSTER))
            {
                reached.insert(&topic.name);
            }
        }
        reached.into_iter().filter(|name| !known.contains(*name)).cloned().into_set()
    }

    /// Returns all that connects topics. Adds the names to `known` that the caller can read in a config, or has written there.
    fn connections(&self, asked: &BTreeSet<String>, known: &mut BTreeSet<String>) -> Vec<Connected> {
        let image = self.image;
        let mut all = Vec::new();
        for topic in image.topics() {
            let file = topic_of_file(&topic.name);
            let mut topics = image.topics_in_file(topic);
            let mut owners = topic.attachments.iter().map(|it| &it.owner).chain(topic.query().map(|it| &it.owner));
            let is_owner = owners.any(|owner| self.owns(owner.as_ref()));
            if is_owner || self.may(Operation::DescribeConfigs, Resource::topic(file)) {
                known.extend(topics.iter().cloned().chain([file.to_owned()]));
            }
            let is_seen = is_owner || asked.contains(file) || self.sees(Resource::topic(file));
            topics.extend([file.to_owned(), image.source(topic).name.clone()]);
            if is_seen {
                topics.extend(origins(image, RecordHolder::Reports(&topic.name)));
            }
            all.push(Connected { topics, is_seen });
        }
        for connector in image.connectors() {
            let resource = Resource::connector(&connector.name);
            let mut topics = origins(image, RecordHolder::Connector(connector));
            topics.extend(connector.spec.settings.get(DEAD_LETTER_TOPIC).map(|name| name.trim().to_owned()));
            let is_owner = self.owns(connector.spec.owner.as_ref());
            if is_owner || self.may(Operation::DescribeConfigs, resource) {
                known.extend(topics.iter().cloned());
            }
            all.push(Connected { topics, is_seen: is_owner || self.sees(resource) });
        }
        for (group, configs) in image.group_configs() {
            let dead_letters = dead_letter_settings(configs).map(|(topic, _)| topic);
            let topics = declared_topics(configs).chain(dead_letters).map(str::to_owned).into_set();
            if self.may(Operation::DescribeConfigs, Resource::group(group)) {
                known.extend(topics.iter().cloned());
            }
            all.push(Connected { topics, is_seen: self.sees(Resource::group(group)) });
        }
        all
    }
}

/// Returns true for a character that no name of a topic has.
const fn is_separator(letter: char) -> bool {
    !(letter.is_ascii_alphanumeric() || matches!(letter, '.' | '_' | '-'))
}
