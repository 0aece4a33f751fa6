//! Chooses the implementation that `connector.class` names. The other modules do not tell them apart.

use crate::class::ConnectorClass;
use crate::iceberg::Iceberg;
use crate::mirror::Mirror;
use crate::wasm::WasmConnector;
use millrace_metadata::{ConnectorKind, PluginReference};

/// Returns the implementation of a plugin.
pub(crate) fn of(plugin: &PluginReference) -> &'static dyn ConnectorClass {
    if plugin.is_mirror() {
        &Mirror
    } else if plugin.is_iceberg() {
        &Iceberg
    } else {
        &WasmConnector
    }
}

/// Returns the connectors that are part of the broker and no plugins, with their directions.
pub(crate) fn native() -> [(PluginReference, Option<ConnectorKind>); 2] {
    [(PluginReference::mirror(), Some(ConnectorKind::Source)), (PluginReference::iceberg(), Some(ConnectorKind::Sink))]
}
