//! The plugin `sql-aggregate`: runs a step of a query that has state. `README.md` is its reference.

use millrace::{NewRecord, Reads, Record, State};
use serde::Deserialize;
use sql_steps::{Outcome, PluginConfig, StatefulStep, Written};
use std::cell::OnceCell;

thread_local! {
    /// A step reuses its buffers, so it cannot be in the config, which threads could share.
    static STEP: OnceCell<StatefulStep> = const { OnceCell::new() };
}

#[derive(Deserialize)]
#[serde(try_from = "PluginConfig")]
struct Config {
    reads: Reads,
}

impl TryFrom<PluginConfig> for Config {
    type Error = String;

    fn try_from(config: PluginConfig) -> Outcome<Self> {
        let step = StatefulStep::new(config.step()?)?;
        Ok(STEP.with(|cell| Self { reads: cell.get_or_init(|| step).reads() }))
    }
}

fn with_step(run: impl FnOnce(&StatefulStep) -> Outcome<Vec<Written>>) -> Outcome<Vec<NewRecord>> {
    let results = STEP.with(|step| run(step.get().expect("the config was read")))?;
    Ok(results.into_iter().map(NewRecord::from).collect())
}

#[millrace::aggregate(wake = close, reads = config.reads)]
fn run(record: &Record, state: &mut State, _: &Config) -> Outcome<Vec<NewRecord>> {
    with_step(|step| step.process(record, state))
}

fn close(state: &mut State, _: &Config) -> Outcome<Vec<NewRecord>> {
    with_step(|step| step.wake(state))
}
