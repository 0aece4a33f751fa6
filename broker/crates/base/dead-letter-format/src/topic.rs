//! The configs with which a dead-letter topic keeps dead letters as long and as safely as their topic keeps records.

use millrace_config::kafka_keys::{BrokerKeys, KeyError, TopicSettings};
use millrace_metadata::Topic;
use millrace_model::millis;
use std::collections::BTreeMap;

const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";

/// Returns the configs that a dead-letter topic must get besides those in `present`, so that it is weaker than none of
/// its sources. No setting becomes weaker.
///
/// # Errors
/// Fails if one of the topics has invalid configs.
pub fn missing_configs(
    present: &BTreeMap<String, String>,
    sources: &[&Topic],
    broker: &BrokerKeys,
) -> Result<BTreeMap<String, String>, KeyError> {
    let (mut all, mut missing) = (present.clone(), BTreeMap::new());
    for source in sources {
        let (own, wanted) = (TopicSettings::resolve(&all, broker)?, TopicSettings::of(source, broker)?);
        let elections = all.get(UNCLEAN_ELECTIONS).map(String::as_str).or_else(|| broker.get(UNCLEAN_ELECTIONS));
        let is_clean = source.config.get(UNCLEAN_ELECTIONS).is_some_and(|it| !is_true(it));
        let clean = (is_clean && elections.is_some_and(is_true)).then(|| (UNCLEAN_ELECTIONS, "false".to_owned()));
        for (key, value) in stronger(&own, &wanted).chain(clean) {
            all.insert(key.to_owned(), value.clone());
            missing.insert(key.to_owned(), value);
        }
    }
    Ok(missing)
}

fn is_true(value: &str) -> bool {
    value.trim().eq_ignore_ascii_case("true")
}

/// Returns the configs in which a source is stronger than its dead-letter topic.
fn stronger(own: &TopicSettings, source: &TopicSettings) -> impl Iterator<Item = (&'static str, String)> + use<> {
    let (deletes, source_ms) = (own.delete || own.compact, source.deleted_after_ms());
    let own_ms = own.retention.map(millis);
    let source_bytes = source.retention_bytes.filter(|_| source.delete);
    let configs = [
        // Compaction would refuse dead letters without a key, and keep only one for each key.
        ("cleanup.policy", own.compact.then(|| "delete".to_owned())),
        ("retention.ms", (deletes && is_lower(own_ms, source_ms)).then(|| source_ms.unwrap_or(-1).to_string())),
        // The limit is that of one partition, which can get the dead letters of many.
        ("retention.bytes", (deletes && is_lower(own.retention_bytes, source_bytes)).then(|| "-1".to_owned())),
        (
            "min.insync.replicas",
            (own.min_insync_replicas < source.min_insync_replicas).then(|| source.min_insync_replicas.to_string()),
        ),
        ("flush.messages", stronger_flush(own, source).map(|every| every.to_string())),
        (
            "flush.ms",
            (source.flush_interval.filter(|it| is_lower(Some(*it), own.flush_interval)))
                .map(|it| it.as_millis().to_string()),
        ),
    ];
    configs.into_iter().filter_map(|(key, value)| Some((key, value?)))
}

/// Returns the `flush.messages` of a source if it is stronger. Any value but 1 would end the syncs of a sole replica.
fn stronger_flush(own: &TopicSettings, source: &TopicSettings) -> Option<u64> {
    let every = source.flush_messages.filter(|every| *every == 1 || !own.syncs_when_alone)?;
    is_lower(Some(every), own.flush_messages).then_some(every)
}

/// Compares two limits, of which `None` is the highest.
fn is_lower<T: Ord>(one: Option<T>, other: Option<T>) -> bool {
    one.is_some_and(|one| other.is_none_or(|other| one < other))
}
