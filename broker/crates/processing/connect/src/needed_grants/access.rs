//! The directories and addresses that a connector must reach, and the grants that allow them.

use millrace_metadata::Settings;
use millrace_plugin_host::connector::Access as Declared;
use millrace_plugin_types::Address;
use std::path::{Path, PathBuf};

/// What a connector must reach. An address is `None` if the config does not show it.
pub(super) enum Access {
    Read(PathBuf),
    Write(PathBuf),
    Connect(Option<Address>),
    Listen(Option<Address>),
}

impl From<&Declared> for Access {
    fn from(access: &Declared) -> Self {
        let address = |text: &str| if text.contains("://") { address_of(text) } else { text.parse().ok() };
        match access {
            Declared::Read(path) => Self::Read(path.into()),
            Declared::Write(path) => Self::Write(path.into()),
            Declared::Connect(server) => Self::Connect(server.as_deref().and_then(address)),
            Declared::Listen(own) => Self::Listen(own.as_deref().and_then(address)),
        }
    }
}

/// Returns the host and the port of a URL.
pub(super) fn address_of(url: &str) -> Option<Address> {
    let (scheme, rest) = url.trim_start_matches("jdbc:").split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    // An `@` after the authority may belong to a password without escapes.
    if rest.matches('@').count() > authority.matches('@').count() {
        return None;
    }
    let default = match scheme {
        "http" => "80",
        "https" => "443",
        "tcp" | "mqtt" => "1883",
        "ssl" | "mqtts" => "8883",
        "postgres" | "postgresql" => "5432",
        "redis" | "rediss" => "6379",
        _ => return None,
    };
    let server = authority.rsplit('@').next()?;
    server.parse().or_else(|_| format!("{server}:{default}").parse()).ok()
}

impl Access {
    /// Returns the key of the grant that does not allow this, with the value that it needs.
    pub(super) fn lacking_in(&self, stored: &Settings) -> Option<(&'static str, Option<String>)> {
        let items = |key: &str| stored.get(key).into_iter().flat_map(|text| text.split(',')).map(str::trim);
        let has_path = |key: &str, path: &Path| items(key).any(|it| !it.is_empty() && path.starts_with(it));
        let addresses = |key: &str| Vec::from_iter(items(key).filter_map(|it| it.parse::<Address>().ok()));
        let (key, is_granted) = match self {
            Self::Read(path) => ("grants.read", has_path("grants.read", path) || has_path("grants.write", path)),
            Self::Write(path) => ("grants.write", has_path("grants.write", path)),
            Self::Connect(None) => ("grants.network", !addresses("grants.network").is_empty()),
            Self::Connect(Some(address)) => ("grants.network", may_reach(&addresses("grants.network"), address)),
            Self::Listen(None) => ("grants.listen", !addresses("grants.listen").is_empty()),
            Self::Listen(Some(address)) => ("grants.listen", addresses("grants.listen").contains(address)),
        };
        let value = match self {
            Self::Read(path) | Self::Write(path) => Some(path.display().to_string()),
            Self::Connect(address) | Self::Listen(address) => address.as_ref().map(Address::to_string),
        };
        (!is_granted).then_some((key, value))
    }
}

/// Returns false if these grants cannot allow a connection, whatever their names resolve to.
fn may_reach(granted: &[Address], wanted: &Address) -> bool {
    let mut with_port = granted.iter().filter(|it| it.port == wanted.port);
    match wanted.ip() {
        Some(_) => with_port.any(|it| it == wanted || it.ip().is_none()),
        None => with_port.next().is_some() && granted.iter().any(|it| it.host == wanted.host),
    }
}
