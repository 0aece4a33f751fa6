//! The caller in the SDKs, and in `millrace plugin test`. The first-party plugins use the SDK for Rust.

use std::fs;
use std::path::Path;
use std::process::Command;

use millrace_tests::{broker, paths, tools};
use serde_json::{Value, json};

/// Returns `millrace plugin ARGUMENTS`.
fn plugin(arguments: &str, dir: &Path) -> Command {
    let mut command = Command::new(broker::millrace());
    command.arg("plugin").args(arguments.split(' ')).current_dir(dir).env("XDG_CACHE_HOME", paths::cache());
    command
}

/// Creates a project with the plugin `caller` of `tests/guests/languages`, in `dir/asks`.
fn create(dir: &Path, language: &str) {
    tools::stdout(&mut plugin(&format!("new asks --lang {language} --kind transform"), dir));
    let extension = language.replace("python", "py");
    let source = paths::root().join(format!("tests/guests/languages/caller.{extension}"));
    fs::copy(source, dir.join(format!("asks/plugin.{extension}"))).unwrap();
    edit(&dir.join("asks/topic.toml"), "\nconfig =", "\n# config =");
}

fn edit(file: &Path, old: &str, new: &str) {
    fs::write(file, fs::read_to_string(file).unwrap().replace(old, new)).unwrap();
}

fn check(language: &str) {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path(), language);
    let project = dir.path().join("asks");
    edit(&project.join("wit/world.wit"), "}", "    export millrace:plugin/caller@0.1.1;\n}");
    tools::stdout(&mut plugin("build", &project));
    let alice = json!({"name": "alice", "groups": ["zürich", "Group:sales"]});
    let input = [
        json!({"value": "1", "caller": alice}),
        json!({"value": "2", "caller": {"name": "User:bob"}}),
        json!({"value": "3", "caller": alice}),
        json!({"value": "4"}),
    ];
    fs::write(project.join("test/input.jsonl"), input.map(|record| format!("{record}\n")).concat()).unwrap();
    let named = ["1 User:alice alice sales zürich", "2 User:bob bob", "3 User:alice alice sales zürich"];
    for (arguments, last) in [
        ("test --update", json!({"rejected": "nobody"})),
        ("test --update --caller eve --caller-group eu", json!({"value": "4 User:eve eve eu"})),
    ] {
        tools::stdout(&mut plugin(arguments, &project));
        let results = fs::read_to_string(project.join("test/expected.jsonl")).unwrap();
        let results: Vec<Value> = results.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(results, [&named.map(|value| json!({"value": value}))[..], &[last]].concat(), "{language}");
    }
}

#[needs(clang)]
#[test]
fn a_plugin_in_c_gets_the_caller_of_each_record() {
    check("c");
}

#[needs(clang)]
#[test]
fn a_plugin_that_would_not_get_its_caller_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path(), "c");
    tools::stdout(&mut plugin("build asks", dir.path()));
    let output = plugin("test asks", dir.path()).output().unwrap();
    let printed = tools::everything(&output);
    assert!(!output.status.success() && printed.contains("needs `export millrace:plugin/caller"), "{printed}");
}

#[test]
#[ignore = "compiles the runtime of a language: .ci/campaign security"]
fn a_plugin_in_go_gets_the_caller_of_each_record() {
    check("go");
}

#[test]
#[ignore = "compiles the runtime of a language: .ci/campaign security"]
fn a_plugin_in_javascript_gets_the_caller_of_each_record() {
    check("js");
}

#[test]
#[ignore = "compiles the runtime of a language: .ci/campaign security"]
fn a_plugin_in_python_gets_the_caller_of_each_record() {
    check("python");
}
