//! Serves the port for nodes and the ports for clients. Only this part of the start knows the type of the listeners.

use super::Tasks;
use super::late::LateParts;
use super::member::Member;
use crate::broker_configs::{node_server_options, server_options};
use crate::security::Logins;
use crate::security::gates::Gates;
use millrace_cluster::NodeRequests;
use millrace_config::HostPort;
use millrace_files::NodeOptions;
use millrace_server::faults::{Faults, FaultyApi};
use millrace_server::net::Listener;
use millrace_server::{Entrance, KafkaApi, Limits, NodeApi, Options, serve};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The sockets of a node. They are bound, but do not accept connections yet.
#[derive(Debug)]
pub struct Listeners<L> {
    /// For Kafka clients, in the order of the options, each with the address that clients connect to. Empty if the node does not have the
    /// role of a broker.
    pub clients: Vec<(L, HostPort)>,
    /// For the other nodes. A node with a `[cluster]` table needs it.
    pub nodes: Option<L>,
}

/// [`Listeners`] without their type, so that the rest of the start is compiled once.
pub(super) trait Sockets: Send {
    /// Returns the addresses that clients connect to.
    fn advertised(&self) -> Vec<HostPort>;

    /// Serves the port for nodes, if there is one.
    fn serve_nodes(&mut self, entrance: Arc<Entrance>, service: Arc<NodeApi>, stopped: watch::Receiver<bool>);

    /// Serves the ports for clients, each with its entrance. `faults` are those of a sandbox.
    fn serve_clients(
        self: Box<Self>,
        entrances: Vec<Arc<Entrance>>,
        service: Arc<KafkaApi>,
        faults: Option<Arc<Faults>>,
        options: Options,
        stopped: watch::Receiver<bool>,
    ) -> JoinHandle<()>;
}

impl<L: Listener> Sockets for Listeners<L> {
    fn advertised(&self) -> Vec<HostPort> {
        self.clients.iter().map(|(_, address)| address.clone()).collect()
    }

    fn serve_nodes(&mut self, entrance: Arc<Entrance>, service: Arc<NodeApi>, stopped: watch::Receiver<bool>) {
        if let Some(listener) = self.nodes.take() {
            tokio::spawn(serve(vec![(listener, entrance)], service, node_server_options(), stopped));
        }
    }

    fn serve_clients(
        self: Box<Self>,
        entrances: Vec<Arc<Entrance>>,
        service: Arc<KafkaApi>,
        faults: Option<Arc<Faults>>,
        options: Options,
        stopped: watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        let listeners = self.clients.into_iter().map(|(listener, _)| listener).zip(entrances).collect();
        match faults {
            None => tokio::spawn(serve(listeners, service, options, stopped)),
            Some(faults) => tokio::spawn(serve(listeners, Arc::new(FaultyApi::new(service, faults)), options, stopped)),
        }
    }
}

/// The port on which the other nodes are served.
pub(super) struct NodePort {
    pub(super) requests: NodeRequests,
    /// Ends their connections.
    pub(super) stop: watch::Sender<bool>,
}

impl NodePort {
    pub(super) fn serve(options: &NodeOptions, gates: &Gates, sockets: &mut dyn Sockets, late: &LateParts) -> Self {
        let requests = NodeRequests::new(options.node_id, late.services.clone());
        if crate::dirs::admission::of_node(options).admits_only_members {
            requests.admit_only_members();
        }
        let service = Arc::new(NodeApi::new(requests.clone(), late.kafka.clone()));
        let (stop, stopped) = watch::channel(false);
        sockets.serve_nodes(gates.entrance_of_nodes(), service, stopped);
        Self { requests, stop }
    }
}

/// The ports on which Kafka clients are served.
pub(super) struct ClientPorts {
    pub(super) logins: Logins,
    /// Ends `server`.
    pub(super) stop: watch::Sender<bool>,
    pub(super) server: JoinHandle<()>,
}

impl ClientPorts {
    pub(super) fn serve(
        member: &Member<'_>,
        sockets: Box<dyn Sockets>,
        service: &Arc<KafkaApi>,
        limits: &Arc<Limits>,
        tasks: &mut Tasks,
    ) -> Self {
        let Member { options, seams, cluster, gates, authorizer, .. } = member;
        let logins = Logins::start(options, seams, cluster, authorizer, tasks);
        tasks.extend(gates.report_to(cluster.problems(), options));
        let entrances = options.ports.clients.iter().map(|listener| {
            Arc::new(Entrance {
                gate: gates.of_listener(&listener.port.name),
                name: Some(listener.port.name.clone()),
                login: logins.of(&listener.port),
                connections: Some(Arc::clone(logins.environment.connections())),
            })
        });
        let (stop, stopped) = watch::channel(false);
        let for_clients = server_options(options, Arc::clone(limits));
        let server = sockets.serve_clients(
            entrances.collect(),
            Arc::clone(service),
            seams.sandbox.clone(),
            for_clients,
            stopped,
        );
        Self { logins, stop, server }
    }
}
