//! The broker configs of a node in their layers, and the value that applies.

use super::{Effect, Key, KeyError, Rule, Value, broker_key, invalid, parse};
use std::collections::BTreeMap;
use std::time::Duration;

/// The source of a value, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The topic's own configs.
    Topic = 1,
    /// The group's own configs.
    Group = 8,
    /// The dynamic configs of this broker.
    DynamicBroker = 2,
    /// The dynamic configs of all brokers.
    DynamicCluster = 3,
    /// The node file.
    StaticBroker = 4,
    /// The config of a subscription to the metrics of clients.
    Subscription = 7,
    /// The default of the key.
    Default = 5,
}

impl Source {
    /// Returns the number in DescribeConfigs (`ConfigSource`).
    pub const fn wire(self) -> i8 {
        self as i8
    }
}

/// The broker configs of a node, validated. The dynamic configs of this broker take precedence over the dynamic configs
/// of all brokers, and those over the node file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct BrokerKeys {
    set: BTreeMap<String, String>,
    cluster: BTreeMap<String, String>,
    broker: BTreeMap<String, String>,
}

/// Shows only the names, because some values are passwords.
impl std::fmt::Debug for BrokerKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.layers().into_iter().flat_map(|(_, layer)| layer.keys())).finish()
    }
}

impl BrokerKeys {
    /// Creates the keys of a node file without validating them.
    pub(super) fn of_file(set: BTreeMap<String, String>) -> Self {
        Self { set, ..Self::default() }
    }

    /// Returns the same keys of the node file with other dynamic configs.
    #[must_use]
    pub fn with_dynamic(&self, cluster: &BTreeMap<String, String>, broker: Option<&BTreeMap<String, String>>) -> Self {
        Self { set: self.set.clone(), cluster: cluster.clone(), broker: broker.cloned().unwrap_or_default() }
    }

    /// Returns the keys of the node file, in which those with this prefix replace those without it.
    #[must_use]
    pub fn under(&self, prefix: &str) -> Self {
        let mut set = self.set.clone();
        set.extend(
            self.iter().filter_map(|(name, text)| Some((name.strip_prefix(prefix)?.to_owned(), text.to_owned()))),
        );
        Self::of_file(set)
    }

    /// Returns the value that is set, without the default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.layers().into_iter().find_map(|(_, layer)| layer.get(name)).map(String::as_str)
    }

    /// Like [`Self::get`], without the blanks around the value. An empty one counts as not set.
    pub(super) fn trimmed(&self, name: &str) -> Option<&str> {
        self.get(name).map(str::trim).filter(|text| !text.is_empty())
    }

    /// Returns `auto.replica.rebalance.enable`.
    pub fn spreads_replicas(&self) -> bool {
        self.flag("auto.replica.rebalance.enable") == Ok(true)
    }

    /// Returns `log.dir.failure.timeout.ms`.
    pub fn directory_timeout(&self) -> Duration {
        // The value was checked when the keys were read.
        self.ms("log.dir.failure.timeout.ms").unwrap_or(Duration::MAX)
    }

    /// Returns `log.retention.check.interval.ms`.
    pub fn retention_check_interval(&self) -> Duration {
        self.ms("log.retention.check.interval.ms").unwrap_or(Duration::MAX)
    }

    /// Returns `remote.log.manager.copy.max.bytes.per.second`, or `None` for no limit.
    pub fn copy_rate(&self) -> Option<u64> {
        let rate = self.integer("remote.log.manager.copy.max.bytes.per.second").ok()?;
        u64::try_from(rate).ok().filter(|_| rate < i64::MAX)
    }

    /// Returns `log.scrub.bytes.per.second`, or `None` if logs are not checked in the background.
    pub fn scrub_rate(&self) -> Option<u64> {
        u64::try_from(self.integer("log.scrub.bytes.per.second").ok()?).ok().filter(|rate| *rate > 0)
    }

    /// Returns the layers in the order of precedence.
    pub(super) fn layers(&self) -> [(Source, &BTreeMap<String, String>); 3] {
        [
            (Source::DynamicBroker, &self.broker),
            (Source::DynamicCluster, &self.cluster),
            (Source::StaticBroker, &self.set),
        ]
    }

    /// Returns the keys in the node file.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.set.iter().map(|(name, text)| (name.as_str(), text.as_str()))
    }

    /// Returns the keys in the node file that have no effect in Millrace.
    pub fn without_effect(&self) -> impl Iterator<Item = &str> {
        self.iter()
            .map(|(name, _)| name)
            .filter(|name| broker_key(name).is_some_and(|key| key.effect == Effect::Ignored))
    }

    /// Returns the value in force: the value that is set, or the default.
    pub(super) fn value(&self, key: &Key) -> Result<Option<Value>, KeyError> {
        match (self.get(key.name), key.default) {
            (Some(text), _) | (None, Some(text)) => parse(key, text).map(Some),
            (None, None) => Ok(None),
        }
    }

    /// Multiplies a floating-point value by `parts` and drops the fraction. Returns `None` if the result is too large
    /// for an integer.
    pub(super) fn whole(&self, name: &str, parts: f64) -> Result<Option<u64>, KeyError> {
        let number = self.double(name)? * parts;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "within the range of the type")]
        let whole = (0.0..9e18).contains(&number).then_some(number as u64);
        match whole {
            None if number < 0.0 || number.is_nan() => Err(unsuited(name, number)),
            whole => Ok(whole),
        }
    }
}

