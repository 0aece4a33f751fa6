//! Finds the changes after which an aggregate has lost its state, or has one that no longer fits.
//!
//! A state belongs to the name of an attachment and to the topic that it reads. That can be an internal one, which
//! depends on the steps before it. So this module compares all steps of a topic file, and not one topic at a time.

mod roll_ups;

use super::hazards::configs::is_smaller;
use super::{Desired, Origin};
use millrace_api::{Hazard, HazardKind};
use millrace_config::builtin::{Builtin, runs_first_party};
use millrace_config::units;
use millrace_metadata::{Attachment, Follow, Image, is_merged, topic_of_file};
use millrace_model::{Message, message};
use millrace_plugin_host::zone_rules;
use serde_json::Value;
use std::collections::BTreeSet;

/// Returns the warnings about the aggregates of topic files whose inputs do not fit them.
pub(super) fn of_files(desired: &[Desired], before: &Image, after: &Image, builtins: &[Builtin]) -> Vec<Message> {
    let files: BTreeSet<&str> = desired.iter().map(|topic| topic_of_file(&topic.file.name.value)).collect();
    let mut warnings = Vec::new();
    for file in files {
        let old = steps(before, file, builtins);
        let new = steps(after, file, builtins);
        warnings.extend(changed_inputs(&old, &new));
        warnings.extend(new.iter().filter_map(|&step| roll_ups::misfit(step, before, after, builtins)));
    }
    warnings
}

/// Returns the warnings about the aggregates that have other inputs after a rollback.
pub(super) fn of_rollback(topic: &str, before: &Image, after: &Image, builtins: &[Builtin]) -> Vec<Message> {
    let file = topic_of_file(topic);
    changed_inputs(&steps(before, file, builtins), &steps(after, file, builtins))
}

/// Returns the states that the aggregates of a file lose or can no longer use, each with the name of its changelog.
pub(super) fn lost(
    file: &str,
    before: &Image,
    after: &Image,
    builtins: &[Builtin],
    origin: Origin,
) -> Vec<(Hazard, String)> {
    let old = steps(before, file, builtins);
    let new = steps(after, file, builtins);
    // The plugins that a rollback adds have their own states, so none is a successor.
    let mut added = new.clone();
    added.retain(|step| origin == Origin::Files && step.has_state() && step.within(&old).is_none());
    // A rollback cannot return to an internal topic that was left behind. Nor can it take a chain back to an earlier offset.
    let can_roll_back = old.iter().all(|step| step.topic == topic_of_file(step.topic) && !step.attachment.passes_on());
    let since =
        |image: &Image, step: FileStep<'_>| image.topic(step.topic)?.followed_since.get(&step.follow.name).copied();
    let mut lost = Vec::new();
    for &step in old.iter().filter(|step| step.has_state()) {
        let (text, is_written) = if step.within(&new).is_none_or(|kept| !kept.has_state()) {
            let successor = step.successor(&added);
            (loss(step, successor, can_roll_back), successor.is_some_and(|new| new.is_named_unlike(step)))
        } else if since(before, step) != since(after, step) {
            (message!("{} starts over, and loses its state", step.subject()), true)
        } else if let Some(misfit) = step.within(&new).and_then(|kept| misfit(step, kept)) {
            (misfit.text, !misfit.is_omitted)
        } else {
            continue;
        };
        let hazard =
            Hazard { topic: file.to_owned(), kind: HazardKind::State, omitted: !is_written, count: None, text };
        lost.push((hazard, step.follow.changelog(step.topic)));
    }
    lost
}

/// A plugin at the follow stage, with the topic that it reads.
#[derive(Clone, Copy)]
struct FileStep<'a> {
    topic: &'a str,
    attachment: &'a Attachment,
    follow: &'a Follow,
    is_first_party: bool,
}

/// How an aggregate groups records by time.
#[derive(PartialEq, Eq)]
enum WindowShape {
    Hopping {
        size: i64,
        every: i64,
    },
    Sliding(i64),
    /// The gap is left out, because open sessions continue with another one.
    Session,
    /// A zone is compared by its rules, because it can have several names.
    Calendar {
        unit: String,
        rules: Option<&'static [u8]>,
    },
}

/// Returns the steps that get the records of a topic. Those of a left-over repartition topic get none.
fn steps<'a>(image: &'a Image, file: &str, builtins: &[Builtin]) -> Vec<FileStep<'a>> {
    let mut steps: Vec<FileStep<'a>> = Vec::new();
    let mut topics = Vec::from_iter(image.topic(file));
    while let Some(topic) = topics.pop() {
        if steps.iter().any(|step| step.topic == topic.name) {
            continue;
        }
        for (attachment, follow) in topic.followers().filter(|(_, follow)| follow.query.is_none()) {
            let next = attachment.next_steps(&topic.name).filter(|name| topic_of_file(name) == file);
            topics.extend(next.filter_map(|name| image.topic(name)));
            steps.push(FileStep::new(&topic.name, attachment, follow, image, builtins));
        }
    }
    steps
}

