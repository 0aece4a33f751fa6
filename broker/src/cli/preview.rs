//! Says how many records a command would repeat or skip, before it acts.

use super::client::{Client, Connection};
use super::error::CliError;
use super::output::{Output, counted, printable};
use clap::Args;
use millrace_api::{ErrorKind, Impact, PlanAnswer, PreviewRequest};

/// The option of the commands that can repeat or skip records.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct DryRun {
    /// Only say how many records would be repeated or skipped
    #[arg(long)]
    pub dry_run: bool,
}

impl DryRun {
    /// Prints what a command would do. Returns true if the command is to act, which it also does if the records cannot be counted.
    ///
    /// # Errors
    /// Only a dry run fails, with the error that the command would have.
    pub fn announce(
        self,
        request: &PreviewRequest,
        connection: &Connection,
        output: &mut Output,
    ) -> Result<bool, CliError> {
        let answer = Client::new(connection).and_then(|client| client.post::<PlanAnswer>("/v1/preview", request));
        if !self.dry_run {
            match answer {
                Ok(answer) => warn(&answer.impacts, output),
                // The command itself reports all other errors.
                Err(error) if error.kind == Some(ErrorKind::NotFound) && error.error.contains("path") => {
                    output.note(
                        "warning: this node is of an earlier release, and does not count repeated or skipped records",
                    );
                }
                Err(_) => {}
            }
            return Ok(true);
        }
        let answer = answer?;
        if connection.json {
            return output.json(&answer).map(|()| false);
        }
        output.differences(&answer.differences);
        answer.impacts.iter().for_each(|impact| output.line(describe(impact)));
        answer.warnings.iter().for_each(|warning| output.note(format!("warning: {warning}")));
        let none = if answer.impacts.is_empty() { "no plugin or sink would repeat or skip a record; " } else { "" };
        output.line(format!("{none}this was a dry run, and nothing has changed"));
        Ok(false)
    }
}

/// Prints the impacts of a command that is about to act.
pub fn warn(impacts: &[Impact], output: &mut Output) {
    for impact in impacts {
        let kind = if impact.is_nothing() { "note" } else { "warning" };
        output.note(format!("{kind}: {}", describe(impact)));
    }
}

/// Returns an impact as a sentence.
pub fn describe(Impact { subject, repeated, skipped, exact, reason }: &Impact) -> String {
    let records = |count: &Option<u64>| match count {
        None => "an unknown number of records".to_owned(),
        Some(count) => {
            let bound = if *exact || *count == 0 { "" } else { "up to " };
            format!("{bound}{}", counted(count, "record"))
        }
    };
    printable(&format!("{subject} repeats {} and skips {}: {reason}", records(repeated), records(skipped)))
}
