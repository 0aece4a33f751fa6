//! The response to DescribeConfigs: the value of each key, its source and its synonyms.

use super::broker::UNLISTED;
use super::keys::{BrokerKeys, Source, topic_value};
use super::queue::with_queue_defaults;
use super::{Key, KeyError, Kind, broker_key, broker_keys, group_keys, parse, topic_keys};
use std::collections::BTreeMap;

/// A key that can determine a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    /// The key.
    pub name: &'static str,
    /// The value of this key. `None` if it is a secret.
    pub value: Option<String>,
    /// The source of this value.
    pub source: Source,
}

impl Synonym {
    fn new(key: &Key, value: String, source: Source) -> Self {
        Self { name: key.name, value: (!key.is_sensitive()).then_some(value), source }
    }
}

/// A key in the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The key.
    pub name: &'static str,
    /// The value in force. `None` if there is none, or if it is a secret.
    pub value: Option<String>,
    /// True if the key cannot be changed while the broker runs.
    pub read_only: bool,
    /// The source of the value.
    pub source: Source,
    /// True if the value is a secret.
    pub sensitive: bool,
    /// The keys that can determine the value, in the order of precedence.
    pub synonyms: Vec<Synonym>,
    /// The type of the value.
    pub kind: Kind,
    /// The documentation of the key.
    pub documentation: &'static str,
}

/// Returns all configs of a topic, sorted by name. `configs` are those that the topic itself sets.
///
/// # Errors
/// Fails like [`super::TopicSettings::resolve`].
pub fn describe_topic(configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<Vec<Entry>, KeyError> {
    let unlisted = super::schema_keys().iter().chain(super::topic::OWN).filter(|key| configs.contains_key(key.name));
    topic_keys().iter().chain(unlisted).map(|key| own_entry(key, Source::Topic, configs, broker)).collect()
}

/// Returns all configs of a group, sorted by name. `configs` are those that the group itself sets.
///
/// # Errors
/// Fails like [`super::validate_group`], never for configs that were accepted.
pub fn describe_group(
    group: &str,
    configs: &BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Result<Vec<Entry>, KeyError> {
    let in_force = with_queue_defaults(group, configs);
    let describe = |key: &'static Key| match in_force.get(key.name) {
        Some(default) if !configs.contains_key(key.name) => {
            Ok(entry(key, Some(default.clone()), vec![Synonym::new(key, default.clone(), Source::Default)]))
        }
        _ => own_entry(key, Source::Group, configs, broker),
    };
    let unlisted = super::unlisted_group_keys().iter().filter(|key| in_force.contains_key(key.name));
    group_keys().iter().chain(unlisted).map(describe).collect()
}

/// Returns all configs of a subscription to the metrics of clients, sorted by name.
///
/// # Errors
/// Fails like [`super::SubscriptionSettings::resolve`], never for configs that were accepted.
pub fn describe_subscription(configs: &BTreeMap<String, String>) -> Result<Vec<Entry>, KeyError> {
    super::subscription_keys()
        .iter()
        .map(|key| own_entry(key, Source::Subscription, configs, &BrokerKeys::default()))
        .collect()
}

/// Returns the dynamic configs of all brokers, sorted by name.
pub fn describe_cluster(configs: &BTreeMap<String, String>) -> Vec<Entry> {
    let known = configs.iter().filter_map(|(name, value)| Some((broker_key(name)?, value)));
    let synonym = |key, value: &String| Synonym::new(key, value.clone(), Source::DynamicCluster);
    known.map(|(key, value)| entry(key, Some(value.clone()), vec![synonym(key, value)])).collect()
}

/// Returns all configs of a broker, sorted by name. `node_configs` has the values that options of the node determine, such as
/// `node.id`, `listeners` and `log.dirs`.
///
/// # Errors
/// Fails like [`BrokerKeys::new`], never for keys that were accepted.
pub fn describe_broker(
    broker: &BrokerKeys,
    node_configs: &BTreeMap<&'static str, String>,
) -> Result<Vec<Entry>, KeyError> {
    let dynamic = UNLISTED.iter().filter(|key| broker.get(key.name).is_some());
    broker_keys().iter().chain(dynamic).map(|key| broker_entry(key, broker, node_configs)).collect()
}

fn own_entry(
    key: &'static Key,
    source: Source,
    configs: &BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Result<Entry, KeyError> {
    let value = topic_value(key, configs, broker)?.to_string();
    let own = configs.get(key.name).map(|_| Synonym::new(key, value.clone(), source));
    let mut synonyms: Vec<Synonym> = own.into_iter().collect();
    let first = key.synonyms.first().map_or("", |(name, _)| name);
    synonyms.extend(broker_synonyms(first, key.synonyms, broker, &BTreeMap::new())?);
    if source == Source::Group && key.synonyms.is_empty() {
        // A group config without a broker synonym lists its own default.
        synonyms.extend(key.default.map(|text| Synonym::new(key, text.to_owned(), Source::Default)));
    }
    Ok(entry(key, Some(value), synonyms))
}

fn broker_entry(
    key: &'static Key,
    broker: &BrokerKeys,
    node_configs: &BTreeMap<&'static str, String>,
) -> Result<Entry, KeyError> {
    let value = match node_configs.get(key.name) {
        Some(value) => Some(value.clone()),
        None => broker.value(key)?.map(|value| value.to_string()),
    };
    // The synonyms of a broker key are the key itself, and the keys for the same setting in other units.
    let family = topic_keys()
        .iter()
        .filter(|topic| topic.synonyms.len() > 1)
        .find(|topic| topic.synonyms.iter().any(|(name, _)| *name == key.name));
    let alone = [(key.name, 1)];
    let family = family.map_or(&alone[..], |topic| topic.synonyms);
    Ok(entry(key, value, broker_synonyms(key.name, family, broker, node_configs)?))
}

fn entry(key: &'static Key, value: Option<String>, synonyms: Vec<Synonym>) -> Entry {
    let sensitive = key.is_sensitive();
    Entry {
        name: key.name,
        value: value.filter(|_| !sensitive),
        read_only: !key.dynamic,
        source: synonyms.first().map_or(Source::Default, |first| first.source),
        sensitive,
        synonyms,
        kind: key.kind,
        documentation: key.documentation(),
    }
}

/// Returns the values that are set, followed by the defaults, each in the order of the `family` of keys.
///
/// Kafka lists synonyms only from the key's own name on, which is `first`. If only `log.retention.hours` is set,
/// `log.retention.ms` and `retention.ms` have no synonyms, and their source is the default.
fn broker_synonyms(
    first: &str,
    family: &[(&str, i64)],
    broker: &BrokerKeys,
    node_configs: &BTreeMap<&'static str, String>,
) -> Result<Vec<Synonym>, KeyError> {
    let mut found = Vec::new();
    let keys = family.iter().filter_map(|(name, _)| broker_key(name));
    for (source, layer) in broker.layers() {
        for key in keys.clone() {
            let set = match (layer.get(key.name), node_configs.get(key.name)) {
                (_, Some(value)) if source == Source::StaticBroker => Some(value.clone()),
                (Some(text), _) => Some(parse(key, text)?.to_string()),
                _ => None,
            };
            found.extend(set.map(|text| Synonym::new(key, text, source)));
        }
    }
    found.extend(keys.filter_map(|key| Some(Synonym::new(key, key.default?.to_owned(), Source::Default))));
    Ok(found.into_iter().skip_while(|synonym| synonym.name != first).collect())
}
