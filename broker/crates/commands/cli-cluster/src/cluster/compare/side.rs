//! Reads one of the two clusters of a comparison.

use super::CompareOptions;
use super::digest::{Digest, Digester};
use millrace_cli_base::error::CliError;
use millrace_cli_base::kafka::{Kafka, named};
use millrace_client::{ClientError, OffsetSpec};
use millrace_metadata::security::{Acl, Pattern};
use millrace_model::Offset;
use millrace_protocol::ErrorCode;
use std::collections::BTreeMap;

/// What a cluster has, as texts by their subjects, such as `3 partitions` for `topic orders`.
pub(super) type Facts = BTreeMap<String, String>;

/// The configs that decide which records a topic keeps.
const CONFIGS: [&str; 3] = ["cleanup.policy", "retention.ms", "retention.bytes"];

/// A topic of one cluster.
#[derive(Clone, Copy, Debug)]
pub(super) struct TopicShape {
    pub partitions: i32,
    pub is_compacted: bool,
}

/// The records of a partition of one cluster.
pub(super) struct PartitionContent {
    pub digest: Digest,
    /// Whether records were deleted at its beginning.
    pub is_trimmed: bool,
    /// Whether it has offsets after those that were read.
    pub is_written: bool,
}

/// One of the two clusters.
pub(super) struct Side {
    kafka: Kafka,
    pub topics: BTreeMap<String, TopicShape>,
    /// The offsets of the groups, by topic and partition.
    offsets: BTreeMap<(String, i32), Vec<(String, Offset)>>,
    /// Everything but the records and the offsets.
    pub facts: Facts,
}

impl Side {
    /// Reads everything but the records.
    pub async fn read(mut kafka: Kafka, options: &CompareOptions) -> Result<Self, CliError> {
        kafka.read_committed();
        let mut side = Self { kafka, topics: BTreeMap::new(), offsets: BTreeMap::new(), facts: Facts::new() };
        side.read_topics(options).await?;
        side.read_groups(options).await?;
        side.read_access(options).await?;
        Ok(side)
    }

    async fn read_topics(&mut self, options: &CompareOptions) -> Result<(), ClientError> {
        let metadata = self.kafka.client().cluster_metadata().await?;
        for topic in metadata.topics.values().filter(|topic| !options.ignores(&topic.name)) {
            let (name, configs) = (topic.name.to_string(), self.kafka.topic_configs(&topic.name).await?);
            let partitions = i32::try_from(topic.leaders.len()).unwrap_or(i32::MAX);
            let is_compacted = configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"));
            let shown = CONFIGS.iter().filter_map(|key| Some(format!(" {key}={}", configs.get(*key)?)));
            self.facts.insert(format!("topic {name}"), format!("partitions={partitions}{}", shown.collect::<String>()));
            self.topics.insert(name, TopicShape { partitions, is_compacted });
        }
        Ok(())
    }

    async fn read_groups(&mut self, options: &CompareOptions) -> Result<(), ClientError> {
        let client = self.kafka.client().clone();
        for broker in client.brokers() {
            for group in client.list_groups(broker).await? {
                let name = group.group_id.as_str();
                if options.ignores(name) {
                    continue;
                }
                if group.protocol_type.as_str() == "share" {
                    self.facts.insert(format!("share group {name}"), "exists".to_owned());
                    continue;
                }
                for (partition, offset) in self.kafka.committed(name).await? {
                    self.offsets.entry(partition).or_default().push((name.to_owned(), offset));
                }
            }
        }
        Ok(())
    }

    async fn read_access(&mut self, options: &CompareOptions) -> Result<(), ClientError> {
        let acls = match self.kafka.client().acls().await {
            Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => Vec::new(),
            acls => acls?,
        };
        for Acl { resource, pattern, name, rule } in acls {
            let is_ignored = rule.principal.strip_prefix("User:").is_some_and(|user| options.ignores(user));
            if !is_ignored {
                let kind = if pattern == Pattern::Prefixed { "prefix " } else { "" };
                let (principal, host) = (&rule.principal, &rule.host);
                let right = format!("{:?} {:?} on {resource:?}", rule.permission, rule.operation);
                self.facts.insert(format!("ACL {right} {kind}{name} for {principal} from {host}"), "exists".to_owned());
            }
        }
        let users = match self.kafka.client().scram_users().await {
            Err(error) if error.is_unsupported() => Vec::new(),
            users => users?,
        };
        for user in users.iter().filter(|user| !options.ignores(user)) {
            self.facts.insert(format!("user {user}"), "has a password".to_owned());
        }
        Ok(())
    }

    /// Returns the groups that have an offset in a partition, with that offset.
    pub fn groups(&self, topic: &str, partition: i32) -> &[(String, Offset)] {
        self.offsets.get(&(topic.to_owned(), partition)).map(Vec::as_slice).unwrap_or_default()
    }

    /// Reads the committed records of a partition. The first `skipped` of them are left out of the checksum.
    pub async fn content(&mut self, topic: &str, partition: i32, skipped: u64) -> Result<PartitionContent, CliError> {
        let range = self.kafka.ranges(topic, Some(partition)).await?.into_values().next();
        let range = range.unwrap_or(Offset::ZERO..Offset::ZERO);
        let is_compacted = self.topics.get(topic).is_some_and(|shape| shape.is_compacted);
        let group_offsets = self.groups(topic, partition).iter().map(|(_, offset)| *offset);
        let mut digester = Digester::new(is_compacted, group_offsets, skipped);
        self.kafka.read(topic, partition, range.clone(), &mut |record| digester.add(&record)).await?;
        let ends = self.kafka.client().offsets_of(vec![named(topic, partition)], OffsetSpec::HighWatermark).await?;
        let is_written = ends.values().any(|end| *end > range.end);
        Ok(PartitionContent { digest: digester.finish(), is_trimmed: range.start > Offset::ZERO, is_written })
    }
}
