//! `millrace plugin top`: the attached plugins of the cluster, by the time that they take.

use crate::cli::arguments::Connection;
use crate::cli::client::Client;
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::config::units::show_bytes;
use crate::http::UsageAnswer;
use crate::metrics::PluginUsage;

const COLUMNS: [&str; 13] = [
    "topic",
    "plugin",
    "stage",
    "time",
    "per record",
    "in",
    "out",
    "dropped",
    "refused",
    "failed",
    "lag",
    "bytes in",
    "memory",
];

/// `millrace plugin top`
pub fn run(connection: &Connection, output: &mut Output) -> Result<(), CliError> {
    let UsageAnswer { attachments, unanswered } = Client::new(connection)?.get("/v1/usage")?;
    for broker in unanswered {
        output.note(format!("broker {} has not answered, so its figures are missing: {}", broker.id, broker.reason));
    }
    if connection.json {
        return output.json(&attachments);
    }
    let row = |one: PluginUsage| {
        let times =
            [format!("{:.3} s", one.seconds), format!("{:.1} µs", one.seconds * 1e6 / one.records.max(1) as f64)];
        let counts = [one.records, one.kept, one.dropped, one.refused, one.failed].map(|count| count.to_string());
        let lag = one.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        let sizes = [one.bytes, one.memory_bytes].map(show_bytes);
        [one.topic, one.plugin, one.stage].into_iter().chain(times).chain(counts).chain([lag]).chain(sizes).collect()
    };
    output.table(&COLUMNS, attachments.into_iter().map(row));
    Ok(())
}
