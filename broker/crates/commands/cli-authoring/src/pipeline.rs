//! Passes records through the steps of a pipeline on this machine, for `millrace plugin test --chain`, `replay` and
//! `shadow`.
//!
//! An internal topic brings equal keys together, so it is run as one partition. That gets the records of all partitions
//! and inputs in the order of their times, as the broker merges them.

use crate::records::JsonRecord;
use crate::trial::LocalPlugin;
use millrace_cli_base::error::CliError;
use millrace_model::SharedSort as _;
use millrace_plugins::END_OF_INPUT;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A record on its way through a pipeline.
#[derive(Clone)]
pub(crate) struct Passing {
    /// The position of the input record that has caused it, or `None` if the end of the input has.
    pub cause: Option<usize>,
    /// Its partition in the topic of the step that gets it.
    partition: i32,
    /// The record, or why it has not got further.
    pub record: Result<JsonRecord, Value>,
}

impl Passing {
    /// Returns the input record at a position.
    pub fn new(cause: usize, record: JsonRecord) -> Self {
        Self { cause: Some(cause), partition: record.partition, record: Ok(record) }
    }

    /// Returns the record, or the reason, as JSON.
    pub fn shown(&self) -> Value {
        self.record.as_ref().map_or_else(Value::clone, |record| json!(record))
    }
}

/// Returns several results as one.
pub(crate) fn as_one(mut results: Vec<Value>) -> Value {
    match results.len() {
        0 => json!({"dropped": true}),
        1 => results.remove(0),
        _ => json!({"emitted": results}),
    }
}

/// Returns for each record what the last plugin returns, or why the record does not get that far. A record that names a
/// topic goes to the step that has this input. With `ends`, open windows are then closed and timers fire; their results
/// are returned separately.
pub(crate) fn run(
    plugins: &mut [LocalPlugin],
    input: &[JsonRecord],
    ends: bool,
) -> Result<(Vec<Value>, Vec<Value>), CliError> {
    let of = |is_wanted: &dyn Fn(Option<&str>) -> bool| -> Vec<Passing> {
        let wanted = input.iter().enumerate().filter(|(_, record)| is_wanted(record.topic.as_deref()));
        wanted.map(|(at, record)| Passing::new(at, record.clone())).collect()
    };
    let mut all = of(&|named| named.is_none());
    let mut topic = String::new();
    for plugin in plugins {
        if plugin.step.is_internal() && plugin.step.topic != topic {
            all.extend(of(&|named| plugin.step.other_inputs().any(|other| Some(other) == named)));
            all = merged(all);
        }
        topic.clone_from(&plugin.step.topic);
        all = step(plugin, all, ends)?.0;
    }
    let mut results = vec![Vec::new(); input.len()];
    let mut at_end = Vec::new();
    for passing in all {
        passing.cause.and_then(|at| results.get_mut(at)).unwrap_or(&mut at_end).push(passing.shown());
    }
    Ok((results.into_iter().map(as_one).collect(), at_end))
}

/// Puts records into one partition: those of each source in their order, by the largest timestamp that the source has
/// had so far.
fn merged(all: Vec<Passing>) -> Vec<Passing> {
    let (mut reached, mut turns) = (BTreeMap::<(Option<String>, i32), i64>::new(), Vec::new());
    for passing in all {
        let record = passing.record.as_ref().ok();
        let time = reached.entry((record.and_then(|it| it.topic.clone()), passing.partition)).or_default();
        *time = record.map_or(0, |it| it.timestamp).max(*time);
        turns.push(((passing.cause.is_none(), *time), Passing { partition: 0, ..passing }));
    }
    turns.shared_sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, passing)| passing).collect()
}

/// Gives records to one plugin. Returns what the next one gets, and the plugin's own results for those that an input
/// record has caused.
pub(crate) fn step(
    plugin: &mut LocalPlugin,
    all: Vec<Passing>,
    ends: bool,
) -> Result<(Vec<Passing>, Vec<Value>), CliError> {
    let mut next = Vec::new();
    let mut own = Vec::new();
    for group in all.chunk_by(|one, other| one.partition == other.partition) {
        let Some(&Passing { cause, partition, .. }) = group.last() else { continue };
        let input: Vec<JsonRecord> = group.iter().filter_map(|it| it.record.as_ref().ok()).cloned().collect();
        let mut results = plugin.run(partition, &input)?.into_iter();
        for passing in group {
            let Ok(record) = &passing.record else {
                next.push(passing.clone());
                continue;
            };
            let result = results.next().unwrap_or_default();
            for output in plugin.outputs(record, &result) {
                // Only an aggregate with inputs tells topics apart.
                let output = output.map(|it| JsonRecord {
                    topic: None,
                    caller: record.caller.clone(),
                    ..it.with_origin_of(record)
                });
                next.push(Passing { cause: passing.cause, partition, record: output });
            }
            own.extend(passing.cause.map(|_| result));
        }
        next.extend(plugin.wake(partition, 0).into_iter().map(|record| Passing { cause, partition, record }));
    }
    for partition in plugin.partitions().into_iter().filter(|_| ends) {
        let woken = plugin.wake(partition, END_OF_INPUT);
        next.extend(woken.into_iter().map(|record| Passing { cause: None, partition, record }));
    }
    Ok((next, own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_merged_by_time_and_each_keeps_its_order() {
        let records = [(None, 0, 10), (None, 0, 5), (None, 0, 30), (None, 1, 20), (Some("other"), 0, 7)];
        let passing = |(at, (topic, partition, timestamp)): (usize, (Option<&str>, i32, i64))| {
            Passing::new(
                at,
                JsonRecord { topic: topic.map(str::to_owned), partition, timestamp, ..JsonRecord::default() },
            )
        };
        let all = merged(records.into_iter().enumerate().map(passing).collect());
        assert_eq!(Vec::from_iter(all.iter().filter_map(|it| it.cause)), [4, 0, 1, 3, 2]);
        assert!(all.iter().all(|it| it.partition == 0));
    }
}
