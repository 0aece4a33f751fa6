//! Sends the requests to a REST catalog, with its login.
//!
//! A request that changes something is repeated only if its token was refused. A redirect is an error, because it would send
//! the login to another address. The catalog's configuration cannot change how the client logs in.

use super::oauth::{OAuth, Token};
use crate::catalog::LARGEST_METADATA;
use crate::location::Location;
use crate::properties::{Properties, access_key, plain_options};
use crate::reach::Context;
use crate::settings::RestSettings;
use crate::{CatalogError, CommitError};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_bucket::{Network, RequestError, Signer};
use millrace_config::bucket::CloudOptions;
use millrace_config::client::{HttpUrl, get};
use millrace_http_client::header::{self, HeaderMap, HeaderName, HeaderValue};
use millrace_http_client::{Request, StatusCode};
use millrace_model::IntoOrdered as _;
use millrace_secrets::without;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::{Instant, sleep, timeout};

/// The longest request. One that stalls fails earlier.
const DEADLINE: Duration = Duration::from_mins(1);
/// The pauses before a read is repeated. They bridge a closed connection or a single 503. Callers have their own for outages.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(300)];
/// The time after which a read is not repeated.
const RETRY_TIME: Duration = Duration::from_secs(5);
/// The age from which the status 403 renews a token. It usually means a missing right, but for some gateways a dead token.
const TRUSTED: Duration = Duration::from_mins(1);
/// The type of error for a missing file or route, as opposed to a missing table.
const NOT_FOUND: &str = "NotFoundException";
const LARGEST_TOKEN_ANSWER: usize = 256 << 10;
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// A prefix can have several names, and some catalogs send it encoded.
const IN_PREFIX: &AsciiSet = &ENCODED.remove(b'/').remove(b'%').remove(b':');

#[derive(derive_more::Display)]
#[display("the catalog at {}", self.settings.uri)]
pub(super) struct Client {
    context: Arc<Context>,
    network: Network,
    settings: RestSettings,
    properties: Properties,
    oauth: Option<OAuth>,
    signer: Option<Signer>,
    server: OnceCell<Server>,
}

/// The settings, combined with the catalog's own configuration.
pub(super) struct Server {
    /// The beginning of all URLs, with a slash at its end.
    base: String,
    /// What stands between the levels of a namespace in a URL.
    pub separator: String,
    pub properties: Properties,
}

pub(super) struct Answer {
    pub status: StatusCode,
    /// Null unless the body is JSON.
    pub body: Value,
    /// The token of the request, which the body may repeat.
    token: Option<String>,
}

impl Answer {
    pub fn text(&self, pointer: &str) -> Option<&str> {
        self.body.pointer(pointer)?.as_str()
    }

    /// A proxy that has lost its route also answers 404, and so does a catalog that does not find the warehouse or
    /// the metadata file. None of these must look like a dropped table.
    pub fn misses_the_table(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
            && self.is_of_catalog()
            && !self.text("/error/type").is_some_and(|it| it.contains("Warehouse") || it == NOT_FOUND)
    }

    fn is_of_catalog(&self) -> bool {
        self.body.get("error").is_some_and(Value::is_object)
    }

    fn is_temporary(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 429 | 499 | 500 | 502..)
    }

    /// Iceberg has the status 419 for a token that has expired.
    fn refuses_the_token(&self) -> bool {
        matches!(self.status.as_u16(), 401 | 419)
    }
}

pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Reads an object of properties.
pub(super) fn texts(object: Option<&Value>) -> Properties {
    let members = object.and_then(Value::as_object).into_iter().flatten().filter(|(_, value)| !value.is_null());
    members
        .map(|(key, value)| (key.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned)))
        .into_map()
}

/// Returns `None` for a malformed header, and for one that the client sets itself.
pub(crate) fn parse_header(name: &str, text: &str) -> Option<(HeaderName, HeaderValue)> {
    let own =
        ["host", "connection", "content-length", "content-type", "transfer-encoding", "accept-encoding", "user-agent"];
    let name = name.parse().ok().filter(|name: &HeaderName| !own.contains(&name.as_str()))?;
    Some((name, text.trim().parse().ok().filter(|_| text.is_ascii())?))
}

fn headers_in(properties: &Properties) -> HeaderMap {
    properties.iter().filter_map(|(key, text)| parse_header(key.strip_prefix("header.")?, text)).take(100).collect()
}

impl Client {
    pub(crate) fn new(
        context: &Arc<Context>,
        settings: &RestSettings,
        properties: &Properties,
    ) -> Result<Self, String> {
        let network = context.network()?.clone();
        let key = access_key(properties, "rest").or(access_key(properties, "s3")).or(context.workload.clone());
        let signer = settings.signing.as_ref().zip(key).map(|((service, region), key)| {
            let options = plain_options(&Location::s3("catalog"), key)?;
            network
                .signer(&CloudOptions { region: Some(region.clone()), ..options }, service)
                .map_err(|error| error.to_string())
        });
        Ok(Self {
            context: Arc::clone(context),
            signer: signer.transpose()?,
            network,
            settings: settings.clone(),
            properties: properties.clone(),
            oauth: OAuth::new(&settings.uri, properties),
            server: OnceCell::new(),
        })
    }

