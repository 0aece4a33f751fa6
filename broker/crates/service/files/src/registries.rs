//! The tables `[[schema-registry]]` of a node file, and the properties file of a registry. No error shows a secret.
//!
//! ```toml
//! [[schema-registry]]
//! name = "legacy"                      # for the topic config millrace.schema.registry
//! url = "https://registry:8081"        # or a list of the addresses of one registry
//! default = true                       # for the topics that name no registry
//! user = "millrace"
//! password = "${env:REGISTRY_PASSWORD}"    # or token, without user
//! tls = { "ssl.truststore.location" = "ca.pem" }
//! ```

use crate::client::ClientFile;
use crate::document::{Located, Section};
use crate::secrets::{referenced_secret, with_secrets};
use millrace_config::client::{ALLOW_PLAINTEXT, SECRET_KEYS, is_security_key, refusal};
use millrace_config::registries::{
    BUILT_IN, PREFIX, Registries, RegistrySettings, RegistrySettingsError, TOKEN, URL, USER_INFO,
};
use millrace_config::{FileLocation, Problem, Problems};
use millrace_metadata::Settings;
use millrace_model::IntoOrdered as _;
use millrace_plugin_types::FieldProblem;
use std::collections::BTreeMap;
use std::path::Path;

/// The name of the registry that the broker configs of Confluent Server describe, and with a dot their prefix.
const CONFLUENT: &str = "confluent";

/// Reads the settings for an address on the command line from a file with such properties. It blocks.
///
/// # Errors
/// Fails with the line that is wrong.
pub fn read_properties(url: &str, file: Option<&Path>) -> Result<RegistrySettings, Problems> {
    let properties = file.map(ClientFile::properties).transpose()?.unwrap_or_default();
    let is_own =
        |key: &str| ["basic.auth.", "bearer.auth.", PREFIX, ALLOW_PLAINTEXT].iter().any(|it| key.starts_with(it));
    let mut settings = Settings::new();
    for (key, text) in properties.values.iter().filter(|(key, _)| is_own(key)) {
        let refusal = refusal(key.trim_start_matches(PREFIX), text.trim());
        let text = refusal.map_or_else(|| with_secrets(text), Err);
        settings.insert(key.clone(), text.map_err(|reason| properties.place(key).problem(reason))?);
    }
    settings.insert(URL.to_owned(), url.to_owned());
    RegistrySettings::read(&settings).map_err(|error| {
        let FieldProblem { field, reason, .. } = error.into_problem_of_properties("");
        let prefixed = Some(format!("{PREFIX}{field}")).filter(|key| settings.contains_key(key));
        let place =
            if field == URL { FileLocation::option("URL") } else { properties.place(&prefixed.unwrap_or(field)) };
        place.problem(reason).into()
    })
}

/// Reads the tables `[[schema-registry]]`. Paths are relative to `base`.
pub(crate) fn read(root: &Section<'_, '_>, base: &Path) -> Registries {
    let mut all = Registries::default();
    for section in root.tables("schema-registry") {
        section.require("name", "missing: write name = \"NAME\", by which topics choose this registry");
        let name = section.parsed("name", |name| check_name(&all, name)).map(|name| name.value);
        let is_default = section.is_on("default");
        if let Some(first) = all.default.as_ref().filter(|_| is_default) {
            section.complain("default", format!("the registry {first} is the default already"));
        }
        if let Some((name, settings)) = name.zip(table(&section)) {
            all.default = all.default.or_else(|| is_default.then(|| name.clone()));
            all.named.insert(name, RegistrySettings { tls: settings.tls.relative_to(base), ..settings });
        }
        section.finish();
    }
    all
}

fn check_name(all: &Registries, name: &str) -> Result<String, String> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty() || name.len() > 64 || !name.bytes().all(is_legal) {
        return Err("must have 1 to 64 letters, digits, '.', '_' and '-'".to_owned());
    }
    if name == BUILT_IN || all.named.contains_key(name) {
        return Err(format!("another registry has the name {name}"));
    }
    Ok(name.to_owned())
}

/// Adds the default registry that the broker configs of Confluent Server describe, if there are any.
pub(crate) fn add_confluent(all: &mut Registries, keys: &BTreeMap<String, Located<String>>) -> Result<(), Problem> {
    let own = keys.iter().filter_map(|(key, text)| Some((key.strip_prefix("confluent.")?, text)));
    let own = own.filter(|(_, text)| !text.value.trim().is_empty()).into_map();
    let Some(first) = own.get(URL).or(own.values().next()) else { return Ok(()) };
    let prefixed = |key: &str| format!("{PREFIX}{}", key.trim_start_matches(PREFIX));
    let properties = own.iter().map(|(key, text)| (prefixed(key), text.value.clone())).into_map();
    let settings = RegistrySettings::read(&properties).map_err(|error| {
        let FieldProblem { field, reason, .. } = error.into_problem("a table [[schema-registry]] with allow-plaintext");
        match own.get(field.as_str()).or(own.get(field.trim_start_matches(PREFIX))) {
            Some(text) => text.place.problem(reason),
            None => first.place.problem(format!("{CONFLUENT}.{field}: {reason}")),
        }
    })?;
    if let Some(other) = &all.default {
        return Err(first.place.problem(format!("the registry {other} is the default already")));
    }
    let name = check_name(all, CONFLUENT).map_err(|reason| first.place.problem(reason))?;
    all.named.insert(name.clone(), settings);
    all.default = Some(name);
    Ok(())
}

