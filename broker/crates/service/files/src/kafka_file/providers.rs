//! The config providers that come with Kafka (KIP-421), whose references become those of a node file.

use crate::secrets::with_secrets;
use millrace_config::Problem;
use millrace_config::kafka_keys::list_items;
use millrace_config::properties::Properties;
use std::collections::BTreeMap;

const NAMES: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

#[derive(Clone, Copy)]
enum Provider {
    /// `${NAME:PATH:KEY}` is an entry of a properties file.
    File,
    /// `${NAME:PATH:FILE}` is a whole file in a directory.
    Directory,
    /// `${NAME:VARIABLE}` is an environment variable.
    Environment,
}

/// The providers of a file by the names that it gives them.
pub(super) struct Providers<'a>(BTreeMap<&'a str, Provider>);

impl<'a> Providers<'a> {
    /// Fails if the file has a provider of another class.
    pub(super) fn of(properties: &'a Properties) -> Result<Self, Problem> {
        let mut providers = BTreeMap::new();
        for name in list_items(properties.values.get(NAMES).map_or("", String::as_str)) {
            let key = format!("{NAMES}.{name}.class");
            let missing = || properties.place(NAMES).problem(format!("{key} is missing"));
            let provider = match properties.values.get(&key).ok_or_else(missing)?.trim().strip_prefix(PACKAGE) {
                Some("FileConfigProvider") => Provider::File,
                Some("DirectoryConfigProvider") => Provider::Directory,
                Some("EnvVarConfigProvider") => Provider::Environment,
                _ => {
                    return Err(properties.place(&key).problem(
                        "this broker runs no Java classes; use Kafka's FileConfigProvider, DirectoryConfigProvider or \
                         EnvVarConfigProvider, and a secrets hook for the secrets of plugins and connectors",
                    ));
                }
            };
            providers.insert(name, provider);
        }
        Ok(Self(providers))
    }

    /// Returns true if a key lists the providers, or has the class of one.
    pub(super) fn is_declared_by(&self, key: &str) -> bool {
        key == NAMES || self.0.keys().any(|name| key == format!("{NAMES}.{name}.class"))
    }

    /// Replaces the references in a value. Those in a password are only rewritten, because a node file resolves them.
    pub(super) fn resolve(&self, mut text: &str, is_password: bool) -> Result<String, String> {
        let mut done = String::new();
        while let Some((before, (reference, after))) =
            text.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
        {
            done.push_str(before);
            done.push_str(&match self.rewrite(reference) {
                Some(rewritten) if is_password => rewritten,
                Some(rewritten) => with_secrets(&rewritten)?,
                None => format!("${{{reference}}}"),
            });
            text = after;
        }
        Ok(done + text)
    }

    fn rewrite(&self, reference: &str) -> Option<String> {
        let (name, place) = reference.split_once(':')?;
        Some(match self.0.get(name)? {
            Provider::File => format!("${{file:{place}}}"),
            Provider::Directory => format!("${{file:{}}}", place.replacen(':', "/", 1)),
            Provider::Environment => format!("${{env:{}}}", place.trim_start_matches(':')),
        })
    }
}
