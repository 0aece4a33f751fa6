//! Compares topic files with the cluster metadata, and returns the commands that bring the metadata in line with the
//! files.
//!
//! This module performs no I/O. A topic file describes its topic completely: configs and plugins that it does not
//! contain are removed. Topics without a file do not change. No plan deletes a topic or removes partitions.

use super::document::Located;
use super::follow::{self, StateLimits};
use super::problem::{Problem, Problems};
use super::repartition::{self, REPARTITION_PREFIX};
use super::secrets;
use super::suggest::nearest;
use super::topic::{Component, PluginUse, TopicFile};
use super::units::exact_bytes;
use super::warnings;
use millrace_metadata::{
    ApplyError, Attachment, Command, ContentHash, Follow, HostGrants, Image, Limits, MetadataVersion, NewPartitions,
    NewTopic, Placement, Plugin, PluginReference, Topic,
};
use millrace_model::{NodeId, PartitionId, Random, TopicId};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The beginning of the version of a component from a file.
const FILE_VERSION: &str = "0.0.0+";

/// A component that a topic file names by path. The broker already has its bytes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Upload {
    /// The topic file.
    pub file: String,
    /// The path as the topic file writes it.
    pub path: String,
    /// The hash of the component.
    pub hash: ContentHash,
    /// Its size in bytes.
    pub size: u64,
}

/// The desired state of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Desired {
    /// The topic file.
    pub file: TopicFile,
    /// The plugins in the order of the file, with their components resolved.
    pub attachments: Vec<Attachment>,
    /// Components that must be registered first.
    pub register: Vec<Plugin>,
}

/// The values for topic files that do not set them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defaults {
    /// `num.partitions`.
    pub partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
}

/// How a value changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// The value is added.
    Create,
    /// The value is replaced.
    Change,
    /// The value is removed.
    Remove,
}

impl Action {
    /// Returns how a value changes, or `None` if it exists neither before nor after.
    pub const fn between(before: &Option<Value>, after: &Option<Value>) -> Option<Self> {
        match (before, after) {
            (Some(_), Some(_)) => Some(Self::Change),
            (None, Some(_)) => Some(Self::Create),
            (Some(_), None) => Some(Self::Remove),
            (None, None) => None,
        }
    }

    /// Returns the name that tables and JSON show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Change => "change",
            Self::Remove => "remove",
        }
    }
}

/// One value that differs between the topic files and the broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// The topic, or `connector NAME`.
    pub topic: String,
    /// How the value changes.
    pub action: Action,
    /// The name of the value: `partitions`, `replication-factor`, a config key, `plugin[0]` or `plugin[0].config`.
    pub what: String,
    /// The current value, in the notation of topic files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Value>,
    /// The value in the topic file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Value>,
}

/// The differences, and the commands that remove them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The differences in the order of the files, those of views last.
    pub differences: Vec<Difference>,
    /// The commands. They must be proposed as one, so that all take effect or none.
    pub commands: Vec<Command>,
    /// Topics that have plugins but no topic file. They keep their plugins.
    pub unnamed: Vec<String>,
    /// The new plugins at the stage follow of topics that exist, each with its topic.
    pub new_followers: Vec<(Arc<Topic>, Follow)>,
    /// Consequences that the differences do not show.
    pub warnings: Vec<String>,
}

/// Resolves the components that topic files name.
///
/// # Errors
/// Fails with a problem for each plugin that does not exist.
pub fn resolve(files: Vec<TopicFile>, image: &Image, uploads: &[Upload]) -> Result<Vec<Desired>, Problems> {
    let mut problems = Vec::new();
    let mut all = Vec::new();
    for file in files {
        let mut desired = Desired { attachments: Vec::new(), register: Vec::new(), file };
        for plugin in &desired.file.plugins {
            // An older node would give the plugin the reference, which it might use as its key.
            if image.version() < MetadataVersion::V7 && secrets::has_references(&plugin.config.value) {
                let reason = "references to secrets need metadata version 7; raise it when all nodes are upgraded";
                problems.push(plugin.config.place.problem(reason));
            }
            match component(&plugin.component, image, uploads) {
                Ok((reference, register)) => {
                    desired.attachments.push(attachment(&desired.file.name.value, plugin, reference, image.version()));
                    desired.register.extend(register);
                }
                Err(problem) => problems.push(problem),
            }
        }
        all.push(desired);
    }
    Problems::check(problems)?;
    Ok(all)
}

