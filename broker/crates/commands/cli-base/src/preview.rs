//! Says how many records a command repeats or skips. They are counted before it acts.

use crate::client::{Client, Connection};
use crate::confirm::{self, Confirmation};
use crate::error::CliError;
use crate::output::{Output, counted, printable};
use clap::Args;
use millrace_api::{ErrorKind, Impact, PreviewRequest};

/// The option of the commands that can repeat or skip records.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct DryRun {
    /// Only say how many records would be repeated or skipped
    #[arg(long)]
    pub dry_run: bool,
    /// Whether a terminal asks first.
    #[command(flatten)]
    pub confirmation: Confirmation,
}

impl DryRun {
    /// Counts what a command would do. A dry run prints that and returns `None`. Otherwise the command is to act, also
    /// if the records cannot be counted, and prints the returned impacts with [`warn_if_changed`].
    ///
    /// # Errors
    /// A dry run fails with the error that the command would have. Otherwise it fails only if a person does not confirm the hazards.
    pub fn count(
        self,
        request: &PreviewRequest,
        connection: &Connection,
        output: &mut Output,
    ) -> Result<Option<Vec<Impact>>, CliError> {
        let answer = Client::new(connection).and_then(|client| client.change("/v1/preview", request));
        if !self.dry_run {
            match answer {
                Ok(answer) => {
                    self.confirmation.confirm(&answer.hazards, output)?;
                    return Ok(Some(answer.impacts));
                }
                // The command itself reports all other errors.
                Err(error) if error.kind == Some(ErrorKind::NotFound) && error.error.contains("path") => {
                    output.note(
                        "warning: this node is of an earlier release, and does not count repeated or skipped records",
                    );
                }
                Err(_) => {}
            }
            return Ok(Some(Vec::new()));
        }
        let answer = answer?;
        if connection.json {
            return output.json(&answer).map(|()| None);
        }
        output.differences(&answer.differences);
        answer.impacts.iter().for_each(|impact| output.line(describe(impact)));
        confirm::show(&answer.hazards, output);
        answer.warnings.iter().for_each(|warning| output.note(format!("warning: {warning}")));
        let none = if answer.impacts.is_empty() { "no reader would repeat or skip a record; " } else { "" };
        output.line(format!("{none}this was a dry run, and nothing has changed"));
        Ok(None)
    }
}

/// Prints the impacts of a command if its outcome says that the change is stored, or may still be.
pub fn warn_if_changed<T>(impacts: &[Impact], outcome: &Result<T, CliError>, output: &mut Output) {
    use ErrorKind::{ConnectorsDoNotRun, NotInForce, TimedOut};
    if matches!(outcome, Ok(_) | Err(CliError { kind: Some(TimedOut | NotInForce | ConnectorsDoNotRun), .. })) {
        warn(impacts, output);
    }
}

/// Prints the impacts of a command that has acted.
pub fn warn(impacts: &[Impact], output: &mut Output) {
    for impact in impacts {
        let kind = if impact.is_nothing() { "note" } else { "warning" };
        output.note(format!("{kind}: {}", describe(impact)));
    }
}

/// Returns an impact as a sentence.
pub fn describe(Impact { subject, repeated, skipped, exact, reason }: &Impact) -> String {
    // The reason of a dependent that stops is a whole sentence, and nothing is counted for it.
    if skipped.is_none() && reason.starts_with(subject) {
        return printable(reason);
    }
    let records = |count: &Option<u64>| match count {
        None => "an unknown number of records".to_owned(),
        Some(count) => {
            let bound = if *exact || *count == 0 { "" } else { "up to " };
            format!("{bound}{}", counted(count, "record"))
        }
    };
    printable(&format!("{subject} repeats {} and skips {}: {reason}", records(repeated), records(skipped)))
}
