//! The settings of the connector `mirror`. They have the names of MirrorMaker 2 (KIP-382).

use super::fields::{Definition, field, for_plugin};
use super::mirror_schemas::{self, CopiedSchemas};
use super::mirror_security::{self, misplaced_protocol};
use super::{ConnectorSettings, Converter, DEAD_LETTERS, Reader, whole_names};
use millrace_config::kafka_keys::list_items;
use millrace_metadata::{Settings, check_topic_name};
use millrace_plugin_types::FieldType::{Boolean, Integer, Text, Texts};
use millrace_plugin_types::{Address, Field, FieldProblem};
use regex::Regex;
use std::time::Duration;

const SOURCE: &str = "source.cluster.bootstrap.servers";
const TARGET: &str = "target.cluster.bootstrap.servers";
const ACLS: &str = "sync.topic.acls.enabled";
const QUOTAS: &str = "sync.quotas.enabled";

const FIELDS: [Definition; 19] = [
    (SOURCE, Texts, None, "Brokers of the cluster from which topics are copied to this one."),
    (TARGET, Texts, None, "Brokers of the cluster to which topics of this one are copied."),
    ("source.cluster.alias", Text, None, "The name of the source cluster, with which the names of the copies begin."),
    ("target.cluster.alias", Text, None, "The name of the target cluster. Topics that came from it are not copied."),
    (
        "replication.policy.class",
        Text,
        Some("DefaultReplicationPolicy"),
        "With IdentityReplicationPolicy, the copies have the names of their originals.",
    ),
    ("replication.policy.separator", Text, Some("."), "The text between an alias and the name of a topic."),
    ("topics", Texts, Some(".*"), "Patterns for the names of the topics to copy."),
    ("topics.exclude", Texts, Some(r".*[-.]internal,.*\.replica"), "Patterns for topics that are not copied."),
    ("groups", Texts, Some(".*"), "Patterns for the consumer groups whose offsets are copied."),
    ("groups.exclude", Texts, Some("console-consumer-.*,connect-.*,__.*"), "Patterns for groups that are left out."),
    ("config.properties.exclude", Texts, None, "Patterns for topic configs that are not copied."),
    ("sync.topic.configs.enabled", Boolean, Some("true"), "Whether the configs of topics are copied."),
    ("sync.group.offsets.enabled", Boolean, Some("true"), "Whether the offsets of groups are copied."),
    (
        "refresh.topics.interval.seconds",
        Integer,
        Some("10"),
        "How often it looks for new topics, partitions and configs.",
    ),
    ("sync.group.offsets.interval.seconds", Integer, Some("5"), "How often it copies the offsets of groups."),
    (ACLS, Boolean, Some("false"), "Whether the ACLs of the source are copied to this cluster."),
    (QUOTAS, Boolean, Some("false"), "Whether the quotas of the source are copied to this cluster."),
    ("sync.topic.acls.interval.seconds", Integer, Some("30"), "How often it copies ACLs and quotas."),
    (
        "replication.factor",
        Integer,
        Some("-1"),
        "The replicas of the topics that it creates; -1 is the target's default.",
    ),
];

/// Returns the definitions of the settings of a mirror.
pub fn mirror_fields() -> Vec<Field> {
    FIELDS.iter().map(field).chain(mirror_schemas::fields()).chain(mirror_security::fields()).collect()
}

/// Patterns for whole names.
#[derive(Clone, Debug, Default)]
struct Patterns(Vec<Regex>);

impl Patterns {
    fn contain(&self, name: &str) -> bool {
        self.0.iter().any(|pattern| pattern.is_match(name))
    }
}

/// The parts of the names of copies.
#[derive(Clone, Debug)]
struct Aliases {
    source: String,
    target: String,
    separator: String,
}

