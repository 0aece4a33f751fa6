//! The paths below `/connector-plugins`.

use super::bodies::{CheckedConfig, CheckedSetting, ConnectorPlugin, GivenSettings, SettingDefinition, SettingValue};
use super::connectors::merged;
use super::{Answer, RestError};
use crate::{ConnectorService, Validation};
use millrace_connect::Described;
use millrace_connector_config::{CLASS, common_fields};
use millrace_control::ControlError;
use millrace_http::Rule::Each;
use millrace_http::{Call, Content, Parameter, Route, StatusCode, json, to_service};
use millrace_metadata::ConnectorKind;
use millrace_plugin_types::{Field, FieldType};
use std::sync::Arc;

/// The group of the settings that the broker reads.
const COMMON: &str = "Common";

pub(super) fn routes(service: &Arc<ConnectorService>) -> Vec<Route> {
    vec![
        Route::get("/connector-plugins", to_service(Each, service, list), "Lists the plugins that are connectors")
            .parameters([Parameter::of::<bool>("connectorsOnly", "With false, transforms are listed too.")])
            .returns(Content::json::<Vec<ConnectorPlugin>>()),
        Route::get(
            "/connector-plugins/{class}/config",
            to_service(Each, service, fields),
            "Lists the settings of a plugin",
        )
        .returns(Content::json::<Vec<SettingDefinition<'_>>>()),
        Route::put(
            "/connector-plugins/{class}/config/validate",
            to_service(Each, service, validate),
            "Checks a config",
        )
        .takes(Content::json::<GivenSettings>())
        .returns(Content::json::<CheckedConfig<'_>>()),
    ]
}

async fn list(service: Arc<ConnectorService>, call: Call) -> Answer {
    let all = call.parameter("connectorsOnly").pop().is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let plugins = service.connector_plugins(&call.caller).await?;
    let kind = |kind| match kind {
        Some(ConnectorKind::Source) => "source",
        Some(ConnectorKind::Sink) => "sink",
        None => "transformation",
    };
    let listed = plugins.into_iter().filter(|(_, kind)| all || kind.is_some());
    let listed =
        listed.map(|(plugin, it)| ConnectorPlugin { class: plugin.name, kind: kind(it), version: plugin.version });
    Ok(json(&Vec::from_iter(listed)))
}

/// Returns the settings that the broker reads, and then those of the plugin.
fn definitions<'a>(common: &'a [Field], plugin: &'a str, own: &'a [Field]) -> Vec<SettingDefinition<'a>> {
    let common = common.iter().zip(1..).map(|(field, order)| {
        // For Kafka, a list that is not set is empty.
        let default_value = field.default.as_deref().or((field.kind == FieldType::Texts).then_some(""));
        SettingDefinition { default_value, ..definition(field, COMMON, order) }
    });
    let own = own.iter().zip(1..).map(|(field, order)| definition(field, plugin, order));
    common.chain(own).collect()
}

/// Returns a setting with the group in which consoles show it.
fn definition<'a>(field: &'a Field, group: &'a str, order_in_group: usize) -> SettingDefinition<'a> {
    let kind = match field.kind {
        FieldType::Text => "STRING",
        FieldType::Password => "PASSWORD",
        FieldType::Boolean => "BOOLEAN",
        FieldType::Integer if field.name == "tasks.max" => "INT",
        FieldType::Integer => "LONG",
        FieldType::Texts => "LIST",
    };
    SettingDefinition {
        default_value: field.default.as_deref(),
        dependents: Vec::new(),
        display_name: &field.name,
        documentation: &field.documentation,
        group,
        importance: if field.required { "HIGH" } else { "MEDIUM" },
        name: &field.name,
        order_in_group,
        required: field.required,
        kind,
        width: "NONE",
    }
}

async fn fields(service: Arc<ConnectorService>, call: Call) -> Answer {
    let described = service.describe_connector_plugin(&call.caller, call.segment("class")).await;
    let Described { plugin, kind, fields } = described.map_err(|error| match error {
        ControlError::Connect(error) => RestError::of(StatusCode::NOT_FOUND, &error),
        error => error.into(),
    })?;
    Ok(json(&definitions(&common_fields(kind), &plugin.name, &fields)))
}

async fn validate(service: Arc<ConnectorService>, call: Call) -> Answer {
    let class = call.segment("class");
    let settings = merged([(CLASS.to_owned(), class.to_owned())].into(), call.json().await?)?;
    let Validation { described: Described { plugin, kind, fields }, values, problems, warnings } =
        service.validate_connector(&call.caller, class, settings).await?;
    let common = common_fields(kind);
    // A problem that belongs to no setting is shown with the class. One that is shown under another name begins with its key.
    let owner = |key: &str| common.iter().chain(&fields).find(|it| it.defines(key)).map_or(CLASS, |it| &it.name);
    let configs = definitions(&common, &plugin.name, &fields).into_iter().map(|definition| {
        let name = definition.name;
        let errors = problems.iter().filter(|it| owner(&it.field) == name).map(|it| match it.field.as_str() {
            key if key == name || key.is_empty() => it.reason.clone(),
            key => format!("{key}: {}", it.reason),
        });
        let value = values.get(name).map(String::as_str).or(definition.default_value);
        let value =
            SettingValue { errors: errors.collect(), name, recommended_values: Vec::new(), value, visible: true };
        CheckedSetting { definition, value }
    });
    let name = values.get(CLASS).map(String::as_str);
    let groups = [COMMON, plugin.name.as_str()];
    Ok(json(&CheckedConfig { configs: configs.collect(), error_count: problems.len(), groups, name, warnings }))
}
