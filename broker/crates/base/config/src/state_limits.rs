//! The limits on the memory of states.

/// The memory of a node for the states and tables of plugins, and for the indexes of look-ups, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLimits {
    /// `state-memory`: the most for the state of one partition, or for one index. Without it, only the budget limits them.
    pub of_partition: Option<u64>,
    /// `state-budget`: all of them together. Without it, the budget follows from the memory of the process.
    pub budget: Option<u64>,
}

impl StateLimits {
    /// Returns the budget of a process that may use so many bytes.
    ///
    /// The default is a quarter. States fill their budget before they use files, and the rest must hold the other
    /// budgets and the page cache, which also has those files.
    pub fn budget_within(&self, memory: u64) -> u64 {
        self.budget.unwrap_or(memory / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budget_is_a_quarter_of_the_memory_unless_it_is_set() {
        let limits = |budget| StateLimits { of_partition: None, budget };
        assert_eq!(limits(None).budget_within(512 << 20), 128 << 20);
        assert_eq!(limits(Some(1 << 30)).budget_within(512 << 20), 1 << 30);
    }
}