/// Compares the aggregates of one file that keep their states.
fn changed_inputs(old: &[FileStep<'_>], new: &[FileStep<'_>]) -> Vec<Message> {
    let mut warnings = Vec::new();
    for &step in old.iter().filter(|step| step.has_state()) {
        if let Some(kept) = step.within(new).filter(|kept| kept.has_state()) {
            warnings.extend(other_inputs(step, kept));
        }
    }
    warnings
}

/// Returns a warning for each topic that an aggregate with a state gains, loses or gets in another way.
fn other_inputs(old: FileStep<'_>, new: FileStep<'_>) -> Vec<Message> {
    let inputs = old.follow.open_inputs().chain(new.follow.open_inputs());
    let topics: BTreeSet<&str> = inputs.map(|it| it.topic.as_str()).collect();
    let warning = |topic: &str| {
        let is_broadcast =
            |step: FileStep<'_>| step.follow.open_inputs().find(|it| it.topic == topic).map(|it| it.broadcast);
        let change = match (is_broadcast(old), is_broadcast(new)) {
            (Some(_), None) => message!("no longer reads {topic}, but keeps what it has stored of its records"),
            (None, Some(_)) => {
                message!("reads {topic} beginning at `from`, so records that it has had before count twice")
            }
            (was, is) if was == is => return None,
            _ => message!("has the earlier records of {topic} in other partitions than it now expects"),
        };
        Some(message!("{} {change}; to start with an empty state, give it another name", old.subject()))
    };
    topics.into_iter().filter(|topic| *topic != topic_of_file(old.topic)).filter_map(warning).collect()
}

/// Returns the warning about an aggregate whose state no plugin takes over.
fn loss(old: FileStep<'_>, successor: Option<FileStep<'_>>, can_roll_back: bool) -> Message {
    let name = &old.follow.name;
    let topic = old.topic;
    let empty = message!("starts with an empty state, which it rebuilds only from records that it reads again");
    let is_internal = topic != topic_of_file(topic);
    let reason = match successor {
        None => "it is removed; to prevent that, keep it attached".into(),
        Some(new) if new.topic == topic || is_internal && is_merged(new.topic) && new.follow.name != *name => {
            message!("it is renamed to {} and {empty}; to prevent that, write name = \"{name}\"", new.follow.name)
        }
        Some(new) if is_merged(new.topic) && !is_internal && new.follow.inputs.is_empty() => message!(
            "a step before it may change keys, so it reads {} and {empty}; if those steps change no keys, give them \
             `repartition = false`",
            new.topic
        ),
        Some(new) if is_merged(topic) => {
            message!("it reads {} instead of {topic} and {empty}; to prevent that, give it `partitions`", new.topic)
        }
        Some(new) => message!(
            "it reads {} instead of {topic} and {empty}; to prevent that, do not add, remove or rename steps before it",
            new.topic
        ),
    };
    let (windows, closing) = match old.windows() {
        Some(_) => {
            (" and its open windows", ", or first stop the producers and let an `idle-timeout` close the windows")
        }
        None => ("", ""),
    };
    let warning = message!(
        "{} loses its state{windows}, because {reason}{closing}",
        old.subject(),
        windows = Message::from(windows),
        closing = Message::from(closing)
    );
    if can_roll_back {
        message!("{warning}; afterwards, `millrace plugin rollback {topic}` can bring it back")
    } else {
        warning
    }
}

/// A state that an aggregate keeps and cannot use as before.
struct Misfit {
    text: Message,
    /// True if the config leaves out a key on which the state depends.
    is_omitted: bool,
}

