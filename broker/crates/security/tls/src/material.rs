//! The content of the stores that some settings name, at one moment.

use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::key_pair::KeyPair;
use crate::revocations::Revocations;
use crate::rustls::crypto::{CryptoProvider, ring};
use crate::rustls::{SupportedCipherSuite, SupportedProtocolVersion, version};
use crate::store::{self, Entries};
use millrace_config::kafka_keys::{Store, TlsSettings};
use std::sync::Arc;

/// Settings with the bytes of their stores. Two values are equal if no file has changed between them.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("{settings:?}")]
pub struct Material {
    pub(crate) settings: TlsSettings,
    keystore: Vec<u8>,
    private_key: Vec<u8>,
    truststore: Vec<u8>,
    revocation_lists: Vec<u8>,
}

impl Material {
    /// Reads the files, without looking into them. It blocks.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn read(settings: &TlsSettings) -> Result<Self, TlsError> {
        let read = |store: &Option<Store>| match store {
            Some(store) => store.read().map_err(|error| TlsError::of_store(store, error.to_string())),
            None => Ok(Vec::new()),
        };
        Ok(Self {
            settings: settings.clone(),
            keystore: read(&settings.keystore)?,
            private_key: read(&settings.private_key)?,
            truststore: read(&settings.truststore)?,
            revocation_lists: read(&settings.revocation_lists)?,
        })
    }

    /// Returns the own key with its certificate, which is valid now.
    pub(crate) fn key_pair(&self) -> Result<Option<KeyPair>, TlsError> {
        let Some(store) = &self.settings.keystore else { return Ok(None) };
        let own = entries(store, &self.keystore)?;
        own.check_keys(store.password_key()).map_err(|reason| TlsError::of_store(store, reason))?;
        let Entries { mut certificates, chains, mut keys, .. } = own;
        certificates.extend(chains);
        if let Some(separate) = &self.settings.private_key {
            keys = entries(separate, &self.private_key)?.keys;
            if keys.is_empty() {
                return Err(TlsError::of_store(separate, "it has no private key"));
            }
        }
        let pair = KeyPair::find(&keys, &certificates).map_err(|reason| TlsError::of_store(store, reason))?;
        match pair.chain.first().and_then(|own| Some((own, own.invalidity()?))) {
            Some((own, reason)) => Err(TlsError::of_store(store, format!("the certificate {:?} {reason}", own.name()))),
            None => Ok(Some(pair)),
        }
    }

    pub(crate) fn error_of_keystore(&self, reason: String) -> TlsError {
        match &self.settings.keystore {
            Some(store) => TlsError::of_store(store, reason),
            None => TlsError::of_setting("ssl.keystore.location", reason),
        }
    }

    /// Returns the certificates of the trust store, if there is one.
    pub(crate) fn trusted(&self) -> Result<Option<Vec<Certificate>>, TlsError> {
        let Some(store) = &self.settings.truststore else { return Ok(None) };
        match entries(store, &self.truststore)?.certificates {
            certificates if certificates.is_empty() => Err(TlsError::of_store(store, "it has no certificate")),
            certificates => Ok(Some(certificates)),
        }
    }

    /// Returns the revoked certificates. `trusted` are the authorities whose signatures of lists can be checked.
    pub(crate) fn revocations(&self, trusted: &[Certificate]) -> Result<Arc<Revocations>, TlsError> {
        let Some(store) = &self.settings.revocation_lists else { return Ok(Arc::default()) };
        let parsed = Revocations::parse(&self.revocation_lists, trusted);
        parsed.map(Arc::new).map_err(|reason| TlsError::of_store(store, reason))
    }

    /// Returns the cryptography with the permitted ciphers, in the order of preference.
    pub(crate) fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = default_provider();
        let listed = &self.settings.cipher_suites;
        let position = |suite: &SupportedCipherSuite| listed.iter().position(|it| *it == name(suite));
        if !listed.is_empty() {
            provider.cipher_suites.retain(|suite| position(suite).is_some());
            provider.cipher_suites.sort_by_key(position);
        }
        Arc::new(provider)
    }

    pub(crate) fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let all = [(self.settings.tls13, &version::TLS13), (self.settings.tls12, &version::TLS12)];
        all.into_iter().filter_map(|(is_enabled, version)| is_enabled.then_some(version)).collect()
    }
}

/// Returns the cryptography with all ciphers.
pub(crate) fn default_provider() -> CryptoProvider {
    #[expect(deprecated, reason = "ring has no post-quantum key exchange, but the alternative is a large C library")]
    let mut provider = ring::default_provider();
    // AES-128 has ten rounds where AES-256 has fourteen.
    provider.cipher_suites.sort_by_key(|suite| !name(suite).contains("AES_128"));
    provider
}

/// Returns the error for settings that leave no cipher.
pub(crate) fn no_cipher() -> TlsError {
    let names: Vec<_> = ring::ALL_CIPHER_SUITES.iter().map(name).collect();
    let reason = format!("it has no cipher for ssl.enabled.protocols; the supported ones are {}", names.join(", "));
    TlsError::of_setting("ssl.cipher.suites", reason)
}

/// Returns the name in the registry of IANA, which Java uses.
fn name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn entries(store: &Store, content: &[u8]) -> Result<Entries, TlsError> {
    store::parse(content, store.passwords(), store.password_key()).map_err(|error| {
        let reason = store.path().map_or_else(|| error.to_string(), |path| error.text_for(&path.display().to_string()));
        TlsError::of_store(store, reason)
    })
}
