//! The ports, the configs and the credentials of a sandbox.

use super::SandboxArguments;
use crate::cli::local_bucket::LocalBucket;
use millrace_access::scram;
use millrace_api::bundle::Bundle;
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::joined;
use millrace_cli_cluster::access::{ClientConfigs, ClientSettings, password_line};
use millrace_config::{FileLocation, Problem, Problems};
use millrace_files::topic::SourceFile;
use millrace_files::{Located, NodeOptions, Overrides};
use millrace_model::{IntoOrdered as _, SystemRandom};
use millrace_tls::{Authority, Validity};
use serde_json::json;
use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use tokio::net::TcpSocket;

/// The configs that differ from those of `serve`, apart from those that depend on the number of nodes.
const DEFAULTS: [(&str, &str); 13] = [
    ("group.initial.rebalance.delay.ms", "0"),
    ("group.streams.initial.rebalance.delay.ms", "0"),
    ("group.consumer.assignment.interval.ms", "0"),
    ("group.min.session.timeout.ms", "100"),
    // Members of these groups learn of a new assignment from a heartbeat.
    ("group.consumer.heartbeat.interval.ms", "100"),
    ("group.consumer.min.heartbeat.interval.ms", "100"),
    ("group.share.heartbeat.interval.ms", "100"),
    ("group.share.min.heartbeat.interval.ms", "100"),
    ("group.streams.heartbeat.interval.ms", "100"),
    ("group.streams.min.heartbeat.interval.ms", "100"),
    ("log.cleaner.backoff.ms", "200"),
    // A leader stays where the test has moved it.
    ("auto.leader.rebalance.enable", "false"),
    ("auto.replica.rebalance.enable", "false"),
];
/// The prefixes of the configs of the internal topics.
const INTERNAL_TOPICS: [&str; 3] = ["offsets.topic", "transaction.state.log", "share.coordinator.state.topic"];
const REPLICAS: &str = "default.replication.factor";
const ADMIN: &str = "admin";
/// The days for which the certificates are valid.
const DAYS: u32 = 365;

/// The addresses of a node.
#[derive(Debug)]
pub(super) struct Addresses {
    pub kafka: SocketAddr,
    /// A URL.
    pub http: String,
    http_address: SocketAddr,
    cluster: SocketAddr,
    /// These sockets are bound, but do not listen. The node can listen beside them, and the system gives their ports to nobody else.
    _reservations: [TcpSocket; 3],
}

impl Addresses {
    fn reserve(scheme: &str) -> io::Result<Self> {
        let reserve = || {
            let socket = TcpSocket::new_v4()?;
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
            io::Result::Ok((socket.local_addr()?, socket))
        };
        let ((kafka, first), (http_address, second), (cluster, third)) = (reserve()?, reserve()?, reserve()?);
        let http = format!("{scheme}://{http_address}");
        Ok(Self { kafka, http, http_address, cluster, _reservations: [first, second, third] })
    }
}

/// Moves the warehouses with relative paths into the directory of the sandbox. A table belongs to one cluster, so the next
/// sandbox could not continue it.
fn move_warehouses(warehouses: &mut BTreeMap<String, String>, dir: &Path) -> Result<(), CliError> {
    let dir = dir.canonicalize().map_err(|error| CliError::of_path(dir, error))?;
    for (number, path) in (1..).zip(warehouses.values_mut()) {
        *path = dir.join(format!("warehouse{number}")).display().to_string();
    }
    Ok(())
}

/// All that is decided before the nodes start.
#[derive(Debug, Default)]
pub(super) struct Settings {
    /// In the order of the node ids, which begin with 1.
    pub addresses: Vec<Addresses>,
    pub nodes: Vec<NodeOptions>,
    /// The files to apply.
    pub files: Option<Bundle>,
    /// What librdkafka needs to log in.
    pub client_config: BTreeMap<&'static str, String>,
    /// The file with the same for Java and for the command line.
    pub command_config: Option<String>,
    pub bucket: Option<LocalBucket>,
}

impl Settings {
    pub(super) fn new(arguments: &SandboxArguments, dir: &Path) -> Result<Self, CliError> {
        check_replicas(arguments)?;
        let topics = arguments.topics.clone().map(|value| Located { value, place: FileLocation::option("--topics") });
        let scheme = if arguments.secure { "https" } else { "http" };
        let addresses = (0..arguments.nodes).map(|_| Addresses::reserve(scheme)).collect::<io::Result<_>>();
        let mut settings = Self {
            addresses: addresses.map_err(|error| CliError::new(format!("no port on 127.0.0.1 is free: {error}")))?,
            files: topics.as_ref().map(Bundle::of_node).transpose()?,
            bucket: arguments.bucket.then(|| LocalBucket::prepare(&dir.join("bucket"))).transpose()?,
            ..Self::default()
        };
        if let Some(files) = &mut settings.files {
            move_warehouses(&mut files.request.warehouses, dir)?;
        }
        let security = if arguments.secure { settings.secure(dir)? } else { String::new() };
        let tables = security + &config_table(arguments);
        let nodes = (1..).zip(&settings.addresses).map(|(id, own)| settings.node(id, own, dir, &tables));
        settings.nodes = nodes.collect::<Result<_, _>>()?;
        Ok(settings)
    }

