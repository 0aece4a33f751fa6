//! The commands for authors of plugins, as README.md and the READMEs of new projects show them.

use std::path::Path;
use std::process::Command;

use crate::guests::guest;
use millrace_tests::broker::{Broker, millrace, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::shared::at_once;
use millrace_tests::{paths, tools};
use serde_json::{Value, json};

/// The commands in a text, which are indented by four spaces.
fn commands(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.strip_prefix("    ")).filter(|line| line.starts_with("millrace "))
}

/// Runs a line in a shell that finds `millrace`. Returns its stdout.
fn type_line(line: &str, dir: &Path, bin: &Path, broker: &Broker) -> String {
    let path = std::env::var("PATH").expect("PATH");
    let mut shell = Command::new("sh");
    shell.args(["-c", line]).current_dir(dir);
    shell
        .env("PATH", format!("{}:{path}", bin.display()))
        .env("MILLRACE_BROKER", format!("127.0.0.1:{}", broker.http()));
    // Packages are installed and compiled only once.
    shell.env("XDG_CACHE_HOME", paths::cache()).env("CARGO_TARGET_DIR", paths::cache().join("new-plugins"));
    tools::stdout(&mut shell)
}

#[test]
fn a_new_plugin_processes_records_after_the_commands_of_its_readme_in_every_language() {
    if skipped_on_kafka("Kafka has no plugins") || skipped_on_several_nodes("each node compiles for itself") {
        return;
    }
    let (broker, dir) = (Broker::start(), tempfile::tempdir().expect("a directory"));
    let bin = dir.path().join("bin");
    std::fs::create_dir(&bin).expect("a directory");
    std::os::unix::fs::symlink(millrace(), bin.join("millrace")).expect("a link");
    let readme = std::fs::read_to_string(paths::root().join("README.md")).expect("README.md");
    let new = "millrace plugin new my-plugin --lang rust --kind transform";
    assert!(commands(&readme).any(|line| line == new), "README.md shows another command than this test types");

    // A component in Python takes long to build and to compile.
    let kinds = ["transform", "filter"];
    let languages = [("rust", "cargo", &kinds[1..]), ("js", "npx", &kinds[..]), ("python", "python3", &kinds[..1])];
    at_once(&languages, |(language, tool, kinds)| {
        if let Err(why) = tools::found(tool) {
            return tools::missing(tool, &why);
        }
        for kind in *kinds {
            let name = format!("{kind}-in-{language}");
            let new = format!("millrace plugin new {name} --lang {language} --kind {kind}");
            type_line(&new, dir.path(), &bin, &broker);
            let project = dir.path().join(&name);
            let readme = std::fs::read_to_string(project.join("README.md")).expect("a README");
            let mut shown = String::new();
            for line in commands(&readme) {
                shown = type_line(line, &project, &bin, &broker);
            }
            let expected = if *kind == "transform" { "\tan error!\n" } else { "\tan error\n" };
            assert!(shown.ends_with(expected), "{name}: {shown}");
        }
    });
}

/// Runs a command that needs no broker. Returns its exit code and everything that it prints.
fn run(arguments: &[&str], dir: &Path) -> (Option<i32>, String) {
    let mut command = Command::new(millrace());
    let output = command.args(arguments).current_dir(dir).env("XDG_CACHE_HOME", paths::cache()).output();
    let output = output.expect("millrace starts");
    (output.status.code(), tools::everything(&output))
}

