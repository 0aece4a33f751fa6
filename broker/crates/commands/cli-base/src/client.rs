//! A client of a broker's HTTP port.
//!
//! A large response that commands of several crates read has a method of its own, so that its parser is compiled once.

mod events;

use crate::dial;
use crate::error::CliError;
use crate::kafka::Kafka;
use crate::output::to_json;
use crate::runtime::{no_threads, wait_for};
use crate::target::{Target, variable};
use clap::{ArgMatches, Args, FromArgMatches};
use millrace_api::connect::ErrorBody;
use millrace_api::{ErrorAnswer, ErrorKind, PlanAnswer, StatusAnswer, TopicInfo};
use millrace_client::{ClientError, Credentials, HttpPort, LoginError, Security, TransportError};
use millrace_config::client::HttpUrl;
use millrace_files::node::DEFAULT_HTTP;
use millrace_http_client::{BlockingClient, Error as HttpError, Request, StatusCode};
use millrace_metadata::security::Hidden;
use millrace_peer::{Dial, PeerError, TcpDial, TlsDial};
use millrace_secrets::secret_file::read_token;
use millrace_tls::rustls;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The timeout of a request. Compiling a large component takes longest.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The timeout of a request that only reads.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The time limit for finding out whether an address is a Kafka port.
const PROBE: Duration = Duration::from_secs(2);
/// The response size that a Kafka client reads if the response is HTTP: its first four bytes.
pub const HTTP: i32 = i32::from_be_bytes(*b"HTTP");
/// The largest response that is read, in bytes.
const MAX_ANSWER: usize = 64 << 20;

/// How to reach a running broker.
#[derive(Clone, Debug, Args)]
pub struct Connection {
    /// The broker's HTTP port, also as https://HOST:PORT [env: MILLRACE_BROKER] [default: that of the file or profile, or else 127.0.0.1:8092]
    #[arg(long, value_name = "HOST:PORT")]
    pub broker: Option<String>,
    /// A file with the broker's token [env: MILLRACE_TOKEN_FILE]
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// A Kafka client.properties with addresses, TLS settings and credentials [env: MILLRACE_COMMAND_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Settings that `millrace profile add` has saved [env: MILLRACE_PROFILE]
    #[arg(long, value_name = "NAME", conflicts_with = "command_config")]
    pub profile: Option<String>,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    #[arg(skip)]
    kafka_flag: Option<String>,
    /// The file is read only once, because it may be a pipe.
    #[arg(skip)]
    target: Arc<OnceLock<Result<Arc<Target>, CliError>>>,
}

impl Connection {
    /// Returns the connection to the cluster of a `client.properties`, whatever the flags of the command say.
    pub fn of_file(path: PathBuf) -> Self {
        Self {
            broker: None,
            token_file: None,
            command_config: Some(path),
            profile: None,
            json: false,
            kafka_flag: None,
            target: Arc::default(),
        }
    }

    /// Returns the addresses and the credentials that the flags, the variables and the profile stand for.
    ///
    /// # Errors
    /// Fails if the settings cannot be read.
    pub fn target(&self) -> Result<Arc<Target>, CliError> {
        let new = || Target::new(self, self.kafka_flag.as_deref(), &variable).map(Arc::new);
        self.target.get_or_init(new).clone()
    }
}

/// How to reach a running broker as a Kafka client.
#[derive(Clone, Debug)]
pub struct KafkaConnection {
    /// The broker's HTTP port.
    pub http: Connection,
    /// The broker's Kafka port.
    pub kafka: Option<String>,
}

/// The flags of a [`KafkaConnection`].
#[derive(Args)]
struct KafkaFlags {
    #[command(flatten)]
    http: Connection,
    /// Connect to this Kafka port, not through the HTTP port [default: bootstrap.servers of the file or profile]
    #[arg(long, value_name = "HOST:PORT")]
    kafka: Option<String>,
}

