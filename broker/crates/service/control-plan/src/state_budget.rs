//! Checks that the states and tables of all plugins fit the memory that a node has for them.

use super::Desired;
use millrace_access::{StatesExceedShare, check_share_of_states};
use millrace_config::{Problem, units};
use millrace_files::follow::StateLimits;
use millrace_metadata::Image;

/// The states and tables of plugins could take too much memory.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum BudgetError {
    #[error(
        "the states and tables of all plugins could take {} on one node, which has {} for them; lower their limits, \
         or raise state-budget in the [plugins] table of the nodes",
        units::show_bytes(*needed),
        units::show_bytes(*budget)
    )]
    Node { needed: u64, budget: u64 },
    #[error(transparent)]
    Tenant(#[from] StatesExceedShare),
}

/// Like [`check_images`], with the place of the last state or table in the files.
pub(super) fn check_files(
    limits: StateLimits,
    desired: &[Desired],
    before: &Image,
    after: &Image,
) -> Result<(), Problem> {
    let places = desired.iter().flat_map(Desired::plugins).filter_map(|(plugin, _)| {
        plugin.lookup_table().map(|it| &it.place).or_else(|| Some(&plugin.follow.as_ref()?.state.as_ref()?.place))
    });
    let Some(place) = places.last() else { return Ok(()) };
    check_images(limits, before, after).map_err(|reason| place.problem(reason))
}

/// Refuses a change after which a broker could need more than the budget, unless that is no more than before.
pub(super) fn check_images(limits: StateLimits, before: &Image, after: &Image) -> Result<(), BudgetError> {
    let needed = after.state_memory(limits.of_partition);
    if needed <= most(limits, before) {
        return Ok(check_share_of_states(limits, before, after)?);
    }
    Err(BudgetError::Node { needed, budget: limits.budget })
}

/// Returns the most that the brokers may need after a change of this image.
pub(super) fn most(limits: StateLimits, before: &Image) -> u64 {
    limits.budget.max(before.state_memory(limits.of_partition))
}
