//! The `ssl.*` settings of a port or a client.
//!
//! The types of stores are not settings, because the content of a store shows its format. An empty value counts as not set, so a listener
//! can remove a key that the others have.

use super::keys::Values;
use super::{BrokerKeys, KeyError, conflict, invalid};
use millrace_plugin_types::tls::ClientAuth;
use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const PROTOCOLS: &str = "ssl.enabled.protocols";
const IDENTIFICATION: &str = "ssl.endpoint.identification.algorithm";
/// The mapping rule that makes the first common name of a certificate the name of its user. Active Directory adds a second one for the folder.
pub const COMMON_NAME: &str = r"RULE:^(?:(?:[^,\\]|\\.)*,)*?CN=((?:[^,\\]|\\.)+).*$/$1/,DEFAULT";

/// The keys that give the own certificate, the private key and the trusted certificates: Kafka's names, then librdkafka's. A key that ends
/// with `.location` names a file.
const CERTIFICATE: [&str; 4] =
    ["ssl.keystore.location", "ssl.keystore.certificate.chain", "ssl.certificate.location", "ssl.certificate.pem"];
const PRIVATE_KEY: [&str; 3] = ["ssl.keystore.key", "ssl.key.location", "ssl.key.pem"];
const TRUSTED: [&str; 4] = ["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location", "ssl.ca.pem"];
const REVOKED: &str = "ssl.crl.location";
/// The key for the certificates by which a node trusts an identity provider.
pub(super) const OF_PROVIDER: &str = "sasl.oauthbearer.truststore.location";
/// The largest store in bytes. The certificates of a whole operating system have a tenth of it.
const LARGEST_STORE: u64 = 4 << 20;

/// A file or a text with certificates or keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Store {
    key: &'static str,
    value: String,
    passwords: Vec<String>,
}

impl Store {
    /// Returns the file that a key of a node names, if it is set.
    pub(super) fn of_key(keys: &BrokerKeys, key: &'static str, password: Option<&str>) -> Option<Self> {
        let value = keys.trimmed(key)?.to_owned();
        Some(Self { key, value, passwords: password.map(str::to_owned).into_iter().collect() })
    }

    /// Returns the path, unless the content is in the setting itself.
    pub fn path(&self) -> Option<&Path> {
        self.key.ends_with(".location").then(|| Path::new(&self.value))
    }

    /// Returns the passwords that may open it.
    pub fn passwords(&self) -> &[String] {
        &self.passwords
    }

    /// Returns the name of the setting for its password.
    pub fn password_key(&self) -> &'static str {
        match self.key {
            "ssl.keystore.location" => "ssl.keystore.password or ssl.key.password",
            OF_PROVIDER => "the option ssl.truststore.password in the sasl.jaas.config of OAUTHBEARER",
            key if TRUSTED.contains(&key) => "ssl.truststore.password",
            _ => "ssl.key.password",
        }
    }

    /// Returns the content as it is now.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is too large.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let Some(path) = self.path() else { return Ok(self.value.clone().into_bytes()) };
        let mut content = Vec::new();
        if std::fs::File::open(path)?.take(LARGEST_STORE).read_to_end(&mut content)? as u64 == LARGEST_STORE {
            return Err(io::Error::other("the file has 4 MiB or more, so it is no store of certificates"));
        }
        Ok(content)
    }
}

/// Shows the setting and the path, and nothing secret.
impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path() {
            Some(path) => write!(f, "{} ({})", path.display(), self.key),
            None => f.write_str(self.key),
        }
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The TLS settings of a port or a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// The own certificate with its chain, and the private key unless that is separate.
    pub keystore: Option<Store>,
    /// The private key, if it is separate.
    pub private_key: Option<Store>,
    /// The trusted certificates. A client without them trusts those of the system.
    pub truststore: Option<Store>,
    /// `ssl.crl.location`, which only a port has.
    pub revocation_lists: Option<Store>,
    /// `ssl.client.auth`
    pub client_auth: ClientAuth,
    /// Whether `ssl.enabled.protocols` has TLS 1.2.
    pub tls12: bool,
    /// Whether `ssl.enabled.protocols` has TLS 1.3.
    pub tls13: bool,
    /// `ssl.cipher.suites`. An empty list means all.
    pub cipher_suites: Vec<String>,
    /// Whether the certificate of a server must have the name that was dialed (`ssl.endpoint.identification.algorithm`).
    pub checks_name: bool,
    /// `ssl.principal.mapping.rules`
    pub mapping_rules: String,
    /// `ssl.principal.spiffe.enable`
    pub prefers_spiffe_ids: bool,
}

