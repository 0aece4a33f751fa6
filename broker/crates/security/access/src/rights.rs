//! The rights that attachments and connectors need. They are required of whoever adds one, and of its owner while it runs.

use crate::origins::named_topics;
use crate::{Caller, Operation, RecordHolder, Resource, ResourceType, origins};
use millrace_connector_config::{ConnectorSettings, CopiedAccess};
use millrace_metadata::{Attachment, Connector, ConnectorKind, Hook, Image, Policy, Query, Relation, Settings, Stage};
use millrace_model::{IntoOrdered as _, Message};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Component, Path, PathBuf};

pub use millrace_metadata::topic_of_file;

/// The purpose of the right that takes the place of that on a grant or a secret, if its path has `..`.
const PATH_WITH_PARENT: &str = "a path with ..";
/// The purpose of the right that a change of a hook needs.
pub(crate) const HOOKS: &str = "hooks";

/// An operation on a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Right {
    /// The operation.
    pub operation: Operation,
    /// The type of the resource.
    pub kind: ResourceType,
    /// Its name.
    pub name: String,
    /// What the right is needed for, if that is not obvious.
    pub purpose: Option<&'static str>,
}

impl Right {
    /// Returns the right to an operation on a resource.
    pub fn new(operation: Operation, Resource { kind, name }: Resource<'_>) -> Self {
        Self { operation, kind, name: name.to_owned(), purpose: None }
    }

    /// Returns a right on a topic or a view.
    pub fn topic(operation: Operation, name: &str) -> Self {
        Self::new(operation, Resource::topic(name))
    }

    /// Adds what it is needed for.
    #[must_use]
    pub fn needed_for(self, purpose: &'static str) -> Self {
        Self { purpose: Some(purpose), ..self }
    }

    /// Returns true if it opens a file, an address or a variable of the node's machine, or lets a hook get all of these.
    pub(crate) fn reaches_machine(&self) -> bool {
        matches!(self.kind, ResourceType::Grant | ResourceType::Secret)
            || matches!(self.purpose, Some(PATH_WITH_PARENT | HOOKS))
    }

    /// Returns its resource.
    pub fn resource(&self) -> Resource<'_> {
        Resource { kind: self.kind, name: &self.name }
    }
}

impl From<&Right> for Message {
    /// Writes it as in `DESCRIBE_CONFIGS on the topic "orders"`.
    fn from(right: &Right) -> Self {
        let operation = words(right.operation, '_').to_uppercase();
        let mut text = Self::own(format!("{operation} on the {}", words(right.kind, ' ')));
        if right.kind != ResourceType::Cluster {
            let name = format!("{:.300}", right.name);
            text.push(&format!(" {name:?}").into());
        }
        if let Some(purpose) = right.purpose {
            text.push(&Self::own(format!(" (for {purpose})")));
        }
        text
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Message::from(self))
    }
}

/// Returns the words of the name of a variant in lower case.
fn words(variant: impl fmt::Debug, separator: char) -> String {
    let mut text = String::new();
    for letter in format!("{variant:?}").chars() {
        text.extend((letter.is_uppercase() && !text.is_empty()).then_some(separator));
        text.push(letter.to_ascii_lowercase());
    }
    text
}

impl<'a> Resource<'a> {
    /// A plugin of the plugin store, in all its versions.
    pub const fn plugin(name: &'a str) -> Self {
        Self { kind: ResourceType::Plugin, name }
    }

    /// A policy.
    pub const fn policy(name: &'a str) -> Self {
        Self { kind: ResourceType::Policy, name }
    }

    /// A connector.
    pub const fn connector(name: &'a str) -> Self {
        Self { kind: ResourceType::Connector, name }
    }
}

/// Returns the topic whose records the plugins of this one get: the source of a view, or else [`topic_of_file`].
pub fn input<'a>(image: &'a Image, name: &'a str) -> &'a str {
    let view = image.topic(name).filter(|topic| topic.view_of.is_some());
    view.map_or_else(|| topic_of_file(name), |view| &image.source(view).name)
}

