//! What has become of records in a pipeline on this machine, in the JSON of `test/expected.jsonl`.
//!
//! The records form a tree by their numbers: those of the input come first, then one that stands for its end, and then all results.

use crate::exceptions;
use crate::records::JsonRecord;
use millrace_cli_base::error::CliError;
use millrace_plugin_host::{Kind, RoutePartition};
use millrace_plugins::sandbox::{Observer, Refusal, Runner, StepError, StepOutput, StepRun, Trace};
use serde_json::{Value, json};

/// A record of the input or a result, and what the next step has made of it.
#[derive(Default)]
struct Node {
    shown: Value,
    /// The position of the step that has made it.
    made_by: Option<usize>,
    /// The same for the step that has got it.
    got_by: Option<usize>,
    is_at_end: bool,
    /// The refusals, each with the position of its plugin within the step, and whether the record has passed.
    refusals: Vec<(Option<usize>, Value, bool)>,
    /// For each further plugin of the step, what it has got of the record.
    between: Vec<Vec<JsonRecord>>,
    results: Vec<usize>,
    /// The results of the runs without records that have come directly after it.
    woken: Vec<usize>,
}

/// The results of some records.
pub(crate) struct Results {
    nodes: Vec<Node>,
    /// The number of the node for the end, which is that of the records.
    end: usize,
    /// For each step, the kinds of its plugins.
    kinds: Vec<Vec<Kind>>,
    /// The failures of runs without records, each after the number of the record to which it counts.
    failures: Vec<(usize, Value)>,
    /// Why a step could not run on its records.
    error: Option<StepError>,
    /// The records as the first plugin has got them.
    pub given: Vec<JsonRecord>,
}

/// Returns several results as one.
pub(crate) fn as_one(mut results: Vec<Value>) -> Value {
    match results.len() {
        0 => json!({"dropped": true}),
        1 => results.remove(0),
        _ => json!({"emitted": results}),
    }
}

impl Observer for Results {
    fn observe(&mut self, StepRun { step, input, after, output }: StepRun) {
        let is_woken = input.is_empty();
        let StepOutput { results, targets, refusals, given, .. } = match output {
            Ok(output) => output,
            Err(error) if is_woken => {
                let kind = if matches!(error, StepError::TooManyTimers) { "not run" } else { "fault" };
                return self.failures.push((after.unwrap_or(self.end), json!({kind: error.to_string()})));
            }
            Err(error) => return self.error = self.error.take().or(Some(error)),
        };
        for (_, trace) in input.iter() {
            self.change(trace, |node| node.got_by = Some(step));
        }
        for Refusal { trace, plugin, reason, is_passed, is_fault, exception } in refusals {
            let kind = if is_fault { "fault" } else { "rejected" };
            let shown = exceptions::add(json!({kind: reason}), exception);
            self.change(&trace, |node| node.refusals.push((plugin, shown, is_passed)));
        }
        for (plugin, records) in given.iter().enumerate().filter(|(plugin, _)| step == 0 || *plugin > 0) {
            for (record, trace) in records.iter() {
                match plugin.checked_sub(1) {
                    None => self.given.push(JsonRecord::from(&record)),
                    Some(at) => self.change(trace, |node| {
                        node.between.resize(node.between.len().max(at + 1), Vec::new());
                        node.between.last_mut().into_iter().for_each(|all| all.push(JsonRecord::from(&record)));
                    }),
                }
            }
        }
        for (at, (record, trace)) in results.iter().enumerate() {
            let to = targets.get(at).into_iter().flatten().map(destination).collect();
            let number = self.nodes.len();
            let Some(parent) = self.nodes.get_mut(trace.number.unwrap_or(self.end)) else { continue };
            if is_woken { &mut parent.woken } else { &mut parent.results }.push(number);
            let is_at_end = parent.is_at_end;
            let shown = json!(JsonRecord { to, ..JsonRecord::from(&record) });
            self.nodes.push(Node { shown, made_by: Some(step), is_at_end, ..Node::default() });
        }
    }
}

