//! A change of topics waits for the partitions and plugins of a node, as the node connects them.

mod deferred;
mod following;
mod restored;
mod warming;

use super::*;
use crate::background::follow;
use crate::dirs::{first_start, joining};
use crate::metadata::AppliedMetadata;
use crate::plugin_runtime::open_plugins;
use crate::plugin_store::SharedPlugins;
use crate::reports::counters;
use crate::start::open_partitions;
use millrace_cluster::{NodePlugins, NodeRequests, NodeServices};
use millrace_config::HostPort;
use millrace_control::{ClusterMetadata, PluginStore};
use millrace_files::{NodeOptions, Overrides};
use millrace_follow::TaskStarts;
use millrace_metadata::{
    Attachment, Command, ContentHash, FaultPolicy, Grants, Limits as StoredLimits, NewTopic, Placement, Plugin,
    PluginReference, Stage,
};
use millrace_model::Offload;
use millrace_model::{PartitionId, TopicId, TopicPartition};
use millrace_plugin_host::Compiler;
use std::collections::BTreeMap;
use tokio::runtime::Handle;

/// Returns seams that compile plugins in this process, and keep their code between the runs of the tests.
fn compiling_seams() -> Seams {
    // The program is in `<profile>/build/<package>/<hash>/out`, and other crates' tests share the folder in `<profile>`.
    let program = std::env::current_exe().unwrap();
    Seams {
        compiler: Compiler::InProcess,
        compiled_plugins: program.ancestors().nth(5).map(|profile| profile.join("test-plugins")),
        ..Seams::of_this_machine(Some(1), millrace_builtins::builtins())
    }
}

/// Runs jobs only while it is open.
#[derive(Debug)]
struct Gate {
    open: watch::Sender<bool>,
    runtime: Handle,
}

impl Offload for Gate {
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        let mut open = self.open.subscribe();
        self.runtime.spawn(async move {
            if open.wait_for(|open| *open).await.is_ok() {
                tokio::task::spawn_blocking(job);
            }
        });
    }
}

/// Returns a topic whose plugin is on no node.
fn topic(id: TopicId) -> NewTopic {
    let plugin = PluginReference { name: "lost".into(), version: "1.0.0".into(), hash: ContentHash::new([7; 32]) };
    let attachment = Attachment {
        plugin,
        stage: Stage::Produce,
        config: "{}".to_owned(),
        limits: StoredLimits { memory_bytes: 16 << 20, time_ms: 20, failures: None },
        on_fault: FaultPolicy::Reject,
        grants: Grants::default(),
        outputs: Vec::new(),
        follow: None,
        dead_letter_topic: None,
        table: None,
        host_grants: None,
        owner: None,
        declared: Default::default(),
    };
    let placement = Placement::Spread { partitions: 1, factor: 1, seed: 0 };
    NewTopic { id, name: "orders".into(), placement, config: BTreeMap::new(), attachments: vec![attachment] }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_in_force_when_the_logs_of_new_partitions_are_open_and_their_plugins_run() {
    let dir = tempfile::tempdir().unwrap();
    let overrides = Overrides { data_dir: Some(dir.path().join("data")), ..Overrides::default() };
    let options = NodeOptions::from_text(None, &overrides).unwrap();
    let seams = Seams::of_this_machine(Some(1), millrace_builtins::builtins());
    let mut data_dir = DataDirs::open(Arc::clone(&seams.disk), options.data_dir.clone(), &[]).unwrap();
    let address = HostPort { host: "localhost".into(), port: 9092 };
    let requests = NodeRequests::new(options.node_id, NodeServices::default());
    let cluster = joining::join(&mut data_dir, &options, &seams, vec![address], requests).await.unwrap();
    let metrics = Metrics::new();
    let plugins = open_plugins(&options, &seams, &cluster, &metrics, None).await.unwrap();
    let gate = Arc::new(Gate { open: watch::Sender::new(true), runtime: Handle::current() });
    let gated = Seams { offload: Arc::<Gate>::clone(&gate), ..seams.clone() };
    let (data_dir, counts) = (Arc::new(data_dir), Arc::new(counters::Appends::new(&metrics)));
    let partitions = open_partitions(&data_dir, &options, &gated, &cluster, &plugins, counts, None).await.unwrap();
    let following = tokio::spawn(follow(cluster.clone(), partitions.clone()));
    cluster.unfence().await;
    let factors = options.settings.internal_factors();
    let metadata = Arc::new(AppliedMetadata { cluster: cluster.clone(), partitions: partitions.clone(), factors });
    let (offload, (for_cluster, for_partitions)) = (seams.offload, (cluster.clone(), partitions.clone()));
    let task_starts = TaskStarts::default();
    let shared = SharedPlugins {
        plugins,
        cluster: for_cluster,
        partitions: for_partitions,
        task_starts,
        offload,
        uploads: Arc::default(),
        host_grants: millrace_metadata::HostGrants::ALL,
    };

    gate.open.send_replace(false);
    let id = TopicId::new(uuid::Uuid::from_u128(5));
    let topic = topic(id);
    let PluginReference { name, version, hash } = topic.attachments[0].plugin.clone();
    let plugin = Plugin::new(&name, &version, hash, 1);
    let register = Command::RegisterPlugin(plugin.clone());
    let change = Command::All(vec![register, Command::CreateTopics { topics: vec![topic] }]);
    let proposer = Arc::clone(&metadata);
    let proposed = tokio::spawn(async move { proposer.propose(change).await });
    cluster.watch().wait_for(|image| image.topic("orders").is_some()).await.unwrap();
    let (index, asked) = (cluster.image().index(), shared.clone());
    let asked_by_another_node = tokio::spawn(async move { NodePlugins::in_force(&asked, vec![id], index).await });
    // These later calls take the same steps but need no log, so they overtake only calls that wait for one.
    assert!(NodePlugins::in_force(&shared, Vec::new(), index).await.is_empty());
    metadata.propose(Command::RegisterPlugin(plugin)).await.unwrap();
    assert!(!proposed.is_finished() && !asked_by_another_node.is_finished(), "the log is not open yet");

    gate.open.send_replace(true);
    proposed.await.unwrap().unwrap();
    assert!(partitions.get(TopicPartition { topic: id, partition: PartitionId::new(0) }).is_some());
    let failed = asked_by_another_node.await.unwrap();
    assert!(failed.len() == 1 && failed[0].1.reason.contains("is on no running node"), "{failed:?}");
    assert_eq!(PluginStore::in_force(&shared, vec![id]).await, failed);
    following.abort();
}
