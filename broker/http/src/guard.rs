//! Finds out who sends a request: by its `Authorization`, or else by its certificate. A port without authentication serves only this machine.

use super::HttpContext;
use super::error::ApiError;
use crate::credentials::Credentials;
use crate::peer::Peer;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use millrace_access::{Caller, Event, Identity, Proof};
use millrace_api::ErrorKind;
use millrace_config::HostPort;
use millrace_config::http_port::HttpLogin;
use millrace_config::listeners::HTTP;
use millrace_login::Refused;
use millrace_model::lock;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Probes, which orchestrators send without credentials. Their responses reveal nothing but the state of the node.
const OPEN: [&str; 5] = ["/health", "/healthz", "/ready", "/readyz", "/in-sync"];
/// What a node that is cut off serves by its last ACLs, because it shows what is wrong and has no records.
const DIAGNOSIS: [&str; 3] = ["/metrics", "/v1/status", "/v1/problems"];
/// The principal of the token file in the audit log. No user has its type.
const TOKEN_FILE: &str = "Token:http-token-file";
const NODES_TOKEN: &str = "the node's token: Authorization: Bearer TOKEN";
/// Why a port with [`HttpLogin::Missing`] and without a token file serves nobody, and what to do about it.
pub const CLOSED: &str = "the HTTP port serves only probes, because the node's other clients must authenticate and it has no \
                          authentication; add HTTP:SASL_SSL to listener.security.protocol.map, or set http-token-file; \
                          HTTP:PLAINTEXT opens it to all users of this machine";
/// The delay of the response to credentials that no mechanism of the port has checked.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
/// The most requests of one address that wait for the check of their credentials. So one that guesses cannot hold all connections.
const MOST_WAITING: usize = 64;

/// Returns true if clients without credentials get an answer under this path.
pub(super) fn is_probe(path: &str) -> bool {
    OPEN.contains(&path)
}

/// What the port requires of its clients. The default is nothing, so that it serves only this machine.
#[derive(Clone, Default)]
pub struct Admission {
    /// The content of `http-token-file`.
    pub token: Option<Arc<str>>,
    /// What it requires apart from that.
    pub login: HttpLogin,
}

impl Admission {
    /// Decides about a request while the node starts, when no password can be checked. Returns true if the client may know what the node
    /// waits for.
    pub(super) fn while_starting(&self, request: &Request) -> Result<bool, ApiError> {
        let headers = request.headers();
        match (request.extensions().get::<Peer>(), self.login, &self.token) {
            _ if credentials(headers).is_some_and(|it| it.is_token(self.token.as_deref())) => Ok(true),
            (None, ..) | (_, HttpLogin::Own, _) => Ok(false),
            (_, _, Some(_)) => Err(unauthorized(format!("the request needs {NODES_TOKEN}"))),
            (_, HttpLogin::Missing, None) => Err(closed()),
            (Some(peer), HttpLogin::None, None) => check_local(peer, headers).map(|()| true),
        }
    }
}

fn credentials(headers: &HeaderMap) -> Option<Credentials<'_>> {
    headers.get(header::AUTHORIZATION).map(|value| Credentials::parse(value.as_bytes()))
}

/// The state of [`check`].
pub(super) struct Guard {
    context: Arc<HttpContext>,
    /// The numbers of the requests whose credentials are being checked, by address.
    waiting: Mutex<BTreeMap<IpAddr, usize>>,
}

/// Counts a request in [`Guard::waiting`] until it is dropped.
struct Waiting<'a>(&'a Guard, IpAddr);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        let mut all = lock(&self.0.waiting);
        let others = all.remove(&self.1).filter(|count| *count > 1);
        all.extend(others.map(|count| (self.1, count - 1)));
    }
}

/// Gives a request its [`Caller`], or refuses it.
pub(super) async fn check(State(guard): State<Arc<Guard>>, mut request: Request, next: Next) -> Response {
    let Some(peer) = request.extensions().get::<Peer>().cloned() else {
        return ApiError::new(ErrorKind::Internal, "the request has no connection").into_response();
    };
    let caller = match is_probe(request.uri().path()) {
        true => Ok(Caller::anonymous(peer.host)),
        false => guard.identify(&peer, request.headers()).await,
    };
    let needs_current_acls = !is_probe(request.uri().path()) && !DIAGNOSIS.contains(&request.uri().path());
    match caller {
        Ok(caller) if needs_current_acls && !guard.context.control.has_current_acls(&caller).await => {
            let reason = "this node hears from no controller, so its ACLs may be outdated; ask another node";
            guard.refusal(ApiError::new(ErrorKind::Unavailable, reason), request.uri().path())
        }
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(error) => guard.refusal(error, request.uri().path()),
    }
}

impl Guard {
    pub(super) fn new(context: Arc<HttpContext>) -> Arc<Self> {
        Arc::new(Self { context, waiting: Mutex::default() })
    }

    async fn identify(&self, peer: &Peer, headers: &HeaderMap) -> Result<Caller, ApiError> {
        let Admission { token, login } = &self.context.admission;
        let reads_header = token.is_some() || self.context.login.is_some();
        let credentials = credentials(headers).filter(|_| reads_header);
        // A browser adds a password or a certificate by itself, but no token.
        if matches!((&credentials, &peer.certified), (Some(Credentials::Basic { .. }), _) | (None, Some(_))) {
            check_origin(headers)?;
        }
        match (credentials, &peer.certified) {
            (Some(credentials), _) => self.verify(&credentials, peer.host).await.map(Caller::from),
            (None, Some(caller)) => {
                let audit = self.context.control.authorizer().audit();
                let event = caller.client().map(|identity| Event::Login { identity, listener: HTTP, mechanism: "SSL" });
                peer.login.call_once(|| event.into_iter().for_each(|event| audit.record(event)));
                Ok(caller.clone())
            }
            (None, None) if reads_header || *login == HttpLogin::Own => {
                Err(unauthorized(format!("the request needs {}", self.wanted())))
            }
            (None, None) if *login == HttpLogin::Missing => Err(closed()),
            (None, None) => check_local(peer, headers).map(|()| Caller::anonymous(peer.host)),
        }
    }

