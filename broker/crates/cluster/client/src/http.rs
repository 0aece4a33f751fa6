//! Sends the requests of a bootstrapped client through the HTTP port of one node (`POST /v1/kafka`).
//!
//! If that node cannot take a request, the client tries the addresses that the brokers advertise. It sends nothing but a
//! request for metadata there until it has seen the id of the same cluster: behind a tunnel, they may belong to another.

use crate::bootstrap::{BootstrapTransport, KEPT};
use crate::relay::LIMIT;
use crate::{ClientError, Credentials, Destination, TransportError};
use bytes::Bytes;
use millrace_config::client::HttpUrl;
use millrace_http_client::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use millrace_http_client::{Body, Connection, Request, SendError, StatusCode, full, read_body};
use millrace_metadata::security::Hidden;
use millrace_model::{IntoOrdered as _, NodeId, lock};
use millrace_peer::{AnyRequest, Dial, PeerError, RawResponse};
use millrace_protocol::header::SIZE_LEN;
use millrace_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use millrace_protocol::{StrBytes, Versions};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::ErrorKind::TimedOut;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time limit for opening a connection to the HTTP port.
const CONNECT: Duration = Duration::from_secs(15);
/// The time limit for finding out whether a broker can be reached directly. Behind NAT, there may be no answer at all.
/// TCP, TLS and a login take up to seven round trips.
const PROBE: Duration = Duration::from_secs(8);
/// The time after which the HTTP port is tried again, while the brokers answer directly.
const BYPASS: Duration = Duration::from_secs(60);
/// The time limit for sending a request and reading its response, beside the time that the node waits for the broker.
const TRANSFER: Duration = Duration::from_secs(540);

/// The HTTP port of a node, and the credentials for it.
#[derive(Debug)]
pub struct HttpPort {
    /// Its address.
    pub url: HttpUrl,
    /// Opens the connections, with TLS if the URL has it.
    pub dial: Arc<dyn Dial>,
    /// The content of the node's token file.
    pub token: Option<Hidden>,
    /// The password or the source of tokens, which is used if there is no token.
    pub credentials: Option<Credentials>,
}

#[derive(Debug)]
pub(crate) struct HttpTransport {
    port: HttpPort,
    /// The connections without a request, each with the end of its last one.
    idle: Mutex<Vec<(Connection, Instant)>>,
    /// The versions that each broker serves, by API key. `None` stands for any broker.
    served: Mutex<BTreeMap<Option<NodeId>, BTreeMap<i16, Versions>>>,
    /// Until when requests go to the brokers directly.
    bypassed: Mutex<Option<Instant>>,
}

impl HttpTransport {
    pub fn new(port: HttpPort) -> Self {
        Self { port, idle: Mutex::default(), served: Mutex::default(), bypassed: Mutex::default() }
    }

    pub fn disconnect(&self) {
        lock(&self.idle).clear();
        lock(&self.served).clear();
    }

    fn no_response(&self, source: impl Into<TransportError>) -> ClientError {
        ClientError::NoResponse { broker: self.port.url.address.to_string(), source: source.into() }
    }

    /// Returns the newest version of a request that the broker serves and the client sends.
    async fn version(&self, to: Option<NodeId>, request: &dyn AnyRequest, newest: i16) -> Result<i16, ClientError> {
        if !lock(&self.served).contains_key(&to) {
            let ask = ApiVersionsRequest::default()
                .with_client_software_name(StrBytes::from_static_str("millrace"))
                .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
            let answer = self.send(to, &ask, 3, "millrace").await?.decode::<ApiVersionsRequest>();
            let keys = answer.map_err(|error| self.no_response(error))?.api_keys.into_iter();
            let keys = keys.map(|it| (it.api_key, Versions { min: it.min_version, max: it.max_version }));
            lock(&self.served).insert(to, keys.into_map());
        }
        let key = request.key();
        let theirs = lock(&self.served).get(&to).and_then(|served| served.get(&key).copied());
        let common = request.versions().zip(theirs).and_then(|(ours, theirs)| {
            Some(ours.max.min(theirs.max).min(newest)).filter(|version| *version >= ours.min.max(theirs.min))
        });
        common.ok_or_else(|| self.no_response(PeerError::Version { key }))
    }

    async fn send(
        &self,
        to: Option<NodeId>,
        request: &dyn AnyRequest,
        version: i16,
        client_id: &str,
    ) -> Result<RawResponse, ClientError> {
        let frame = request.frame(version, 0, client_id).map_err(|error| self.no_response(PeerError::from(error)))?;
        let request = self.request(to, frame.freeze().slice(SIZE_LEN..)).await?;
        let answer = timeout(LIMIT + TRANSFER, self.post(request)).await.unwrap_or(Err(TransportError::Timeout));
        let (status, body) = answer.map_err(|error| self.no_response(error))?;
        if status.is_success() {
            return Ok(RawResponse { frame: body, version, correlation: 0 });
        }
        let error: Value = serde_json::from_slice(&body).unwrap_or_default();
        let reason = error.get("error").and_then(Value::as_str).map_or_else(|| status.to_string(), str::to_owned);
        Err(match status {
            StatusCode::SERVICE_UNAVAILABLE => self.no_response(TransportError::NotRelayed(reason)),
            status if status.is_server_error() => self.no_response(TransportError::Http(reason)),
            status => ClientError::Http { status: status.as_u16(), reason },
        })
    }

