//! The paths below `/connector-plugins`.

use super::connectors::merged;
use super::{Answer, RestError};
use crate::call::{Call, json};
use axum::http::StatusCode;
use millrace_config::connector::{CLASS, common_fields};
use millrace_control::{ControlError, Described, Validation};
use millrace_metadata::ConnectorKind;
use millrace_plugin_host::connector::{Field, FieldType};
use serde_json::{Value, json};

/// The group of the settings that the broker reads.
const COMMON: &str = "Common";

pub(super) async fn list(call: Call) -> Answer {
    let all = call.parameter("connectorsOnly").pop().is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let plugins = call.control().connector_plugins(&call.caller).await?;
    let kind = |kind: Option<_>| kind.map_or_else(|| json!("transformation"), |kind| json!(kind));
    let listed = plugins.into_iter().filter(|(_, kind)| all || kind.is_some());
    let listed = listed.map(|(plugin, it)| json!({"class": plugin.name, "type": kind(it), "version": plugin.version}));
    Ok(json(&listed.collect::<Value>()))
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
    fn json(&self) -> Value {
        let Self { field, group, order } = self;
        let kind = match field.kind {
            FieldType::Text => "STRING",
            FieldType::Password => "PASSWORD",
            FieldType::Boolean => "BOOLEAN",
            FieldType::Integer if field.name == "tasks.max" => "INT",
            FieldType::Integer => "LONG",
            FieldType::Texts => "LIST",
        };
        json!({
            "name": field.name, "type": kind, "required": field.required, "default_value": field.default,
            "importance": if field.required { "HIGH" } else { "MEDIUM" }, "documentation": field.documentation,
            "group": group, "width": "NONE", "display_name": field.name, "dependents": [], "order_in_group": order,
        })
    }
}

pub(super) async fn fields(call: Call) -> Answer {
    let described = call.control().describe_connector_plugin(&call.caller, call.segment("class")).await;
    let Described { plugin, kind, fields } = described.map_err(|error| match error {
        ControlError::Connect(error) => RestError::new(StatusCode::NOT_FOUND, error.to_string()),
        error => error.into(),
    })?;
    Ok(json(&definitions(kind, &plugin.name, fields).iter().map(Definition::json).collect::<Value>()))
}

pub(super) async fn validate(call: Call) -> Answer {
    let class = call.segment("class");
    let settings = merged([(CLASS.to_owned(), class.to_owned())].into(), call.json().await?)?;
    let Validation { described: Described { plugin, kind, fields }, values, problems } =
        call.control().validate_connector(&call.caller, class, settings).await?;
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
        let value = values.get(name).or(default.as_ref());
        let value = json!({"name": name, "value": value, "recommended_values": [], "errors": errors, "visible": true});
        json!({"definition": definition.json(), "value": value})
    });
    let (name, groups, configs) = (values.get(CLASS), [COMMON, &plugin.name], configs.collect::<Vec<_>>());
    Ok(json(&json!({"name": name, "error_count": problems.len(), "groups": groups, "configs": configs})))
}
