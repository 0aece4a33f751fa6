//! Chooses the brokers that run connectors and tasks. A task moves only if its broker is gone, or to a broker with at least two tasks less.

use crate::{BrokerEpoch, Connector, Image, Run, RunState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of tasks on each broker that can run some.
type Loads = BTreeMap<BrokerEpoch, usize>;

impl Image {
    /// Stores a connector, after its runs without a suitable broker have got one.
    pub(crate) fn put_connector(&mut self, mut connector: Connector) {
        if connector.runs().any(|(_, run)| !self.is_placed(&connector, run)) {
            self.place_runs(&mut connector, &mut self.loads(), usize::MAX);
        }
        self.connectors.insert(Arc::new(connector));
    }

    /// Moves runs after a change of the brokers.
    pub(crate) fn place_connectors(&mut self) {
        let mut loads = self.loads();
        // Tasks without a broker are placed first, because they may restore the balance.
        self.place_all(&mut loads, usize::MAX);
        // Each move makes the loads more even, so this ends.
        while self.place_all(&mut loads, 2) {}
    }

    /// Returns true if a connector has changed.
    fn place_all(&mut self, loads: &mut Loads, gap: usize) -> bool {
        let before = self.connectors.clone();
        for present in before.iter() {
            let mut connector = Connector::clone(present);
            self.place_runs(&mut connector, loads, gap);
            if connector != **present {
                self.connectors.insert(Arc::new(connector));
            }
        }
        self.connectors != before
    }

    /// Returns the brokers on which the connector can run. Drained ones count only if there is no other.
    fn candidates(&self, connector: &Connector) -> impl Iterator<Item = BrokerEpoch> {
        let is_allowed = move |id| connector.spec.node.is_none_or(|node| node == id);
        let alive = move || self.brokers().filter(move |broker| !broker.fenced && is_allowed(broker.id()));
        let only_drained = alive().all(|broker| broker.drained);
        alive().filter(move |broker| only_drained || !broker.drained).map(|broker| broker.broker_epoch())
    }

    fn is_placed(&self, connector: &Connector, run: &Run) -> bool {
        match run.broker {
            Some(broker) => self.candidates(connector).any(|candidate| candidate == broker),
            None => self.candidates(connector).next().is_none(),
        }
    }

    fn loads(&self) -> Loads {
        let mut loads = Loads::new();
        for broker in self.connectors().flat_map(|connector| &connector.tasks).filter_map(|task| task.run.broker) {
            *loads.entry(broker).or_default() += 1;
        }
        loads
    }

    /// Moves the runs without a suitable broker, and the tasks whose broker has at least `gap` more tasks than another.
    fn place_runs(&self, connector: &mut Connector, loads: &mut Loads, gap: usize) {
        let runs: Vec<_> =
            connector.runs().map(|(id, run)| (id.task, run.broker, self.is_placed(connector, run))).collect();
        for (task, broker, is_placed) in runs {
            let load = |broker: Option<BrokerEpoch>| broker.and_then(|it| loads.get(&it)).copied().unwrap_or(0);
            let best = self.candidates(connector).min_by_key(|candidate| load(Some(*candidate)));
            if is_placed && (task.is_none() || load(broker).saturating_sub(load(best)) < gap) {
                continue;
            }
            connector.begin(task, best, self.index, RunState::Unassigned);
            if task.is_some() {
                broker.and_then(|it| loads.get_mut(&it)).into_iter().for_each(|load| *load = load.saturating_sub(1));
                best.into_iter().for_each(|best| *loads.entry(best).or_default() += 1);
            }
        }
        connector.ending.retain(|(_, broker)| self.is_alive(*broker));
    }
}
