//! The rules between the configs of a tiered topic (KIP-405, KIP-950), in the order and with the messages of Kafka's `LogConfig`.
//!
//! They depend on the defaults of the broker, which can change later. So they are checked when a topic's configs are set, and
//! never when they are read.

use super::keys::{BrokerKeys, Values};
use super::settings::TopicValues;
use super::{KeyError, conflict, invalid};
use millrace_metadata::{Image, NO_BUCKET, ONLY_DELETE_POLICY, REMOTE_STORAGE};
use millrace_model::Message;
use std::collections::BTreeMap;

/// The broker config that turns tiered storage on in Kafka. Here a bucket does, unless it is set to false.
pub const TIERED_STORAGE: &str = "remote.log.storage.system.enable";

const UNLIMITED: i64 = -1;
/// The value of the local retention that stands for the total one.
const LIKE_TOTAL: i64 = -2;

/// The configs of a topic in one unit.
pub(super) struct Limits {
    /// `ms` or `bytes`.
    unit: &'static str,
    total: i64,
    local: i64,
    lag: i64,
}

impl Limits {
    pub(super) fn of(values: &TopicValues<'_>, unit: &'static str) -> Result<Self, KeyError> {
        let value = |stem: &str| values.integer(&format!("{stem}.{unit}"));
        Ok(Self { unit, total: value("retention")?, local: value("local.retention")?, lag: value("remote.copy.lag")? })
    }

    /// Returns the local retention, or `None` for no limit.
    pub(super) fn local(&self) -> Option<u64> {
        u64::try_from(if self.local == LIKE_TOTAL { self.total } else { self.local }).ok()
    }

    /// Returns the delay of the copy, or `None` for no limit. −1 stands for the local retention.
    pub(super) fn lag(&self) -> Option<u64> {
        u64::try_from(self.lag).ok().or_else(|| self.local())
    }

    fn check_local(&self) -> Result<(), KeyError> {
        let Self { unit, total, local, .. } = *self;
        let reason = match local {
            _ if total < 0 => return Ok(()),
            UNLIMITED => format!("Value must not be -1 as retention.{unit} value is set as {total}."),
            _ if local > total => format!("Value must not be more than retention.{unit} property value: {total}"),
            _ => return Ok(()),
        };
        Err(invalid(&format!("local.retention.{unit}"), local, reason))
    }

    fn check_lag(&self) -> Result<(), KeyError> {
        let Some(local) = self.local().filter(|local| self.lag() > Some(*local)) else { return Ok(()) };
        let reason = format!("Value must not exceed local.retention.{} (effective value: {local})", self.unit);
        Err(invalid(&format!("remote.copy.lag.{}", self.unit), self.lag, reason))
    }

