//! Connector files. A config that came over REST keeps its spelling, because another one would be a change that restarts the tasks.

use super::{ExportedFile, IsRegistered, Owners};
use millrace_connector_config::{CLASS, masked};
use millrace_files::iceberg::FIXED;
use millrace_metadata::{Connector, ConnectorSpec, PluginReference, Settings, TargetState};
use serde_json::{Map, Value};

const GRANTS: [&str; 5] = ["network", "listen", "read", "write", "env"];

/// A plugin with its config.
type Step<'a> = (&'a PluginReference, Option<Value>);

/// A `[[transform]]`, with its predicate under the key `when` or `unless`.
type Transform<'a> = (Step<'a>, Option<(&'static str, Step<'a>)>);

/// Returns the file of a connector.
pub fn connector_file(connector: &Connector, is_registered: IsRegistered<'_>, owners: Owners) -> ExportedFile {
    let (spec, mut file) = (&*connector.spec, ExportedFile::new("connector", &connector.name));
    let mut settings = masked(spec);
    settings.remove("name");
    file.table("[connector]");
    file.set("name", connector.name.as_str());
    if settings.get(CLASS) == Some(&spec.plugin.to_string()) {
        settings.remove(CLASS);
        let (key, component) = file.component(&spec.plugin, is_registered);
        file.set(key, component);
    }
    file.owner(spec.owner.as_ref(), owners);
    let grants = GRANTS.map(|key| (key, settings.remove(&format!("grants.{key}"))));
    let (transforms, settings) = take_transforms(spec, settings.clone()).unwrap_or((Vec::new(), settings));
    file.table("[connector.config]");
    settings.iter().for_each(|(key, text)| file.set_text(key, text));
    if grants.iter().any(|(_, list)| list.is_some()) {
        file.table("[connector.grants]");
    }
    for (key, list) in grants {
        file.set(key, list.map(|list| Value::from_iter(list.split(','))));
    }
    transforms.into_iter().for_each(|transform| write_transform(&mut file, transform, is_registered));
    add_notes(&mut file, connector, &settings, is_registered);
    file
}

/// Adds `[iceberg]` to the file of a topic. `settings` are the masked ones of the connector, without those that a plan derives.
pub fn add_iceberg_table(
    file: &mut ExportedFile,
    connector: &Connector,
    settings: &Settings,
    is_registered: IsRegistered<'_>,
    owners: Owners,
) {
    file.table("[iceberg]");
    for (key, text) in settings.iter().filter(|(key, _)| !FIXED.contains(&key.as_str())) {
        file.set_text(key, text);
    }
    file.owner(connector.spec.owner.as_ref(), owners);
    add_notes(file, connector, settings, is_registered);
}

/// Notes what these settings do not carry to another cluster.
fn add_notes(file: &mut ExportedFile, connector: &Connector, settings: &Settings, is_registered: IsRegistered<'_>) {
    let spec = &*connector.spec;
    let by_class = spec.transforms.iter().map(|(key, plugin)| (key.as_str(), plugin)).chain([(CLASS, &spec.plugin)]);
    for (key, plugin) in
        by_class.filter(|(key, it)| settings.contains_key(*key) && !it.is_native() && !is_registered(it))
    {
        let path = file.add_component(plugin);
        file.notes.push(format!("{key} needs {plugin}; push {path} to another cluster before the apply"));
    }
    if connector.target != TargetState::Running {
        file.notes.push("the connector is paused or stopped, and would run in another cluster".to_owned());
    }
}

/// Returns the transforms and the other settings, if `[[transform]]` gives exactly these settings.
fn take_transforms(spec: &ConnectorSpec, mut settings: Settings) -> Option<(Vec<Transform<'_>>, Settings)> {
    let (names, mut all) = (settings.remove("transforms")?, Vec::new());
    for (number, name) in (1_u32..).zip(names.split(',')) {
        (name == number.to_string()).then_some(())?;
        let step = take_step(spec, &mut settings, &format!("transforms.{name}"))?;
        let [predicate, negate] =
            ["predicate", "negate"].map(|key| settings.remove(&format!("transforms.{name}.{key}")));
        let key = match (predicate.map(|it| it == name), negate.as_deref()) {
            (None, None) => None,
            (Some(true), None) => Some("when"),
            (Some(true), Some("true")) => Some("unless"),
            _ => return None,
        };
        let predicate = key.map(|key| Some((key, take_step(spec, &mut settings, &format!("predicates.{name}"))?)));
        all.push((step, predicate.map_or(Some(None), |found| found.map(Some))?));
    }
    Some((all, settings))
}

fn take_step<'a>(spec: &'a ConnectorSpec, settings: &mut Settings, prefix: &str) -> Option<Step<'a>> {
    let (class, key) = (format!("{prefix}.type"), format!("{prefix}.config"));
    let plugin = spec.transforms.get(&class).filter(|it| settings.remove(&class) == Some(it.to_string()))?;
    // A config that a table would not give letter for letter stays a text among the other settings.
    let is_table = |config: &Value| config.as_object().is_some_and(|it| !it.is_empty()) && !has_null(config);
    let config = settings.get(&key).and_then(|text| {
        let config = text.parse::<Value>().ok().filter(is_table)?;
        (serde_json::to_string(&config).ok()? == *text).then_some(config)
    });
    if config.is_some() {
        settings.remove(&key);
    }
    Some((plugin, config))
}

fn has_null(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_null),
        Value::Object(fields) => fields.values().any(has_null),
        other => other.is_null(),
    }
}

fn write_transform(
    file: &mut ExportedFile,
    ((plugin, config), predicate): Transform<'_>,
    is_registered: IsRegistered<'_>,
) {
    file.table("[[transform]]");
    let (key, component) = file.component(plugin, is_registered);
    file.set(key, component);
    file.set("config", config);
    if let Some((when, (plugin, config))) = predicate {
        let (key, component) = file.component(plugin, is_registered);
        let fields = [(key.to_owned(), component.into())].into_iter().chain(config.map(|it| ("config".to_owned(), it)));
        file.set(when, Map::from_iter(fields));
    }
}
