//! Tests that compare the result of parsing each file in `cases/` with the expected text in the file beside it.
//! `MILLRACE_BLESS=1` writes the current results into these files. Review them before committing.

use super::{NodeOptions, Overrides, TopicFile};
use itertools::Itertools as _;
use std::path::{Path, PathBuf};

fn cases(kind: &str) -> Vec<(String, String, PathBuf)> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/cases").join(kind);
    let mut cases: Vec<_> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "toml"))
        .map(|path| {
            let name = path.file_name().unwrap().to_string_lossy().into_owned();
            let text = std::fs::read_to_string(&path).unwrap();
            (name, text, path.with_extension("expected"))
        })
        .collect();
    cases.sort();
    assert!(!cases.is_empty());
    cases
}

fn compare(kind: &str, parse: impl Fn(&str, &str) -> String) {
    let mut differences = Vec::new();
    for (name, text, golden) in cases(kind) {
        let found = parse(&name, &text) + "\n";
        if std::env::var_os("MILLRACE_BLESS").is_some() {
            std::fs::write(&golden, found).unwrap();
            continue;
        }
        let expected = std::fs::read_to_string(&golden).unwrap_or_default();
        if found != expected {
            differences.push(format!("{name}\n  expected: {expected}  found:    {found}"));
        }
    }
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}

#[test]
fn every_topic_file_is_accepted_or_refused_in_the_words_of_its_golden_file() {
    compare("topic", |name, text| match TopicFile::parse(name, text) {
        Ok(topic) => format!("accepted: {}, {} plugins", topic.name.value, topic.plugins.len()),
        Err(problems) => problems.to_string(),
    });
}

#[test]
fn every_node_file_is_accepted_or_refused_in_the_words_of_its_golden_file() {
    compare("node", |name, text| {
        match NodeOptions::from_text(Some((name, text, Path::new("dir"))), &Overrides::default()) {
            Ok(options) => {
                let listener = |it: &millrace_config::listeners::Listener| {
                    let port =
                        format!("{} ({}) ", it.port.name, it.port.protocol).replace("PLAINTEXT (PLAINTEXT) ", "");
                    format!("{port}listen {}, advertised {}", it.listen, it.advertised)
                };
                let cluster = options.cluster.as_ref().map(|cluster| {
                    let seeds = cluster.seeds.len();
                    format!(", nodes at {} as {} with {seeds} seeds", cluster.listen, cluster.advertised)
                });
                format!(
                    "accepted: node {}, {}, http {}, data in {}{}",
                    options.node_id,
                    options.ports.clients.iter().map(listener).join("; "),
                    options.http,
                    options.data_dir.display(),
                    cluster.unwrap_or_default()
                )
            }
            Err(problems) => problems.to_string(),
        }
    });
}

#[test]
fn every_access_file_is_accepted_or_refused_in_the_words_of_its_golden_file() {
    use crate::access::{parse_access, rights};
    use millrace_config::quota;
    compare("access", |name, text| {
        let files = [crate::topic::SourceFile { file: name.to_owned(), text: text.to_owned() }];
        let file = match crate::topic::parse_all(&files).and_then(|_| parse_access(&files)) {
            Ok(mut all) => all.remove(0),
            Err(problems) => return problems.to_string(),
        };
        let mut lines = vec![format!("accepted: {}, roles {:?}", file.subject.value, file.roles)];
        lines.extend(file.password.map(|password| format!("{:?}", password.value)));
        let operation = rights::operation_name;
        lines.extend(
            file.acls.iter().map(|acl| format!("{}: {}", rights::show_rule(acl), operation(acl.rule.operation))),
        );
        lines.extend(file.quotas.iter().map(|(key, value)| format!("{key}: {:?}", quota::show(key, value.get()))));
        lines.join("\n")
    });
}
