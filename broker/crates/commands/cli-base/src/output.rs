//! Writes text, tables and JSON. Text is coloured only on a terminal, and not if NO_COLOR is set.
//!
//! Invariant: whatever reaches a terminal, stderr or JSON has passed `escape`. A pipe gets other output as it is.

use crate::error::CliError;
pub use crate::escape::printable;
use crate::escape::{for_terminal, in_json};
use comfy_table::{ContentArrangement, Table, presets};
use millrace_api::{Action, Difference, PlannedQuery, QueryStep};
use millrace_connector_config::CLASS;
use serde::Serialize;
use serde_json::Value;
use std::fmt;
use std::io::{IsTerminal, Write};
use terminal_size::terminal_size_of;

/// The most partitions that a report lists.
pub const MOST_LISTED: usize = 20;

/// The stdout and stderr of a command.
pub struct Output {
    out: Box<dyn Write>,
    err: Box<dyn Write>,
    colour_out: bool,
    colour_err: bool,
    is_terminal: bool,
    /// True if stdin and stderr are a terminal.
    is_interactive: bool,
    /// True if the command has `--json`.
    is_json: bool,
    /// True if lines for people go to stderr, because stdout is for JSON.
    is_diverted: bool,
    /// The number of columns, if stdout is a terminal.
    width: Option<u16>,
    /// Why stdout has had no room.
    loss: Option<std::io::Error>,
}

/// The colours, by their meaning.
#[derive(Clone, Copy, Debug)]
pub enum Paint {
    /// Added or successful.
    Green,
    /// Changed.
    Yellow,
    /// Removed or failed.
    Red,
    /// Less important.
    Dim,
    /// A heading.
    Bold,
}