    pub(super) fn bootstrap(&self) -> String {
        joined(self.addresses.iter().map(|it| it.kafka), ",")
    }

    /// Returns the URL of the HTTP port of the first node.
    pub(super) fn http(&self) -> String {
        self.addresses.first().map(|it| it.http.clone()).unwrap_or_default()
    }

    fn node(&self, id: i32, own: &Addresses, dir: &Path, tables: &str) -> Result<NodeOptions, CliError> {
        let mut text = tables.to_owned();
        if self.addresses.len() > 1 {
            let seeds = Vec::from_iter(self.addresses.iter().map(|it| it.cluster));
            text += &format!("[cluster]\nlisten = \"{}\"\nseeds = {}\n", own.cluster, json!(seeds));
        }
        let overrides = Overrides {
            node_id: Some(id),
            listen: Some(own.kafka.to_string()),
            http: Some(own.http_address.to_string()),
            data_dir: Some(dir.join(format!("node{id}"))),
            environment: LocalBucket::environment(self.bucket.as_ref()),
            ..Overrides::default()
        };
        NodeOptions::from_text(Some(("", &text, Path::new(""))), &overrides).map_err(of_command_line)
    }

    /// Makes the certificates and the administrator. Returns the `[security]` table.
    fn secure(&mut self, dir: &Path) -> Result<String, CliError> {
        let write = |name: &str, text: &str| -> Result<PathBuf, CliError> {
            let path = dir.join(name);
            millrace_cli_base::private::write_new(&path, text.as_bytes())
                .map_err(|error| CliError::of_path(&path, error))?;
            Ok(path)
        };
        let authority = Authority::new("Millrace sandbox", Validity::days(DAYS)).map_err(CliError::new)?;
        let issued = authority.issue("millrace-node", &["127.0.0.1", "localhost"], Validity::days(DAYS));
        let certificate = write("node.pem", &issued.map_err(CliError::new)?.keystore())?;
        let trusted = write("ca.pem", authority.certificate())?.display().to_string();
        let password = scram::random_text(&SystemRandom);
        let text = format!("[user]\nname = \"{ADMIN}\"\n{}\n", password_line(&password));
        let file = SourceFile { file: "the administrator of the sandbox".to_owned(), text };
        self.files.get_or_insert_default().request.files.push(file);
        let clients =
            ClientSettings::secured((ADMIN, &password), self.bootstrap(), self.http(), authority.certificate());
        ClientConfigs::prepare(&clients, dir, false)?.complete()?;
        self.command_config = Some(dir.join(format!("{ADMIN}.properties")).display().to_string());
        self.client_config = [
            ("security.protocol", "SASL_SSL".to_owned()),
            ("sasl.mechanism", "SCRAM-SHA-512".to_owned()),
            ("sasl.username", ADMIN.to_owned()),
            ("sasl.password", password),
            ("ssl.ca.location", trusted.clone()),
        ]
        .into_map();
        let (certificate, trusted) = (quoted(&certificate.display().to_string()), quoted(&trusted));
        Ok(format!(
            "[security]\ncertificate = {certificate}\nauthority = {trusted}\nlogin = [\"password\"]\nadmins = [\"{ADMIN}\"]\n"
        ))
    }
}

/// With more replicas than nodes, no topic is created on first use, and a producer only times out.
fn check_replicas(arguments: &SandboxArguments) -> Result<(), CliError> {
    let given = arguments.config.iter().rfind(|(key, _)| key == REPLICAS);
    match given.and_then(|(_, value)| value.trim().parse::<u32>().ok()) {
        Some(replicas) if replicas > u32::from(arguments.nodes) => {
            let error = format!(
                "--config {REPLICAS}={replicas} needs {replicas} nodes, but the sandbox has {}",
                arguments.nodes
            );
            Err(CliError::new(error).next("raise --nodes, or leave out this config"))
        }
        _ => Ok(()),
    }
}

/// Returns the `[config]` table: the defaults, and what the command line sets instead.
fn config_table(arguments: &SandboxArguments) -> String {
    let replicas = arguments.nodes.min(3);
    let mut keys = DEFAULTS.map(|(key, value)| (key.to_owned(), value.to_owned())).into_map();
    keys.insert(REPLICAS.to_owned(), replicas.to_string());
    keys.insert("min.insync.replicas".to_owned(), replicas.div_ceil(2).to_string());
    keys.extend(INTERNAL_TOPICS.map(|topic| (format!("{topic}.num.partitions"), arguments.nodes.to_string())));
    keys.extend(arguments.config.iter().cloned());
    let lines = keys.iter().map(|(key, value)| format!("{} = {}\n", quoted(key), quoted(value)));
    format!("[config]\n{}", String::from_iter(lines))
}

/// Returns a string of TOML, which has the escapes of JSON.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}

/// The user has not seen the node file, whose only variable part is from `--config`.
fn of_command_line(problems: Problems) -> CliError {
    let mut error = CliError::from(problems);
    for Problem { place, .. } in &mut error.problems {
        let key = place.key.trim_start_matches("config.").trim_matches('"');
        *place = FileLocation::option(format!("--config {key}").trim_end());
    }
    error
}
