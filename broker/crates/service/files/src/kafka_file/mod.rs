//! Kafka's `server.properties` as the file of a node.
//!
//! Each entry becomes a key of a node file, as an environment variable does, and then passes the same checks. An entry that has no effect
//! gets a warning with its line. One that would change who may do what, or where records are, is an error if Millrace cannot follow it.
//!
//! Source: Kafka's `KafkaConfig`, `AbstractConfig` and `ListenerInfo`.

mod providers;
mod security;
#[cfg(test)]
mod tests;

use crate::environment::Variable;
use crate::{NodeOptions, Overrides};
use millrace_config::kafka_keys::{
    BrokerKeys, Effect, Key, KeyError, Mechanism, TIERED_STORAGE, broker_key, list_items,
};
use millrace_config::listeners::listener_of;
use millrace_config::properties::Properties;
use millrace_config::suggest::did_you_mean;
use millrace_config::{FileLocation, Problem, Problems, kafka_keys};
use providers::Providers;
use std::path::Path;

const LISTENERS: &str = "listeners";
const ADVERTISED: &str = "advertised.listeners";
/// The keys that list the controllers.
const QUORUM: [&str; 2] = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"];
/// The keys that say how the nodes log in to each other.
const BETWEEN_NODES: [&str; 3] =
    ["inter.broker.listener.name", "security.inter.broker.protocol", "sasl.mechanism.inter.broker.protocol"];
/// The beginnings of the unsupported keys on which nothing depends here. They set up Java's libraries, the logins of a broker as a client, or
/// a feature that another key turns on.
const HARMLESS: [&str; 11] = [
    "remote.",
    "sasl.client.",
    "sasl.login.",
    "sasl.mechanism.controller.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.",
    "sasl.oauthbearer.jwt.retriever.",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.",
    "security.providers",
    "ssl.provider",
];

/// Returns true if a file is Kafka's. Its name decides if it ends with `.properties` or `.toml`, and otherwise its keys.
pub(crate) fn is_kafkas(path: &Path, content: &[u8]) -> bool {
    let ends_with = |extension: &str| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(extension));
    let has_own_key = |read: Properties| {
        ["process.roles", "node.id", "broker.id", "log.dirs"].iter().any(|key| read.values.contains_key(*key))
    };
    ends_with("properties") || !ends_with("toml") && Properties::parse("", content).is_ok_and(has_own_key)
}

/// Returns the name of this machine.
pub(crate) fn host_name() -> Option<String> {
    rustix::system::uname().nodename().to_str().ok().filter(|name| !name.is_empty()).map(str::to_owned)
}

/// The translation of a file.
pub(crate) struct KafkaFile<'a> {
    properties: &'a Properties,
    overrides: &'a Overrides,
    /// The keys of a node file that it stands for.
    pub(crate) variables: Vec<Variable>,
    warnings: Vec<Problem>,
    problems: Vec<Problem>,
}

impl<'a> KafkaFile<'a> {
    /// Translates the entries that `overrides` leave. A listener without a host is advertised with `host_name`.
    pub(crate) fn translate(
        properties: &'a Properties,
        overrides: &'a Overrides,
        host_name: Option<&str>,
    ) -> Result<Self, Problems> {
        let mut file =
            Self { properties, overrides, variables: Vec::new(), warnings: Vec::new(), problems: Vec::new() };
        let providers = Providers::of(properties)?;
        for (name, text) in properties.values.iter().filter(|(name, _)| !providers.is_declared_by(name)) {
            if let Some(key) = file.known_key(name) {
                if properties.differs_in_java(name) {
                    let reason = "Kafka reads this line differently, because it takes the file for Latin-1 and not for \
                                  UTF-8; check that the value is right as it is written";
                    file.warnings.push(properties.place(name).problem(reason));
                }
                // Kafka trims all values, including passwords.
                match providers.resolve(text.trim(), key.is_sensitive()) {
                    Ok(value) => file.add(name, key, &value),
                    Err(reason) => file.problems.push(properties.place(name).problem(reason)),
                }
            }
        }
        for (place, line) in properties.replaced().filter(|(place, _)| broker_key(&place.key).is_some()) {
            file.warnings.push(place.problem(format!("has no effect, because line {line} sets it again")));
        }
        file.add_defaults();
        file.add_login_defaults();
        if let Some(host_name) = host_name {
            file.advertise(host_name);
        }
        Problems::check(std::mem::take(&mut file.problems))?;
        Ok(file)
    }

