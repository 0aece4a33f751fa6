//! What the start of a node does about the faults of its store.

use crate::base::Seams;
use crate::bucket::own::OpenBucket;
use crate::dirs::joining;
use bytes::Bytes;
use millrace_bucket::keys;
use millrace_bucket::sim::{Faults, SimStore};
use millrace_cluster::{NodeRequests, NodeServices};
use millrace_config::HostPort;
use millrace_config::bucket::BucketOptions;
use millrace_files::{NodeOptions, Overrides};
use millrace_metrics::Metrics;
use millrace_storage::data_dir::DataDirs;
use std::sync::Arc;

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_ignores_conditions_stops_a_start_but_an_outage_or_a_damaged_head_does_not() {
    let dir = tempfile::tempdir().unwrap();
    let overrides = Overrides { data_dir: Some(dir.path().join("data")), ..Overrides::default() };
    let mut options = NodeOptions::from_text(None, &overrides).unwrap();
    options.bucket = Some(BucketOptions::directory(&dir.path().join("bucket"), "0123456789abcdef0123456789abcdef"));
    let machine = Seams::of_this_machine(Some(1), &[]);
    let store = SimStore::new(Arc::clone(&machine.random));
    let seams = Seams { store: Some(Arc::<SimStore>::clone(&store)), ..machine };
    let mut dirs = DataDirs::open(Arc::clone(&seams.disk), options.data_dir.clone(), &[]).unwrap();
    let address = HostPort { host: "localhost".into(), port: 9092 };
    let requests = NodeRequests::new(options.node_id, NodeServices::default());
    let cluster = joining::join(&mut dirs, &options, &seams, vec![address], requests).await.unwrap();
    let metrics = Metrics::new();
    let open = || OpenBucket::of_node(&options, &seams, &cluster, &metrics);

    store.set_faults(Faults { ignores_conditions: true, ..Faults::default() });
    let refusal = open().await.err().unwrap().to_string();
    assert!(refusal.contains("ignores the condition"), "{refusal}");
    for faults in [Faults { is_down: true, ..Faults::default() }, Faults { is_denied: true, ..Faults::default() }] {
        store.set_faults(faults);
        assert!(open().await.unwrap().is_some());
    }
    store.set_faults(Faults::default());
    store.insert(keys::HEAD, Bytes::from_static(b"not a head"));
    assert!(open().await.unwrap().is_some());
    cluster.shutdown().await;
}
