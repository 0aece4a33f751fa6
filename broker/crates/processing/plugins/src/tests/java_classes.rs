//! The classes that the broker lists for built-in connectors without asking them.

use super::*;
use millrace_config::builtin::JAVA_CONNECTORS;
use millrace_connector_config::is_free_class;

#[test]
fn the_list_of_built_in_connectors_has_the_classes_that_they_declare() {
    for (listed, name) in JAVA_CONNECTORS {
        let builtin = builtins().iter().find(|it| it.name == name).unwrap();
        let plugin = PluginReference { name: name.to_owned(), version: builtin.version.to_owned(), hash: builtin.hash };
        let declared = room().tokio.block_on(room().plugins.java_classes(&plugin)).unwrap();
        assert!(declared.iter().any(|class| class.contains(listed)), "{name} does not declare {listed}");
        assert!(!declared.iter().any(|class| is_free_class(class)), "the list lacks one of {declared:?}");
    }
}
