//! `millrace security`: makes and maintains the files of a secured cluster. No command here connects to a node.

mod directory;
mod texts;

pub use directory::{ADMIN_CONFIG, Addresses, Directory, NODE_LIFETIME};

use clap::{Args, Subcommand};
use directory::{DAY, NODE_DAYS};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, counted};
use millrace_config::{HostPort, units};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

/// `millrace security`
#[derive(Debug, Subcommand)]
pub enum SecurityCommand {
    /// Make a certificate authority, the certificates and files of the nodes, an administrator, and configs for clients.
    #[command(after_help = "\
Examples:
  millrace security init                                one node on this machine
  millrace security init localhost localhost localhost  three nodes on this machine
  millrace security init node-1.example node-2.example node-3.example")]
    Init {
        /// The name or the address of each node, by which clients and the other nodes reach it
        #[arg(value_name = "HOST", default_value = "localhost", value_parser = host)]
        hosts: Vec<String>,
        /// The directory, and the validity of new certificates.
        #[command(flatten)]
        options: DirectoryOptions,
    },
    /// Make the certificate and the file of a node that joins the cluster.
    AddNode {
        /// The name or the address of the node
        #[arg(value_parser = host)]
        host: String,
        /// The directory, and the validity of new certificates.
        #[command(flatten)]
        options: DirectoryOptions,
    },
    /// Replace the certificates and keys of all nodes. A running node takes its new node.pem without a restart.
    Renew(DirectoryOptions),
}

/// The options of all commands.
#[derive(Debug, Args)]
pub struct DirectoryOptions {
    /// The directory of the files
    #[arg(long, value_name = "DIR", default_value = "secure")]
    dir: PathBuf,
    /// The days for which the certificates of the nodes are valid
    #[arg(long, value_name = "N", default_value_t = NODE_DAYS, value_parser = days)]
    days: u32,
    /// The same as a duration, such as 12h or 13w
    #[arg(long, value_name = "DURATION", conflicts_with = "days", value_parser = lifetime)]
    valid_for: Option<Duration>,
}

impl DirectoryOptions {
    fn lifetime(&self) -> Duration {
        self.valid_for.unwrap_or(DAY.saturating_mul(self.days))
    }
}

fn lifetime(text: &str) -> Result<Duration, String> {
    let lifetime = units::duration(text).map_err(|error| error.to_string())?;
    let lifetime = Some(lifetime).filter(|lifetime| (DAY / 24..=DAY * 3650).contains(lifetime));
    lifetime.ok_or_else(|| "write a duration from 1h to 3650d".to_owned())
}

fn days(text: &str) -> Result<u32, String> {
    let days = text.strip_suffix('d').unwrap_or(text).parse::<u32>().ok().filter(|days| (1..=3650).contains(days));
    days.ok_or_else(|| {
        "write a number of days from 1 to 3650, such as 90 or 90d; --valid-for takes a duration".to_owned()
    })
}

fn host(text: &str) -> Result<String, String> {
    let host = text.trim_matches(['[', ']']).to_ascii_lowercase();
    match (HostPort { host, port: 1 }).to_string().parse::<HostPort>() {
        Ok(address) if address.is_unspecified() => Err("clients cannot connect to this address".to_owned()),
        Ok(address) => Ok(address.host),
        Err(_) => Err("write a host name or an IP address, without a port".to_owned()),
    }
}

/// Runs one of the commands.
pub fn run(command: &SecurityCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        SecurityCommand::Init { hosts, options } => init(hosts, options, output),
        SecurityCommand::AddNode { host, options } => {
            let node = Directory::open(&options.dir)?.add_node(host, options.lifetime())?;
            if output.is_json() {
                return output.json(&json!({"host": host, "dir": node.display().to_string()}));
            }
            output.line(format!("Copy {} to {host}, and start it there:", node.display()));
            output.line("  millrace serve --config node.toml");
            Ok(())
        }
        SecurityCommand::Renew(options) => {
            let renewed = Directory::open(&options.dir)?.renew(options.lifetime())?;
            if output.is_json() {
                let each = renewed.iter().map(|(file, host)| json!({"host": host, "file": file.display().to_string()}));
                return output.json(&json!({"renewed": Vec::from_iter(each)}));
            }
            output.line(format!(
                "Renewed {}. Copy each to its node, which needs no restart:",
                counted(renewed.len(), "certificate")
            ));
            renewed.iter().for_each(|(file, host)| output.line(format!("  {}  {host}", file.display())));
            Ok(())
        }
    }
}

fn init(hosts: &[String], options: &DirectoryOptions, output: &mut Output) -> Result<(), CliError> {
    let mut nodes: Vec<Addresses> = Vec::new();
    for host in hosts {
        nodes.push(Addresses::beside(host, &nodes));
    }
    if nodes.iter().any(|node| node.kafka.is_loopback()) && !nodes.iter().all(|node| node.kafka.is_loopback()) {
        let error = CliError::new("the other machines cannot reach a node at a loopback address");
        return Err(error.next("give every node the name by which the others reach it"));
    }
    Directory::create(&options.dir, &nodes, options.lifetime())?;
    let dir = options.dir.display();
    if output.is_json() {
        let node = |(id, Addresses { kafka, http, .. }): (i32, &Addresses)| {
            let config = format!("{dir}/node-{id}/node.toml");
            json!({"id": id, "config": config, "kafka": kafka.to_string(), "http": http.to_string()})
        };
        let (nodes, admin) = (Vec::from_iter((1..).zip(&nodes).map(node)), format!("{dir}/{ADMIN_CONFIG}"));
        return output.json(&json!({"dir": dir.to_string(), "admin": admin, "nodes": nodes}));
    }
    output.line(format!(
        "{dir} has a certificate authority, the files of {}, and the user admin.",
        counted(nodes.len(), "node")
    ));
    output.line(format!("Keep {dir}/ca.key and {dir}/admin.* to yourself. A node needs only its own directory."));
    output.heading("Start the nodes");
    for (id, node) in (1..).zip(&nodes) {
        let place = if node.kafka.is_loopback() { String::new() } else { format!("    # on {}", node.kafka.host) };
        output.line(format!("  millrace serve --config {dir}/node-{id}/node.toml{place}"));
    }
    output.heading("Add the user of an application");
    output.line(format!(
        "  millrace user add app --produce orders --consume orders --command-config {dir}/{ADMIN_CONFIG}"
    ));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::FromArgMatches as _;

    #[test]
    fn the_lifetime_of_certificates_is_a_number_of_days_or_a_duration() {
        let hours = |line: &str| {
            let command = DirectoryOptions::augment_args(clap::Command::new("renew"));
            let matches = command.try_get_matches_from(line.split(' ')).ok()?;
            Some(DirectoryOptions::from_arg_matches(&matches).unwrap().lifetime().as_secs() / 3600)
        };
        assert_eq!(["renew", "renew --days 2", "renew --valid-for 12h"].map(hours), [17_520, 48, 12].map(Some));
        assert_eq!(["renew --valid-for 1s", "renew --valid-for 1d --days 2"].map(hours), [None; 2]);
    }
}