    /// Returns the warnings in the order of their lines, with those that follow from the ports of the node.
    pub(crate) fn into_warnings(mut self, options: &NodeOptions) -> Vec<Problem> {
        let clients = || options.ports.clients.iter().map(|listener| &listener.port);
        let cluster = options.cluster.is_some().then_some(&options.ports.cluster);
        let ports = || clients().chain([&options.ports.http]).chain(cluster);
        let properties = self.properties;
        for (name, value) in options.keys.iter().filter(|(name, _)| properties.values.contains_key(*name)) {
            let (listener, key) = (listener_of(name), broker_key(name).map_or(name, |key| key.name));
            let ports = ports().filter(|port| listener.is_none_or(|it| port.name.eq_ignore_ascii_case(it)));
            let ports = Vec::from_iter(ports);
            if BETWEEN_NODES.contains(&key) && cluster.is_none() {
                self.unused(name, "on a single node");
            } else if key.starts_with("ssl.") && ports.iter().all(|port| port.tls.is_none()) {
                self.unused(name, "without a listener that has TLS");
            } else if key.starts_with("sasl.") && ports.iter().all(|port| port.sasl.is_none()) {
                self.unused(name, "without a listener that has SASL");
            } else if key == TIERED_STORAGE && options.keys.tiered_storage() == Some(true) {
                let reason = "the segments in Kafka's remote storage are not taken over; a topic has only the records on \
                              Kafka's disk, and is tiered once you set its remote.storage.enable again";
                self.warnings.push(properties.place(name).problem(reason));
            } else if let Some(reason) = security::warning((name, key), value, &ports) {
                self.warnings.push(properties.place(name).problem(reason));
            }
        }
        for port in clients() {
            let plain = port.sasl.as_ref().and_then(|sasl| sasl.get(Mechanism::Plain));
            if plain.is_some_and(|plain| plain.jaas.users().next().is_none()) {
                let name = port.name.to_ascii_lowercase();
                let reason = format!(
                    "the listener {name} has no users for PLAIN in this file; if Kafka read them from a JAAS file, copy \
                     its login module to listener.name.{name}.plain.sasl.jaas.config"
                );
                self.warnings.push(properties.place(LISTENERS).problem(reason));
            }
        }
        self.warnings.sort_by_key(|warning| warning.place.line);
        self.warnings
    }

