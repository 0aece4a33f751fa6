//! `validate-schema` with the schemas of a real registry, and values from Confluent's serializers.

use crate::new_plugin::Author;
use millrace_tests::application::Application;
use millrace_tests::client::{Commands as _, Library};
use millrace_tests::record::Record;
use millrace_tests::{paths, ports, session, tools};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const APICURIO: &str = "2.6.13.Final";
const PACKAGES: &str = "'confluent-kafka[avro,json,protobuf]==2.16.2' grpcio-tools==1.86.1";

/// Installs and starts Apicurio Registry. Returns the URL of its implementation of Confluent's API.
fn start_registry(author: &Author, dir: &Path) -> (Application, String) {
    let artifact = format!("io.apicurio:apicurio-registry-app:{APICURIO}:tar.gz:all");
    author.types(
        &format!("mvn -q -B dependency:copy -Dartifact={artifact} -DoutputDirectory=. && tar xzf *.tar.gz"),
        dir,
    );
    let (port, mut java) = (ports::free(), Command::new("java"));
    java.args([
        "-XX:TieredStopAtLevel=1",
        "-Dquarkus.http.host=127.0.0.1",
        &format!("-Dquarkus.http.port={port}"),
        "-jar",
    ]);
    java.arg(dir.join(format!("apicurio-registry-app-{APICURIO}-runner.jar")));
    let mut registry = Application::start("registry", dir, java);
    let has_started = || fs::read_to_string(dir.join("registry.log")).ok()?.contains("Listening on").then_some(());
    registry.wait("its port", Duration::from_secs(300), has_started);
    (registry, format!("http://127.0.0.1:{port}/apis/ccompat/v6"))
}

/// Follows the section of the plugin's page about registries.
pub fn check(author: &Author) {
    let temporary = tempfile::tempdir().expect("a directory");
    let (dir, plugin) = (temporary.path(), paths::root().join("plugins/validate-schema"));
    let (mut registry, url) = start_registry(author, dir);
    let program = paths::root().join("tests/clients/python/schemas.py");
    author.types(&format!("python3 -m venv venv && venv/bin/pip install -q {PACKAGES}"), dir);
    let serialized = author.types(&format!("venv/bin/python {} {url}", program.display()), dir);
    let values: Vec<Vec<u8>> = serialized.lines().map(|line| serde_json::from_str(line).expect("bytes")).collect();
    assert_eq!(values.len(), 4, "two versions in Avro, JSON, and Protobuf");

    let page = fs::read_to_string(plugin.join("README.md")).expect("a page");
    let attachment = page.split("```toml").nth(2).and_then(|block| block.split("```").next()).expect("a topic file");
    fs::write(dir.join("orders.toml"), format!("[topic]\nname = 'orders'{attachment}")).expect("a file");
    let fetch = |subjects: &str| format!("{}/fetch-schemas orders.toml {url} {subjects}", plugin.display());
    let mut client = session::open(Library::Librdkafka, &author.broker.bootstrap());
    let mut is_stored =
        |value: &[u8]| client.produce("orders", "none", &[Record::new(None, Some(value), 1)])[0].is_ok();
    for (subjects, accepted) in [("avro-value", 2), ("avro-value json-value protobuf-value", 4)] {
        author.types(&format!("{} && millrace apply orders.toml", fetch(subjects)), dir);
        for (at, value) in values.iter().enumerate() {
            assert_eq!(is_stored(value), at < accepted, "value {at} with {subjects}");
            assert!(!is_stored(&value[..value.len() - 1]), "a part of value {at}");
        }
    }

    let file = fs::read(dir.join("orders.toml")).expect("a file");
    let fails = |subjects: &str, reason: &str| {
        let output = author.shell(&fetch(subjects), dir).output().expect("the script runs");
        assert!(!output.status.success() && tools::everything(&output).contains(reason), "{output:?}");
        assert_eq!(fs::read(dir.join("orders.toml")).expect("a file"), file);
    };
    fails("avro-value misspelled", "status 404; check the subject");
    registry.kill();
    fails("avro-value", "check the URL of the registry");
    assert!(is_stored(&values[0]));
}
