//! The client's side of SASL: PLAIN (RFC 4616), SCRAM (`scram`) and OAUTHBEARER (RFC 7628, with the tokens of `oauth`).
//!
//! Invariants:
//! - A request is sent only on a connection whose login has succeeded. With SCRAM, the broker has also proved that it knows the password.
//! - No error has a password or a token, even if the other side repeats it.

mod error;
mod oauth;
mod scram;
#[cfg(test)]
mod tests;

pub use error::LoginError;
pub use scram::Challenge;

use crate::bootstrap::{ConnectError, Connection};
use crate::text;
use base64::prelude::{BASE64_STANDARD, Engine};
use itertools::Itertools as _;
use millrace_access::scram::{Keys, random_text};
use millrace_config::client::{Account, ClientSecurity, Login, TokenSource};
use millrace_metadata::security::{Hidden, ScramMechanism};
use millrace_model::{Offload, Random};
use millrace_peer::{Dial, TlsDial};
use millrace_protocol::ErrorCode;
use millrace_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use millrace_secrets::secret_file::read_bearer_token;
use millrace_secrets::without;
use millrace_tls::TlsError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How connections to a cluster are opened and authenticated. Clones share their tokens and keys.
#[derive(Clone, Debug)]
pub struct Security {
    /// Opens the connections, with TLS if the protocol has it. It may refuse addresses.
    pub dial: Arc<dyn Dial>,
    /// The credentials, if the protocol has SASL.
    pub credentials: Option<Arc<Credentials>>,
}

impl Security {
    /// Returns the security of a listener with the protocol PLAINTEXT.
    pub const fn none(dial: Arc<dyn Dial>) -> Self {
        Self { dial, credentials: None }
    }

    /// Reads the stores that the settings name. It blocks. The identity provider is also reached through `dial`.
    pub fn new(settings: &ClientSecurity, seams: Seams) -> Result<Self, TlsError> {
        let mut dial = Arc::clone(&seams.dial);
        if settings.protocol.has_tls() {
            dial = Arc::new(TlsDial::new(dial, millrace_tls::Client::new(&settings.tls)?));
        }
        let login = settings.login.as_ref().filter(|_| settings.protocol.has_sasl());
        Ok(Self { dial, credentials: login.map(|login| Credentials::new(login, seams)).transpose()?.map(Arc::new) })
    }
}

/// What a login needs of its process.
#[derive(Clone, Debug)]
pub struct Seams {
    /// Opens connections without TLS.
    pub dial: Arc<dyn Dial>,
    /// The source of nonces.
    pub random: Arc<dyn Random>,
    /// Derives keys and reads files. Without it, the task that connects does that.
    pub offload: Option<Arc<dyn Offload>>,
}

/// The credentials of a client, with what it has derived from them.
#[derive(Debug)]
pub struct Credentials {
    login: Login,
    /// Its `dial` reaches the identity provider.
    seams: Seams,
    /// The keys for the last salt and number of iterations.
    keys: Mutex<Option<(Vec<u8>, u32, Keys)>>,
    /// The last token of the identity provider, and the time at which it is replaced.
    token: Mutex<Option<(Hidden, Instant)>>,
}

impl Credentials {
    /// Reads the stores for the identity provider, if there is one. It blocks.
    pub fn new(login: &Login, mut seams: Seams) -> Result<Self, TlsError> {
        if let Login::Bearer { source: TokenSource::Endpoint(endpoint), .. } = login
            && endpoint.url.has_tls
        {
            let trusted = "https.ca.location, or the option ssl.truststore.location in sasl.jaas.config";
            let own = "the option ssl.keystore.location in sasl.jaas.config";
            let client = millrace_tls::Client::with_names(&endpoint.tls, trusted, own)?;
            seams.dial = Arc::new(TlsDial::new(seams.dial, client));
        }
        Ok(Self { login: login.clone(), seams, keys: Mutex::default(), token: Mutex::default() })
    }

    /// Returns the value of the HTTP header `Authorization`.
    pub async fn authorization(&self) -> Result<String, LoginError> {
        Ok(match &self.login {
            Login::Plain(account) | Login::Scram { account, .. } => basic(account.name.as_bytes(), &account.password.0),
            Login::Bearer { source, .. } => format!("Bearer {}", String::from_utf8_lossy(&self.token(source).await?.0)),
        })
    }

    /// Authenticates a new connection. Returns the lifetime of the session, if it has an end (KIP-368).
    pub(crate) async fn log_in(&self, connection: &mut Connection) -> Result<Option<Duration>, ConnectError> {
        let wanted = self.login.mechanism();
        if let Some(error) = refusal_of(connection, wanted).await? {
            return Err(error.into());
        }
        let last = match &self.login {
            Login::Plain(Account { name, password }) => {
                authenticate(connection, [b"\0", name.as_bytes(), b"\0", &password.0].concat(), password).await?
            }
            Login::Scram { mechanism, account, is_token } => {
                self.scram(connection, *mechanism, account, *is_token).await?
            }
            Login::Bearer { source, extensions } => {
                let token = self.token(source).await?;
                let extensions: String = extensions.iter().map(|(name, text)| format!("{name}={text}\x01")).collect();
                let message = [b"n,,\x01auth=Bearer ", &token.0[..], b"\x01", extensions.as_bytes(), b"\x01"].concat();
                let accepted = bearer(connection, message, &token).await;
                if matches!(accepted, Err(ConnectError::Login(_))) {
                    *self.token.lock().await = None;
                }
                accepted?
            }
        };
        Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
    }

