//! The outputs of the results of an aggregate (`wit/inputs.wit`).

use crate::{NewRecord, Output};
use std::cell::{Cell, RefCell};

#[cfg(target_arch = "wasm32")]
use crate::bindings::outputs::choose as choose_in_broker;

/// Unit tests compare the results themselves.
#[cfg(not(target_arch = "wasm32"))]
fn choose_in_broker(_outputs: &[u32]) {}

type Choose = fn(&[u32]);

thread_local! {
    /// The broker's function. Only [`NewRecord::to`] names it, so a plugin that never chooses an output does not import the interface.
    static CHOOSE: Cell<Option<Choose>> = const { Cell::new(None) };
    /// The outputs of the results of the current call, up to the last one that has chosen its output.
    static CHOSEN: RefCell<Vec<u32>> = const { RefCell::new(Vec::new()) };
}

impl NewRecord {
    /// Writes a result of an aggregate to this output, instead of the first one.
    ///
    /// # Panics
    /// Panics if the output has a partition, because the key chooses that of a result.
    #[must_use]
    pub fn to(mut self, output: Output) -> Self {
        // The optimizer would otherwise see that no other function is ever stored, and call this one directly.
        CHOOSE.set(std::hint::black_box(Some(choose_in_broker)));
        self.output = Some(output.by_key().expect("an aggregate cannot choose a partition; put a router after it"));
        self
    }
}

/// Notes the output of the result at a position. The positions of a call must ascend.
pub(crate) fn note(position: usize, output: u32) {
    CHOSEN.with_borrow_mut(|chosen| {
        chosen.resize(position, 0);
        chosen.push(output);
    });
}

/// Ends a call with this many results.
pub(crate) fn choose(results: usize) {
    let mut chosen = CHOSEN.take();
    if let Some(choose) = CHOOSE.get().filter(|_| !chosen.is_empty()) {
        chosen.resize(results, 0);
        choose(&chosen);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::__private::aggregate_wake;

    thread_local!(static CALLS: RefCell<Vec<Vec<u32>>> = RefCell::default());

    #[test]
    fn the_broker_gets_an_output_for_each_result_of_a_call_that_chooses_one() {
        crate::testing::set_outputs(&["all", "alerts"]);
        let (plain, alert) = (NewRecord::new, NewRecord::new().to(Output::named("alerts").unwrap()));
        CHOOSE.set(Some(|chosen| CALLS.with_borrow_mut(|calls| calls.push(chosen.to_vec()))));
        for results in [vec![plain(), alert.clone(), plain()], vec![plain()], vec![alert]] {
            aggregate_wake(|_| results);
        }
        assert_eq!(CALLS.take(), [vec![0, 1, 0], vec![1]]);
    }
}
