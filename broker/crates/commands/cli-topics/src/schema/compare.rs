//! `millrace schema compare`. The command lists fields and reasons, and the broker decides whether the level of the subject allows them.

use super::broker::{FileOptions, Registry, body, subject_path};
use super::read::level;
use clap::Args;
use millrace_api::{Action, Difference};
use millrace_cli_base::client::Connection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::error::DIFFERS;
use millrace_cli_base::output::{Output, Paint, joined, printable};
use millrace_metadata::schemas::split;
use millrace_registry::outside::Document;
use millrace_registry::{FieldChange, field_changes};
use millrace_schema::{Format, Reference, Schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;
use std::process::ExitCode;

/// `millrace schema compare`
#[derive(Clone, Debug, Args)]
pub struct CompareOptions {
    /// The subject
    subject: String,
    /// The old version [default: the one before the latest, or with --file the latest]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    old: Option<i32>,
    /// The new version [default: the latest]
    #[arg(value_parser = clap::value_parser!(i32).range(1..), conflicts_with = "file")]
    new: Option<i32>,
    /// A file in place of the new version
    #[arg(long)]
    file: Option<PathBuf>,
    #[command(flatten)]
    of_file: FileOptions,
    /// Exit with 3 if the change is not compatible
    #[arg(long)]
    exit_code: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Comparison {
    subject: String,
    old: String,
    new: String,
    fields: Vec<FieldChange>,
    /// Why the new schema cannot read the values of the old one.
    backward: Vec<String>,
    /// Why the old schema cannot read the values of the new one.
    forward: Vec<String>,
    compatibility: Option<String>,
    compatible: bool,
    /// The reasons of the registry, which may concern earlier versions.
    messages: Vec<String>,
}

#[derive(Deserialize)]
struct Verdict {
    is_compatible: bool,
    #[serde(default)]
    messages: Vec<String>,
}

/// Returns the old and the new schema.
fn sides(registry: &Registry, options: &CompareOptions) -> Result<[Document; 2], CliError> {
    let CompareOptions { subject, old, new, file, of_file, .. } = options;
    if let Some(file) = file {
        return Ok([registry.version(subject, *old)?, of_file.read(file)?]);
    }
    if !of_file.is_empty() {
        return Err(
            CliError::new("--format and --reference describe a file").next("add --file FILE, or leave them out")
        );
    }
    let versions: Vec<i32> = registry.get(&format!("{}/versions", subject_path(subject)))?;
    let old = old.or_else(|| versions.iter().rev().nth(1).copied());
    let old = old.ok_or_else(|| {
        CliError::new(format!("{subject} has only one version")).next("compare a file with it: --file FILE")
    })?;
    Ok([registry.version(subject, Some(old))?, registry.version(subject, *new)?])
}

async fn parsed(registry: &Registry, subject: &str, (name, document): (&str, &Document)) -> Result<Schema, CliError> {
    let failed = |reason: String| {
        CliError::new(format!("{name}: {reason}"))
            .next("correct it, and name each schema that it uses with --reference")
    };
    let texts =
        registry.rest().complete(split(subject).0, document.clone()).await.map_err(|it| failed(it.to_string()))?;
    let used = Vec::from_iter(texts.references.iter().map(|(name, text)| Reference { name, text }));
    let format = Format::named(&texts.format).ok_or_else(|| failed("its format is unknown".to_owned()))?;
    Schema::parse(format, &texts.text, &used).map_err(|error| failed(error.to_string()))
}

async fn compare(options: &CompareOptions) -> Result<Comparison, CliError> {
    let (registry, subject) = (Registry::new(&options.connection)?, &options.subject);
    let [before, after] = sides(&registry, options)?;
    let name = |it: &Document| format!("version {}", it.version.unwrap_or_default());
    let (old, new) =
        (name(&before), options.file.as_ref().map_or_else(|| name(&after), |file| file.display().to_string()));
    let (old_schema, new_schema) =
        (parsed(&registry, subject, (&old, &before)).await?, parsed(&registry, subject, (&new, &after)).await?);
    // A file is checked as its registration would be: with a transitive level against all versions.
    let against = before.version.filter(|_| options.file.is_none() || options.old.is_some()).map(|it| format!("/{it}"));
    let path = format!("/compatibility{}/versions{}?verbose=true", subject_path(subject), against.unwrap_or_default());
    let Verdict { is_compatible, messages } = registry.ask("POST", &path, &body(&after))?;
    let reasons =
        |reader: &Schema, writer| reader.incompatibilities(writer).into_iter().map(|it| it.description).collect();
    Ok(Comparison {
        fields: field_changes(Some(&old_schema), &new_schema),
        backward: reasons(&new_schema, &old_schema),
        forward: reasons(&old_schema, &new_schema),
        compatibility: level(&registry, subject)?,
        compatible: is_compatible,
        subject: subject.clone(),
        old,
        new,
        messages,
    })
}

fn print(comparison: &Comparison, output: &mut Output) {
    let Comparison { subject, old, new, fields, backward, forward, compatibility, compatible, messages } = comparison;
    let heading = printable(&format!("{subject}: {old} → {new}"));
    let difference = |it: &FieldChange| {
        let (before, after) = (it.before.clone().map(Value::from), it.after.clone().map(Value::from));
        Some(Difference {
            topic: heading.clone(),
            action: Action::between(&before, &after)?,
            what: it.field.clone(),
            before,
            after,
        })
    };
    output.differences(&Vec::from_iter(fields.iter().filter_map(difference)));
    if fields.is_empty() {
        output.line(format!("{heading}\n  no field differs in its name, its type or its tags"));
    }
    let list = |reasons: &[String]| {
        joined(reasons.iter().take(20).map(|reason| format!("\n  {}", printable(&format!("{reason:.500}")))), "")
    };
    for (direction, reader, writer, reasons) in [("backward", new, old, backward), ("forward", old, new, forward)] {
        let verb = if reasons.is_empty() { "can" } else { "cannot" };
        output.line(format!(
            "{}{}",
            printable(&format!("{direction}: {reader} {verb} read the records of {writer}")),
            list(reasons)
        ));
    }
    let level = compatibility.as_ref().map(|level| format!(", {level}")).unwrap_or_default();
    let verdict =
        if *compatible { output.paint(Paint::Green, "compatible") } else { output.paint(Paint::Red, "not compatible") };
    let is_explained = *compatible || !compatibility.as_ref().is_none_or(|level| level.ends_with("transitive"));
    output.line(format!(
        "{verdict} at the level of the subject{level}{}",
        if is_explained { String::new() } else { list(messages) }
    ));
}

pub(super) async fn run(options: &CompareOptions, output: &mut Output) -> Result<ExitCode, CliError> {
    let comparison = compare(options).await?;
    match options.connection.json {
        true => output.json(&comparison)?,
        false => print(&comparison, output),
    }
    Ok(if options.exit_code && !comparison.compatible { DIFFERS.into() } else { ExitCode::SUCCESS })
}