    async fn request(&self, to: Option<NodeId>, frame: Bytes) -> Result<Request<Body>, ClientError> {
        let HttpPort { url, token, credentials, .. } = &self.port;
        let query = to.map(|broker| format!("?broker={broker}")).unwrap_or_default();
        let mut request = Request::post(format!("/v1/kafka{query}"))
            .header(HOST, &url.authority)
            .header(CONTENT_TYPE, "application/octet-stream");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, [b"Bearer ", &token.0[..]].concat());
        } else if let Some(credentials) = credentials {
            let not_admitted = |source| ClientError::NotAdmitted { broker: url.address.to_string(), source };
            request = request.header(AUTHORIZATION, credentials.authorization().await.map_err(not_admitted)?);
        }
        request.body(full(frame)).map_err(|error| self.no_response(TransportError::Local(error.into())))
    }

    async fn post(&self, mut request: Request<Body>) -> Result<(StatusCode, Bytes), TransportError> {
        let failed = |error: &dyn std::fmt::Display| TransportError::Http(error.to_string());
        loop {
            let kept = lock(&self.idle).pop().filter(|(_, used)| used.elapsed() < KEPT);
            let is_new = kept.is_none();
            let mut connection = match kept {
                Some((connection, _)) => connection,
                None => {
                    timeout(CONNECT, self.connect()).await.map_err(|_| TransportError::Connect(TimedOut.into()))??
                }
            };
            // If the node has closed the connection, the request comes back below.
            connection.is_usable().await;
            match connection.send(request).await {
                Ok(response) => {
                    let response = read_body(response, millrace_peer::LARGEST_RESPONSE).await;
                    let response = response.map_err(|error| failed(&error))?;
                    lock(&self.idle).push((connection, Instant::now()));
                    return Ok((response.status(), response.into_body()));
                }
                Err(SendError { unsent: Some(unsent), .. }) if !is_new => request = *unsent,
                Err(SendError { error, .. }) => return Err(failed(&error)),
            }
        }
    }

    async fn connect(&self) -> Result<Connection, TransportError> {
        let stream = self.port.dial.dial(&self.port.url.address.to_string()).await.map_err(TransportError::Connect)?;
        Connection::open(stream).await.map_err(|error| TransportError::NotRelayed(error.to_string()))
    }
}

impl BootstrapTransport {
    /// Sends a request through the HTTP port, or directly if no broker has got it that way.
    pub async fn exchange_over(
        &self,
        http: &HttpTransport,
        to: Destination,
        request: &dyn AnyRequest,
    ) -> Result<(String, RawResponse), ClientError> {
        use TransportError::{Connect, NotRelayed};
        if lock(&http.bypassed).is_none_or(|until| until <= Instant::now()) {
            match self.through(http, to, request).await {
                Err(error @ ClientError::NoResponse { source: Connect(_) | NotRelayed(_), .. }) => {
                    if !timeout(PROBE, self.is_reachable(to)).await.unwrap_or(false) {
                        return Err(error);
                    }
                    *lock(&http.bypassed) = Some(Instant::now() + BYPASS);
                }
                outcome => return outcome,
            }
        }
        let to = if to == Destination::Bootstrap && self.known().has_no_server() { Destination::Any } else { to };
        self.exchange_directly(to, request).await.inspect_err(|_| *lock(&http.bypassed) = None)
    }

    async fn through(
        &self,
        http: &HttpTransport,
        to: Destination,
        request: &dyn AnyRequest,
    ) -> Result<(String, RawResponse), ClientError> {
        let (broker, name) = match to {
            Destination::Broker(id) => (Some(id), format!("broker {id}")),
            _ => (None, http.port.url.address.to_string()),
        };
        let (options, key) = (&self.options, request.key());
        self.throttles.wait(&name, key).await;
        let newest = options.newest_versions.iter().find(|(it, _)| it.code() == key).map_or(i16::MAX, |it| it.1);
        let version = http.version(broker, request, newest).await?;
        // A broker that has failed may come back in another version.
        let response =
            http.send(broker, request, version, options.client_id).await.inspect_err(|_| http.disconnect())?;
        self.throttles.note(&name, key, &response);
        Ok((name, response))
    }

    /// Returns true if the advertised address of a broker admits this client, and belongs to the same cluster.
    async fn is_reachable(&self, to: Destination) -> bool {
        let to = if to == Destination::Bootstrap { Destination::Any } else { to };
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        let answer = self.exchange_directly(to, &request).await.ok();
        let id = answer.and_then(|(_, response)| response.decode::<MetadataRequest>().ok()?.cluster_id);
        id.is_some() && id == self.known().cluster_id
    }
}
