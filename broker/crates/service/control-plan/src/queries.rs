//! Compares the planned queries of topic files with those in force, and says what a change does to their state and results.

use super::{Desired, Differences, Plan};
use millrace_api::PlannedQuery;
use millrace_config::Problem;
use millrace_config::units::{exact_period, show_bytes};
use millrace_files::query::grace_of;
use millrace_files::topic::PluginUse;
use millrace_metadata::{Attachment, Command, Image, Query, QueryChange, QueryOutput, StartAt, Topic};
use millrace_model::{Message, message};
use serde_json::Value;
use std::sync::Arc;

/// The query that is to define a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredQuery {
    /// What the metadata stores.
    pub query: Query,
    /// The plugin of each of its steps, with the places in the file.
    pub plugins: Vec<PluginUse>,
    /// What `plan` says about it.
    pub report: QueryReport,
}

/// What `plan` says about a query if it is new or changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueryReport {
    /// Its steps and its notes.
    pub shown: PlannedQuery,
    /// Its warnings, each with its place in the file.
    pub warnings: Vec<Message>,
    /// The config of its first step.
    pub config: String,
}

impl Desired {
    /// Returns its plugins, and then the steps of the query that defines it.
    pub fn plugins(&self) -> impl Iterator<Item = (&PluginUse, &Attachment)> {
        let steps = self.query.iter().flat_map(|it| it.plugins.iter().zip(it.query.attachments()));
        self.file.plugins.iter().zip(&self.attachments).chain(steps)
    }

    /// Like [`Self::plugins`], to change the attachments.
    pub(crate) fn plugins_mut(&mut self) -> Vec<(&PluginUse, &mut Attachment)> {
        let steps = self.query.iter_mut().flat_map(|DesiredQuery { query, plugins, .. }| {
            plugins.iter().zip(query.tasks.iter_mut().flat_map(|task| &mut task.steps).map(|step| &mut step.attachment))
        });
        self.file.plugins.iter().zip(&mut self.attachments).chain(steps).collect()
    }

    /// Returns true if the topic has another query than its file.
    pub(super) fn changes_query(&self, existing: &Topic) -> bool {
        existing.query() != self.query.as_ref().map(|wanted| &wanted.query)
    }
}

impl Differences<'_> {
    /// Adds those between the query of a topic and that of its file.
    pub(super) fn query_of(&mut self, existing: Option<&Topic>, topic: &Desired) {
        self.topic_query([existing.and_then(Topic::query), topic.query.as_ref().map(|wanted| &wanted.query)]);
    }
}

impl Plan {
    /// Sets the queries that are new or changed. `tried` must have all topics and plugins of the files.
    pub(super) fn set_queries(&mut self, desired: &[Desired], before: &Image, tried: &mut Image) -> Vec<Problem> {
        let mut changes = Vec::new();
        for topic in desired {
            let existing = before.topic(&topic.file.name.value).map(AsRef::as_ref);
            let is_new = |it: &&QueryReport| {
                existing.is_none_or(|old| old.attachments.iter().all(|old| old.config != it.config))
            };
            topic.reports.iter().filter(is_new).for_each(|report| self.report(report.clone()));
            let is_stopped = existing.is_some_and(Topic::has_stopped_query);
            let changed =
                tried.topic(&topic.file.name.value).filter(|it| is_stopped || topic.changes_query(it)).map(|it| it.id);
            let (Some(id), Some(wanted), Some(written)) = (changed, &topic.query, &topic.file.query) else { continue };
            let command = Command::Query { topic: id, change: QueryChange::Set(Arc::new(wanted.query.clone())) };
            changes.push((command, &written.query.text.place));
            self.report(report_of_change(wanted, existing));
        }
        let commands: Vec<_> = changes.iter().map(|(command, _)| command.clone()).collect();
        self.commands.extend_from_slice(&commands);
        // Each command copies its sources with all their queries, so they are tried one by one only to locate an error.
        if let (next, Ok(_)) = tried.apply(tried.index() + 1, &Command::All(commands)) {
            *tried = next;
            return Vec::new();
        }
        let mut problems = Vec::new();
        for (command, place) in changes {
            let (next, answer) = tried.apply(tried.index() + 1, &command);
            problems.extend(answer.err().map(|error| place.problem(error)));
            *tried = next;
        }
        problems
    }

