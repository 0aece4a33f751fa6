//! Finds the grants that the config of a connector lacks, without running the connector.
//!
//! A grant is reported only if the config shows that the connector needs it. No name is looked up, so a granted name may stand for any IP address.
//! A connector can declare what it needs. For one that does not, see [`guessed`].

mod access;
mod guessed;

use access::{Access, address_of};
use itertools::Itertools as _;
use millrace_config::client::problem;
use millrace_connector_config::{CLASS, for_plugin};
use millrace_metadata::{ConnectorKind, Settings};
use millrace_model::IntoOrdered as _;
use millrace_plugin_host::connector::Need;
use millrace_plugin_types::{Field, FieldProblem, FieldType, Grants};
use millrace_secrets::has_references;
use std::collections::BTreeSet;
use std::path::Path;

/// What shows the needs of a connector.
#[derive(Clone, Copy)]
pub(crate) enum Needs<'a> {
    Declared(&'a [Need]),
    /// Only its direction, its imports and the names of its settings.
    Guessed(ConnectorKind, &'a [String]),
}

/// A grant that a config lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingGrant {
    /// The setting that needs the grant.
    pub setting: String,
    /// The key of the grant, and what must be added to it.
    pub problem: FieldProblem,
    /// False if only the name of a setting or an import suggests the need. The config may then work, so it must not be refused.
    pub is_certain: bool,
}

/// Returns the grants that a valid config lacks. `stored` has references to secrets, and `resolved` has their values.
pub(crate) fn missing_grants(
    needs: Needs<'_>,
    fields: &[Field],
    stored: &Settings,
    resolved: &Settings,
) -> Vec<MissingGrant> {
    let config = for_plugin(fields, resolved).into_map();
    let is_password = |key: &str| fields.iter().any(|it| it.kind == FieldType::Password && it.defines(key));
    // A setting that is not stored may have been translated from any other.
    let is_secret = |key: &str| match stored.get(key) {
        Some(text) => has_references(text) || is_password(key),
        None => stored.values().any(|text| has_references(text)),
    };
    match needs {
        Needs::Declared(needs) => {
            let needed = needs.iter().map(|need| (need.setting.as_str(), Access::from(&need.access)));
            ungranted(needed.collect(), stored, &is_secret, true)
        }
        Needs::Guessed(kind, imports) => {
            ungranted(guessed::needs(kind, imports, &config, stored), stored, &is_secret, false)
        }
    }
}

/// Spells out the grants that a config for Kafka Connect lacks altogether, as JSON that can be pasted into it.
pub(crate) fn absent_grants(needs: &[Need], stored: &Settings) -> Vec<FieldProblem> {
    // What a reference to a secret has supplied is not shown.
    let is_written = |text: &str| {
        let has = |value: &String, part: &str| value.to_lowercase().contains(&part.to_lowercase());
        let in_url = |value: &String| has(value, &format!("//{text}"));
        stored.values().any(|value| has(value, text) && !has_references(value) || in_url(value))
    };
    let mut servers = BTreeSet::new();
    let mut directories = BTreeSet::new();
    for need in needs {
        match Access::from(&need.access) {
            Access::Connect(Some(server)) if is_written(&server.host) => drop(servers.insert(server.to_string())),
            Access::Connect(Some(server)) => drop(servers.insert(format!("HOST:{}", server.port))),
            Access::Read(path) => directories.extend(Some(path.display().to_string()).filter(|it| is_written(it))),
            _ => {}
        }
    }
    let mut problems = Vec::new();
    for (key, needed) in [("grants.network", servers), ("grants.read", directories)] {
        if !needed.is_empty() && stored.get(key).is_none_or(|granted| granted.trim().is_empty()) {
            let value = needed.into_iter().join(",").escape_debug().to_string();
            let reason =
                format!("missing: a connector reaches only what it is granted; add \"{key}\": \"{value:.300}\"");
            problems.push(problem(key, reason));
        }
    }
    problems
}

/// Returns the settings `grants.*` that the config of an Iceberg sink needs, as far as it shows them.
pub fn iceberg_grants(stored: &Settings) -> Settings {
    let mut grants = Settings::new();
    for (_, access) in needs_of_iceberg(stored) {
        if let Some((key, Some(value))) = access.lacking_in(&Settings::new()) {
            grants.entry(key.to_owned()).and_modify(|all| all.extend([",", &value])).or_insert(value);
        }
    }
    grants
}

/// Like [`missing_grants`], for the Iceberg sink.
pub(crate) fn of_iceberg(stored: &Settings) -> Vec<MissingGrant> {
    ungranted(needs_of_iceberg(stored), stored, &|_| false, true)
}

