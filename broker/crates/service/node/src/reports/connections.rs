//! Lists and ends the connections and sessions of this node, for the HTTP API of any node.

use millrace_access::{Identity, Proof};
use millrace_api::{ClientConnection, ConnectionFilter, ConnectionKind, ConnectionsAnswer};
use millrace_login::{Channel, Connection, Connections};
use millrace_model::NodeId;

/// The most connections that a node describes.
const MOST: usize = 5000;

/// Returns the connections that a filter selects, and ends them if `ends`.
pub(super) fn select(all: &Connections, node: NodeId, filter: &ConnectionFilter, ends: bool) -> ConnectionsAnswer {
    let mut answer = ConnectionsAnswer::default();
    for connection in all.all() {
        let described = connection.caller().and_then(|caller| Some(describe(&connection, node, caller.client()?)));
        let Some(described) = described.filter(|it| filter.matches(it)) else { continue };
        if ends {
            connection.end();
        }
        answer.connections.extend((answer.total < MOST).then_some(described));
        answer.total += 1;
    }
    answer
}

fn describe(connection: &Connection, node: NodeId, client: &Identity) -> ClientConnection {
    let kind = match connection.channel {
        Channel::Kafka => ConnectionKind::Kafka,
        Channel::Http => ConnectionKind::Http,
        Channel::Session => ConnectionKind::Session,
    };
    let login = match client.proof {
        Proof::None | Proof::NodeUser | Proof::Owner => "none",
        Proof::Certificate => "certificate",
        Proof::Password => "password",
        Proof::Bearer => "bearer",
        Proof::DelegationToken => "delegation-token",
        Proof::TokenFile => "token-file",
    };
    ClientConnection {
        id: format!("{node}-{:x}", connection.number),
        node: node.get(),
        kind,
        listener: connection.listener.clone(),
        principal: client.principal.clone(),
        login: login.to_owned(),
        host: connection.peer.ip(),
        port: (kind != ConnectionKind::Session).then_some(connection.peer.port()),
        client_id: connection.client_id().map(str::to_owned),
        since_ms: connection.since,
    }
}
