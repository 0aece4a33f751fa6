//! The TLS configurations of connectors, made of the bytes that a guest has passed. Errors name the settings of the connector.
//!
//! An error is retriable unless somebody must change a setting or issue another certificate for this purpose. One that has expired is
//! retriable, because certificates are renewed without a change of the connector.

use crate::certificate::Certificate;
use crate::connector_trust::ConnectorTrust;
use crate::error::{describe, of_certificate};
use crate::key_pair::KeyPair;
use crate::material::default_provider;
use crate::rustls::client::Resumption;
use crate::rustls::crypto::CryptoProvider;
use crate::rustls::server::NoServerSessionStorage;
use crate::rustls::{AlertDescription, CertificateError, ClientConfig, Error, InvalidMessage, ServerConfig};
use crate::store::{self, Entries};
use crate::trust::Trust;
use millrace_plugin_types::tls::{Certificates, ClientAuth, SettingNames, Store, Stores, TlsFailure, Verification};
use std::fmt::Display;
use std::sync::{Arc, LazyLock};

static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| Arc::new(default_provider()));

/// Trusts the certificates of the system, without and with a check of the name. All connectors share them.
static OF_SYSTEM: LazyLock<Option<[Arc<Trust>; 2]>> = LazyLock::new(|| {
    let certificates = crate::client::of_system(crate::error::KAFKA_NAMES.trusted).ok()?;
    Some([false, true].map(|checks_name| Trust::new(&certificates, &PROVIDER, checks_name)))
});

/// Reads and checks the certificates of connectors.
#[derive(Clone, Copy, Debug)]
pub struct ConnectorCertificates;

fn unusable(store: &Store, reason: impl Display) -> TlsFailure {
    TlsFailure::fatal(format!("{}: {reason}", store.setting))
}

fn entries(store: &Store, password: &Store) -> Result<Entries, TlsFailure> {
    let Some(content) = &store.content else { return Ok(Entries::default()) };
    let passwords = Vec::from_iter(password.content.iter().map(|it| String::from_utf8_lossy(it).into_owned()));
    store::parse_of_guest(content, &passwords, &password.setting).map_err(|reason| unusable(store, reason))
}

/// Returns `None` if no certificates are set.
fn trust(Stores { trusted, password, .. }: &Stores, is_strict: bool) -> Result<Option<Arc<Trust>>, TlsFailure> {
    match entries(trusted, password)?.certificates {
        _ if trusted.content.is_none() => Ok(None),
        certificates if certificates.is_empty() => Err(unusable(trusted, "it has no certificate")),
        certificates => Ok(Some(Trust::new(&certificates, &PROVIDER, is_strict))),
    }
}

/// Returns `None` if neither a certificate nor a key is set.
fn key_pair(Stores { certificate, key, password, .. }: &Stores) -> Result<Option<KeyPair>, TlsFailure> {
    if certificate.content.is_none() && key.content.is_none() {
        return Ok(None);
    }
    let (mut certificates, mut keys) = (Vec::<Certificate>::new(), Vec::new());
    for store in [certificate, key] {
        let entries = entries(store, password)?;
        entries.check_keys(&password.setting).map_err(|reason| unusable(store, reason))?;
        certificates.extend(entries.certificates.into_iter().chain(entries.chains));
        keys.extend(entries.keys);
    }
    // The search compares each key with each certificate, and a guest must not hold a thread of the host for long.
    if keys.len() > 4 || certificates.len() > 16 {
        return Err(unusable(
            certificate,
            "it has more than 16 certificates or 4 keys; keep only one key with its chain",
        ));
    }
    if certificates.is_empty() {
        return Err(unusable(certificate, format_args!("set it to the certificate of {}", key.setting)));
    }
    if keys.is_empty() {
        return Err(unusable(key, format_args!("set it to the private key of {}", certificate.setting)));
    }
    let pair = KeyPair::find(&keys, &certificates).map_err(|reason| unusable(certificate, reason))?;
    match pair.chain.first().map(Certificate::check_time) {
        Some(Err(error)) => {
            let reason = of_certificate(&error, "");
            Err(TlsFailure { reason: format!("{}: the certificate {reason}", certificate.setting), retriable: true })
        }
        _ => Ok(Some(pair)),
    }
}

