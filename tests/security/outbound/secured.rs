//! A Millrace or a Kafka with one listener of each protocol, to which the command line and the mirror connect.

use std::process::{Command, Output};

use millrace_metadata::security::ScramMechanism;
use millrace_protocol::messages::create_acls_request::AclCreation;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, CreateTopicsRequest, TopicName,
};
use millrace_tests::application::Application;
use millrace_tests::node::Node;
use millrace_tests::{broker, kafka, patience, ports, tools, wire};
use millrace_tls::Validity;

use crate::certificates::Certificates;
use crate::sasl_client::{text, upsertion};

pub const SMALL: &str = "\"offsets.topic.num.partitions\" = 1\n\"transaction.state.log.num.partitions\" = 1\n";
pub const PROTOCOLS: [&str; 4] = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
/// Kafka's codes for types of resources and for operations.
pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const READ: i8 = 3;
pub const WRITE: i8 = 4;
pub const CREATE: i8 = 5;
pub const ALTER: i8 = 7;
pub const DESCRIBE: i8 = 8;
pub const DESCRIBE_CONFIGS: i8 = 10;
pub const ALTER_CONFIGS: i8 = 11;

/// Clients of the listener PLAINTEXT have all rights. `alice` has the password `alice-secret` for PLAIN and SCRAM, and no right.
pub struct Secured {
    /// It runs only if the cluster is a Millrace.
    pub node: Node,
    kafka: Option<Application>,
    pub certificates: Certificates,
    ports: [u16; 4],
}

/// Runs the command line without the variables of this process. Returns its output, or else its errors.
pub fn millrace(variables: &[(&str, &str)], arguments: &str) -> Result<String, String> {
    let output = run(variables, arguments);
    let [out, errors] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(out) } else { Err(errors) }
}

/// Returns the output and the errors of a command, whatever its exit code is.
pub fn shown(arguments: &str) -> String {
    tools::everything(&run(&[], arguments))
}

/// All passwords of these tests end with `-secret`, and no command may print one.
fn run(variables: &[(&str, &str)], arguments: &str) -> Output {
    let mut command = Command::new(broker::millrace());
    command.env_clear().envs(variables.iter().copied()).args(arguments.split(' '));
    let output = patience::during(&arguments, || command.output().unwrap());
    assert!(!tools::everything(&output).contains("-secret"), "{output:?}");
    output
}

/// Creates a topic with one partition and these records, on a listener without security.
pub fn fill(address: &str, name: &str, values: &[&str]) {
    let topic = CreatableTopic::default().with_name(TopicName(text(name))).with_num_partitions(1);
    let request = CreateTopicsRequest::default().with_topics(vec![topic.with_replication_factor(1)]);
    assert_eq!(wire::ask(address, &request.with_timeout_ms(60_000)).unwrap().topics[0].error_code, 0);
    patience::until(|| millrace(&[], &format!("consume {name} --kafka {address}")), Result::is_ok).unwrap();
    for value in values {
        // A new Kafka has no producer ids at first.
        let is_loading = |done: &Result<_, String>| done.as_ref().is_err_and(|it| it.contains("LOAD_IN_PROGRESS"));
        let produce = || millrace(&[], &format!("produce {name} {value} --kafka {address}"));
        patience::until(produce, |done| !is_loading(done)).unwrap();
    }
}

impl Secured {
    fn new() -> Self {
        let ports = PROTOCOLS.map(|_| ports::free());
        Self { node: Node::new(), kafka: None, certificates: Certificates::new(), ports }
    }

