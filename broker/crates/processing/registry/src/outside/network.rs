//! The transport to a registry on the network.

use super::rest::{Reply, Transport};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use itertools::Itertools as _;
use millrace_config::client::{Account, HttpUrl};
use millrace_config::registries::{RegistryLogin, RegistrySettings};
use millrace_http_client::{Connection, Request, full, read_body};
use millrace_model::{Offload, lock};
use millrace_peer::Dial;
use millrace_schema::{CatalogError, Fetch};
use millrace_secrets::without;
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The time for one request to one address.
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// The largest response in bytes. It has room for the largest schema with an escape for each byte.
const LARGEST: usize = 8 << 20;
/// The most connections that are kept for further requests, and for how long.
const KEPT: (usize, Duration) = (8, Duration::from_secs(10));

type Failure = Box<dyn Error + Send + Sync>;

/// Sends requests to the addresses of a registry, first to the one that has answered last. Cheap to clone.
#[derive(Clone, derive_more::Debug, derive_more::Display)]
#[debug("Network({})", self)]
#[display("{}", self.0.settings.urls.iter().join(","))]
pub struct Network(Arc<Shared>);

struct Shared {
    settings: RegistrySettings,
    dial: Arc<dyn Dial>,
    offload: Option<Arc<dyn Offload>>,
    preferred: AtomicUsize,
    /// Open connections, each with the number of its address and the end of its last request.
    idle: Mutex<Vec<(usize, Instant, Connection)>>,
}

impl Network {
    /// Creates the transport. `dial` decides which addresses it can reach. `offload` reads the stores of TLS for each new connection, so they can
    /// be replaced; without it, the caller's thread does.
    pub fn new(settings: RegistrySettings, dial: Arc<dyn Dial>, offload: Option<Arc<dyn Offload>>) -> Self {
        Self(Arc::new(Shared { settings, dial, offload, preferred: AtomicUsize::new(0), idle: Mutex::default() }))
    }
}

impl Shared {
    async fn send(&self, method: &str, path: &str, body: Bytes) -> Result<Reply, CatalogError> {
        let (urls, mut outcome) = (&self.settings.urls, Err("there is no address of the registry".to_owned()));
        for (at, url) in urls.iter().enumerate().cycle().skip(self.preferred.load(Ordering::Relaxed)).take(urls.len()) {
            outcome = match timeout(TIME_LIMIT, self.exchange((at, url), method, path, &body)).await {
                Ok(Ok(reply)) if reply.status < 500 => return Ok(reply),
                Ok(Ok(reply)) => Ok(reply),
                Ok(Err(error)) => Err(format!("the request to the registry at {url} has failed: {error}")),
                Err(_) => Err(format!("the registry at {url} has not answered within {TIME_LIMIT:?}")),
            };
            self.preferred.store((at + 1) % urls.len(), Ordering::Relaxed);
        }
        outcome.map_err(CatalogError::Unavailable)
    }

    /// All requests can be repeated, so one is sent again if its connection was closed while it was idle.
    async fn exchange(
        &self,
        (at, url): (usize, &HttpUrl),
        method: &str,
        path: &str,
        body: &Bytes,
    ) -> Result<Reply, Failure> {
        let request = || {
            let request = Request::builder().method(method).uri(format!("{}{path}", url.path.trim_end_matches('/')));
            let request = request.header("host", &url.authority).header("user-agent", "millrace");
            let request = request.header("accept", "application/vnd.schemaregistry.v1+json, application/json");
            let kind =
                (!body.is_empty()).then(|| ("content-type", "application/vnd.schemaregistry.v1+json".to_owned()));
            let login = self.authorization().map(|(scheme, secret)| ("authorization", format!("{scheme} {secret}")));
            let headers = kind.into_iter().chain(login);
            headers.fold(request, |request, (name, value)| request.header(name, value)).body(full(body.clone()))
        };
        let mut reused = None;
        if let Some(mut connection) = self.take_idle(at)
            && connection.is_usable().await
        {
            let sent = connection.send(request()?);
            reused = sent.await.ok().map(|response| (connection, response));
        }
        let (connection, response) = match reused {
            Some(both) => both,
            None => {
                let mut connection = self.connect(url).await?;
                let sent = connection.send(request()?);
                (connection, sent.await.map_err(|failure| failure.error)?)
            }
        };
        let status = response.status().as_u16();
        let response = read_body(response, LARGEST).await;
        let response = response
            .map_err(|error| format!("its response is incomplete, or has more than {LARGEST} bytes: {error}"))?;
        let mut idle = lock(&self.idle);
        if idle.len() < KEPT.0 {
            idle.push((at, Instant::now(), connection));
        }
        let body = response.into_body();
        Ok(Reply { status, body: if status < 300 { body.into() } else { self.without_secrets(&body) } })
    }

    fn take_idle(&self, at: usize) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        idle.retain(|(address, since, _)| *address == at && since.elapsed() < KEPT.1);
        idle.pop().map(|(.., connection)| connection)
    }

    async fn connect(&self, url: &HttpUrl) -> Result<Connection, Failure> {
        let mut stream = self.dial.dial(&url.address.to_string()).await?;
        if url.has_tls {
            let tls = self.settings.tls.clone();
            let read = move || millrace_tls::Client::new(&tls);
            let client = match &self.offload {
                Some(offload) => offload.call(read).await.ok_or("the node stops")??,
                None => read()?,
            };
            stream = Box::new(client.connect(&url.address.host, stream).await?);
        }
        Ok(Connection::open(stream).await?)
    }

    fn authorization(&self) -> Option<(&'static str, String)> {
        Some(match self.settings.login.as_ref()? {
            RegistryLogin::Basic(it) => {
                ("Basic", BASE64_STANDARD.encode([it.name.as_bytes(), b":", &it.password.0].concat()))
            }
            RegistryLogin::Bearer(token) => ("Bearer", String::from_utf8_lossy(&token.0).into_owned()),
        })
    }

    /// An error may quote the request, and is shown to others.
    fn without_secrets(&self, body: &[u8]) -> Vec<u8> {
        let mut secrets = Vec::from_iter(self.authorization().map(|(_, secret)| secret));
        if let Some(RegistryLogin::Basic(Account { password, .. })) = &self.settings.login {
            secrets.push(String::from_utf8_lossy(&password.0).into_owned());
        }
        without(&secrets, &String::from_utf8_lossy(body)).into()
    }
}

impl Transport for Network {
    fn send(&self, method: &'static str, path: String, body: Vec<u8>) -> Fetch<Reply> {
        let shared = Arc::clone(&self.0);
        Box::pin(async move { shared.send(method, &path, body.into()).await })
    }
}
