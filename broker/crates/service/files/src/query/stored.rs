//! What the metadata keeps of the tables that describe a query, so that `plan` can compare them and `export` can write them.
//!
//! The query of a topic has it as its `definition`. An attached one has it in the config of its first step, under `query`.

use millrace_config::units;
use millrace_metadata::{Attachment, Query};
use millrace_model::IntoOrdered as _;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// The grace period of a stored query that neither [corrects](Definition::corrects) its results nor names one.
pub const IMPLIED_GRACE: Duration = Duration::from_secs(1);

/// A query as its file has it. The metadata stores this as JSON, so it can only gain fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Definition {
    /// The SQL of an attached query.
    pub text: String,
    /// The keys of `[query]` without the owner, or those of a `[[plugin]]` that only a query has.
    pub keys: Map<String, Value>,
    /// The entries of `[columns]` that it uses.
    pub columns: BTreeMap<String, String>,
    /// An entry for each of its steps, in order, with the function that the step runs.
    pub steps: Vec<Option<CalledFunction>>,
    /// The configs that its topic has because of it, and not because the file sets them.
    pub configs: BTreeMap<String, String>,
    /// Whether its names match in any letter case and its syntax selects its dialect.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_dialect: bool,
    /// The columns that it reads and writes. Only the code that plans queries reads this.
    pub types: Value,
    /// Whether it defines a topic, and was planned without a grace period.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub corrects: bool,
}

/// The keys of a `[[function]]` that its attachment does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalledFunction {
    /// Its name.
    pub name: String,
    /// The types of its arguments.
    pub arguments: String,
    /// The type of its result.
    pub returns: String,
}

/// The attachments that one `[[plugin]]` stands for.
#[derive(Clone, Debug)]
pub struct PluginTable<'a> {
    /// The steps of its query, or else its one plugin.
    pub steps: &'a [Attachment],
    /// The last of them, which has the name and the outputs.
    pub attachment: &'a Attachment,
    /// Its query, if it has one.
    pub query: Option<Definition>,
}

impl Definition {
    /// Returns that of the query of a topic.
    pub fn of_topic(query: &Query) -> Self {
        serde_json::from_str(&query.definition).unwrap_or_default()
    }

    /// Returns true if the query of a topic was planned with the [`IMPLIED_GRACE`].
    pub fn implies_grace(&self) -> bool {
        !self.corrects && !self.keys.contains_key("grace")
    }

    /// Returns that of an attached query, if this is its first step.
    pub fn of_attachment(attachment: &Attachment) -> Option<Self> {
        #[derive(Deserialize)]
        struct Config {
            query: Option<Definition>,
        }
        let config = Some(&attachment.config).filter(|config| millrace_secrets::is_query_step(config))?;
        serde_json::from_str::<Config>(config).ok()?.query
    }

    /// Returns the functions that its steps run by their names, each with one of its attachments.
    pub fn functions<'a>(
        &self,
        steps: impl IntoIterator<Item = &'a Attachment>,
    ) -> BTreeMap<String, (CalledFunction, &'a Attachment)> {
        let called = self.steps.iter().zip(steps).filter_map(|(function, step)| Some((function.clone()?, step)));
        called.map(|entry| (entry.0.name.clone(), entry)).into_map()
    }
}

/// Returns the grace period of the query of a topic. One that it does not name counts only if a step waits for it.
pub fn grace_of(query: &Query) -> Option<Duration> {
    let definition = Definition::of_topic(query);
    if definition.implies_grace() {
        return has_waiting_step(query).then_some(IMPLIED_GRACE);
    }
    units::duration(definition.keys.get("grace")?.as_str()?).ok()
}

/// Returns true if a step of a query with a grace period holds its rows or its windows for some time.
pub fn has_waiting_step(query: &Query) -> bool {
    let steps = query.attachments().filter(|step| millrace_secrets::is_query_step(&step.config));
    let mut configs = steps.filter_map(|step| serde_json::from_str::<Value>(&step.config).ok());
    configs.any(|config| config.pointer("/step/grace").and_then(Value::as_i64) > Some(0))
}

/// Divides the attachments of a topic among the tables of its file.
pub fn plugin_tables(mut attachments: &[Attachment]) -> Vec<PluginTable<'_>> {
    let mut tables = Vec::new();
    while let Some(first) = attachments.first() {
        let query = Definition::of_attachment(first);
        let count = query.as_ref().map_or(1, |query| query.steps.len().clamp(1, attachments.len()));
        let (steps, rest) = attachments.split_at(count);
        tables.push(PluginTable { steps, attachment: steps.last().unwrap_or(first), query });
        attachments = rest;
    }
    tables
}
