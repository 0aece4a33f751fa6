//! The stream time of the tasks of a query that follows new records.
//!
//! It is that of the slowest input that is not idle. So records are not late because their partition or topic is read later
//! than another one. If all inputs are idle, it is that of the fastest.

use std::collections::{BTreeMap, BTreeSet};

/// The time that an input has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Watermark {
    pub time: i64,
    is_idle: bool,
}

impl Watermark {
    /// Returns the watermark of two inputs together.
    pub fn merge(self, other: Option<Self>) -> Self {
        let Some(other) = other else { return self };
        match (self.is_idle, other.is_idle) {
            (true, true) => Self { time: self.time.max(other.time), ..self },
            (false, false) => Self { time: self.time.min(other.time), ..self },
            (false, true) => self,
            (true, false) => other,
        }
    }
}

/// What decides the stream time of a task, and of the one after it.
#[derive(Debug, Default)]
pub(super) struct TaskTime {
    /// The positions of the tasks that get its results.
    pub writes_to: Vec<usize>,
    /// The position of the step that takes the time from a column.
    pub timing_step: Option<usize>,
    /// Whether its step with state waits for the stream time.
    pub uses_time: bool,
    /// The largest time of each partition: after the timing step, or else in the topic.
    pub reached: BTreeMap<i32, i64>,
    /// The partitions of its topic that are not idle.
    pub active: BTreeSet<i32>,
}

impl TaskTime {
    pub fn time_of(&self, partition: i32) -> i64 {
        self.reached.get(&partition).copied().unwrap_or(0)
    }

    fn own(&self) -> Watermark {
        let slowest = self.active.iter().map(|partition| self.time_of(*partition)).min();
        let time = slowest.or_else(|| self.reached.values().copied().max()).unwrap_or(0);
        Watermark { time, is_idle: slowest.is_none() }
    }

    /// Returns the watermark of its input. `writers` is that of the tasks that write to it, if there are any.
    pub fn input(&self, writers: Option<Watermark>) -> Watermark {
        writers.unwrap_or_else(|| self.own())
    }

    /// Returns the watermark of its results.
    pub fn output(&self, input: Watermark, owes_results: bool) -> Watermark {
        let time = if self.timing_step.is_some() { self.own().time } else { input.time };
        Watermark { time, is_idle: input.is_idle && !owes_results }
    }
}