/// Whether a mirror copies ACLs and quotas.
#[derive(Clone, Copy, Debug)]
pub struct CopiedAccess {
    /// `sync.topic.acls.enabled`
    pub acls: bool,
    /// `sync.quotas.enabled`
    pub quotas: bool,
    /// The time between two copies.
    pub interval: Duration,
}

impl CopiedAccess {
    /// Returns whether a config asks for ACLs, and for quotas. Anything but `false` counts, so no spelling avoids the need for a right.
    pub fn is_asked(settings: &Settings) -> [bool; 2] {
        [ACLS, QUOTAS].map(|key| settings.get(key).is_some_and(|text| !text.trim().eq_ignore_ascii_case("false")))
    }
}

/// The settings of a mirror. `broker/docs/connectors/mirror.md` describes them.
#[derive(Clone, Debug)]
pub struct MirrorSettings {
    /// True if this cluster is the target, and false if it is the source.
    pub is_inbound: bool,
    /// Brokers of the other cluster.
    pub bootstrap: Vec<Address>,
    /// The replication factor of new topics, unless it is the target's default.
    pub factor: Option<i16>,
    /// The time between two looks at the topics.
    pub topics_interval: Duration,
    /// The time between two copies of the groups' offsets, if they are copied.
    pub groups_interval: Option<Duration>,
    /// Whether ACLs and quotas are copied.
    pub access: CopiedAccess,
    /// How schemas are imported, if they are.
    pub schemas: Option<CopiedSchemas>,
    aliases: Option<Aliases>,
    /// What is included, and what is excluded.
    topics: [Patterns; 2],
    groups: [Patterns; 2],
    /// `None` if no config is copied.
    excluded_configs: Option<Patterns>,
}

impl Reader<'_> {
    fn patterns(&mut self, key: &str) -> Patterns {
        Patterns(self.parsed(key, |text| list_items(text).map(whole_names).collect()).unwrap_or_default())
    }

    pub(super) fn seconds(&mut self, key: &str) -> Duration {
        Duration::from_secs(self.integer(key, 1, 86_400).unwrap_or(1))
    }

    fn aliases(&mut self) -> Option<Aliases> {
        let is_identity = self.parsed("replication.policy.class", |class| match class.rsplit('.').next() {
            Some("DefaultReplicationPolicy") => Ok(false),
            Some("IdentityReplicationPolicy") => Ok(true),
            _ => Err("must be DefaultReplicationPolicy or IdentityReplicationPolicy".to_owned()),
        });
        if is_identity != Some(false) {
            return None;
        }
        let separator = self.text("replication.policy.separator").unwrap_or(".").to_owned();
        let [source, target] = ["source.cluster.alias", "target.cluster.alias"].map(|key| {
            let alias = self.text(key).unwrap_or_default().to_owned();
            if alias.is_empty() {
                self.complain(
                    key,
                    "missing: name both clusters, or set replication.policy.class to IdentityReplicationPolicy",
                );
            } else if alias.contains(&separator) || check_topic_name(&format!("{alias}{separator}a")).is_err() {
                self.complain(key, format!("must be valid in the name of a topic, and must not contain {separator:?}"));
            }
            alias
        });
        if !source.is_empty() && source == target {
            self.complain("target.cluster.alias", "must differ from source.cluster.alias");
        }
        Some(Aliases { source, target, separator })
    }

    /// Complains about settings that users would rely on, and that a mirror does not have.
    fn refuse_for_mirror(&mut self, common: &ConnectorSettings) {
        let unchanged = "a mirror copies all records as they are; use a view or a plugin at the follow stage";
        let used = [
            ("transforms", !common.transforms.is_empty()),
            ("key.converter", common.converters[0] != Converter::Bytes || common.typed.parts[0].converter().is_some()),
            (
                "value.converter",
                common.converters[1] != Converter::Bytes || common.typed.parts[1].converter().is_some(),
            ),
            ("errors.tolerance", common.tolerates),
            (DEAD_LETTERS, common.dead_letter_topic.is_some()),
        ];
        used.iter().filter(|(_, is_used)| *is_used).for_each(|(key, _)| self.complain(key, unchanged));
        for (key, text) in self.settings {
            if let Some(reason) = misplaced_protocol(key, text, self.text(SOURCE).is_some()) {
                self.complain(key, reason);
            } else if key.ends_with(".blacklist") || ["topic", "topics.regex", "topic.prefix"].contains(&key.as_str()) {
                self.complain(key, "a mirror selects with topics, topics.exclude, groups and groups.exclude");
            } else if key.starts_with(super::TOPIC_CREATION) {
                self.complain(
                    key,
                    "the copies get the partitions and configs of their originals, and replication.factor",
                );
            }
        }
    }
}

