//! The handshakes of a node's ports: TLS for clients, and the authentication between nodes.

use super::certificates::Certificates;
use crate::base::{Seams, StartError};
use millrace_access::Authorizer;
use millrace_cluster::Late;
use millrace_config::kafka_keys::{ClientAuth, Mechanism, SaslSettings};
use millrace_config::listeners::{Port, Protocol};
use millrace_files::NodeOptions;
use millrace_model::ProblemSubject;
use millrace_peer::{Dial, Handshake, NodeDial, NodePassword};
use millrace_problems::{Code, Problems};
use millrace_server::{Entrance, Gate};
use millrace_tls::Role;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::JoinHandle;

const PRINCIPALS: &str = "cluster.node.principals";
const ALLOW_PLAINTEXT: &str = "cluster.allow.plaintext";
const MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";

/// The gates of the listeners for clients and of the port for nodes. A port with plaintext has none.
#[derive(Debug, Default)]
pub struct Gates {
    clients: BTreeMap<String, Arc<Gate>>,
    nodes: Option<(Arc<Gate>, Handshake)>,
    certificates: Vec<Certificates>,
}

impl Gates {
    /// Reads the certificates of the ports that this node opens. The gates record logins once `audit` is there.
    pub fn open(options: &NodeOptions, seams: &Seams, audit: &Late<Arc<Authorizer>>) -> Result<Self, StartError> {
        let mut gates = Self::default();
        for listener in options.ports.clients.iter().filter(|_| options.roles().broker) {
            let Port { name, tls: Some(settings), protocol, .. } = &listener.port else { continue };
            let role = if protocol.has_sasl() { Role::SaslClients } else { Role::Clients };
            let host = Some(listener.advertised.host.as_str());
            let opened = Certificates::open(format!("listener {name}"), (settings, role), host, &seams.offload)?;
            let handshake =
                Handshake { tls: Some(Arc::clone(&opened.endpoint)), password: None, allows_plaintext: false };
            gates.clients.insert(name.clone(), Gate::new(name, handshake, audit.clone()));
            gates.certificates.push(opened);
        }
        if let Some(table) = &options.cluster {
            gates.open_for_nodes(options, &table.advertised.host, seams, audit)?;
        }
        Ok(gates)
    }

    fn open_for_nodes(
        &mut self,
        options: &NodeOptions,
        host: &str,
        seams: &Seams,
        audit: &Late<Arc<Authorizer>>,
    ) -> Result<(), StartError> {
        let (port, keys) = (&options.ports.cluster, &options.keys);
        let allows_plaintext = keys.get(ALLOW_PLAINTEXT).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        if port.protocol != Protocol::Ssl && keys.get(PRINCIPALS).is_some() {
            return Err(refusal(&format!("{PRINCIPALS} needs the protocol SSL; set security.inter.broker.protocol")));
        }
        if port.protocol == Protocol::Plaintext {
            return Ok(());
        }
        let mut handshake = Handshake { tls: None, password: None, allows_plaintext };
        if let Some(sasl) = &port.sasl {
            let (user, password) = credentials(sasl, keys.get(MECHANISM)).ok_or_else(|| {
                refusal(&format!(
                    "the nodes prove a password to each other; set the same username and password on all of them in the \
                     sasl.jaas.config of the listener {} and the mechanism of {MECHANISM}, or use the protocol SSL",
                    port.name
                ))
            })?;
            handshake.password = Some(Arc::new(NodePassword::new(user, password, Arc::clone(&seams.random))));
        }
        if let Some(mut settings) = port.tls.clone() {
            let mut role = Role::SaslNodes;
            if handshake.password.is_none() {
                (role, settings.client_auth) = (Role::Nodes(node_names(options)?), ClientAuth::Required);
            }
            let host = settings.checks_name.then_some(host);
            let opened = Certificates::open("cluster port".to_owned(), (&settings, role), host, &seams.offload)?;
            handshake.tls = Some(Arc::clone(&opened.endpoint));
            self.certificates.push(opened);
        }
        let gate = Gate::new(millrace_config::listeners::CLUSTER, handshake.clone(), audit.clone());
        self.nodes = Some((gate, handshake));
        Ok(())
    }

