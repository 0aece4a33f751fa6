//! Finds what a connector with unknown settings must reach. A setting counts only if its name and its value both show an address or a path, and
//! the component imports an interface with which it can get there. Most imports alone show nothing, because some languages always have them.

use super::access::{Access, address_of};
use millrace_connector_config::CLASS;
use millrace_metadata::{ConnectorKind, Settings};
use millrace_plugin_types::Address;
use std::path::Path;

/// Returns what the connector reaches with this config, each with the setting that names it. `stored` has the grants.
pub(super) fn needs<'a>(
    kind: ConnectorKind,
    imports: &[String],
    config: &'a Settings,
    stored: &Settings,
) -> Vec<(&'a str, Access)> {
    let has = |prefix: &str| imports.iter().any(|name| name.starts_with(prefix));
    let calls_services = has("millrace:plugin/http@");
    let has_files = has("wasi:filesystem/");
    // The address in the config of a server may be its own.
    let is_server = Access::Listen(None).lacking_in(stored).is_none();
    let is_client = !is_server && (calls_services || has("wasi:http/") || has("wasi:sockets/"));
    let path = |path: &Path| {
        let read = Access::Read(path.to_owned());
        // A sink may only read there, so it is told to write only if it cannot even do that.
        let writes = kind == ConnectorKind::Sink && read.lacking_in(stored).is_some();
        if writes { Access::Write(path.to_owned()) } else { read }
    };
    let mut all: Vec<(&'a str, Access)> = Vec::new();
    // The default of a setting may belong to a feature that is not used.
    for (key, text) in config.iter().filter(|(key, _)| stored.contains_key(*key)) {
        let text = text.trim();
        let last = key.rsplit(['.', '_', '-']).next().unwrap_or_default();
        let connect = |address: Address| Access::Connect(Some(address));
        let access = match last {
            "url" | "uri" | "endpoint" if is_client => address_of(text).map(connect),
            "host" | "hostname" if is_client && !key.contains("listen") && !key.contains("bind") => {
                let port = key.strip_suffix(last).and_then(|prefix| config.get(&format!("{prefix}port")));
                port.and_then(|port| format!("{text}:{}", port.trim()).parse::<Address>().ok()).map(connect)
            }
            "file" if has_files && text.starts_with('/') => Path::new(text).parent().map(path),
            "directory" | "dir" if has_files && text.starts_with('/') => Some(path(Path::new(text))),
            _ => None,
        };
        all.extend(access.map(|access| (key.as_str(), access)));
    }
    if calls_services && !all.iter().any(|(_, access)| matches!(access, Access::Connect(_))) {
        all.push((CLASS, Access::Connect(None)));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what the config of a sink lacks, as `KEY VALUE`.
    fn lacking(import: &str, config: &str) -> Vec<String> {
        let pairs = config.split(' ').filter_map(|it| it.split_once('='));
        let config: Settings = pairs.map(|(key, text)| (key.to_owned(), text.to_owned())).collect();
        let needed = needs(ConnectorKind::Sink, &[import.to_owned()], &config, &config);
        let found = needed.into_iter().filter_map(|(_, access)| access.lacking_in(&config));
        found.map(|(key, value)| format!("{key} {}", value.unwrap_or_default())).collect()
    }

    #[test]
    fn a_third_party_connector_lacks_the_grants_that_its_settings_and_imports_show() {
        for (import, config, grant) in [
            ("wasi:http/types@0.2.0", "api.url=https://a/b", "grants.network a:443"),
            ("wasi:sockets/tcp@0.2.0", "db.host=db db.port=99", "grants.network db:99"),
            ("wasi:filesystem/types@0.2.0", "file=/out/all", "grants.write /out"),
            ("wasi:filesystem/types@0.2.0", "spool_dir=/spool", "grants.write /spool"),
        ] {
            assert_eq!(lacking(import, config), [grant], "{config}");
            assert_eq!(lacking(import, &format!("{config} {}", grant.replace(' ', "="))), [""; 0], "{config}");
            assert_eq!(lacking("wasi:clocks/wall-clock@0.2.0", config), [""; 0], "{config}");
        }
        assert_eq!(lacking("millrace:plugin/http@0.1.0", ""), ["grants.network "]);
    }

    #[test]
    fn a_third_party_connector_that_may_work_lacks_nothing() {
        for (import, config) in [
            ("wasi:sockets/tcp@0.2.0", "namespace=http://example.com/ns"),
            ("wasi:sockets/tcp@0.2.0", "host=0.0.0.0 port=99 grants.listen=0.0.0.0:99"),
            ("wasi:filesystem/types@0.2.0", "path=/api/v1 ca.file=/tls/ca.pem grants.read=/tls"),
        ] {
            assert_eq!(lacking(import, config), [""; 0], "{config}");
        }
    }
}
