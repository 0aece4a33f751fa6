//! The bodies of Iceberg's REST catalog.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// The properties that a client combines with its own, and the routes that it may use.
#[derive(Serialize, JsonSchema)]
pub(super) struct IcebergConfig {
    pub defaults: BTreeMap<String, String>,
    pub overrides: BTreeMap<String, String>,
    pub endpoints: Vec<String>,
}

/// Namespaces, each as its levels.
#[derive(Serialize, JsonSchema)]
pub(super) struct IcebergNamespaces {
    pub namespaces: Vec<Vec<String>>,
}

/// A namespace.
#[derive(Serialize, JsonSchema)]
pub(super) struct IcebergNamespace {
    pub namespace: Vec<String>,
    pub properties: BTreeMap<String, String>,
}

/// The names of tables.
#[derive(Serialize, JsonSchema)]
pub(super) struct IcebergIdentifiers {
    pub identifiers: Vec<IcebergIdentifier>,
}

/// The name of a table.
#[derive(Serialize, JsonSchema)]
pub(super) struct IcebergIdentifier {
    pub namespace: Vec<String>,
    pub name: String,
}

/// A table, with the metadata that Iceberg's specification defines.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub(super) struct IcebergLoadResult {
    config: BTreeMap<String, String>,
    metadata_location: String,
    metadata: BTreeMap<String, Value>,
}
