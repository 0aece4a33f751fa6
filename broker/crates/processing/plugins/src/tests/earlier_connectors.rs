//! What the broker knows about built-in connectors without asking them: their classes, and the versions of earlier releases.

use super::*;
use millrace_config::builtin::JAVA_CONNECTORS;
use millrace_connector_config::{Resolved, is_free_class};

/// Stores postgres-sink with another name for its description, so that the host finds none.
fn store_without_description() -> ContentHash {
    let mut component = builtins().iter().find(|it| it.name == "postgres-sink").unwrap().component.to_vec();
    let starts: Vec<_> = memchr::memmem::find_iter(&component, b"describe-connector").collect();
    for start in starts {
        component[start] = b'x';
    }
    let hash = ContentHash::of(&component);
    let components = room().plugins.components();
    room().tokio.block_on(components.store(hash, component.into())).unwrap();
    assert!(!room().tokio.block_on(components.plugin(hash)).unwrap().describes_itself());
    hash
}

#[test]
fn the_connector_of_an_earlier_release_gets_its_config_as_it_did() {
    let hash = store_without_description();
    let described = |name: &str, version: &str| -> (Vec<String>, Resolved) {
        let stored = [("collection.name.format", "t"), ("db.timezone", "CET"), ("use.time.zone", "UTC")];
        let mut config =
            ConnectorPolicy::default().resolve(&stored.map(|(key, text)| (key.to_owned(), text.to_owned())).into());
        let plugin = PluginReference { name: name.to_owned(), version: version.to_owned(), hash };
        let description = room().tokio.block_on(room().plugins.describe_connector(&plugin, &mut config)).unwrap();
        (description.ignored.into_iter().collect(), config)
    };
    let table = |config: &Resolved| config.settings.get("table.name.format").cloned();

    let (ignored, config) = described("postgres-sink", "1.0.3");
    assert_eq!(ignored, ["collection.name.format", "db.timezone"]);
    assert_eq!((table(&config), config.traits.reads_json), (None, true));

    let (ignored, config) = described("postgres-sink", "1.0.4");
    assert_eq!((ignored.len(), table(&config), config.traits.reads_json), (0, Some("t".to_owned()), true));

    for (name, reads_json) in [("object-sink", true), ("of-a-user", false)] {
        let (ignored, config) = described(name, "1.0.4");
        assert_eq!((ignored.len(), table(&config), config.traits.reads_json), (0, None, reads_json), "{name}");
    }
}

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
