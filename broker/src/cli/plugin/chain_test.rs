//! `millrace plugin test --chain`: runs the whole pipeline of a project's plugin without a broker.
//!
//! `test/chain/input.jsonl` has the records of the file's topic, and those of other inputs with `"topic"`. The rows of
//! a table are in `test/chain/tables/TOPIC.jsonl`. If windows or timers have results after the last record, those are
//! one more result: `{"at_end": [RECORD]}`.

use super::project::Project;
use super::records::JsonRecord;
use super::shadow::resolve;
use super::trial::{LocalPlugin, config_of};
use super::{left_out, local, pipeline};
use crate::cli::attached::steps::{FileStep, pipelines};
use crate::cli::error::CliError;
use crate::cli::oci::read_bundle;
use crate::cli::output::Output;
use millrace_builtins::builtins;
use millrace_metadata::Plugin;
use serde_json::{Value, json};

/// The started steps of a project's pipeline.
pub(super) struct ProjectChain {
    pub plugins: Vec<LocalPlugin>,
    pub left_out: Vec<String>,
}

impl ProjectChain {
    /// Starts the steps. Those with `use` must be built-in plugins.
    pub fn start(project: &Project, output: &mut Output) -> Result<Self, CliError> {
        let (bundle, _) = read_bundle(&[project.sources.path("topic.toml")], output)?;
        let known = builtins().iter().map(|it| Plugin {
            name: it.name.to_owned(),
            version: it.version.to_owned(),
            hash: it.hash,
            size: it.component.len() as u64,
        });
        let advice = "--chain has no plugin store, so it runs only built-in plugins and those that topic.toml locates";
        let (_, file) = resolve(&bundle, known.collect()).map_err(|error| error.next(advice))?;
        let (steps, own) = (Vec::from_iter(file.iter().map(|(step, _)| step.clone())), project.plugin.step_name());
        let has_own = |all: &Vec<FileStep>| all.iter().any(|step| step.name() == Some(own.as_str()));
        let Some(chain) = pipelines(&steps, &project.topic).into_iter().find(has_own) else {
            return Err(CliError::new("the plugin is not at the follow stage").next("test it without --chain"));
        };
        let mut started = Self { plugins: Vec::new(), left_out: Vec::new() };
        for step in &chain {
            let hash = &step.plugin.hash;
            let uploaded =
                bundle.components.iter().find(|it| it.hash.to_string() == *hash).map(|it| it.bytes.as_slice());
            let built_in = builtins().iter().find(|it| it.hash.to_string() == *hash).map(|it| it.component);
            let component = uploaded.or(built_in).ok_or_else(|| CliError::new(advice))?;
            let whole = file.iter().find(|(it, _)| it.topic == step.topic && it.name() == step.name());
            let config = config_of(&step.plugin, whole.map(|(_, config)| config))?;
            let mut plugin = LocalPlugin::start(step, &config, component, &project.caller)?;
            let mut notes = left_out::of_state(step);
            if let Some(table) = step.plugin.lookup_table() {
                let path = format!("test/chain/tables/{}.jsonl", table.topic);
                plugin.table = Some(local::read_table(&project.sources.path(&path), table.history_ms)?);
                notes.push(format!("the table has the rows of {path}"));
            }
            let name = step.name().unwrap_or_default();
            started.left_out.extend(notes.into_iter().map(|note| format!("{name}: {note}")));
            started.plugins.push(plugin);
        }
        if !project.file.schemas.is_empty() {
            started.left_out.push("no schema is applied, so the steps get the JSON as it is, without tags".to_owned());
        }
        if project.file.plugins.iter().any(|it| it.follow.is_none()) {
            started.left_out.push("the plugins at the produce stage do not run".to_owned());
        }
        Ok(started)
    }

    /// Returns the result of each record, and then that of the end of the input if there is one.
    pub fn run(&mut self, topic: &str, mut records: Vec<JsonRecord>) -> Result<Vec<Value>, CliError> {
        for (line, record) in (1..).zip(&mut records) {
            record.topic.take_if(|named| named.as_str() == topic);
            record.offset.get_or_insert(line - 1);
            let is_read =
                |named: &str| self.plugins.iter().any(|it| it.step.other_inputs().any(|other| other == named));
            if let Some(named) = record.topic.as_deref().filter(|named| !is_read(named)) {
                let error = CliError::new(format!("record {line} has the topic {named}, which no step reads"));
                return Err(error.next("correct the record, or add its topic to `inputs` in topic.toml"));
            }
        }
        let (mut results, at_end) = pipeline::run(&mut self.plugins, &records, true)?;
        if !at_end.is_empty() {
            results.push(json!({"at_end": at_end}));
        }
        Ok(results)
    }
}
