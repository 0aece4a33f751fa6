//! `millrace support-bundle`: one archive with the state of a cluster and its nodes.
//!
//! The nodes remove secrets and records, so these never reach the machine on which the command runs. Whatever cannot be
//! read is listed in the archive, and fails nothing.

use clap::Args;
use millrace_api::{ClusterSupport, NodeSupport};
use millrace_cli_base::client::{Client, Connection, parse};
use millrace_cli_base::error::CliError;
use millrace_cli_base::escape::in_json;
use millrace_cli_base::output::{Output, counted, printable};
use millrace_cli_base::private;
use millrace_config::units::{show_bytes, timestamp_text};
use millrace_model::{Clock, Compression, SystemClock, codec};
use serde::Serialize;
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;

/// The routes that are copied as they are, each with the name of its file. They have only names, numbers and the errors
/// of nodes and of the bucket. A route that can quote a config, a query or a record must not be added.
const ROUTES: [(&str, &str); 10] = [
    ("status", "/v1/status"),
    ("versions", "/v1/versions"),
    ("overview", "/v1/overview"),
    ("topics", "/v1/topic-summaries?internal=true"),
    ("groups", "/v1/groups"),
    ("transactions", "/v1/transactions"),
    ("plugins", "/v1/plugins"),
    ("plugin-usage", "/v1/usage"),
    ("quotas", "/v1/quotas"),
    ("bucket", "/v1/bucket"),
];

const README: &str = "\
missing.txt        what could not be read, and why
cluster/           the cluster as one node sees it. The lists of topic figures, groups, transactions and stored plugins
                   have only those that the user of the command may describe
node-ID/           for each node its state, its metrics, and the last lines of its log

The bundle has the names of topics, groups, users, plugins, connectors and settings, and addresses and paths.
A text that could have a secret or a part of a record is (hidden).
";

/// `millrace support-bundle`
#[derive(Clone, Debug, Args)]
pub struct SupportOptions {
    /// The archive, which must not exist [default: millrace-support-TIME.tar.gz]
    pub file: Option<PathBuf>,
    /// How to reach the cluster.
    #[command(flatten)]
    pub connection: Connection,
}

/// An archive that is being filled.
struct SupportBundle {
    client: Client,
    /// The name and the text of each file.
    files: Vec<(String, String)>,
    /// The parts that could not be read, each with the reason.
    missing: Vec<String>,
}

/// Writes the archive. Fails if the node does not answer at all, or refuses the caller.
pub fn run(options: &SupportOptions, output: &mut Output) -> Result<(), CliError> {
    let now = SystemClock::default().now().get();
    let time = timestamp_text(now);
    let folder = format!("millrace-support-{:.15}Z", time.replace(['-', ':'], ""));
    let path = options.file.clone().unwrap_or_else(|| format!("{folder}.tar.gz").into());
    if path.exists() {
        return Err(CliError::of_path(&path, "the file exists").next("name another file"));
    }
    let client = Client::new(&options.connection)?;
    let mut bundle = SupportBundle { client, files: Vec::new(), missing: Vec::new() };
    bundle.collect()?;
    let version = env!("CARGO_PKG_VERSION");
    bundle.add("README.txt", &format!("A support bundle, written by millrace {version} at {time}.\n\n{README}"));
    let missing: String = bundle.missing.iter().map(|part| printable(part) + "\n").collect();
    bundle.add("missing.txt", &missing);

    let SupportBundle { files, missing, .. } = bundle;
    let archive = archive(&folder, &files, now).map_err(|error| CliError::of_path(&path, error))?;
    let mut compressed = Vec::new();
    codec::compress(Compression::Gzip, None, &archive, &mut compressed).map_err(CliError::new)?;
    private::write_new(&path, &compressed).map_err(|error| CliError::of_path(&path, error))?;
    missing.iter().for_each(|part| output.warn(&format!("the bundle lacks {part}")));
    let shown = path.display().to_string();
    let line = format!("wrote {shown}: {}, {}", counted(files.len(), "file"), show_bytes(compressed.len() as u64));
    let names = Vec::from_iter(files.iter().map(|(name, _)| name));
    let result = json!({"file": shown, "bytes": compressed.len(), "files": names, "missing": missing});
    output.result(options.connection.json, &result, line)
}

/// Returns a tar archive with the files in one folder. Their time is in milliseconds since 1970.
fn archive(folder: &str, files: &[(String, String)], time: i64) -> io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, text) in files {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(time.unsigned_abs() / 1000);
        header.set_size(text.len() as u64);
        builder.append_data(&mut header, format!("{folder}/{name}"), text.as_bytes())?;
    }
    builder.into_inner()
}

impl SupportBundle {
    fn collect(&mut self) -> Result<(), CliError> {
        // A node that waits for its cluster would let each request wait, and has only its own part.
        let health = String::from_utf8_lossy(&self.client.get_bytes("/health")?).into_owned();
        if health.starts_with("starting") {
            self.missing.push(format!("the cluster and the other nodes: the node is {}", health.trim_end()));
            self.add_node("node", "");
            return Ok(());
        }
        let (status, body) = self.client.exchange("GET", "/v1/support/cluster", "application/json", Vec::new())?;
        let cluster = match status.as_u16() {
            200 => parse::<ClusterSupport>(&body),
            401 | 403 => return Err(self.client.refused(status, &body)),
            _ => Err(self.client.refused(status, &body)),
        };
        if let Some(cluster) = self.or_missing("the metadata, the problems and all nodes", cluster) {
            self.add_json("cluster/metadata.json", Ok(&cluster.metadata));
            self.add_json("cluster/problems.json", Ok(&cluster.problems));
            for node in cluster.nodes {
                self.add_node(&format!("node-{node}"), &format!("?node={node}"));
            }
        }
        for (name, route) in ROUTES {
            self.add_json(&format!("cluster/{name}.json"), self.client.get::<Value>(route));
        }
        Ok(())
    }

    fn add_node(&mut self, folder: &str, query: &str) {
        let node = self.client.get::<NodeSupport>(&format!("/v1/support/node{query}"));
        let Some(NodeSupport { state, metrics, log }) = self.or_missing(folder, node) else { return };
        self.add_json(&format!("{folder}/state.json"), Ok(&state));
        let lines: String = log.iter().map(|line| format!("{}\n", in_json(line))).collect();
        self.add(&format!("{folder}/log.jsonl"), &lines);
        let name = format!("{folder}/metrics.txt");
        let metrics = metrics.ok_or_else(|| CliError::new("the node is starting, or could not read them in time"));
        if let Some(metrics) = self.or_missing(&name, metrics) {
            self.add(&name, &metrics);
        }
    }

    fn add_json(&mut self, name: &str, value: Result<impl Serialize, CliError>) {
        let json = value.and_then(|value| serde_json::to_string_pretty(&value).map_err(CliError::new));
        if let Some(json) = self.or_missing(name, json) {
            self.add(name, &in_json(&(json + "\n")));
        }
    }

    fn add(&mut self, name: &str, text: &str) {
        self.files.push((name.to_owned(), text.to_owned()));
    }

    /// Returns a part, or notes why it is missing.
    fn or_missing<T>(&mut self, name: &str, part: Result<T, CliError>) -> Option<T> {
        part.map_err(|error| self.missing.push(format!("{name}: {}", error.error))).ok()
    }
}