impl Output {
    /// Uses the stdout and stderr of the process.
    pub fn of_the_process() -> Self {
        let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            out: Box::new(std::io::stdout()),
            err: Box::new(std::io::stderr()),
            colour_out: !plain && std::io::stdout().is_terminal(),
            colour_err: !plain && std::io::stderr().is_terminal(),
            is_terminal: std::io::stdout().is_terminal(),
            is_interactive: std::io::stdin().is_terminal() && std::io::stderr().is_terminal(),
            is_json: false,
            is_diverted: false,
            width: terminal_size_of(std::io::stdout()).map(|(width, _)| width.0),
            loss: None,
        }
    }

    /// Writes to `out` and `err` without colours.
    pub fn plain(out: Box<dyn Write>, err: Box<dyn Write>) -> Self {
        let plain = Self::of_the_process();
        Self {
            out,
            err,
            colour_out: false,
            colour_err: false,
            is_terminal: false,
            is_interactive: false,
            width: None,
            ..plain
        }
    }

    /// Says whether the command has `--json`.
    pub const fn set_json(&mut self, is_json: bool) {
        self.is_json = is_json;
    }

    /// Returns true if the command has `--json`.
    pub const fn is_json(&self) -> bool {
        self.is_json
    }

    /// Returns true if stdout is a terminal.
    pub const fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// Returns true if a person can answer a question.
    pub const fn is_interactive(&self) -> bool {
        self.is_interactive
    }

    /// With `--json`, sends further lines and tables to stderr. Each value of JSON then has one line. It is for commands
    /// that report their steps.
    pub const fn divert_text(&mut self) {
        self.is_diverted = self.is_json;
        self.colour_out &= !self.is_json;
    }

    /// Writes a line to stdout. The reader of a pipe can end first.
    pub fn line(&mut self, text: impl fmt::Display) {
        self.write_line(&text);
    }

    fn write_line(&mut self, text: &dyn fmt::Display) {
        if self.is_diverted {
            return self.write_note(text);
        }
        self.write(format!("{text}\n").as_bytes());
    }

    /// Writes an empty line and a bold one to stdout.
    pub fn heading(&mut self, text: &str) {
        let text = self.paint(Paint::Bold, text);
        self.line(format!("\n{text}"));
    }

    /// Writes bytes to stdout. Returns false if that fails, usually because the reader of a pipe has ended.
    pub fn write(&mut self, bytes: &[u8]) -> bool {
        match self.is_json.then(|| str::from_utf8(bytes)) {
            Some(Ok(json)) => self.write_exactly(in_json(json).as_bytes()),
            _ if self.is_terminal => self.write_exactly(for_terminal(bytes, self.colour_out).as_bytes()),
            _ => self.write_exactly(bytes),
        }
    }

    fn write_exactly(&mut self, bytes: &[u8]) -> bool {
        use std::io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
        let Err(error) = self.out.write_all(bytes).and_then(|()| self.out.flush()) else { return true };
        if matches!(error.kind(), FileTooLarge | QuotaExceeded | StorageFull) {
            self.loss = Some(error);
        }
        false
    }

    /// Fails if a part of the output has had no room.
    pub fn check(&mut self) -> Result<(), CliError> {
        self.loss.take().map_or(Ok(()), |error| {
            Err(CliError::new(format!("the output is incomplete: {error}")).next("free some disk space for it"))
        })
    }

    /// Writes a line to stderr.
    pub fn note(&mut self, text: impl fmt::Display) {
        self.write_note(&text);
    }

    fn write_note(&mut self, text: &dyn fmt::Display) {
        let _ = writeln!(self.err, "{}", for_terminal(text.to_string().as_bytes(), self.colour_err));
    }

    /// Writes a warning to stderr, on one line.
    pub fn warn(&mut self, text: &str) {
        self.note(format!("warning: {}", printable(text)));
    }

    /// Adds a colour to a text for stdout.
    pub fn paint(&self, paint: Paint, text: impl fmt::Display) -> String {
        coloured(self.colour_out, paint, &text.to_string())
    }

    /// Writes a value as JSON.
    pub fn json(&mut self, value: &impl Serialize) -> Result<(), CliError> {
        let text = if self.is_diverted { serde_json::to_string(value) } else { serde_json::to_string_pretty(value) };
        let text = text.map_err(CliError::new)?;
        self.write_exactly(in_json(&(text + "\n")).as_bytes());
        Ok(())
    }

    /// With `--json`, writes a value on one line.
    pub fn event(&mut self, value: &Value) {
        if self.is_json {
            self.write(format!("{value}\n").as_bytes());
        }
    }

    /// Writes the result of a command, either as JSON or as a line.
    pub fn result(&mut self, as_json: bool, json: &Value, line: impl fmt::Display) -> Result<(), CliError> {
        if as_json {
            return self.json(json);
        }
        self.line(line);
        Ok(())
    }

    /// Writes an error with its problems and its advice.
    pub fn error(&mut self, error: &CliError) {
        let head = coloured(self.colour_err, Paint::Red, "error:");
        // A plugin may have chosen a part of the text.
        let lines: Vec<_> = error.error.lines().map(printable).collect();
        self.note(format!("{head} {}", lines.join("\n")));
        for problem in &error.problems {
            self.note(problem);
        }
        if let Some(next) = &error.next {
            let head = coloured(self.colour_err, Paint::Bold, "next:");
            self.note(format!("{head} {next}"));
        }
    }

    /// Writes a table. On a terminal, long cells are wrapped so that the table fits.
    pub fn table(&mut self, head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
        self.write_table(head, &mut rows.into_iter());
    }

    fn write_table(&mut self, head: &[&str], rows: &mut dyn Iterator<Item = Vec<String>>) {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        if let Some(width) = self.width {
            table.set_content_arrangement(ContentArrangement::Dynamic).set_width(width);
        }
        table.set_header(head.iter().map(|name| name.to_uppercase()));
        table.add_rows(rows.map(|row| row.iter().map(|cell| printable(cell)).collect::<Vec<_>>()));
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
        }
        for line in table.lines() {
            self.line(line.trim_end());
        }
    }

    /// Writes the differences of a plan, grouped by topic or connector.
    pub fn differences(&mut self, differences: &[Difference]) {
        let width = differences.iter().map(|one| one.what.chars().count()).max().unwrap_or_default();
        let mut topic = "";
        for one in differences {
            if one.topic != topic {
                let heading = self.paint(Paint::Bold, printable(&one.topic));
                // An existing topic always has partitions.
                let is_new = one.action == Action::Create && one.what == "partitions";
                let gets_class =
                    |it: &Difference| it.topic == one.topic && it.action == Action::Create && it.what == CLASS;
                let note = match one.topic.starts_with("connector ") {
                    true => differences.iter().any(gets_class).then_some(" (new)"),
                    false => is_new.then_some(" (new topic)"),
                };
                self.line(heading + note.unwrap_or_default());
                topic = &one.topic;
            }
            let (sign, paint) = match one.action {
                Action::Create => ("+", Paint::Green),
                Action::Change => ("~", Paint::Yellow),
                Action::Remove => ("-", Paint::Red),
            };
            let text = self.paint(paint, format!("{sign} {:width$}", one.what));
            let indent = format!("\n{:1$}", "", width + 6);
            self.line(format!("  {text}  {}", change(one).replace('\n', &indent)));
        }
    }

    /// Writes the steps and the results of planned queries.
    pub fn queries(&mut self, queries: &[PlannedQuery]) {
        for PlannedQuery { topic, key, steps, columns, notes, .. } in queries {
            self.heading(&printable(&format!("{topic}: the steps of {key}")));
            self.query_steps(steps);
            self.line(printable(&format!("  columns: {}", columns.join(", "))));
            notes.iter().for_each(|note| self.line(printable(&format!("  {note}"))));
        }
    }

    /// Writes a line for each step of a query, and one for its state.
    pub fn query_steps(&mut self, steps: &[QueryStep]) {
        let width = steps.iter().map(|step| step.name.len()).max().unwrap_or_default();
        for QueryStep { name, summary, state, .. } in steps {
            self.line(printable(&format!("  {name:width$}  {summary}")));
            state.iter().for_each(|state| self.line(printable(&format!("  {:width$}  state: {state}", ""))));
        }
    }
}

