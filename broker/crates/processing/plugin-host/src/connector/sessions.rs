//! The functions of `wit/tls.wit`: the TLS configs and sessions of an instance.
//!
//! Invariants:
//! - Between two calls, a session holds only an incomplete message and the certificates of the other side. rustls limits both.
//! - Each config and session is counted in the memory of the instance for as long as it exists. A config exists while a session uses it.

use super::store::ConnectorState;
use super::types::{GuestFailure, advice};
use crate::bindings::tls as wit;
use millrace_plugin_types::tls::{Certificates, SettingNames, Stores, Verification};
use std::io::{self, Read as _, Write as _};
use std::sync::Arc;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use wasmtime::component::{
    ComponentNamedList, ComponentType, Lift, LinkerInstance, Lower, Resource, ResourceTable, ResourceType,
};
use wasmtime::{Result, StoreContextMut, bail, ensure};

/// Maximum number of configs and sessions of an instance.
const RESOURCES: usize = 512;
/// The memory that is counted for each of them.
const RESOURCE_BYTES: u64 = 128 << 10;
/// A config holds its certificates as bytes, as parsed fields and as trust anchors.
const COPIES_OF_STORES: u64 = 4;
/// Maximum number of bytes of a store, and of the argument of `encrypt` or `decrypt`.
const MOST_BYTES: usize = 1 << 20;
const LONGEST_NAME: usize = 255;
const MAX_PROTOCOLS: usize = 16;

/// The configs and sessions of an instance.
pub(super) struct Sessions {
    certificates: Option<Arc<dyn Certificates>>,
    table: ResourceTable,
    /// The config that wasi:http uses.
    https: Option<Arc<Config>>,
}

enum Side {
    Client(Arc<ClientConfig>),
    Server(Arc<ServerConfig>),
}

struct Config {
    side: Side,
    certificates: Arc<dyn Certificates>,
    trusted_setting: String,
    certificate_setting: String,
    memory: u64,
}

struct Session {
    connection: Connection,
    config: Arc<Config>,
    state: SessionState,
}

#[derive(Clone, ComponentType, Lower)]
#[component(variant)]
enum SessionState {
    #[component(name = "handshake")]
    Handshake,
    #[component(name = "open")]
    Open,
    #[component(name = "closed")]
    Closed,
    #[component(name = "failed")]
    Failed(GuestFailure),
}

#[derive(ComponentType, Lower)]
#[component(record)]
struct Received {
    data: Vec<u8>,
    reply: Vec<u8>,
    state: SessionState,
}

type ConfigHandle = Resource<Arc<Config>>;
type SessionHandle = Resource<Session>;

impl Sessions {
    pub(super) fn new(certificates: Option<Arc<dyn Certificates>>) -> Self {
        let mut table = ResourceTable::new();
        table.set_max_capacity(RESOURCES);
        Self { certificates, table, https: None }
    }
}

impl Session {
    fn decrypt(&mut self, mut bytes: &[u8]) -> io::Result<Received> {
        let mut data = Vec::with_capacity(bytes.len());
        while !bytes.is_empty() && matches!(self.state, SessionState::Handshake | SessionState::Open) {
            let processed = match self.connection.read_tls(&mut bytes) {
                Ok(_) => self.connection.process_new_packets(),
                Err(error) => Err(rustls::Error::General(error.to_string())),
            };
            // This ends with an error unless the other side has closed. What arrived before a failure is authentic.
            drop(self.connection.reader().read_to_end(&mut data));
            self.state = match processed {
                Ok(processed) if processed.peer_has_closed() => SessionState::Closed,
                Ok(_) if self.connection.is_handshaking() => SessionState::Handshake,
                Ok(_) => SessionState::Open,
                Err(error) => SessionState::Failed(self.explain(&error)),
            };
        }
        Ok(Received { data, reply: self.take_output(0)?, state: self.state.clone() })
    }

    fn explain(&self, error: &rustls::Error) -> GuestFailure {
        let Config { certificates, trusted_setting: trusted, certificate_setting: certificate, .. } = &*self.config;
        certificates.explain(error, !self.connection.is_handshaking(), SettingNames { trusted, certificate }).into()
    }