/// `--kafka` also decides whether the default profile is used for the HTTP port, so both parts get it.
impl FromArgMatches for KafkaConnection {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let KafkaFlags { http, kafka } = KafkaFlags::from_arg_matches(matches)?;
        Ok(Self { http: Connection { kafka_flag: kafka.clone(), ..http }, kafka })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|new| *self = new)
    }
}

impl Args for KafkaConnection {
    fn augment_args(command: clap::Command) -> clap::Command {
        KafkaFlags::augment_args(command)
    }

    fn augment_args_for_update(command: clap::Command) -> clap::Command {
        KafkaFlags::augment_args_for_update(command)
    }
}

/// A client of one broker.
#[derive(Debug)]
pub struct Client {
    http: BlockingClient,
    target: Arc<Target>,
    url: HttpUrl,
    token: Option<Hidden>,
    credentials: Option<Credentials>,
    survives_interrupts: bool,
}

impl Client {
    /// Creates a client for the address on the command line.
    ///
    /// # Errors
    /// Fails if the address is invalid, or a file cannot be read.
    pub fn new(connection: &Connection) -> Result<Self, CliError> {
        let target = connection.target()?;
        let token = target.token_file.as_deref().map(read_token).transpose().map_err(CliError::new)?;
        let tls = target.http_tls()?;
        let (url, credentials) = (target.http()?.clone(), target.http_credentials()?);
        let http = dial::client(url.address.to_string(), tls).map_err(no_threads)?;
        Ok(Self {
            http,
            target,
            url,
            token: token.map(|token| Hidden(token.into())),
            credentials,
            survives_interrupts: false,
        })
    }

    /// Returns the port and the credentials for Kafka's requests.
    pub(crate) fn into_port(self) -> Result<HttpPort, CliError> {
        let dial: Arc<dyn Dial> = match self.target.http_tls()? {
            Some(tls) => Arc::new(TlsDial::new(Arc::new(TcpDial), tls)),
            None => Arc::new(TcpDial),
        };
        Ok(HttpPort { url: self.url, dial, token: self.token, credentials: self.credentials })
    }