/// Returns a value as compact JSON.
///
/// # Errors
/// Fails if JSON cannot express the value.
pub fn to_json(value: &impl Serialize) -> Result<Vec<u8>, CliError> {
    serde_json::to_vec(value).map_err(CliError::new)
}

/// Returns `before → after`, or the value that exists if there is only one.
fn change(difference: &Difference) -> String {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let values: Vec<String> = difference.before.iter().chain(&difference.after).map(text).collect();
    values.join(if values.iter().any(|value| value.contains('\n')) { "\n→\n" } else { " → " })
}

fn coloured(yes: bool, paint: Paint, text: &str) -> String {
    let code = match paint {
        Paint::Green => "32",
        Paint::Yellow => "33",
        Paint::Red => "31",
        Paint::Dim => "2",
        Paint::Bold => "1",
    };
    if yes { format!("\u{1b}[{code}m{text}\u{1b}[0m") } else { text.to_owned() }
}

/// Returns the items with a separator between them.
pub fn joined(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    join(&mut items.into_iter().map(|item| item.to_string()), separator)
}

fn join(items: &mut dyn Iterator<Item = String>, separator: &str) -> String {
    items.collect::<Vec<_>>().join(separator)
}

/// Returns a number with its noun, such as `1 partition` or `2 partitions`.
pub fn counted(count: impl fmt::Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

/// Like [`counted`], followed by "is" or "are".
pub fn counted_are(count: impl fmt::Display, noun: &str) -> String {
    let verb = if count.to_string() == "1" { "is" } else { "are" };
    format!("{} {verb}", counted(count, noun))
}

/// Returns the cell of a table for a value that may be missing.
pub fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Returns the cell of a table for a text that may be empty.
pub fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{Arc, Mutex};

    #[derive(Clone, Default)]
    struct Screen(Arc<Mutex<Vec<u8>>>);

    impl Write for Screen {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_table_is_as_wide_as_the_terminal_and_a_row_is_one_line_elsewhere() {
        let (name, config) = ("orders-of-the-last-year", "cleanup.policy=compact retention.ms=3600000");
        for (width, fits) in [(Some(40), 40), (None, usize::MAX)] {
            let screen = Screen::default();
            let mut output = Output::plain(Box::new(screen.clone()), Box::new(screen.clone()));
            output.width = width;
            output.table(&["topic", "config"], [vec![name.to_owned(), config.to_owned()]]);
            let shown = String::from_utf8(screen.0.lock().unwrap().clone()).unwrap();
            assert!(shown.lines().all(|line| line.chars().count() <= fits), "{shown}");
            assert_eq!(shown.lines().count() == 2, width.is_none(), "{shown}");
            let letters = |text: &str| text.chars().filter(|char| char.is_alphanumeric()).count();
            assert_eq!(letters(&shown), letters("topicconfig") + letters(name) + letters(config), "{shown}");
        }
    }

    #[test]
    fn a_pipe_gets_exact_bytes_and_a_terminal_and_json_get_escapes() {
        for (is_terminal, is_json, expected) in
            [(false, false, "a\u{202e}\n"), (true, false, "a\\u{202e}\n"), (false, true, "a\\u202e\n")]
        {
            let screen = Screen::default();
            let plain = Output::plain(Box::new(screen.clone()), Box::new(screen.clone()));
            Output { is_terminal, is_json, ..plain }.line("a\u{202e}");
            assert_eq!(*screen.0.lock().unwrap(), expected.as_bytes());
        }
    }

    #[test]
    fn names_that_clients_choose_cannot_command_the_terminal() {
        let screen = Screen::default();
        let mut output = Output::plain(Box::new(screen.clone()), Box::new(screen.clone()));
        output.table(&["group"], [vec!["g\u{1b}[2J\u{9b}1m\nforged é".to_owned()]]);
        let shown = String::from_utf8(screen.0.lock().unwrap().clone()).unwrap();
        assert_eq!(shown, "GROUP\ng\\u{1b}[2J\\u{9b}1m\\nforged é\n");
    }
}
