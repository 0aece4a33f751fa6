//! Sends the requests of one attachment: limits them, repeats them, and keeps their connections.

use super::options::Options;
use super::request::{Prepared, Response};
use crate::connector::http::{BUSY, Client, KEPT, Origin};
use http_body_util::LengthLimitError;
use hyper::header::RETRY_AFTER;
use millrace_http_client::{Connection, Error as ExchangeError, read_body};
use millrace_model::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use wasmtime_wasi_http::Error as ConnectError;

/// The pause before the second attempt. It doubles up to the second value, which is also the longest `Retry-After` that a call waits for.
const PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// A longer `Retry-After` counts as this, so that one wrong response cannot stop a plugin for days.
const LONGEST_RETRY_AFTER: Duration = Duration::from_secs(600);

/// The end of a request, or of one attempt.
pub(super) enum Outcome {
    Answered(Response),
    /// Repeating the request cannot help. The guest gets the reason.
    Refused(String),
    /// The service is down or overloaded.
    Outage(String),
}

/// What the instances of an attachment share. It outlasts them, so a failed call loses neither the connections nor a `Retry-After`.
pub(crate) struct Services {
    options: Options,
    permits: Arc<Semaphore>,
    /// The connections without a request, with the times of their last responses.
    idle: Mutex<Vec<(Origin, Connection, Instant)>>,
    /// The times before which services want no requests.
    not_before: Mutex<BTreeMap<Origin, Instant>>,
}

impl Services {
    /// Takes its options out of the config of a plugin. The error names the key that is wrong.
    pub(crate) fn new(config: &mut String) -> Result<Arc<Self>, String> {
        let options = Options::take_from(config)?;
        let permits = Arc::new(Semaphore::new(options.concurrency));
        Ok(Arc::new(Self { options, permits, idle: Mutex::default(), not_before: Mutex::default() }))
    }

    pub(crate) const fn concurrency(&self) -> usize {
        self.options.concurrency
    }

    pub(super) const fn most_bytes(&self) -> usize {
        self.options.most_bytes
    }

    /// Waits until another request may be sent. The semaphore is never closed, so there always is a permit.
    pub(super) async fn permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.permits).acquire_owned().await.ok()
    }

    /// Sends a request until it is answered or has no attempt left. `seed` is a random number.
    pub(super) async fn send(&self, client: &Client, request: &Prepared, seed: u64) -> Outcome {
        let address = &request.origin.0;
        let limit = self.options.timeout;
        if !client.gate.may_request(address) {
            return Outcome::Refused(format!("the grant `network` does not have {:.300}", address.to_string()));
        }
        // Requests that have failed together should not come back together.
        let mut pause = PAUSE.0 + Duration::from_millis(seed % 50);
        let mut attempts = 0;
        loop {
            if let Err(left) = self.await_retry_after(&request.origin).await {
                let seconds = left.as_secs();
                return Outcome::Outage(format!("{address} wants no requests for another {seconds} s (Retry-After)"));
            }
            let cause = match timeout(limit, self.attempt(client, request)).await {
                Ok(Outcome::Outage(cause)) => cause,
                Ok(outcome) => return outcome,
                Err(_) => format!("has not answered within {limit:?} (`http.timeout` of the config)"),
            };
            attempts += 1;
            if attempts >= self.options.attempts {
                return Outcome::Outage(format!("{address} {cause}, in attempt {attempts} of {attempts}"));
            }
            sleep(pause).await;
            pause = (2 * pause).min(PAUSE.1);
        }
    }

    /// Waits until a service wants requests again. Fails with the remaining time if that is long, so that the operator learns the reason.
    async fn await_retry_after(&self, origin: &Origin) -> Result<(), Duration> {
        loop {
            let until = lock(&self.not_before).get(origin).copied();
            let left = until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()));
            if left.is_zero() {
                return Ok(());
            }
            if left > PAUSE.1 {
                return Err(left);
            }
            sleep(left).await;
        }
    }

    /// Sends a request once. The text of an outage continues a sentence that begins with the address.
    async fn attempt(&self, client: &Client, request: &Prepared) -> Outcome {
        let origin = &request.origin;
        let most = self.options.most_bytes;
        let mut connection = match self.connection(client, origin).await {
            Ok(connection) => connection,
            Err(cause) => return Outcome::Outage(cause.to_owned()),
        };
        let Ok(response) = connection.send(request.to_request()).await else {
            return Outcome::Outage("has ended the connection without a valid response".to_owned());
        };
        let status = response.status().as_u16();
        if self.options.retries(status) {
            let seconds = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
            if let Some(seconds) = seconds {
                let until = Instant::now() + Duration::from_secs(seconds).min(LONGEST_RETRY_AFTER);
                lock(&self.not_before).entry(origin.clone()).and_modify(|it| *it = until.max(*it)).or_insert(until);
            }
            return Outcome::Outage(format!("has answered with the status {status}"));
        }
        match read_body(response, most).await {
            Ok(response) => {
                lock(&self.idle).push((origin.clone(), connection, Instant::now()));
                Outcome::Answered(response.into())
            }
            Err(ExchangeError::Body(error)) if error.is::<LengthLimitError>() => Outcome::Refused(format!(
                "the response of {} has more than the {most} bytes that `http.max-size` of the config allows",
                origin.0
            )),
            Err(_) => Outcome::Outage("has ended the connection within its response".to_owned()),
        }
    }

    async fn connection(&self, client: &Client, origin: &Origin) -> Result<Connection, &'static str> {
        while let Some(mut connection) = self.take_idle(origin) {
            if timeout(BUSY, connection.is_usable()).await.unwrap_or(false) {
                return Ok(connection);
            }
        }
        client.connect(origin).await.map_err(|error| match error {
            ConnectError::DestinationNotFound => "has a name that cannot be resolved",
            ConnectError::DestinationIpProhibited => "resolves to an address that needs a grant of its own",
            ConnectError::TlsCertificateError => {
                "has a certificate that is not valid, or not trusted (SSL_CERT_FILE of the node can name a private authority)"
            }
            ConnectError::TlsProtocolError | ConnectError::TlsAlertReceived { .. } => "has failed the TLS handshake",
            _ => "accepts no connection",
        })
    }

    /// Returns the connection to an origin that was used last, and closes those that have been idle for too long.
    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = lock(&self.idle);
        let now = Instant::now();
        idle.retain(|(.., used)| now.saturating_duration_since(*used) < KEPT);
        let position = idle.iter().rposition(|(to, ..)| to == origin)?;
        Some(idle.remove(position).1)
    }
}
