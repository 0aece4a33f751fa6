//! The whole flow, with the rates of its edges and the order in which its parts are shown.

use millrace_api::{FlowEdge, FlowPart, PartState, UnansweredBroker};
use millrace_model::IntoOrdered as _;
use std::cmp::Reverse;

/// The longest time between two counters of which a rate is made, in milliseconds.
const LONGEST_INTERVAL: i64 = 60_000;

/// All parts and edges. Edges and lists name parts by their places in `parts`.
#[derive(Debug, Default)]
pub(crate) struct Graph {
    pub(super) parts: Vec<Part>,
    /// The busiest come first.
    pub(super) edges: Vec<Edge>,
    /// All parts: those with a problem, then the busiest.
    pub(super) order: Vec<usize>,
    pub(super) unanswered: Vec<UnansweredBroker>,
}

#[derive(Debug)]
pub(super) struct Part {
    pub shown: FlowPart,
    /// The topic or the view that this plugin stands before. Its edges lead there for a caller who may not see the plugin.
    pub before: Option<usize>,
}

#[derive(Debug)]
pub(super) struct Edge {
    pub from: usize,
    pub to: usize,
    pub shown: FlowEdge,
}

impl Edge {
    /// Returns how busy it is: by its rate, and then by its counter.
    fn weight(&self) -> (u64, u64) {
        ((self.shown.records_per_second.unwrap_or(0.0) * 1000.0) as u64, self.shown.records.unwrap_or(0))
    }
}

impl Graph {
    /// Adds the rates since the previous graph, and sorts the edges and the parts.
    pub(super) fn rank(&mut self, previous: Option<&Self>) {
        let silent = |graph: &Self| Vec::from_iter(graph.unanswered.iter().map(|it| it.id));
        // Sums over other nodes cannot be compared.
        if let Some(previous) = previous.filter(|previous| silent(previous) == silent(self)) {
            let earlier =
                previous.edges.iter().map(|Edge { shown: it, .. }| ((it.from.as_str(), it.to.as_str(), it.kind), it));
            let earlier = earlier.into_map();
            for Edge { shown: it, .. } in &mut self.edges {
                let rate =
                    earlier.get(&(it.from.as_str(), it.to.as_str(), it.kind)).and_then(|earlier| rate(earlier, it));
                it.records_per_second = rate;
            }
        }
        self.edges.sort_by_key(|edge| Reverse(edge.weight()));
        // A part is as busy as its busiest edge, and one without edges comes last.
        let mut weights = vec![None; self.parts.len()];
        for edge in &self.edges {
            for part in [edge.from, edge.to] {
                weights.get_mut(part).into_iter().for_each(|weight| *weight = weight.or(Some(edge.weight())));
            }
        }
        let gravity = |part: &Part| Some(part.shown.state).filter(|state| *state >= PartState::Warning);
        let mut ranked: Vec<_> = self.parts.iter().map(gravity).zip(weights).zip(0..).collect();
        ranked.sort_by_key(|(rank, _)| Reverse(*rank));
        self.order = ranked.into_iter().map(|(_, part)| part).collect();
    }
}

/// Returns the rate between two counters. There is none if the counter has begun anew.
fn rate(earlier: &FlowEdge, now: &FlowEdge) -> Option<f64> {
    match now.time_ms.saturating_sub(earlier.time_ms) {
        // Both are from the same report of the groups.
        0 => earlier.records_per_second,
        ms @ 1..=LONGEST_INTERVAL => Some(now.records?.checked_sub(earlier.records?)? as f64 * 1000.0 / ms as f64),
        _ => None,
    }
}
