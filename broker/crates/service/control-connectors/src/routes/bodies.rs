//! The bodies that only this crate reads or writes. As in Kafka's responses, fields are sorted by name.

use millrace_api::connect::{ConnectorInfo, ConnectorStatus};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The settings of a connector. Numbers and booleans count as their text, and null removes a setting.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(transparent)]
pub(super) struct GivenSettings(pub(super) Map<String, Value>);

/// A new connector.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object with the fields name and config")]
pub(super) struct NewConnector {
    /// Its name.
    #[serde(default)]
    #[schemars(with = "Option<String>")]
    pub(super) name: Value,
    pub(super) config: GivenSettings,
    /// `RUNNING`, `PAUSED` or `STOPPED`.
    pub(super) initial_state: Option<String>,
}

/// The names of connectors, or with `expand` their parts by name.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
pub(super) enum ConnectorList {
    Names(Vec<String>),
    Expanded(BTreeMap<String, ConnectorParts>),
}

/// The parts of a connector that `expand` names.
#[derive(Serialize, JsonSchema)]
pub(super) struct ConnectorParts {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) info: Option<ConnectorInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) status: Option<ConnectorStatus>,
}

/// The topics that a connector has used.
#[derive(Serialize, JsonSchema)]
pub(super) struct UsedTopics {
    pub(super) topics: BTreeSet<String>,
}

/// A sentence for people.
#[derive(Serialize, JsonSchema)]
pub(super) struct Message {
    pub(super) message: &'static str,
}

/// A plugin that a connector can use.
#[derive(Serialize, JsonSchema)]
pub(super) struct ConnectorPlugin {
    /// The value for `connector.class`.
    pub(super) class: String,
    /// `source`, `sink` or `transformation`.
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    pub(super) version: String,
}

/// A setting of a connector.
#[derive(Serialize, JsonSchema)]
pub(super) struct SettingDefinition<'a> {
    pub(super) default_value: Option<&'a str>,
    /// It is always empty.
    pub(super) dependents: Vec<String>,
    pub(super) display_name: &'a str,
    pub(super) documentation: &'a str,
    /// `Common` for the settings that the broker reads, and otherwise the name of the plugin.
    pub(super) group: &'a str,
    /// `HIGH` if it is required, and otherwise `MEDIUM`.
    pub(super) importance: &'static str,
    /// A name that ends with a dot stands for all settings that begin with it.
    pub(super) name: &'a str,
    pub(super) order_in_group: usize,
    pub(super) required: bool,
    /// `STRING`, `PASSWORD`, `BOOLEAN`, `INT`, `LONG` or `LIST`.
    #[serde(rename = "type")]
    pub(super) kind: &'static str,
    pub(super) width: &'static str,
}

/// The value of a setting, with its errors.
#[derive(Serialize, JsonSchema)]
pub(super) struct SettingValue<'a> {
    pub(super) errors: Vec<String>,
    pub(super) name: &'a str,
    /// It is always empty.
    pub(super) recommended_values: Vec<String>,
    pub(super) value: Option<&'a str>,
    pub(super) visible: bool,
}

/// A setting of a config that was checked.
#[derive(Serialize, JsonSchema)]
pub(super) struct CheckedSetting<'a> {
    pub(super) definition: SettingDefinition<'a>,
    pub(super) value: SettingValue<'a>,
}

/// A config that was checked.
#[derive(Serialize, JsonSchema)]
pub(super) struct CheckedConfig<'a> {
    pub(super) configs: Vec<CheckedSetting<'a>>,
    pub(super) error_count: usize,
    pub(super) groups: [&'a str; 2],
    /// Its class.
    pub(super) name: Option<&'a str>,
    /// What may keep the connector from running, but is no error. Kafka Connect lacks this field, so it is left out if it is empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) warnings: Vec<String>,
}
