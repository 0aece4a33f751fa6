//! `millrace quickstart`: a broker with a topic, three plugins and five thousand real records.
//!
//! The binary contains all files, so the quickstart runs from any directory. It uses the broker like any client: over a
//! socket, and with a topic file as `apply` takes it.

mod data;
pub mod failover;
mod nodes;
pub mod secure;
mod story;

pub use data::TOPIC;
pub use nodes::Nodes;
pub use story::run;

use millrace_api::ApplyRequest;
use millrace_api::bundle::Bundle;
use millrace_cli_base::output::Output;
use millrace_files::topic::SourceFile;
use std::net::SocketAddr;
use std::path::Path;

/// The topic file, and the name that errors show.
const TOPIC_FILE: (&str, &str) =
    ("examples/quickstart/flights.toml", include_str!("../../../../examples/quickstart/flights.toml"));

/// The query that it suggests.
const QUERY: &str =
    "SELECT carrier, round(avg(dep_delay), 1) AS delay FROM flights GROUP BY carrier ORDER BY delay DESC LIMIT 3";

/// Returns the quickstart's topic file.
pub fn bundle() -> Bundle {
    let (file, text) = TOPIC_FILE;
    let files = vec![SourceFile { file: file.to_owned(), text: text.to_owned() }];
    Bundle { request: ApplyRequest { files, ..ApplyRequest::default() }, components: Vec::new() }
}

/// Prints the addresses of the console.
fn show_console(urls: impl IntoIterator<Item = impl std::fmt::Display>, output: &mut Output) {
    for (at, url) in urls.into_iter().enumerate() {
        if at == 0 {
            output.heading("Open the console in a browser");
        }
        output.line(format!("  {url}"));
    }
}

/// Prints commands to try next. `bucket` is the node file of the bucket, if there is one.
pub fn invite(
    kafka: SocketAddr,
    http: Option<SocketAddr>,
    console: Option<&str>,
    bucket: Option<&Path>,
    output: &mut Output,
) {
    output.heading("Look at it with any Kafka client");
    output.line(format!("  kcat -b {kafka} -t {TOPIC} -C -o beginning -c 5"));
    output.line(format!(
        "  kafka-console-consumer.sh --bootstrap-server {kafka} --topic {TOPIC} --from-beginning --max-messages 5"
    ));
    output.heading("Send a valid flight, and one that is refused");
    let flight = r#"{"carrier":"ZZ","flight":1,"tailnum":"N12345","origin":"JFK","dest":"LAX","dep_time":900}"#;
    output.line(format!("  echo '{flight}' | kcat -b {kafka} -t {TOPIC} -P"));
    output.line(format!("  echo '{flight}' | kafka-console-producer.sh --bootstrap-server {kafka} --topic {TOPIC}"));
    output.line(format!("  echo '{{\"carrier\":\"ZZ\"}}' | kcat -b {kafka} -t {TOPIC} -P"));
    if let Some(http) = http {
        output.heading("Look at the broker");
        // The path with which the process was started. After `cargo run`, there is no `millrace` on the PATH.
        let millrace = std::env::args().next().unwrap_or_else(|| "millrace".to_owned());
        output.line(format!("  {millrace} topics --broker {http}"));
        output.line(format!("  curl http://{http}/metrics"));
        output.heading("Ask which airlines have the longest delays");
        output.line(format!("  {millrace} sql --broker {http} '{QUERY}'"));
        if let Some(file) = bucket {
            output.heading("Look at its backup");
            output.line(format!("  {millrace} bucket status --broker {http}"));
            output.line(format!("  {millrace} restore --config {} --verify", file.display()));
        }
    }
    show_console(console, output);
    output.line("\nCtrl-C stops the broker. The records remain.");
}