/// Returns the plugin that a file names, and its entry for the registry if that has none yet.
///
/// # Errors
/// Fails if there is no such plugin.
pub fn component(
    component: &Located<Component>,
    image: &Image,
    uploads: &[Upload],
) -> Result<(PluginReference, Option<Plugin>), Problem> {
    let place = &component.place;
    match &component.value {
        Component::Registered { name, version } => {
            let found = newest(image, name, version.as_deref()).map_err(|reason| place.problem(reason))?;
            Ok((reference(found), None))
        }
        Component::File(path) => {
            let upload = uploads
                .iter()
                .find(|upload| upload.file == place.file && upload.path == *path)
                .ok_or_else(|| place.problem(format!("the component {path} was not uploaded")))?;
            let entry = entry_for(path, upload);
            let same = image.plugins().filter(|known| known.hash == entry.hash);
            match same.min_by_key(|known| known.name != entry.name) {
                Some(known) => Ok((reference(known), None)),
                None => Ok((reference(&entry), Some(entry))),
            }
        }
    }
}

/// Returns the reference to a plugin of the registry.
pub fn reference(plugin: &Plugin) -> PluginReference {
    PluginReference { name: plugin.name.clone(), version: plugin.version.clone(), hash: plugin.hash }
}

/// Returns the name of the plugin in a file.
fn name_of_file(path: &str) -> String {
    let stem = path.rsplit(['/', '\\']).next().unwrap_or(path).trim_end_matches(".wasm").to_lowercase();
    let legal = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let name: String = stem.chars().map(legal).take(64).collect();
    if name.is_empty() { "plugin".to_owned() } else { name }
}

/// A component from a file gets the name of the file, and a version made from the hash of its content.
fn entry_for(path: &str, upload: &Upload) -> Plugin {
    let content: String = upload.hash.to_string().chars().take(12).collect();
    Plugin {
        name: name_of_file(path),
        version: format!("{FILE_VERSION}{content}"),
        hash: upload.hash,
        size: upload.size,
    }
}

/// Returns the newest version of a plugin that begins with the wanted version.
pub(super) fn newest<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, String> {
    let fits = |version: &str| match wanted {
        None => true,
        Some(wanted) => version == wanted || version.strip_prefix(wanted).is_some_and(|rest| rest.starts_with('.')),
    };
    let named =
        || image.plugins().filter(|plugin| plugin.name == name).filter(|plugin| numbers(&plugin.version).is_some());
    let found = named().filter(|plugin| fits(&plugin.version)).max_by_key(|plugin| numbers(&plugin.version));
    found.map(|plugin| &**plugin).ok_or_else(|| {
        let versions: Vec<&str> = named().map(|plugin| plugin.version.as_str()).collect();
        match (versions.is_empty(), wanted) {
            (true, _) => {
                let names: BTreeSet<&str> = image.plugins().map(|plugin| plugin.name.as_str()).collect();
                let hint = match nearest(name, names.iter().copied()) {
                    Some(near) => format!("did you mean {near}?"),
                    None => format!("push it with: millrace plugin push FILE.wasm --name {name}"),
                };
                let names = names.into_iter().collect::<Vec<_>>().join(", ");
                let names = if names.is_empty() { "none" } else { &names };
                format!("the registry has no plugin {name}; {hint} (plugins in the registry: {names})")
            }
            (false, wanted) => format!(
                "the registry has no version {} of {name}; it has {}",
                wanted.unwrap_or("with a number"),
                versions.join(", ")
            ),
        }
    })
}

fn numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|part| part.parse().ok()).collect()
}

