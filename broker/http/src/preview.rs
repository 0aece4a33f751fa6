//! `POST /v1/preview`: says how many records a command would repeat or skip. It changes nothing.
//!
//! It is a path of its own, and not a parameter of each command, because a node of an earlier release would ignore the parameter and act.

use super::{ControlError, ErrorAnswer, ErrorKind, HttpContext, PlanAnswer};
use millrace_cluster::ProposeError;
use millrace_config::plan::Plan;
use millrace_metadata::{Command, ConnectorChange, FollowAction, MirrorSource, StartAt};
use millrace_processor::{ConnectorOffset, Impact};
use serde::{Deserialize, Serialize};

/// A command that can repeat or skip records. `POST /v1/plan` does the same for an apply.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum PreviewRequest {
    /// The reset of a plugin at the stage follow.
    Reset {
        /// Its topic.
        topic: String,
        /// Its name.
        name: String,
        /// Its new position.
        to: StartAt,
    },
    /// The rollback of the plugins of this topic.
    Rollback(String),
    /// Other offsets of a connector.
    Offsets {
        /// Its name.
        connector: String,
        /// The offsets that change. Without them, all are deleted.
        offsets: Option<Vec<ConnectorOffset>>,
    },
    /// The deletion of this connector.
    DeleteConnector(String),
    /// The deletion of these topics.
    DeleteTopics(Vec<String>),
    /// The promotion of these mirror topics.
    Promote(Vec<String>),
}

/// Returns what a command would do.
pub(super) async fn of_request(context: &HttpContext, request: PreviewRequest) -> Result<PlanAnswer, ErrorAnswer> {
    let image = context.applier.image();
    let id = |name: &str| {
        image.topic(name).map(|it| it.id).ok_or_else(|| ControlError::UnknownTopic { topic: name.to_owned() })
    };
    let connector = |name: &str| {
        image
            .connector(name)
            .ok_or_else(|| ErrorAnswer::new(ErrorKind::NotFound, format!("there is no connector {name:.250}")))
    };
    let only = |command| Plan { commands: vec![command], ..Plan::default() };
    let plan = match request {
        PreviewRequest::Reset { topic, name, to } => {
            only(Command::ControlFollower { topic: id(&topic)?, name, action: FollowAction::Reset(to) })
        }
        PreviewRequest::Rollback(topic) => context.applier.plan_rollback(&topic, context.processor.as_ref()).await?,
        PreviewRequest::DeleteConnector(name) => {
            only(Command::Connector { name: connector(&name)?.name.clone(), change: ConnectorChange::Delete })
        }
        PreviewRequest::DeleteTopics(names) => {
            // A topic that does not exist does not keep the command from deleting the others.
            let topics = names.iter().filter_map(|name| id(name).ok()).collect();
            let warnings = names.iter().filter_map(|name| Some(id(name).err()?.to_string())).collect();
            Plan { warnings, ..only(Command::DeleteTopics { topics }) }
        }
        PreviewRequest::Promote(names) => {
            let promote = |name: &String| {
                let (topic, source) = (id(name)?, image.topic(name).and_then(|topic| topic.mirror_of.clone()));
                let source = source.ok_or_else(|| ControlError::NoMirror { topic: name.clone() })?;
                Ok::<_, ControlError>(Command::SetMirror { topic, source: MirrorSource { promoted: true, ..source } })
            };
            Plan { commands: names.iter().map(promote).collect::<Result<_, _>>()?, ..Plan::default() }
        }
        PreviewRequest::Offsets { connector: name, offsets } => {
            let (connector, mut answer) = (connector(&name)?, PlanAnswer::new(Plan::default(), false));
            if let Some(processor) = &context.processor {
                answer.impacts = processor.impacts_of_offsets(connector, offsets.as_deref()).await;
            }
            return Ok(answer);
        }
    };
    let (_, outcome) = image.apply(image.index() + 1, &Command::All(plan.commands.clone()));
    outcome.map_err(|error| ControlError::Cluster(ProposeError::Refused(error)))?;
    Ok(PlanAnswer { impacts: impacts(context, &plan).await, ..PlanAnswer::new(plan, false) })
}

/// Returns the records that a plan would repeat or skip. One that a concurrent change has made impossible has none.
pub(super) async fn impacts(context: &HttpContext, plan: &Plan) -> Vec<Impact> {
    let Some(processor) = context.processor.as_ref().filter(|_| !plan.commands.is_empty()) else { return Vec::new() };
    let before = context.applier.image();
    let (after, _) = before.apply(before.index() + 1, &Command::All(plan.commands.clone()));
    processor.impacts(&before, &after).await
}