    fn encrypt(&mut self, data: &[u8]) -> Result<Vec<u8>> {
        ensure!(!self.connection.is_handshaking(), "it encrypts data before the end of the TLS handshake");
        self.connection.writer().write_all(data)?;
        Ok(self.take_output(data.len() + data.len() / 256 + 64)?)
    }

    fn take_output(&mut self, expected: usize) -> io::Result<Vec<u8>> {
        let mut output = Vec::with_capacity(expected);
        while self.connection.wants_write() {
            self.connection.write_tls(&mut output)?;
        }
        Ok(output)
    }

    fn server_end_point(&self) -> Option<Vec<u8>> {
        let Connection::Client(client) = &self.connection else { return None };
        self.config.certificates.server_end_point(client.peer_certificates()?.first()?)
    }
}

impl ConnectorState {
    /// Adds a config or a session, if the limits of the instance have room for it.
    fn add_tls<T: Send + 'static>(&mut self, resource: T, memory: u64) -> Result<Resource<T>, GuestFailure> {
        self.base.memory.take(memory).map_err(|fault| GuestFailure::retriable(advice(fault)))?;
        self.tls.table.push(resource).map_err(|_| {
            self.base.memory.give(memory);
            GuestFailure::retriable(format!(
                "the connector has {RESOURCES} TLS configs and sessions, which is the most"
            ))
        })
    }

    fn add_config(
        &mut self,
        stores: &Stores,
        make: impl FnOnce(&dyn Certificates) -> Result<Side, GuestFailure>,
    ) -> Result<ConfigHandle, GuestFailure> {
        let certificates = self.tls.certificates.clone().ok_or_else(|| GuestFailure::fatal("TLS needs a broker"))?;
        let mut memory = RESOURCE_BYTES;
        for store in [&stores.trusted, &stores.certificate, &stores.key, &stores.password] {
            let size = store.content.as_ref().map_or(0, Vec::len);
            if size > MOST_BYTES || store.setting.len() > LONGEST_NAME {
                return Err(GuestFailure::fatal(format!("{:.LONGEST_NAME$}: it has more than 1 MiB", store.setting)));
            }
            memory += COPIES_OF_STORES * size as u64;
        }
        let side = make(&*certificates)?;
        let [trusted_setting, certificate_setting] =
            [&stores.trusted, &stores.certificate].map(|it| it.setting.clone());
        self.add_tls(Arc::new(Config { side, certificates, trusted_setting, certificate_setting, memory }), memory)
    }

    fn release_config(&mut self, config: Arc<Config>) {
        self.base.memory.give(Arc::into_inner(config).map_or(0, |unused| unused.memory));
    }

    /// Begins the session of a client with `host`, or else that of a server.
    fn add_session(
        &mut self,
        config: &ConfigHandle,
        host: Option<String>,
    ) -> Result<Result<SessionHandle, GuestFailure>> {
        let config = Arc::clone(self.tls.table.get(config)?);
        let mut connection: Connection = match (&config.side, host) {
            (Side::Client(client), Some(host)) => match ServerName::try_from(host.as_str()) {
                Ok(name) => ClientConnection::new(Arc::clone(client), name.to_owned())?.into(),
                Err(_) => {
                    return Ok(Err(GuestFailure::fatal(format!("\"{host:.LONGEST_NAME$}\" is no host name for TLS"))));
                }
            },
            (Side::Server(server), None) => ServerConnection::new(Arc::clone(server))?.into(),
            _ => bail!("it begins a TLS session with the config of the other side"),
        };
        // Each call takes all the output.
        connection.set_buffer_limit(None);
        Ok(self.add_tls(Session { connection, config, state: SessionState::Handshake }, RESOURCE_BYTES))
    }
}

