//! The response to DescribeConfigs: the value of each key, its source and its synonyms.

use super::broker::DYNAMIC_ONLY;
use super::keys::{BrokerKeys, Source, topic_value};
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
    topic_keys().iter().map(|key| own_entry(key, Source::Topic, configs, broker)).collect()
}

/// Returns all configs of a group, sorted by name. `configs` are those that the group itself sets.
///
/// # Errors
/// Fails like [`super::validate_group`], never for configs that were accepted.
pub fn describe_group(configs: &BTreeMap<String, String>, broker: &BrokerKeys) -> Result<Vec<Entry>, KeyError> {
    group_keys().iter().map(|key| own_entry(key, Source::Group, configs, broker)).collect()
}

/// Returns the dynamic configs of all brokers, sorted by name.
pub fn describe_cluster(configs: &BTreeMap<String, String>) -> Vec<Entry> {
    let known = configs.iter().filter_map(|(name, value)| Some((broker_key(name)?, value)));
    let entries = known.map(|(key, value)| {
        let shown = Some(value.clone()).filter(|_| !key.is_sensitive());
        let synonym = Synonym { name: key.name, value: shown, source: Source::DynamicCluster };
        entry(key, Some(value.clone()), !key.dynamic, vec![synonym])
    });
    entries.collect()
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
    let dynamic = DYNAMIC_ONLY.iter().filter(|key| broker.get(key.name).is_some());
    broker_keys().iter().chain(dynamic).map(|key| broker_entry(key, broker, node_configs)).collect()
}

fn own_entry(
    key: &'static Key,
    source: Source,
    configs: &BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Result<Entry, KeyError> {
    let value = topic_value(key, configs, broker)?.to_string();
    let own = configs.get(key.name).map(|_| Synonym { name: key.name, value: Some(value.clone()), source });
    let mut synonyms: Vec<Synonym> = own.into_iter().collect();
    synonyms.extend(broker_synonyms(key, broker, &BTreeMap::new())?);
    if source == Source::Group && key.synonyms.is_empty() {
        // A group config without a broker synonym lists its own default.
        let value = key.default.map(str::to_owned);
        synonyms.push(Synonym { name: key.name, value, source: Source::Default });
    }
    Ok(entry(key, Some(value), false, synonyms))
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
    let synonyms = match family {
        Some(topic) => {
            after(key.name, broker_synonyms_of(topic.synonyms.iter().map(|(name, _)| *name), broker, node_configs)?)
        }
        None => broker_synonyms_of(std::iter::once(key.name), broker, node_configs)?,
    };
    let read_only = !key.dynamic;
    Ok(entry(key, value, read_only, synonyms))
}

fn entry(key: &'static Key, value: Option<String>, read_only: bool, synonyms: Vec<Synonym>) -> Entry {
    let sensitive = key.is_sensitive();
    Entry {
        name: key.name,
        value: value.filter(|_| !sensitive),
        read_only,
        source: synonyms.first().map_or(Source::Default, |first| first.source),
        sensitive,
        synonyms,
        kind: key.kind,
        documentation: key.documentation(),
    }
}

fn broker_synonyms(
    topic: &'static Key,
    broker: &BrokerKeys,
    node_configs: &BTreeMap<&'static str, String>,
) -> Result<Vec<Synonym>, KeyError> {
    let all = broker_synonyms_of(topic.synonyms.iter().map(|(name, _)| *name), broker, node_configs)?;
    Ok(topic.synonyms.first().map(|(first, _)| after(first, all)).unwrap_or_default())
}

/// Kafka lists synonyms only from the key's own name on. If only `log.retention.hours` is set, `log.retention.ms` and
/// `retention.ms` have no synonyms, and their source is the default.
fn after(name: &str, all: Vec<Synonym>) -> Vec<Synonym> {
    all.into_iter().skip_while(|synonym| synonym.name != name).collect()
}

/// Returns the values that are set, followed by the defaults, each in the order of the names.
fn broker_synonyms_of(
    names: impl Iterator<Item = &'static str> + Clone,
    broker: &BrokerKeys,
    node_configs: &BTreeMap<&'static str, String>,
) -> Result<Vec<Synonym>, KeyError> {
    let mut found = Vec::new();
    let keys = names.filter_map(broker_key);
    for (source, layer) in broker.layers() {
        for key in keys.clone() {
            let set = match (layer.get(key.name), node_configs.get(key.name)) {
                (_, Some(value)) if source == Source::StaticBroker => Some(value.clone()),
                (Some(text), _) => Some(parse(key, text)?.to_string()),
                _ => None,
            };
            if let Some(text) = set {
                let value = Some(text).filter(|_| !key.is_sensitive());
                found.push(Synonym { name: key.name, value, source });
            }
        }
    }
    for key in keys {
        if let Some(text) = key.default {
            let value = Some(text.to_owned()).filter(|_| !key.is_sensitive());
            found.push(Synonym { name: key.name, value, source: Source::Default });
        }
    }
    Ok(found)
}