    async fn verify(&self, credentials: &Credentials<'_>, host: IpAddr) -> Result<Identity, ApiError> {
        if credentials.is_token(self.context.admission.token.as_deref()) {
            return Ok(Identity {
                principal: TOKEN_FILE.to_owned(),
                groups: Vec::new(),
                host,
                proof: Proof::TokenFile,
            });
        }
        let _waiting = self.wait(host)?;
        let verified = match (credentials, &self.context.login) {
            (Credentials::Basic { user, password }, Some(login)) if login.takes_passwords() => {
                login.password(user, password, host).await
            }
            (Credentials::Bearer(token), Some(login)) if login.takes_bearer_tokens() => login.bearer(token, host).await,
            _ => Err(self.refuse_unchecked(credentials, host).await),
        };
        verified.map_err(|refused| match refused {
            Refused::Invalid(reason) => unauthorized(reason),
            Refused::Unavailable(reason) => ApiError::new(ErrorKind::Unavailable, reason),
        })
    }

    /// Refuses credentials for which the port has no mechanism.
    async fn refuse_unchecked(&self, credentials: &Credentials<'_>, host: IpAddr) -> Refused {
        let (mechanism, reason) = match credentials {
            Credentials::Basic { .. } => ("Basic", "the port takes no passwords"),
            Credentials::Bearer(_) => ("Bearer", "the token is wrong"),
            Credentials::Malformed => {
                ("Authorization", "the header Authorization is neither Basic nor Bearer, or is malformed")
            }
        };
        let failure = Event::FailedLogin { user: None, host, listener: HTTP, mechanism, reason };
        self.context.control.authorizer().audit().record(failure);
        tokio::time::sleep(FAILURE_DELAY).await;
        Refused::Invalid(format!("{reason}; the request needs {}", self.wanted()))
    }

    fn wait(&self, host: IpAddr) -> Result<Waiting<'_>, ApiError> {
        let mut all = lock(&self.waiting);
        let count = all.entry(host).or_default();
        if *count >= MOST_WAITING {
            let reason = "too many requests of this address wait for the check of their credentials; try again later";
            return Err(ApiError::new(ErrorKind::Unavailable, reason));
        }
        *count += 1;
        Ok(Waiting(self, host))
    }

    /// Returns the credentials that the port takes.
    fn wanted(&self) -> String {
        let login = self.context.login.as_deref();
        let ways = [
            (login.is_some_and(|it| it.takes_passwords()), "a user and a password: Authorization: Basic"),
            (
                login.is_some_and(|it| it.takes_bearer_tokens()),
                "a token of the identity provider: Authorization: Bearer",
            ),
            (login.is_none() && self.context.admission.login == HttpLogin::Own, "a client certificate"),
            (self.context.admission.token.is_some(), NODES_TOKEN),
        ];
        ways.iter().filter(|(is_taken, _)| *is_taken).map(|(_, way)| *way).collect::<Vec<_>>().join(", or ")
    }

    /// Many clients send a password only when they are asked for it (RFC 9110, 11.6.1).
    fn refusal(&self, error: ApiError, path: &str) -> Response {
        let takes_passwords = self.context.login.as_ref().is_some_and(|login| login.takes_passwords());
        let challenge = match (takes_passwords, self.context.login.as_ref().is_some_and(|it| it.takes_bearer_tokens()))
        {
            (true, true) => r#"Basic realm="millrace", charset="UTF-8", Bearer realm="millrace""#,
            (true, false) => r#"Basic realm="millrace", charset="UTF-8""#,
            (false, _) => "Bearer",
        };
        let challenge = (error.0.kind == ErrorKind::Unauthorized).then_some([(header::WWW_AUTHENTICATE, challenge)]);
        (challenge, error.for_path(path)).into_response()
    }
}

fn closed() -> ApiError {
    ApiError::new(ErrorKind::Forbidden, CLOSED)
}

fn unauthorized(reason: impl Into<String>) -> ApiError {
    ApiError::new(ErrorKind::Unauthorized, reason)
}

/// The port serves no pages, so every request of a page is that of another origin. `none` means that a person has entered the address.
fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    match headers.contains_key(header::ORIGIN) || headers.get("sec-fetch-site").is_some_and(|site| site != "none") {
        true => Err(ApiError::new(ErrorKind::Forbidden, "a web page can use this port only with a bearer token")),
        false => Ok(()),
    }
}

/// A browser on this machine may send requests for a web page of any origin, but then they have the Host or Origin header of that page.
fn check_local(peer: &Peer, headers: &HeaderMap) -> Result<(), ApiError> {
    let host = headers.get(header::HOST).and_then(|value| value.to_str().ok()).unwrap_or("localhost");
    let host = if host.contains(':') && !host.ends_with(']') { host.to_owned() } else { format!("{host}:80") };
    let is_loopback = peer.host.is_loopback() && host.parse::<HostPort>().is_ok_and(|host| host.is_loopback());
    if is_loopback && !headers.contains_key(header::ORIGIN) {
        return Ok(());
    }
    Err(ApiError::new(ErrorKind::Forbidden, "without a token, only this machine can connect, to its loopback address"))
}
