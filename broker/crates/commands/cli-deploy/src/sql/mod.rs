//! `millrace sql`: sends a query to a broker, and prints its rows.

mod bound;
mod completion;
mod csv;
mod printer;
mod shell;
mod source;
mod statement;
mod tables;

use crate::apply::upload;
use bound::TimeBound;
use clap::{Args, ValueEnum};
use indicatif::{HumanCount, ProgressBar};
use millrace_api::{SqlEvent, SqlFaultPolicy, SqlPlan, SqlProgress, SqlRequest};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, counted, printable};
use millrace_cli_base::progress::progress;
use millrace_config::units::{duration, show_bytes};
use millrace_model::IntoOrdered as _;
use printer::{Format, RowPrinter};
use source::QuerySource;
use statement::Statement;
use std::io::IsTerminal as _;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::Duration;

/// `millrace sql`
#[derive(Clone, Debug, Args)]
pub struct SqlOptions {
    /// A query, EXPLAIN with one, SHOW TABLES or DESCRIBE [default: that of --file, or else stdin; a terminal gets a shell]
    query: Option<String>,
    /// A file with the query, or a topic file (*.toml) with its columns, functions, zone and grace period
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The columns of a topic with plain JSON, such as 'orders=id BIGINT, total NUMERIC'; can be repeated
    #[arg(long, value_name = "TOPIC=COLUMNS", value_parser = declaration)]
    columns: Vec<(String, String)>,
    /// The time zone of expressions, windows and dates that name none, such as Europe/Berlin [default: UTC]
    #[arg(long)]
    zone: Option<String>,
    /// Read the records from this time on: now, an age such as 15m, or a date. Compacted topics are read whole
    #[arg(long, value_name = "TIME", value_parser = TimeBound::parse)]
    from: Option<TimeBound>,
    /// Read the records before this time
    #[arg(long, value_name = "TIME", value_parser = TimeBound::parse, conflicts_with = "follow")]
    until: Option<TimeBound>,
    /// Continue with new records until Ctrl-C
    #[arg(long)]
    follow: bool,
    /// Let windows wait this long, and show only their final results
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "follow")]
    grace: Option<Duration>,
    /// What happens at a record that cannot be read or computed
    #[arg(long, value_enum, value_name = "POLICY", default_value = "halt")]
    on_fault: OnFault,
    /// Fail after this time, at most 1h [default: 5m, and none with --follow]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    timeout: Option<Duration>,
    /// Show the columns and the steps of the query, and read no record
    #[arg(long, conflicts_with = "csv")]
    explain: bool,
    /// Print CSV instead of a table
    #[arg(long, conflicts_with = "json")]
    csv: bool,
    /// How to reach the broker.
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum OnFault {
    Halt,
    Drop,
}

fn declaration(text: &str) -> Result<(String, String), &'static str> {
    let (topic, columns) =
        text.split_once('=').ok_or("write the topic first, as in 'orders=id BIGINT, total NUMERIC'")?;
    Ok((topic.trim().to_owned(), columns.to_owned()))
}

impl SqlOptions {
    fn request(&self, source: &QuerySource) -> Result<SqlRequest, CliError> {
        let columns = self.columns.iter().cloned().into_map();
        if columns.len() < self.columns.len() {
            return Err(CliError::new("--columns names a topic twice").next("declare all its columns together"));
        }
        let milliseconds = |time: Duration| time.as_millis().try_into().unwrap_or(u64::MAX);
        let zone = self.zone.as_deref().or(source.zone.as_deref());
        let timestamp = |bound: Option<TimeBound>| bound.map(|bound| bound.timestamp(zone)).transpose();
        Ok(SqlRequest {
            query: source.text.clone(),
            columns,
            bundle: source.bundle.as_ref().map(|bundle| bundle.request.clone()),
            zone: self.zone.clone(),
            from: timestamp(self.from)?,
            until: timestamp(self.until)?,
            follow: self.follow,
            grace_ms: self.grace.map(milliseconds),
            on_fault: match self.on_fault {
                OnFault::Halt => SqlFaultPolicy::Halt,
                OnFault::Drop => SqlFaultPolicy::Drop,
            },
            timeout_ms: self.timeout.map(milliseconds),
            explain: self.explain,
        })
    }
}

/// `millrace sql`
pub fn run(options: &SqlOptions, output: &mut Output) -> Result<(), CliError> {
    output.divert_text();
    if options.query.is_none() && options.file.is_none() && std::io::stdin().is_terminal() {
        return shell::run(options, output);
    }
    let source = QuerySource::read(options.query.as_deref(), options.file.as_deref(), output)?;
    execute(options, source, &Client::new(&options.connection)?, output)
}

fn execute(
    options: &SqlOptions,
    mut source: QuerySource,
    client: &Client,
    output: &mut Output,
) -> Result<(), CliError> {
    match Statement::of(&source.text) {
        Statement::ShowTables => tables::show(client, output),
        Statement::Describe(name) => tables::describe(client, &name, output),
        Statement::Explain(text) => {
            source.text = text;
            query(&SqlOptions { explain: true, ..options.clone() }, &source, client, output)
        }
        Statement::Query => query(options, &source, client, output),
    }
}

