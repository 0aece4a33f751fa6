//! A granted name whose look-ups fail now and then, or give other addresses each time.

use crate::support::{deploy, produce, status_when};
use millrace_tests::broker::Options;
use millrace_tests::cluster::{BOTH, Cluster, Layout};
use millrace_tests::record::Record;
use millrace_tests::tools;
use serde_json::json;
use std::net::TcpListener;
use std::process::Command;

/// Resolves `localhost` to an address that changes with each look-up, and fails at every third one.
const RESOLVER: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <netdb.h>
#include <string.h>
int getaddrinfo(const char *name, const char *service, const struct addrinfo *hints, struct addrinfo **found) {
    static int count;
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) = dlsym(RTLD_NEXT, "getaddrinfo");
    if (!name || strcmp(name, "localhost")) return real(name, service, hints, found);
    int turn = count++ % 3;
    return turn == 1 ? EAI_AGAIN : real(turn ? "127.0.0.2" : "127.0.0.1", service, hints, found);
}
"#;

#[test]
fn a_connector_reaches_the_address_that_it_was_given_and_outlasts_a_failed_look_up() {
    let config = [
        "default.replication.factor",
        "offsets.topic.replication.factor",
        "transaction.state.log.replication.factor",
        "min.insync.replicas",
    ];
    let options = Options { config: config.map(|key| (key.to_owned(), "1".to_owned())).into(), ..Options::default() };
    let mut cluster = Cluster::launch(&options, Layout { roles: vec![BOTH], ..Layout::default() });
    let [source, library] = ["resolver.c", "resolver.so"].map(|name| cluster.file(1).with_file_name(name));
    std::fs::write(&source, RESOLVER).unwrap();
    tools::stdout(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).arg("-ldl"));
    cluster.stop(1);
    cluster.spawn_with_library(1, &library);
    cluster.wait_until_in_sync();
    let (server, http) = (TcpListener::bind("127.0.0.1:0").unwrap(), cluster.http(1));
    let port = server.local_addr().unwrap().port();
    server.set_nonblocking(true).unwrap();
    produce(&cluster.bootstrap(), "t", &[Record::new(None, Some(b"1"), 1)]);
    let config = json!({
        "connector.class": "redis-sink", "topics": "t", "redis.host": "localhost", "redis.port": port, "redis.type": "LIST",
        "errors.retry.delay.max.ms": 100, "grants.network": format!("localhost:{port}"),
    });
    deploy(http, "s", config);
    // The server closes each connection, so the sink looks the name up again and again.
    for _ in 0..3 {
        status_when(http, "s", |status| {
            assert_ne!(status["tasks"][0]["state"], "FAILED", "{status}");
            server.accept().is_ok()
        });
    }
}
