//! The directory that `millrace security init` makes.
//!
//! ```text
//! ca.pem, ca.key               the authority
//! admin.properties             for the command line and for Java
//! admin.librdkafka.conf        for librdkafka; both trust admin.ca.pem
//! node-1/node.toml             with node.pem (key and certificate), ca.pem and topics/admin.toml beside it
//! ```

use super::texts;
use crate::access::{ClientConfigs, ClientSettings};
use itertools::Itertools as _;
use millrace_access::scram;
use millrace_cli_base::error::CliError;
use millrace_cli_base::private;
use millrace_config::HostPort;
use millrace_files::{NodeOptions, Overrides};
use millrace_model::SystemRandom;
use millrace_tls::{Authority, Validity};
use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The default validity of a node's certificate.
pub(super) const NODE_DAYS: u32 = 730;
/// The same as a duration.
pub const NODE_LIFETIME: Duration = DAY.saturating_mul(NODE_DAYS);
pub(super) const DAY: Duration = Duration::from_secs(86_400);
const AUTHORITY_DAYS: u32 = 20 * 365;
/// The common name of all nodes. They accept each other because they have the same.
const NODE_NAME: &str = "millrace-node";
/// The file with which the administrator connects.
pub const ADMIN_CONFIG: &str = "admin.properties";

/// The advertised addresses of a node.
#[derive(Clone, Debug)]
pub struct Addresses {
    /// For Kafka clients.
    pub kafka: HostPort,
    /// For HTTP.
    pub http: HostPort,
    /// For the other nodes.
    pub cluster: HostPort,
}

impl Addresses {
    /// Returns the default ports on a host, or the next ones if other nodes have them.
    pub fn beside(host: &str, others: &[Self]) -> Self {
        let at = |port: usize| HostPort::new(host, port);
        let is_neighbour = |it: &&Self| it.kafka.host == host || (it.kafka.is_loopback() && at(0).is_loopback());
        let shift = others.iter().filter(is_neighbour).count();
        Self { kafka: at(9092 + shift), http: at(8092 + shift), cluster: at(9192 + shift) }
    }
}

/// The directory with its authority.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    authority: Authority,
}

