//! The authentication of the clients of this node's ports.

use super::Seams;
use millrace_access::Authorizer;
use millrace_cluster::ClusterHandle;
use millrace_config::NodeOptions;
use millrace_config::listeners::Port;
use millrace_login::{Environment, Login};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The logins of the ports with SASL, by the names of the ports.
#[derive(Debug)]
pub(crate) struct Logins(BTreeMap<String, Arc<Login>>);

impl Logins {
    pub(crate) fn start(
        options: &NodeOptions,
        seams: &Seams,
        cluster: &ClusterHandle,
        authorizer: &Arc<Authorizer>,
    ) -> Self {
        let Seams { clock, random, offload, .. } = seams.clone();
        let environment = Environment::new(cluster.watch(), clock, random, offload, Arc::clone(authorizer));
        let ports = options.ports.clients.iter().map(|listener| &listener.port).chain([&options.ports.http]);
        Self(ports.filter_map(|port| Some((port.name.clone(), Login::of_port(port, &environment)?))).collect())
    }

    pub(crate) fn of(&self, port: &Port) -> Option<Arc<Login>> {
        self.0.get(&port.name).cloned()
    }
}
