//! The settings of TLS.

use millrace::connector::tls::{Config, Store, Stores, Verification};
use millrace::connector::{Description, Error, Field, Problem};

/// The definition of `mqtt.ssl.ca`.
pub const CA: Field =
    Field::text("mqtt.ssl.ca", "The trusted certificates: a file, or PEM text. The default is those of the system.");
/// The definition of `mqtt.ssl.certificate`.
pub const CERTIFICATE: Field =
    Field::text("mqtt.ssl.certificate", "The certificate of the client: a file, or PEM text.");
/// The definition of `mqtt.ssl.key`.
pub const KEY: Field = Field::password("mqtt.ssl.key", "The private key of the client: a file, or PEM text.");
/// The definition of `mqtt.ssl.key.password`.
pub const KEY_PASSWORD: Field = Field::password("mqtt.ssl.key.password", "The password of an encrypted key.");
/// The definition of `mqtt.ssl.verify`.
pub const VERIFY: Field = Field::text(
    "mqtt.ssl.verify",
    "What is checked of the server's certificate: full, ca for all but its name, or none.",
)
.default("full");
/// The definition of `mqtt.ssl.alpn`.
pub const ALPN: Field =
    Field::texts("mqtt.ssl.alpn", "The protocols that the client offers with ALPN, such as mqtt.").default("");

#[derive(Clone, serde::Deserialize)]
pub(crate) struct TlsSettings {
    mqtt_ssl_ca: Option<String>,
    mqtt_ssl_certificate: Option<String>,
    mqtt_ssl_key: Option<String>,
    mqtt_ssl_key_password: Option<String>,
    mqtt_ssl_verify: String,
    mqtt_ssl_alpn: Vec<String>,
}

impl TlsSettings {
    fn stores(&self) -> Stores<'_> {
        Stores {
            trusted: Store::new("mqtt.ssl.ca", self.mqtt_ssl_ca.as_deref()),
            certificate: Store::new("mqtt.ssl.certificate", self.mqtt_ssl_certificate.as_deref()),
            key: Store::new("mqtt.ssl.key", self.mqtt_ssl_key.as_deref()),
            password: Store::new("mqtt.ssl.key.password", self.mqtt_ssl_key_password.as_deref()),
        }
    }

    fn verification(&self) -> Result<Verification, Problem> {
        match self.mqtt_ssl_verify.trim().to_ascii_lowercase().as_str() {
            "full" => Ok(Verification::Full),
            "ca" if self.stores().trusted.is_set() => Ok(Verification::Authority),
            "ca" => {
                Err(Problem::new("mqtt.ssl.ca", "set it, because anybody can get a certificate that the system trusts"))
            }
            "none" => Ok(Verification::None),
            _ => Err(Problem::new("mqtt.ssl.verify", "write full, ca or none")),
        }
    }

    /// Returns the settings if the URI demands TLS. Fails if it does not although there are certificates.
    pub(crate) fn checked(&self, is_tls: bool) -> Result<Option<Self>, Problem> {
        match self.stores().first_set() {
            _ if is_tls => self.verification().map(|_| Some(self.clone())),
            Some(setting) => {
                Err(Problem::new("mqtt.server.uri", format!("write ssl://HOST:PORT, or remove `{setting}`")))
            }
            None => Ok(None),
        }
    }

    /// Reads the files.
    pub(crate) fn config(&self) -> Result<Config, Error> {
        Config::client(&self.stores(), self.verification()?, &self.mqtt_ssl_alpn)
    }
}

/// Declares the server, and the files that TLS needs.
pub fn describe(description: &mut Description) {
    const URI: &str = "mqtt.server.uri";
    description.needs_url(URI);
    if description.get(URI).is_some_and(|uri| uri.starts_with("ssl:") || uri.starts_with("mqtts:")) {
        description.needs_tls_files(&["mqtt.ssl.ca", "mqtt.ssl.certificate", "mqtt.ssl.key"]);
    }
}
