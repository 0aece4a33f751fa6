//! The start of a broker whose topics have plugins.

use super::super::*;
use millrace_api::ApplyRequest;
use millrace_config::HostPort;
use millrace_files::topic::SourceFile;
use millrace_files::{NodeOptions, Overrides};
use millrace_peer::Peer;
use millrace_plugin_host::{GuestThreads, Lane};
use millrace_protocol::messages::MetadataRequest;
use millrace_server::net::Tcp;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tokio::net::TcpListener;

const TOPIC: &str = "[topic]\nname = 'orders'\n[[plugin]]\nuse = 'add-headers'\nstage = 'produce'\n\
    config.texts.x = 'y'\nlimits = { time = '5s' }";
/// The progress that a node reports while it waits for its plugins.
const WARMING: &str = "starting the plugins of its topics";

/// Runs the jobs of plugins only while it is open.
#[derive(Debug)]
struct GatedGuests(watch::Receiver<bool>);

impl GuestThreads for GatedGuests {
    fn run(&self, _: &Lane, job: Box<dyn FnOnce() + Send>) {
        let mut open = self.0.clone();
        tokio::spawn(async move {
            if open.wait_for(|open| *open).await.is_ok() {
                tokio::task::spawn_blocking(job);
            }
        });
    }
}

/// Begins to start the only node of a cluster. Returns its address for clients.
async fn start(dir: &Path, seams: Seams) -> (SocketAddr, JoinHandle<Node>) {
    // No other node connects to it.
    let text = "node-id = 1\ndata-dir = 'data'\n[cluster]\nlisten = '127.0.0.1:1'\nseeds = ['127.0.0.1:1']";
    let options = NodeOptions::from_text(Some(("node.toml", text, dir)), &Overrides::default()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let advertised = HostPort { host: "127.0.0.1".to_owned(), port: address.port() };
    let listeners = Listeners { clients: vec![(Tcp::new(listener, None, None), advertised)], nodes: None };
    let node = async move { Node::start_on(&options, seams, listeners).await.unwrap() };
    (address, tokio::spawn(node))
}

#[test]
fn a_broker_that_returns_does_not_lead_before_its_plugins_have_started() {
    let dir = tempfile::tempdir().unwrap();
    let seams = super::compiling_seams;
    // Each start has a runtime of its own, as a process has.
    new_runtime().unwrap().block_on(async {
        let node = start(dir.path(), seams()).await.1.await.unwrap();
        let files = vec![SourceFile { file: "orders.toml".to_owned(), text: TOPIC.to_owned() }];
        node.control().files.apply(&node.caller(), &ApplyRequest { files, ..ApplyRequest::default() }).await.unwrap();
        node.shutdown().await.unwrap();
    });
    new_runtime().unwrap().block_on(async {
        let (open, gate) = watch::channel(false);
        let gated = Seams { guests: Arc::new(GatedGuests(gate)), ..seams() };
        let progress = gated.progress.clone();
        let (address, starting) = start(dir.path(), gated).await;
        // Clients are served from the moment in which only the plugins are missing.
        let mut client = Peer::connect(address, "test").await.unwrap();
        let mut leader = async || {
            let topics = client.ask(&MetadataRequest::default().with_topics(None)).await.unwrap().topics;
            let orders = topics.iter().find(|it| it.name.as_ref().unwrap().as_str() == "orders");
            orders.unwrap().partitions[0].leader_id.0
        };
        while progress.get() != WARMING {
            assert!(!starting.is_finished(), "the node has not waited for its plugins");
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(leader().await, -1);
        assert_eq!(progress.get(), WARMING);
        open.send_replace(true);
        let node = starting.await.unwrap();
        assert_eq!(leader().await, node.cluster().node_id().get());
        node.shutdown().await.unwrap();
    });
}