    /// Returns the configuration, for which the first call asks the catalog.
    pub fn server(&self) -> BoxFuture<'_, Result<&Server, CatalogError>> {
        Box::pin(self.server.get_or_try_init(|| self.configure()))
    }

    async fn configure(&self) -> Result<Server, CatalogError> {
        let (uri, properties) = (&self.settings.uri, self.properties.clone());
        let query = get(&properties, "warehouse").map(|it| format!("?warehouse={}", encoded(it))).unwrap_or_default();
        let first = Server { base: format!("{uri}/v1/"), separator: String::new(), properties };
        let answer = self.get(&first, &format!("config{query}")).await?;
        if !answer.status.is_success() || !answer.body.is_object() {
            return Err(self.error("get the configuration of the warehouse", &answer));
        }
        let mut properties = texts(answer.body.get("defaults"));
        properties.extend(first.properties.into_iter().chain(texts(answer.body.get("overrides"))));
        // From here on, this property is the token of one table.
        properties.remove("token");
        // A catalog behind a proxy may not know that its clients have TLS.
        let is_as_safe = |new: &HttpUrl| new.has_tls || !uri.has_tls && !self.context.lacks_tls(new);
        let uri = get(&properties, "uri").and_then(|it| it.parse().ok()).filter(is_as_safe).unwrap_or(uri.clone());
        let in_url =
            |key| get(&properties, key).map(|it| utf8_percent_encode(it.trim_matches('/'), IN_PREFIX).to_string());
        let base = format!("{uri}/v1/{}", in_url("prefix").unwrap_or_default()).trim_end_matches('/').to_owned() + "/";
        Ok(Server { base, separator: in_url("namespace-separator").unwrap_or_else(|| "%1F".to_owned()), properties })
    }

    pub async fn get(&self, server: &Server, path: &str) -> Result<Answer, CatalogError> {
        let (began, mut pauses) = (Instant::now(), PAUSES.into_iter());
        loop {
            let answer = self.authorized(server, path, None, None).await;
            let may_pass =
                answer.as_ref().map_or_else(|it| matches!(it, CommitError::Unknown(_)), Answer::is_temporary);
            match pauses.next().filter(|_| may_pass && began.elapsed() < RETRY_TIME) {
                Some(pause) => sleep(pause).await,
                None => return answer.map_err(CommitError::into_cause),
            }
        }
    }

    /// Sends a change. The token of its table, if it has one, is tried before that of the catalog.
    pub async fn post(
        &self,
        server: &Server,
        path: &str,
        body: &Value,
        token: Option<String>,
    ) -> Result<Answer, CommitError> {
        self.authorized(server, path, Some(body.to_string().into()), token).await
    }

    async fn authorized(
        &self,
        server: &Server,
        path: &str,
        body: Option<Bytes>,
        of_table: Option<String>,
    ) -> Result<Answer, CommitError> {
        let token = if of_table.is_some() { of_table } else { self.token(None).await? };
        let answer = self.send(server, path, body.clone(), token).await?;
        if !answer.refuses_the_token() && answer.status != StatusCode::FORBIDDEN {
            return Ok(answer);
        }
        let token = self.token(Some(&answer)).await?;
        if token == answer.token { Ok(answer) } else { self.send(server, path, body, token).await }
    }

    async fn send(
        &self,
        server: &Server,
        path: &str,
        body: Option<Bytes>,
        token: Option<String>,
    ) -> Result<Answer, CommitError> {
        let mut headers = headers_in(&server.properties);
        if self.settings.wants_credentials {
            headers.entry("x-iceberg-access-delegation").or_insert(HeaderValue::from_static("vended-credentials"));
        }
        if let Some(token) = &token {
            let wrong =
                || CatalogError::Refused(format!("the token for {self} must consist of printable ASCII characters"));
            let (name, value) = parse_header("authorization", &format!("Bearer {token}")).ok_or_else(wrong)?;
            headers.insert(name, value);
        }
        // The signature takes the place of the login, which moves to where Iceberg's own client puts it.
        if let Some(login) = self.signer.as_ref().and_then(|_| headers.remove(header::AUTHORIZATION)) {
            headers.insert("original-authorization", login);
        }
        let request =
            self.request(&format!("{}{path}", server.base), headers, body.map(|it| ("application/json", it)))?;
        Ok(Answer { token, ..self.exchange(request, self.signer.clone(), LARGEST_METADATA).await? })
    }

    fn request(
        &self,
        url: &str,
        headers: HeaderMap,
        body: Option<(&str, Bytes)>,
    ) -> Result<Request<Bytes>, CatalogError> {
        let request = match body {
            Some((kind, body)) => Request::post(url).header(header::CONTENT_TYPE, kind).body(body),
            None => Request::get(url).body(Bytes::new()),
        };
        let mut request = request.map_err(|error| CatalogError::Refused(format!("cannot ask {self}: {error}")))?;
        request.headers_mut().insert(header::ACCEPT, HeaderValue::from_static("application/json"));
        request.headers_mut().extend(headers);
        Ok(request)
    }

    async fn exchange(
        &self,
        request: Request<Bytes>,
        signer: Option<Signer>,
        limit: usize,
    ) -> Result<Answer, CommitError> {
        let unavailable = |reason: String| CatalogError::Unavailable(format!("cannot ask {self}: {reason}"));
        let late = |_| Err(RequestError::Unanswered(format!("there is no answer after {DEADLINE:?}")));
        let response = match timeout(DEADLINE, self.network.send(request, signer, limit)).await.unwrap_or_else(late) {
            Ok(response) => response,
            Err(RequestError::NotSent(reason)) => return Err(unavailable(reason).into()),
            Err(RequestError::Unanswered(reason)) => return Err(CommitError::Unknown(unavailable(reason))),
        };
        let status = response.status();
        let body = self.context.compute(move || serde_json::from_slice(response.body()).unwrap_or_default()).await;
        Ok(Answer { status, body: body.map_err(CommitError::Unknown)?, token: None })
    }

    /// Returns the token for the next request. Until it expires, the old one serves while its issuer is down.
    async fn token(&self, refusal: Option<&Answer>) -> Result<Option<String>, CatalogError> {
        let Some(oauth) = &self.oauth else { return Ok(get(&self.properties, "token").map(str::to_owned)) };
        let mut current = oauth.token.lock().await;
        if let Some(answer) = refusal {
            let is_suspect = |token: &Token| answer.refuses_the_token() || token.asked.elapsed() >= TRUSTED;
            current.take_if(|token| answer.token.as_ref() == Some(&token.text) && is_suspect(token));
        }
        if current.as_ref().is_none_or(|token| token.renew_at <= Instant::now()) {
            match (self.new_token(oauth).await, current.as_mut(), Instant::now()) {
                (Ok(token), ..) => *current = Some(token),
                (Err(_), Some(old), now) if now < old.expires_at => old.renew_at = now + (old.expires_at - now) / 2,
                (Err(error), ..) => return Err(error),
            }
        }
        Ok(current.as_ref().map(|token| token.text.clone()))
    }

    async fn new_token(&self, oauth: &OAuth) -> Result<Token, CatalogError> {
        // The further headers can name a realm, and can have secrets that are only for the catalog.
        let is_of_catalog = oauth.url.address == self.settings.uri.address;
        let headers = if is_of_catalog { headers_in(&self.properties) } else { HeaderMap::new() };
        let form = ("application/x-www-form-urlencoded", oauth.form.clone());
        let (request, asked) = (self.request(&oauth.whole_url(), headers, Some(form))?, Instant::now());
        let answer = self.exchange(request, self.signer.clone().filter(|_| is_of_catalog), LARGEST_TOKEN_ANSWER).await;
        let answer = answer.map_err(CommitError::into_cause)?;
        Token::read(&answer, asked).ok_or_else(|| {
            let text = format!("cannot get a token: {} answers {}", oauth.url, self.describe(&answer));
            let advice = "check catalog.credential, catalog.scope and catalog.oauth2-server-uri";
            if answer.is_temporary() {
                CatalogError::Unavailable(text)
            } else {
                CatalogError::Denied(format!("{text}; {advice}"))
            }
        })
    }

    /// Returns the status and the first line of the explanation, in the forms of Iceberg, OAuth and Amazon. Amazon's further
    /// lines repeat the request.
    fn describe(&self, answer: &Answer) -> String {
        let secrets = self.settings.secrets.iter().chain(&answer.token);
        let secrets = Vec::from_iter(secrets.flat_map(|secret| [secret.clone(), encoded(secret)]));
        let first = |pointers: &[&str]| -> Option<String> {
            let text = format!("{:.20000}", pointers.iter().find_map(|pointer| answer.text(pointer))?);
            Some(without(&secrets, &text).chars().take_while(|it| !it.is_control()).take(400).collect())
        };
        let kind = first(&["/error/type", "/error"]).map(|kind| format!(" ({kind})")).unwrap_or_default();
        let message =
            first(&["/error/message", "/error_description", "/message", "/Message"]).map(|it| format!(": {it}"));
        format!("{}{kind}{}", answer.status, message.unwrap_or_default().trim_end_matches('.'))
    }

    /// Returns the error for an answer that is not the expected one.
    pub fn error(&self, action: &str, answer: &Answer) -> CatalogError {
        let text = format!("cannot {action}: {self} answers {}", self.describe(answer));
        match answer.status.as_u16() {
            _ if answer.is_temporary() => CatalogError::Unavailable(text),
            _ if answer.refuses_the_token() => {
                CatalogError::Denied(format!("{text}; check catalog.token or catalog.credential"))
            }
            403 => CatalogError::Denied(format!("{text}; check the connector's login and its rights in the catalog")),
            ..400 | 404 if !answer.is_of_catalog() => CatalogError::Unavailable(format!(
                "{text}, and not like a catalog; check catalog.uri, which ends before /v1 and must not redirect"
            )),
            404 if answer.text("/error/type") == Some(NOT_FOUND) => CatalogError::Unavailable(text),
            _ => CatalogError::Refused(text),
        }
    }
}
