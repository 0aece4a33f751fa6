//! Generated `.proto` files and their messages, with protoc and Google's library as the referees (`python/protoc_oracle.py`).
//! `MILLRACE_SCHEMAS` sets the number of files.

use super::*;
use millrace_tests::seed::Seed;
use millrace_tests::{extent, paths, tools};
use std::process::Command;

#[needs(python)]
#[test]
fn what_protoc_compiles_keeps_its_meaning_in_every_form_and_takes_googles_json() {
    let Some(broker) = start() else { return };
    let python = tools::serializers();
    apply(&broker, &[("oracle", &format!("{TYPED}'millrace.value.validation' = 'payload'"))]);
    let count = extent::variable("MILLRACE_SCHEMAS", 10, 30).to_string();
    let seed = Seed::from_environment("protoc").between(0, u32::MAX.into()).to_string();
    let mut command = Command::new(python);
    command.arg(paths::root().join("tests/clients/python/protoc_oracle.py"));
    eprintln!("{}", tools::stdout(command.args([broker.http().to_string(), seed, count])));
}