fn verifier(trust: Option<Arc<Trust>>) -> Arc<ConnectorTrust> {
    Arc::new(ConnectorTrust { trust, algorithms: PROVIDER.signature_verification_algorithms })
}

impl Certificates for ConnectorCertificates {
    fn client(&self, stores: &Stores, verification: Verification) -> Result<ClientConfig, TlsFailure> {
        let checks_name = verification == Verification::Full;
        let of_system = || match &*OF_SYSTEM {
            Some([any_name, own_name]) => Ok(Arc::clone(if checks_name { own_name } else { any_name })),
            None => Err(unusable(&stores.trusted, "set it, because the system has no trusted certificates")),
        };
        let trust = match verification {
            Verification::None => None,
            Verification::Authority | Verification::Full => {
                Some(trust(stores, checks_name)?.map_or_else(of_system, Ok)?)
            }
        };
        let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER)).with_safe_default_protocol_versions();
        let builder = builder.map_err(TlsFailure::fatal)?.dangerous().with_custom_certificate_verifier(verifier(trust));
        let mut config = match key_pair(stores)? {
            Some(pair) => builder.with_client_cert_resolver(pair.resolver()),
            None => builder.with_no_client_auth(),
        };
        // A session that is resumed has no check of the certificates.
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    fn server(&self, stores: &Stores, client_auth: ClientAuth) -> Result<ServerConfig, TlsFailure> {
        let pair = key_pair(stores)?.ok_or_else(|| unusable(&stores.certificate, "a server needs a certificate"))?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&PROVIDER)).with_safe_default_protocol_versions();
        let builder = builder.map_err(TlsFailure::fatal)?;
        let builder = if client_auth == ClientAuth::None {
            builder.with_no_client_auth()
        } else {
            // The public authorities would admit whoever has a certificate for any domain.
            let missing = || unusable(&stores.trusted, "set it to the authority of the clients' certificates");
            let trust = trust(stores, client_auth == ClientAuth::Required)?.ok_or_else(missing)?;
            builder.with_client_cert_verifier(verifier(Some(trust)))
        };
        let mut config = builder.with_cert_resolver(pair.resolver());
        // A client that only writes would also leave tickets unread, and its last data would be lost with the reset of the connection.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        Ok(config)
    }

    fn explain(&self, error: &Error, is_open: bool, names: SettingNames<'_>) -> TlsFailure {
        use AlertDescription as Alert;
        let (reason, retriable) = match error {
            Error::InvalidCertificate(cause) => (
                describe(error, names),
                matches!(cause, CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. }),
            ),
            Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
                match is_open {
                    true => ("it has sent bytes that are not TLS".to_owned(), true),
                    false => ("it does not speak TLS; check the port".to_owned(), false),
                }
            }
            Error::PeerIncompatible(_) | Error::AlertReceived(Alert::ProtocolVersion | Alert::InsufficientSecurity) => {
                ("it supports neither TLS 1.3 nor TLS 1.2 with ECDHE and GCM or ChaCha20".to_owned(), false)
            }
            Error::AlertReceived(Alert::HandshakeFailure) => {
                let reason = "it has refused the handshake: it has no cipher in common with this side, or requires a certificate";
                (format!("{reason} in {}", names.certificate), false)
            }
            Error::AlertReceived(Alert::NoApplicationProtocol) => {
                ("it accepts none of the protocols that were offered with ALPN".to_owned(), false)
            }
            Error::AlertReceived(
                Alert::CertificateRequired
                | Alert::UnknownCA
                | Alert::DecryptError
                | Alert::BadCertificate
                | Alert::CertificateUnknown
                | Alert::CertificateRevoked
                | Alert::UnsupportedCertificate,
            ) => (describe(error, names), false),
            _ => (describe(error, names), true),
        };
        TlsFailure { reason: format!("TLS has failed: {reason}"), retriable }
    }

    fn server_end_point(&self, certificate: &[u8]) -> Option<Vec<u8>> {
        crate::hash::server_end_point(certificate)
    }
}
