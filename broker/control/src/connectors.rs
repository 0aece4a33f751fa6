//! Operations on connectors and their plugins. Each fails with [`ConnectError::Unknown`] if its connector is missing.

use crate::{Control, ControlError, Operation, Resource};
use millrace_access::Caller;
use millrace_api::connect::{
    ConnectorInfo, ConnectorOffset, ConnectorStatus, ExpandedConnector, RunStatus, TaskId, TaskInfo,
};
use millrace_config::HostPort;
use millrace_config::connector::{CLASS, find_plugin, shown};
use millrace_connect::{Checked, ConnectError, Connectors, Described};
use millrace_metadata::{
    Connector, ConnectorChange, ConnectorKind, Image, PluginReference, Run, RunState, Settings, TargetState,
};
use millrace_plugin_host::connector::FieldProblem;
use std::collections::BTreeSet;
use std::sync::Arc;
use tracing::Span;

/// What is restarted beside the connector itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restart {
    /// Whether its tasks are restarted, too.
    pub with_tasks: bool,
    /// Whether only what has failed is restarted.
    pub only_failed: bool,
}

/// A config that was checked, but not stored.
#[derive(Clone, Debug)]
pub struct Validation {
    /// Its plugin, with the settings that this defines.
    pub described: Described,
    /// Its values, without passwords.
    pub values: Settings,
    /// The settings that are refused.
    pub problems: Vec<FieldProblem>,
}

