//! Shows where the data of a topic is, and until when.

use itertools::Itertools as _;
use millrace_api::{DataCopy, TopicCopies};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, or_dash};
use millrace_config::client::path_segment;

/// `millrace topic copies`
pub(super) fn copies(name: &str, connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let answer: TopicCopies = Client::new(connection)?.get(&format!("/v1/topics/{}/copies", path_segment(name)))?;
    if connection.json {
        return output.json(&answer);
    }
    let row = |DataCopy { kind, name, erased_within_ms, reason }: DataCopy| {
        let time = erased_within_ms.map_or_else(|| "no limit".to_owned(), rounded_up);
        vec![kind.name().to_owned(), or_dash(name.unwrap_or_default()), time, reason]
    };
    output.table(&["place", "name", "erased within", "because of"], answer.copies.into_iter().map(row));
    output.line(match answer.erased_within_ms {
        Some(ms) => format!("a deleted row has left all of these after {}", rounded_up(ms)),
        None => "a deleted row can stay in the places that have no limit".to_owned(),
    });
    Ok(())
}

/// Formats a time in days, hours and minutes. A deadline must not seem shorter than it is.
fn rounded_up(ms: u64) -> String {
    let minutes = ms.div_ceil(60_000).max(1);
    let parts = [(minutes / 1440, 'd'), (minutes / 60 % 24, 'h'), (minutes % 60, 'm')];
    parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}")).join(" ")
}
