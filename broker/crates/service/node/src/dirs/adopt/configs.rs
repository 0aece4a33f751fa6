//! Adopts Kafka's configs. Each one is validated like a config that a client sets now. Configs without a meaning in
//! Millrace are not adopted.

use super::kafka::KafkaMetadata;
use super::kraft::{BROKER, TOPIC};
use millrace_config::kafka_keys::{
    BrokerKeys, BrokerSettings, TopicSettings, check_dynamic, validate_group, validate_topic,
};
use millrace_metadata::{Command, REMOTE_STORAGE, SHARE_GROUP_STATE, is_internal_topic};
use millrace_model::{IntoOrdered as _, NodeId};
use std::collections::BTreeMap;

type Configs = BTreeMap<String, String>;

const MIN_INSYNC: &str = "min.insync.replicas";
/// The configs that determine which records are deleted.
const RETENTION: [&str; 3] = ["cleanup.policy", "retention.bytes", "retention.ms"];

/// Returns configs that never delete a record. Internal topics are compacted if only the newest value of each key is needed.
pub(super) fn without_removal(topic: &str) -> Configs {
    let set = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    match is_internal_topic(topic) && topic != SHARE_GROUP_STATE {
        true => [set("cleanup.policy", "compact")].into(),
        false => [set("cleanup.policy", "delete"), set("retention.bytes", "-1"), set("retention.ms", "-1")].into(),
    }
}

/// Returns the adopted configs of a topic.
pub(super) fn of_topic(topic: &str, kafka: &KafkaMetadata, broker: &BrokerKeys) -> Configs {
    let found = kafka.configs(TOPIC, topic);
    let mut kept = Configs::new();
    let mut unclear = false;
    for (key, value) in found {
        let one = [(key.clone(), value.clone())].into_map();
        match validate_topic(&one) {
            Ok(()) if key == REMOTE_STORAGE && value.trim().eq_ignore_ascii_case("true") => {
                tracing::warn!(topic, "the topic is not tiered here; all its records are on Kafka's disk");
            }
            Ok(()) => kept.extend(one),
            Err(error) => {
                tracing::warn!(topic, key, value, %error, "a config of Kafka's is not adopted");
                unclear |= RETENTION.contains(&key.as_str());
            }
        }
    }
    if let Err(error) = TopicSettings::resolve(&kept, broker) {
        tracing::warn!(topic, %error, "Kafka's configs of a topic contradict each other; none is adopted");
        return without_removal(topic);
    }
    if is_internal_topic(topic) && !kept.contains_key("cleanup.policy") || unclear {
        kept.extend(without_removal(topic));
    }
    kept
}

/// Returns true if the topic's records are deleted according to the broker's retention.
pub(super) fn follows_the_broker(topic: &str, kafka: &KafkaMetadata) -> bool {
    let found = kafka.configs(TOPIC, topic);
    let deletes = found.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
    deletes && !found.contains_key("retention.ms") && !is_internal_topic(topic)
}

/// Returns the commands that set Kafka's configs of the cluster, this broker and the groups. Configs that the cluster
/// already has do not change, except for the `min.insync.replicas` that every cluster has.
pub(super) fn of_the_rest(kafka: &KafkaMetadata, node: NodeId, keys: &BrokerKeys, there: &Configs) -> Vec<Command> {
    let mut cluster = checked("all brokers", &kafka.configs(BROKER, ""), |one| check_dynamic(one, false));
    let mut broker = checked("the broker", &kafka.configs(BROKER, &node.to_string()), |one| check_dynamic(one, true));
    let together = keys.with_dynamic(&cluster, Some(&broker));
    let fits = BrokerSettings::resolve(&together).map(drop);
    if let Err(error) = fits.and_then(|()| TopicSettings::resolve(&Configs::new(), &together).map(drop)) {
        tracing::warn!(%error, "Kafka's broker configs contradict those of this node; none is adopted");
        (cluster, broker) = (Configs::new(), Configs::new());
    }
    // Kafka stores a `min.insync.replicas` for the cluster unasked: that of its file, or else the default.
    let is_unasked = |value: &str| value == "1" || Some(value) == keys.get(MIN_INSYNC);
    cluster.retain(|key, value| if key == MIN_INSYNC { !is_unasked(value) } else { !there.contains_key(key) });
    let mut commands = Vec::new();
    if !cluster.is_empty() {
        commands.push(Command::SetClusterConfig { set: changes(cluster), replace: false });
    }
    if !broker.is_empty() {
        commands.push(Command::SetBrokerConfig { broker: node, set: changes(broker), replace: false });
    }
    for (group, configs) in kafka.groups() {
        let configs = checked("a group", configs, |one| validate_group(one, &together));
        if !configs.is_empty() {
            commands.push(Command::SetGroupConfig { group: group.clone(), set: changes(configs), replace: false });
        }
    }
    commands
}

fn checked<E: std::fmt::Display>(of: &str, found: &Configs, check: impl Fn(&Configs) -> Result<(), E>) -> Configs {
    let mut kept = Configs::new();
    for (key, value) in found {
        let one = [(key.clone(), value.clone())].into_map();
        match check(&one) {
            Ok(()) => kept.extend(one),
            // The value is not logged, because it may be a secret.
            Err(error) => tracing::warn!(of, key, %error, "a config of Kafka's is not adopted"),
        }
    }
    kept
}

fn changes(configs: Configs) -> BTreeMap<String, Option<String>> {
    configs.into_iter().map(|(key, value)| (key, Some(value))).into_map()
}