impl MirrorSettings {
    /// Reads the settings other than those of security, and also returns their problems. None is secret, and a reference would show its secret in the name of a topic.
    pub fn read(settings: &Settings, common: &ConnectorSettings) -> (Self, Vec<FieldProblem>) {
        let mut all = settings.clone();
        all.extend(for_plugin(&mirror_fields(), settings));
        let mut reader = Reader::new(&all);
        let is_inbound = reader.text(SOURCE).is_some();
        if is_inbound == reader.text(TARGET).is_some() {
            let reason = format!("set either {SOURCE} or {TARGET}; the other side is this cluster");
            reader.complain(TARGET, reason);
        }
        let addresses = |text: &str| list_items(text).map(str::parse).collect::<Result<Vec<Address>, _>>();
        let bootstrap = reader.parsed(if is_inbound { SOURCE } else { TARGET }, addresses).unwrap_or_default();
        let granted = addresses(reader.text("grants.network").unwrap_or_default()).unwrap_or_default();
        if let Some(address) = bootstrap.iter().find(|address| !granted.contains(address)) {
            let reason = format!("{address} is missing: grant the bootstrap servers and each broker of their cluster");
            reader.complain("grants.network", reason);
        }
        reader.refuse_for_mirror(common);
        let groups_interval = reader.seconds("sync.group.offsets.interval.seconds");
        let excluded_configs = reader.patterns("config.properties.exclude");
        let read = Self {
            is_inbound,
            bootstrap,
            factor: reader.integer("replication.factor", -1, 1000).filter(|it| *it > 0),
            topics_interval: reader.seconds("refresh.topics.interval.seconds"),
            groups_interval: (reader.flag("sync.group.offsets.enabled") == Some(true)).then_some(groups_interval),
            access: CopiedAccess {
                acls: reader.flag(ACLS) == Some(true),
                quotas: reader.flag(QUOTAS) == Some(true),
                interval: reader.seconds("sync.topic.acls.interval.seconds"),
            },
            schemas: CopiedSchemas::read(&mut reader, is_inbound),
            aliases: reader.aliases(),
            topics: ["topics", "topics.exclude"].map(|key| reader.patterns(key)),
            groups: ["groups", "groups.exclude"].map(|key| reader.patterns(key)),
            excluded_configs: (reader.flag("sync.topic.configs.enabled") == Some(true)).then_some(excluded_configs),
        };
        (read, reader.problems)
    }

    /// Returns the name of the copy of a topic, or `None` if the topic is not copied.
    pub fn copy_of(&self, topic: &str) -> Option<String> {
        let [included, excluded] = &self.topics;
        if topic.starts_with("__") || !included.contain(topic) || excluded.contain(topic) {
            return None;
        }
        let Some(Aliases { source, target, separator }) = &self.aliases else { return Some(topic.to_owned()) };
        let came_from_target = topic.rsplit(separator.as_str()).skip(1).any(|alias| alias == target);
        (!came_from_target).then(|| format!("{source}{separator}{topic}"))
    }

    /// Returns the text before the names of the originals, unless the copies keep their names.
    pub fn prefix_of_copies(&self) -> Option<String> {
        self.aliases.as_ref().map(|Aliases { source, separator, .. }| format!("{source}{separator}"))
    }

