//! A model of one partition's logs: whatever happens to brokers, a leader that was elected cleanly has every committed record.

use super::cluster::{Cluster, at, config, nodes, registration};
use millrace_metadata::*;
use millrace_model::NodeId;
use proptest::prelude::*;
use std::collections::BTreeMap;

const REPLICAS: [i32; 4] = [1, 2, 3, 4];

#[derive(Clone, Debug)]
enum Event {
    /// The leader appends a record.
    Append,
    /// A follower truncates its log to the part that it shares with the leader's, and fetches up to so many records.
    Fetch(i32, usize),
    /// The high watermark advances as far as it can.
    Commit,
    /// The leader proposes that a follower enters or leaves the in-sync set.
    Alter(i32),
    Fence(Vec<i32>),
    Unfence(i32),
    Restart(i32),
    /// A broker restarts after a power loss, with so many records left.
    PowerLoss(i32, usize),
    Unregister(i32),
    MinInsync(u8),
    /// The partition is moved to these brokers. Without any, the move is cancelled.
    Reassign(Vec<i32>),
}

fn events() -> impl Strategy<Value = Event> {
    let id = || prop::sample::select(&REPLICAS[..]);
    prop_oneof![
        6 => Just(Event::Append),
        8 => (id(), 1_usize..4).prop_map(|(id, count)| Event::Fetch(id, count)),
        4 => Just(Event::Commit),
        6 => id().prop_map(Event::Alter),
        2 => prop::sample::subsequence(REPLICAS.to_vec(), 1..4).prop_map(Event::Fence),
        3 => id().prop_map(Event::Unfence),
        2 => id().prop_map(Event::Restart),
        1 => (id(), 0_usize..6).prop_map(|(id, left)| Event::PowerLoss(id, left)),
        1 => id().prop_map(Event::Unregister),
        1 => (1_u8..4).prop_map(Event::MinInsync),
        2 => prop::sample::subsequence(REPLICAS.to_vec(), 0..5).prop_shuffle().prop_map(Event::Reassign),
    ]
}

#[derive(Debug)]
struct Model {
    cluster: Cluster,
    /// The records of each replica. Every record has a number of its own.
    logs: BTreeMap<i32, Vec<u32>>,
    committed: Vec<u32>,
    appended: u32,
}

fn shared(a: &[u32], b: &[u32]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl Model {
    fn new(min_insync: u8) -> Self {
        let cluster = Cluster::new(4, &[&REPLICAS], config("min.insync.replicas", &min_insync.to_string()));
        let logs = REPLICAS.into_iter().map(|id| (id, Vec::new())).collect();
        Self { cluster, logs, committed: Vec::new(), appended: 0 }
    }

    fn is_live(&self, id: i32) -> bool {
        self.cluster.image.broker(NodeId::new(id)).is_some_and(|broker| !broker.fenced)
    }

    /// Returns true if no replica but this one is known to have every committed record.
    fn is_last(&self, id: i32) -> bool {
        let (_, isr, elr) = self.cluster.state();
        isr.iter().chain(&elr).all(|other| *other == id)
    }

    fn happen(&mut self, event: &Event) {
        let (leader, isr, _) = self.cluster.state();
        match event {
            Event::Append if leader >= 0 => {
                self.appended += 1;
                self.logs.get_mut(&leader).unwrap().push(self.appended);
            }
            Event::Fetch(id, count) if leader >= 0 && *id != leader && self.is_live(*id) && self.has_replica(*id) => {
                let source = self.logs[&leader].clone();
                let log = self.logs.get_mut(id).unwrap();
                log.truncate(shared(log, &source));
                log.extend(source.iter().skip(log.len()).take(*count));
            }
            Event::Commit if leader >= 0 => self.commit(leader, &isr),
            Event::Alter(id) if leader >= 0 && *id != leader && self.has_replica(*id) => self.alter(leader, isr, *id),
            Event::Fence(ids) => self.cluster.fence(ids),
            Event::Unfence(id) if self.cluster.epoch(*id).epoch > 0 => self.cluster.unfence(*id),
            Event::Restart(id) if self.cluster.epoch(*id).epoch > 0 => self.cluster.register(*id),
            Event::PowerLoss(id, left) => {
                let is_last = self.is_last(*id);
                self.logs.get_mut(id).unwrap().truncate(*left);
                let registration = BrokerRegistration { lost_unsynced: true, ..registration(*id) };
                self.cluster.run(Command::StartBroker(registration));
                if is_last {
                    // No replica that had the records is left.
                    self.committed.truncate(shared(&self.committed, &self.logs[id]));
                }
            }
            Event::Unregister(id) if self.cluster.epoch(*id).epoch > 0 => {
                self.cluster.run(Command::UnregisterBroker { id: NodeId::new(*id) });
                self.logs.get_mut(id).unwrap().clear();
            }
            Event::MinInsync(value) => self.cluster.set_topic_config("min.insync.replicas", &value.to_string()),
            Event::Reassign(target) => {
                let replicas = (!target.is_empty()).then(|| nodes(target));
                let partitions = vec![Reassignment { at: at(0), replicas, keeps_factor: false }];
                self.cluster.run(Command::ReassignPartitions { partitions });
            }
            _ => {}
        }
        // A broker deletes its log when it has no replica any more.
        for id in REPLICAS.into_iter().filter(|id| !self.has_replica(*id)).collect::<Vec<_>>() {
            self.logs.get_mut(&id).unwrap().clear();
        }
    }

    fn has_replica(&self, id: i32) -> bool {
        self.cluster.partition(0).replicas.contains(&NodeId::new(id))
    }

    fn commit(&mut self, leader: i32, isr: &[i32]) {
        let (topic, partition) = self.cluster.image.partition(at(0)).unwrap();
        if isr.len() < partition.min_insync(self.cluster.image.min_insync_replicas(topic)) {
            return;
        }
        let log = &self.logs[&leader];
        let everywhere = isr.iter().map(|id| shared(log, &self.logs[id])).min().unwrap();
        if everywhere > self.committed.len() {
            self.committed = log[..everywhere].to_vec();
        }
    }

    fn alter(&mut self, leader: i32, mut isr: Vec<i32>, id: i32) {
        if isr.contains(&id) {
            isr.retain(|other| *other != id);
        } else if self.is_live(id) && shared(&self.logs[&leader], &self.logs[&id]) >= self.committed.len() {
            isr.push(id);
        }
        self.cluster.alter_isr(&isr).unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::extent::pick(300, 2_000)))]
    #[test]
    fn a_leader_has_every_committed_record(min_insync in 1_u8..4, events in prop::collection::vec(events(), 1..100)) {
        let mut model = Model::new(min_insync);
        for event in &events {
            model.happen(event);
            let leader = model.cluster.state().0;
            if leader >= 0 {
                prop_assert!(model.logs[&leader].starts_with(&model.committed), "{event:?}: {model:?}");
            }
        }
    }
}