fn misfit(old: FileStep<'_>, new: FileStep<'_>) -> Option<Misfit> {
    let subject = old.subject();
    let plugin = old.attachment.plugin.name.as_str();
    if old.is_other_plugin(new) {
        let other = &new.attachment.plugin.name;
        let text = message!(
            "{subject} becomes {other}, which gets the state of {plugin} and may misread it; to start with an empty \
             state, give it another name"
        );
        return Some(Misfit { text, is_omitted: false });
    }
    let loses = |key: &str| {
        let pointer = format!("/{key}");
        old.setting(&pointer).is_some_and(|old| new.setting(&pointer).is_none_or(|new| is_smaller(&old, &new)))
    };
    let (consequence, is_omitted) = if old.windows().zip(new.windows()).is_some_and(|(old, new)| old != new) {
        let consequence = "has open windows that do not fit its new `window`, so they may close with a part of their \
                           records, and the first new windows may lack earlier records";
        (Message::from(consequence), loses("window"))
    } else {
        let traits = new.attachment.traits();
        let is_changed = |setting: &(String, Option<String>)| !old.agrees_on(setting, new);
        let broken = traits.state_rules.iter().find(|rule| rule.settings.iter().any(is_changed))?;
        let mut settings = traits.state_rules.iter().flat_map(|rule| &rule.settings);
        (broken.consequence.clone().into(), settings.any(|setting| is_changed(setting) && loses(&setting.0)))
    };
    let text = message!(
        "{subject} {consequence}; to keep the results exact, give the new config to a second plugin with another name \
         and output"
    );
    Some(Misfit { text, is_omitted })
}

impl<'a> FileStep<'a> {
    fn new(
        topic: &'a str,
        attachment: &'a Attachment,
        follow: &'a Follow,
        image: &Image,
        builtins: &[Builtin],
    ) -> Self {
        let is_first_party = runs_first_party(builtins, image, &attachment.plugin);
        Self { topic, attachment, follow, is_first_party }
    }

    const fn has_state(self) -> bool {
        self.follow.state_bytes.is_some()
    }

    /// Returns true if its file gives it a `name`, and another one than the earlier step has. That is the way to start over.
    fn is_named_unlike(self, earlier: FileStep<'_>) -> bool {
        self.follow.name != earlier.follow.name && self.follow.name != self.attachment.plugin.name
    }

    fn subject(self) -> Message {
        message!("the plugin {} of {}", self.follow.name, topic_of_file(self.topic))
    }

    /// Returns the step with the same topic and name, which has the same offsets and state.
    fn within<'b>(self, steps: &[FileStep<'b>]) -> Option<FileStep<'b>> {
        steps.iter().copied().find(|it| it.topic == self.topic && it.follow.name == self.follow.name)
    }

    /// Returns the added step that most resembles this one. That decides only the wording of a warning.
    fn successor<'b>(self, added: &[FileStep<'b>]) -> Option<FileStep<'b>> {
        let likeness = |it: &FileStep<'_>| {
            [
                it.attachment.outputs.iter().any(|output| self.attachment.outputs.contains(output)),
                it.follow.name == self.follow.name,
                it.topic == self.topic && it.attachment.plugin.name == self.attachment.plugin.name,
            ]
        };
        let similar = added.iter().copied().filter(|it| !self.is_other_plugin(*it) && likeness(it).contains(&true));
        similar.max_by_key(likeness)
    }

    /// Returns true if the other step certainly is no version of this plugin. The versions of a user's plugin can have
    /// different names, because a component is named after its file.
    fn is_other_plugin(self, other: FileStep<'_>) -> bool {
        let is_any_first_party = self.is_first_party || other.is_first_party;
        let own = &self.attachment.plugin;
        let other = &other.attachment.plugin;
        own.name != other.name && own.hash != other.hash && is_any_first_party
    }

    /// Returns the value at a JSON pointer in the config.
    fn setting(self, pointer: &str) -> Option<Value> {
        serde_json::from_str::<Value>(&self.attachment.config).ok()?.pointer(pointer).cloned()
    }

    /// Returns true if another step has the same value for a key of the config. Durations are compared by their lengths.
    fn agrees_on(self, (key, default): &(String, Option<String>), other: FileStep<'_>) -> bool {
        let value = |step: FileStep<'_>| step.setting(&format!("/{key}")).unwrap_or_else(|| default.clone().into());
        let length = |value: &Value| units::duration(value.as_str()?).ok();
        let own = value(self);
        let other = value(other);
        own == other || length(&own).is_some_and(|own| Some(own) == length(&other))
    }

    /// Returns its windows in a form that is equal for those that an open window can continue in.
    fn windows(self) -> Option<WindowShape> {
        const DAY_MS: i64 = 86_400_000;
        Some(match self.attachment.traits().windows.clone()?.shape {
            millrace_metadata::WindowShape::Hopping { size, every } => WindowShape::Hopping { size, every },
            millrace_metadata::WindowShape::Sliding(size) => WindowShape::Sliding(size),
            millrace_metadata::WindowShape::Session(_) => WindowShape::Session,
            millrace_metadata::WindowShape::Calendar { unit, zone } => {
                let rules = zone_rules(zone.as_deref().unwrap_or("UTC")).ok();
                match unit == "day" && rules == zone_rules("UTC").ok() {
                    true => WindowShape::Hopping { size: DAY_MS, every: DAY_MS },
                    false => WindowShape::Calendar { unit, rules },
                }
            }
        })
    }
}
