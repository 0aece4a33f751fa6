//! Checks the config of a connector before it is stored. The plugin runs for that, but without grants.

use super::transforms::attachment;
use super::{ConnectError, Connectors, connector_subject};
use millrace_config::connector::{
    CLASS, ConnectorSettings, DEFAULT_LIMITS, MirrorSettings, Resolved, SCHEMA_PLUGIN, check_connector_name,
    check_types, common_fields, find_plugin, for_plugin, may_have_password, mirror_fields, take_misplaced_secrets,
};
use millrace_config::secrets::without;
use millrace_config::units::show_bytes;
use millrace_metadata::{ConnectorKind, ConnectorSpec, Image, PluginReference, Settings};
use millrace_plugin_host::connector::{
    ConnectorInstance, ConnectorLimits, ConnectorOptions, Field, FieldProblem, FieldType, Grants,
};
use millrace_plugin_host::{Direction, Interfaces, Kind};
use std::collections::BTreeMap;
use std::time::Duration;

/// The limits of an instance that is only asked about settings.
const LIMITS: ConnectorLimits =
    ConnectorLimits { time: Duration::from_secs(5), wait: Duration::from_secs(20), ..DEFAULT_LIMITS };
/// The most bytes of a config, which is part of the metadata.
const CONFIG_BYTES: usize = 256 << 10;
/// The most settings that a plugin can define.
const MOST_FIELDS: usize = 1000;

/// A plugin that is a connector.
#[derive(Clone, Debug)]
pub struct Described {
    /// The plugin.
    pub plugin: PluginReference,
    /// Its direction.
    pub kind: ConnectorKind,
    /// The settings that it defines.
    pub fields: Vec<Field>,
}

/// A config that was checked.
#[derive(Clone, Debug)]
pub struct Checked {
    /// What can be stored if there are no problems.
    pub spec: ConnectorSpec,
    /// The settings that its plugin defines.
    pub fields: Vec<Field>,
    /// The settings that are refused.
    pub problems: Vec<FieldProblem>,
    /// The keys that neither the plugin nor the broker defines.
    pub unknown: Vec<String>,
}

const fn kind(direction: Direction) -> ConnectorKind {
    match direction {
        Direction::Source => ConnectorKind::Source,
        Direction::Sink => ConnectorKind::Sink,
    }
}

fn problem(field: &str, reason: impl ToString) -> FieldProblem {
    FieldProblem { field: field.to_owned(), reason: reason.to_string() }
}

impl Connectors {
    /// Returns the plugins of the registry, each with its direction if it is a connector. Compiles none of them.
    pub async fn plugins(&self) -> Vec<(PluginReference, Option<ConnectorKind>)> {
        let (image, plugins) = (self.parts.cluster.image(), self.parts.plugins.clone());
        let list = move || {
            let one = |plugin: &std::sync::Arc<millrace_metadata::Plugin>| {
                let direction = Interfaces::of(&plugins.component(plugin.hash).ok()?).direction();
                Some((plugin.reference(), direction.map(kind)))
            };
            image.plugins().filter_map(one).chain([(PluginReference::mirror(), Some(ConnectorKind::Source))]).collect()
        };
        self.parts.compute(list).await.unwrap_or_default()
    }

    /// Returns the connector that a config names as its class.
    ///
    /// # Errors
    /// Fails if there is no such plugin, if it is no connector, or if it does not start.
    pub async fn describe(&self, image: &Image, class: &str) -> Result<Described, ConnectError> {
        self.start(image, class, Vec::new()).await.map(|(described, _)| described)
    }

    /// A mirror has no instance.
    async fn start(
        &self,
        image: &Image,
        class: &str,
        secrets: Vec<String>,
    ) -> Result<(Described, Option<ConnectorInstance>), ConnectError> {
        let plugin = find_plugin(image, class).map_err(ConnectError::Class)?;
        if plugin.is_mirror() {
            return Ok((Described { plugin, kind: ConnectorKind::Source, fields: mirror_fields() }, None));
        }
        let refused = |reason: &dyn std::fmt::Display| ConnectError::Class(format!("{plugin}: {reason}"));
        let compiled = self.parts.plugins.compiled(plugin.hash).await.map_err(|error| refused(&error))?;
        let kind =
            compiled.direction().map(kind).ok_or_else(|| refused(&"this plugin is neither a source nor a sink"))?;
        let (name, subject) = (plugin.to_string().into(), connector_subject("").into());
        let options = ConnectorOptions { plugin: name, subject, limits: LIMITS, grants: Grants::default(), secrets };
        let mut instance = self.parts.plugins.connect(plugin.hash, options).await.map_err(|error| refused(&error))?;
        let fields = instance.fields().await.map_err(|error| refused(&error))?;
        if fields.len() > MOST_FIELDS {
            return Err(refused(&format!("it defines more than {MOST_FIELDS} settings")));
        }
        Ok((Described { plugin, kind, fields }, Some(instance)))
    }

