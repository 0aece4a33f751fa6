//! Where connectors and their tasks run while brokers come and go, and which runs may report.

use super::cluster::Cluster;
use millrace_metadata::*;
use millrace_model::NodeId;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn spec(node: Option<i32>) -> Box<ConnectorSpec> {
    let plugin = PluginReference { name: "p".into(), version: "1.0.0".into(), hash: ContentHash::new([1; 32]) };
    let (settings, transforms, passwords) = (Settings::new(), BTreeMap::new(), BTreeSet::new());
    Box::new(ConnectorSpec {
        kind: ConnectorKind::Sink,
        plugin,
        settings,
        transforms,
        passwords,
        node: node.map(NodeId::new),
        owner: None,
    })
}

impl Cluster {
    fn for_connectors() -> Self {
        let mut cluster = Self::new(3, &[&[1]], BTreeMap::new());
        let PluginReference { name, version, hash } = spec(None).plugin;
        cluster.run(Command::RegisterPlugin(Plugin::new(&name, &version, hash, 1)));
        cluster
    }

    pub(super) fn change(&mut self, name: &str, change: ConnectorChange) -> Result<Response, ApplyError> {
        self.apply(&Command::Connector { name: name.to_owned(), change })
    }

    fn deploy(&mut self, name: &str, node: Option<i32>, tasks: usize) {
        self.change(name, ConnectorChange::Put(spec(node))).unwrap();
        self.change(name, ConnectorChange::SetTasks(self.connector(name).run.epoch, vec![Settings::new(); tasks]))
            .unwrap();
    }

    fn connector(&self, name: &str) -> &Connector {
        self.image.connector(name).unwrap()
    }

    /// Returns the node and the id of each task's run.
    fn tasks(&self, name: &str) -> Vec<(Option<i32>, RunId)> {
        self.connector(name).runs().skip(1).map(|(id, run)| (run.broker.map(|it| it.id.get()), id)).collect()
    }
}

#[test]
fn only_the_tasks_of_a_failed_broker_move_and_their_former_runs_cannot_report() {
    let mut cluster = Cluster::for_connectors();
    cluster.deploy("a", None, 3);
    let before = cluster.tasks("a");
    cluster.fence(&[2]);
    let after = cluster.tasks("a");
    assert_eq!((after[0], before[1].0, after[1].0, after[2]), (before[0], Some(2), Some(1), before[2]));
    assert!(!cluster.connector("a").must_wait(after[1].1), "a fenced broker cannot report the end");
    assert_eq!(cluster.change("a", ConnectorChange::Confirm(before[1].1)), Err(ApplyError::StaleRun));
    assert_eq!(cluster.change("a", ConnectorChange::Confirm(after[1].1)), Ok(Response::Done));
}

#[test]
fn a_task_that_moves_from_a_running_broker_waits_for_its_former_run() {
    let mut cluster = Cluster::for_connectors();
    cluster.deploy("a", None, 3);
    let before = cluster.tasks("a");
    cluster.run(Command::SetDrained { id: NodeId::new(3), drained: true });
    let after = cluster.tasks("a");
    assert_eq!(
        after.iter().map(|(_, id)| cluster.connector("a").must_wait(*id)).collect::<Vec<_>>(),
        [false, false, true]
    );
    cluster.change("a", ConnectorChange::Ended(before[2].1)).unwrap();
    assert!(after[2].0 != Some(3) && !cluster.connector("a").must_wait(after[2].1));
}

#[test]
fn a_connector_of_one_node_waits_for_it_and_keeps_its_plugin_in_the_registry() {
    let mut cluster = Cluster::for_connectors();
    cluster.deploy("a", Some(2), 1);
    cluster.fence(&[2]);
    assert_eq!(cluster.tasks("a")[0].0, None);
    cluster.register(2);
    assert_eq!(cluster.connector("a").tasks[0].run.broker, Some(cluster.epoch(2)));
    assert!(cluster.apply(&Command::RemovePlugin { name: "p".into(), version: "1.0.0".into() }).is_err());
}

proptest! {
    #[test]
    fn tasks_run_on_live_brokers_and_are_spread_evenly_after_each_change_of_the_brokers(
        events in prop::collection::vec((0..6, 1..=3, 1_usize..6), 1..40),
    ) {
        let mut cluster = Cluster::for_connectors();
        for (event, id, tasks) in events {
            let (before, name) = (cluster.image.clone(), format!("c{tasks}"));
            match event {
                0 => cluster.fence(&[id]),
                1 => cluster.register(id),
                2 => drop(cluster.change(&name, ConnectorChange::SetTarget(TargetState::Paused))),
                3 => drop(cluster.change(&name, ConnectorChange::Delete)),
                _ => cluster.deploy(&name, None, tasks),
            }
            let image = &cluster.image;
            let mut loads: BTreeMap<_, _> = image.brokers().filter(|it| !it.fenced).map(|it| (it.broker_epoch(), 0)).collect();
            for (id, run) in image.connectors().flat_map(|connector| connector.runs()) {
                prop_assert!(run.broker.map_or(loads.is_empty(), |broker| loads.contains_key(&broker)));
                run.broker.filter(|_| id.task.is_some()).into_iter().for_each(|it| *loads.get_mut(&it).unwrap() += 1);
            }
            prop_assert!(image.connectors().flat_map(|it| &it.ending).all(|(_, broker)| loads.contains_key(broker)));
            let gap = loads.values().max().zip(loads.values().min()).map_or(0, |(most, least)| most - least);
            prop_assert!(gap <= 1 || before.brokers().eq(image.brokers()), "{loads:?}");
            crate::delta::assert_complete(&before, image);
            prop_assert_eq!(&serde_json::from_value::<Image>(serde_json::to_value(image).unwrap()).unwrap(), image);
        }
    }
}

/// Lets the task of a new connector report a trace as it does in a cluster of this version, and returns its run.
fn reported(version: MetadataVersion, trace: Trace) -> Run {
    let mut cluster = Cluster::for_connectors();
    cluster.run(Command::Upgrade(MetadataVersion::NEWEST));
    cluster.deploy("a", None, 1);
    let (_, id) = cluster.tasks("a")[0];
    let earlier = Trace::throttled(&"the kind of an earlier trace must not stay");
    cluster.change("a", ConnectorChange::ReportTrace(id, RunState::Running, earlier)).unwrap();
    cluster.change("a", ConnectorChange::report(version, id, RunState::Running, Some(trace))).unwrap();
    cluster.connector("a").tasks[0].run.clone()
}

#[test]
fn a_trace_has_its_kind_also_if_the_cluster_can_only_store_its_text() {
    for trace in [
        Trace::error("the server is down".to_owned()),
        Trace::throttled(&"a quota is used up"),
        Trace::partly_stopped("table a.b: it was dropped"),
        Trace::missing_right(&"User:bob lacks READ on the topic a"),
    ] {
        for version in [MetadataVersion::V13, MetadataVersion::V14] {
            let run = reported(version, trace.clone());
            assert_eq!(run.kind_of_trace(), Some(trace.kind), "{version}: {trace:?}");
            assert_eq!(run.error().is_none(), trace.kind == TraceKind::Throttled);
            assert_eq!(run.reported_kind.is_some(), version == MetadataVersion::V14);
        }
    }
}

#[test]
fn an_error_with_the_words_of_another_kind_stays_an_error() {
    let words = Trace::missing_right(&"of this record is Ada").text;
    assert_eq!(reported(MetadataVersion::V14, Trace::error(words)).kind_of_trace(), Some(TraceKind::Error));
}