fn attachment(topic: &str, plugin: &PluginUse, reference: PluginReference, version: MetadataVersion) -> Attachment {
    let mut dead_letter_topic = plugin.has_dead_letters().then(|| match &plugin.dead_letter_topic {
        Some(named) => named.value.clone(),
        None => format!("{topic}-dead-letters"),
    });
    let follow = plugin.follow.as_ref().map(|options| Follow {
        // The position is stored under this name, so it must not depend on what else is in the registry.
        name: options.name.clone().unwrap_or_else(|| match &plugin.component.value {
            Component::Registered { name, .. } => name.clone(),
            Component::File(path) => name_of_file(path),
        }),
        from: options.from,
        dead_letter_topic: dead_letter_topic.take(),
        state_bytes: options.state.as_ref().map(|state| state.value),
        table: options.table.as_ref().map(|table| table.value.clone()),
        deletes_processed: options.keep.as_ref().is_some_and(|keep| !keep.value),
        rate: options.rate,
        standby: options.standby,
        time: options.time,
        retracts: options.retracts,
    });
    Attachment {
        plugin: reference,
        stage: plugin.stage,
        config: plugin.config.value.clone(),
        limits: Limits {
            memory_bytes: plugin.memory,
            time_ms: u32::try_from(plugin.time.as_micros().div_ceil(1000)).unwrap_or(u32::MAX),
            failures: plugin.failures,
        },
        on_fault: plugin.on_fault,
        grants: plugin.grants.clone(),
        outputs: plugin.follow.as_ref().map(|options| options.outputs.value.clone()).unwrap_or_default(),
        follow,
        dead_letter_topic,
        host_grants: (version >= MetadataVersion::V7).then_some(plugin.host_grants),
    }
}

impl Plan {
    /// Compares the files with an image. Every command is applied to a copy of the image, so the cluster accepts the
    /// plan unless its metadata changes in between.
    ///
    /// # Errors
    /// Fails with a problem for each change that is impossible, with its place in the file.
    pub fn new(
        desired: &[Desired],
        image: &Image,
        defaults: Defaults,
        state_limits: StateLimits,
        random: &dyn Random,
    ) -> Result<Self, Problems> {
        let mut plan = Self::default();
        let mut problems = Vec::new();
        let mut tried = image.clone();
        // A view may be in the same files as its source.
        let (views, topics): (Vec<_>, Vec<_>) = desired.iter().partition(|topic| topic.file.view_of.is_some());
        for topic in topics.into_iter().chain(views) {
            let step = check_kind(&topic.file, image).and_then(|()| match image.topic(&topic.file.name.value) {
                None => create(topic, &tried, defaults, random),
                Some(existing) => change(topic, existing, &tried, random),
            });
            let outcome = step.and_then(|(differences, commands)| {
                if commands.is_empty() {
                    return Ok((differences, commands, tried.clone()));
                }
                let (next, answer) = tried.apply(tried.index() + 1, &Command::All(commands.clone()));
                answer.map(|_| (differences, commands, next)).map_err(|error| refused(&topic.file, &error))
            });
            match outcome {
                Ok((differences, commands, next)) => {
                    plan.differences.extend(differences);
                    plan.commands.extend(commands);
                    tried = next;
                }
                Err(problem) => problems.push(problem),
            }
        }
        if problems.is_empty() {
            problems = follow::check(desired, &tried);
            problems.extend(desired.iter().filter_map(|topic| {
                let reason = repartition::check_unused(&topic.file.name.value, &topic.attachments, image).err()?;
                Some(topic.file.name.place.problem(reason))
            }));
            problems.extend(state_limits.check(desired, image, &tried).err());
        }
        Problems::check(problems)?;
        let is_named = |topic: &Topic| desired.iter().any(|it| it.file.name.value == topic.name);
        let unnamed = image.topics().filter(|topic| !topic.attachments.is_empty() && !is_named(topic));
        plan.unnamed = unnamed.map(|topic| topic.name.clone()).collect();
        for wanted in desired {
            let Some(planned) = tried.topic(&wanted.file.name.value) else { continue };
            let topic = image.topic(&planned.name);
            plan.warnings.extend(warnings::of_change(topic.map(|topic| &**topic), planned, &tried));
            let Some(topic) = topic else { continue };
            let follows = wanted.attachments.iter().filter_map(|attachment| attachment.follow.clone());
            let new = follows.filter(|follow| !topic.followed_since.contains_key(&follow.name));
            plan.new_followers.extend(new.map(|follow| (Arc::clone(topic), follow)));
        }
        Ok(plan)
    }

