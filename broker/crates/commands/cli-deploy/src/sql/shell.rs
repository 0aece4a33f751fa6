//! The shell of `millrace sql`.

use super::source::QuerySource;
use super::{SqlOptions, completion, execute, statement, tables};
use millrace_cli_base::client::Client;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::Output;
use millrace_cli_base::profiles::Profiles;
use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::FileHistory;
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Context, Editor, Helper};

const PROMPT: &str = "sql> ";
/// Maximum number of entries of the history.
const HISTORY: usize = 1000;
const HELP: &str = "\
SELECT …;         runs a query; Ctrl-C stops it
EXPLAIN SELECT …; shows its columns and steps
SHOW TABLES;      lists the topics that you may read
DESCRIBE name;    lists the columns of one
Tab completes a word, the arrow keys and Ctrl-R find earlier statements, and Ctrl-D or `exit` ends the shell.";

/// What the user has entered.
enum Entry<'a> {
    Exit,
    Help,
    Statements(Vec<&'a str>),
}

impl<'a> Entry<'a> {
    /// Returns `None` if it continues in the next line.
    fn of(text: &'a str) -> Option<Self> {
        match text.trim().trim_end_matches(';').to_ascii_lowercase().as_str() {
            "exit" | "quit" | r"\q" => Some(Self::Exit),
            "help" | r"\?" => Some(Self::Help),
            short if short.starts_with('\\') => Some(Self::Statements(vec![text])),
            _ => statement::split(text).map(Self::Statements),
        }
    }
}

/// Completes words, and decides whether Enter ends an entry.
struct LineHelper<'a>(&'a Client);

impl Completer for LineHelper<'_> {
    type Candidate = String;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<String>)> {
        Ok(completion::complete(self.0, line, cursor))
    }
}

impl Validator for LineHelper<'_> {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(Entry::of(context.input()).map_or(ValidationResult::Incomplete, |_| ValidationResult::Valid(None)))
    }
}

impl Hinter for LineHelper<'_> {
    type Hint = String;
}

impl Highlighter for LineHelper<'_> {}

impl Helper for LineHelper<'_> {}

fn unusable(error: ReadlineError) -> CliError {
    CliError::new(format!("the terminal cannot be read: {error}")).next("give the query as an argument")
}

/// Runs statements until the user ends the shell. Each query gets the options of the command line.
pub(super) fn run(options: &SqlOptions, output: &mut Output) -> Result<(), CliError> {
    let mut client = Client::new(&options.connection)?;
    client.survive_interrupts();
    // A wrong address or password should not wait for the first statement.
    tables::list(&client)?;

    let config = Config::builder().max_history_size(HISTORY).map_err(unusable)?;
    let config = config.history_ignore_space(true).completion_type(CompletionType::List).build();
    let mut editor = Editor::<LineHelper<'_>, FileHistory>::with_config(config).map_err(unusable)?;
    editor.set_helper(Some(LineHelper(&client)));
    let mut history = Profiles::sql_history().inspect_err(|error| warn_of_history(&error.error, output)).ok();
    if let Some(Err(error)) = history.as_ref().filter(|file| file.exists()).map(|file| editor.load_history(file)) {
        warn_of_history(&error.to_string(), output);
    }
    output.note("End a statement with `;`. `help` lists them.");

    let mut text = String::new();
    loop {
        match editor.readline(PROMPT) {
            Ok(line) => text.push_str(&line),
            Err(ReadlineError::Interrupted) => text.clear(),
            Err(ReadlineError::Eof) => return Ok(()),
            Err(error) => return Err(unusable(error)),
        }
        // On a terminal that it cannot control, the editor returns each line.
        let Some(entry) = Entry::of(&text) else {
            text.push('\n');
            continue;
        };
        let statements = match entry {
            Entry::Exit => return Ok(()),
            Entry::Help => {
                output.note(HELP);
                Vec::new()
            }
            Entry::Statements(statements) => statements,
        };
        editor.add_history_entry(&text).map_err(unusable)?;
        if let Some(Err(error)) = history.as_ref().map(|file| editor.append_history(file)) {
            warn_of_history(&error.to_string(), output);
            history = None;
        }
        let mut outcomes = statements.into_iter().map(|it| execute(options, QuerySource::of_text(it), &client, output));
        if let Some(error) = outcomes.find_map(Result::err) {
            output.error(&error);
        }
        output.check()?;
        text.clear();
    }
}

fn warn_of_history(reason: &str, output: &mut Output) {
    output.warn(&format!("the history of statements is not kept: {reason}"));
}
