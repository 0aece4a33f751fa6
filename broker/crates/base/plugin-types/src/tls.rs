//! The values of `wit/tls.wit`, and what the host needs from a crate that knows certificates.

use std::fmt;
use tokio_rustls::rustls::{ClientConfig, Error, ServerConfig};

/// A setting with certificates, a key or a password.
pub struct Store {
    /// The name of the setting.
    pub setting: String,
    /// Its content, if it is set.
    pub content: Option<Vec<u8>>,
}

/// The certificates and keys that a guest has passed.
pub struct Stores {
    /// The certificates that it trusts.
    pub trusted: Store,
    /// Its own certificate with the issuers.
    pub certificate: Store,
    /// Its private key.
    pub key: Store,
    /// The password of the others.
    pub password: Store,
}

/// What a client checks of the server's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verification {
    /// Nothing.
    None,
    /// Its issuer and its validity.
    Authority,
    /// Also its name.
    Full,
}

/// Whether a server asks for the certificate of a client (`ssl.client.auth`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientAuth {
    /// It does not.
    None,
    /// It does, and accepts a client without one.
    Requested,
    /// It does, and refuses a client without one.
    Required,
}

/// The names of the settings that the explanation of a failed session refers to.
#[derive(Clone, Copy, Debug)]
pub struct SettingNames<'a> {
    /// The setting for the trusted certificates.
    pub trusted: &'a str,
    /// The setting for the own certificate.
    pub certificate: &'a str,
}

/// The reason why a configuration cannot be made, or why a session has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFailure {
    /// The reason, for the operator.
    pub reason: String,
    /// Whether another attempt may succeed without an operator.
    pub retriable: bool,
}

impl TlsFailure {
    /// Returns a failure that needs an operator.
    pub fn fatal(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), retriable: false }
    }
}

/// Reads and checks the certificates of guests. It gets only bytes, and must not open a file that a guest names.
pub trait Certificates: fmt::Debug + Send + Sync {
    /// Returns the configuration of a client.
    ///
    /// # Errors
    /// Fails if a store cannot be used.
    fn client(&self, stores: &Stores, verification: Verification) -> Result<ClientConfig, TlsFailure>;

    /// Returns the configuration of a server.
    ///
    /// # Errors
    /// Fails if a store is missing or cannot be used.
    fn server(&self, stores: &Stores, client_auth: ClientAuth) -> Result<ServerConfig, TlsFailure>;

    /// Returns the cause and the next step for the error of a session. `is_open` tells whether its handshake had ended.
    fn explain(&self, error: &Error, is_open: bool, names: SettingNames<'_>) -> TlsFailure;

    /// Returns the channel binding `tls-server-end-point` for a certificate in DER.
    fn server_end_point(&self, certificate: &[u8]) -> Option<Vec<u8>>;
}
