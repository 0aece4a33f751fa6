//! Tests of the routes over a socket, with the metadata in memory.

use crate::PluginService;
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_api::{ApplyRequest, ErrorAnswer, ErrorKind};
use millrace_builtins::builtins;
use millrace_cluster::{PluginError, PluginErrorKind};
use millrace_control::{ClusterMetadata, ControlError};
use millrace_control_plan::{Desired, FilePlanner};
use millrace_control_testing::Port;
use millrace_metadata::{Command, Image, Plugin};
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[derive(Debug)]
struct NoPlanner;

impl FilePlanner for NoPlanner {
    fn desired_topics(
        &self,
        _: &Caller,
        _: &ApplyRequest,
        _: &Image,
    ) -> BoxFuture<'_, Result<Vec<Desired>, ControlError>> {
        Box::pin(async { Err(ControlError::NoServices) })
    }

    fn plan_trial(
        &self,
        _: &Caller,
        _: &str,
        _: &ApplyRequest,
    ) -> BoxFuture<'_, Result<(Vec<Desired>, Image), ControlError>> {
        Box::pin(async { Err(ControlError::NoServices) })
    }
}

async fn open() -> Port {
    Port::open(None, |options, guard| {
        Arc::new(PluginService::new(options, None, guard, Arc::new(NoPlanner), None, Default::default())).routes()
    })
    .await
}

#[tokio::test]
async fn names_of_first_party_plugins_are_reserved() {
    let port = open().await;
    let own = &builtins()[0];
    let (status, body) = port.push(own.name, "9.9.9").await;
    let answer: ErrorAnswer = serde_json::from_str(&body).unwrap();
    assert_eq!((status, answer.kind), (409, ErrorKind::Conflict));
    let (name, version, size) = (own.name.to_owned(), own.version.to_owned(), own.component.len() as u64);
    let registration = Plugin::new(&name, &version, own.hash, size);
    port.metadata.propose(Command::RegisterPlugin(registration)).await.unwrap();
    let path = format!("/v1/plugins/{}/{}", own.name, own.version);
    assert_eq!(port.ask("DELETE", &path, &[], Vec::new()).await.0, 409);
    assert_eq!(port.ask("DELETE", "/v1/plugins/none/1.0.0", &[], Vec::new()).await.0, 404);
}

#[tokio::test]
async fn a_component_that_another_node_cannot_run_is_invalid_and_a_node_that_fails_is_unavailable() {
    let port = open().await;
    for (kind, expected) in [
        (PluginErrorKind::NotAPlugin, (422, ErrorKind::InvalidComponent)),
        (PluginErrorKind::Failed, (503, ErrorKind::Unavailable)),
    ] {
        *port.store.elsewhere.lock().unwrap() = Err(PluginError { kind, reason: "node 2: no".to_owned() });
        let (status, body) = port.push("mask", "1.0.0").await;
        let answer: ErrorAnswer = serde_json::from_str(&body).unwrap();
        assert_eq!((status, answer.kind), expected, "{body}");
        assert!(answer.error.ends_with("can run the plugin: node 2: no"), "{body}");
    }
}

#[tokio::test]
async fn uploads_that_wait_for_their_last_bytes_do_not_add_up() {
    let port = open().await;
    let mut open = Vec::new();
    for upload in 0..3 {
        let mut stream = TcpStream::connect(port.base.trim_start_matches("http://")).await.unwrap();
        let head = "PUT /v1/plugins/x/1.0.0 HTTP/1.1\r\nhost: localhost\r\ncontent-length: 60000001\r\n\r\n";
        stream.write_all(head.as_bytes()).await.unwrap();
        // The broker may answer and close the connection before it has read everything.
        let sent = stream.write_all(&vec![0; 60_000_000]).await;
        assert!(sent.is_ok() || upload == 2, "{sent:?}");
        open.push(stream);
    }
    let mut answer = Vec::new();
    let ended = tokio::time::timeout(std::time::Duration::from_secs(30), open[2].read_to_end(&mut answer)).await;
    assert!(ended.is_ok(), "the third upload is refused");
    drop(open);
    port.push("mask", "1.2.0").await;
}