    /// Checks a config. The image must have the plugins that it names.
    ///
    /// # Errors
    /// Fails like [`Self::describe`]. Other problems are part of the result.
    pub async fn check(&self, image: &Image, stored: Settings) -> Result<Checked, ConnectError> {
        if stored.iter().map(|(key, text)| key.len() + text.len() + 64).sum::<usize>() > CONFIG_BYTES {
            return Err(ConnectError::Request(format!("the config of a connector may have {CONFIG_BYTES} bytes")));
        }
        let mut resolvable = stored.clone();
        let misplaced = take_misplaced_secrets(&mut resolvable);
        let Resolved { settings, mut secrets, problems: of_node, .. } = self.parts.resolve(&resolvable).await?;
        let class = stored.get(CLASS).map_or("", String::as_str);
        let (Described { plugin, kind, fields }, instance) = self.start(image, class, secrets.clone()).await?;
        let (common, mut problems) = ConnectorSettings::read(kind, &settings);
        let name = stored.get("name").map_or("", String::as_str);
        problems.extend(check_connector_name(name).err().map(|reason| problem("name", reason)));
        problems.extend(self.check_placement(image, &common));
        let is_resolved = of_node.iter().all(|it| it.field.starts_with("grants."));
        // Another node has other directories and secrets. It reports their problems when it starts a task.
        let is_here = common.node.is_none_or(|node| node == self.parts.cluster.node_id());
        problems.extend(of_node.into_iter().filter(|_| is_here));
        let of_types = if is_resolved { check_types(&fields, &settings) } else { Vec::new() };
        if is_resolved && of_types.is_empty() {
            let found = match instance {
                Some(mut instance) => instance.validate(for_plugin(&fields, &settings)).await,
                None => Ok(MirrorSettings::read(&stored, &common).1),
            };
            problems.extend(found.unwrap_or_else(|failure| vec![problem(CLASS, failure)]));
        }
        problems.extend(of_types);
        if kind == ConnectorKind::Source
            && !plugin.is_mirror()
            && problems.is_empty()
            && !["topic", "topic.prefix"].iter().any(|key| stored.contains_key(*key))
        {
            problems.push(problem("topic", "missing: a source needs topic or topic.prefix, and can write only there"));
        }
        let transforms = self.check_transforms(image, name, (&stored, &common), &mut problems).await;
        let all: Vec<_> = common_fields(kind).into_iter().chain(fields.clone()).collect();
        let is_known = |key: &str| {
            all.iter().any(|field| field.defines(key)) || kind == ConnectorKind::Source && key == "topic.prefix"
        };
        let before = image.connector(name).map(|connector| &connector.spec);
        // An unknown key may be a misspelt password, and another plugin may not know the key of one.
        let is_password = |key: &&String| {
            fields.iter().any(|it| it.kind == FieldType::Password && it.defines(key))
                || !is_known(key) && stored.get(*key).is_some_and(|text| may_have_password(key, text))
                || before.is_some_and(|it| it.passwords.contains(*key) && it.settings.get(*key) == stored.get(*key))
        };
        secrets.extend(stored.keys().filter(is_password).filter_map(|key| settings.get(key)).cloned());
        let (unknown, passwords) = (
            stored.keys().filter(|key| !is_known(key)).cloned().collect(),
            stored.keys().filter(is_password).cloned().collect(),
        );
        problems.retain(|problem| misplaced.iter().all(|it| it.field != problem.field));
        problems.extend(misplaced);
        problems.iter_mut().for_each(|problem| problem.reason = without(&secrets, &problem.reason));
        let spec = ConnectorSpec { kind, plugin, settings: stored, transforms, passwords, node: common.node };
        Ok(Checked { spec, fields, problems, unknown })
    }

    fn check_placement(&self, image: &Image, settings: &ConnectorSettings) -> Option<FieldProblem> {
        if let Some(node) = settings.node.filter(|node| image.broker(*node).is_none()) {
            return Some(problem("node", format!("the cluster has no broker {node}")));
        }
        let all = self.parts.plugins.policy().memory;
        let reason = || {
            format!(
                "all connectors of this node have {} together (`memory` in [connectors] of its config)",
                show_bytes(all)
            )
        };
        (settings.limits.memory > all).then(|| problem("limits.memory", reason()))
    }

    /// Starts each transform and predicate once. Returns their plugins.
    async fn check_transforms(
        &self,
        image: &Image,
        name: &str,
        (stored, settings): (&Settings, &ConnectorSettings),
        problems: &mut Vec<FieldProblem>,
    ) -> BTreeMap<String, PluginReference> {
        let mut plugins = BTreeMap::new();
        for step in settings.steps() {
            let Some(class) = stored.get(&step.key) else { continue };
            let checked = async {
                let plugin = match step.converter_stage() {
                    Some(_) => find_plugin(image, SCHEMA_PLUGIN).map_err(|_| {
                        format!(
                            "this converter needs the plugin {SCHEMA_PLUGIN}, which is not built in; in plugins/optional of Millrace's \
                             repository, run `cargo build --release --target wasm32-wasip2 -p {SCHEMA_PLUGIN}`, and then `millrace plugin push \
                             ../../target/optional-plugins/wasm32-wasip2/release/convert_schema.wasm --version 1.0.0`"
                        )
                    })?,
                    None => find_plugin(image, class)?,
                };
                match self.parts.plugins.compiled(plugin.hash).await.map_err(|error| error.to_string())?.kind() {
                    Some(Kind::Filter) => {}
                    Some(Kind::Transform) if !step.key.starts_with("predicates.") => {}
                    _ => {
                        return Err(format!(
                            "{plugin} cannot be used here: a transform is a filter or a transform, and a predicate is a filter"
                        ));
                    }
                }
                let started = self.parts.plugins.check(&connector_subject(name), &attachment(&plugin, step)).await;
                started.map(|()| plugin).map_err(|error| error.to_string())
            };
            match checked.await {
                Ok(plugin) => drop(plugins.insert(step.key.clone(), plugin)),
                Err(reason) => problems.push(problem(&step.key, reason)),
            }
        }
        plugins
    }
}
