//! Tests of the routes over a socket, with the metadata in memory.

use crate::ClusterService;
use millrace_access::{Authorizer, Caller, Identity, NoAudit, Operation, Proof, Resource};
use millrace_config::kafka_keys::{AuthorizerSettings, Enforcement};
use millrace_control::Guard;
use millrace_control_testing::Port;
use millrace_metadata::Command;
use millrace_metadata::security::{Acl, Pattern, Permission, Rule, SecurityChange};
use millrace_model::ProblemSubject;
use millrace_problems::Problem;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

async fn open() -> Port {
    Port::open(None, |options, guard| Arc::new(ClusterService::new(options, None, guard, None)).routes()).await
}

#[tokio::test]
async fn the_status_counts_topics_and_partitions() {
    let port = open().await;
    port.create_topic("orders").await;
    let (status, answer) = port.json("GET", "/v1/status", Value::Null).await;
    assert_eq!((status, &answer["topics"], &answer["partitions"]), (200, &json!(1), &json!(1)));
}

#[tokio::test]
async fn the_list_of_problems_names_an_unknown_parameter() {
    let port = open().await;
    assert_eq!(port.get("/v1/problems?scope=node").await.0, 200);
    let (status, body) = port.get("/v1/problems?scop=node").await;
    assert!(status == 400 && body.contains("the parameter `scop` is unknown"), "{body}");
}

/// Returns a user who may only describe one resource.
async fn describer(port: &Port, user: &str, resource: Resource<'_>) -> Caller {
    let principal = format!("User:{user}");
    let rule = Rule {
        principal: principal.clone(),
        host: "*".to_owned(),
        operation: Operation::Describe,
        permission: Permission::Allow,
    };
    let acl = Acl { resource: resource.kind, pattern: Pattern::Literal, name: resource.name.to_owned(), rule };
    port.options.metadata.propose(Command::Security(SecurityChange::CreateAcls(vec![acl]))).await.unwrap();
    Identity { principal, groups: Vec::new(), host: Ipv4Addr::LOCALHOST.into(), proof: Proof::Certificate }.into()
}

#[tokio::test]
async fn a_problem_from_a_node_of_metadata_version_13_belongs_to_no_topic_and_needs_describe_on_the_cluster() {
    let mut port = open().await;
    port.create_topic("orders").await;
    let operator = describer(&port, "operator", Resource::CLUSTER).await;
    let reader = describer(&port, "reader", Resource::topic("orders")).await;
    let settings =
        AuthorizerSettings { enforcement: Enforcement::On, super_users: BTreeSet::new(), allow_without_acls: false };
    port.options.authorizer = Arc::new(Authorizer::new(settings, Arc::new(NoAudit)));
    let guard = Guard::new(&port.options, None);

    let sent = json!({"code": "partition-offline", "subject": "topic orders", "since": 1, "cause": "why", "next_step": "what"});
    let without_data: Problem = serde_json::from_value(sent).unwrap();
    let with_data = Problem { about: Some(ProblemSubject::topic("orders")), ..without_data.clone() };
    assert_eq!(without_data.topic(), None);
    assert_eq!(with_data.topic(), Some("orders"));

    let both = vec![without_data, with_data.clone()];
    assert_eq!(guard.visible_problems(&operator, both.clone()), both);
    assert_eq!(guard.visible_problems(&reader, both), [with_data]);
}