    fn config(&self, more: &[(&str, &str)]) -> Vec<(String, String)> {
        let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required user_alice=\"alice-secret\";";
        let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;";
        let all = [
            ("listeners", &*self.listeners()),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &self.certificates.issue("broker", &["127.0.0.1"], Validity::days(90))),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &self.certificates.ca()),
            ("listener.name.ssl.ssl.client.auth", "required"),
            ("ssl.principal.mapping.rules", "RULE:CN=(.*)/$1/"),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
            ("listener.name.sasl_plaintext.sasl.enabled.mechanisms", "PLAIN"),
            ("listener.name.sasl_plaintext.plain.sasl.jaas.config", plain),
            ("listener.name.sasl_ssl.plain.sasl.jaas.config", plain),
            ("listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config", scram),
            ("listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config", scram),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:ANONYMOUS"),
            ("offsets.topic.num.partitions", "1"),
            ("transaction.state.log.num.partitions", "1"),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
        let kept = all.into_iter().filter(|(key, _)| more.iter().all(|(other, _)| key != other));
        kept.chain(more.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))).collect()
    }

    fn listeners(&self) -> String {
        PROTOCOLS.map(|protocol| format!("{protocol}://{}", self.address(protocol))).join(",")
    }

    /// Starts a Millrace with further configs.
    pub fn millrace(more: &[(&str, &str)]) -> Self {
        let mut this = Self::new();
        let lines: String = this.config(more).iter().map(|(key, value)| format!("'{key}' = '{value}'\n")).collect();
        this.node.start(&format!("[config]\n{lines}"));
        this.set_password("alice-secret");
        this
    }

    /// Starts a Kafka with further configs.
    pub fn kafka(more: &[(&str, &str)]) -> Self {
        let (mut this, controller) = (Self::new(), format!("127.0.0.1:{}", ports::free()));
        let protocols = PROTOCOLS.map(|protocol| format!("{protocol}:{protocol}")).join(",");
        let own = [
            ("listeners", &*format!("{},CONTROLLER://{controller}", this.listeners())),
            ("advertised.listeners", &this.listeners()),
            ("controller.quorum.voters", &format!("1@{controller}")),
            ("listener.security.protocol.map", &format!("{protocols},CONTROLLER:PLAINTEXT")),
        ];
        let properties = kafka::format(this.node.dir(), 0, &this.config(&[&own, more].concat()));
        let mut process = Application::spawn("Kafka", kafka::run(&properties));
        process.wait_until("it answers", || wire::answers_metadata(&this.address("PLAINTEXT")));
        this.kafka = Some(process);
        this.set_password("alice-secret");
        this
    }

    pub fn port(&self, protocol: &str) -> u16 {
        self.ports[PROTOCOLS.iter().position(|it| *it == protocol).unwrap()]
    }

    pub fn address(&self, protocol: &str) -> String {
        format!("127.0.0.1:{}", self.port(protocol))
    }

    /// Sets the password of `alice` for SCRAM.
    pub fn set_password(&self, password: &str) {
        for mechanism in ScramMechanism::ALL {
            let upsertions = vec![upsertion("alice", mechanism, password)];
            let request = AlterUserScramCredentialsRequest::default().with_upsertions(upsertions);
            assert_eq!(wire::ask(&self.address("PLAINTEXT"), &request).unwrap().results[0].error_code, 0);
        }
    }

    /// Allows `alice` some operations on a resource.
    pub fn allow(&self, operations: &[i8], kind: i8, name: &str) {
        let acl = AclCreation::default().with_principal(text("User:alice")).with_host(text("*"));
        let acl = acl.with_permission_type(3).with_resource_pattern_type(3);
        let acl = acl.with_resource_type(kind).with_resource_name(text(name));
        let creations = operations.iter().map(|operation| acl.clone().with_operation(*operation)).collect();
        let request = CreateAclsRequest::default().with_creations(creations);
        let results = wire::ask(&self.address("PLAINTEXT"), &request).unwrap().results;
        assert!(results.iter().all(|result| result.error_code == 0), "{results:?}");
    }

    /// Writes the file of a client for a listener, and returns its path. Later lines replace earlier ones.
    pub fn client_file(&self, listener: &str, lines: &str) -> String {
        let head = format!("bootstrap.servers={}\nsecurity.protocol={listener}", self.address(listener));
        self.certificates.write("client.properties", &format!("{head}\nssl.truststore.location=ca.pem\n{lines}"))
    }
}
