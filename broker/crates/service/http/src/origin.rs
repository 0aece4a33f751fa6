//! Tells the requests of the console from those that a page of another origin makes a browser send, and finds the
//! address that a browser uses behind a proxy.
//!
//! A page cannot choose `Origin`, `Sec-Fetch-Site` or `Host`. Browsers send `Origin` with every request that can change something or
//! whose response another origin could read, and `Sec-Fetch-Site` with every request to HTTPS or to a loopback address.

use crate::error::ApiError;
use crate::guard::Admission;
use crate::peer::Peer;
use axum::http::{HeaderMap, header};
use millrace_access::Caller;
use millrace_api::ErrorKind;
use millrace_config::HostPort;
use millrace_files::is_path_prefix;
use millrace_login::LocalUser;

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

/// A page of another origin cannot add this header either, so a wrong one misleads only its sender.
fn forwarded_prefix(headers: &HeaderMap) -> Option<&str> {
    let path = headers.get("x-forwarded-prefix")?.to_str().ok()?.trim_end_matches('/');
    is_path_prefix(path).then_some(path)
}

/// Returns true if the request has a header that proxies add.
fn is_forwarded(headers: &HeaderMap) -> bool {
    let mut names = headers.keys().map(header::HeaderName::as_str);
    names.any(|name| name.starts_with("x-forwarded-") || ["forwarded", "via", "x-real-ip"].contains(&name))
}

/// Splits an address into its origin and its path, which can be empty.
pub(crate) fn split(address: &str) -> (&str, &str) {
    address.split_at(address.match_indices('/').nth(2).map_or(address.len(), |(at, _)| at))
}

/// Fails if a proxy has decoded a slash within a name, because the path may then be that of another resource. The
/// console has `%2F` in its header if its path has that.
pub(crate) fn check_escapes(path: &str, headers: &HeaderMap) -> Result<(), ApiError> {
    if headers.get(CONSOLE).is_none_or(|value| value != "%2F") || path.to_ascii_uppercase().contains("%2F") {
        return Ok(());
    }
    let error = "a proxy has decoded the slash in this name; let it pass the path on as it is, as the manual shows \
                 in operating/console.md";
    Err(ApiError::new(ErrorKind::InvalidRequest, error))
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
            || self.origins.iter().any(|listed| split(listed).0 == origin)
    }

    /// Returns the address in the node file that has this host.
    fn listed(&self, host: &str) -> Option<&String> {
        let has_host = |origin: &str| origin.split_once("://").is_some_and(|it| it.1.eq_ignore_ascii_case(host));
        self.origins.iter().find(|address| has_host(split(address).0))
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

    /// Returns the caller of a request that [`Self::check_local`] has admitted. The user of a proxy is not that of its
    /// clients, and a proxy that the node file names need not show in a request.
    pub(crate) fn local_caller(&self, peer: &Peer, headers: &HeaderMap) -> Caller {
        let may_be_proxy = !self.origins.is_empty() || is_forwarded(headers);
        if peer.user == LocalUser::Privileged && !may_be_proxy {
            Caller::node_user(peer.host)
        } else {
            Caller::anonymous(peer.host)
        }
    }

    /// Returns the path that a proxy has removed from this request, as far as its headers tell. Without one, it is empty.
    pub fn prefix<'a>(&'a self, headers: &'a HeaderMap) -> &'a str {
        let listed = host(headers).and_then(|host| self.listed(host)).map(|address| split(address).1);
        forwarded_prefix(headers).or(listed).unwrap_or_default()
    }

    /// Returns the origin and the path by which a browser reaches this port. A proxy may have replaced `Host`.
    pub fn own_address(&self, headers: &HeaderMap) -> Option<String> {
        let host = host(headers).filter(|host| host.len() <= 300 && host.bytes().all(|it| it.is_ascii_graphic()));
        let forwarded = forwarded_prefix(headers);
        if let Some(listed) = host.and_then(|host| self.listed(host)).or(self.origins.first()) {
            let (origin, path) = split(listed);
            return Some(format!("{origin}{}", forwarded.unwrap_or(path)));
        }
        Some(format!("{}://{}{}", if self.has_tls { "https" } else { "http" }, host?, forwarded.unwrap_or_default()))
    }
}
