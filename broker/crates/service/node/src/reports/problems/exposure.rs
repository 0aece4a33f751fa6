//! Ports without authentication that other machines can reach.

use millrace_config::HostPort;
use millrace_config::kafka_keys::{ClientAuth, Enforcement};
use millrace_config::listeners::Port;
use millrace_files::NodeOptions;
use millrace_model::ProblemSubject;
use millrace_problems::{Code, Problems, Slot};

const NEXT_STEP: &str = "secure the node with `millrace security init`. If everyone on this network is allowed to use \
     the cluster, set trusted-network = true in the [security] table of the node file instead";

/// Logs and lists the open ports of the node. The problem ends with the slot.
pub fn report_exposure(options: &NodeOptions, problems: &Problems) -> Slot {
    let slot = problems.slot(Code::Unauthenticated, ProblemSubject::node(options.node_id));
    let open = open_ports(options).join(", ");
    if !open.is_empty() && !options.trusted_network {
        let cause = format!("other machines can connect without authentication to {open}");
        tracing::warn!("{cause}; {NEXT_STEP}");
        slot.report(cause, NEXT_STEP);
    }
    slot
}

/// The HTTP port is not among them, because a node does not start with an open one.
fn open_ports(options: &NodeOptions) -> Vec<String> {
    let is_open = |port: &Port, address: &HostPort| {
        let needs_certificate = port.tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        !address.is_loopback() && port.sasl.is_none() && !needs_certificate
    };
    let rights = match options.settings.authorizer.enforcement {
        Enforcement::On => "the rights of User:ANONYMOUS",
        Enforcement::LogOnly | Enforcement::Off => "all rights",
    };
    let clients = options.ports.clients.iter().filter(|it| options.roles().broker && is_open(&it.port, &it.listen));
    let clients = clients.map(|it| format!("the listener {} on {} (with {rights})", it.port.name, it.listen));
    let Port { tls, sasl, .. } = &options.ports.cluster;
    let nodes = options.cluster.iter().filter(|it| !it.listen.is_loopback() && tls.is_none() && sasl.is_none());
    clients.chain(nodes.map(|it| format!("the cluster port on {} (with the rights of a node)", it.listen))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_files::Overrides;
    use millrace_model::Timestamp;
    use std::path::Path;

    fn causes(file: &str) -> Vec<String> {
        let options = NodeOptions::from_text(Some(("node.toml", file, Path::new(""))), &Overrides::default()).unwrap();
        let problems = Problems::default();
        let _slot = report_exposure(&options, &problems);
        problems.list(Timestamp::new(0)).into_iter().map(|problem| problem.cause).collect()
    }

    #[test]
    fn a_port_is_a_problem_if_other_machines_reach_it_without_a_login() {
        let open = "node-id = 1\nlisten = '0.0.0.0:9092'\nadvertised = 'a:9092'\n[cluster]\nlisten = 'a:9192'\nseeds = ['a:9192']\n";
        let listener = "the listener PLAINTEXT on 0.0.0.0:9092 (with all rights)";
        let nodes = "the cluster port on a:9192 (with the rights of a node)";
        let cause = |ports: &str| vec![format!("other machines can connect without authentication to {ports}")];
        assert_eq!(causes(open), cause(&format!("{listener}, {nodes}")));
        let with = |table: &str| causes(&format!("{open}[security]\n{table}"));
        let tls = "certificate = 'node.pem'\nauthority = 'ca.pem'\n";
        assert_eq!(with("login = 'password'"), cause(nodes));
        assert_eq!(with(tls), cause(&listener.replace("PLAINTEXT", "SSL")));
        for closed in ["login = 'password'", "login = 'certificate'", "trusted-network = true"] {
            assert_eq!(with(&format!("{tls}{closed}")), [""; 0], "{closed}");
        }
        assert_eq!(causes(""), [""; 0]);
    }
}
