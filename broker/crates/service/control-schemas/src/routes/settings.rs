//! The routes below `/config`, `/mode` and `/contexts`.

use super::bodies::{ConfigChange, ModeAnswer, ModeChange};
use super::review::check_revision;
use super::{Answer, RegistryCall, RestError};
use millrace_http::{IntoResponse, StatusCode, json};
use millrace_metadata::schemas::{Compatibility, Mode, SubjectConfig};
use serde_json::{Map, Value};

type Object = Map<String, Value>;

fn object(config: &SubjectConfig) -> Object {
    if let Ok(Value::Object(object)) = serde_json::to_value(config) { object } else { Object::new() }
}

/// Returns a config as it is read: always with a level.
fn shown(config: SubjectConfig) -> SubjectConfig {
    SubjectConfig { compatibility_level: Some(config.compatibility_level.unwrap_or_default()), ..config }
}

/// Changes the fields of a config that a request has. `null` removes one.
fn patch(config: &mut SubjectConfig, request: &Object) -> Answer<()> {
    let mut fields = object(config);
    for (key, value) in request {
        match (key.as_str(), value) {
            ("compatibility", Value::Null) => drop(fields.remove("compatibilityLevel")),
            ("compatibility", level) => {
                let level = level.as_str().and_then(Compatibility::named).ok_or_else(|| {
                    let names = Compatibility::ALL.map(Compatibility::name).join(", ");
                    RestError::coded(42203, format!("Invalid compatibility level. Valid values are {names}"))
                })?;
                fields.insert("compatibilityLevel".to_owned(), level.name().into());
            }
            // This is the name in responses. To ignore it, as Confluent's registry does, would keep the old level.
            ("compatibilityLevel", level) if !level.is_null() && !request.contains_key("compatibility") => {
                return Err(RestError::coded(42203, "a request has the level in the field compatibility"));
            }
            ("compatibilityLevel", _)
            | ("validateRules", Value::Bool(false) | Value::Null)
            | ("compatibilityPolicy" | "aliasForDeks", Value::Null) => {}
            ("compatibilityPolicy", Value::String(policy)) if policy.eq_ignore_ascii_case("STRICT") => {}
            ("validateRules" | "compatibilityPolicy" | "aliasForDeks", _) => {
                return Err(RestError::not_served(&format!("this value of {key}")));
            }
            _ => drop(fields.insert(key.clone(), value.clone())),
        }
    }
    let invalid =
        |error: serde_json::Error| RestError::invalid(format!("the config is invalid: {:.500}", error.to_string()));
    *config = serde_json::from_value(fields.into()).map_err(invalid)?;
    Ok(())
}

pub(super) async fn config(call: RegistryCall) -> Answer {
    let (scope, inherits) = (call.subject()?, call.flag("defaultToGlobal")?);
    call.read(move |reader| Ok(json(&shown(reader.config(&scope, inherits)?)))).await
}

pub(super) async fn set_config(call: RegistryCall) -> Answer {
    let (request, scope) = (call.object().await?, call.subject()?);
    check_revision(&call).await?;
    let config = call.registry()?.set_config(&call.caller, &scope, |config| patch(config, &request)).await?;
    let compatibility = config.compatibility_level.map(Compatibility::name);
    let changed = ConfigChange { compatibility, others: SubjectConfig { compatibility_level: None, ..config } };
    // As a `Value`, the fields are sorted by name.
    Ok(json(&serde_json::json!(changed)))
}

pub(super) async fn delete_config(call: RegistryCall) -> Answer {
    let scope = call.subject()?;
    Ok(json(&shown(call.registry()?.delete_config(&call.caller, &scope).await?)))
}

pub(super) async fn mode(call: RegistryCall) -> Answer {
    let (scope, inherits) = (call.subject()?, call.flag("defaultToGlobal")?);
    call.read(move |reader| Ok(json(&ModeAnswer { mode: Some(reader.mode(&scope, inherits)?) }))).await
}

pub(super) async fn set_mode(call: RegistryCall) -> Answer {
    let (ModeChange { mode }, scope, force) = (call.object().await?, call.subject()?, call.flag("force")?);
    let mode = mode.map(|name| serde_json::from_value::<Mode>(name.to_ascii_uppercase().into())).transpose();
    let invalid = "Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT";
    let mode = mode.map_err(|_| RestError::coded(42204, invalid))?;
    call.registry()?.set_mode(&call.caller, &scope, mode, force).await?;
    Ok(json(&ModeAnswer { mode }))
}

pub(super) async fn delete_mode(call: RegistryCall) -> Answer {
    let (scope, recursive) = (call.subject()?, call.flag("recursive")?);
    Ok(json(&ModeAnswer { mode: call.registry()?.delete_mode(&call.caller, &scope, recursive).await? }))
}

pub(super) async fn contexts(call: RegistryCall) -> Answer {
    let (prefix, page) = (call.text("contextPrefix"), call.page()?);
    call.read(move |reader| Ok(json(&page.of(reader.contexts().into_iter().filter(|it| it.starts_with(&prefix))))))
        .await
}

pub(super) async fn delete_context(call: RegistryCall) -> Answer {
    let context = call.schema_context()?;
    call.registry()?.delete_context(&call.caller, &context).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}
