//! The plugin `sql`: runs a step of a query that has no state. `README.md` is its reference.

use millrace::describe::{Description, Help, Layout, OtherFields};
use millrace::{Batch, Changes};
use serde::Deserialize;
use sql_steps::{PluginConfig, StatelessStep};
use std::cell::OnceCell;

thread_local! {
    /// A step reuses its buffers, so it cannot be in the config, which threads could share.
    static STEP: OnceCell<StatelessStep> = const { OnceCell::new() };
}

#[derive(Deserialize)]
#[serde(try_from = "PluginConfig")]
struct Config {
    uses_caller: bool,
}

impl TryFrom<PluginConfig> for Config {
    type Error = String;

    fn try_from(config: PluginConfig) -> Result<Self, String> {
        let step = StatelessStep::new(config.step()?)?;
        Ok(STEP.with(|cell| Self { uses_caller: cell.get_or_init(|| step).uses_caller() }))
    }
}

fn with_step<T>(run: impl FnOnce(&StatelessStep) -> T) -> T {
    STEP.with(|step| run(step.get().expect("the config was read")))
}

fn describe(step: &StatelessStep) -> Description {
    let other_fields = match (step.lists_fields(), step.is_filter()) {
        (true, _) => OtherFields::Removed,
        (false, true) => OtherFields::Kept,
        (false, false) => OtherFields::SomeRemoved,
    };
    let layout = if step.is_filter() { Layout::InPlace } else { Layout::Rearranged };
    Description { layout, other_fields, ..Description::new(&[]) }
}

/// The planner writes the config, so the example has a query instead.
fn help() -> Help {
    Help::new("Runs a query on each record.", "true", r#"query = 'SELECT * WHERE "FIELD" IS NOT NULL'"#)
}

#[millrace::transform(batch, caller = config.uses_caller, describe = with_step(describe), help = help())]
fn run(batch: &Batch, changes: &mut Changes, _: &Config) {
    with_step(|step| step.transform(batch, changes));
}
