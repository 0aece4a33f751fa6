//! The certificates for HTTPS. A task reads them when it is opened, so it must be opened again after TLS has failed.

use crate::Url;
use millrace::connector::http::{HttpError, Request, Response, TlsRefusal};
use millrace::connector::tls::{Config, Store, Stores, Verification};
use millrace::connector::{Description, Error, Field, Problem};

/// The definition of `http.ssl.ca`.
pub const CA: Field = Field::text("http.ssl.ca", "The trusted certificates. By default those of the system.");
/// The definition of `http.ssl.certificate`.
pub const CERTIFICATE: Field = Field::text("http.ssl.certificate", "The certificate of the client.");
/// The definition of `http.ssl.key`.
pub const KEY: Field = Field::password("http.ssl.key", "The private key of the client.");
/// The definition of `http.ssl.key.password`.
pub const KEY_PASSWORD: Field = Field::password("http.ssl.key.password", "The password of that key.");

/// The settings for HTTPS.
#[derive(serde::Deserialize)]
pub struct TlsConfig {
    #[serde(rename = "http_ssl_ca")]
    ca: Option<String>,
    #[serde(rename = "http_ssl_certificate")]
    certificate: Option<String>,
    #[serde(rename = "http_ssl_key")]
    key: Option<String>,
    #[serde(rename = "http_ssl_key_password")]
    password: Option<String>,
}

impl TlsConfig {
    fn stores(&self) -> Stores<'_> {
        Stores {
            trusted: Store::new("http.ssl.ca", self.ca.as_deref()),
            certificate: Store::new("http.ssl.certificate", self.certificate.as_deref()),
            key: Store::new("http.ssl.key", self.key.as_deref()),
            password: Store::new("http.ssl.key.password", self.password.as_deref()),
        }
    }

    /// Checks that the settings fit the configured URL.
    ///
    /// # Errors
    /// Fails if there are certificates for a URL without TLS.
    pub fn check(&self, url: &Url) -> Result<(), Problem> {
        let unused = self.stores().first_set().filter(|_| !url.as_str().starts_with("https://"));
        unused.map_or(Ok(()), |field| Err(Problem::new(field, "write https:// in the URL, or remove this setting")))
    }

    /// Makes the requests of the task use the certificates. Returns false if none are set.
    ///
    /// # Errors
    /// Fails if a file cannot be read or used.
    pub fn install(&self) -> Result<bool, Error> {
        let stores = self.stores();
        if stores.first_set().is_some() {
            Config::client(&stores, Verification::Full, &[])?.use_for_https();
        }
        Ok(stores.first_set().is_some())
    }
}

/// Sends a request. If TLS fails, the error names the settings to check.
///
/// # Errors
/// Fails like [`Request::send`].
pub fn send(request: &Request<'_>) -> Result<Response, HttpError> {
    request.send().map_err(|error| match error.tls_refusal.map(advice) {
        Some(advice) => HttpError { reason: format!("{error}; {advice}"), ..error },
        None => error,
    })
}

/// Returns true if other certificates may end an error.
pub fn concerns_certificates(error: &HttpError) -> bool {
    error.tls_refusal.is_some()
}

fn advice(refusal: TlsRefusal) -> &'static str {
    match refusal {
        TlsRefusal::ByClient => "check `http.ssl.ca`, and the name and the dates in the certificate",
        TlsRefusal::ByServer => "check `http.ssl.certificate` and `http.ssl.key`",
    }
}

/// Declares the server of the URL in a setting, and the files that HTTPS needs.
pub fn describe(description: &mut Description, url: &str) {
    description.needs_url(url);
    if description.get(url).is_some_and(|url| url.starts_with("https:")) {
        description.needs_tls_files(&["http.ssl.ca", "http.ssl.certificate", "http.ssl.key"]);
    }
}