/// Returns what `millrace plugin test` makes of each record. `attachment` has the other keys of `[[plugin]]`.
pub fn results(component: &[u8], attachment: &str, records: &[Value]) -> Vec<Value> {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, bytes: &[u8]| std::fs::write(dir.path().join(name), bytes).expect("a file");
    std::fs::create_dir(dir.path().join("test")).expect("a directory");
    write("plugin.wasm", component);
    write(
        "topic.toml",
        format!("[topic]\nname = \"t\"\n[[plugin]]\npath = \"plugin.wasm\"\n{attachment}\n").as_bytes(),
    );
    write("test/input.jsonl", records.iter().map(|record| format!("{record}\n")).collect::<String>().as_bytes());
    let (code, said) = run(&["plugin", "test", "--update"], dir.path());
    assert_eq!(code, Some(0), "{said}");
    let results = std::fs::read_to_string(dir.path().join("test/expected.jsonl")).expect("the results");
    assert_eq!(results.lines().count(), records.len());
    results.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[test]
fn a_plugin_is_tested_without_a_broker_and_differences_are_shown_line_by_line() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).expect("a file");
    std::fs::create_dir(dir.path().join("test")).expect("a directory");
    write("topic.toml", "[topic]\nname = \"orders\"\n[[plugin]]\npath = \"dynamic.wasm\"\nstage = \"produce\"\n");
    std::fs::write(dir.path().join("dynamic.wasm"), guest("dynamic")).expect("a file");
    let input = [
        r#"{"partition":3,"offset":7,"timestamp":5,"key":"k","value":"append x","headers":[{"key":"h","value":null}]}"#,
        r#"{"value":"drop"}"#,
        r#"{"value":"reject no card"}"#,
        r#"{"value":"panic at once"}"#,
        r#"{"value":{"hex":"ff"}}"#,
    ];
    write("test/input.jsonl", &input.join("\n"));

    let (code, said) = run(&["plugin", "test"], dir.path());
    assert!(code == Some(1) && said.contains("expected.jsonl: No such file") && said.contains("--update"), "{said}");
    let (code, said) = run(&["plugin", "test", "--update"], dir.path());
    assert!(code == Some(0), "{said}");
    let expected = std::fs::read_to_string(dir.path().join("test/expected.jsonl")).expect("the results");
    let results: Vec<Value> = expected.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let first = json!({"key": "k", "value": "append x!", "timestamp": 5, "headers": [{"key": "h", "value": null}]});
    assert_eq!(results[..3], [first, json!({"dropped": true}), json!({"rejected": "no card"})]);
    assert!(results[3]["fault"].as_str().is_some_and(|fault| fault.contains("at once")), "{expected}");
    assert_eq!(results[4], json!({"value": {"hex": "ff"}}));

    let (code, said) = run(&["plugin", "test"], dir.path());
    assert!(code == Some(0) && said.contains("5 results are as expected"), "{said}");
    write("test/expected.jsonl", &expected.replace("no card", "no name"));
    let (code, said) = run(&["plugin", "test"], dir.path());
    let shown = "test/input.jsonl:3:\n- {\"rejected\":\"no name\"}\n+ {\"rejected\":\"no card\"}\n";
    assert!(code == Some(1) && said.contains(shown) && said.contains("1 of 5 results"), "{said}");
    write("test/input.jsonl", "{\"value\": {\"id\": 1}}");
    let (code, said) = run(&["plugin", "test"], dir.path());
    assert!(code == Some(1) && said.contains("input.jsonl:1: expected a text"), "{said}");
}

#[test]
fn the_results_of_a_router_have_the_topics_to_which_each_record_is_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let write = |name: &str, text: &[u8]| std::fs::write(dir.path().join(name), text).expect("a file");
    std::fs::create_dir(dir.path().join("test")).expect("a directory");
    let plugin = "[[plugin]]\npath = \"by_number.wasm\"\nstage = \"follow\"\noutputs = [\"evens\", \"thirds\"]\n";
    write("topic.toml", format!("[topic]\nname = \"numbers\"\n{plugin}").as_bytes());
    write("by_number.wasm", &guest("by-number"));
    write("test/input.jsonl", b"{\"value\":\"p:6:\"}\n{\"value\":\"p:9:\"}\n{\"value\":\"p:5:\"}\n");
    let expected = "{\"value\":\"p:6:\",\"to\":[\"evens\",\"thirds\"]}\n{\"value\":\"p:9:\",\"to\":[\"thirds\"]}\n{\"dropped\":true}\n";
    write("test/expected.jsonl", expected.as_bytes());
    let (code, said) = run(&["plugin", "test"], dir.path());
    assert!(code == Some(0) && said.contains("3 results are as expected"), "{said}");
}

#[test]
fn inspect_shows_the_interfaces_of_a_component_and_why_a_broker_refuses_it() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("dynamic.wasm"), guest("dynamic")).expect("a file");
    let (code, said) = run(&["plugin", "inspect", "dynamic.wasm"], dir.path());
    for line in ["world    millrace:plugin/transform-plugin\n", "imports  millrace:plugin/logging@0.1.0\n"] {
        assert!(code == Some(0) && said.contains(line), "{said}");
    }
    std::fs::write(dir.path().join("module.wasm"), b"\0asm\x01\0\0\0").expect("a file");
    let (code, said) = run(&["plugin", "inspect", "module.wasm"], dir.path());
    assert!(
        code == Some(1) && said.contains("a broker refuses module.wasm: this is a core WebAssembly module"),
        "{said}"
    );
}
