//! The paths below `/connector-plugins`.

use super::bodies::{CheckedConfig, CheckedSetting, ConnectorPlugin, GivenSettings, SettingDefinition, SettingValue};
use super::connectors::merged;
use super::{Answer, RestError};
use crate::{ConnectorService, Validation};
use millrace_connect::Described;
use millrace_connector_config::{CLASS, common_fields};
use millrace_control::ControlError;
use millrace_http::Rule::Each;
use millrace_http::{Call, Content, Method, Parameter, Route, StatusCode, json, to_service};
use millrace_metadata::ConnectorKind;
use millrace_plugin_types::{Field, FieldType};
use std::sync::Arc;

/// The group of the settings that the broker reads.
const COMMON: &str = "Common";

pub(super) fn routes(service: &Arc<ConnectorService>) -> Vec<Route> {
    vec![
        Route::new(
            Method::GET,
            "/connector-plugins",
            to_service(Each, service, list),
            "Lists the plugins that are connectors",
        )
        .parameters([Parameter::of::<bool>("connectorsOnly", "With false, transforms are listed too.")])
        .returns(Content::json::<Vec<ConnectorPlugin>>()),
        Route::new(
            Method::GET,
            "/connector-plugins/{class}/config",
            to_service(Each, service, fields),
            "Lists the settings of a plugin",
        )
        .returns(Content::json::<Vec<SettingDefinition<'_>>>()),
        Route::new(
            Method::PUT,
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

/// A setting with the group in which consoles show it.
struct Definition<'a> {
    field: Field,
    group: &'a str,
    order: usize,
}

/// Returns the settings that the broker reads, and then those of the plugin.
fn definitions(kind: ConnectorKind, plugin: &str, fields: Vec<Field>) -> Vec<Definition<'_>> {
    let common = common_fields(kind).into_iter().map(|mut field| {
        // For Kafka, a list that is not set is empty.
        field.default = field.default.or((field.kind == FieldType::Texts).then(String::new));
        field
    });
    let own = fields.into_iter().zip(1..).map(|(field, order)| Definition { field, group: plugin, order });
    common.zip(1..).map(|(field, order)| Definition { field, group: COMMON, order }).chain(own).collect()
}

impl Definition<'_> {
    fn shown(&self) -> SettingDefinition<'_> {
        let Self { field, group, order } = self;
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
            order_in_group: *order,
            required: field.required,
            kind,
            width: "NONE",
        }
    }
}

async fn fields(service: Arc<ConnectorService>, call: Call) -> Answer {
    let described = service.describe_connector_plugin(&call.caller, call.segment("class")).await;
    let Described { plugin, kind, fields } = described.map_err(|error| match error {
        ControlError::Connect(error) => RestError::new(StatusCode::NOT_FOUND, error.to_string()),
        error => error.into(),
    })?;
    Ok(json(&definitions(kind, &plugin.name, fields).iter().map(Definition::shown).collect::<Vec<_>>()))
}

async fn validate(service: Arc<ConnectorService>, call: Call) -> Answer {
    let class = call.segment("class");
    let settings = merged([(CLASS.to_owned(), class.to_owned())].into(), call.json().await?)?;
    let Validation { described: Described { plugin, kind, fields }, values, problems, warnings } =
        service.validate_connector(&call.caller, class, settings).await?;
    let all = definitions(kind, &plugin.name, fields);
    // A problem that belongs to no setting is shown with the class. One that is shown under another name begins with its key.
    let owner = |key: &str| all.iter().find(|it| it.field.defines(key)).map_or(CLASS, |it| &it.field.name);
    let configs = all.iter().map(|definition| {
        let Field { name, default, .. } = &definition.field;
        let errors = problems.iter().filter(|it| owner(&it.field) == name).map(|it| match it.field.as_str() {
            key if key == name || key.is_empty() => it.reason.clone(),
            key => format!("{key}: {}", it.reason),
        });
        let errors = Vec::from_iter(errors);
        let value = values.get(name).or(default.as_ref()).map(String::as_str);
        let value = SettingValue { errors, name, recommended_values: Vec::new(), value, visible: true };
        CheckedSetting { definition: definition.shown(), value }
    });
    let (name, groups, configs) =
        (values.get(CLASS).map(String::as_str), [COMMON, plugin.name.as_str()], configs.collect::<Vec<_>>());
    Ok(json(&CheckedConfig { configs, error_count: problems.len(), groups, name, warnings }))
}