/// Returns the rights of an attachment to `topic`, whose [`input`] is `input`.
pub fn of_attachment(image: &Image, topic: &str, input: &str, attachment: &Attachment) -> Vec<Right> {
    use Operation::{Delete, Read, Write};
    if let Some(mark) = attachment.query_mark() {
        let results = image.topic(&mark.topic);
        let own = results.and_then(|results| results.build_numbered(mark.build)).map(|build| &*build.query);
        let query = own.or_else(|| results?.query());
        let mut rights = query.map(|query| of_query(&mark.topic, query)).unwrap_or_default();
        // A step runs for a moment after its query has changed.
        rights.extend(mark.source.iter().map(|source| Right::topic(Read, source)));
        rights.push(Right::topic(Write, &mark.topic));
        return rights;
    }
    let mut rights = vec![Right::topic(Read, input).needed_for("the records that the plugin gets")];
    if attachment.stage == Stage::Produce {
        rights.push(Right::topic(Write, input).needed_for("a plugin at the produce stage"));
    }
    rights.extend(own_outputs(topic, attachment).map(|output| Right::topic(Write, output).needed_for("an output")));
    rights.extend(
        attachment.dead_letters().map(|dead_letters| Right::topic(Write, dead_letters).needed_for("dead letters")),
    );
    rights.extend(attachment.lookup_table().map(|table| Right::topic(Read, &table.topic).needed_for("a table")));
    let inputs = attachment.follow.iter().flat_map(|follow| follow.open_inputs());
    rights.extend(inputs.map(|it| Right::topic(Read, &it.topic).needed_for("an input")));
    if attachment.follow.as_ref().is_some_and(|follow| follow.deletes_processed) && topic == input {
        rights.push(Right::topic(Delete, input).needed_for("keep = false"));
    }
    let holder = RecordHolder::Plugin { input: if input == topic_of_file(topic) { topic } else { input }, attachment };
    let mut indirect = to_read(image, holder, "records that an earlier step or plugin has passed on");
    indirect.retain(|new| rights.iter().all(|it| (it.operation, &it.name) != (new.operation, &new.name)));
    rights.append(&mut indirect);
    rights.append(&mut of_grants(attachment));
    rights
}

/// Returns the rights of the query that defines a topic. Each of its steps needs all of them.
pub fn of_query(topic: &str, query: &Query) -> Vec<Right> {
    let source = |name| Right::topic(Operation::Read, name).needed_for("a source of the query");
    let mut rights = Vec::from_iter(query.sources().into_iter().map(source));
    rights.push(Right::topic(Operation::Write, topic).needed_for("the results of the query"));
    let dead_letters = query.attachments().filter_map(Attachment::dead_letters).into_set();
    rights.extend(dead_letters.into_iter().map(|it| Right::topic(Operation::Write, it).needed_for("dead letters")));
    rights.extend(query.attachments().flat_map(of_grants));
    rights
}

/// Returns the rights to attach or to change a hook, or without one those to delete it. A hook can make anybody anything.
pub fn of_hook(hook: Option<&Hook>) -> Vec<Right> {
    let mut rights = vec![Right::new(Operation::Alter, Resource::CLUSTER).needed_for(HOOKS)];
    rights.extend(hook.iter().flat_map(|hook| of_grants(&hook.as_attachment())));
    rights
}

/// Returns the rights to replace the `old` version of a policy by a `new` one. Either can be missing.
///
/// A policy gets records before a topic's own plugins have masked them. So a user needs the rights with which it could remove
/// those, and only an administrator can have them on all future topics.
pub fn of_policy(image: &Image, is_admin: bool, old: Option<&Policy>, new: Option<&Policy>) -> Vec<Right> {
    let administer = Right::new(Operation::Alter, Resource::CLUSTER);
    let plugins = new.map_or(&[][..], |new| &new.attachments);
    if is_admin {
        return [administer].into_iter().chain(plugins.iter().flat_map(of_grants)).collect();
    }
    let operation = if new.is_some() { Operation::Alter } else { Operation::Delete };
    let mut rights = Vec::from_iter(new.or(old).map(|policy| Right::new(operation, Resource::policy(&policy.name))));
    if old.is_some_and(|old| old.owner().is_none()) {
        rights.push(administer.needed_for("a policy of the administrators"));
    } else if new.is_some_and(Policy::has_wildcard) {
        rights.push(administer.needed_for("a policy with * in its topics"));
    }
    // No override stops a policy, so a mere reader must not get that veto.
    let tables = plugins.iter().filter_map(Attachment::lookup_table).map(|table| table.topic.as_str());
    let pinned = tables.chain(plugins.iter().filter_map(Attachment::dead_letters));
    let purpose = "a policy, which keeps it from being deleted";
    rights.extend(pinned.map(|topic| Right::topic(Operation::AlterConfigs, topic).needed_for(purpose)));
    for topic in new.iter().flat_map(|new| &new.topics) {
        rights.push(Right::topic(Operation::AlterConfigs, topic).needed_for("a policy"));
        rights.extend(plugins.iter().flat_map(|plugin| of_attachment(image, topic, topic, plugin)));
    }
    rights
}