    async fn scram(
        &self,
        connection: &mut Connection,
        mechanism: ScramMechanism,
        Account { name, password }: &Account,
        is_token: bool,
    ) -> Result<SaslAuthenticateResponse, ConnectError> {
        let nonce = random_text(&*self.seams.random);
        let first = scram::first_message(name, &nonce, is_token);
        let reply = authenticate(connection, format!("n,,{first}").into(), password).await?;
        let challenge = Challenge::parse(&reply.auth_bytes, &nonce)?;
        let keys = self.keys(mechanism, password, &challenge).await?;
        let (signed, message) = challenge.answer(&first, &keys);
        let last = authenticate(connection, message.into(), password).await?;
        scram::verify(&last.auth_bytes, &signed, &keys)?;
        Ok(last)
    }

    async fn keys(&self, mechanism: ScramMechanism, password: &Hidden, of: &Challenge) -> Result<Keys, LoginError> {
        let mut known = self.keys.lock().await;
        if let Some((.., keys)) = known.as_ref().filter(|(salt, count, _)| *salt == of.salt && *count == of.iterations)
        {
            return Ok(keys.clone());
        }
        let (password, salt, count) = (password.clone(), of.salt.clone(), of.iterations);
        let keys = self.compute(move || Keys::of_password(mechanism, &password.0, &salt, count)).await?;
        *known = Some((of.salt.clone(), count, keys.clone()));
        Ok(keys)
    }

    async fn token(&self, source: &TokenSource) -> Result<Hidden, LoginError> {
        let endpoint = match source {
            TokenSource::Fixed(token) => return Ok(token.clone()),
            TokenSource::File(path) => {
                let path = path.clone();
                return self.compute(move || read_bearer_token(&path)).await?.map_err(LoginError::TokenFile);
            }
            TokenSource::Endpoint(endpoint) => endpoint,
        };
        let mut known = self.token.lock().await;
        if let Some((token, _)) = known.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let began = Instant::now();
        let (token, lifetime) = oauth::fetch(&*self.seams.dial, endpoint).await?;
        *known = Some((token.clone(), began + lifetime / 2));
        Ok(token)
    }

    async fn compute<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, LoginError> {
        match &self.seams.offload {
            Some(offload) => offload.call(job).await.ok_or(LoginError::Unavailable("the node stops".to_owned())),
            None => Ok(job()),
        }
    }
}

/// Sends SaslHandshake. Returns the reason if the listener does not begin an exchange with this mechanism.
pub(crate) async fn refusal_of(
    connection: &mut Connection,
    wanted: &'static str,
) -> Result<Option<LoginError>, ConnectError> {
    if connection.version::<SaslHandshakeRequest>().is_err() {
        return Ok(Some(LoginError::ListenerHasNoSasl));
    }
    let answer = connection.ask(&SaslHandshakeRequest::default().with_mechanism(text(wanted))).await?;
    let offered = printable(&answer.mechanisms.iter().take(20).map(|it| it.as_str()).join(", "));
    Ok(match ErrorCode::from_code(answer.error_code) {
        _ if answer.error_code == 0 => None,
        Some(ErrorCode::UnsupportedSaslMechanism) => Some(LoginError::Mechanism { wanted, offered }),
        Some(ErrorCode::IllegalSaslState) => Some(LoginError::ListenerHasNoSasl),
        _ => Some(LoginError::Rejected(format!("SaslHandshake has the error code {}", answer.error_code))),
    })
}

/// Sends one message of a mechanism. `secret` is removed from the broker's error.
async fn authenticate(
    connection: &mut Connection,
    message: Vec<u8>,
    secret: &Hidden,
) -> Result<SaslAuthenticateResponse, ConnectError> {
    let answer = connection.ask(&SaslAuthenticateRequest::default().with_auth_bytes(message.into())).await?;
    if answer.error_code == 0 {
        return Ok(answer);
    }
    let reason = answer.error_message.map_or_else(|| format!("error code {}", answer.error_code), |it| it.to_string());
    Err(LoginError::Rejected(cleaned(&reason, secret)).into())
}

async fn bearer(
    connection: &mut Connection,
    message: Vec<u8>,
    token: &Hidden,
) -> Result<SaslAuthenticateResponse, ConnectError> {
    let answer = authenticate(connection, message, token).await?;
    if answer.auth_bytes.is_empty() {
        return Ok(answer);
    }
    // A reply is a refusal, which the client must acknowledge (RFC 7628, section 3.2.3).
    match authenticate(connection, vec![1], token).await {
        Err(error @ ConnectError::Login(_)) => Err(error),
        _ => Err(LoginError::Rejected(cleaned(&String::from_utf8_lossy(&answer.auth_bytes), token)).into()),
    }
}

fn basic(name: &[u8], password: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode([name, b":", password].concat()))
}

/// Returns a text of the other side for an error, without a secret.
fn cleaned(text: &str, secret: &Hidden) -> String {
    printable(&without(&[String::from_utf8_lossy(&secret.0).into_owned()], text))
}

fn printable(text: &str) -> String {
    text.chars().take(300).map(|next| if next.is_control() { ' ' } else { next }).collect()
}
