//! What a connector says about itself for a config: the grants that it needs, and how it treats records.

use super::Settings;
use crate::bindings::describe_connector as wit;
use std::path::Path;

pub use wit::Access;

/// The description of a connector with one config, which may be invalid.
///
/// The functions that take the name of a setting do nothing if the config lacks it, and return false then.
#[derive(Debug)]
pub struct Description {
    config: Settings,
    needs: Option<Vec<wit::Need>>,
    /// Whether a sink reads JSON. The broker then decodes the records of a typed topic even without a converter.
    pub reads_json: bool,
    /// Whether its JSON objects stand for the structs of Kafka Connect, and not for maps.
    pub has_structs: bool,
    /// Whether a sink reads the envelopes of change events and of Kafka's `JsonConverter` itself.
    pub reads_envelopes: bool,
}

impl Description {
    /// Returns the description of a connector that says nothing.
    pub const fn new(config: Settings) -> Self {
        Self { config, needs: None, reads_json: false, has_structs: false, reads_envelopes: false }
    }

    /// Returns all settings.
    pub fn config(&self) -> &[(String, String)] {
        &self.config
    }

    /// Returns a setting. An empty one counts as missing.
    pub fn get(&self, setting: &str) -> Option<&str> {
        let (_, text) = self.config.iter().find(|(name, _)| name == setting)?;
        Some(text.trim()).filter(|text| !text.is_empty())
    }

    /// Returns true if a setting has this value, in upper or lower case.
    pub fn is(&self, setting: &str, value: &str) -> bool {
        self.get(setting).is_some_and(|text| text.eq_ignore_ascii_case(value))
    }

    /// Declares an access. A connector that declares one must declare all.
    pub fn needs(&mut self, setting: &str, access: Access) {
        self.needs.get_or_insert_default().push(wit::Need { setting: setting.to_owned(), access });
    }

    /// Declares an access to the directory that a setting names, such as `Access::Read`.
    pub fn needs_directory(&mut self, setting: &str, access: fn(String) -> Access) -> bool {
        let directory = self.get(setting).map(str::to_owned);
        self.needs_if_known(setting, directory.map(access))
    }

    /// Declares an access to the directory of the file that a setting names.
    pub fn needs_file(&mut self, setting: &str, access: fn(String) -> Access) -> bool {
        let directory = self.get(setting).and_then(|file| Path::new(file).parent());
        let directory = directory.map(|directory| directory.display().to_string());
        self.needs_if_known(setting, directory.map(access))
    }

    /// Declares a connection to the server of the URL in a setting.
    pub fn needs_url(&mut self, setting: &str) -> bool {
        let url = self.get(setting).map(str::to_owned);
        self.needs_if_known(setting, url.map(|url| Access::Connect(Some(url))))
    }

    /// Declares the certificates and keys of settings that have either PEM text or the path of a file.
    pub fn needs_tls_files(&mut self, settings: &[&str]) {
        for setting in settings {
            if self.get(setting).is_some_and(|text| text.starts_with('/')) {
                self.needs_file(setting, Access::Read);
            }
        }
    }

    /// Returns HOST:PORT of two settings.
    pub fn address(&self, host: &str, port: &str) -> Option<String> {
        let host = self.get(host)?.trim_matches(['[', ']']);
        let port = self.get(port)?;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    fn needs_if_known(&mut self, setting: &str, access: Option<Access>) -> bool {
        let Some(access) = access else { return false };
        self.needs(setting, access);
        true
    }
}

impl From<Description> for wit::Description {
    fn from(Description { needs, reads_json, has_structs, reads_envelopes, .. }: Description) -> Self {
        Self { needs, reads_json, has_structs, reads_envelopes }
    }
}
