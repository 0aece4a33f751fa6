//! Finds a setting that asks for a login, while a port that it is meant for lets clients in without one.
//!
//! The protocol of a port decides whether it has a login, and the keys `sasl.*` and `ssl.*` only say how. So a file that has these keys and
//! lacks its listeners would open the port to everybody. A port without a login counts as intended if another listener uses the settings, or
//! if `listener.security.protocol.map` names the port that they are for.

use crate::{Located, NodeOptions};
use millrace_config::Problem;
use millrace_config::kafka_keys::{ClientAuth, broker_key};
use millrace_config::listeners::{CLUSTER, HTTP, Port, Protocol, controller_names, listener_of, protocols};
use std::collections::BTreeMap;

/// A way to log in.
#[derive(Clone, Copy)]
enum Login {
    Sasl,
    Certificate,
}

impl Login {
    /// Returns the login that a key asks for. The key can have the prefix of a listener.
    fn of_key(name: &str, value: &str) -> Option<Self> {
        match (broker_key(name)?.name, value.trim()) {
            (_, "") => None,
            ("ssl.client.auth", "required") => Some(Self::Certificate),
            (
                "sasl.enabled.mechanisms"
                | "sasl.jaas.config"
                | "sasl.mechanism.inter.broker.protocol"
                | "sasl.oauthbearer.jwks.endpoint.url",
                _,
            ) => Some(Self::Sasl),
            _ => None,
        }
    }

    const fn is_part_of(self, protocol: Protocol) -> bool {
        match self {
            Self::Sasl => protocol.has_sasl(),
            Self::Certificate => protocol.has_tls(),
        }
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Sasl => "a login with SASL",
            Self::Certificate => "client certificates",
        }
    }

    const fn protocols(self) -> &'static str {
        match self {
            Self::Sasl => "SASL_SSL or SASL_PLAINTEXT",
            Self::Certificate => "SSL",
        }
    }
}

fn is_open(port: &Port) -> bool {
    port.sasl.is_none() && port.client_auth() != ClientAuth::Required
}

/// Returns the first such setting among `keys`, with the reason and the next step.
pub(crate) fn find(options: &NodeOptions, keys: &BTreeMap<String, Located<String>>) -> Option<Problem> {
    let map = protocols(&options.keys).ok()?;
    keys.iter().find_map(|(name, Located { value, place })| {
        let reason = match listener_of(name) {
            Some(port) => of_port(options, port, Login::of_key(name, value)?),
            None => of_listeners(options, &map, name, value),
        };
        reason.map(|reason| place.problem(reason))
    })
}

/// Checks a key that has the prefix of a port.
fn of_port(options: &NodeOptions, name: &str, login: Login) -> Option<String> {
    let ports = &options.ports;
    let clients = ports.clients.iter().map(|listener| &listener.port).filter(|_| options.roles().broker);
    let http = options.http_token_file.is_none().then_some(&ports.http);
    let mut opened = clients.chain(http).chain(options.cluster.is_some().then_some(&ports.cluster));
    let port = opened.find(|port| port.name.eq_ignore_ascii_case(name))?;
    (is_open(port) && !login.is_part_of(port.protocol)).then(|| {
        format!(
            "asks for {}, but the listener {} has the protocol {} and lets clients in without a login; give it {} in \
             listener.security.protocol.map, or remove this key",
            login.name(),
            port.name,
            port.protocol,
            login.protocols()
        )
    })
}

