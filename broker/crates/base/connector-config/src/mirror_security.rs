//! The settings with which a mirror connects to its other cluster: those of a Kafka client, after `source.cluster.` or
//! `target.cluster.`.

use super::Resolved;
use super::fields::field;
use millrace_config::HostPort;
use millrace_config::client::{ClientSecurity, Login, SECRET_KEYS, TokenSource, is_security_key};
use millrace_config::kafka_keys::list_items;
use millrace_metadata::Settings;
use millrace_plugin_types::{Address, Field, FieldProblem, FieldType};
use millrace_secrets::{has_references, without};
use std::io;
use std::path::{Component, Path, PathBuf};
use thiserror::Error;

const PROTOCOL: &str = "security.protocol";

/// The reason why a task of a mirror cannot reach the other cluster or its registry from this node. It has no secret.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum MirrorAccessError {
    #[error("{}", .0.first().map(|first| format!("{}: {}", first.field, first.reason)).unwrap_or_default())]
    Settings(Vec<FieldProblem>),
    #[error("{file}: {source}")]
    Unreadable { file: String, source: io::Error },
    #[error("grants.read: {file} is not a file in these directories")]
    NotGranted { file: String },
}

impl MirrorAccessError {
    /// Returns the error for these problems of a config. Their reasons may quote its secrets.
    pub(super) fn of(config: &Resolved, mut problems: Vec<FieldProblem>) -> Self {
        for problem in &mut problems {
            problem.reason = without(&config.secrets, &problem.reason);
        }
        Self::Settings(problems)
    }
}

/// Returns the beginning of the keys of the other cluster.
const fn prefix(is_inbound: bool) -> &'static str {
    if is_inbound { "source.cluster." } else { "target.cluster." }
}

/// Returns the definitions of the settings. Those of the type `Password` are hidden wherever a config is shown.
pub(super) fn fields() -> impl Iterator<Item = Field> {
    let public = [
        (PROTOCOL, "The protocol of that cluster: PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL."),
        ("ssl.", "The stores and the other TLS settings of a Kafka client."),
        ("sasl.", "The mechanism and the other SASL settings of a Kafka client."),
        ("https.ca.location", "The certificates by which the identity provider is trusted."),
    ];
    let public = public.into_iter().map(|(key, text)| (key, FieldType::Text, text));
    // The first two of these can have the private key before the chain.
    let secret = ["ssl.keystore.certificate.chain", "ssl.certificate.pem"].into_iter().chain(SECRET_KEYS);
    let all = public.chain(secret.map(|key| (key, FieldType::Password, "As for a Kafka client.")));
    all.flat_map(|(key, kind, text)| {
        [true, false]
            .map(|is_inbound| Field { name: format!("{}{key}", prefix(is_inbound)), ..field(&(key, kind, None, text)) })
    })
}

/// Returns the reason to refuse a key that chooses a protocol for something else than the other cluster.
pub(super) fn misplaced_protocol(key: &str, text: &str, is_inbound: bool) -> Option<String> {
    let own = format!("{}{PROTOCOL}", prefix(is_inbound));
    (key.ends_with(PROTOCOL) && key != own && !text.trim().eq_ignore_ascii_case("PLAINTEXT"))
        .then(|| format!("has no effect; the mirror connects only to the other cluster, by {own}"))
}

/// Reads the settings of a config that is stored with references to its secrets, and `resolved` with their values.
///
/// # Errors
/// Fails with the settings that are wrong, or that need a grant which the config lacks.
pub fn mirror_security(
    stored: &Settings,
    resolved: &Settings,
    is_inbound: bool,
) -> Result<ClientSecurity, Vec<FieldProblem>> {
    let prefix = prefix(is_inbound);
    let problem = |field: &str, reason: String| vec![FieldProblem::new(field.to_owned(), reason)];
    let own = |key: &str| key.strip_prefix(prefix).filter(|key| is_security_key(key)).map(str::to_owned);
    let is_shown = |key: &str| [".location", ".url", ".protocol"].iter().any(|end| key.ends_with(end));
    if let Some((key, _)) =
        stored.iter().find(|(key, text)| own(key).is_some() && is_shown(key) && has_references(text))
    {
        return Err(problem(key, "cannot refer to a secret, because its value is shown in errors".to_owned()));
    }
    let settings = resolved.iter().filter_map(|(key, text)| Some((own(key)?, text.clone()))).collect();
    let security = ClientSecurity::read(&settings).map_err(|problems| {
        Vec::from_iter(problems.into_iter().map(|it| FieldProblem { field: format!("{prefix}{}", it.field), ..it }))
    })?;
    check_files(stored, security.files()).map_err(|problem| vec![problem])?;
    if let Some(Login::Bearer { source: TokenSource::Endpoint(endpoint), .. }) = &security.login {
        check_network(stored, &endpoint.url.address, "the identity provider").map_err(|problem| vec![problem])?;
    }
    Ok(security)
}

fn granted<'a>(stored: &'a Settings, key: &str) -> impl Iterator<Item = &'a str> {
    list_items(stored.get(key).map_or("", String::as_str))
}