    /// Returns the plan that gives a topic the plugins that it had before their last change.
    ///
    /// # Errors
    /// Fails with the reason if it had none, if a plugin at the stage produce or fetch would be removed, or if they cannot be attached any more.
    pub fn rollback(topic: &Topic, image: &Image, state_limits: StateLimits) -> Result<Self, String> {
        let attachments = topic.previous_attachments.clone();
        // Without its plugins, a topic or a view would show what they hide.
        if attachments.is_empty() {
            return Err("it has no earlier plugins; to remove plugins, apply a topic file without them".to_owned());
        }
        // A topic can have the same plugin several times, for example to mask different fields. A new version in a file may have another name.
        let is_file = |it: &Attachment| it.plugin.version.starts_with(FILE_VERSION);
        let keeps = |is_same: &dyn Fn(&Attachment) -> bool, stage| {
            let count = |all: &[Attachment]| all.iter().filter(|it| it.stage == stage && is_same(it)).count();
            count(&attachments) >= count(&topic.attachments)
        };
        let remains = |it: &Attachment| {
            keeps(&|other| other.plugin.name == it.plugin.name, it.stage) || is_file(it) && keeps(&is_file, it.stage)
        };
        if let Some(removed) = topic.attachments.iter().find(|it| it.follow.is_none() && !remains(it)) {
            return Err(format!(
                "that would remove {}; to remove it, apply a topic file without it",
                removed.plugin.name
            ));
        }
        attachments.iter().try_for_each(|attachment| image.check_links(&topic.name, attachment))?;
        repartition::check_unused(&topic.name, &attachments, image)?;
        let mut differences = Differences::of(&topic.name);
        differences.attachments(&topic.attachments, &attachments);
        let command = Command::SetAttachments { topic: topic.id, attachments };
        let (after, applied) = image.apply(image.index() + 1, &command);
        applied.map_err(|error| error.to_string())?;
        state_limits.check_images(image, &after)?;
        let warnings = after.topic(&topic.name).map(|planned| warnings::of_change(Some(topic), planned, &after));
        let warnings = warnings.unwrap_or_default();
        Ok(Self { differences: differences.all, commands: vec![command], warnings, ..Self::default() })
    }

    /// Returns true if there are no differences.
    pub const fn is_empty(&self) -> bool {
        self.differences.is_empty()
    }
}

type PlannedPart = Result<(Vec<Difference>, Vec<Command>), Problem>;

/// Refuses to turn a topic into a view, a view into a topic, or a view into one of another topic. Its consumers would not notice.
fn check_kind(file: &TopicFile, image: &Image) -> Result<(), Problem> {
    let Some(existing) = image.topic(&file.name.value) else { return Ok(()) };
    let source = existing.view_of.map(|_| image.source(existing).name.as_str());
    let wanted = file.view_of.as_ref();
    if source == wanted.map(|of| of.value.as_str()) {
        return Ok(());
    }
    let found = source.map_or_else(|| "a topic of its own".to_owned(), |source| format!("a view of {source}"));
    let reason = format!("{} exists and is {found}; delete it first", existing.name);
    Err(wanted.map_or(&file.name.place, |of| &of.place).problem(reason))
}

/// Returns the placement of a new topic.
fn placement(
    file: &TopicFile,
    image: &Image,
    defaults: Defaults,
    random: &dyn Random,
    differences: &mut Differences<'_>,
) -> Result<Placement, Problem> {
    if let Some(of) = &file.view_of {
        let source =
            image.topic(&of.value).ok_or_else(|| of.place.problem(format!("there is no topic {}", of.value)))?;
        differences.push("view of", None, Some(of.value.as_str().into()));
        return Ok(Placement::View { of: source.id });
    }
    if let Some(Located { value: lists, .. }) = &file.replica_assignment {
        differences.push("replica-assignment", None, Some(lists.clone().into()));
        return Ok(Placement::Assigned((0..).map(PartitionId::new).zip(node_ids(lists)).collect()));
    }
    let partitions = file.partitions.as_ref().map_or(defaults.partitions, |found| found.value);
    let factor = file.replication_factor.as_ref().map_or(defaults.replication_factor, |found| found.value);
    differences.push("partitions", None, Some(partitions.into()));
    differences.push("replication-factor", None, Some(factor.into()));
    Ok(Placement::Spread { partitions, factor, seed: random.u64() })
}