/// The values in force of a broker's or a topic's configs, in the types of the settings.
pub(super) trait Values {
    /// Returns the value of a key that must have one.
    fn required(&self, name: &str) -> Result<Value, KeyError>;

    fn integer(&self, name: &str) -> Result<i64, KeyError> {
        as_integer(name, self.required(name)?)
    }

    /// Returns an integer that must not be negative.
    fn number<T: TryFrom<i64>>(&self, name: &str) -> Result<T, KeyError> {
        let number = self.integer(name)?;
        T::try_from(number).ok().filter(|_| number >= 0).ok_or_else(|| unsuited(name, number))
    }

    fn ms(&self, name: &str) -> Result<Duration, KeyError> {
        self.duration(name, 1)
    }

    /// Returns a time whose unit has `unit_ms` milliseconds.
    fn duration(&self, name: &str, unit_ms: i64) -> Result<Duration, KeyError> {
        let number = self.integer(name)?.saturating_mul(unit_ms);
        u64::try_from(number).map(Duration::from_millis).map_err(|_| unsuited(name, number))
    }

    fn double(&self, name: &str) -> Result<f64, KeyError> {
        match self.required(name)? {
            Value::Double(number) => Ok(number),
            other => Err(unsuited(name, other)),
        }
    }

    fn flag(&self, name: &str) -> Result<bool, KeyError> {
        match self.required(name)? {
            Value::Bool(flag) => Ok(flag),
            other => Err(unsuited(name, other)),
        }
    }

    fn text(&self, name: &str) -> Result<String, KeyError> {
        Ok(self.required(name)?.to_string())
    }
}

impl Values for BrokerKeys {
    fn required(&self, name: &str) -> Result<Value, KeyError> {
        let key = broker_key(name).ok_or_else(|| KeyError::UnknownBrokerKey { name: name.to_owned() })?;
        self.value(key)?.ok_or_else(|| unsuited(name, "null"))
    }
}

/// Returns the value in force of a topic config or group config.
pub(super) fn topic_value(
    key: &'static Key,
    configs: &BTreeMap<String, String>,
    broker: &BrokerKeys,
) -> Result<Value, KeyError> {
    if let Some(text) = configs.get(key.name) {
        return parse(key, text);
    }
    for (name, unit) in key.synonyms {
        let Some(stand_in) = broker_key(name) else { continue };
        if let Some(text) = broker.get(name) {
            let value = parse(stand_in, text)?;
            // For the local retention, −2 has a meaning of its own.
            return Ok(if key.rule == Rule::AtLeast(-2) { value } else { scaled(value, *unit) });
        }
    }
    parse(key, key.default.unwrap_or_default())
}

/// Converts hours and minutes to milliseconds. −1 means "no limit" in every unit.
fn scaled(value: Value, unit: i64) -> Value {
    match value {
        Value::Int(number) if number < 0 => Value::Int(-1),
        Value::Int(number) => Value::Int(number.saturating_mul(unit)),
        other => other,
    }
}

pub(super) fn as_integer(name: &str, value: Value) -> Result<i64, KeyError> {
    match value {
        Value::Int(number) => Ok(number),
        other => Err(unsuited(name, other)),
    }
}

/// The error for a value that has another type than the caller expects. The table of keys and its users then contradict
/// each other.
pub(super) fn unsuited(name: &str, value: impl ToString) -> KeyError {
    invalid(name, value, "the value has the wrong type")
}
