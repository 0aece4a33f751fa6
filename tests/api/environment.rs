//! The settings of a node in environment variables, and what a build without the optional plugins says about them.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use millrace_files::Environment;
use millrace_tests::leash::Leashed;
use millrace_tests::{paths, patience, ports};

use crate::commands::Shell;

/// Another test holds the manual's tables of keys against the parser.
#[test]
fn every_key_in_the_reference_has_a_variable() {
    let page = std::fs::read_to_string(paths::root().join("broker/docs/reference/node-file.md")).unwrap();
    let mut names = Vec::new();
    for section in page.split("\n## ") {
        let table = match section.lines().next().unwrap() {
            "Top level" => String::new(),
            "`[[schema-registry]]`" | "`[[read-replica]]`" | "`[config]`" => continue,
            title if title.starts_with("`[") => format!("{}_", title.trim_matches(['`', '[', ']'])),
            _ => continue,
        };
        for row in section.lines().filter(|line| line.starts_with("| `") && !line.contains("| the table")) {
            let keys = row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2);
            names.extend(keys.map(|key| format!("{table}{key}").replace(['.', '-'], "_").to_uppercase()));
        }
    }
    assert!(names.len() > 40, "{names:?}");
    names.retain(|name| Environment::new([(format!("MILLRACE_{name}"), "1".to_owned())]).names().count() == 0);
    assert!(names.is_empty(), "{names:?}");
}

#[test]
fn serve_reads_variables_below_its_options() {
    let shell = Shell::new(ports::free());
    let mut command = shell.command("serve --json --node-id 7");
    command.env("MILLRACE_NODE_ID", "3").env("MILLRACE_LISTEN", "127.0.0.1:0").env("MILLRACE_DATA_DIR", "here");
    command.env("MILLRACE_HTTP", format!("127.0.0.1:{}", shell.http));
    let mut node = Leashed::spawn(command.stdout(Stdio::piped()).stderr(Stdio::null()));
    let mut lines = BufReader::new(node.child().stdout.take().unwrap()).lines();
    let ready = patience::during(&"the start", || lines.next().unwrap().unwrap());
    assert!(ready.contains("\"id\":7") && shell.dir.path().join("here").is_dir(), "{ready}");
    shell.done("status");
}

#[test]
fn a_registry_without_an_optional_plugin_says_how_to_add_it() {
    for name in millrace_config::builtin::OPTIONAL {
        let error =
            millrace_config::component::registered(&millrace_metadata::Image::default(), name, None).unwrap_err();
        assert!(error.to_string().ends_with(&format!("plugins/optional/add {name}")), "{error}");
    }
}
