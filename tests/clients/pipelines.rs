//! Generated chains of filters, new keys, windows, dedupe and joins, and generated queries, give the results that
//! `duckdb` computes from the same input. `python/pipelines/README.md` describes the cases.
//! `MILLRACE_CASES` sets their number.

use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::{extent, paths, tools};
use std::process::Command;

/// Runs the cases from `MILLRACE_SEED` on, or else from `first_seed`.
fn compare(first_seed: &str, cases: u32, options: &[&str]) {
    if skipped_on_kafka("Kafka has no plugins") {
        return;
    }
    let seed = std::env::var("MILLRACE_SEED").unwrap_or_else(|_| first_seed.to_owned());
    let mut command = Command::new(tools::duckdb());
    command.arg("-B").arg(paths::root().join("tests/clients/python/pipelines")).arg(millrace());
    command.args(["--seed", &seed, "--cases", &cases.to_string()]).args(options);
    eprintln!("{}", tools::stdout(&mut command));
}

#[needs(python)]
#[test]
fn generated_pipelines_equal_duckdb_also_on_three_nodes_and_with_kills() {
    // Five cases in a row have each kind of cluster, and the 40 cases from the first seed on have every kind of step.
    // The seed 4 runs on three nodes with kills, and the next two share one node.
    compare(extent::pick("4", "1"), extent::variable("MILLRACE_CASES", 3, 40), &[]);
}

#[needs(python)]
#[test]
fn generated_queries_equal_duckdb_in_any_order_of_arrival() {
    // The few cases of the gate share one cluster, to save time.
    let is_gate = extent::pick(true, false) && std::env::var_os("MILLRACE_SEED").is_none();
    let clusters: &[&str] = if is_gate { &["--one-node"] } else { &["--jobs", "2"] };
    compare("1", extent::variable("MILLRACE_CASES", 18, 120), &[&["--sql"], clusters].concat());
}
