//! The paths below `/admin/loggers`, which change the log filter of this process until it ends.
//!
//! A logger is a target of `tracing`, such as `millrace::processor`. Its name here has dots instead of `::`. `root` is the default level.

use super::bodies::{LoggerLevel, NewLevel};
use super::{Answer, RestError};
use crate::call::{Call, json, to};
use crate::log_filter;
use crate::rule::Rule::Cluster;
use crate::table::{Content, Parameter, Route};
use axum::http::StatusCode;
use axum::response::IntoResponse;
use millrace_access::{Operation, Resource};
use millrace_model::{Clock, IntoOrdered as _, SystemClock, lock};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock};
use tracing_subscriber::EnvFilter;

const ROOT: &str = "root";
/// The levels of log4j, each with that of `tracing`.
const LEVELS: [(&str, &str); 8] = [
    ("OFF", "off"),
    ("ERROR", "error"),
    ("WARN", "warn"),
    ("INFO", "info"),
    ("DEBUG", "debug"),
    ("TRACE", "trace"),
    ("FATAL", "error"),
    ("ALL", "trace"),
];
/// The most loggers that can have a level.
const MOST_LOGGERS: usize = 1000;

/// A process has one subscriber, so it also has one set of levels.
static INSTALLED: OnceLock<Mutex<LogLevels>> = OnceLock::new();

type Reload = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send>;

#[derive(Clone, Copy, Debug)]
struct Logger {
    /// An entry of [`LEVELS`].
    level: (&'static str, &'static str),
    /// The time of the last change, in milliseconds since 1970.
    modified: Option<i64>,
}

/// The levels in the log filter of the process.
pub struct LogLevels {
    loggers: BTreeMap<String, Logger>,
    /// The directives of `RUST_LOG` that select spans or fields. They never change.
    others: Vec<String>,
    reload: Reload,
}

fn find_level(text: &str) -> Option<(&'static str, &'static str)> {
    LEVELS.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(text))
}

/// Returns the name of a logger with dots, or `None` if a directive cannot contain it.
fn logger_name(text: &str) -> Option<String> {
    let name = text.replace("::", ".");
    let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    (is_valid && (1..=200).contains(&name.len())).then_some(name)
}

fn is_below(name: &str, ancestor: &str) -> bool {
    ancestor == ROOT || name.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

impl Logger {
    const fn shown(&self) -> LoggerLevel {
        LoggerLevel { last_modified: self.modified, level: self.level.0 }
    }
}

impl LogLevels {
    /// Lets the HTTP port change the filter, which now has these directives. `reload` must replace it.
    pub fn install(directives: &str, reload: impl Fn(EnvFilter) -> Result<(), String> + Send + 'static) {
        let root = (ROOT.to_owned(), Logger { level: ("OFF", "off"), modified: None });
        let mut levels = Self { loggers: [root].into_map(), others: Vec::new(), reload: Box::new(reload) };
        for directive in directives.split(',').filter(|directive| !directive.is_empty()) {
            let (target, level) = directive.rsplit_once('=').unwrap_or((ROOT, directive));
            match logger_name(target).zip(find_level(level)) {
                Some((name, level)) => drop(levels.loggers.insert(name, Logger { level, modified: None })),
                None => levels.others.push(directive.to_owned()),
            }
        }
        INSTALLED.get_or_init(|| Mutex::new(levels));
    }

    fn lock() -> Answer<MutexGuard<'static, Self>> {
        let missing = || RestError::new(StatusCode::NOT_FOUND, "The program that embeds this broker has its own log.");
        Ok(lock(INSTALLED.get().ok_or_else(missing)?))
    }

    /// Sets the level of a logger and of those below it. Returns the names of those whose level has changed.
    fn set(&mut self, name: &str, level: (&'static str, &'static str)) -> Answer<Vec<String>> {
        let (mut loggers, mut changed) = (self.loggers.clone(), Vec::new());
        let ancestors = self.loggers.iter().filter(|(ancestor, _)| is_below(name, ancestor));
        let inherited =
            ancestors.max_by_key(|(ancestor, _)| (*ancestor != ROOT, ancestor.len())).map(|(_, it)| it.level);
        loggers.entry(name.to_owned()).or_insert(Logger { level: inherited.unwrap_or(level), modified: None });
        if loggers.len() > MOST_LOGGERS {
            return Err(RestError::invalid(format!("At most {MOST_LOGGERS} loggers can have a level.")));
        }
        for (other, logger) in loggers.iter_mut().filter(|(other, it)| is_below(other, name) && it.level != level) {
            // A library that is off because it floods the log must be named.
            if logger.level.0 != "OFF" || other == name || name != ROOT {
                *logger = Logger { level, modified: Some(SystemClock::default().now().get()) };
                changed.push(other.clone());
            }
        }
        let directive = |(name, logger): (&String, &Logger)| match name.as_str() {
            ROOT => logger.level.1.to_owned(),
            name => format!("{}={}", name.replace('.', "::"), logger.level.1),
        };
        let directives: Vec<_> = loggers.iter().map(directive).chain(self.others.iter().cloned()).collect();
        let filter = log_filter(&directives.join(",")).map_err(|error| RestError::invalid(error.to_string()))?;
        (self.reload)(filter).map_err(|reason| RestError::new(StatusCode::INTERNAL_SERVER_ERROR, reason))?;
        self.loggers = loggers;
        Ok(changed)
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
    Ok(json(&LogLevels::lock()?.loggers.iter().map(|(name, logger)| (name.as_str(), logger.shown())).into_map()))
}

async fn level(call: Call) -> Answer {
    call.context.guard.authorize(&call.caller, Operation::DescribeConfigs, Resource::CLUSTER)?;
    let name = call.name();
    let logger = LogLevels::lock()?.loggers.get(&name.replace("::", ".")).map(Logger::shown);
    logger.as_ref().map(json).ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("Logger {name} not found.")))
}

async fn set_level(call: Call) -> Answer {
    call.context.guard.authorize(&call.caller, Operation::AlterConfigs, Resource::CLUSTER)?;
    let NewLevel { level } = call.json().await?;
    let text = level.ok_or_else(|| RestError::invalid("Desired 'level' parameter was not specified in request."))?;
    let level = find_level(&text)
        .ok_or_else(|| RestError::new(StatusCode::NOT_FOUND, format!("invalid log level '{text}'.")))?;
    let name = logger_name(call.name())
        .ok_or_else(|| RestError::invalid("A logger is root or the path of a module, such as millrace.processor."))?;
    let of_cluster = call.parameter("scope").pop().is_some_and(|scope| scope.eq_ignore_ascii_case("cluster"));
    let metadata = &call.context.metadata;
    if of_cluster && (metadata.image().brokers().count() > 1 || metadata.voters().len() > 1) {
        return Err(RestError::invalid(
            "scope=cluster is not supported with several nodes. Send the request to each node without it.",
        ));
    }
    let changed = LogLevels::lock()?.set(&name, level)?;
    let change = call.context.guard.changed(&call.caller, "set-log-level", &name);
    tracing::info!(parent: &change, logger = name, level = level.0, "log level set");
    Ok(if of_cluster { StatusCode::NO_CONTENT.into_response() } else { json(&changed) })
}
