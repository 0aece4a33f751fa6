//! How a command reaches the brokers: through the HTTP port, or at their Kafka ports.

use super::{Kafka, describe};
use crate::client::{Client, HTTP, KafkaConnection};
use crate::error::CliError;
use crate::runtime::in_runtime;
use futures::future::BoxFuture;
use millrace_api::{CallerProof, RelayInfo};
use millrace_client::{ClientError, TransportError};
use millrace_config::client::ClientSecurity;
use millrace_peer::PeerError;
use millrace_protocol::ErrorCode;

impl KafkaConnection {
    /// Returns true if the user has named only a Kafka port, or has named it with a flag.
    ///
    /// # Errors
    /// Fails if the settings cannot be read.
    pub fn is_only_kafka(&self) -> Result<bool, CliError> {
        Ok(self.kafka.is_some() || self.http.target()?.http().is_err())
    }

    /// Connects to the cluster and passes the connection to `work`.
    ///
    /// # Errors
    /// Fails if no broker answers, or with the error of `work`.
    pub fn run<T>(&self, work: impl AsyncFnOnce(Kafka) -> Result<T, CliError>) -> Result<T, CliError> {
        let connecting = self.connect()?;
        in_runtime(async { work(connecting.await?).await })
    }

    /// Chooses the port, which blocks, and returns the future that connects to it.
    fn connect(&self) -> Result<BoxFuture<'static, Result<Kafka, CliError>>, CliError> {
        let target = self.http.target()?;
        let security = target.kafka_security()?;
        let mut addresses = target.kafka.clone();
        if addresses.is_empty() {
            let client = Client::new(&self.http)?;
            let relay = client.get::<RelayInfo>("/v1/kafka")?;
            if target.security().and_then(kafka_proof).is_none_or(|proof| proof == relay.proof) {
                let port = client.into_port()?;
                return Ok(Box::pin(async move { Kafka::over_http(port, security).await.map_err(CliError::from) }));
            }
            // The Kafka ports know the user by other credentials.
            addresses.push(reported_address(&client)?);
        }
        Ok(Box::pin(async move { Kafka::connect_with(&addresses, security).await.map_err(not_connected) }))
    }

    /// Like [`Self::run`], for work on one topic. Fetch and Produce responses refuse a topic with only an error code,
    /// so this adds its name to the text for people. Scripts may compare the JSON, which keeps the bare code.
    ///
    /// # Errors
    /// Fails if no broker answers, or with the error of `work`.
    pub fn run_on<T>(&self, topic: &str, work: impl AsyncFnOnce(Kafka) -> Result<T, CliError>) -> Result<T, CliError> {
        self.run(work).map_err(|error| self.with_topic(error, topic))
    }

    fn with_topic(&self, mut error: CliError, topic: &str) -> CliError {
        if !self.http.json && error.error == ErrorCode::TopicAuthorizationFailed.to_string() {
            error.error = format!("{}: no right on the topic {topic}", error.error);
        }
        error
    }
}

/// Returns how these settings prove a user to a Kafka port, if they do.
fn kafka_proof(security: &ClientSecurity) -> Option<CallerProof> {
    if security.protocol.has_sasl() {
        return Some(CallerProof::Credentials);
    }
    (security.protocol.has_tls() && security.tls.keystore.is_some()).then_some(CallerProof::Certificate)
}

/// Returns the Kafka address that a node reports on its HTTP port.
fn reported_address(client: &Client) -> Result<String, CliError> {
    let status = client.status()?;
    // A node that is only a controller has no such address.
    let broker = status.brokers.into_iter().min_by_key(|broker| (broker.id != status.node_id, broker.fenced));
    let none = || CliError::new("this node knows no broker yet").next("name another node with --broker HOST:PORT");
    broker.map(|broker| broker.address).ok_or_else(none)
}

fn not_connected(error: ClientError) -> CliError {
    let next = "name the broker's Kafka port with --kafka HOST:PORT";
    let nobody = CliError::new(format!("no Kafka broker answers at {}", describe(&error))).of_class("unavailable");
    match error {
        ClientError::NoResponse { source: TransportError::Handshake(PeerError::Size { size: HTTP }), broker } => {
            CliError::new(format!("{broker} is an HTTP port, not a Kafka port")).next(next)
        }
        ClientError::NotAdmitted { .. } => error.into(),
        ClientError::NoResponse { source: TransportError::Handshake(PeerError::Io { .. }), .. } => {
            nobody.next(format!("{next}; if the listener expects TLS, set security.protocol in --command-config FILE"))
        }
        _ => nobody.next(format!("{next}; without it and bootstrap.servers, commands need only the HTTP port")),
    }
}
