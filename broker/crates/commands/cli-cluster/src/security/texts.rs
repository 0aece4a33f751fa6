//! The texts of the files that `millrace security init` writes.

use super::directory::Addresses;
use crate::access::password_line;
use itertools::Itertools as _;
use millrace_config::HostPort;

/// Returns the file of a node.
pub(super) fn node(id: i32, node: &Addresses, seeds: &[HostPort]) -> String {
    // The name of a machine often leads to a loopback address on the machine itself.
    let everywhere = if node.kafka.host.contains(':') { "::" } else { "0.0.0.0" };
    let host = match node.kafka.host.as_str() {
        "localhost" => "127.0.0.1",
        host if node.kafka.is_loopback() => host,
        _ => everywhere,
    };
    let [listen, http, for_nodes] = [&node.kafka, &node.http, &node.cluster].map(|it| HostPort::new(host, it.port));
    let (Addresses { kafka, cluster, .. }, replicas) = (node, seeds.len().min(3));
    // A node that joins later finds the administrator in the cluster.
    let topics = match seeds.contains(cluster) {
        true => "topics = \"topics\"                    # the first start creates the user admin\n",
        false => "",
    };
    let seeds = seeds.iter().map(|seed| format!("\"{seed}\"")).join(", ");
    let in_sync = replicas.div_ceil(2);
    format!(
        r#"# Paths are relative to this file.
node-id = {id}
listen = "{listen}"
advertised = "{kafka}"
http = "{http}"
data-dir = "data"
{topics}
[cluster]
listen = "{for_nodes}"
advertised = "{cluster}"
seeds = [{seeds}]

[security]
certificate = "node.pem"
authority = "ca.pem"
login = ["password"]
admins = ["admin"]

[config]
"default.replication.factor" = {replicas}
"min.insync.replicas" = {in_sync}
"#
    )
}

/// Returns the file of the user `admin`. It has no password, only what verifies one.
pub(super) fn admin(password: &str) -> String {
    format!(
        "# `admins` in node.toml gives this user all rights.\n[user]\nname = \"admin\"\n{}\n",
        password_line(password)
    )
}