    /// Returns the gate of a listener for clients.
    pub fn of_listener(&self, name: &str) -> Option<Arc<Gate>> {
        self.clients.get(name).cloned()
    }

    /// Returns the entrance of the port for nodes.
    pub fn entrance_of_nodes(&self) -> Arc<Entrance> {
        Arc::new(Entrance { gate: self.nodes.as_ref().map(|(gate, _)| Arc::clone(gate)), ..Entrance::default() })
    }

    /// Returns what opens the connections to other nodes.
    pub fn dial(&self, inner: &Arc<dyn Dial>) -> Arc<dyn Dial> {
        match &self.nodes {
            Some((_, handshake)) => Arc::new(NodeDial { inner: Arc::clone(inner), handshake: handshake.clone() }),
            None => Arc::clone(inner),
        }
    }

    /// Starts the tasks that list the problems of the gates.
    pub fn report_to(&self, problems: &Problems, options: &NodeOptions) -> Vec<JoinHandle<()>> {
        let mut tasks: Vec<_> = self.certificates.iter().map(|it| it.report_to(problems, options.node_id)).collect();
        if self.nodes.as_ref().is_some_and(|(_, handshake)| handshake.allows_plaintext) {
            let slot = problems.slot(Code::PlaintextAllowed, ProblemSubject::node(options.node_id));
            slot.report(
                format!(
                    "the config {ALLOW_PLAINTEXT} is set, so anyone who can reach the cluster \
                     port gets the rights of a node without authentication"
                ),
                format!(
                    "when all nodes use the protocol {}, remove {ALLOW_PLAINTEXT} from their node files and restart \
                     the nodes one by one",
                    options.ports.cluster.protocol
                ),
            );
            tasks.push(tokio::spawn(async move {
                let _listed = slot;
                std::future::pending().await
            }));
        }
        tasks
    }
}

/// Reads the certificates of the HTTP port, if it has TLS.
pub fn of_http(options: &NodeOptions, seams: &Seams) -> Result<Option<Certificates>, StartError> {
    let open = |settings| Certificates::open("HTTP port".to_owned(), (settings, Role::Clients), None, &seams.offload);
    options.ports.http.tls.as_ref().map(open).transpose()
}

/// Returns the key stores and trust stores of all ports, and the files with their tokens for identity providers.
pub fn files(options: &NodeOptions) -> impl Iterator<Item = PathBuf> {
    let mechanisms = options.ports.iter().filter_map(|port| port.sasl.as_ref()).flat_map(|sasl| &sasl.mechanisms);
    let tokens = mechanisms.filter_map(|mechanism| mechanism.oauth.as_ref()?.access.token_file.clone());
    options.ports.iter().filter_map(|port| port.tls.as_ref()).flat_map(|tls| tls.files()).chain(tokens)
}

/// Returns the names that the other nodes may have besides that of this one. Kafka's brokers are usually among the `super.users`.
fn node_names(options: &NodeOptions) -> Result<BTreeSet<String>, StartError> {
    let name = |principal: &str| principal.strip_prefix("User:").map(str::to_owned);
    let Some(listed) = options.keys.get(PRINCIPALS) else {
        return Ok(options.settings.authorizer.super_users.iter().filter_map(|it| name(it)).collect());
    };
    let principals = listed.split(';').map(str::trim).filter(|principal| !principal.is_empty());
    let wrong = |it| refusal(&format!("{PRINCIPALS}: write User:{it}, and separate principals with ;"));
    principals.map(|it| name(it).ok_or_else(|| wrong(it))).collect()
}

/// Returns the user name and the password of a mechanism, or of the first one that has them.
fn credentials<'a>(sasl: &'a SaslSettings, mechanism: Option<&str>) -> Option<(&'a str, &'a str)> {
    let mut chosen =
        sasl.mechanisms.iter().filter(|it| mechanism.is_none_or(|name| Mechanism::named(name) == Some(it.mechanism)));
    chosen.find_map(|it| it.jaas.get("username").zip(it.jaas.get("password").filter(|password| !password.is_empty())))
}

fn refusal(reason: &str) -> StartError {
    StartError::Config(format!("cluster port: {reason}"))
}