    /// Sends a GET request and parses the JSON response.
    ///
    /// # Errors
    /// Fails if the broker does not answer, or answers with an error.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        parse(&self.get_bytes(path)?)
    }

    /// Sends a GET request and returns the body of the response.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn get_bytes(&self, path: &str) -> Result<Vec<u8>, CliError> {
        self.send("GET", path, "application/json", Vec::new())
    }

    /// Sends a POST request with a JSON body and parses the JSON response.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, CliError> {
        parse(&self.send("POST", path, "application/json", to_json(body)?)?)
    }

    /// Like [`Client::post`], for the routes that answer with the differences of a change.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn change(&self, path: &str, body: &impl Serialize) -> Result<PlanAnswer, CliError> {
        self.post(path, body)
    }

    /// Returns the topics with their plugins.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn topics(&self) -> Result<Vec<TopicInfo>, CliError> {
        self.get("/v1/topics")
    }

    /// Returns the state of the node and its cluster.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn status(&self) -> Result<StatusAnswer, CliError> {
        self.get("/v1/status")
    }

    /// Sends a PUT request with a component.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn put(&self, path: &str, body: Vec<u8>) -> Result<Vec<u8>, CliError> {
        self.send("PUT", path, "application/wasm", body)
    }

    /// Sends a request with an optional JSON body, and ignores the body of a successful response.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn order(&self, method: &str, path: &str, body: Option<&Value>) -> Result<(), CliError> {
        self.send(method, path, "application/json", body.map(Value::to_string).unwrap_or_default().into()).map(drop)
    }

    /// Sends a PUT request with a component. If the component itself is invalid, the inner result has the refusal,
    /// because the caller knows the file that names the component.
    ///
    /// # Errors
    /// Fails like [`Client::get`].
    pub fn put_checked(&self, path: &str, body: Vec<u8>) -> Result<Result<(), ErrorAnswer>, CliError> {
        let (status, bytes) = self.exchange("PUT", path, "application/wasm", body)?;
        match serde_json::from_slice::<ErrorAnswer>(&bytes) {
            Ok(answer) if answer.kind == ErrorKind::InvalidComponent => Ok(Err(answer)),
            _ if status.is_success() => Ok(Ok(())),
            _ => Err(self.refused(status, &bytes)),
        }
    }

    fn send(&self, method: &str, path: &str, kind: &str, body: Vec<u8>) -> Result<Vec<u8>, CliError> {
        let (status, bytes) = self.exchange(method, path, kind, body)?;
        if status.is_success() { Ok(bytes) } else { Err(self.refused(status, &bytes)) }
    }

    /// Sends a request whose body has the content type `kind`. Returns the status and the body, also of an error.
    ///
    /// # Errors
    /// Fails if the broker does not answer.
    pub fn exchange(
        &self,
        method: &str,
        path: &str,
        kind: &str,
        body: Vec<u8>,
    ) -> Result<(StatusCode, Vec<u8>), CliError> {
        let timeout = if method == "GET" { READ_TIMEOUT } else { TIMEOUT };
        let request = self.request(method, path, kind, body)?.map(Into::into);
        let answer = self.http.send(request, MAX_ANSWER, timeout).map_err(|error| self.unreachable(&error, timeout))?;
        Ok((answer.status(), answer.into_body().into()))
    }

    fn request(&self, method: &str, path: &str, kind: &str, body: Vec<u8>) -> Result<Request<Vec<u8>>, CliError> {
        let request = Request::builder().method(method).uri(path).header("host", &self.url.authority);
        let mut request = request.header("user-agent", "millrace").header("accept", "*/*").header("content-type", kind);
        if let Some(token) = &self.token {
            request = request.header("authorization", [b"Bearer ", &token.0[..]].concat());
        } else if let Some(credentials) = &self.credentials {
            request = request.header("authorization", wait_for(credentials.authorization())?.map_err(CliError::new)?);
        }
        request.body(body).map_err(|error| {
            CliError::new(format!("{} is not the address of an HTTP port: {error}", self.url.address))
                .next("name the broker's HTTP port with --broker HOST:PORT")
        })
    }

    /// Returns the error for a response whose status is not a success.
    pub fn refused(&self, status: StatusCode, bytes: &[u8]) -> CliError {
        let error = refused(status, bytes);
        match &self.target.token_file {
            Some(file) if error.kind == Some(ErrorKind::Unauthorized) => {
                let wrong = format!("the token in {} is wrong", file.display());
                CliError { error: wrong, ..error }
                    .next("give the file that the broker was started with: --http-token-file")
            }
            None if error.kind == Some(ErrorKind::Unauthorized) && !self.target.file_name().is_empty() => {
                error.next(format!(
                    "check the credentials in {}, or give the node's token with --token-file",
                    self.target.file_name()
                ))
            }
            // The routes answer in JSON. A port with TLS, also that of a proxy, refuses plaintext with a plain text.
            _ if error.kind.is_none() && status == StatusCode::BAD_REQUEST && !self.url.has_tls => error
                .next("if the port has TLS, write https:// in --broker, or in millrace.http.url of the client config"),
            _ => error,
        }
    }

    fn unreachable(&self, error: &HttpError, timeout: Duration) -> CliError {
        let broker = &self.url.address.to_string();
        let nobody = error.io().is_some_and(|error| error.kind() == std::io::ErrorKind::ConnectionRefused);
        if matches!(error, HttpError::TimedOut) {
            return CliError::new(format!("the broker at {broker} has not answered within {} s", timeout.as_secs()))
                .of_class("timed-out")
                .next("look into the broker's log: its plugin threads may be busy, or another program uses the port");
        }
        // This comes before the probes, because a port with TLS also answers plaintext, with an HTTP error.
        if let Some(error) = error.io()
            && !matches!(error.get_ref().and_then(|it| it.downcast_ref()), Some(rustls::Error::InvalidMessage(_)))
            && let Some(reason) = millrace_tls::explain(error)
        {
            return CliError::new(format!("TLS with {broker} has failed: {reason}"))
                .next("the settings come from --command-config FILE or --profile NAME");
        }
        let plain = if nobody { None } else { probe(broker, Arc::new(TcpDial)) };
        let with_tls = || probe(broker, Arc::new(TlsDial::new(Arc::new(TcpDial), self.target.http_tls().ok()??)));
        if is_of_kafka(plain.as_ref()) || plain.is_some() && is_of_kafka(with_tls().as_ref()) {
            return CliError::new(format!("{broker} is a broker's Kafka port, not its HTTP port"))
                .next(format!("name the HTTP port with --broker HOST:PORT; the default is {DEFAULT_HTTP}"));
        }
        match plain {
            Some(Err(ClientError::NotAdmitted { source: LoginError::ListenerHasTls, .. })) if !self.url.has_tls => {
                return CliError::new(format!("{broker} expects TLS")).next(format!(
                    "write --broker https://{broker}, and name the trust store with --command-config FILE"
                ));
            }
            Some(Err(ClientError::NoResponse {
                source: TransportError::Handshake(PeerError::Size { size: HTTP }),
                ..
            })) if self.url.has_tls => {
                return CliError::new(format!("the HTTP port {broker} has no TLS"))
                    .next(format!("write http://{broker} in --broker or millrace.http.url"));
            }
            _ => {}
        }
        let cause = error.io().map_or_else(|| error.to_string(), ToString::to_string);
        CliError::new(format!("no broker answers at {broker}: {cause}")).of_class("unavailable").next(
            "start one with `millrace serve`, or name its HTTP port with --broker HOST:PORT (the broker logs it when it starts)",
        )
    }
}

