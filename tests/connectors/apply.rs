//! Connector files under `millrace plan` and `millrace apply`.

use crate::runtime::{numbers, stored};
use crate::support::{command, rest};
use millrace_tests::broker::Broker;
use millrace_tests::guests::guest;
use std::fs;

const TOPIC: &str = "[topic]\nname = \"numbers\"\npartitions = 2\n";
const CONNECTOR: &str = r#"[connector]
name = "in"
path = "source.wasm"
[connector.config]
topic = "numbers"
password = "do-not-show"
count = 4
[connector.grants]
network = ["db.example.com:5432"]
[[transform]]
use = "filter-fields"
config = { where = "n == 0" }
unless = { use = "filter-fields", config = { where = "n == 3" } }
"#;

#[test]
fn a_connector_file_is_planned_and_applied_with_the_topic_files() {
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    fs::write(dir.path().join("source.wasm"), guest("scripted-source")).unwrap();
    fs::write(dir.path().join("numbers.toml"), TOPIC).unwrap();
    let run = |action: &str, text: &str| {
        fs::write(dir.path().join("in.toml"), text).unwrap();
        command(broker.http(), &[action, dir.path().to_str().unwrap()])
    };
    let (is_applied, printed) =
        run("apply", &CONNECTOR.replace("count = 4", "counts = 4\n\"per.poll\" = 0\n\"tasks.max\" = \"many\""));
    for expected in [
        "in.toml:7: connector.config.counts: unknown key; did you mean count?",
        "in.toml:8: connector.config.\"per.poll\": must be at least 1",
        "in.toml:9",
    ] {
        assert!(!is_applied && printed.contains(expected), "{expected}\n{printed}");
    }
    assert_eq!(rest(broker.http(), "GET", "/v1/status", None).1["topics"], 0, "no file takes effect if one is invalid");

    let (_, planned) = run("plan", CONNECTOR);
    assert!(
        planned.contains("connector in") && planned.contains("db.example.com:5432") && !planned.contains("do-not-show"),
        "{planned}"
    );
    assert!(run("apply", CONNECTOR).0);
    assert_eq!(rest(broker.http(), "GET", "/connectors/in/status", None).1["tasks"][0]["state"], "RUNNING");
    assert_eq!(numbers(&stored(&broker.bootstrap(), "numbers", 2), 0), [0, 3]);
    assert!(!run("plan", CONNECTOR).1.contains("connector in"));

    let (is_applied, printed) =
        run("apply", &CONNECTOR.replace("[connector.grants]", "[connector.grants]\nread = [\"relative\"]"));
    assert!(!is_applied && printed.contains("relative is not an absolute path"), "{printed}");
}