/// Checks a key that applies to all listeners.
fn of_listeners(options: &NodeOptions, map: &BTreeMap<String, Protocol>, name: &str, value: &str) -> Option<String> {
    let clients = &options.ports.clients;
    let open = clients.iter().find(|listener| options.roles().broker && is_open(&listener.port))?;
    let controllers: Vec<_> = controller_names(&options.keys).collect();
    let is_other_port = |name: &str| [HTTP, CLUSTER].contains(&name) || controllers.iter().any(|it| it == name);
    let login = match name {
        // Kafka requires the listener of the brokers to be among those for clients.
        "inter.broker.listener.name" | "security.inter.broker.protocol" => {
            let listener = value.trim().to_ascii_uppercase();
            let protocol = map.get(&listener).copied().or_else(|| Protocol::named(&listener))?;
            (protocol.has_sasl() && !is_other_port(&listener)).then_some(Login::Sasl)?
        }
        // Kafka's default has an entry for each protocol, so those say nothing.
        "listener.security.protocol.map" => {
            let mut own = map.iter().filter(|(name, _)| Protocol::named(name).is_none() && !is_other_port(name));
            own.any(|(_, protocol)| protocol.has_sasl()).then_some(Login::Sasl)?
        }
        _ => Login::of_key(name, value).filter(|login| {
            let is_named = |name: &str| match name {
                HTTP => true,
                CLUSTER => options.cluster.is_some(),
                _ => is_other_port(name) && options.keys.get("listeners").is_some(),
            };
            !map.iter().any(|(name, protocol)| is_named(name) && login.is_part_of(*protocol))
        })?,
    };
    clients.iter().all(|listener| !login.is_part_of(listener.port.protocol)).then(|| {
        format!(
            "asks for {}, but no listener has the protocol {}, so the listener {} on {} lets clients in without a \
             login; put such a listener in the config \"listeners\", or remove this key",
            login.name(),
            login.protocols(),
            open.port.name,
            open.listen
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::{NodeOptions, Overrides};
    use std::path::Path;

    const SCRAM: &str = "'sasl.enabled.mechanisms' = 'SCRAM-SHA-256'";
    const REQUIRED: &str = "'ssl.client.auth' = 'required'";
    const PLAINTEXT: &str = "listeners = 'PLAINTEXT://localhost:1'";
    const BOTH: &str = "listeners = 'PLAINTEXT://localhost:1,SASL_PLAINTEXT://localhost:2'";
    const CLUSTER: &str = "[cluster]\nseeds = ['127.0.0.1:9192']";

    fn map(entries: &str) -> String {
        format!("'listener.security.protocol.map' = '{entries}'")
    }

    /// Returns the key that is ignored in a file with these lines after `[config]`.
    fn ignored(lines: &[&str]) -> Option<String> {
        let text = format!("node-id = 1\n[config]\n'ssl.keystore.location' = 'node.pem'\n{}", lines.join("\n"));
        let options = NodeOptions::from_text(Some(("node.toml", &text, Path::new(""))), &Overrides::default());
        options.unwrap().ignored_login.map(|problem| problem.place.key.replace("config.", "").replace('"', ""))
    }

    #[test]
    fn a_setting_that_asks_for_a_login_is_found_if_no_listener_uses_it() {
        let check = |lines: &[&str], key: &str| assert_eq!(ignored(lines).as_deref(), Some(key), "{lines:?}");
        let between_brokers = "'inter.broker.listener.name' = 'SASL_PLAINTEXT'";
        let of_listener = "'listener.name.plaintext.sasl.enabled.mechanisms' = 'PLAIN'";
        check(&[SCRAM], "sasl.enabled.mechanisms");
        check(&[SCRAM, "listeners = 'SSL://localhost:1'"], "sasl.enabled.mechanisms");
        check(&[SCRAM, &map("CLUSTER:SASL_SSL")], "sasl.enabled.mechanisms");
        check(&[SCRAM, &map("C:SASL_SSL"), "'controller.listener.names' = 'C'"], "sasl.enabled.mechanisms");
        check(&[SCRAM, &map("HTTP:SASL_SSL"), between_brokers, CLUSTER], "inter.broker.listener.name");
        check(&[&map("OUTSIDE:SASL_SSL")], "listener.security.protocol.map");
        check(&[REQUIRED], "ssl.client.auth");
        check(&[SCRAM, BOTH, of_listener], "listener.name.plaintext.sasl.enabled.mechanisms");
        check(&["'listener.name.http.ssl.client.auth' = 'required'"], "listener.name.http.ssl.client.auth");
        check(&[PLAINTEXT, "[security]\nlogin = 'password'"], "security.login");
    }

    #[test]
    fn a_port_without_a_login_is_intended_if_another_port_uses_the_settings() {
        let check = |lines: &[&str]| assert_eq!(ignored(lines), None, "{lines:?}");
        check(&[&map("PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL")]);
        check(&[SCRAM, BOTH]);
        check(&[SCRAM, &map("HTTP:SASL_SSL")]);
        check(&[SCRAM, &map("CLUSTER:SASL_SSL"), CLUSTER]);
        check(&[SCRAM, PLAINTEXT, &map("C:SASL_SSL"), "'controller.listener.names' = 'C'"]);
        check(&[SCRAM, REQUIRED, "listeners = 'SSL://localhost:1'"]);
        check(&[REQUIRED, &map("HTTP:SSL")]);
        check(&[SCRAM, CLUSTER, "roles = ['controller']"]);
        check(&["[security]\nlogin = 'password'"]);
    }
}