/// Returns the rights on the grants and the secrets of an attachment.
fn of_grants(attachment: &Attachment) -> Vec<Right> {
    let mut rights = Vec::new();
    rights.extend(attachment.grants.network.iter().map(|address| on_address("network", address)));
    rights.extend(attachment.grants.dirs.iter().map(|dir| on_directory(Operation::Read, dir)));
    rights.extend(attachment.grants.env.values().flat_map(|text| on_secrets(text)));
    // A node reads secrets under the same condition. The step of a query escapes what looks like a reference.
    if millrace_secrets::has_references(&attachment.config) {
        add_secrets(&serde_json::from_str(&attachment.config).unwrap_or_default(), &mut rights);
    }
    rights
}

/// Returns the rights on the grants and the secrets in the config of a connector.
pub fn of_settings(settings: &Settings) -> Vec<Right> {
    let items = |key: &str| {
        settings.get(key).into_iter().flat_map(|text| text.split(',')).map(str::trim).filter(|item| !item.is_empty())
    };
    let mut rights: Vec<_> = settings.values().flat_map(|text| on_secrets(text)).collect();
    rights.extend(items("grants.network").map(|address| on_address("network", address)));
    rights.extend(items("grants.listen").map(|address| on_address("listen", address)));
    rights.extend(items("grants.read").map(|dir| on_directory(Operation::Read, dir)));
    // A connector can also read a directory that it can write.
    let operations = [Operation::Read, Operation::Write];
    rights.extend(items("grants.write").flat_map(|dir| operations.map(|it| on_directory(it, dir))));
    rights.extend(items("grants.env").map(|name| on_secret(format!("env:{name}"))));
    let [acls, quotas] = CopiedAccess::is_asked(settings);
    rights.extend(acls.then(|| Right::new(Operation::Alter, Resource::CLUSTER).needed_for("copying ACLs")));
    rights.extend(quotas.then(|| Right::new(Operation::AlterConfigs, Resource::CLUSTER).needed_for("copying quotas")));
    let schemas = millrace_connector_config::CopiedSchemas::is_asked(settings);
    rights.extend(schemas.then(|| Right::new(Operation::Alter, Resource::CLUSTER).needed_for("importing schemas")));
    rights
}

/// Returns the rights on the topics that the config of a connector names. Others are checked when a task meets them.
pub fn of_named_topics(kind: ConnectorKind, settings: &Settings) -> Vec<Right> {
    let (settings, _) = ConnectorSettings::read(kind, settings);
    let operation = if kind == ConnectorKind::Source { Operation::Write } else { Operation::Read };
    let dead_letters =
        settings.dead_letter_topic.iter().map(|it| Right::topic(Operation::Write, it).needed_for("dead letters"));
    named_topics(kind, &settings).iter().map(|name| Right::topic(operation, name)).chain(dead_letters).collect()
}

/// Returns the rights to see what the plugins of a topic have reported: their refusals, logs and problems.
pub fn to_see_plugins(image: &Image, topic: &str) -> Vec<Right> {
    to_read(image, RecordHolder::Reports(topic), "records that its plugins have got")
}

/// Returns the rights to see the offsets of a connector.
pub fn to_see_connector(image: &Image, connector: &Connector) -> Vec<Right> {
    let topics = to_read(image, RecordHolder::Connector(connector), "the records of the connector");
    std::iter::once(Right::new(Operation::Read, Resource::connector(&connector.name))).chain(topics).collect()
}

/// Returns the rights to the records that a sink has got from a topic, beside READ on that topic. A view may have shown an owner of the sink
/// other records than it shows the caller.
pub fn to_see_as_owners(image: &Image, caller: &Caller, sink: &str, topic: &str) -> Vec<Right> {
    let sources = image.linked(&Relation::SourceOf(topic.to_owned()));
    let is_other = |owner: &String| caller.client().is_none_or(|client| client.principal != *owner);
    if sources.is_empty() || !image.linked(&Relation::OwnerOfConnector(sink.to_owned())).iter().any(is_other) {
        return Vec::new();
    }
    let purpose = "what a view has shown to another owner of the sink";
    sources.iter().map(|source| Right::topic(Operation::Read, source).needed_for(purpose)).collect()
}

/// Returns the rights on topics to see the records that the errors and the logs of a connector can quote.
pub fn to_see_quotes(image: &Image, caller: &Caller, connector: &Connector) -> Vec<Right> {
    let mut rights = to_read(image, RecordHolder::Connector(connector), "the records of the connector");
    let of_views = rights.iter().flat_map(|it| to_see_as_owners(image, caller, &connector.name, &it.name));
    rights.append(&mut of_views.collect());
    rights
}

/// Returns READ on each of the [`origins`] of a place.
pub fn to_read(image: &Image, holder: RecordHolder<'_>, purpose: &'static str) -> Vec<Right> {
    origins(image, holder).iter().map(|topic| Right::topic(Operation::Read, topic).needed_for(purpose)).collect()
}