    /// Returns the config with this name, or warns of the entry. Kafka also starts with keys that it does not know.
    fn known_key(&mut self, name: &str) -> Option<&'static Key> {
        let key = broker_key(name);
        let is_key = name.contains('.') && name.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it));
        if key.is_none() && is_key {
            let unknown = hint(name, &KeyError::UnknownBrokerKey { name: name.to_owned() });
            self.unused(name, &format!("({unknown})"));
        } else if key.is_none() {
            // The line may be a part of a password or of a private key, so it is not quoted.
            let reason = "this line has no effect, because it does not begin with a config; if it belongs to the line \
                          before, end that one with a backslash";
            self.warnings.push(FileLocation { key: String::new(), ..self.properties.place(name) }.problem(reason));
        }
        key
    }

    fn add(&mut self, name: &str, key: &Key, value: &str) {
        let has = |key: &str| self.properties.values.contains_key(key);
        let is_in_cluster = self.overrides.environment.variables.iter().any(|it| it.table == "cluster");
        match name {
            "broker.id" if has("node.id") => self.unused(name, "beside node.id"),
            "log.dir" if has("log.dirs") => self.unused(name, "beside log.dirs"),
            "node.id" | "broker.id" if self.overrides.node_id.is_some() => self.unused(name, "beside --node-id"),
            "log.dirs" | "log.dir" if self.overrides.data_dir.is_some() => self.unused(name, "beside --data-dir"),
            "node.id" | "broker.id" => self.set(name, ("", "node-id"), value),
            "log.dirs" | "log.dir" => self.set(name, ("", "data-dir"), value),
            "broker.rack" if is_in_cluster && !value.is_empty() => self.set(name, ("cluster", "rack"), value),
            "process.roles" if is_in_cluster => self.set(name, ("cluster", "roles"), value),
            "process.roles" => self.check_roles(name, value),
            _ if QUORUM.contains(&name) && !is_in_cluster && list_items(value).count() > 1 => self.refuse(
                name,
                "lists several controllers, but this node would form a cluster of its own; to join other nodes, set \
                 MILLRACE_CLUSTER_SEEDS and MILLRACE_CLUSTER_LISTEN, and to run a single node, remove this key",
            ),
            _ if listener_of(name).is_some_and(|listener| self.is_of_controllers(listener)) => {
                self.unused(name, "because the listeners of controllers are not opened");
            }
            _ if key.effect == Effect::Ignored => self.unused(name, "in Millrace"),
            _ if key.effect == Effect::Refused && is_harmless(key, value) => self.unused(name, "in Millrace"),
            _ => self.set(name, ("config", name), value),
        }
    }

    /// A single node has both roles.
    fn check_roles(&mut self, name: &str, value: &str) {
        let has = |role: &str| list_items(value).any(|it| it == role);
        match BrokerKeys::check(name, value) {
            Err(error) => self.refuse(name, &error.to_string()),
            Ok(_) if has("broker") && has("controller") => {}
            Ok(_) if has("controller") => self.refuse(
                name,
                "this is the file of a controller, which has no records; start Millrace with the file of a broker",
            ),
            Ok(_) => self.unused(name, "because a single node is its own controller"),
        }
    }

    /// Adds Kafka's defaults where a node file has others.
    fn add_defaults(&mut self) {
        let Overrides { listen, advertised, environment, .. } = self.overrides;
        let is_set = |table: &str, key: &str| {
            self.variables.iter().chain(&environment.variables).any(|it| it.table == table && it.key == key)
        };
        let has_option = listen.is_some() || advertised.is_some() || is_set("", "listen") || is_set("", "advertised");
        let defaults = [
            (LISTENERS, ("config", LISTENERS), has_option || is_set("config", LISTENERS)),
            ("log.dir", ("", "data-dir"), is_set("", "data-dir")),
        ];
        for (name, target, _) in defaults.into_iter().filter(|(_, _, is_set)| !is_set) {
            self.set(name, target, broker_key(name).and_then(|key| key.default).unwrap_or_default());
        }
    }

    /// Advertises the name of the machine for each listener without a host.
    fn advertise(&mut self, host_name: &str) {
        let value = |key: &str| self.variables.iter().find(|it| it.key == key).map_or("", Variable::text);
        let name = |listener: &str| listener.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let mut listeners: Vec<_> = list_items(value(ADVERTISED)).collect();
        let lacks_address = |listener: &&str| list_items(value(ADVERTISED)).all(|other| name(other) != name(listener));
        listeners.extend(list_items(value(LISTENERS)).filter(lacks_address));
        listeners.retain(|listener| !self.is_of_controllers(&name(listener)));
        let is_replaced = self.overrides.environment.variables.iter().any(|it| it.key == ADVERTISED);
        if is_replaced || !listeners.iter().any(|listener| listener.contains("://:")) {
            return;
        }
        let completed = listeners.join(",").replace("://:", &format!("://{host_name}:"));
        let reason = format!("a listener has no host, so the name of this machine is advertised: {completed}");
        self.warnings.push(self.properties.place(ADVERTISED).problem(reason));
        self.variables.retain(|it| it.key != ADVERTISED);
        self.set(ADVERTISED, ("config", ADVERTISED), &completed);
    }

    fn is_of_controllers(&self, listener: &str) -> bool {
        let names = self.properties.values.get("controller.listener.names");
        names.is_some_and(|names| list_items(names).any(|name| name.eq_ignore_ascii_case(listener)))
    }

    /// Sets a key of a table of the node file from the entry `name`, unless a variable sets it.
    fn set(&mut self, name: &str, (table, key): (&'static str, &str), value: &str) {
        let overrides = self.overrides;
        match overrides.environment.variables.iter().find(|it| it.table == table && it.key == key) {
            Some(variable) => self.unused(name, &format!("beside {}", variable.name)),
            None => self.variables.push(Variable::of_file(self.properties.place(name), (table, key), value)),
        }
    }

    fn unused(&mut self, name: &str, why: &str) {
        self.warnings.push(self.properties.place(name).problem(format!("has no effect {why}")));
    }

    fn refuse(&mut self, name: &str, reason: &str) {
        self.problems.push(self.properties.place(name).problem(reason));
    }
}

/// Returns true if a node does what Kafka does with this value of an unsupported key.
fn is_harmless(key: &Key, value: &str) -> bool {
    value.is_empty()
        || key.default.is_some_and(|default| default.eq_ignore_ascii_case(value))
        || HARMLESS.iter().any(|start| key.name.starts_with(start))
}

/// Returns the error, with a suggestion if the name is a misspelled broker config or a topic config.
pub(crate) fn hint(name: &str, error: &KeyError) -> String {
    if let KeyError::Invalid { value, .. } = error {
        return crate::durations::with_forms(&error.to_string(), name, value);
    } else if !matches!(error, KeyError::UnknownBrokerKey { .. }) {
        return error.to_string();
    }
    match kafka_keys::topic_key(name).and_then(|key| key.synonyms.first()) {
        Some((key, _)) => format!("{error}; this is a topic config, and the broker config for all topics is {key}"),
        None => format!("{error}{}", did_you_mean(name, kafka_keys::broker_keys().iter().map(|key| key.name))),
    }
}
