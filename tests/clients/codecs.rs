//! The broker's codecs for Avro and Protobuf through the SDK of each language, and during an upgrade.

use crate::new_plugin::{Author, results_in};
use millrace_protocol::messages::UpdateFeaturesRequest;
use millrace_protocol::messages::update_features_request::FeatureUpdateKey;
use millrace_tests::broker::{Options, millrace, skipped_on_kafka};
use millrace_tests::cluster::Cluster;
use millrace_tests::guests::plugin;
use millrace_tests::patience::until;
use millrace_tests::{paths, tools, wire};
use serde_json::json;
use std::fs;
use std::process::Command;

/// The file for the guests `tests/guests/languages/codecs.*`.
const TOPIC: &str = r#"
[topic]
name = "try-convert"

[[plugin]]
path = "convert.wasm"
stage = "produce"
config = { protobuf = "message A { optional string name = 1; optional int32 age = 2; }" }
limits = { memory = "64MiB", time = "10s" }
"#;

fn check_codec(language: &str) {
    let Some(author) = Author::new() else { return };
    let project = author.creates("convert", language, "transform");
    let extension = language.replace("python", "py");
    let source = paths::root().join(format!("tests/guests/languages/codecs.{extension}"));
    fs::copy(source, project.join(format!("plugin.{extension}"))).unwrap();
    fs::write(project.join("topic.toml"), TOPIC).unwrap();
    author.types("millrace plugin build", &project);

    let results = results_in(&project, &[json!({"value": r#"{"name":"ann"}"#}), json!({"value": r#"{"name":7}"#})]);
    assert_eq!(results[0]["key"], "\n\u{3}ann", "{}", results[0]);
    assert_eq!(results[0]["value"], r#"{"name":"ann","age":null}"#);
    assert_eq!(results[1]["rejected"], "field name: expected a string, found a number");
}

#[needs(clang)]
#[test]
fn c_has_codecs() {
    check_codec("c");
}

#[test]
#[ignore = "their tools are slow: .ci/campaign plugins"]
fn go_javascript_and_python_have_codecs() {
    ["go", "js", "python"].into_iter().for_each(check_codec);
}

#[test]
fn a_plugin_with_codecs_enters_the_plugin_store_only_when_the_metadata_version_has_risen() {
    const OLD: &str = "max-metadata-version = 13";
    if skipped_on_kafka("Kafka has no plugins") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("mine.wasm"), plugin("convert-schema")).unwrap();
    let mut cluster = Cluster::with_lines(&Options::default(), ["", "", OLD]);
    let http = format!("127.0.0.1:{}", cluster.http(1));
    let says = |arguments: &str| {
        let mut command = Command::new(millrace());
        command.args(arguments.split(' ')).current_dir(dir.path()).env("MILLRACE_BROKER", &http);
        tools::everything(&command.output().unwrap())
    };
    let listed = until(|| says("plugin list"), |listed| listed.contains("validate-json"));
    assert!(!listed.contains("convert-schema") && !listed.contains("validate-schema"), "{listed}");
    let refused = says("plugin push mine.wasm");
    assert!(refused.contains("needs metadata version 14"), "{refused}");

    cluster.stop(3);
    cluster.edit(3, OLD, "");
    cluster.spawn(3);
    cluster.wait_until_in_sync();
    let update = FeatureUpdateKey::default().with_feature("millrace.metadata.version".into());
    let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update.with_max_version_level(14)]);
    until(|| wire::ask(cluster.address(1), &request).unwrap().error_code, |code| *code == 0);
    until(|| says("plugin list"), |listed| listed.contains("convert-schema") && listed.contains("validate-schema"));
    // Another node may not have the new version yet.
    until(|| says("plugin push mine.wasm"), |pushed| pushed.contains("pushed mine@"));
}
