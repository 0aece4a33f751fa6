//! The side of TLS that accepts.

use crate::certificate::Certificate;
use crate::error::TlsError;
use crate::mapping::Mapping;
use crate::material::{Material, no_cipher};
use crate::revocations::Revocations;
use crate::rustls::ServerConfig;
use crate::rustls::pki_types::ServerName;
use crate::rustls::server::NoServerSessionStorage;
use crate::trust::{self, Trust};
use millrace_config::kafka_keys::ClientAuth;
use std::sync::{Arc, Once};

/// The configuration of a TLS port.
#[derive(Debug)]
pub struct Server {
    config: Arc<ServerConfig>,
    own: Certificate,
    /// The issuers of the own certificate that the stores have.
    issuers: Vec<Certificate>,
    mapping: Mapping,
    prefers_spiffe_ids: bool,
    /// Logs that a SPIFFE id is not used.
    spiffe_warning: Once,
    pub(crate) revocations: Arc<Revocations>,
}

impl Server {
    /// Makes the configuration.
    ///
    /// # Errors
    /// Fails if a store or a rule cannot be used, or the certificate is not valid now.
    pub fn of(material: &Material) -> Result<Self, TlsError> {
        let (settings, provider) = (&material.settings, material.provider());
        let missing = |key| TlsError::of_setting(key, "it is not set");
        let pair = material.key_pair()?.ok_or_else(|| missing("ssl.keystore.location"))?;
        let (own, issuers) = pair.chain.split_first().ok_or_else(|| missing("ssl.keystore.location"))?;
        let trusted = material.trusted()?;
        let revocations = material.revocations(trusted.as_deref().unwrap_or_default())?;
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder.with_protocol_versions(&material.versions()).map_err(|_| no_cipher())?;
        let builder = match (settings.client_auth, &trusted) {
            (ClientAuth::None, _) => builder.with_no_client_auth(),
            // Java would trust the public authorities, and so whoever has a certificate for any domain.
            (_, None) => {
                let reason = "this port checks the certificates of others; set it to the file of their authority";
                return Err(TlsError::of_setting("ssl.truststore.location", reason));
            }
            (auth, Some(trusted)) => {
                let trust = Trust::without(Arc::clone(&revocations), trusted, &provider, auth == ClientAuth::Required);
                builder.with_client_cert_verifier(trust)
            }
        };
        let mut config = builder.with_cert_resolver(pair.resolver());
        config.ignore_client_order = true;
        // A session that is resumed has no check of the certificates.
        (config.session_storage, config.send_tls13_tickets) = (Arc::new(NoServerSessionStorage {}), 0);
        let mapping = Mapping::parse(&settings.mapping_rules)
            .map_err(|reason| TlsError::of_setting("ssl.principal.mapping.rules", reason))?;
        // A root that was renewed is in the store twice.
        let roots = trusted.iter().flatten().filter(|it| it.subject == issuers.last().unwrap_or(own).issuer);
        let issuers = issuers.iter().chain(roots.max_by_key(|root| root.not_after)).cloned().collect();
        Ok(Self {
            config: Arc::new(config),
            own: own.clone(),
            issuers,
            mapping,
            prefers_spiffe_ids: settings.prefers_spiffe_ids,
            spiffe_warning: Once::new(),
            revocations,
        })
    }

    /// Returns the configuration for a new connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Returns the port's own certificate.
    pub const fn certificate(&self) -> &Certificate {
        &self.own
    }

    /// Returns the one that expires first among the own certificate and its issuers.
    pub fn first_to_expire(&self) -> &Certificate {
        self.issuers.iter().fold(&self.own, |first, it| if it.not_after < first.not_after { it } else { first })
    }

    /// Returns the issuer of a revocation list that should have been replaced by now, and that time in seconds since 1970.
    pub fn overdue_list(&self) -> Option<(&str, i64)> {
        self.revocations.next_update().filter(|(_, due)| *due < crate::certificate::now())
    }

    /// Returns true if the own certificate is valid for a host name or an address.
    pub fn is_for(&self, host: &str) -> bool {
        ServerName::try_from(host).is_ok_and(|name| trust::is_for(&self.own, &name))
    }

    /// Returns the name of the user whose certificate this is, without `User:`.
    ///
    /// # Errors
    /// Fails with the reason if the rules give it no name.
    pub(crate) fn user(&self, certificate: &Certificate) -> Result<String, String> {
        let spiffe_id = certificate.spiffe_id();
        let subject = spiffe_id.filter(|_| self.prefers_spiffe_ids).unwrap_or_else(|| certificate.name());
        if spiffe_id.is_some_and(|id| id != subject) && !subject.contains("CN=") {
            self.spiffe_warning.call_once(|| {
                tracing::warn!(
                    ?subject,
                    ?spiffe_id,
                    "all certificates with this subject are one user; ssl.principal.spiffe.enable uses their SPIFFE ids"
                );
            });
        }
        let name = match certificate.subject.is_empty() && certificate.uri.is_none() {
            true => self.mapping.apply_without_subject(subject),
            false => self.mapping.apply(subject),
        };
        name.filter(|name| !name.is_empty())
            .ok_or_else(|| format!("ssl.principal.mapping.rules gives no name to its certificate {subject:?}"))
    }
}