fn query(options: &SqlOptions, source: &QuerySource, client: &Client, output: &mut Output) -> Result<(), CliError> {
    let request = options.request(source)?;
    source.bundle.iter().try_for_each(|bundle| upload(bundle, client))?;
    let format = match (output.is_json(), options.csv) {
        (true, _) => Format::Json,
        (false, true) => Format::Csv,
        (false, false) => Format::Table,
    };
    let printer = RowPrinter::new(format, options.follow);
    let spinner = progress("starting the query".to_owned());
    let mut session =
        QuerySession { options, printer, spinner: spinner.clone(), known: SqlProgress::default(), rows: 0 };
    let outcome = client.post_for_events("/v1/sql", &request, &mut |event| session.handle(event, output));
    spinner.finish_and_clear();
    let Err(mut error) = outcome else { return Ok(()) };
    if session.rows > 0 {
        session.printer.flush(output);
        error.error = format!("the result is incomplete: {}", error.error);
    }
    Err(source.locate(error, &request, output.is_json()))
}

/// What the command knows of its running query.
struct QuerySession<'a> {
    options: &'a SqlOptions,
    printer: RowPrinter,
    spinner: ProgressBar,
    known: SqlProgress,
    rows: usize,
}

impl QuerySession<'_> {
    fn handle(&mut self, event: SqlEvent, output: &mut Output) -> Result<ControlFlow<()>, CliError> {
        if let SqlEvent::Progress(progress) = &event {
            self.spinner.set_message(describe(progress));
        }
        let is_last = matches!(event, SqlEvent::End(_)) || self.options.explain;
        // A suspended spinner is locked, so `print` must not use it.
        let elapsed = self.spinner.elapsed();
        self.spinner.clone().suspend(|| self.print(event, elapsed, output))?;
        Ok(if is_last || self.printer.is_closed() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn print(&mut self, event: SqlEvent, elapsed: Duration, output: &mut Output) -> Result<(), CliError> {
        match event {
            SqlEvent::Plan(plan) => {
                plan.warnings.iter().for_each(|warning| output.warn(warning));
                if self.options.explain {
                    return explain(&plan, output);
                }
                self.printer.begin(&plan);
            }
            SqlEvent::Rows(rows) => {
                self.rows += rows.len();
                self.printer.print(rows, output)?;
            }
            SqlEvent::Progress(progress) if self.options.follow => self.warn(progress, output),
            SqlEvent::Progress(_) => {}
            SqlEvent::End(progress) => {
                self.printer.flush(output);
                if output.is_terminal() {
                    let rows = counted(HumanCount(progress.rows), "row");
                    let read = show_bytes(progress.scanned_bytes);
                    output.note(format!("{rows}; read {read} in {elapsed:.1?}"));
                }
                self.warn(progress, output);
            }
            // The usual advice for a kind of error is about changes, and the message has its own.
            SqlEvent::Error(answer) => return Err(CliError { next: None, ..answer.into() }),
        }
        Ok(())
    }

    /// Reports the records that the result has left out since the last call.
    fn warn(&mut self, progress: SqlProgress, output: &mut Output) {
        for fault in progress.faults.iter().skip(self.known.faults.len()) {
            output.warn(fault);
        }
        if progress.dropped > self.known.dropped {
            output.note(format!("warning: the result leaves out {}", counted(progress.dropped, "faulty record")));
        }
        if progress.late > self.known.late {
            let late = counted(progress.late, "late record");
            output.note(format!("warning: the result leaves out {late}; --grace lets windows wait longer"));
        }
        for reason in progress.withheld.iter().filter(|reason| !self.known.withheld.contains(reason)) {
            output.note(format!("warning: the result lacks rows until they can be computed: {}", printable(reason)));
        }
        for topic in &progress.held_topics {
            output.note(format!(
                "warning: the result leaves out the records after an open transaction in {topic}; \
                 `millrace transaction list` shows it"
            ));
        }
        for field in progress.absent_fields.iter().filter(|it| !self.known.absent_fields.contains(it)) {
            warn_of_absent_field(field, output);
        }
        self.known = progress;
    }
}

/// Warns of a name that is probably misspelt.
pub fn warn_of_absent_field(field: &str, output: &mut Output) {
    let field = printable(field);
    output.note(format!(
        "warning: the query has not found the field {field} in any record; check its spelling and its case"
    ));
}

fn describe(progress: &SqlProgress) -> String {
    let [scanned, total, rows] = [progress.scanned, progress.total, progress.rows].map(HumanCount);
    let waiting = progress.waiting.as_deref().map(|reason| format!("; {}", printable(reason))).unwrap_or_default();
    format!(
        "{scanned} of {total} offsets read, {}, {} of memory{waiting}",
        counted(rows, "row"),
        show_bytes(progress.memory_bytes)
    )
}

fn explain(plan: &SqlPlan, output: &mut Output) -> Result<(), CliError> {
    if output.is_json() {
        return output.json(plan);
    }
    let columns = plan.columns.iter().map(|column| vec![column.name.clone(), column.sql_type.clone()]);
    output.table(&["column", "type"], columns.chain(plan.open.then(|| vec!["*".to_owned(), "ANY".to_owned()])));
    output.line("");
    output.query_steps(&plan.steps);
    Ok(())
}
