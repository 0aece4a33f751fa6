//! Reads the text of a query, and shows the place of an error in it.

use crate::oci::read_bundle;
use millrace_api::bundle::Bundle;
use millrace_api::{COLUMNS_PLACE, QUERY_PLACE, SqlRequest};
use millrace_cli_base::error::{CliError, INVALID_INPUT};
use millrace_cli_base::output::{Output, printable};
use millrace_config::Problem;
use millrace_files::TopicFile;
use millrace_files::directory::is_toml;
use millrace_files::query::SqlText;
use std::io::Read;
use std::path::Path;

/// Maximum number of bytes that are read. The broker has a lower limit for a query.
const LONGEST: u64 = 1 << 20;
/// Maximum number of characters that are shown on each side of the place of an error.
const CONTEXT: usize = 60;

/// A query, and where it comes from.
#[derive(Default)]
pub(super) struct QuerySource {
    pub text: String,
    /// The topic file, with the components of its functions.
    pub bundle: Option<Bundle>,
    /// The time zone of the topic file's query.
    pub zone: Option<String>,
    /// The name of a file that has only the query.
    file: Option<String>,
    /// The query, if it is that of the topic file.
    in_topic_file: Option<SqlText>,
}

impl QuerySource {
    pub fn read(query: Option<&str>, file: Option<&Path>, output: &mut Output) -> Result<Self, CliError> {
        match (query, file) {
            (_, Some(path)) if is_toml(path) => Self::of_topic_file(query, path, output),
            (Some(_), Some(_)) => {
                Err(CliError::new("both the command line and --file have a query").next("give only one"))
            }
            (None, Some(path)) if path != "-" => {
                let file = std::fs::File::open(path).map_err(|error| CliError::of_path(path, error))?;
                Ok(Self { text: read_text(file, path)?, file: Some(path.display().to_string()), ..Self::default() })
            }
            (None | Some("-"), _) => {
                Ok(Self { text: read_text(std::io::stdin(), Path::new("stdin"))?, ..Self::default() })
            }
            (Some(text), None) => Ok(Self::of_text(text)),
        }
    }

    pub fn of_text(text: &str) -> Self {
        Self { text: text.to_owned(), ..Self::default() }
    }

    fn of_topic_file(query: Option<&str>, path: &Path, output: &mut Output) -> Result<Self, CliError> {
        let (mut bundle, _) = read_bundle(&[path.to_owned()], output)?;
        let source = bundle.request.files.first().ok_or_else(|| CliError::of_path(path, "it is no topic file"))?;
        let file = TopicFile::parse(&source.file, &source.text)?;
        // The other plugins of the file do not run, and an upload needs a right.
        bundle.components.retain(|it| file.plugins.iter().all(|plugin| plugin.component.place != it.place));
        let zone = file.query.as_ref().and_then(|it| it.query.zone.as_ref()).map(|zone| zone.value.clone());
        let in_topic_file = file.query.filter(|_| query.is_none()).map(|it| it.query.text);
        let text = query.or(in_topic_file.as_ref().map(|text| text.value.as_str())).ok_or_else(|| {
            CliError::of_path(path, "[topic] has no query")
                .next("give a query after the file; `millrace plugin test` and `shadow` try that of a [[plugin]]")
        })?;
        Ok(Self { text: text.to_owned(), bundle: Some(bundle), zone, file: None, in_topic_file })
    }

    /// Gives an error within SQL the place that the user knows, and unless it is for JSON also its line with a caret.
    pub fn locate(&self, mut error: CliError, request: &SqlRequest, is_json: bool) -> CliError {
        let [problem @ Problem { column: 1.., .. }] = error.problems.as_mut_slice() else { return error };
        let text = match problem.place.file.as_str() {
            QUERY_PLACE => Some(&self.text),
            COLUMNS_PLACE => request.columns.get(&problem.place.key),
            _ => request.bundle.iter().flat_map(|bundle| &bundle.files).next().map(|file| &file.text),
        };
        let line = text.and_then(|text| text.lines().nth(problem.place.line.saturating_sub(1)));
        let excerpt = with_caret(line.unwrap_or_default(), problem.column);
        match (&self.in_topic_file, &self.file) {
            _ if problem.place.file != QUERY_PLACE => {}
            (Some(text), _) => *problem = text.problem_at(problem.place.line, problem.column, &problem.reason),
            (None, Some(file)) => problem.place.file.clone_from(file),
            (None, None) => {}
        }
        match is_json {
            true => CliError { error: problem.to_string(), ..error },
            false => CliError { error: format!("{problem}\n{excerpt}"), problems: Vec::new(), ..error },
        }
    }
}

fn read_text(input: impl Read, name: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    let invalid = |reason: String| CliError::of_path(name, reason).of_class(INVALID_INPUT);
    if input.take(LONGEST + 1).read_to_end(&mut bytes).map_err(|error| CliError::of_path(name, error))? as u64 > LONGEST
    {
        return Err(invalid(format!("it has more than {LONGEST} bytes, which is too long for a query")));
    }
    let text = text_lines::to_text(&bytes).map_err(|error| invalid(format!("it {error}")))?;
    Ok(text.into_owned())
}

/// Returns the part of a line around a character, and below it a caret at that one.
fn with_caret(line: &str, column: usize) -> String {
    let line = line.replace('\t', " ");
    let at = column.saturating_sub(1);
    let part = |from: usize, count: usize| printable(&String::from_iter(line.chars().skip(from).take(count)));
    let before = part(at.saturating_sub(CONTEXT), at.min(CONTEXT));
    format!("  {before}{}\n  {}^", part(at, CONTEXT), " ".repeat(super::printer::width(&before)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_caret_is_below_its_character_after_wide_and_escaped_ones() {
        assert_eq!(super::with_caret("\t'日\u{1b}' x", 7), "   '日\\u{1b}' x\n              ^");
        assert!(super::with_caret(&"a".repeat(60_000), 30_000).len() < 200);
    }
}