/// Returns what a Kafka client without credentials gets at this address, unless it takes too long.
fn probe(address: &str, dial: Arc<dyn Dial>) -> Option<Result<(), ClientError>> {
    let ask = async { Kafka::connect_with(&[address.to_owned()], Security::none(dial)).await.map(drop) };
    wait_for(async { tokio::time::timeout(PROBE, ask).await.ok() }).ok()?
}

const fn is_of_kafka(probed: Option<&Result<(), ClientError>>) -> bool {
    matches!(probed, Some(Ok(()) | Err(ClientError::NotAdmitted { source: LoginError::ListenerHasSasl { .. }, .. })))
}

/// Parses the JSON body of a response.
///
/// # Errors
/// Fails if it does not have the expected form.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CliError> {
    serde_json::from_slice(bytes).map_err(foreign_response)
}

fn foreign_response(error: serde_json::Error) -> CliError {
    CliError::new(format!("the response is not from a Millrace broker, or from another version: {error}"))
        .next("check the address given with --broker")
}

/// Returns the error in the body of a response, if that has one.
pub fn error_answer(bytes: &[u8]) -> Option<ErrorAnswer> {
    serde_json::from_slice(bytes).ok()
}

fn refused(status: StatusCode, bytes: &[u8]) -> CliError {
    if let Ok(ErrorBody { error_code, message }) = serde_json::from_slice(bytes) {
        let kind = match error_code {
            404 => ErrorKind::NotFound,
            409 => ErrorKind::Conflict,
            500.. => ErrorKind::Unavailable,
            _ => ErrorKind::InvalidRequest,
        };
        let next =
            (kind == ErrorKind::Unavailable).then(|| "check the nodes with `millrace cluster status`".to_owned());
        return CliError { kind: Some(kind), next, ..CliError::new(message) };
    }
    if let Some(answer) = error_answer(bytes) {
        return answer.into();
    }
    let text: String = String::from_utf8_lossy(bytes).chars().take(300).collect();
    CliError::new(format!("the broker answers {status}: {}", text.trim()))
}