fn node_ids(lists: &[Vec<i32>]) -> Vec<Vec<NodeId>> {
    lists.iter().map(|ids| ids.iter().copied().map(NodeId::new).collect()).collect()
}

fn create(topic: &Desired, image: &Image, defaults: Defaults, random: &dyn Random) -> PlannedPart {
    let name = &topic.file.name.value;
    let mut differences = Differences::of(name);
    let placement = placement(&topic.file, image, defaults, random, &mut differences)?;
    differences.configs(&BTreeMap::new(), &topic.file.configs());
    differences.attachments(&[], &topic.attachments);
    let mut commands = registrations(topic, image);
    commands.push(Command::CreateTopics {
        topics: vec![NewTopic {
            id: topic_id(random),
            name: name.clone(),
            placement,
            config: topic.file.configs(),
            attachments: topic.attachments.clone(),
        }],
    });
    Ok((differences.all, commands))
}

fn change(topic: &Desired, existing: &Topic, image: &Image, random: &dyn Random) -> PlannedPart {
    let mut differences = Differences::of(&topic.file.name.value);
    let mut commands = registrations(topic, image);
    partitions(topic, existing, random, &mut differences, &mut commands)?;
    let configs = topic.file.configs();
    if existing.config != configs {
        differences.configs(&existing.config, &configs);
        let set = configs.into_iter().map(|(key, text)| (key, Some(text))).collect();
        commands.push(Command::SetTopicConfig { topic: existing.id, set, replace: true });
    }
    if existing.attachments != topic.attachments {
        check_names(topic, existing)?;
        differences.attachments(&existing.attachments, &topic.attachments);
        let attachments = topic.attachments.clone();
        commands.push(Command::SetAttachments { topic: existing.id, attachments });
    }
    // A component that no topic uses is not registered.
    if differences.all.is_empty() {
        commands.clear();
    }
    Ok((differences.all, commands))
}

/// Refuses to give a component at the stage follow another name only because of the name of its file. It would process all records again.
fn check_names(topic: &Desired, existing: &Topic) -> Result<(), Problem> {
    let is_kept = |name: &str| topic.attachments.iter().flat_map(|it| &it.follow).any(|follow| follow.name == name);
    for (plugin, attachment) in topic.file.plugins.iter().zip(&topic.attachments) {
        let (Component::File(_), Some(options), Some(Follow { name, .. })) =
            (&plugin.component.value, &plugin.follow, &attachment.follow)
        else {
            continue;
        };
        if options.name.is_some() || existing.followed_since.contains_key(name) {
            continue;
        }
        let mut same = existing.followers().filter(|(old, _)| old.plugin.hash == attachment.plugin.hash);
        if let Some((_, Follow { name: old, .. })) = same.find(|(_, old)| !is_kept(&old.name)) {
            return Err(plugin.component.place.problem(format!(
                "this component runs as {old}; write name = \"{old}\" to continue at its position, or name = \"{name}\" to begin anew"
            )));
        }
    }
    Ok(())
}

fn partitions(
    topic: &Desired,
    existing: &Topic,
    random: &dyn Random,
    differences: &mut Differences<'_>,
    commands: &mut Vec<Command>,
) -> Result<(), Problem> {
    let there = existing.partitions.len();
    if let Some(factor) = &topic.file.replication_factor {
        let now = existing.replication_factor();
        if usize::try_from(factor.value).ok() != Some(now) {
            let reason = format!("the partitions have {now} replicas; change that with `millrace cluster reassign`");
            return Err(factor.place.problem(reason));
        }
    }
    let (wanted, assignment) = match (&topic.file.replica_assignment, &topic.file.partitions) {
        (Some(Located { value: lists, place }), _) => {
            let lists = node_ids(lists);
            if let Some(((index, moved), _)) =
                existing.numbered().zip(&lists).find(|((_, it), ids)| it.target() != **ids)
            {
                let brokers: Vec<_> = moved.target().into_iter().map(NodeId::get).collect();
                let reason = format!(
                    "partition {index} is on the brokers {brokers:?}; move it with `millrace cluster reassign`"
                );
                return Err(place.problem(reason));
            }
            let total = Located { value: i32::try_from(lists.len()).unwrap_or(i32::MAX), place: place.clone() };
            (total, lists.get(there..).map(<[_]>::to_vec))
        }
        (None, Some(wanted)) => (wanted.clone(), None),
        (None, None) => return Ok(()),
    };
    let total = usize::try_from(wanted.value).unwrap_or_default();
    if total != there && existing.name.starts_with(REPARTITION_PREFIX) {
        let advice = "to begin anew, give this plugin another name";
        return Err(wanted.place.problem(format!("the keys and their state are in {there} partitions; {advice}")));
    }
    if total < there {
        let reason = format!("the topic has {there} partitions; partitions can be added, but not removed");
        return Err(wanted.place.problem(reason));
    }
    if total > there {
        differences.push("partitions", Some(there.into()), Some(total.into()));
        let more = NewPartitions { topic: existing.id, total: wanted.value, assignment, seed: random.u64() };
        commands.push(Command::CreatePartitions { topics: vec![more] });
    }
    Ok(())
}