impl TlsSettings {
    /// Reads the keys of one port, whose prefix is already removed.
    pub(crate) fn resolve(keys: &BrokerKeys) -> Result<Self, KeyError> {
        let settings = Self::read(&|name| keys.get(name))?;
        if settings.keystore.is_none() {
            let reason = "TLS needs a certificate and its key; set ssl.keystore.location to a PEM, PKCS#12 or JKS file";
            return Err(conflict("listeners", reason));
        }
        let prefers_spiffe_ids = keys.flag("ssl.principal.spiffe.enable")?;
        Ok(Self { revocation_lists: Store::of_key(keys, REVOKED, None), prefers_spiffe_ids, ..settings })
    }

    /// Reads the properties of a client, under the names of Kafka or of librdkafka. Other properties are ignored.
    ///
    /// # Errors
    /// Fails for a wrong value, and for keys that exclude each other. No file is read.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Self, KeyError> {
        Self::read(&|name| properties.get(name).map(String::as_str))
    }

    /// Makes the paths that are relative start at `dir`.
    #[must_use]
    pub fn relative_to(mut self, dir: &Path) -> Self {
        for store in [&mut self.keystore, &mut self.private_key, &mut self.truststore].into_iter().flatten() {
            if let Some(path) = store.path() {
                store.value = dir.join(path).display().to_string();
            }
        }
        self
    }

    /// Returns the files that the settings name.
    pub fn files(&self) -> impl Iterator<Item = PathBuf> {
        let stores =
            [&self.keystore, &self.private_key, &self.truststore, &self.revocation_lists].into_iter().flatten();
        stores.filter_map(|store| Some(store.path()?.to_owned()))
    }

    fn read<'a>(get: &dyn Fn(&str) -> Option<&'a str>) -> Result<Self, KeyError> {
        let set = |name: &str| get(name).map(str::trim).filter(|text| !text.is_empty());
        let list = |name: &str| set(name).into_iter().flat_map(|text| text.split(',')).map(str::trim);
        let store = |names: &[&'static str], passwords: &[&str]| {
            let mut given = names.iter().filter_map(|name| Some((*name, set(name)?)));
            let Some((key, value)) = given.next() else { return Ok(None) };
            if let Some((other, _)) = given.next() {
                return Err(conflict(other, format!("{key} and {other} are both set; remove one of them")));
            }
            if key.ends_with(".location") && value.contains("-----BEGIN") {
                return Err(conflict(key, format!("{key} must be the path of a file, not its content")));
            }
            let passwords = passwords.iter().filter_map(|name| set(name)).map(str::to_owned).collect();
            Ok(Some(Store { key, value: value.to_owned(), passwords }))
        };
        let keystore = store(&CERTIFICATE, &["ssl.keystore.password", "ssl.key.password"])?;
        let private_key = store(&PRIVATE_KEY, &["ssl.key.password", "ssl.keystore.password"])?;
        if let (None, Some(Store { key, .. })) = (&keystore, &private_key) {
            let reason = format!("{key} needs the certificate of the key in {} or {}", CERTIFICATE[0], CERTIFICATE[1]);
            return Err(conflict(key, reason));
        }
        let has = |protocol| set(PROTOCOLS).is_none() || list(PROTOCOLS).any(|it| it.eq_ignore_ascii_case(protocol));
        let (tls12, tls13) = (has("TLSv1.2"), has("TLSv1.3"));
        if !tls12 && !tls13 {
            let given = get(PROTOCOLS).unwrap_or_default();
            return Err(invalid(PROTOCOLS, given, "the supported protocols are TLSv1.2 and TLSv1.3"));
        }
        let checks_name = match get(IDENTIFICATION).map(|text| text.trim().to_ascii_lowercase()).as_deref() {
            None | Some("https") => true,
            Some("" | "none") => false,
            Some(other) => return Err(invalid(IDENTIFICATION, other, "write https, or nothing to accept any name")),
        };
        let client_auth = match set("ssl.client.auth") {
            None | Some("none") => ClientAuth::None,
            Some("requested") => ClientAuth::Requested,
            Some("required") => ClientAuth::Required,
            Some(other) => {
                return Err(invalid("ssl.client.auth", other, "String must be one of: required, requested, none"));
            }
        };
        Ok(Self {
            keystore,
            private_key,
            truststore: store(&TRUSTED, &["ssl.truststore.password"])?,
            revocation_lists: None,
            client_auth,
            tls12,
            tls13,
            cipher_suites: list("ssl.cipher.suites").map(str::to_owned).collect(),
            checks_name,
            mapping_rules: set("ssl.principal.mapping.rules").unwrap_or("DEFAULT").to_owned(),
            prefers_spiffe_ids: false,
        })
    }
}
