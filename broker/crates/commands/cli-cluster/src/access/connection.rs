//! `millrace connection`: lists and ends the connections and sessions of clients.

use clap::{Args, Subcommand};
use itertools::Itertools as _;
use millrace_api::{ClientConnection, ConnectionFilter, ConnectionKind, ConnectionsAnswer};
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_cli_base::output::{Output, cell, counted};
use millrace_config::client::path_segment;
use millrace_config::units::show_age;
use millrace_model::{Clock, SystemClock};
use std::net::{IpAddr, SocketAddr};

/// The commands for connections.
#[derive(Debug, Subcommand)]
pub enum ConnectionCommand {
    /// List the connections and sessions that match all options.
    List(Selection),
    /// End the connections and sessions that match all options. Their clients can log in again.
    #[command(after_help = "\
Examples:
  millrace connection end --user shop           after a change of its password
  millrace connection end --host 10.0.0.7
  millrace connection end --id 1-19b7a3c5e21")]
    End(Selection),
}

/// The connections that a command concerns.
#[derive(Clone, Debug, Args)]
pub struct Selection {
    /// The id of one connection or session
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// The name of a user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The IP address of a client
    #[arg(long, value_name = "ADDRESS")]
    host: Option<IpAddr>,
    /// The client id of a Kafka client
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The id of a node
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    #[command(flatten)]
    connection: Connection,
}

impl Selection {
    fn filter(&self) -> ConnectionFilter {
        let Self { id, user, host, client_id, node, .. } = self.clone();
        ConnectionFilter { id, user, host: host.map(|host| host.to_string()), client_id, node }
    }

    fn query(&self) -> String {
        let ConnectionFilter { id, user, host, client_id, node } = self.filter();
        let node = node.map(|id| id.to_string());
        let fields = [("id", id), ("user", user), ("host", host), ("client_id", client_id), ("node", node)];
        fields.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", path_segment(&value?)))).join("&")
    }
}

/// Runs a command.
pub fn run(command: &ConnectionCommand, output: &mut Output) -> Result<(), CliError> {
    let (ConnectionCommand::List(selection) | ConnectionCommand::End(selection)) = command;
    let (client, ends) = (Client::new(&selection.connection)?, matches!(command, ConnectionCommand::End(_)));
    let answer: ConnectionsAnswer = match ends {
        true => client.post("/v1/connections/end", &selection.filter())?,
        false => client.get(&format!("/v1/connections?{}", selection.query()))?,
    };
    let unanswered =
        answer.unanswered.iter().map(|node| format!("node {} has not answered: {}", node.id, node.reason)).join("; ");
    if ends && !unanswered.is_empty() {
        let error = format!("{} ended, but {unanswered}", counted(answer.total, "connection"));
        return Err(CliError::new(error).next("run the command again when all nodes answer"));
    } else if selection.connection.json {
        return output.json(&answer);
    }
    let now = SystemClock::default().now().get();
    let head = ["id", "kind", "principal", "login", "address", "client-id", "listener", "age"];
    output.table(&head, answer.connections.iter().map(|connection| row(connection, now)));
    if ends {
        output.note(format!("{} ended", counted(answer.total, "connection")));
    } else if answer.total > answer.connections.len() {
        output.note(format!("and {} more; select fewer with the options", answer.total - answer.connections.len()));
    }
    if !unanswered.is_empty() {
        output.warn(&unanswered);
    }
    Ok(())
}

fn row(connection: &ClientConnection, now: i64) -> Vec<String> {
    let ClientConnection { id, kind, listener, principal, login, host, port, client_id, since_ms, .. } =
        connection.clone();
    let kind = match kind {
        ConnectionKind::Kafka => "kafka",
        ConnectionKind::Http => "http",
        ConnectionKind::Session => "session",
    };
    let address = port.map_or_else(|| host.to_string(), |port| SocketAddr::new(host, port).to_string());
    vec![
        id,
        kind.to_owned(),
        principal,
        login,
        address,
        cell(client_id),
        listener,
        show_age(now.saturating_sub(since_ms)),
    ]
}
