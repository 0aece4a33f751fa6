//! The settings of TLS. They have the names of the JDBC driver after `database.` or `connection.`, and the meanings of libpq.

use millrace::connector::tls::{Config, Store, Stores, Verification};
use millrace::connector::{Description, Error, Problem};
use serde::Deserialize;

/// The documentation of `sslmode`.
pub const MODE: &str =
    "disable, allow, prefer, require, verify-ca or verify-full. Only verify-ca and verify-full are sure of the server.";
/// The documentation of `sslrootcert`.
pub const ROOT: &str = "The trusted certificates: a file, PEM text, or system.";
/// The documentation of `sslcert`.
pub const CERTIFICATE: &str = "The certificate of the client: a file, or PEM text.";
/// The documentation of `sslkey`.
pub const KEY: &str = "The private key of the client: a file with PEM, DER or PKCS#12, or PEM text.";
/// The documentation of `sslpassword`.
pub const PASSWORD: &str = "The password of an encrypted key.";
/// The documentation of `channelBinding`.
pub const BINDING: &str =
    "disable, prefer or require: whether SCRAM proves that nobody is between the client and the server.";

/// The value of `sslrootcert` for the certificates of the system.
const SYSTEM: &str = "system";

/// The settings as the operator has written them.
#[derive(Clone, Default, Deserialize)]
pub struct TlsSettings {
    #[serde(skip)]
    prefix: &'static str,
    #[serde(alias = "database_sslmode", alias = "connection_sslmode")]
    mode: Option<String>,
    #[serde(alias = "database_sslrootcert", alias = "connection_sslrootcert")]
    root: Option<String>,
    #[serde(alias = "database_sslcert", alias = "connection_sslcert")]
    certificate: Option<String>,
    #[serde(alias = "database_sslkey", alias = "connection_sslkey")]
    key: Option<String>,
    #[serde(alias = "database_sslpassword", alias = "connection_sslpassword")]
    key_password: Option<String>,
    #[serde(alias = "database_channelBinding", alias = "connection_channelBinding")]
    binding: Option<String>,
}

/// The values of `sslmode`, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The values of `channelBinding`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    Disable,
    Prefer,
    Require,
}

fn given(value: &Option<String>) -> Option<&str> {
    value.as_deref().map(str::trim).filter(|text| !text.is_empty())
}

impl TlsSettings {
    /// Returns the settings with the beginning of their names, such as `database.`, for errors.
    pub fn named(&self, prefix: &'static str) -> Self {
        Self { prefix, ..self.clone() }
    }

    /// Returns the first setting that cannot be used.
    pub fn problem(&self) -> Option<Problem> {
        self.rules().err()
    }

    pub(crate) fn name(&self, setting: &str) -> String {
        format!("{}{setting}", self.prefix)
    }

    pub(crate) fn rules(&self) -> Result<(Mode, Binding), Problem> {
        let problem = |setting, reason: &str| Err(Problem::new(&self.name(setting), reason));
        let binding = match given(&self.binding).map(str::to_ascii_lowercase).as_deref() {
            Some("disable") => Binding::Disable,
            Some("prefer") | None => Binding::Prefer,
            Some("require") => Binding::Require,
            Some(_) => return problem("channelBinding", "write disable, prefer or require"),
        };
        let root = given(&self.root);
        let mode = match given(&self.mode).map(str::to_ascii_lowercase).as_deref() {
            Some("disable") => Mode::Disable,
            Some("allow") => Mode::Allow,
            Some("prefer") => Mode::Prefer,
            Some("require") => Mode::Require,
            Some("verify-ca") => Mode::VerifyCa,
            Some("verify-full") => Mode::VerifyFull,
            Some(_) => return problem("sslmode", "write disable, allow, prefer, require, verify-ca or verify-full"),
            None if root == Some(SYSTEM) => Mode::VerifyFull,
            None if root.or(given(&self.certificate)).or(given(&self.key)).is_some() => Mode::Prefer,
            // A config without any setting of TLS connects without it, wherever the server accepts that.
            None => Mode::Allow,
        };
        // Anybody can get a certificate from an authority of the system, so only the name proves something.
        match (mode, root, binding) {
            (Mode::VerifyCa, None, _) => {
                problem("sslrootcert", "verify-ca needs it; or write verify-full, which trusts the system")
            }
            (_, Some(SYSTEM), _) if mode != Mode::VerifyFull => {
                problem("sslmode", "write verify-full, because sslrootcert is system")
            }
            (Mode::Disable, _, Binding::Require) => {
                problem("sslmode", "write require, because channelBinding needs TLS")
            }
            (_, _, Binding::Require) => Ok((mode.max(Mode::Require), binding)),
            _ => Ok((mode, binding)),
        }
    }

    /// Reads the files. With trusted certificates, each mode checks the issuer of the server's certificate.
    pub(crate) fn config(&self, mode: Mode) -> Result<Config, Error> {
        let [root, certificate, key, password] =
            ["sslrootcert", "sslcert", "sslkey", "sslpassword"].map(|it| self.name(it));
        let stores = Stores {
            trusted: Store::new(&root, given(&self.root).filter(|root| *root != SYSTEM)),
            certificate: Store::new(&certificate, self.certificate.as_deref()),
            key: Store::new(&key, self.key.as_deref()),
            password: Store::new(&password, self.key_password.as_deref()),
        };
        let verification = match mode {
            Mode::VerifyFull => Verification::Full,
            _ if stores.trusted.is_set() => Verification::Authority,
            _ => Verification::None,
        };
        Config::client(&stores, verification, &["postgresql".to_owned()])
    }
}

/// Declares the files that TLS needs. The names of the settings begin with `prefix`.
pub fn describe(description: &mut Description, prefix: &str) {
    if description.get(&format!("{prefix}sslmode")).is_some_and(|mode| !["disable", "allow"].contains(&mode)) {
        let settings = ["sslrootcert", "sslcert", "sslkey"].map(|name| format!("{prefix}{name}"));
        description.needs_tls_files(&settings.each_ref().map(String::as_str));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(settings: &[(&str, &str)]) -> Result<Mode, String> {
        let settings = Vec::from_iter(settings.iter().map(|(name, value)| (format!("database.{name}"), value)));
        let settings: TlsSettings = millrace::connector::read_config(&[], &settings).unwrap();
        settings.named("database.").rules().map(|(mode, _)| mode).map_err(|problem| problem.field)
    }

    #[test]
    fn the_other_settings_decide_about_a_mode_that_is_not_set() {
        assert_eq!(mode(&[]), Ok(Mode::Allow));
        assert_eq!(mode(&[("sslcert", "/c")]), Ok(Mode::Prefer));
        assert_eq!(mode(&[("sslrootcert", "system")]), Ok(Mode::VerifyFull));
        assert_eq!(mode(&[("channelBinding", "require")]), Ok(Mode::Require));
    }

    #[test]
    fn settings_that_would_prove_less_than_they_seem_to_are_refused() {
        assert_eq!(mode(&[("sslmode", "verify-ca")]), Err("database.sslrootcert".into()));
        for other in [("sslrootcert", "system"), ("channelBinding", "require")] {
            assert_eq!(mode(&[("sslmode", "disable"), other]), Err("database.sslmode".into()));
        }
        assert_eq!(mode(&[("sslmode", "verify-ca"), ("sslrootcert", "system")]), Err("database.sslmode".into()));
        assert_eq!(mode(&[("sslmode", "verify_full")]), Err("database.sslmode".into()));
    }
}