    fn check_without_copy(&self) -> Result<(), KeyError> {
        let Self { unit, total, local, .. } = *self;
        if local == LIKE_TOTAL || local == total {
            return Ok(());
        }
        let reason = format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{unit}` and `retention.{unit}` must be set \
             to the identical value because there will be no more logs copied to the remote storage."
        );
        Err(conflict(&format!("local.retention.{unit}"), reason))
    }
}

impl BrokerKeys {
    /// Returns the value of [`TIERED_STORAGE`], if it is set.
    pub fn tiered_storage(&self) -> Option<bool> {
        self.get(TIERED_STORAGE).map(|_| self.flag(TIERED_STORAGE) == Ok(true))
    }
}

/// Checks the configs that a new or an existing topic is to have against the rules of tiered storage. They must have passed
/// [`validate_topic`](super::validate_topic).
///
/// # Errors
/// Fails with the first error, with Kafka's message if Kafka has the rule.
pub fn validate_tiering(
    image: &Image,
    topic: &str,
    configs: &BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Result<(), KeyError> {
    let checked = image.check_tiering(topic, configs);
    checked.map_err(|error| KeyError::Conflict { name: REMOTE_STORAGE.to_owned(), reason: Message::of(&error) })?;
    let values = TopicValues { configs, broker };
    if !values.flag(REMOTE_STORAGE)? {
        return Ok(());
    }
    if broker.tiered_storage() == Some(false) && !image.topic(topic).is_some_and(|topic| topic.is_tiered()) {
        return Err(conflict(REMOTE_STORAGE, NO_BUCKET));
    }
    // The metadata does not know the default in the node file.
    if values.list("cleanup.policy")?.iter().any(|word| word == "compact") {
        return Err(conflict(REMOTE_STORAGE, ONLY_DELETE_POLICY));
    }
    let limits = [Limits::of(&values, "bytes")?, Limits::of(&values, "ms")?];
    limits.iter().try_for_each(Limits::check_local)?;
    limits.iter().try_for_each(Limits::check_lag)?;
    if values.flag("remote.log.copy.disable")? {
        limits.iter().try_for_each(Limits::check_without_copy)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_keys::TopicSettings;
    use millrace_metadata::{BucketAccess, BucketChange, ClusterBucket, Command, MetadataVersion};
    use std::time::Duration;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    fn map(pairs: Pairs<'_>) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn with_bucket() -> Image {
        let bucket = ClusterBucket { url: "file:///bucket".to_owned(), incarnation: 1, access: BucketAccess::Owner };
        let commands = [Command::Upgrade(MetadataVersion::OLDEST), Command::Bucket(BucketChange::Begin(bucket))];
        let (image, result) = Image::default().apply(1, &commands[0]);
        result.unwrap();
        let (image, result) = image.apply(2, &commands[1]);
        result.unwrap();
        image
    }

    /// Returns the error for a tiered topic with these configs, or nothing.
    fn said(image: &Image, configs: Pairs<'_>, broker: Pairs<'_>) -> String {
        let mut configs = map(configs);
        configs.entry(REMOTE_STORAGE.to_owned()).or_insert_with(|| "true".to_owned());
        let checked = validate_tiering(image, "t", &configs, &BrokerKeys::new(map(broker)).unwrap());
        checked.map_or_else(|error| error.to_string(), |()| String::new())
    }

    #[test]
    fn a_node_file_can_keep_a_bucket_for_backups_only() {
        let with = |value| said(&with_bucket(), &[], &[(TIERED_STORAGE, value)]);
        assert_eq!([with("false"), with("true")], [NO_BUCKET, ""]);
    }

    #[test]
    fn the_configs_of_a_tiered_topic_are_refused_in_the_words_of_kafka() {
        let cases: [(Pairs<'_>, &str); 10] = [
            (&[], ""),
            (&[("cleanup.policy", "")], ""),
            (&[("cleanup.policy", "delete,compact")], ONLY_DELETE_POLICY),
            (&[("retention.ms", "-1"), ("local.retention.ms", "-1"), ("remote.copy.lag.ms", "9")], ""),
            (
                &[("local.retention.ms", "-1")],
                "Invalid value -1 for configuration local.retention.ms: Value must not be -1 as retention.ms value is set as 604800000.",
            ),
            (
                &[("retention.bytes", "5"), ("local.retention.bytes", "6"), ("local.retention.ms", "-1")],
                "Invalid value 6 for configuration local.retention.bytes: Value must not be more than retention.bytes property value: 5",
            ),
            (
                &[("retention.ms", "5"), ("remote.copy.lag.ms", "6")],
                "Invalid value 6 for configuration remote.copy.lag.ms: Value must not exceed local.retention.ms (effective value: 5)",
            ),
            (
                &[("remote.log.copy.disable", "true"), ("local.retention.ms", "5")],
                "When `remote.log.copy.disable` is set to true, the `local.retention.ms` and `retention.ms` must be set to the identical value because there will be no more logs copied to the remote storage.",
            ),
            (&[("remote.log.copy.disable", "true"), ("local.retention.ms", "604800000")], ""),
            (&[(REMOTE_STORAGE, "false"), ("local.retention.ms", "-1")], ""),
        ];
        for (configs, expected) in cases {
            assert_eq!(said(&with_bucket(), configs, &[]), expected, "{configs:?}");
        }
        let disabled = said(&Image::default(), &[("local.retention.ms", "-1")], &[]);
        assert!(disabled.starts_with("Tiered Storage functionality is disabled"), "{disabled}");
    }

    #[test]
    fn the_defaults_of_the_broker_count_in_the_rules_of_tiering() {
        let (image, month) = (with_bucket(), [("local.retention.ms", "2592000000")]);
        assert_ne!(said(&image, &month, &[]), "");
        assert_eq!(said(&image, &month, &[("log.retention.ms", "-1")]), "");
        assert_eq!(said(&image, &[], &[("log.cleanup.policy", "compact")]), ONLY_DELETE_POLICY);
    }

    #[test]
    fn the_local_retention_and_the_lag_stand_for_the_next_larger_limit() {
        let of = |configs: Pairs<'_>, broker: Pairs<'_>| {
            let it = TopicSettings::resolve(&map(configs), &BrokerKeys::new(map(broker)).unwrap()).unwrap();
            (it.local_retention, it.remote_copy_lag, it.local_retention_bytes, it.remote_copy_lag_bytes)
        };
        let ms = |ms| Some(Duration::from_millis(ms));
        assert_eq!(of(&[], &[]), (ms(604_800_000), ms(0), None, None));
        assert_eq!(of(&[("remote.copy.lag.ms", "5")], &[]).1, ms(5));
        assert_eq!(of(&[], &[("log.remote.copy.lag.ms", "-1")]).1, ms(604_800_000));
        let total = [("retention.ms", "9"), ("retention.bytes", "7"), ("remote.copy.lag.ms", "-1")];
        assert_eq!(of(&total, &[("log.local.retention.ms", "-2")]), (ms(9), ms(9), Some(7), Some(7)));
        let defaults = [("log.local.retention.ms", "4"), ("log.local.retention.bytes", "3")];
        assert_eq!(of(&total, &defaults), (ms(4), ms(4), Some(3), Some(3)));
    }
}