    fn report(&mut self, QueryReport { shown, warnings, .. }: QueryReport) {
        self.queries.push(shown);
        self.warnings.extend(warnings);
    }
}

fn warnings_if_kept(topic: &str, old: &Query, new: &Query) -> Vec<Message> {
    let mut warnings = Vec::new();
    if new.is_updating && last_steps(old) != last_steps(new) {
        warnings.push(message!(
            "each row of {topic} keeps its old columns and values until its key changes; to compute all anew from \
             what the sources still have, run `millrace plugin reset {topic} --to beginning`"
        ));
    }
    if old.from != new.from {
        warnings.push(message!(
            "the query of {topic} continues at its offsets, whatever `from` is; `millrace plugin reset` moves it"
        ));
    }
    warnings
}

/// Returns what the tasks that write the results of a query compute, without the settings of their states.
fn last_steps(query: &Query) -> Vec<[Option<Value>; 3]> {
    let steps = query.tasks.iter().filter(|task| task.output == QueryOutput::Results).flat_map(|task| &task.steps);
    let configs = steps.filter_map(|step| serde_json::from_str::<Value>(&step.attachment.config).ok());
    configs
        .map(|config| ["/step/before", "/step/after", "/step/output"].map(|it| config.pointer(it).cloned()))
        .collect()
}

/// Says whether a query waits for records that are out of order, if it has a grace period or could use one.
fn note_on_grace(query: &Query) -> Option<String> {
    if let Some(grace) = grace_of(query) {
        let period = exact_period(u64::try_from(grace.as_millis()).unwrap_or(u64::MAX));
        return Some(format!("the grace period is {period}: steps that depend on the time wait that long for records"));
    }
    let has_floor = query.attachments().flat_map(|step| &step.follow).any(|follow| follow.time.has_floor);
    has_floor
        .then(|| "there is no grace period: results are written at once, and records count in any order".to_owned())
}

/// Returns the report of a query with what it does to the state and the records of its topic.
fn report_of_change(DesiredQuery { query, report, .. }: &DesiredQuery, existing: Option<&Topic>) -> QueryReport {
    let mut report = report.clone();
    let present = existing.and_then(Topic::query);
    let QueryReport { shown: PlannedQuery { topic, keeps_state, notes, .. }, warnings, .. } = &mut report;
    *keeps_state = present.map(|present| query.continues(present) && !existing.is_some_and(Topic::has_stopped_query));
    notes.push(match query.is_updating {
        true => "a result replaces the earlier one of its key, and a tombstone removes it".to_owned(),
        false => "results are only appended".to_owned(),
    });
    notes.extend(note_on_grace(query));
    let limit = query.attachments().find_map(|step| step.follow.as_ref()?.state_bytes);
    notes.extend(limit.map(|limit| format!("each state can have {} in each partition", show_bytes(limit))));
    let start = if query.from == StartAt::Beginning { "the beginning".to_owned() } else { query.from.to_string() };
    match (*keeps_state, query.is_updating) {
        (Some(true), _) => {
            notes.push(
                "the state is kept: the query continues at its offsets, and earlier results stay as they are"
                    .to_owned(),
            );
            warnings.extend(present.into_iter().flat_map(|present| warnings_if_kept(topic, present, query)));
        }
        (Some(false), is_updating) => {
            notes.push(format!("the state is rebuilt: the query reads what its sources still have, from {start}"));
            warnings.push(match is_updating {
                true => message!(
                    "the query of {topic} starts over, so each of its rows gets a tombstone before the new results \
                     come, and records that its sources have deleted no longer count"
                ),
                false => message!(
                    "the query of {topic} starts over and its earlier results stay, so a record that it reads again has a \
                     result twice; to avoid that, delete {topic} first, or set from = \"now\" in [query]"
                ),
            });
        }
        (None, true) if existing.is_some() => {
            warnings.push(message!("the query replaces all that {topic} has now: each of its keys gets a tombstone"));
        }
        (None, _) => {}
    }
    report
}