/// Fails for a file that is in no granted directory.
pub(super) fn check_files(stored: &Settings, files: impl IntoIterator<Item = PathBuf>) -> Result<(), FieldProblem> {
    let is_granted = |file: &Path| {
        file.components().all(|part| part != Component::ParentDir)
            && granted(stored, "grants.read").any(|dir| file.starts_with(dir))
    };
    let Some(file) = files.into_iter().find(|file| !is_granted(file)) else { return Ok(()) };
    let reason = format!("{} is in none of these directories: write its whole path, and grant one", file.display());
    Err(FieldProblem::new("grants.read".to_owned(), reason))
}

/// Like [`check_files`], after the links on this node were followed. It blocks.
pub(super) fn check_real_files(
    config: &Resolved,
    files: impl IntoIterator<Item = PathBuf>,
) -> Result<(), MirrorAccessError> {
    for path in files {
        let file = without(&config.secrets, &path.to_string_lossy());
        match std::fs::canonicalize(&path) {
            Ok(real) if real.is_file() && config.grants.read.iter().any(|dir| real.starts_with(dir)) => {}
            Ok(_) => return Err(MirrorAccessError::NotGranted { file }),
            Err(source) => return Err(MirrorAccessError::Unreadable { file, source }),
        }
    }
    Ok(())
}

/// Fails if the address of a server is not granted.
pub(super) fn check_network(stored: &Settings, address: &HostPort, server: &str) -> Result<(), FieldProblem> {
    let address = address.to_string();
    let parse = |text: &str| text.parse::<Address>().ok();
    match granted(stored, "grants.network").any(|text| parse(text) == parse(&address)) {
        true => Ok(()),
        false => Err(FieldProblem::new("grants.network".to_owned(), format!("{address} is missing: grant {server}"))),
    }
}

/// Like [`mirror_security`], for a task that starts on this node, where links may lead out of the grants. It blocks.
/// Returns `None` for the protocol PLAINTEXT, with which a stored config can have any other keys.
///
/// # Errors
/// Fails with the first problem, without secrets.
pub fn granted_security(
    stored: &Settings,
    config: &Resolved,
    is_inbound: bool,
) -> Result<Option<ClientSecurity>, MirrorAccessError> {
    let protocol = stored.get(&format!("{}{PROTOCOL}", prefix(is_inbound))).map_or("", |text| text.trim());
    if protocol.is_empty() || protocol.eq_ignore_ascii_case("PLAINTEXT") {
        return Ok(None);
    }
    if !config.problems.is_empty() {
        return Err(MirrorAccessError::of(config, config.problems.clone()));
    }
    let security = mirror_security(stored, &config.settings, is_inbound);
    let security = security.map_err(|problems| MirrorAccessError::of(config, problems))?;
    check_real_files(config, security.files())?;
    Ok(Some(security))
}

/// Returns true if a key decides who gets the password of a mirror, or whether it is encrypted on its way.
pub(super) fn guards_password(key: &str) -> bool {
    [true, false].into_iter().filter_map(|is_inbound| key.strip_prefix(prefix(is_inbound))).any(is_security_key)
        || key.starts_with(super::mirror_schemas::REGISTRY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ConnectorPolicy;

    fn config(pairs: &[(&str, &str)]) -> Settings {
        let named =
            |key: &str| if key.starts_with("grants.") { key.to_owned() } else { format!("source.cluster.{key}") };
        [("security.protocol", "SSL")].iter().chain(pairs).map(|(key, text)| (named(key), (*text).to_owned())).collect()
    }

    #[test]
    fn files_and_the_identity_provider_need_grants() {
        let oauth = |url| {
            vec![
                ("sasl.oauthbearer.token.endpoint.url", url),
                ("sasl.oauthbearer.client.id", "a"),
                ("sasl.oauthbearer.client.secret", "b"),
            ]
        };
        for (pairs, key) in [
            (vec![("ssl.truststore.location", "/tls/ca.pem")], "grants.read"),
            (vec![("ssl.truststore.location", "/tls/../ca.pem"), ("grants.read", "/tls")], "grants.read"),
            (vec![("ssl.truststore.location", "${env:A}")], "source.cluster.ssl.truststore.location"),
            (vec![("ssl.trustore.location", "/a")], "source.cluster.ssl.trustore.location"),
            (oauth("file:///run/token"), "grants.read"),
            (oauth("https://idp/token"), "grants.network"),
        ] {
            let settings = config(&pairs);
            assert_eq!(mirror_security(&settings, &settings, true).unwrap_err()[0].field, key);
        }
        let settings = config(&[oauth("https://idp/token"), vec![("grants.network", "a:1,IDP:443")]].concat());
        assert!(mirror_security(&settings, &settings, true).is_ok());
    }

    #[test]
    fn a_link_does_not_lead_out_of_a_granted_directory() {
        let (granted, other) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        let (dir, file) = (granted.path().to_str().unwrap(), granted.path().join("ca.pem"));
        let stored = config(&[("ssl.truststore.location", file.to_str().unwrap()), ("grants.read", dir)]);
        let check = || granted_security(&stored, &ConnectorPolicy::default().resolve(&stored), true);
        std::os::unix::fs::symlink(other.path(), &file).unwrap();
        assert!(check().unwrap_err().to_string().ends_with("is not a file in these directories"));
        std::fs::remove_file(&file).unwrap();
        std::fs::write(&file, "").unwrap();
        assert!(check().unwrap().is_some());
    }
}
