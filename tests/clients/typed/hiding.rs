//! Generated schemas, versions, chains of plugins, stages and outputs: what a plugin hides stays hidden, and all else is what Apache Avro
//! and Google's protobuf library resolve. `python/hiding/README.md` describes the cases. `MILLRACE_CASES` sets their number.

use millrace_tests::broker::{millrace, skipped_on_kafka};
use millrace_tests::{extent, paths, tools};
use std::process::Command;

#[needs(java, python)]
#[test]
fn no_hidden_marker_reaches_a_reader_and_all_other_fields_are_what_the_formats_resolve() {
    if skipped_on_kafka("Kafka has no schemas") {
        return;
    }
    let (python, java) = (tools::serializers(), tools::avro_streams());
    let seed = std::env::var("MILLRACE_SEED").unwrap_or_else(|_| "1".to_owned());
    let cases = extent::variable("MILLRACE_CASES", 60, 2000).to_string();
    let mut command = Command::new(python);
    command.arg("-B").arg(paths::root().join("tests/clients/python/hiding")).arg(millrace());
    command.arg("--jars").arg(java.jar("avro").parent().unwrap());
    command.args(["--seed", &seed, "--cases", &cases]);
    eprintln!("{}", tools::stdout(&mut command));
}
