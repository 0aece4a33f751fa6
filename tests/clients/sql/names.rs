//! The names of built-in plugins.

use super::{apply, exported, has, refused, start};
use crate::commands::{done, run};

#[test]
fn the_name_of_a_built_in_plugin_cannot_be_pushed_and_its_version_has_only_numbers() {
    let Some(broker) = start() else { return };
    let mask = millrace_builtins::builtins().iter().find(|builtin| builtin.name == "mask-fields").unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, mask.component).unwrap();
    for name in ["sql", "join", "mask-fields"] {
        let push = ["plugin", "push", file.path().to_str().unwrap(), "--name", name, "--version", "2.0.0"];
        has(&run(&broker, &push, "").2, &["choose another name"]);
    }

    let joined = |name: &str| {
        format!(
            "[[plugin]]\nuse = '{name}'\nstage = 'follow'\ninputs = ['events']\noutputs = ['out']\nstate = '1MiB'\n\
             config.within = '1m'"
        )
    };
    has(&refused(&broker, &[("a", &joined("join@1+builtin"))]), &["write 1, 1.2 or 1.2.3"]);
    apply(&broker, &[("a", &joined("join@1")), ("events", ""), ("out", "")]);
    has(&exported(&broker, "a"), &[&format!("\"join@{}\"", mask.version)]);
    let listed = done(&broker, &["plugin", "list", "--json"], "");
    assert!(listed.contains("sql-aggregate") && !listed.contains("+builtin"), "{listed}");
}
