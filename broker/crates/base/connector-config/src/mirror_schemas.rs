//! The settings with which a mirror imports the schemas of its source: those of Confluent's clients, after `source.cluster.`.

use super::fields::{Definition, field};
use super::mirror_security::{MirrorAccessError, check_files, check_network, check_real_files};
use super::{Reader, Resolved};
use millrace_config::client::{SECRET_KEYS, refusal};
use millrace_config::registries::{RegistrySettings, SECRETS, context_named};
use millrace_metadata::Settings;
use millrace_plugin_types::FieldType::{Boolean, Integer, Password, Text, Texts};
use millrace_plugin_types::{Field, FieldProblem};
use millrace_secrets::has_references;
use std::time::Duration;

const ENABLED: &str = "sync.schemas.enabled";
const CONTEXT: &str = "sync.schemas.context";
const INTERVAL: &str = "sync.schemas.interval.seconds";
const SOURCE: &str = "source.cluster.";
/// The beginning of all keys that concern the connection.
pub(super) const REGISTRY: &str = "source.cluster.schema.registry.";

const FIELDS: [Definition; 8] = [
    (ENABLED, Boolean, Some("false"), "Whether the schemas of the source's registry are imported into this cluster."),
    (INTERVAL, Integer, Some("10"), "How often it imports schemas."),
    (CONTEXT, Text, None, "The context into which it imports schemas. Without it, they keep theirs."),
    ("source.cluster.schema.registry.url", Texts, None, "The addresses of the source's registry."),
    (
        "source.cluster.schema.registry.basic.auth.credentials.source",
        Text,
        None,
        "USER_INFO, as for Confluent's clients.",
    ),
    (
        "source.cluster.schema.registry.bearer.auth.credentials.source",
        Text,
        None,
        "STATIC_TOKEN, as for Confluent's clients.",
    ),
    (
        "source.cluster.schema.registry.millrace.http.allow.plaintext",
        Boolean,
        None,
        "Whether its credentials may be sent without TLS.",
    ),
    ("source.cluster.schema.registry.ssl.", Text, None, "The stores and the other TLS settings for the registry."),
];

/// Returns the definitions of the settings.
pub(super) fn fields() -> impl Iterator<Item = Field> {
    let of_tls = SECRET_KEYS.into_iter().filter(|key| key.starts_with("ssl."));
    let secrets = SECRETS.into_iter().chain(["ssl.keystore.certificate.chain", "ssl.certificate.pem"]).chain(of_tls);
    let secret =
        |key| Field { name: format!("{REGISTRY}{key}"), ..field(&("", Password, None, "As for Confluent's clients.")) };
    FIELDS.iter().map(field).chain(secrets.map(secret))
}

/// How a mirror imports schemas.
#[derive(Clone, Debug)]
pub struct CopiedSchemas {
    /// The time between two imports.
    pub interval: Duration,
    /// The context that gets them, such as `.east`.
    pub context: Option<String>,
}

impl CopiedSchemas {
    /// Returns whether a config asks for schemas. Anything but `false` counts, so no spelling avoids the need for a right.
    pub fn is_asked(settings: &Settings) -> bool {
        settings.get(ENABLED).is_some_and(|text| !text.trim().eq_ignore_ascii_case("false"))
    }

    pub(super) fn read(reader: &mut Reader<'_>, is_inbound: bool) -> Option<Self> {
        reader.flag(ENABLED).filter(|is_on| *is_on)?;
        if !is_inbound {
            reader.complain(ENABLED, "schemas can only be imported into the cluster that runs the mirror");
        }
        Some(Self { interval: reader.seconds(INTERVAL), context: reader.parsed(CONTEXT, context_named) })
    }

    /// Reads the connection to the registry from a config that is `stored` with references to its secrets, and `resolved` with their values.
    ///
    /// # Errors
    /// Fails with the first setting that is wrong, or that needs a grant which the config lacks.
    pub fn registry(stored: &Settings, resolved: &Settings) -> Result<RegistrySettings, FieldProblem> {
        for (key, text) in stored {
            let Some(own) = key.strip_prefix(REGISTRY) else { continue };
            let is_shown = own == "url" || own.ends_with(".location");
            let shown = (is_shown && has_references(text))
                .then(|| "cannot refer to a secret, because its value is shown in errors".to_owned());
            if let Some(reason) = shown.or_else(|| refusal(own, text.trim())) {
                return Err(FieldProblem::new(key.clone(), reason));
            }
        }
        let own = resolved.iter().filter(|(key, _)| key.starts_with(REGISTRY));
        let own = own.filter_map(|(key, text)| Some((key.strip_prefix(SOURCE)?.to_owned(), text.clone())));
        let settings = RegistrySettings::read(&own.collect()).map_err(|error| {
            let FieldProblem { field, reason, .. } = error.into_problem_of_properties(REGISTRY);
            let field = format!("{REGISTRY}{}", field.trim_start_matches("schema.registry."));
            FieldProblem::new(field, reason)
        })?;
        check_files(stored, settings.tls.files())?;
        settings.urls.iter().try_for_each(|url| check_network(stored, &url.address, "the schema registry"))?;
        Ok(settings)
    }

    /// Like [`Self::registry`], for a task that starts on this node, where links may lead out of the grants. It blocks.
    ///
    /// # Errors
    /// Fails with the first problem, without secrets.
    pub fn granted_registry(stored: &Settings, config: &Resolved) -> Result<RegistrySettings, MirrorAccessError> {
        let read = config.problems.first().cloned().map_or_else(|| Self::registry(stored, &config.settings), Err);
        let settings = read.map_err(|problem| MirrorAccessError::of(config, vec![problem]))?;
        check_real_files(config, settings.tls.files())?;
        Ok(settings)
    }
}