impl Control {
    /// Returns the plugins of the registry, each with its direction if it is a connector.
    pub async fn connector_plugins(
        &self,
        caller: &Caller,
    ) -> Result<Vec<(PluginReference, Option<ConnectorKind>)>, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Registry)?;
        Ok(self.runtime()?.plugins().await)
    }

    /// Returns the plugin that a config names as its class, with its settings.
    pub async fn describe_connector_plugin(&self, caller: &Caller, class: &str) -> Result<Described, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Registry)?;
        Ok(self.runtime()?.describe(&self.image(), class).await?)
    }

    /// Checks a config for the plugin of a class.
    pub async fn validate_connector(
        &self,
        caller: &Caller,
        class: &str,
        settings: Settings,
    ) -> Result<Validation, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Registry)?;
        let image = self.image();
        let plugin = |class: &str| find_plugin(&image, class).map(|plugin| plugin.name).ok();
        if let Some(included) = settings.get(CLASS).filter(|included| plugin(included) != plugin(class)) {
            return Err(invalid(format!("Included connector type {included} does not match request type {class}")));
        }
        let Checked { spec, fields, problems, .. } = self.runtime()?.check(&image, settings).await?;
        let values = shown(&spec);
        Ok(Validation { described: Described { plugin: spec.plugin, kind: spec.kind, fields }, values, problems })
    }

    /// Returns all connectors, sorted by name.
    pub fn connectors(&self, caller: &Caller) -> Result<Vec<ExpandedConnector>, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Cluster)?;
        let image = self.image();
        let expanded =
            |it: &Connector| ExpandedConnector { info: info(it, it.tasks.len()), status: status(&image, it) };
        Ok(image.connectors().map(|connector| expanded(connector)).collect())
    }

    /// Returns the config and the tasks of a connector.
    pub fn connector_info(&self, caller: &Caller, name: &str) -> Result<ConnectorInfo, ControlError> {
        self.read_connector(caller, name).map(|connector| info(&connector, connector.tasks.len()))
    }

    /// Returns the states of a connector and its tasks.
    pub fn connector_status(&self, caller: &Caller, name: &str) -> Result<ConnectorStatus, ControlError> {
        self.read_connector(caller, name).map(|connector| status(&self.image(), &connector))
    }

    /// Returns the configs of a connector's tasks.
    pub fn connector_tasks(&self, caller: &Caller, name: &str) -> Result<Vec<TaskInfo>, ControlError> {
        let connector = self.read_connector(caller, name)?;
        let tasks = connector.tasks.iter().enumerate().map(|(index, task)| TaskInfo {
            config: shown(&connector.spec).into_iter().chain(task.settings.clone()).collect(),
            id: TaskId { connector: name.to_owned(), task: index },
        });
        Ok(tasks.collect())
    }

    /// Returns the topics that a connector has used.
    pub fn connector_topics(&self, caller: &Caller, name: &str) -> Result<BTreeSet<String>, ControlError> {
        Ok(self.read_connector(caller, name)?.topics.clone())
    }

    /// Returns the saved offsets of a connector.
    pub async fn connector_offsets(&self, caller: &Caller, name: &str) -> Result<Vec<ConnectorOffset>, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Connector(name))?;
        Ok(self.runtime()?.offsets(name).await?)
    }

    /// Checks and stores a config, which gets the name of its connector. With an initial state, the connector must be
    /// new. Also returns whether it is.
    pub async fn put_connector(
        &self,
        caller: &Caller,
        name: &str,
        mut settings: Settings,
        initial: Option<TargetState>,
    ) -> Result<(ConnectorInfo, bool), ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        let named = settings.entry("name".to_owned()).or_insert_with(|| name.to_owned());
        if named != name {
            return Err(invalid(format!(
                "Connector name configuration ({named}) doesn't match connector name in the URL ({name})"
            )));
        }
        if !settings.contains_key(CLASS) {
            return Err(invalid(format!("Connector config contains no connector type: {CLASS} is missing")));
        }
        let tasks_before = self.connector(name).ok().map(|before| before.tasks.len());
        self.runtime()?.put(name, settings, initial).await?;
        tracing::info!(parent: &span, connector = name, "config of a connector stored");
        // The new tasks are not known yet, so the answer has the earlier ones, as that of Kafka does.
        Ok((info(&*self.connector(name)?, tasks_before.unwrap_or(0)), tasks_before.is_none()))
    }

    /// Stops and deletes a connector. Its offsets remain.
    pub async fn delete_connector(&self, caller: &Caller, name: &str) -> Result<(), ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        self.runtime()?.delete(name).await?;
        tracing::info!(parent: &span, connector = name, "connector deleted");
        Ok(())
    }

    /// Pauses, resumes or stops a connector.
    pub async fn set_connector_target(
        &self,
        caller: &Caller,
        name: &str,
        target: TargetState,
    ) -> Result<(), ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        self.command_connector(&span, name, ConnectorChange::SetTarget(target)).await
    }

    /// Restarts a connector. The result shows what is restarted, even if that has already happened.
    pub async fn restart_connector(
        &self,
        caller: &Caller,
        name: &str,
        Restart { with_tasks, only_failed }: Restart,
    ) -> Result<ConnectorStatus, ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        let connector = self.connector(name)?;
        let runs = connector.runs().filter(|(_, run)| !only_failed || run.state == RunState::Failed);
        let chosen: Vec<_> = runs.map(|(id, _)| id.task).filter(|task| with_tasks || task.is_none()).collect();
        self.command_connector(&span, name, ConnectorChange::Restart(chosen.clone())).await?;
        let mut status = status(&self.image(), &connector);
        for run in status.tasks.iter_mut().chain([&mut status.connector]).filter(|run| chosen.contains(&run.id)) {
            run.state = RunState::Restarting;
        }
        Ok(status)
    }

    /// Restarts one task of a connector.
    pub async fn restart_task(&self, caller: &Caller, name: &str, task: i64) -> Result<(), ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        let found = self.connector(name)?.runs().filter_map(|(id, _)| id.task).find(|it| i64::from(*it) == task);
        let found = found.ok_or_else(|| ControlError::UnknownTask { connector: name.to_owned(), task })?;
        self.command_connector(&span, name, ConnectorChange::Restart(vec![Some(found)])).await
    }

    /// Forgets which topics a connector has used. Does nothing if there is no such connector.
    pub async fn reset_connector_topics(&self, caller: &Caller, name: &str) -> Result<(), ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        match self.connector(name) {
            Ok(_) => self.command_connector(&span, name, ConnectorChange::ResetTopics).await,
            Err(_) => Ok(()),
        }
    }

    /// Changes offsets of a stopped connector. Without `wanted`, deletes all.
    pub async fn alter_connector_offsets(
        &self,
        caller: &Caller,
        name: &str,
        wanted: Option<Vec<ConnectorOffset>>,
    ) -> Result<(), ControlError> {
        let span = self.authorize(caller, Operation::Alter, Resource::Connector(name))?;
        self.runtime()?.alter_offsets(name, wanted).await?;
        tracing::info!(parent: &span, connector = name, "offsets of a connector changed");
        Ok(())
    }

    /// The change is logged, so it must not have a config.
    async fn command_connector(&self, span: &Span, name: &str, change: ConnectorChange) -> Result<(), ControlError> {
        self.runtime()?.change(name, change.clone()).await?;
        tracing::info!(parent: span, connector = name, ?change, "command for a connector");
        Ok(())
    }

    fn read_connector(&self, caller: &Caller, name: &str) -> Result<Arc<Connector>, ControlError> {
        self.authorize(caller, Operation::Read, Resource::Connector(name))?;
        self.connector(name)
    }

    fn connector(&self, name: &str) -> Result<Arc<Connector>, ControlError> {
        Ok(self.runtime()?.get(name)?)
    }

    fn runtime(&self) -> Result<&Connectors, ControlError> {
        Ok(&self.services()?.connectors)
    }
}

fn invalid(reason: String) -> ControlError {
    ConnectError::Request(reason).into()
}

fn info(connector: &Connector, tasks: usize) -> ConnectorInfo {
    let tasks = (0..tasks).map(|task| TaskId { connector: connector.name.clone(), task }).collect();
    ConnectorInfo { config: shown(&connector.spec), name: connector.name.clone(), tasks, kind: connector.spec.kind }
}

fn status(image: &Image, connector: &Connector) -> ConnectorStatus {
    let of_run = |id, run: &Run| {
        let broker = run.broker.and_then(|it| image.broker(it.id));
        RunStatus {
            id,
            state: run.state,
            trace: run.trace.clone(),
            version: connector.spec.plugin.version.clone(),
            worker_id: broker.map(|it| HostPort::new(it.host(), it.port()).to_string()),
        }
    };
    ConnectorStatus {
        connector: of_run(None, &connector.run),
        name: connector.name.clone(),
        tasks: (0..).zip(&connector.tasks).map(|(id, task)| of_run(Some(id), &task.run)).collect(),
        kind: connector.spec.kind,
    }
}
