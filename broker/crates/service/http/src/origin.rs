//! Tells the requests of the console from those that a page of another origin makes a browser send.
//!
//! A page cannot choose `Origin`, `Sec-Fetch-Site` or `Host`. Browsers send `Origin` with every request that can change something or
//! whose response another origin could read, and `Sec-Fetch-Site` with every request to HTTPS or to a loopback address.

use crate::error::ApiError;
use crate::guard::Admission;
use crate::peer::Peer;
use axum::http::{HeaderMap, header};
use millrace_api::ErrorKind;
use millrace_config::HostPort;

/// The header of the console's requests. A page of another origin cannot add it, because this port permits no such request (CORS).
const CONSOLE: &str = "x-millrace-console";
const SITE: &str = "sec-fetch-site";

pub(crate) fn is_of_console(headers: &HeaderMap) -> bool {
    headers.contains_key(CONSOLE)
}

/// Returns true if [`Admission::check_origin`] can tell where a request is from. Without these headers, it can be an image in a page on
/// another port of this host, for which a browser also sends the cookie.
pub(crate) fn is_known(headers: &HeaderMap) -> bool {
    is_of_console(headers) || headers.contains_key(SITE)
}

fn host(headers: &HeaderMap) -> Option<&str> {
    headers.get(header::HOST)?.to_str().ok()
}

impl Admission {
    /// Fails if a page of another origin has sent the request. The site `none` means that a person has entered the address.
    pub(crate) fn check_origin(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let is_own_site = headers.get(SITE).is_none_or(|site| site == "same-origin" || site == "none");
        let origin = headers.get(header::ORIGIN).map(|origin| origin.to_str().unwrap_or_default());
        if is_own_site && origin.is_none_or(|origin| self.is_own(origin, headers)) {
            return Ok(());
        }
        let error = "a web page of another origin can use this port only with a bearer token; if this is the console \
                     behind a proxy, add its address to origins in the table [console] of the node file";
        Err(ApiError::new(ErrorKind::Forbidden, error))
    }

    /// A proxy that passes `Host` on can add TLS, but must not remove it.
    fn is_own(&self, origin: &str, headers: &HeaderMap) -> bool {
        let authority = origin.strip_prefix("https://").or(origin.strip_prefix("http://").filter(|_| !self.has_tls));
        authority.zip(host(headers)).is_some_and(|(authority, host)| authority.eq_ignore_ascii_case(host))
            || self.origins.iter().any(|listed| listed == origin)
    }

    /// Returns the origin in the node file that has this host.
    fn listed(&self, host: &str) -> Option<&String> {
        self.origins.iter().find(|origin| origin.split_once("://").is_some_and(|it| it.1.eq_ignore_ascii_case(host)))
    }

    /// Admits a request to a port without authentication. A page can have a name of its own that resolves to 127.0.0.1, and is then of
    /// the same origin as the port, so `Host` must be a name that no stranger controls.
    pub(crate) fn check_local(&self, peer: &Peer, headers: &HeaderMap) -> Result<(), ApiError> {
        let host = host(headers).unwrap_or("localhost");
        let address = if host.contains(':') && !host.ends_with(']') { host.to_owned() } else { format!("{host}:80") };
        let is_own_name = address.parse::<HostPort>().is_ok_and(|it| it.is_loopback()) || self.listed(host).is_some();
        if !peer.host.is_loopback() || !is_own_name {
            let error = "without a token, only this machine can connect, to its loopback address";
            return Err(ApiError::new(ErrorKind::Forbidden, error));
        }
        // A person may follow a link, for example to the metrics. A form that is posted has an origin.
        let is_page = headers.get("sec-fetch-dest").is_some_and(|destination| destination == "document");
        if is_page && !headers.contains_key(header::ORIGIN) { Ok(()) } else { self.check_origin(headers) }
    }

    /// Returns the origin by which a browser reaches this port. A proxy may have replaced `Host`.
    pub fn own_origin(&self, headers: &HeaderMap) -> Option<String> {
        let host = host(headers).filter(|host| host.len() <= 300 && host.bytes().all(|it| it.is_ascii_graphic()));
        let listed = host.and_then(|host| self.listed(host)).or(self.origins.first()).cloned();
        listed.or_else(|| Some(format!("{}://{}", if self.has_tls { "https" } else { "http" }, host?)))
    }
}