/// Translates a table into the properties of a client.
fn table(section: &Section<'_, '_>) -> Option<RegistrySettings> {
    let mut properties = Settings::new();
    section.require("url", "missing: write the address of the registry, such as https://host:8081");
    let urls = section.one_or_more_texts("url");
    let (user, password) = (section.text("user"), section.parsed("password", referenced_secret));
    if section.has("user") != section.has("password") {
        section.complain("password", "user and password need each other");
    }
    properties
        .extend(user.zip(password).map(|(user, it)| (USER_INFO.to_owned(), format!("{}:{}", user.value, it.value))));
    properties.extend(section.parsed("token", referenced_secret).map(|token| (TOKEN.to_owned(), token.value)));
    properties.extend(section.flag("allow-plaintext").map(|flag| (ALLOW_PLAINTEXT.to_owned(), flag.value.to_string())));
    if let Some(tls) = section.table("tls") {
        for (key, Located { value, .. }) in tls.scalars() {
            let value = match refusal(&key, &value) {
                Some(reason) => Err(reason),
                None if !key.starts_with("ssl.") || !is_security_key(&key) => {
                    Err("is no ssl. key of Kafka's clients".to_owned())
                }
                None if SECRET_KEYS.contains(&key.as_str()) => referenced_secret(&value),
                None => Ok(value),
            };
            properties.extend(
                value.map_err(|reason| tls.complain(&key, reason)).ok().map(|it| (format!("{PREFIX}{key}"), it)),
            );
        }
    }
    properties.insert(URL.to_owned(), urls?.value.join(","));
    let complain = |error: RegistrySettingsError| {
        let FieldProblem { field, reason, .. } = error.into_problem("set allow-plaintext = true");
        let key = [(URL, "url"), (TOKEN, "token")].into_iter().find(|(key, _)| *key == field).map_or("tls", |it| it.1);
        section.complain(key, reason);
    };
    RegistrySettings::read(&properties).map_err(complain).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeOptions, Overrides};
    use millrace_config::client::Account;
    use millrace_config::registries::RegistryLogin;
    use millrace_metadata::security::Hidden;

    fn read(text: &str) -> Result<Registries, String> {
        let options = NodeOptions::from_text(Some(("node.toml", text, Path::new("/etc"))), &Overrides::default());
        options.map(|options| options.registries).map_err(|problems| problems.to_string())
    }

    #[test]
    fn a_node_file_names_registries_and_refers_to_their_secrets() {
        let text = "[[schema-registry]]\nname = 'a'\nurl = ['https://a', 'https://b/v7']\nuser = 'u'\npassword = '${env:PATH}'\n\
                    tls = { 'ssl.truststore.location' = 'ca.pem' }\n\
                    [config]\n'confluent.schema.registry.url' = 'https://c'\n'confluent.basic.auth.user.info' = 'key:se:cret'\n\
                    'confluent.basic.auth.credentials.source' = 'USER_INFO'\n'confluent.ssl.truststore.location' = 'c.pem'";
        let Registries { named, default } = read(text).unwrap();
        let basic = |name: &str, password: &str| {
            Some(RegistryLogin::Basic(Account { name: name.to_owned(), password: Hidden(password.into()) }))
        };
        assert_eq!((default.as_deref(), named["a"].urls.len()), (Some("confluent"), 2));
        assert_eq!(named["a"].login, basic("u", &std::env::var("PATH").unwrap()));
        assert_eq!(named["confluent"].login, basic("key", "se:cret"));
        let files: Vec<_> = named.values().flat_map(|it| it.tls.files()).collect();
        assert_eq!(files, [Path::new("/etc/ca.pem"), Path::new("/etc/c.pem")]);
        assert!(!format!("{named:?}").contains("cret"));
    }

    #[test]
    fn a_wrong_registry_is_refused_with_its_key_and_without_its_secret() {
        let table = |lines: &str| format!("[[schema-registry]]\nname = 'a'\n{lines}");
        let config = |lines: &str| format!("[config]\n{lines}");
        for (text, expected) in [
            (table(""), "url: missing"),
            (table("url = 'https://u:hunter2@a'"), "url: must be a URL such as"),
            (table("url = 'https://a'\nuser = 'u'\npassword = 'hunter2'"), "password: must refer to its secret"),
            (table("url = 'https://a'\nuser = 'u'"), "password: user and password need each other"),
            (table("url = 'http://a'\nuser = 'u'\npassword = '${env:PATH}'"), "or set allow-plaintext = true"),
            (
                table("url = 'https://a'\ntls = { 'ssl.trustore.location' = 'a' }"),
                "did you mean ssl.truststore.location",
            ),
            (table("url = 'http://a'\n") + &table("url = 'http://b'"), "name: another registry has the name a"),
            (config("'confluent.basic.auth.user.info' = 'u:hunter2'"), "confluent.schema.registry.url: missing"),
            (
                config("'confluent.schema.registry.url' = 'https://a'\n'confluent.basic.auth.user.info' = 'hunter2'"),
                "USER:PASSWORD",
            ),
        ] {
            let refusal = read(&text).unwrap_err();
            assert!(refusal.contains(expected) && !refusal.contains("hunter2"), "{refusal}");
        }
    }
}
