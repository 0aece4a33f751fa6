//! Keeps a node with Kafka's file from admitting a client that Kafka would refuse, and finds the settings for logins that do not work as
//! they read.
//!
//! Source: Kafka's `JaasContext`, `PlainServerCallbackHandler` and `ChannelBuilders`.

use super::KafkaFile;
use crate::NodeOptions;
use millrace_config::Problems;
use millrace_config::jaas::Jaas;
use millrace_config::kafka_keys::{ClientAuth, Mechanism};
use millrace_config::listeners::{Port, listener_of};

const JAAS: &str = "sasl.jaas.config";
/// The package of Kafka's own login modules.
const MODULES: &str = "org.apache.kafka.common.security.";
/// The values that turn off what Millrace adds to Kafka's logins.
const AS_IN_KAFKA: [(&str, &str); 2] =
    [("sasl.oauthbearer.groups.claim.name", ""), ("sasl.plain.stored.users.enable", "false")];

impl KafkaFile<'_> {
    /// In Kafka, a token has no groups, and PLAIN takes only the users of its JAAS line.
    pub(super) fn add_login_defaults(&mut self) {
        let overrides = self.overrides;
        let of_environment = &overrides.environment.variables;
        // The table `[security]` describes the logins in Millrace's own terms.
        if of_environment.iter().any(|it| it.table.starts_with("security")) {
            return;
        }
        for (name, value) in AS_IN_KAFKA {
            if self.variables.iter().chain(of_environment).all(|it| it.key != name) {
                self.set(name, ("config", name), value);
            }
        }
    }

    /// Fails if a JAAS line has a login module that is not Kafka's. Its options may mean anything, such as hashes of passwords.
    pub(crate) fn check_login_modules(&self, options: &NodeOptions) -> Result<(), Problems> {
        let reason = "this broker runs no Java classes, so it cannot use this login module; use Kafka's \
                      PlainLoginModule, ScramLoginModule or OAuthBearerLoginModule, with the name of its package";
        let mut problems = Vec::new();
        for (name, line) in options.keys.iter().filter(|(name, _)| name.ends_with(JAAS)) {
            let is_foreign = line.parse::<Jaas>().is_ok_and(|jaas| !jaas.module.starts_with(MODULES));
            if is_foreign && self.properties.values.contains_key(name) {
                problems.push(self.properties.place(name).problem(reason));
            }
        }
        Problems::check(problems)
    }
}

/// Returns the warning for an entry, if it needs one. `key` is its name without prefixes, and `ports` are those that it is meant for.
pub(super) fn warning((name, key): (&str, &str), value: &str, ports: &[&Port]) -> Option<&'static str> {
    let after_listener = listener_of(name).and_then(|_| name.split('.').nth(3));
    let has = |mechanism: Mechanism| {
        ports.iter().any(|port| port.sasl.as_ref().is_some_and(|sasl| sasl.get(mechanism).is_some()))
    };
    let asks_for_certificates = ports.iter().any(|port| port.client_auth() != ClientAuth::None);
    match after_listener.and_then(Mechanism::named) {
        Some(_) if key.starts_with("ssl.") => Some("has no effect after the name of a mechanism"),
        Some(mechanism) if !has(mechanism) => Some("has no effect, because the listener does not have this mechanism"),
        None if key == JAAS => Some(
            "Kafka ignores this key without the prefix listener.name.NAME.MECHANISM, but Millrace uses it; remove it \
             unless its users should be able to log in",
        ),
        None if name == "ssl.client.auth" && value != "none" && !asks_for_certificates => Some(
            "has no effect on these listeners; as in Kafka, one with SASL asks for certificates only if \
             listener.name.NAME.ssl.client.auth says so",
        ),
        _ => None,
    }
}
