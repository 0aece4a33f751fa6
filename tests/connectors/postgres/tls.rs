//! The modes of TLS, client certificates, channel binding, and the iterations of SCRAM.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;

use millrace_tests::broker::Broker;
use millrace_tests::extent;
use millrace_tests::patience::until;
use millrace_tests::ports;
use millrace_tests::record::Record;
use serde_json::{Value, json};

use super::server::{Options, PASSWORD, Postgres, Version};
use super::{sink_config, source_config, wait_until_identical, with};
use crate::support::{deploy, produce, rest};
use crate::tls::{Certificates, assert_stops};

const ACCESS: &str = "
hostssl all client 127.0.0.1/32 cert
hostssl all encrypted 127.0.0.1/32 scram-sha-256
hostnossl all unencrypted 127.0.0.1/32 scram-sha-256
";

struct Setup {
    broker: Broker,
    server: Postgres,
    files: Certificates,
}

impl Setup {
    fn start(version: Version) -> Self {
        let files = Certificates::new();
        let [certificate, key, ca] = ["server.pem", "server.key", "ca.pem"].map(|name| files.text(name));
        let server = Postgres::with(Options {
            version,
            settings: "ssl = on\nssl_ca_file = 'ca.pem'",
            access: ACCESS,
            files: &[("server.crt", certificate.as_bytes()), ("server.key", key.as_bytes()), ("ca.pem", ca.as_bytes())],
            ..Options::default()
        });
        let roles = ["client", "encrypted", "unencrypted", "plain"];
        server.sql("b", &roles.map(|it| format!("CREATE ROLE {it} LOGIN SUPERUSER PASSWORD $${PASSWORD}$$;")).concat());
        server.sql(
            "b",
            "CREATE FUNCTION is_tls() RETURNS bool RETURN (SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid());
             CREATE TABLE probe (id int, tls bool DEFAULT is_tls())",
        );
        let broker = Broker::start();
        produce(&broker.bootstrap(), "probe", &[Record::new(None, Some(br#"{"id": 1}"#), 1)]);
        Self { broker, server, files }
    }

    /// Returns the config of a sink for `localhost`. `settings` are like `sslmode=require sslrootcert=@ca.pem`, where `@` is the directory.
    fn sink(&self, settings: &str) -> Value {
        let port = self.server.port();
        let mut config = json!({
            "topics": "probe", "insert.mode": "insert", "connection.url": format!("postgresql://localhost:{port}/b"),
            "grants.network": format!("localhost:{port},127.0.0.1:{port}"), "grants.read": self.files.dir(),
        });
        for (name, value) in settings.split(' ').filter_map(|setting| setting.split_once('=')) {
            config[format!("connection.{name}")] = value.replace('@', &self.files.path("")).into();
        }
        sink_config(&self.server, &config)
    }

    /// Returns true if a sink with these settings writes its row over TLS.
    #[track_caller]
    fn is_encrypted(&self, settings: &str) -> bool {
        let (http, name) = (self.broker.http(), format!("sink-{}", ports::free()));
        deploy(http, &name, self.sink(settings));
        let trace = || rest(http, "GET", &format!("/connectors/{name}/status"), None).1["tasks"][0]["trace"].clone();
        let row = || self.server.sql("b", "DELETE FROM probe RETURNING tls");
        let (row, trace) = until(|| (row(), trace()), |(row, trace)| !row.is_empty() || trace.is_string());
        assert!(trace.is_null(), "{settings}: {trace}");
        rest(http, "DELETE", &format!("/connectors/{name}"), None);
        row == "t"
    }

    #[track_caller]
    fn assert_fails(&self, settings: &str, cause: &str) {
        assert_stops(self.broker.http(), self.sink(settings), "FAILED", cause);
    }

    fn restart_with(&mut self, name: &str) {
        self.server.write("server.crt", self.files.text(&format!("{name}.pem")));
        self.server.write("server.key", self.files.text(&format!("{name}.key")));
        self.server.shut_down();
        self.server.restart();
    }
}

#[needs(openssl, postgres)]
#[test]
fn each_mode_connects_or_fails_as_in_libpq() {
    let mut setup = Setup::start(Version::Debian);
    let by_address = format!("url=postgresql://{}/b sslrootcert=@ca.pem", setup.server.address());
    setup.files.openssl("pkcs8 -topk8 -nocrypt -in client.key -outform DER -out plain.pk8");
    setup.files.openssl("pkcs8 -topk8 -passout pass:barley -in client.key -outform DER -out encrypted.pk8");
    setup.files.openssl("pkcs8 -topk8 -scrypt -passout pass:barley -in client.key -out scrypt.key");
    let verify_ca = format!("sslmode=verify-ca {by_address}");
    let connections = [
        ("", false),
        ("user=encrypted", true),
        ("sslmode=prefer", true),
        ("sslmode=prefer user=unencrypted", false),
        ("sslmode=prefer sslrootcert=@other.pem", false),
        ("sslmode=require channelBinding=disable", true),
        (verify_ca.as_str(), true),
        ("sslmode=verify-full sslrootcert=@ca.pem channelBinding=require", true),
        ("user=client sslcert=@client.pem sslkey=@plain.pk8", true),
        ("user=client sslcert=@client.pem sslkey=@encrypted.pk8 sslpassword=barley", true),
    ];
    for (settings, is_encrypted) in connections.into_iter().step_by(extent::pick(2, 1)) {
        assert_eq!(setup.is_encrypted(settings), is_encrypted, "{settings}");
    }
    let verify_full = format!("sslmode=verify-full {by_address}");
    let failures = [
        ("sslmode=disable user=encrypted", "no pg_hba.conf entry"),
        ("sslmode=require user=unencrypted", "no pg_hba.conf entry"),
        (
            "sslmode=require sslrootcert=@other.pem",
            "not issued by a trusted authority; add that to connection.sslrootcert",
        ),
        ("sslrootcert=system", "connection.sslrootcert"),
        (verify_full.as_str(), r#"is for ["localhost"], not for "127.0.0.1""#),
        ("sslmode=prefer sslrootcert=/etc/none/ca.pem", "`grants.read` must contain /etc/none"),
        ("sslmode=require sslcert=@stranger.pem sslkey=@stranger.key", "it does not trust the authority"),
        ("sslcert=@client.pem sslkey=@scrypt.key sslpassword=barley", "takes too much work"),
        ("user=client", "requires a valid client certificate"),
        ("user=plain channelBinding=require", "requires channel binding"),
        ("user=postgres channelBinding=require", "requires channel binding"),
    ];
    for (settings, cause) in failures.into_iter().step_by(extent::pick(2, 1)) {
        setup.assert_fails(settings, cause);
    }

    // A renewed certificate is no change of the connector.
    setup.restart_with("expired");
    assert!(setup.is_encrypted("sslmode=require"));
    assert_stops(
        setup.broker.http(),
        setup.sink("sslmode=verify-full sslrootcert=@ca.pem"),
        "RESTARTING",
        "has expired at",
    );
    // The hash of the channel binding is that of the certificate's signature.
    setup.files.issue_bare("bare", "localhost", "ca");
    setup.files.openssl("req -x509 -newkey rsa:2048 -sha512 -nodes -keyout own.key -out own.pem -subj /CN=localhost");
    for (name, trusted) in [("bare", "ca"), ("own", "own")] {
        setup.restart_with(name);
        assert!(setup.is_encrypted(&format!("sslmode=verify-full sslrootcert=@{trusted}.pem channelBinding=require")));
    }
    setup.files.openssl("req -x509 -newkey ed25519 -nodes -keyout edwards.key -out edwards.pem -subj /CN=localhost");
    setup.restart_with("edwards");
    assert!(setup.is_encrypted("sslmode=require"));
    setup.server.sql("b", "ALTER SYSTEM SET ssl = off");
    setup.restart_with("server");
    assert!(!setup.is_encrypted("sslmode=prefer"));
    setup.assert_fails("sslmode=require", "the server does not offer TLS");
}

#[needs(openssl, postgres, postgres_18)]
#[test]
fn a_table_is_copied_over_tls_by_a_role_with_many_iterations() {
    let setup = Setup::start(Version::V18);
    let (http, server) = (setup.broker.http(), &setup.server);
    let iterations = extent::pick(10_001, 100_001);
    server.sql("a", &format!("SET scram_iterations = {iterations}; ALTER ROLE encrypted PASSWORD $${PASSWORD}$$"));
    ["a", "b"].into_iter().for_each(|it| drop(server.sql(it, "CREATE TABLE t (id int PRIMARY KEY, v text)")));
    let insert = |from| {
        format!(
            "INSERT INTO t SELECT n, repeat(md5(n::text), n % 100 * 30) FROM generate_series({from}, {from} + 199) n"
        )
    };
    server.sql("a", &insert(0));
    let tls = json!({
        "database.user": "encrypted", "database.sslmode": "verify-ca", "database.sslrootcert": setup.files.text("ca.pem"),
        "database.channelBinding": "require", "table.include.list": "public.t",
    });
    deploy(http, "source", source_config(server, &tls));
    deploy(
        http,
        "sink",
        with(setup.sink("user=encrypted sslmode=require"), &json!({"topics": "a.public.t", "insert.mode": "upsert"})),
    );
    wait_until_identical(http, (server, server), "t");
    server.sql("a", &insert(200));
    wait_until_identical(http, (server, server), "t");
}

#[test]
fn plaintext_behind_the_answer_to_the_request_for_tls_is_not_believed() {
    let (broker, listener) = (Broker::start(), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = listener.local_addr().unwrap();
    let server = std::thread::spawn(move || {
        let (mut stream, mut rest) = (listener.accept().unwrap().0, Vec::new());
        stream.read_exact(&mut [0; 8]).unwrap();
        // It asks for the password in clear text.
        stream.write_all(b"SR\0\0\0\x08\0\0\0\x03").unwrap();
        drop(stream.read_to_end(&mut rest));
        rest
    });
    let config = json!({
        "connector.class": "postgres-cdc", "database.hostname": "127.0.0.1", "database.port": address.port().to_string(),
        "database.user": "owner", "database.password": "barley", "database.dbname": "a", "topic.prefix": "a",
        "database.sslmode": "require", "grants.network": address,
    });
    assert_stops(broker.http(), config, "FAILED", "it does not speak TLS");
    assert!(!String::from_utf8_lossy(&server.join().unwrap()).contains("barley"));
}
