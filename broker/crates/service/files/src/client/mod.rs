//! A `client.properties` for the command line: the security settings, and the addresses of both ports.

#[cfg(test)]
mod tests;

use millrace_config::client::{ClientSecurity, HttpUrl, get, is_public, is_security_key, problem};
use millrace_config::listeners::Protocol;
use millrace_config::properties::Properties;
use millrace_config::{FileLocation, HostPort, Problems};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::Settings;
use millrace_plugin_types::FieldProblem;
use millrace_secrets::{is_reference, without};
use std::io::Read;
use std::path::{self, Path, PathBuf};

/// The key of the Kafka ports.
pub const BOOTSTRAP: &str = "bootstrap.servers";
/// The key of the HTTP port.
pub const HTTP_URL: &str = "millrace.http.url";
/// The key of the file with the token of the HTTP port.
pub const TOKEN_FILE: &str = "millrace.http.token.file";
/// The most bytes of the file.
const LARGEST: u64 = 1 << 20;

/// The settings in the file of a client.
#[derive(Clone, Debug)]
pub struct ClientFile {
    /// The Kafka ports.
    pub bootstrap: Vec<HostPort>,
    /// The HTTP port.
    pub http: Option<HttpUrl>,
    /// The file with the token of the HTTP port.
    pub token_file: Option<PathBuf>,
    /// The settings of TLS and SASL.
    pub security: ClientSecurity,
}

impl ClientFile {
    /// Returns the entries of a file, with absolute paths. A relative one starts at the directory of the file. If nothing
    /// is there, it may also start at the working directory, as it does for Java's clients.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is no properties file.
    pub fn properties(file: &Path) -> Result<Properties, Problems> {
        let (name, mut bytes) = (file.display().to_string(), Vec::new());
        let read = std::fs::File::open(file).and_then(|file| file.take(LARGEST).read_to_end(&mut bytes));
        if read.map_err(|error| FileLocation::file(&name).problem(error.to_string()))? as u64 == LARGEST {
            return Err(FileLocation::file(name)
                .problem("the file has 1 MiB or more, so it is no client.properties")
                .into());
        }
        let mut properties = Properties::parse(&name, &bytes)?;
        for (key, text) in &mut properties.values {
            let written = text.trim();
            let is_path = !["", "probe"].contains(&written) && !written.starts_with("${") && !written.contains("-----");
            if is_path && (key.ends_with(".location") || key == TOKEN_FILE) {
                let beside = file.parent().unwrap_or(file).join(written);
                let found = if !beside.exists() && Path::new(written).exists() { written.into() } else { beside };
                *text = path::absolute(&found).unwrap_or(found).display().to_string();
            }
        }
        Ok(properties)
    }

    /// Reads the settings, and replaces the references to secrets in them. It blocks if there are any.
    ///
    /// # Errors
    /// Fails with the lines that are wrong.
    pub fn read(properties: &Properties) -> Result<Self, Problems> {
        let mut settings = properties.values.clone();
        settings.retain(|key, _| is_security_key(key));
        let resolved = ConnectorPolicy::default().resolve(&settings);
        let read = if resolved.problems.is_empty() { Self::of(&resolved.settings) } else { Err(resolved.problems) };
        read.map_err(|problems| {
            let placed = |it: FieldProblem| properties.place(&it.field).problem(without(&resolved.secrets, &it.reason));
            let sorted = Problems::check(problems.into_iter().map(placed).collect()).err();
            sorted.unwrap_or_else(|| properties.place("").problem("the file is invalid").into())
        })
    }

    fn of(settings: &Settings) -> Result<Self, Vec<FieldProblem>> {
        let security = ClientSecurity::read(settings)?;
        let key = if get(settings, BOOTSTRAP).is_some() { BOOTSTRAP } else { "metadata.broker.list" };
        let servers = get(settings, key).unwrap_or_default().split([',', ' ']).filter(|server| !server.is_empty());
        let server = |text: &str| {
            // Kafka's clients accept the name of a protocol before an address, and ignore it.
            let (scheme, address) = text.split_once("://").unwrap_or(("", text));
            if Protocol::named(scheme).is_some_and(|named| named != security.protocol) {
                return Err(format!("an address begins with {scheme}, but security.protocol is {}", security.protocol));
            }
            address.parse().map_err(|_| "must be addresses such as broker:9092, separated by commas".to_owned())
        };
        let bootstrap = servers.map(server).collect::<Result<_, _>>().map_err(|reason| vec![problem(key, reason)])?;
        let http = get(settings, HTTP_URL).map(str::parse::<HttpUrl>);
        let http = http.transpose().map_err(|error| vec![problem(HTTP_URL, error)])?;
        if http.as_ref().is_some_and(|url| url.path != "/") {
            return Err(vec![problem(HTTP_URL, "must not have a path")]);
        }
        Ok(Self { bootstrap, http, token_file: get(settings, TOKEN_FILE).map(PathBuf::from), security })
    }
}

/// Returns true if a value is known not to be secret.
pub fn is_shown(key: &str, text: &str) -> bool {
    is_reference(text) || is_public(key, text)
}
