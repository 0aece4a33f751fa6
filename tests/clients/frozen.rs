//! A data directory that the release with metadata version 6 has written. Every later release must continue with it.
//!
//! `frozen-6.tar.gz` has the journal, a log with generations of plugins, a changelog, offsets of groups, transactions and the components.
//! It must never be written again. For a new format, add another archive: `MILLRACE_BLESS=1` creates one that is missing. Use a
//! binary of `examples/deploy/build-release` for that (`MILLRACE_BIN`), because components contain the paths of their sources.

use crate::aggregates::{apply, expect_values};
use crate::commands::done;
use millrace_tests::broker::{Broker, Options, skipped_on_kafka, skipped_on_several_nodes};
use millrace_tests::{paths, tools};
use std::process::Command;

const PLUGINS: &str = "[[plugin]]\nuse = 'add-headers'\nstage = 'produce'\nconfig.texts.x = 'y'\n\
    [[plugin]]\nuse = 'dedupe'\nstage = 'follow'\noutputs = ['out']\nstate = '1MiB'\nconfig = { within = '36500d', by.field = 'id' }";

#[test]
fn a_node_continues_with_the_data_directory_of_an_earlier_release() {
    if skipped_on_kafka("it has no plugins") || skipped_on_several_nodes("the directory is that of one node") {
        return;
    }
    let century = (100 * 365 * 24 * 60).to_string();
    let keys = ["log.retention.minutes", "offsets.retention.minutes"];
    let config = keys.map(|key| (key.to_owned(), century.clone())).to_vec();
    let mut broker = Broker::with(Options { config, ..Options::default() });
    let (archive, dir) = (paths::root().join("tests/clients/frozen-6.tar.gz"), broker.data_dir());
    let tar = |arguments: &[&str]| {
        tools::stdout(Command::new("tar").arg("-C").arg(&dir).arg("-f").arg(&archive).args(arguments))
    };
    if !archive.exists() && std::env::var_os("MILLRACE_BLESS").is_some() {
        apply(&broker, &[("in", PLUGINS), ("out", "")]);
        done(&broker, &["produce", "in"], "{\"id\":1}\n");
        expect_values(&broker, "out", r#"{"id":1}"#);
        done(&broker, &["consume", "in", "--group", "readers"], "");
        broker.stop();
        tar(&["-cz", "--owner=0", "--group=0", "--exclude=compiled", "."]);
    }
    broker.kill();
    std::fs::remove_dir_all(&dir).and_then(|()| std::fs::create_dir(&dir)).unwrap();
    tar(&["-xz", "--no-same-owner"]);
    broker.restart();

    let later = "{\"id\":1}\n{\"id\":2}\n";
    done(&broker, &["produce", "in"], later);
    expect_values(&broker, "in", r#"{"id":1} {"id":1} {"id":2}"#);
    expect_values(&broker, "out", r#"{"id":1} {"id":2}"#);
    assert_eq!(done(&broker, &["consume", "in", "--group", "readers", "--values"], ""), later);
    let topics = done(&broker, &["topics", "--json"], "");
    assert_eq!(topics.matches("first_offset").count(), 1, "one generation: {topics}");
}
