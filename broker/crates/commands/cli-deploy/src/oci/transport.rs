//! HTTP to a registry, to its token service, and to the servers to which they redirect.
//!
//! Two rules protect credentials. They are sent only to the origin (scheme, host and port) for which they are meant.
//! And nothing is sent over plain HTTP, except from a registry on loopback to loopback.

use millrace_cli_base::dial;
use millrace_config::kafka_keys::TlsSettings;
use millrace_http_client::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, USER_AGENT};
use millrace_http_client::{BlockingClient, Error as HttpError, Request, StatusCode};
use serde_json::Value;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::time::Duration;
use url::{Host, Position, Url};

/// The largest response other than a blob. It is the size of a manifest that the specification asks clients to accept.
const MAX_DOCUMENT: usize = 4 << 20;
const MAX_REDIRECTS: usize = 5;
/// The time limit of a request without a blob.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit of a request that transfers a blob.
const BLOB_TIMEOUT: Duration = Duration::from_secs(600);

/// A request without its credentials.
pub(super) struct Call<'a> {
    pub method: &'static str,
    pub url: Url,
    pub accept: &'static str,
    /// The media type and the bytes of the body.
    pub body: Option<(&'static str, &'a [u8])>,
    /// The size of the blob that is sent or expected.
    pub blob_size: Option<usize>,
}

impl Call<'_> {
    pub fn new(method: &'static str, url: Url) -> Self {
        Self { method, url, accept: "*/*", body: None, blob_size: None }
    }
}

/// A response.
pub(super) struct Reply {
    /// The URL that has answered, after all redirects.
    pub url: Url,
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// Returns the URL in the header `Location`, which may be relative.
    pub(crate) fn location(&self) -> Result<Url, String> {
        let location = self.header("location").and_then(|location| self.url.join(location).ok());
        location.ok_or_else(|| format!("{} without a valid Location", self.describe()))
    }

    /// Says who has answered with which status, and quotes the first error of a registry.
    pub fn describe(&self) -> String {
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_default();
        let message = body.pointer("/errors/0/message").and_then(Value::as_str);
        let message = message.map(|text| format!(" ({text:.200})")).unwrap_or_default();
        format!("{} has answered {}{message}", origin(&self.url), self.status)
    }
}

/// The connections of one pull or push.
pub(super) struct Transport {
    /// True if the registry is on loopback.
    is_local: bool,
    /// The client of each origin.
    clients: BTreeMap<String, BlockingClient>,
}

impl Transport {
    pub fn new(registry: &Url) -> Self {
        Self { is_local: is_loopback(registry), clients: BTreeMap::new() }
    }

    /// Sends a request, and follows the redirects of one that only reads. The value of the header `Authorization` is
    /// sent only to the origin of the URL that comes with it.
    pub(crate) fn send(&mut self, call: &Call<'_>, authorization: Option<(&Url, &str)>) -> Result<Reply, String> {
        let mut url = call.url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let own = authorization.filter(|(meant, _)| meant.origin() == url.origin()).map(|(_, value)| value);
            let reply = self.exchange(call, url, own)?;
            if !matches!((call.method, reply.status.as_u16()), ("GET" | "HEAD", 301..=303 | 307 | 308)) {
                return Ok(reply);
            }
            url = reply.location()?;
        }
        Err(format!("{} has redirected the request more than {MAX_REDIRECTS} times", origin(&call.url)))
    }

    fn exchange(&mut self, call: &Call<'_>, url: Url, authorization: Option<&str>) -> Result<Reply, String> {
        check_scheme(&url, self.is_local)?;
        let mut request = Request::builder()
            .method(call.method)
            .uri(&url[Position::BeforePath..Position::AfterQuery])
            .header(HOST, &url[Position::BeforeHost..Position::AfterPort])
            .header(USER_AGENT, concat!("millrace/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, call.accept);
        if let Some(value) = authorization {
            request = request.header(AUTHORIZATION, value);
        }
        if let Some((media_type, _)) = call.body {
            request = request.header(CONTENT_TYPE, media_type);
        }
        let body = call.body.map(|(_, bytes)| bytes.to_vec()).unwrap_or_default();
        let request = request.body(body.into()).map_err(|error| format!("a request to {}: {error}", origin(&url)))?;
        // The response to a request for a small blob may be an error that is larger.
        let limit = call.blob_size.unwrap_or_default().max(MAX_DOCUMENT);
        let time = if call.blob_size.is_some() { BLOB_TIMEOUT } else { TIMEOUT };
        let response = self.client(&url)?.send(request, limit, time).map_err(|error| failure(&url, &error, limit))?;
        let (head, body) = response.into_parts();
        Ok(Reply { url, status: head.status, headers: head.headers, body: body.to_vec() })
    }

    fn client(&mut self, url: &Url) -> Result<&BlockingClient, String> {
        let client = match self.clients.entry(origin(url)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let host = url.host_str().unwrap_or_default();
                let port = url.port_or_known_default().unwrap_or(443);
                let tls = (url.scheme() == "https").then(system_tls).transpose()?;
                let client = dial::client(format!("{host}:{port}"), tls);
                new.insert(client.map_err(|error| format!("no threads can be started: {error}"))?)
            }
        };
        Ok(&*client)
    }
}

fn system_tls() -> Result<millrace_tls::Client, String> {
    let settings = TlsSettings::from_properties(&BTreeMap::new()).map_err(|error| error.to_string())?;
    millrace_tls::Client::with_names(&settings, "SSL_CERT_FILE", "a client certificate").map_err(|it| it.to_string())
}

fn failure(url: &Url, error: &HttpError, limit: usize) -> String {
    let origin = origin(url);
    match error {
        HttpError::Body(_) => format!("the response of {origin} is incomplete, or has more than {limit} bytes"),
        HttpError::Connect(cause) if cause.kind() == io::ErrorKind::InvalidData => format!(
            "TLS with {origin} has failed: {cause}; the server must have HTTPS, and SSL_CERT_FILE can name the \
             certificate of a private authority"
        ),
        _ => format!("{origin} cannot be reached: {error}"),
    }
}

/// Returns what errors show of a URL. Its query may contain a signature.
fn origin(url: &Url) -> String {
    format!("{:.300}", url.origin().ascii_serialization())
}

pub(super) fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

fn check_scheme(url: &Url, is_local: bool) -> Result<(), String> {
    match url.scheme() {
        "https" => Ok(()),
        "http" if is_local && is_loopback(url) => Ok(()),
        scheme => Err(format!(
            "the registry refers to {scheme:.20}://{:.253}, which is not HTTPS; correct its configuration",
            url.host_str().unwrap_or_default()
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_only_for_loopback_and_only_if_the_registry_is_there() {
        let allowed =
            |url: &str| [true, false].map(|is_local| check_scheme(&Url::parse(url).unwrap(), is_local).is_ok());
        assert_eq!(allowed("https://registry.example/v2/"), [true, true]);
        for url in ["http://localhost:5000", "http://127.0.0.2", "http://[::1]:5000"] {
            assert_eq!(allowed(url), [true, false], "{url}");
        }
        for url in ["http://registry.example", "http://localhost.example", "http://localhost@a.example", "file:///a"] {
            assert_eq!(allowed(url), [false, false], "{url}");
        }
    }
}
