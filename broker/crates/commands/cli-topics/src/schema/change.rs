//! `millrace schema register` and `delete`.

use super::broker::{FileOptions, Registry, body, subject_path};
use clap::Args;
use millrace_api::{ErrorKind, Revision};
use millrace_cli_base::client::Connection;
use millrace_cli_base::confirm::Confirmation;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, joined, printable};
use millrace_registry::outside::Document;
use serde::Deserialize;
use serde_json::{Value, json};
use std::path::PathBuf;

/// `millrace schema register`
#[derive(Clone, Debug, Args)]
pub struct RegisterOptions {
    /// The subject, such as orders-value for the values of the topic orders
    subject: String,
    /// The schema: *.avsc, *.proto or *.json
    file: PathBuf,
    #[command(flatten)]
    of_file: FileOptions,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn register(options: &RegisterOptions, output: &mut Output) -> Result<(), CliError> {
    let RegisterOptions { subject, file, of_file, connection } = options;
    let (schema, registry, path) = (body(&of_file.read(file)?), Registry::new(connection)?, subject_path(subject));
    let before = registry.get::<Vec<i32>>(&format!("{path}/versions")).unwrap_or_default();
    let named = |error: CliError| match error.kind {
        Some(ErrorKind::InvalidRequest | ErrorKind::Conflict) => {
            CliError { error: format!("{}: {}", file.display(), error.error), ..error }
        }
        _ => error,
    };
    registry.ask::<Value>("POST", &format!("{path}/versions"), &schema).map_err(named)?;
    let Document { version, id, guid, .. } = registry.ask("POST", &path, &schema)?;
    let (version, id) = (version.unwrap_or_default(), id.unwrap_or_default());
    let (is_new, name) = (!before.contains(&version), printable(subject));
    if let Some(latest) = before.last().filter(|latest| **latest > version) {
        output.note(format!(
            "warning: version {latest} stays the latest one; to return to this schema, apply it as a [[schema]]"
        ));
    }
    let line = match is_new {
        true => format!("registered version {version} of {name} with the id {id}"),
        false => format!("{name} has this schema already, as version {version} with the id {id}"),
    };
    output.result(
        connection.json,
        &json!({"subject": subject, "version": version, "id": id, "guid": guid, "new": is_new}),
        line,
    )
}

/// `millrace schema delete`
#[derive(Clone, Debug, Args)]
pub struct DeleteOptions {
    /// The subject
    subject: String,
    /// Its version [default: all]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// Remove what is soft-deleted. Records with its ids cannot be read any more
    #[arg(long)]
    permanent: bool,
    /// Delete it although other schemas refer to it. They can still use it
    #[arg(long, conflicts_with = "permanent")]
    cascade: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    connection: Connection,
}

/// The response to `GET /v1/subjects/SUBJECT`.
#[derive(Deserialize)]
struct SubjectStatus {
    topics: Vec<SubjectTopic>,
    revision: Revision,
}

#[derive(Deserialize)]
struct SubjectTopic {
    topic: String,
    /// `key` or `value`.
    part: String,
    typed: bool,
}

/// Says what a deletion does to the topics of its subject.
fn consequences(topics: &[SubjectTopic], options: &DeleteOptions) -> Vec<String> {
    let of_topic = |SubjectTopic { topic, part, typed }: &SubjectTopic| {
        if options.permanent {
            Some(format!("the stored {part}s of {topic} that have a deleted schema cannot be read any more"))
        } else {
            typed.then(|| format!("the {part}s of {topic} are typed, and new ones cannot have a deleted schema"))
        }
    };
    topics.iter().filter_map(of_topic).collect()
}

pub(super) fn delete(options: &DeleteOptions, output: &mut Output) -> Result<(), CliError> {
    let DeleteOptions { subject, version, permanent, cascade, confirmation, connection } = options;
    let mut query = format!("permanent={permanent}&cascade={cascade}");
    let registry = Registry::new(connection)?;
    let path = subject_path(subject);
    // The deletion itself reports a missing right or subject.
    if let Ok(status) = registry.get::<SubjectStatus>(&format!("/v1{path}")) {
        let warnings = consequences(&status.topics, options);
        warnings.iter().for_each(|warning| output.warn(warning));
        if !warnings.is_empty() {
            confirmation.ask(output)?;
            query = format!("{query}&expect={}", status.revision);
        }
    }
    let versions: Vec<i32> = match version {
        Some(number) => {
            vec![registry.ask("DELETE", &format!("{path}/versions/{number}?{query}"), &Value::Null)?]
        }
        None => registry.ask("DELETE", &format!("{path}?{query}"), &Value::Null)?,
    };
    let (plural, how) = (
        if versions.len() == 1 { "" } else { "s" },
        if *permanent { " permanently" } else { "; its records can still be read" },
    );
    let line = format!("deleted version{plural} {} of {}{how}", joined(&versions, ", "), printable(subject));
    output.result(connection.json, &json!({"subject": subject, "deleted": versions, "permanent": permanent}), line)
}