fn needs_of_iceberg(stored: &Settings) -> Vec<(&str, Access)> {
    let Grants { network, read, write, .. } = millrace_iceberg_catalog::needed_grants(stored);
    let setting = |names: &dyn Fn(&str) -> bool| stored.iter().find(|it| names(it.1)).map_or("warehouse", |it| it.0);
    let connect = |it| (setting(&|url| address_of(url).as_ref() == Some(&it)), Access::Connect(Some(it)));
    let read = read.into_iter().map(|it| (setting(&|file| Path::new(file).parent() == Some(&it)), Access::Read(it)));
    let write = write.into_iter().map(|it| ("warehouse", Access::Write(it)));
    network.into_iter().map(connect).chain(read).chain(write).collect()
}

fn ungranted(
    needed: Vec<(&str, Access)>,
    stored: &Settings,
    is_secret: &dyn Fn(&str) -> bool,
    is_certain: bool,
) -> Vec<MissingGrant> {
    let mut missing = Vec::new();
    for (setting, access) in needed {
        let Some((key, value)) = access.lacking_in(stored) else { continue };
        let kind = if matches!(access, Access::Read(_) | Access::Write(_)) { "directory" } else { "address" };
        let reason = match value.filter(|_| !is_secret(setting)) {
            _ if setting == CLASS => {
                format!("the connector imports millrace:plugin/http; add the address of its service to {key}")
            }
            Some(value) => format!("the connector is not granted the {kind} of `{setting}`; add {value:.300} to {key}"),
            None => format!("the connector is not granted the {kind} of `{setting}`; add it to {key}"),
        };
        let reason = if is_certain { reason } else { format!("{reason} if the connector must reach it") };
        missing.push(MissingGrant {
            setting: setting.to_owned(),
            problem: problem(key, reason).of_config(),
            is_certain,
        });
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_plugin_host::connector::Access as Declared;

    fn settings(text: &str) -> Settings {
        let pairs = text.split(' ').filter_map(|it| it.split_once('='));
        pairs.map(|(key, text)| (key.to_owned(), text.to_owned())).collect()
    }

    fn connect(server: &str) -> Declared {
        Declared::Connect(Some(server.to_owned()))
    }

    /// Returns what a config lacks, as `KEY VALUE`.
    fn lacking(access: &Declared, grants: &str) -> Option<String> {
        let (key, value) = Access::from(access).lacking_in(&settings(grants))?;
        Some(format!("{key} {}", value.unwrap_or_default()))
    }

    #[test]
    fn a_need_names_the_grant_that_it_lacks_until_it_has_it() {
        for (access, granted, grant) in [
            (Declared::Read("/var/log".into()), "grants.read=/var/lo", "grants.read /var/log"),
            (Declared::Write("/out".into()), "grants.read=/out", "grants.write /out"),
            (connect("https://API.example/a?b=c"), "grants.network=api.example:80", "grants.network api.example:443"),
            (connect("http://u:p@[::1]:81"), "grants.network=10.0.0.1:81", "grants.network [::1]:81"),
            (connect("tcp://m"), "grants.network=other:1883", "grants.network m:1883"),
            (connect("db:5433"), "", "grants.network db:5433"),
            (Declared::Listen(Some("0.0.0.0:5514".into())), "", "grants.listen 0.0.0.0:5514"),
        ] {
            assert_eq!(lacking(&access, granted).as_deref(), Some(grant));
            assert_eq!(lacking(&access, &grant.replace(' ', "=")), None, "{grant}");
        }
    }

    #[test]
    fn a_config_that_may_work_lacks_nothing() {
        assert_eq!(lacking(&Declared::Read("/var/log/app".into()), "grants.write=/srv,/var/log/"), None);
        assert_eq!(lacking(&connect("tcp://127.0.0.1"), "grants.network=localhost:1883"), None);
        assert_eq!(lacking(&connect("redis://u:1/2@cache"), "grants.network=cache:6379"), None);
    }

    #[test]
    fn absent_grants_are_spelled_out_unless_a_secret_has_supplied_them() {
        let needs = [connect("db:5432"), Declared::Read("/etc/db".into())]
            .map(|access| Need { setting: String::new(), access });
        let added = |stored: &str| -> Vec<String> {
            let problems = absent_grants(&needs, &settings(stored)).into_iter();
            problems.map(|problem| problem.reason.split_once("; add ").unwrap().1.to_owned()).collect()
        };
        assert_eq!(
            added("host=db ca=/etc/db/ca.pem"),
            [r#""grants.network": "db:5432""#, r#""grants.read": "/etc/db""#]
        );
        assert_eq!(added("host=${env:H} ca=${env:C}"), [r#""grants.network": "HOST:5432""#]);
    }
}
