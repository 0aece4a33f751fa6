//! The limits on the memory of states.

/// The memory of a node for the states and tables of plugins, and for the indexes of look-ups, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLimits {
    /// `state-memory`: the most for the state of one partition, or for one index. Without it, only the budget limits them.
    pub of_partition: Option<u64>,
    /// `state-budget`: all of them together.
    pub budget: u64,
}

impl StateLimits {
    /// The limits if the node's file has none.
    pub const DEFAULT: Self = Self { of_partition: None, budget: 2 << 30 };
}