fn registrations(topic: &Desired, image: &Image) -> Vec<Command> {
    let mut new: Vec<&Plugin> = Vec::new();
    for plugin in &topic.register {
        if image.plugin(&plugin.name, &plugin.version).is_none() && !new.contains(&plugin) {
            new.push(plugin);
        }
    }
    new.into_iter().cloned().map(Command::RegisterPlugin).collect()
}

/// Converts the error of a command to a problem at the responsible key.
fn refused(file: &TopicFile, error: &ApplyError) -> Problem {
    match (error, &file.replication_factor) {
        (ApplyError::NotEnoughBrokers { factor, brokers }, Some(asked)) => {
            asked.place.problem(format!("{factor} replicas need {factor} brokers, but the cluster has {brokers}"))
        }
        (ApplyError::ReplicaAssignment { .. }, _) => {
            file.replica_assignment.as_ref().map_or(&file.name.place, |lists| &lists.place).problem(error.to_string())
        }
        (ApplyError::IsView { .. }, _) => file.view_of.as_ref().unwrap_or(&file.name).place.problem(error.to_string()),
        _ => file.name.place.problem(error.to_string()),
    }
}

struct Differences<'a> {
    topic: &'a str,
    all: Vec<Difference>,
}

impl<'a> Differences<'a> {
    const fn of(topic: &'a str) -> Self {
        Self { topic, all: Vec::new() }
    }

    fn push(&mut self, what: impl Into<String>, before: Option<Value>, after: Option<Value>) {
        let Some(action) = Action::between(&before, &after) else { return };
        self.all.push(Difference { topic: self.topic.to_owned(), action, what: what.into(), before, after });
    }

    fn configs(&mut self, before: &BTreeMap<String, String>, after: &BTreeMap<String, String>) {
        let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
        for key in keys {
            let (old, new) = (before.get(key), after.get(key));
            if old != new {
                self.push(key, old.map(|text| text.as_str().into()), new.map(|text| text.as_str().into()));
            }
        }
    }

    fn attachments(&mut self, before: &[Attachment], after: &[Attachment]) {
        for (at, old, new) in paired(before, after) {
            for (name, value) in PARTS {
                let (before, after) = (old.and_then(value), new.and_then(value));
                if before != after {
                    self.push(format!("plugin[{at}]{name}"), before, after);
                }
            }
            self.host_grants(at, [old, new]);
            self.with_secrets(format!("plugin[{at}].config"), [old, new].map(|one| Some(one?.config.clone())));
            self.with_secrets(
                format!("plugin[{at}].env"),
                [old, new].map(|one| Some(json!(one?.grants.env).to_string())),
            );
            if let (Some(old), Some(new)) = (old, new)
                && old.plugin.to_string() == new.plugin.to_string()
                && old.plugin.hash != new.plugin.hash
            {
                let hash = |one: &Attachment| Some(one.plugin.hash.to_string().into());
                self.push(format!("plugin[{at}].hash"), hash(old), hash(new));
            }
        }
    }

    /// Adds the grants for the clock and for random numbers, unless the cluster has no such grants yet.
    fn host_grants(&mut self, at: usize, attachments: [Option<&Attachment>; 2]) {
        if attachments.iter().flatten().all(|one| one.host_grants.is_none()) {
            return;
        }
        let grants = attachments.map(|one| one.map(|one| one.host_grants.unwrap_or(HostGrants::ALL)));
        for (name, has) in [("clock", grants.map(|it| Some(it?.clock))), ("random", grants.map(|it| Some(it?.random)))]
        {
            let [before, after] = has.map(|has| has.filter(|has| *has).map(Value::from));
            if before != after {
                self.push(format!("plugin[{at}].{name}"), before, after);
            }
        }
    }

