//! Plans connector files. A file describes its connector completely, but not whether it is paused or stopped. No plan deletes a connector.

use crate::plan::{self, Differences, Plan};
use crate::{Control, Services};
use millrace_api::{ApplyRequest, Difference};
use millrace_config::connector::{CLASS, ConnectorFile, common_fields, parse_connectors, shown};
use millrace_config::suggest::did_you_mean;
use millrace_config::topic::Component;
use millrace_config::{Problem, Problems};
use millrace_connect::{Checked, Connectors};
use millrace_metadata::{Command, ConnectorChange, ConnectorSpec, Image, MIRROR, PluginReference, Settings};
use std::collections::BTreeSet;

impl Control {
    /// Adds the differences of the connector files, and the commands that remove them, to a plan.
    pub(super) async fn plan_connectors(
        &self,
        request: &ApplyRequest,
        image: &Image,
        plan: &mut Plan,
    ) -> Result<(), Problems> {
        let mut problems = Vec::new();
        for file in parse_connectors(&request.files)? {
            let planned = match &self.services {
                Some(services) => plan_file(&services.connectors, &file, request, image, plan).await,
                None => Err(vec![file.name.place.problem("this node runs no connectors")]),
            };
            problems.extend(planned.err().unwrap_or_default());
        }
        Problems::check(problems)
    }

    /// Waits until the connectors of these files have started.
    pub(super) async fn wait_for_connectors(&self, request: &ApplyRequest) -> Result<(), Problems> {
        let Some(Services { connectors, .. }) = &self.services else { return Ok(()) };
        let started = parse_connectors(&request.files)?.into_iter().map(|file| async move {
            connectors.started(&file.name.value).await.map(|reason| file.name.place.problem(reason))
        });
        Problems::check(futures::future::join_all(started).await.into_iter().flatten().collect())
    }
}

async fn plan_file(
    connectors: &Connectors,
    file: &ConnectorFile,
    request: &ApplyRequest,
    image: &Image,
    plan: &mut Plan,
) -> Result<(), Vec<Problem>> {
    let (name, mut commands) = (&file.name.value, Vec::new());
    let mut settings: Settings = file.settings.iter().map(|(key, text)| (key.clone(), text.value.clone())).collect();
    settings.insert("name".to_owned(), name.clone());
    for (key, component) in &file.components {
        let (plugin, register) = match &component.value {
            Component::Registered { name, version: None } if name == MIRROR => (PluginReference::mirror(), None),
            _ => plan::component(component, image, &request.components).map_err(|problem| vec![problem])?,
        };
        settings.insert(key.clone(), plugin.to_string());
        commands.extend(register.map(Command::RegisterPlugin));
    }
    let before = image.connector(name).map(|connector| &connector.spec);
    // A config that is in force was checked when it was stored.
    if before.is_some_and(|before| before.settings == settings) {
        return Ok(());
    }
    let (registered, _) = image.apply(image.index(), &Command::All(commands.clone()));
    let checked =
        connectors.check(&registered, settings).await.map_err(|error| vec![file.problem(CLASS, &error.to_string())])?;
    let Checked { spec, fields, problems, unknown } = checked;
    let known: Vec<_> = fields.into_iter().chain(common_fields(spec.kind)).map(|field| field.name).collect();
    let unknown = unknown
        .iter()
        .map(|key| file.problem(key, &format!("unknown key{}", did_you_mean(key, known.iter().map(String::as_str)))));
    let problems: Vec<_> = problems.iter().map(|it| file.problem(&it.field, &it.reason)).chain(unknown).collect();
    if !problems.is_empty() {
        return Err(problems);
    }
    let differences = differences(name, before, &spec);
    commands.push(Command::Connector { name: name.clone(), change: ConnectorChange::Put(Box::new(spec)) });
    let (_, tried) = image.apply(image.index(), &Command::All(commands.clone()));
    tried.map_err(|error| vec![file.name.place.problem(error.to_string())])?;
    plan.differences.extend(differences);
    plan.commands.extend(commands);
    Ok(())
}

/// Compares the real settings, and returns them without their passwords.
fn differences(name: &str, before: Option<&ConnectorSpec>, after: &ConnectorSpec) -> Vec<Difference> {
    let (old, new) = (before.map(shown).unwrap_or_default(), shown(after));
    let keys: BTreeSet<_> = old.keys().chain(new.keys()).filter(|key| *key != "name").collect();
    let (subject, text) = (format!("connector {name}"), |text: &String| text.as_str().into());
    let mut differences = Differences::of(&subject);
    for key in keys.into_iter().filter(|key| before.and_then(|it| it.settings.get(*key)) != after.settings.get(*key)) {
        differences.push(key, old.get(key).map(text), new.get(key).map(text));
    }
    differences.all
}