    /// Returns the problem of a new outbound mirror that asks for ACLs or quotas. A stored config can ask for them, so
    /// the problem is not among those of [`Self::read`].
    pub fn outbound_access(&self) -> Option<FieldProblem> {
        let field = [(ACLS, self.access.acls), (QUOTAS, self.access.quotas)].into_iter().find(|(_, is_on)| *is_on)?.0;
        let reason = "ACLs and quotas can only be copied to the cluster that runs the mirror".to_owned();
        (!self.is_inbound).then(|| FieldProblem::new(field.to_owned(), reason))
    }

    /// Returns true if the offsets of a group are copied. Those of plugins belong to their cluster.
    pub fn copies_group(&self, group: &str) -> bool {
        let [included, excluded] = &self.groups;
        included.contain(group) && !excluded.contain(group) && !group.starts_with("millrace-follow/")
    }

    /// Returns true if a topic config is copied. Another cluster would replace the timestamps if its topic had the type LogAppendTime.
    /// The configs about schemas name the registries and contexts of one cluster, and a validation could refuse records that the original has.
    pub fn copies_config(&self, key: &str) -> bool {
        self.excluded_configs.as_ref().is_some_and(|excluded| !excluded.contain(key))
            && !millrace_config::kafka_keys::is_local_key(key)
            && !millrace_config::kafka_keys::is_schema_key(key)
            && (self.is_inbound || key != "message.timestamp.type")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_metadata::ConnectorKind;

    fn read(pairs: &[(&str, &str)]) -> (MirrorSettings, Vec<String>) {
        let least = [
            (SOURCE, "kafka:9092"),
            ("grants.network", "kafka:9092"),
            ("source.cluster.alias", "east"),
            ("target.cluster.alias", "west"),
        ];
        let settings = least.iter().chain(pairs).map(|(key, text)| ((*key).to_owned(), (*text).to_owned())).collect();
        let (read, problems) =
            MirrorSettings::read(&settings, &ConnectorSettings::read(ConnectorKind::Source, &settings).0);
        (read, problems.into_iter().map(|problem| problem.field).collect())
    }

    #[test]
    fn a_topic_is_not_copied_to_a_cluster_that_its_name_says_it_came_from() {
        let (settings, problems) = read(&[]);
        assert!(problems.is_empty(), "{problems:?}");
        for (topic, copy) in [("orders", "east.orders"), ("west", "east.west"), ("north.orders", "east.north.orders")] {
            assert_eq!(settings.copy_of(topic).as_deref(), Some(copy));
        }
        for topic in ["west.orders", "north.west.orders", "__consumer_offsets", "mm2-offsets.west.internal"] {
            assert_eq!(settings.copy_of(topic), None, "{topic}");
        }
    }

    #[test]
    fn the_configs_about_schemas_stay_in_their_cluster() {
        let (settings, _) = read(&[]);
        assert!(settings.copies_config("retention.ms"));
        assert!(!millrace_config::kafka_keys::schema_keys().iter().any(|key| settings.copies_config(key.name)));
    }

    #[test]
    fn each_setting_that_a_mirror_would_ignore_or_misread_is_named() {
        for (key, text) in [
            (TARGET, "other:9092"),
            (SOURCE, "kafka"),
            ("grants.network", "kafka:9093"),
            ("source.cluster.alias", ""),
            ("source.cluster.alias", "us.east"),
            ("target.cluster.alias", "east"),
            ("replication.policy.class", "com.example.Policy"),
            ("topics", "a,(b"),
            ("topics.blacklist", "secrets"),
            ("target.cluster.security.protocol", "SASL_SSL"),
            ("transforms", "mask"),
            ("value.converter", "JsonConverter"),
            ("key.converter", "AvroConverter"),
            ("refresh.topics.interval.seconds", "0"),
        ] {
            assert_eq!(read(&[(key, text)]).1, [key]);
        }
    }
}