/// Returns the rights to give records to the plugins behind an attachment's internal topic, which may have other owners.
pub fn of_later_steps(image: &Image, topic: &str, attachment: &Attachment) -> Vec<Right> {
    let (mut next, mut seen, mut rights) = (Vec::from_iter(attachment.next_steps(topic)), BTreeSet::new(), Vec::new());
    while let Some(step) = next.pop() {
        for later in image.topic(step).filter(|_| seen.insert(step)).into_iter().flat_map(|it| &it.attachments) {
            next.extend(later.next_steps(step));
            let targets = own_outputs(step, later).chain(later.dead_letters());
            rights.extend(targets.map(|it| Right::topic(Operation::Write, it).needed_for("a later step")));
        }
    }
    rights
}

/// Returns the outputs of an attachment that have ACLs of their own.
pub fn own_outputs<'a>(topic: &'a str, attachment: &'a Attachment) -> impl Iterator<Item = &'a str> {
    attachment.outputs.iter().map(String::as_str).filter(move |it| attachment.next_steps(topic).all(|step| step != *it))
}

fn add_secrets(value: &Value, rights: &mut Vec<Right>) {
    match value {
        Value::String(text) => rights.extend(on_secrets(text)),
        Value::Array(items) => items.iter().for_each(|item| add_secrets(item, rights)),
        Value::Object(fields) => fields.values().for_each(|field| add_secrets(field, rights)),
        _ => {}
    }
}

fn on_secrets(text: &str) -> Vec<Right> {
    let right = |reference: &str| {
        let Some(place) = reference.strip_prefix("file:") else { return on_secret(reference.to_owned()) };
        // Without a key, a reference gives the whole file. So the right is that on the file.
        let file = place.split_once(':').map_or(place, |(file, _)| file);
        plain(file).map_or_else(|right| right, |file| on_secret(format!("file:{}", file.display())))
    };
    millrace_secrets::references(text).map(right).collect()
}

fn on_secret(name: String) -> Right {
    Right { operation: Operation::Read, kind: ResourceType::Secret, name, purpose: None }
}

fn on_grant(operation: Operation, name: String) -> Right {
    Right { operation, kind: ResourceType::Grant, name, purpose: None }
}

fn on_address(key: &str, address: &str) -> Right {
    on_grant(Operation::Write, format!("{key}:{}", address.trim().to_ascii_lowercase()))
}

/// The name ends with a slash, so that the prefix `dir:/a/` covers `/a`, and not `/ab`.
fn on_directory(operation: Operation, dir: &str) -> Right {
    let right = |dir: PathBuf| on_grant(operation, format!("dir:{}", dir.join("").display()));
    plain(dir).map_or_else(|right| right, right)
}

/// Returns a path without `.` and repeated slashes. One with `..` could leave the prefix of an ACL, so it needs the right to make ACLs.
fn plain(path: &str) -> Result<PathBuf, Right> {
    match Path::new(path).components().any(|part| part == Component::ParentDir) {
        true => Err(Right::new(Operation::Alter, Resource::CLUSTER).needed_for(PATH_WITH_PARENT)),
        false => Ok(Path::new(path).components().collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn needed(key: &str, text: &str) -> Vec<String> {
        of_settings(&[(key.to_owned(), text.to_owned())].into()).iter().map(Right::to_string).collect()
    }

    #[test]
    fn every_reference_and_every_grant_needs_a_right() {
        let secrets = [r#"READ on the secret "env:A""#, r#"READ on the secret "file:/etc/db""#];
        assert_eq!(needed("url", "${topic}/${env:A}:${file:/etc//./db:password}"), secrets);
        assert_eq!(needed("grants.env", "A, "), secrets[..1]);
        assert_eq!(needed("grants.network", "DB:5432"), [r#"WRITE on the grant "network:db:5432""#]);
        assert_eq!(needed("grants.listen", "0.0.0.0:80"), [r#"WRITE on the grant "listen:0.0.0.0:80""#]);
        let both = [r#"READ on the grant "dir:/out/""#, r#"WRITE on the grant "dir:/out/""#];
        assert_eq!(needed("grants.write", "/out"), both);
        assert_eq!(needed("grants.read", "/out/"), both[..1]);
    }

    #[test]
    fn a_path_cannot_leave_the_prefix_of_an_acl() {
        let administrator = ["ALTER on the cluster (for a path with ..)"];
        assert_eq!(needed("url", "${file:/etc/mine/../yours:key}"), administrator);
        assert_eq!(needed("grants.read", "/mine/../yours"), administrator);
    }

    #[test]
    fn a_repartition_topic_belongs_to_the_topic_of_its_file() {
        assert_eq!(topic_of_file("__repartition.shop.orders.set-key"), "shop.orders");
        assert_eq!(topic_of_file("shop.orders"), "shop.orders");
    }
}
