//! The paths below `/connector-plugins`.

use super::connectors::merged;
use super::{Answer, RestError};
use crate::config::connector::{CLASS, common_fields, shown};
use crate::processor::{Checked, Connectors};
use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, Query};
use axum::http::StatusCode;
use millrace_metadata::Settings;
use millrace_plugin_host::connector::{Field, FieldType};
use serde_json::{Map, Value, json};

pub(super) async fn list(connectors: Connectors, Query(parameters): Query<Settings>) -> Json<Value> {
    let all = parameters.get("connectorsOnly").is_some_and(|value| value.eq_ignore_ascii_case("false"));
    let plugins = connectors.plugins().await.into_iter().filter(|(_, kind)| all || kind.is_some());
    let kind = |kind: Option<_>| kind.map_or_else(|| json!("transformation"), |kind| json!(kind));
    Json(
        plugins
            .map(|(plugin, it)| json!({"class": plugin.name, "type": kind(it), "version": plugin.version}))
            .collect(),
    )
}

fn definition(field: &Field, group: &str, order: usize) -> Value {
    let kind = match field.kind {
        FieldType::Text => "STRING",
        FieldType::Password => "PASSWORD",
        FieldType::Boolean => "BOOLEAN",
        FieldType::Integer => "LONG",
        FieldType::Texts => "LIST",
    };
    json!({
        "name": field.name, "type": kind, "required": field.required, "default_value": field.default,
        "importance": if field.required { "HIGH" } else { "MEDIUM" }, "documentation": field.documentation,
        "group": group, "width": "NONE", "display_name": field.name, "dependents": [], "order": order + 1,
    })
}

pub(super) async fn fields(connectors: Connectors, Path(class): Path<String>) -> Answer {
    let described = connectors.describe(&connectors.image(), &class).await;
    let described = described.map_err(|error| RestError::new(StatusCode::NOT_FOUND, error.to_string()))?;
    Ok(Json(
        described
            .fields
            .iter()
            .enumerate()
            .map(|(order, field)| definition(field, &described.plugin.name, order))
            .collect(),
    ))
}

pub(super) async fn validate(
    connectors: Connectors,
    Path(class): Path<String>,
    body: Result<Json<Map<String, Value>>, JsonRejection>,
) -> Answer {
    let settings = merged([(CLASS.to_owned(), class)].into(), body?.0)?;
    let Checked { spec, fields, problems, .. } = connectors.check(&connectors.image(), settings).await?;
    let (common, values) = (common_fields(spec.kind), shown(&spec));
    let all: Vec<_> = common
        .iter()
        .map(|field| (field, "Common"))
        .chain(fields.iter().map(|field| (field, &*spec.plugin.name)))
        .collect();
    // A problem that belongs to no setting is shown with the class.
    let owner = |key: &str| {
        all.iter().map(|(field, _)| *field).find(|field| field.defines(key)).map_or(CLASS, |field| &field.name)
    };
    let configs = all.iter().enumerate().map(|(order, (field, group))| {
        let errors: Vec<_> = problems.iter().filter(|it| owner(&it.field) == field.name).map(|it| &it.reason).collect();
        let value = values.get(&field.name).or(field.default.as_ref());
        let value =
            json!({"name": field.name, "value": value, "recommended_values": [], "errors": errors, "visible": true});
        json!({"definition": definition(field, group, order), "value": value})
    });
    let configs: Vec<_> = configs.collect();
    Ok(Json(
        json!({"name": spec.plugin.name, "error_count": problems.len(), "groups": ["Common", spec.plugin.name], "configs": configs}),
    ))
}
