//! `millrace schema list` and `show`.

use super::broker::{Registry, subject_path};
use clap::Args;
use millrace_api::ErrorKind;
use millrace_cli_base::client::Connection;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, cell, joined, printable};
use millrace_config::client::path_segment;
use millrace_config::registries::context_named;
use millrace_registry::outside::Document;
use millrace_schema::Format;
use serde::Serialize;
use serde_json::Value;

/// `millrace schema list`
#[derive(Clone, Debug, Args)]
pub struct ListOptions {
    /// The beginning of their names; with :.NAME: only those of a context
    prefix: Option<String>,
    /// Also list soft-deleted subjects and versions
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Serialize)]
struct Listed {
    subject: String,
    versions: Vec<i32>,
    deleted: Vec<i32>,
    /// These three are missing if the caller may not read them.
    id: Option<i32>,
    format: Option<String>,
    compatibility: Option<String>,
}

/// Returns `None` for what does not exist, or is hidden from the caller.
fn if_visible<T>(answer: Result<T, CliError>) -> Result<Option<T>, CliError> {
    match answer {
        Err(error) if matches!(error.kind, Some(ErrorKind::NotFound | ErrorKind::Forbidden)) => Ok(None),
        answer => answer.map(Some),
    }
}

/// Returns the level in force for a subject, in the spelling of files.
pub(super) fn level(registry: &Registry, subject: &str) -> Result<Option<String>, CliError> {
    let config: Option<Value> =
        if_visible(registry.get(&format!("/config/{}?defaultToGlobal=true", path_segment(subject))))?;
    Ok(config.and_then(|it| Some(it.get("compatibilityLevel")?.as_str()?.to_lowercase().replace('_', "-"))))
}

fn listed(registry: &Registry, subject: String, with_deleted: bool) -> Result<Listed, CliError> {
    let numbers = |query: &str| {
        if_visible::<Vec<i32>>(registry.get(&format!("{}/versions{query}", subject_path(&subject))))
            .map(Option::unwrap_or_default)
    };
    let (versions, deleted) = (numbers("")?, if with_deleted { numbers("?deletedOnly=true")? } else { Vec::new() });
    let last = versions
        .last()
        .or(deleted.last())
        .map(|number| if_visible::<Document>(registry.version(&subject, Some(*number))));
    let last = last.transpose()?.flatten();
    let (id, format) = (last.as_ref().and_then(|it| it.id), last.map(|it| it.format().to_lowercase()));
    Ok(Listed { compatibility: level(registry, &subject)?, subject, versions, deleted, id, format })
}

/// Returns numbers such as `1-3, 5`.
fn ranges(numbers: &[i32]) -> String {
    let runs = numbers.chunk_by(|one, next| one.checked_add(1) == Some(*next)).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => joined(run, ""),
    });
    if numbers.is_empty() { "-".to_owned() } else { joined(runs, ", ") }
}

pub(super) fn list(options: &ListOptions, output: &mut Output) -> Result<(), CliError> {
    let (registry, prefix) = (Registry::new(&options.connection)?, options.prefix.as_deref().unwrap_or_default());
    let prefix = path_segment(&if prefix.starts_with(':') { prefix.to_owned() } else { format!(":*:{prefix}") });
    let subjects: Vec<String> =
        registry.get(&format!("/subjects?subjectPrefix={prefix}&deleted={}", options.deleted))?;
    let all = subjects
        .into_iter()
        .map(|subject| listed(&registry, subject, options.deleted))
        .collect::<Result<Vec<_>, _>>()?;
    if options.connection.json {
        return output.json(&all);
    }
    if all.is_empty() {
        output.note("there is no such subject; add one with `millrace schema register SUBJECT FILE`");
        return Ok(());
    }
    let head = ["subject", "format", "versions", "latest id", "compatibility", "deleted"];
    let columns = if options.deleted { head.len() } else { head.len() - 1 };
    let row = |it: Listed| {
        let cells = [
            it.subject,
            cell(it.format),
            ranges(&it.versions),
            cell(it.id),
            cell(it.compatibility),
            ranges(&it.deleted),
        ];
        cells.into_iter().take(columns).collect()
    };
    output.table(head.get(..columns).unwrap_or_default(), all.into_iter().map(row));
    Ok(())
}