impl Directory {
    /// Makes all files. The directory must be new or empty.
    ///
    /// # Errors
    /// Fails if it has files, or cannot be written.
    pub fn create(path: &Path, nodes: &[Addresses], lifetime: Duration) -> Result<Self, CliError> {
        if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
            let next = "choose another with --dir; `millrace security add-node` and `renew` change an existing one";
            return Err(CliError::of_path(path, "the directory is not empty").next(next));
        }
        let authority = Authority::new("Millrace authority", Validity::days(AUTHORITY_DAYS)).map_err(CliError::new)?;
        let directory = Self { path: path.to_owned(), authority };
        write(&path.join("ca.key"), directory.authority.key())?;
        write(&path.join("ca.pem"), directory.authority.certificate())?;
        let password = scram::random_text(&SystemRandom);
        let bootstrap = nodes.iter().map(|node| node.kafka.to_string()).join(",");
        let http = nodes.first().map(|node| format!("https://{}", node.http)).unwrap_or_default();
        let settings =
            ClientSettings::secured(("admin", &password), bootstrap, http, directory.authority.certificate());
        ClientConfigs::prepare(&settings, path, false)?.complete()?;
        let seeds: Vec<_> = nodes.iter().map(|node| node.cluster.clone()).collect();
        let admin = texts::admin(&password);
        for (id, node) in (1..).zip(nodes) {
            write(&directory.write_node(id, node, &seeds, lifetime)?.join("topics/admin.toml"), &admin)?;
        }
        Ok(directory)
    }

    /// Opens a directory that [`Self::create`] has made.
    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let read = |name: &str| {
            let file = path.join(name);
            let next = "name the directory that `millrace security init` has made with --dir";
            fs::read_to_string(&file).map_err(|error| CliError::of_path(&file, error).next(next))
        };
        let authority = Authority::from_pem(&read("ca.pem")?, &read("ca.key")?);
        Ok(Self { path: path.to_owned(), authority: authority.map_err(|error| CliError::of_path(path, error))? })
    }

    /// Makes the files of a node with the next id. Returns its directory.
    pub(super) fn add_node(&self, host: &str, lifetime: Duration) -> Result<PathBuf, CliError> {
        let nodes = self.nodes()?;
        let Some(seeds) = nodes.iter().find_map(|(_, node)| Some(node.cluster.as_ref()?.seeds.clone())) else {
            return Err(CliError::of_path(&self.path, "no node file has a [cluster] table")
                .next("add one to the file of the first node"));
        };
        let id = nodes.iter().map(|(_, node)| node.node_id.get()).max().unwrap_or(0).saturating_add(1);
        let addresses = |(_, node): &(PathBuf, NodeOptions)| {
            let (kafka, cluster) = (node.ports.clients.first()?, node.cluster.as_ref()?);
            Some(Addresses {
                kafka: kafka.advertised.clone(),
                http: node.http.clone(),
                cluster: cluster.advertised.clone(),
            })
        };
        let node = Addresses::beside(host, &Vec::from_iter(nodes.iter().filter_map(addresses)));
        self.write_node(id, &node, &seeds, lifetime)
    }

    /// Gives each node a new key and a certificate for the hosts that its file advertises. Returns the files, each with the first host.
    pub(super) fn renew(&self, lifetime: Duration) -> Result<Vec<(PathBuf, String)>, CliError> {
        let renew = |(dir, node): (PathBuf, NodeOptions)| {
            let clients = node.ports.clients.iter().map(|listener| &listener.advertised);
            let addresses: Vec<_> = clients.chain(node.cluster.iter().map(|cluster| &cluster.advertised)).collect();
            self.issue(&dir, &addresses, lifetime)?;
            Ok((dir.join("node.pem"), addresses.first().map(|first| first.host.clone()).unwrap_or_default()))
        };
        self.nodes()?.into_iter().map(renew).collect()
    }

    /// Returns the directories of the nodes with their options, by id.
    fn nodes(&self) -> Result<Vec<(PathBuf, NodeOptions)>, CliError> {
        let mut nodes = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(|error| CliError::of_path(&self.path, error))? {
            let dir = entry.map_err(|error| CliError::of_path(&self.path, error))?.path();
            let file = dir.join("node.toml");
            let text = match fs::read_to_string(&file) {
                Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => continue,
                text => text.map_err(|error| CliError::of_path(&file, error))?,
            };
            let options =
                NodeOptions::from_text(Some((&file.display().to_string(), &text, &dir)), &Overrides::default())?;
            nodes.push((dir, options));
        }
        if nodes.is_empty() {
            return Err(CliError::of_path(&self.path, "no directory in it has a node.toml")
                .next("copy the directories of the nodes back"));
        }
        nodes.sort_by_key(|(_, node)| node.node_id);
        Ok(nodes)
    }

    fn write_node(
        &self,
        id: i32,
        node: &Addresses,
        seeds: &[HostPort],
        lifetime: Duration,
    ) -> Result<PathBuf, CliError> {
        let dir = self.path.join(format!("node-{id}"));
        write(&dir.join("node.toml"), &texts::node(id, node, seeds))?;
        write(&dir.join("ca.pem"), self.authority.certificate())?;
        self.issue(&dir, &[&node.kafka], lifetime)?;
        Ok(dir)
    }

    /// The certificate is also valid for loopback, so that commands and probes on the node's machine can verify it.
    fn issue(&self, dir: &Path, addresses: &[&HostPort], lifetime: Duration) -> Result<(), CliError> {
        let mut hosts: Vec<_> =
            addresses.iter().map(|it| it.host.as_str()).chain(["localhost", "127.0.0.1", "::1"]).collect();
        hosts.sort();
        hosts.dedup();
        // It begins an hour ago, for clocks that are behind.
        let validity = Validity::seconds_from_now(-3600, i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX));
        let issued = self.authority.issue(NODE_NAME, &hosts, validity).map_err(CliError::new)?;
        write(&dir.join("node.pem"), &issued.keystore())
    }
}

/// Replaces a file at once, because a running node may read it. Only its owner can read it.
fn write(path: &Path, text: &str) -> Result<(), CliError> {
    if let Some(dir) = path.parent() {
        private::create_dir_all(dir).map_err(|error| CliError::of_path(dir, error))?;
    }
    let part = path.with_extension("part");
    let file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&part);
    file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()))
        .and_then(|()| fs::rename(&part, path))
        .map_err(|error| CliError::of_path(path, error))
}
