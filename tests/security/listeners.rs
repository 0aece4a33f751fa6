//! Several listeners, each with its own advertised address.

use millrace_protocol::messages::{DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest};
use millrace_tests::node::Node;
use millrace_tests::{patience, wire};

/// The keys of Kafka's Docker examples.
const INSIDE_AND_OUTSIDE: &str = r#"[config]
"listeners" = "INSIDE://127.0.0.1:<inside>,OUTSIDE://127.0.0.1:<outside>,CONTROLLER://127.0.0.1:<unused>"
"advertised.listeners" = "INSIDE://broker:29092,OUTSIDE://localhost:9092"
"listener.security.protocol.map" = "CONTROLLER:PLAINTEXT,INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT"
"inter.broker.listener.name" = "INSIDE"
"controller.listener.names" = "CONTROLLER"
"#;

#[test]
fn a_client_gets_the_addresses_of_the_listener_to_which_it_has_connected() {
    let mut node = Node::with(INSIDE_AND_OUTSIDE);
    for restarted in [false, true] {
        for (listener, expected) in [("inside", ("broker", 29092)), ("outside", ("localhost", 9092))] {
            let address = node.address(listener);
            let metadata = wire::ask(&address, &MetadataRequest::default()).unwrap();
            assert_eq!((metadata.brokers[0].host.as_str(), metadata.brokers[0].port), expected);
            let cluster = wire::ask(&address, &DescribeClusterRequest::default()).unwrap();
            assert_eq!((cluster.brokers[0].host.as_str(), cluster.brokers[0].port), expected);
            let find = FindCoordinatorRequest::default().with_coordinator_keys(vec!["group".into()]);
            let ask = || wire::ask(&address, &find).unwrap().coordinators.remove(0);
            let coordinator = patience::until(ask, |coordinator| coordinator.error_code == 0);
            assert_eq!((coordinator.host.as_str(), coordinator.port), expected);
        }
        if !restarted {
            node.stop();
            node.start(INSIDE_AND_OUTSIDE);
        }
    }
}

#[test]
fn a_setting_for_a_listener_that_does_not_exist_is_refused() {
    let file = format!("{INSIDE_AND_OUTSIDE}\"listener.name.outsde.ssl.client.auth\" = \"required\"");
    let error = Node::new().refusal(&file);
    assert!(error.contains("there is no listener outsde; the names are inside, outside"), "{error}");
}
