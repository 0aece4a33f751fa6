//! The plugin `sql`: runs a step of a query that has no state. `README.md` is its reference.

use millrace::{Batch, Changes};
use serde::Deserialize;
use sql_steps::{PluginConfig, StatelessStep};
use std::cell::OnceCell;
use toolkit::effects::{self, Effects};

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
        let (in_place, allow_list) = (step.is_filter(), step.lists_fields());
        effects::declare(&Effects { in_place, allow_list, hides: (!in_place).then(Vec::new), ..Effects::default() });
        Ok(STEP.with(|cell| Self { uses_caller: cell.get_or_init(|| step).uses_caller() }))
    }
}

#[millrace::transform(batch, caller = config.uses_caller)]
fn run(batch: &Batch, changes: &mut Changes, _: &Config) {
    STEP.with(|step| step.get().expect("the config was read").transform(batch, changes));
}