/// `millrace schema show`
#[derive(Clone, Debug, Args)]
pub struct ShowOptions {
    /// The subject
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// Its version [default: the latest]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    version: Option<i32>,
    /// The id or the GUID of a schema
    #[arg(long, conflicts_with = "subject")]
    id: Option<String>,
    /// The context of the id
    #[arg(long, value_name = "NAME", conflicts_with = "subject", value_parser = context_named)]
    context: Option<String>,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn show(options: &ShowOptions, output: &mut Output) -> Result<(), CliError> {
    let (registry, id) = (Registry::new(&options.connection)?, options.id.as_deref().unwrap_or_default());
    let context = path_segment(&format!(":{}:", options.context.as_deref().unwrap_or(".")));
    let found: Value = match &options.subject {
        Some(subject) => registry.version(subject, options.version)?,
        None if id.parse::<u32>().is_ok() => registry.get(&format!("/schemas/ids/{id}?subject={context}"))?,
        None => registry.get(&format!("/schemas/guids/{}", path_segment(id)))?,
    };
    if options.connection.json {
        return output.json(&found);
    }
    let document: Document = serde_json::from_value(found.clone()).map_err(CliError::new)?;
    let facts =
        ["subject", "version", "id", "guid", "deleted"].into_iter().filter_map(|name| match found.get(name)? {
            Value::Bool(is_set) => is_set.then(|| name.to_owned()),
            Value::String(text) => Some(format!("{name} {text}")),
            other => Some(format!("{name} {other}")),
        });
    output.note(printable(&joined(facts.chain([document.format().to_lowercase()]), ", ")));
    for link in document.links() {
        output.note(printable(&format!("uses {}={}@{}", link.name, link.subject, link.version)));
    }
    let text = if document.format() == Format::Protobuf.name() { document.schema } else { indented(&document.schema) };
    text.lines().for_each(|line| output.line(joined(line.split('\t').map(printable), "\t")));
    Ok(())
}

/// Indents the text of a schema. A pass through `serde_json` would sort its keys and round its numbers, and the registry would
/// take the result for another schema.
fn indented(compact: &str) -> String {
    let mut text = String::with_capacity(compact.len() * 2);
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut chars = compact.chars().peekable();
    let break_line = |text: &mut String, depth: usize| {
        text.push('\n');
        text.extend(std::iter::repeat_n("  ", depth));
    };
    while let Some(char) = chars.next() {
        // JSON allows some control characters in strings, and a terminal does not.
        if is_in_string && char.is_control() {
            text.push_str(&format!("\\u{:04x}", u32::from(char)));
            continue;
        }
        if !is_in_string && matches!(char, ']' | '}') {
            depth = depth.saturating_sub(1);
            break_line(&mut text, depth);
        }
        text.push(char);
        match char {
            '"' => is_in_string = !is_in_string,
            '\\' if is_in_string => text.extend(chars.next()),
            _ if is_in_string => {}
            ':' => text.push(' '),
            ',' => break_line(&mut text, depth),
            '[' | '{' => match chars.next_if(|next| matches!(next, ']' | '}')) {
                // An empty array or object stays on its line.
                Some(end) => text.push(end),
                None => {
                    depth += 1;
                    break_line(&mut text, depth);
                }
            },
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_is_indented_as_serde_does_it() {
        let texts = ["", "a: [1, {}]", "\"", "\\", "\\\",é\n\u{1}"];
        let nested = serde_json::json!({"a\":": [[], {}, [[1.5, null]], {"b": {}}], "texts": texts, "z": []});
        for value in [nested, Value::Null, Value::from("]"), Value::Array(Vec::new())] {
            assert_eq!(indented(&value.to_string()), serde_json::to_string_pretty(&value).unwrap());
        }
    }
}
