//! Real clients log in over TLS, with each mechanism that they have.

use std::process::{Command, Stdio};

use millrace_tests::client::{Client, Commands, Library};
use millrace_tests::node::Node;
use millrace_tests::provider::{Provider, SECRET};
use millrace_tests::record::Record;
use millrace_tests::{extent, patience, session, tools};
use serde_json::{Value, json};

use crate::certificates::Certificates;
use crate::sasl::{SASL, admin};

const MECHANISMS: [&str; 4] = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", "OAUTHBEARER"];
const LIBRARIES: [Library; 4] = [Library::Java, Library::Librdkafka, Library::Go, Library::Kafkajs];

/// Returns the properties with which Java's client gets its tokens from a provider.
pub fn java_oauth(provider: &Provider, client: &str) -> Value {
    json!({
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.jaas.config": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
        "sasl.login.callback.handler.class": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler",
        "sasl.oauthbearer.token.endpoint.url": provider.url("token_endpoint"),
        "sasl.oauthbearer.client.credentials.client.id": client,
        "sasl.oauthbearer.client.credentials.client.secret": SECRET,
    })
}

/// A node on which each library has a user with its name and the password `secret`. The sessions of the listener `brief` last two seconds.
struct Rig {
    node: Node,
    provider: Provider,
    certificates: Certificates,
}

impl Rig {
    fn start() -> Self {
        let (provider, certificates, mut node) = (Provider::mock(), Certificates::new(), Node::new());
        let file = SASL.replace("PLAINTEXT://127.0.0.1:<open>", "SASL_SSL://127.0.0.1:<tls>,BRIEF://127.0.0.1:<brief>");
        let file = file.replace("SCRAM-SHA-512", "SCRAM-SHA-512,OAUTHBEARER");
        let brief = "\"listener.security.protocol.map\" = \"BRIEF:SASL_SSL\"\n\
                     \"listener.name.brief.connections.max.reauth.ms\" = 2000";
        node.log_filter = Some("info,openraft=off,millrace_server::session=debug");
        node.start(&format!("{file}{}{}{brief}", provider.node_keys(), certificates.node_keys()));
        LIBRARIES.iter().for_each(|library| admin(&node).set_password(library.name(), "secret"));
        Self { node, provider, certificates }
    }

    fn open(&self, library: Library, listener: &str, mechanism: &str, password: &str) -> Box<dyn Client> {
        let user = library.name();
        let module = if mechanism == "PLAIN" { "plain.PlainLoginModule" } else { "scram.ScramLoginModule" };
        let jaas =
            format!("org.apache.kafka.common.security.{module} required username=\"{user}\" password=\"{password}\";");
        let mut security = match (library, mechanism) {
            (Library::Java, "OAUTHBEARER") => java_oauth(&self.provider, user),
            (Library::Java, _) => json!({"sasl.jaas.config": jaas}),
            (Library::Librdkafka, "OAUTHBEARER") => json!({
                "sasl.oauthbearer.method": "oidc",
                "sasl.oauthbearer.token.endpoint.url": self.provider.url("token_endpoint"),
                "sasl.oauthbearer.client.id": user,
                "sasl.oauthbearer.client.secret": SECRET,
            }),
            (_, "OAUTHBEARER") => json!({"token": self.provider.token(user)}),
            _ => json!({"sasl.username": user, "sasl.password": password}),
        };
        (security["security.protocol"], security["sasl.mechanism"]) = (json!("SASL_SSL"), json!(mechanism));
        if library == Library::Java {
            security["ssl.truststore.type"] = json!("PEM");
            security["ssl.truststore.location"] = json!(self.certificates.ca());
        } else {
            security["ssl.ca.location"] = json!(self.certificates.ca());
        }
        session::open_with(library, &self.node.address(listener), &security)
    }

    fn logs_in(&self, library: Library, mechanisms: &[&str]) {
        let topic = library.name();
        for (offset, mechanism) in (0..).zip(mechanisms) {
            let mut client = self.open(library, "tls", mechanism, "secret");
            if offset == 0 {
                client
                    .must(json!({"op": "create", "topic": topic, "partitions": 1, "configs": {"retention.ms": "-1"}}));
            }
            let record = Record::new(None, Some(mechanism.as_bytes()), 1);
            client.produce(topic, "none", std::slice::from_ref(&record));
            assert_eq!(client.consume(topic, 0, offset, 1)[0].record.value, record.value, "{topic}");
        }
        let mut client = self.open(library, "tls", "SCRAM-SHA-256", "wrong");
        let error = client.attempt(&json!({"op": "describe", "topic": topic})).unwrap_err();
        assert!(error.contains("invalid credentials"), "{topic}: {error}");
    }

    fn renews_its_session(&self, library: Library) {
        let mut client = self.open(library, "brief", "SCRAM-SHA-512", "secret");
        let describe = json!({"op": "configs", "topic": library.name()});
        let line = format!("renewed its session principal=\"User:{}\"", library.name());
        // On a slow machine a session can end before the client renews it; the client then connects again.
        patience::until(
            || (client.attempt(&describe).err(), self.node.log().contains(&line)),
            |it| *it == (None, true),
        );
    }

    /// Debian's kcat has librdkafka 2.0, which repeats its nonce, and makes only tokens without a signature.
    fn admits_kcat(&self) {
        let kcat = tools::kcat();
        for mechanism in MECHANISMS {
            let mut command = Command::new(kcat);
            // Cargo's path has the librdkafka of the test process.
            command.env_remove("LD_LIBRARY_PATH");
            command.args([
                "-b",
                &self.node.address("tls"),
                "-L",
                "-m",
                if mechanism == "OAUTHBEARER" { "2" } else { "60" },
            ]);
            let (ca, user) = (self.certificates.ca(), Library::Librdkafka.name());
            let properties = format!(
                "security.protocol=SASL_SSL sasl.mechanism={mechanism} ssl.ca.location={ca} sasl.username={user} \
                 sasl.password=secret enable.sasl.oauthbearer.unsecure.jwt=true sasl.oauthbearer.config=principal=admin"
            );
            command.args(properties.split(' ').flat_map(|property| ["-X", property])).stdin(Stdio::null());
            let expected = if mechanism == "OAUTHBEARER" { "\"none\" is not accepted" } else { "1 brokers" };
            patience::until(|| tools::everything(&command.output().unwrap()), |it| it.contains(expected));
        }
    }
}

#[needs(go, java, kcat, node, python)]
#[test]
fn each_library_logs_in_with_each_mechanism_is_told_of_a_wrong_password_and_renews_its_session() {
    let rig = Rig::start();
    rig.admits_kcat();
    for (library, mechanism) in LIBRARIES.into_iter().zip(MECHANISMS) {
        rig.logs_in(library, extent::pick(&[mechanism][..], &MECHANISMS));
        rig.renews_its_session(library);
    }
}
