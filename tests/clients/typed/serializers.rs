//! Random schemas and values of Confluent's serializers pass through plugins, and its deserializers read the results (`python/typed_records.py`).
//! `MILLRACE_SCHEMAS` sets the number of schemas in each format.

use super::*;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, paths, tools};
use std::process::Command;

#[needs(python)]
#[test]
fn random_values_survive_a_plugin_that_rewrites_them_and_masked_ones_are_read_by_confluents_deserializers() {
    let Some(broker) = start() else { return };
    let python = tools::serializers();
    let mask = plugin("mask-fields", "produce", "config = { tags = ['PII'] }");
    // It changes only a field that the script adds, so that all others are encoded again.
    let mark = plugin("mask-fields", "produce", "config = { fields = ['mark'] }");
    apply(&broker, &[("masked", &format!("{TYPED}{mask}")), ("same", &format!("{TYPED}{mark}"))]);
    let count = extent::variable("MILLRACE_SCHEMAS", 3, 15).to_string();
    let seed = Seed::from_environment("typed records").between(0, u32::MAX.into()).to_string();
    let mut command = Command::new(python);
    command.arg(paths::root().join("tests/clients/python/typed_records.py"));
    eprintln!(
        "{}",
        tools::stdout(command.args([broker.bootstrap(), format!("http://127.0.0.1:{}", broker.http()), seed, count]))
    );
}