fn destination((topic, partition): &(String, RoutePartition)) -> String {
    match partition {
        RoutePartition::ByKey => topic.clone(),
        RoutePartition::Same => format!("{topic}/same"),
        RoutePartition::Number(number) => format!("{topic}/{number}"),
    }
}

impl Results {
    /// Returns the results of so many records before a runner has got them.
    pub fn new(count: usize, runner: &Runner) -> Self {
        let nodes = (0..=count).map(|number| Node { is_at_end: number == count, ..Node::default() }).collect();
        let kinds = runner.steps.iter().map(|step| step.sandbox.plugins().map(|it| it.kind()).collect()).collect();
        Self { nodes, end: count, kinds, failures: Vec::new(), error: None, given: Vec::new() }
    }

    pub const fn next_number(&self) -> usize {
        self.nodes.len()
    }

    /// Fails if a step could not run.
    pub fn checked(self) -> Result<Self, CliError> {
        self.error.as_ref().map_or(Ok(()), |error| Err(CliError::new(error)))?;
        Ok(self)
    }

    fn change(&mut self, trace: &Trace, change: impl FnOnce(&mut Node)) {
        if let Some(node) = trace.number.and_then(|number| self.nodes.get_mut(number)) {
            change(node);
        }
    }

    /// Returns for each record what the last plugin returns, or why the record does not get that far.
    pub fn of_records(&self) -> Vec<Value> {
        (0..self.end).map(|number| as_one(self.in_the_end(number))).collect()
    }

    /// Returns the same for the results of open windows and timers.
    pub fn at_end(&self) -> Vec<Value> {
        self.in_the_end(self.end)
    }

    fn in_the_end(&self, number: usize) -> Vec<Value> {
        let Some(node) = self.nodes.get(number) else { return Vec::new() };
        let refused = node.refusals.iter().filter(|(_, _, is_passed)| !is_passed);
        let mut all: Vec<_> = refused.map(|(_, shown, _)| shown.clone()).collect();
        match (node.made_by, node.got_by) {
            (Some(_), None) => all.push(node.shown.clone()),
            (_, Some(_)) if all.is_empty() && node.results.is_empty() => all.push(json!({"dropped": true})),
            _ => {}
        }
        all.extend(node.results.iter().chain(&node.woken).flat_map(|result| self.in_the_end(*result)));
        all.extend(self.failures.iter().filter(|(after, _)| *after == number).map(|(_, failure)| failure.clone()));
        all
    }

    /// Returns what the plugin at a position has made of each record that it has got before the end, and its results after that.
    pub fn of_plugin(&self, position: usize) -> (Vec<Value>, Vec<Value>) {
        let mut all =
            self.kinds.iter().enumerate().flat_map(|(step, kinds)| (0..kinds.len()).map(move |at| (step, at, kinds)));
        let Some((step, at, kinds)) = all.nth(position) else { return Default::default() };
        let is_last = at + 1 == kinds.len();
        let own = |node: &Node| {
            let refusal = node.refusals.iter().find(|(plugin, ..)| plugin.map_or(is_last, |plugin| plugin == at));
            let results: Vec<_> = match is_last {
                true => node.results.iter().filter_map(|number| Some(self.nodes.get(*number)?.shown.clone())).collect(),
                false => node.between.get(at).into_iter().flatten().map(|record| json!(record)).collect(),
            };
            match refusal {
                Some((_, shown, _)) => shown.clone(),
                None if kinds.get(at) == Some(&Kind::Aggregate) && !results.is_empty() => json!({"emitted": results}),
                None => as_one(results),
            }
        };
        let has_got = |node: &&Node| node.got_by == Some(step) && !node.is_at_end && at <= node.between.len();
        let at_end = self.nodes.iter().filter(|node| node.is_at_end && node.made_by == Some(step));
        let failures = self.failures.iter().filter(|(after, _)| *after == self.end && kinds.contains(&Kind::Aggregate));
        let at_end = at_end.map(|node| node.shown.clone()).chain(failures.map(|(_, failure)| failure.clone()));
        (self.nodes.iter().filter(has_got).map(own).collect(), at_end.collect())
    }
}
