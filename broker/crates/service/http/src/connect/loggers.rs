//! The paths below `/admin/loggers`, which change the log filter of this process until it ends.

use super::bodies::{LoggerLevel, NewLevel};
use super::{Answer, RestError};
use crate::call::{Call, json, to};
use crate::rule::Rule::Cluster;
use crate::table::{Content, Parameter, Route};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use millrace_access::{Operation, Resource};
use millrace_diagnostics::{Level, LevelError, LogLevels, Logger, logger_name};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

const fn shown(logger: &Logger) -> LoggerLevel {
    LoggerLevel { last_modified: logger.modified, level: logger.level.name }
}

impl From<LevelError> for RestError {
    fn from(error: LevelError) -> Self {
        match error {
            LevelError::NotInstalled => Self::new(StatusCode::NOT_FOUND, error.to_string()),
            LevelError::TooMany | LevelError::Filter(_) => Self::invalid(error.to_string()),
        }
    }
}

pub(super) fn routes() -> Vec<Route> {
    let (reads, changes, one) =
        (Cluster(Operation::DescribeConfigs), Cluster(Operation::AlterConfigs), "/admin/loggers/{name}");
    vec![
        Route::get("/admin/loggers", to(reads, list), "Lists the levels of the node's log")
            .returns(Content::json::<BTreeMap<String, LoggerLevel>>()),
        Route::get(one, to(reads, level), "Returns the level of a logger").returns(Content::json::<LoggerLevel>()),
        Route::put(one, to(changes, set_level), "Sets a level, and lists the loggers that have changed")
            .parameters([Parameter::of::<String>(
                "scope",
                "With `cluster`, the response is empty. That needs a single node.",
            )])
            .takes(Content::json::<NewLevel>())
            .returns(Content::json::<Vec<String>>())
            .empty(StatusCode::NO_CONTENT),
    ]
}

async fn list(call: Call) -> Answer {
    call.context.guard.authorize(&call.caller, Operation::DescribeConfigs, Resource::CLUSTER)?;
    Ok(json(&LogLevels::lock()?.loggers().iter().map(|(name, logger)| (name.as_str(), shown(logger))).into_map()))
}

async fn level(call: Call) -> Answer {
    call.context.guard.authorize(&call.caller, Operation::DescribeConfigs, Resource::CLUSTER)?;
    let name = call.name();
    let logger = LogLevels::lock()?.loggers().get(&name.replace("::", ".")).map(shown);
    logger.as_ref().map(json).ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("Logger {name} not found.")))
}

async fn set_level(call: Call) -> Answer {
    call.context.guard.authorize(&call.caller, Operation::AlterConfigs, Resource::CLUSTER)?;
    let NewLevel { level } = call.json().await?;
    let text = level.ok_or_else(|| RestError::invalid("Desired 'level' parameter was not specified in request."))?;
    let level = Level::named(&text)
        .ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("invalid log level '{text}'.")))?;
    let name = logger_name(call.name())
        .ok_or_else(|| RestError::invalid("A logger is root or the path of a module, such as millrace.follow."))?;
    let of_cluster = call.parameter("scope").pop().is_some_and(|scope| scope.eq_ignore_ascii_case("cluster"));
    let metadata = &call.context.metadata;
    if of_cluster && (metadata.image().brokers().count() > 1 || metadata.voters().len() > 1) {
        return Err(RestError::invalid(
            "scope=cluster is not supported with several nodes. Send the request to each node without it.",
        ));
    }
    let changed = LogLevels::lock()?.set_with_descendants(&name, level)?;
    let change = call.context.guard.changed(&call.caller, "set-log-level", &name);
    tracing::info!(parent: &change, logger = name, level = level.name, "log level set");
    Ok(if of_cluster { StatusCode::NO_CONTENT.into_response() } else { json(&changed) })
}