fn client(
    certificates: &dyn Certificates,
    stores: &Stores,
    verification: Verification,
    protocols: Vec<String>,
) -> Result<Side, GuestFailure> {
    if protocols.len() > MAX_PROTOCOLS || protocols.iter().any(|name| !(1..=LONGEST_NAME).contains(&name.len())) {
        return Err(GuestFailure::fatal(format!(
            "ALPN takes at most {MAX_PROTOCOLS} names of 1 to {LONGEST_NAME} bytes"
        )));
    }
    let mut config = certificates.client(stores, verification)?;
    config.alpn_protocols = protocols.into_iter().map(String::into_bytes).collect();
    Ok(Side::Client(Arc::new(config)))
}

fn define_function<P, R>(
    instance: &mut LinkerInstance<'_, ConnectorState>,
    name: &str,
    function: fn(&mut ConnectorState, P) -> Result<R>,
) -> Result<()>
where
    P: ComponentNamedList + Lift + 'static,
    R: ComponentNamedList + Lower + 'static,
{
    instance.func_wrap(name, move |mut store: StoreContextMut<'_, ConnectorState>, it| function(store.data_mut(), it))
}

/// Defines the interface.
pub(super) fn define(instance: &mut LinkerInstance<'_, ConnectorState>) -> Result<()> {
    instance.resource("config", ResourceType::host::<Arc<Config>>(), |mut store, index| {
        let config = store.data_mut().tls.table.delete(ConfigHandle::new_own(index))?;
        store.data_mut().release_config(config);
        Ok(())
    })?;
    define_function(
        instance,
        "[static]config.client",
        |host, (stores, checks, protocols): (wit::Stores, wit::Verification, _)| {
            let stores = stores.into();
            let checks = checks.into();
            Ok((host.add_config(&stores, |certificates| client(certificates, &stores, checks, protocols)),))
        },
    )?;
    define_function(instance, "[static]config.server", |host, (stores, auth): (wit::Stores, wit::ClientAuth)| {
        let stores = stores.into();
        let auth = auth.into();
        Ok((host.add_config(&stores, |it| Ok(Side::Server(Arc::new(it.server(&stores, auth)?)))),))
    })?;
    define_function(instance, "[method]config.use-for-https", |host, (config,): (ConfigHandle,)| {
        let config = Arc::clone(host.tls.table.get(&config)?);
        let (Side::Client(client), None) = (&config.side, &host.tls.https) else {
            bail!("it sets a second config for HTTPS, or that of a server");
        };
        host.client.tls = Some(Arc::clone(client).into());
        host.tls.https = Some(config);
        Ok(())
    })?;

    instance.resource("session", ResourceType::host::<Session>(), |mut store, index| {
        let host = store.data_mut();
        let Session { config, .. } = host.tls.table.delete(SessionHandle::new_own(index))?;
        host.base.memory.give(RESOURCE_BYTES);
        host.release_config(config);
        Ok(())
    })?;
    define_function(instance, "[static]session.connect", |host, (config, name): (ConfigHandle, String)| {
        Ok((host.add_session(&config, Some(name))?,))
    })?;
    define_function(instance, "[static]session.accept", |host, (config,): (ConfigHandle,)| {
        Ok((host.add_session(&config, None)?,))
    })?;
    define_function(instance, "[method]session.decrypt", |host, (session, bytes): (SessionHandle, Vec<u8>)| {
        ensure!(bytes.len() <= MOST_BYTES, "it decrypts more than 1 MiB at once");
        Ok((host.tls.table.get_mut(&session)?.decrypt(&bytes)?,))
    })?;
    define_function(instance, "[method]session.encrypt", |host, (session, data): (SessionHandle, Vec<u8>)| {
        ensure!(data.len() <= MOST_BYTES, "it encrypts more than 1 MiB at once");
        Ok((host.tls.table.get_mut(&session)?.encrypt(&data)?,))
    })?;
    define_function(instance, "[method]session.close", |host, (session,): (SessionHandle,)| {
        let session = host.tls.table.get_mut(&session)?;
        session.connection.send_close_notify();
        Ok((session.take_output(0)?,))
    })?;
    define_function(instance, "[method]session.server-end-point", |host, (session,): (SessionHandle,)| {
        Ok((host.tls.table.get(&session)?.server_end_point(),))
    })
}