    /// Compares two JSON objects, and adds them without their secrets.
    fn with_secrets(&mut self, what: String, objects: [Option<String>; 2]) {
        let [old, new] = objects.map(|object| object.filter(|object| object != "{}"));
        if old != new {
            let after = new.map(|new| secrets::hide(&new, old.as_deref()));
            self.push(what, old.map(|old| secrets::hide(&old, None)), after);
        }
    }
}

/// Pairs the attachments before and after a change, each pair with its position in the newer list that has it. At the stage follow they belong
/// together by their names, otherwise by their order.
fn paired<'a>(
    before: &'a [Attachment],
    after: &'a [Attachment],
) -> Vec<(usize, Option<&'a Attachment>, Option<&'a Attachment>)> {
    let name = |one: &'a Attachment| one.follow.as_ref().map(|follow| &follow.name);
    let (mut left, mut pairs): (Vec<_>, _) = (before.iter().enumerate().collect(), Vec::new());
    for (at, new) in after.iter().enumerate() {
        let old = left.iter().position(|(_, old)| name(old) == name(new)).map(|found| left.remove(found).1);
        pairs.push((at, old, Some(new)));
    }
    left.into_iter().map(|(at, old)| (at, Some(old), None)).chain(pairs).collect()
}

type PartOf = fn(&Attachment) -> Option<Value>;

/// The parts of an attachment in the notation of topic files. Empty parts have no value.
const PARTS: [(&str, PartOf); 20] = [
    ("", |one| Some(one.plugin.to_string().into())),
    (".stage", |one| Some(one.stage.name().into())),
    (".on-fault", |one| Some(one.on_fault.name().into())),
    (".limits", |one| {
        let time = format!("{}ms", one.limits.time_ms);
        Some(json!({"memory": exact_bytes(one.limits.memory_bytes), "time": time}))
    }),
    (".limits.failures", |one| one.limits.failures.map(Into::into)),
    (".network", |one| Some(one.grants.network.clone()).filter(|all| !all.is_empty()).map(Into::into)),
    (".dirs", |one| Some(one.grants.dirs.clone()).filter(|all| !all.is_empty()).map(Into::into)),
    (".name", |one| one.follow.as_ref().map(|follow| follow.name.as_str().into())),
    (".outputs", |one| one.follow.as_ref().map(|_| one.outputs.clone().into())),
    (".from", |one| one.follow.as_ref().map(|follow| follow.from.to_string().into())),
    (".dead-letter-topic", |one| one.dead_letters().map(Into::into)),
    (".keep", |one| one.follow.as_ref()?.deletes_processed.then_some(false.into())),
    (".rate", |one| one.follow.as_ref()?.rate.map(Into::into)),
    (".standby", |one| one.follow.as_ref()?.standby.then_some(true.into())),
    (".retract", |one| one.follow.as_ref()?.retracts.then_some(true.into())),
    (".late", |one| one.follow.as_ref()?.time.keeps_late.then_some("dead-letter".into())),
    (".idle-timeout", |one| Some(format!("{}ms", one.follow.as_ref()?.time.idle_timeout_ms?).into())),
    (".upstream-idle", |one| Some(format!("{}ms", one.follow.as_ref()?.time.upstream_idle_ms?).into())),
    (".state", |one| Some(exact_bytes(one.follow.as_ref()?.state_bytes?).into())),
    (".table", |one| {
        let table = one.follow.as_ref()?.table.as_ref()?;
        Some(json!({"topic": table.topic, "memory": exact_bytes(table.memory_bytes)}))
    }),
];

/// Returns the id for a new topic. Kafka avoids ids whose base64 form begins with a dash, because tools would take them for options.
pub fn topic_id(random: &dyn Random) -> TopicId {
    loop {
        let id = random.uuid();
        if id.as_bytes().first().is_some_and(|byte| byte >> 2 != 62) {
            return TopicId::new(id);
        }
    }
}
