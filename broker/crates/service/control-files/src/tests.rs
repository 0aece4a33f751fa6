//! Tests of plans and applies over a socket. They read the results through the routes of other subjects.

use crate::{AtStart, FileService};
use millrace_access::Caller;
use millrace_api::bundle::Bundle;
use millrace_api::{
    ApplyRequest, Difference, ErrorAnswer, ErrorKind, PlanAnswer, PluginInfo, RefusalsAnswer, TopicInfo, Upload,
};
use millrace_control::{ChangeLock, ClusterMetadata, ControlOptions, Guard};
use millrace_control_access::AccessService;
use millrace_control_cluster::ClusterService;
use millrace_control_plugins::PluginService;
use millrace_control_queries::plan::SchemaChecks;
use millrace_control_testing::{COMPONENT, Port};
use millrace_control_topics::TopicService;
use millrace_files::topic::SourceFile;
use millrace_http::MAX_REQUEST;
use millrace_metadata::{Command, ContentHash};
use millrace_model::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

fn files(options: &ControlOptions, guard: Arc<Guard>, change_lock: ChangeLock) -> Arc<FileService> {
    let access = Arc::new(AccessService::new(options, None, guard.clone(), None));
    let checks = Arc::new(SchemaChecks::new(options, None, guard.clone()));
    Arc::new(FileService::new(options, None, guard, access, checks, None, change_lock))
}

async fn open() -> Port {
    Port::open(None, |options, guard| {
        let change_lock = ChangeLock::default();
        let files = files(options, guard.clone(), change_lock.clone());
        let mut routes = files.routes();
        routes.extend(Arc::new(PluginService::new(options, None, guard.clone(), files, None, change_lock)).routes());
        routes.extend(Arc::new(TopicService::new(options, None, guard.clone(), None)).routes());
        routes.extend(Arc::new(ClusterService::new(options, None, guard, None)).routes());
        routes
    })
    .await
}

fn differences(body: &str) -> Vec<String> {
    let answer: PlanAnswer = serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {body}"));
    let text = |value: &Option<serde_json::Value>| value.as_ref().map_or_else(|| "-".to_owned(), ToString::to_string);
    let line = |d: &Difference| {
        format!("{} {} {}: {} -> {}", d.action.name(), d.topic, d.what, text(&d.before), text(&d.after))
    };
    answer.differences.iter().map(line).collect()
}

fn problems(body: &str) -> Vec<String> {
    let answer: ErrorAnswer = serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {body}"));
    answer.problems.iter().map(ToString::to_string).collect()
}

const ORDERS: &str = r#"[topic]
name = "orders"
[topic.config]
"retention.ms" = 1000
[[plugin]]
use = "mask@1"
stage = "produce"
config = { fields = ["card"] }
"#;

#[tokio::test]
async fn a_plan_changes_nothing_and_an_apply_leaves_nothing_to_plan() {
    let port = open().await;
    assert_eq!(port.push("mask", "1.2.0").await.0, 200);
    let (status, body) = port.post("/v1/plan", &[("orders.toml", ORDERS)], Vec::new()).await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(
        differences(&body),
        [
            "create orders partitions: - -> 3",
            "create orders replication-factor: - -> 1",
            r#"create orders retention.ms: - -> "1000""#,
            r#"create orders plugin[0]: - -> "mask@1.2.0""#,
            r#"create orders plugin[0].stage: - -> "produce""#,
            r#"create orders plugin[0].on-fault: - -> "reject""#,
            r#"create orders plugin[0].limits: - -> {"memory":"16MiB","time":"20ms"}"#,
            r#"create orders plugin[0].config: - -> {"fields":["card"]}"#,
        ]
    );
    assert!(port.metadata.image().topic("orders").is_none());
    assert_eq!(port.post("/v1/apply", &[("orders.toml", ORDERS)], Vec::new()).await.0, 200);
    assert_eq!(port.metadata.image().topic("orders").unwrap().partitions.len(), 3);
    let (_, body) = port.post("/v1/plan", &[("orders.toml", ORDERS)], Vec::new()).await;
    assert!(differences(&body).is_empty(), "{body}");
}

#[tokio::test]
async fn a_plugin_that_begins_now_is_confirmed_again_if_a_leader_has_changed() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let file = "[topic]\nname = 'in'\n[[plugin]]\nuse = 'mask'\nstage = 'follow'\noutputs = ['out']\nfrom = 'now'";
    let files = [("in.toml", file), ("out.toml", "[topic]\nname = 'out'")];
    let (id, image) = (NodeId::new(1), port.metadata.image());
    let broker = millrace_metadata::BrokerEpoch { id, epoch: image.broker(id).unwrap().epoch };
    let failure = Command::FenceBrokers { brokers: vec![broker] };
    for (meanwhile, confirmations) in [(Command::BARRIER, 1), (failure, 2)] {
        *port.store.meanwhile.lock().unwrap() = Some((Arc::clone(&port.metadata), meanwhile));
        assert_eq!(port.post("/v1/apply", &files, Vec::new()).await.0, 200);
        assert_eq!(std::mem::take(&mut *port.store.awaited.lock().unwrap()).len(), confirmations * files.len());
    }
}

#[tokio::test]
async fn plan_apply_and_topics_hide_the_keys_of_masks_and_show_the_limits() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let file = |key: &str| {
        let fields = format!(r#"[{{ path = "card", with = {{ hash = "{key}" }} }}]"#);
        ORDERS.replace("[\"card\"]", &fields) + "limits = { memory = \"8MiB\", time = \"50ms\" }\n"
    };
    for (key, shown) in [("pepper", r#""(hidden)""#), ("paprika", r#""(hidden, changed)""#)] {
        let text = file(key);
        for path in ["/v1/plan", "/v1/apply"] {
            let (status, body) = port.post(path, &[("orders.toml", &text)], Vec::new()).await;
            assert!(status == 200 && body.contains(shown), "{path}: {body}");
            assert!(!body.contains("pepper") && !body.contains("paprika"), "{path}: {body}");
        }
        let attached = port.metadata.image().topic("orders").unwrap().attachments[0].config.clone();
        assert!(attached.contains(key), "{attached}");
    }
    let (_, body) = port.get("/v1/metadata").await;
    assert!(body.contains(r#""hash":"(hidden)""#) && !body.contains("paprika"), "{body}");
    let (_, body) = port.get("/v1/topics").await;
    assert!(body.contains(r#""hash":"(hidden)""#) && !body.contains("paprika"), "{body}");
    let topics: Vec<TopicInfo> = serde_json::from_str(&body).unwrap();
    assert_eq!(
        topics[0].plugins[0].limits,
        millrace_metadata::Limits { failures: None, memory_bytes: 8 << 20, time_ms: 50 }
    );
}

#[tokio::test]
async fn a_change_does_not_wait_until_the_plugins_of_another_are_compiled() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let slow = ORDERS.replace("card", "slow");
    let other = ORDERS.replace("orders", "other");
    let (slow, other) = ([("orders.toml", slow.as_str())], [("other.toml", other.as_str())]);
    let mut slow = std::pin::pin!(port.post("/v1/apply", &slow, Vec::new()));
    tokio::select! {
        _ = &mut slow => panic!("its plugin is not compiled"),
        (status, body) = port.post("/v1/apply", &other, Vec::new()) => assert_eq!(status, 200, "{body}"),
    }
    port.store.compiled.add_permits(10);
    assert_eq!(slow.await.0, 200);
}

#[tokio::test]
async fn a_topic_is_brought_in_line_with_its_file() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    port.post("/v1/apply", &[("orders.toml", ORDERS)], Vec::new()).await;
    let changed = ORDERS
        .replace("name = \"orders\"", "name = \"orders\"\npartitions = 5")
        .replace("\"retention.ms\" = 1000", "\"retention.bytes\" = 7")
        .replace("card", "email");
    let (status, body) = port.post("/v1/apply", &[("orders.toml", &changed)], Vec::new()).await;
    assert_eq!(status, 200, "{body}");
    assert_eq!(
        differences(&body),
        [
            "change orders partitions: 3 -> 5",
            r#"create orders retention.bytes: - -> "7""#,
            r#"change orders plugin[0].config: {"fields":["card"]} -> {"fields":["email"]}"#,
        ]
    );
    let image = port.metadata.image();
    let topic = image.topic("orders").unwrap();
    assert_eq!(topic.partitions.len(), 5);
    assert_eq!(topic.config.get("retention.bytes").map(String::as_str), Some("7"));
    assert!(topic.config.contains_key("retention.ms"), "before metadata version 14, nobody knows who has set it");
    assert_eq!(topic.attachments[0].config, "{\"fields\":[\"email\"]}");
}

#[tokio::test]
async fn a_refused_file_refuses_them_all_and_names_file_line_key_and_reason() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let missing = ORDERS.replace("orders", "other").replace("mask@1", "mask@2");
    let files = [("a.toml", ORDERS), ("b.toml", missing.as_str())];
    let (status, body) = port.post("/v1/apply", &files, Vec::new()).await;
    assert_eq!(status, 422);
    assert_eq!(problems(&body), ["b.toml:6: plugin[0].use: the plugin store has no version 2 of mask; it has 1.2.0"]);
    assert_eq!(port.metadata.image().topic_count(), 0);

    let bad = ORDERS.replace("card", "bad");
    let (status, body) = port.post("/v1/apply", &[("a.toml", &bad)], Vec::new()).await;
    assert_eq!(status, 422);
    assert_eq!(problems(&body), ["a.toml:8: plugin[0].config: mask@1.2.0: field 'bad' is unknown in orders"]);
}

#[tokio::test]
async fn a_topic_that_refuses_its_new_file_keeps_what_it_had() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    port.post("/v1/apply", &[("orders.toml", ORDERS)], Vec::new()).await;
    let before = port.metadata.image();
    let fewer = ORDERS.replace("name = \"orders\"", "name = \"orders\"\npartitions = 2");
    let (status, body) = port.post("/v1/apply", &[("orders.toml", &fewer)], Vec::new()).await;
    assert_eq!(status, 422);
    assert_eq!(
        problems(&body),
        ["orders.toml:3: topic.partitions: the topic has 3 partitions; partitions can be added, but not removed"]
    );
    assert_eq!(before.topic("orders"), port.metadata.image().topic("orders"));
}

#[tokio::test]
async fn a_start_applies_to_a_cluster_without_topics_and_only_compares_afterwards() {
    let port = open().await;
    let bundle = |text: &str| {
        let files = vec![SourceFile { file: "a.toml".to_owned(), text: text.to_owned() }];
        Ok(Bundle { request: ApplyRequest { files, ..ApplyRequest::default() }, components: Vec::new() })
    };
    let service = files(&port.options, Arc::new(Guard::new(&port.options, None)), ChangeLock::default());
    let node = Caller::Node(NodeId::new(1));
    let first = service.at_start(&node, &bundle("[topic]\nname = \"a\"\n")).await.unwrap();
    assert!(matches!(first, AtStart::Applied(plan) if plan.differences.len() == 2));
    let changed = "[topic]\nname = \"a\"\n[topic.config]\n\"retention.ms\" = 5\n";
    let second = service.at_start(&node, &bundle(changed)).await.unwrap();
    assert!(matches!(second, AtStart::Compared(plan) if plan.differences.len() == 1));
    assert!(port.metadata.image().topic("a").unwrap().config.is_empty());
    let refused = service.at_start(&node, &bundle("[topic]\nnames = \"a\"\n")).await.unwrap();
    assert!(matches!(refused, AtStart::Refused(_)));
}

#[tokio::test]
async fn a_topic_that_lost_its_file_keeps_its_plugins_and_is_named() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let (status, body) = port.post("/v1/apply", &[("orders.toml", ORDERS)], Vec::new()).await;
    assert_eq!(status, 200, "{body}");
    let (status, body) = port.post("/v1/plan", &[("a.toml", "[topic]\nname = \"a\"\n")], Vec::new()).await;
    let answer: PlanAnswer = serde_json::from_str(&body).unwrap();
    assert_eq!((status, answer.unnamed), (200, vec!["orders".to_owned()]));
    let (_, body) = port.post("/v1/plan", &[("orders.toml", ORDERS)], Vec::new()).await;
    let answer: PlanAnswer = serde_json::from_str(&body).unwrap();
    assert!(answer.unnamed.is_empty() && answer.differences.is_empty(), "{body}");
}

const PUBLIC: &str = r#"[topic]
name = "orders-public"
kind = "view"
of = "orders"
[[plugin]]
use = "mask@1"
stage = "fetch"
"#;

#[tokio::test]
async fn a_view_is_created_with_or_after_its_source() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let (status, body) = port.post("/v1/apply", &[("view.toml", PUBLIC)], Vec::new()).await;
    assert_eq!((status, problems(&body)), (422, vec!["view.toml:4: topic.of: there is no topic orders".to_owned()]));
    let (_, body) = port.post("/v1/apply", &[("a.toml", PUBLIC), ("b.toml", ORDERS)], Vec::new()).await;
    let created = differences(&body).split_off(8);
    let expected = [
        r#"create orders-public view of: - -> "orders""#,
        r#"create orders-public plugin[0]: - -> "mask@1.2.0""#,
        r#"create orders-public plugin[0].stage: - -> "fetch""#,
        r#"create orders-public plugin[0].on-fault: - -> "drop""#,
        r#"create orders-public plugin[0].limits: - -> {"memory":"16MiB","time":"20ms"}"#,
    ];
    assert_eq!(created, expected);
    let (_, body) = port.post("/v1/plan", &[("a.toml", PUBLIC), ("b.toml", ORDERS)], Vec::new()).await;
    assert!(differences(&body).is_empty(), "{body}");
    let (_, body) = port.get("/v1/topics").await;
    let topics: Vec<TopicInfo> = serde_json::from_str(&body).unwrap();
    let view = topics.iter().find(|topic| topic.name == "orders-public").unwrap();
    assert_eq!((view.view_of.as_deref(), view.partitions), (Some("orders"), 3));
}

#[tokio::test]
async fn a_view_cannot_become_a_topic_or_have_views() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    port.post("/v1/apply", &[("a.toml", PUBLIC), ("b.toml", ORDERS)], Vec::new()).await;
    let topic = ORDERS.replace("orders", "orders-public");
    let view = PUBLIC.replace("orders-public", "other");
    let of_view = view.replace("of = \"orders\"", "of = \"orders-public\"");
    let into_view = PUBLIC.replace("orders-public", "orders").replace("of = \"orders\"", "of = \"x\"");
    for (file, problem) in [
        (topic, "a.toml:2: topic.name: orders-public exists and is a view of orders; delete it first"),
        (
            of_view,
            "a.toml:4: topic.of: orders-public is a view, which has no records, partitions and configs of its own",
        ),
        (into_view, "a.toml:4: topic.of: orders exists and is a topic of its own; delete it first"),
    ] {
        let (status, body) = port.post("/v1/plan", &[("a.toml", &file)], Vec::new()).await;
        assert_eq!((status, problems(&body)), (422, vec![problem.to_owned()]), "{file}");
    }
}

#[tokio::test]
async fn names_that_collide_are_refused_at_the_second_file() {
    let port = open().await;
    let files = [("a.toml", "[topic]\nname = \"a.b\"\n"), ("b.toml", "[topic]\nname = \"a_b\"\n")];
    let (status, body) = port.post("/v1/plan", &files, Vec::new()).await;
    assert_eq!(status, 422);
    assert_eq!(problems(&body), ["b.toml:2: topic.name: Topic 'a_b' collides with existing topic: a.b"]);
}

#[tokio::test]
async fn a_component_named_by_its_path_is_sent_first_and_registered_with_the_topic() {
    let port = open().await;
    let text = "[topic]\nname = \"own\"\n[[plugin]]\npath = \"bin/My Own.wasm\"\nstage = \"produce\"\n";
    let hash = ContentHash::of(COMPONENT);
    let upload = || Upload {
        file: "own.toml".to_owned(),
        path: "bin/My Own.wasm".to_owned(),
        hash,
        size: COMPONENT.len() as u64,
    };
    let (status, body) = port.post("/v1/apply", &[("own.toml", text)], vec![upload()]).await;
    assert_eq!(status, 422);
    let missing = format!("own.toml:4: plugin[0].path: my-own@0.0.0+{}: the component", &hash.to_string()[..12]);
    assert!(problems(&body)[0].starts_with(&missing), "{body}");
    let wrong = port.ask("PUT", &format!("/v1/components/{hash}"), &[], b"\0asm other".to_vec()).await;
    assert_eq!(wrong.0, 422);
    let path = format!("/v1/components/{hash}");
    assert_eq!(port.ask("PUT", &path, &[], COMPONENT.to_vec()).await.0, 204);
    assert_eq!(port.post("/v1/apply", &[("own.toml", text)], vec![upload()]).await.0, 200);
    let image = port.metadata.image();
    let plugin = &image.topic("own").unwrap().attachments[0].plugin;
    assert_eq!(plugin.name, "my-own");
    assert_eq!(plugin.hash, hash);
    assert!(image.plugin(&plugin.name, &plugin.version).is_some());
}

#[tokio::test]
async fn a_plugin_is_pushed_listed_and_removed_unless_a_topic_runs_it() {
    let port = open().await;
    assert_eq!(port.push("mask", "1").await.0, 400);
    assert_eq!(port.push("Mask", "1.0.0").await.0, 400);
    assert_eq!(port.ask("PUT", "/v1/plugins/mask/1.0.0", &[], b"text".to_vec()).await.0, 422);
    assert_eq!(port.push("mask", "1.0.0").await.0, 200);
    port.post("/v1/apply", &[("orders.toml", ORDERS)], Vec::new()).await;
    let (_, listed) = port.get("/v1/plugins").await;
    let listed: Vec<PluginInfo> = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed[0].topics, ["orders"]);
    assert_eq!(port.ask("DELETE", "/v1/plugins/mask/1.0.0", &[], Vec::new()).await.0, 409);
    assert_eq!(port.push("spare", "1.0.0").await.0, 200);
    assert_eq!(port.ask("DELETE", "/v1/plugins/spare/1.0.0", &[], Vec::new()).await.0, 204);
}

#[tokio::test]
async fn plugins_list_the_topics_that_attach_their_own_name_and_version() {
    let port = open().await;
    // The same bytes under two names.
    port.push("mask", "1.0.0").await;
    port.push("copy", "1.0.0").await;
    port.post("/v1/apply", &[("orders.toml", ORDERS)], Vec::new()).await;
    let listed: Vec<PluginInfo> = serde_json::from_str(&port.get("/v1/plugins").await.1).unwrap();
    let listed: Vec<_> = listed.iter().map(|plugin| (plugin.name.as_str(), plugin.topics.len())).collect();
    assert_eq!(listed, [("copy", 0), ("mask", 1)]);
}

#[tokio::test]
async fn an_apply_is_answered_when_it_is_in_force_on_all_brokers_or_with_the_reason_why_it_is_not() {
    let port = open().await;
    port.push("mask", "1.2.0").await;
    let files = [("orders.toml", ORDERS), ("plain.toml", "[topic]\nname = \"plain\"\n")];
    assert_eq!(port.post("/v1/apply", &files, Vec::new()).await.0, 200);
    let all = port.metadata.image().topics().map(|topic| topic.id).collect::<BTreeSet<_>>();
    let awaited = || std::mem::take(&mut *port.store.awaited.lock().unwrap()).into_iter().collect::<BTreeSet<_>>();
    assert!(all.len() == 2 && awaited() == all, "a topic without plugins must be on all brokers, too");
    let detached = ORDERS.split("[[plugin]]").next().unwrap();
    assert_eq!(port.post("/v1/apply", &[("orders.toml", detached)], Vec::new()).await.0, 200);
    assert_eq!(awaited().len(), 1, "records must not pass the plugin on any broker any more");

    *port.store.broken.lock().unwrap() = Some("mask@1.2.0: no memory is left".to_owned());
    let changed = ORDERS.replace("card", "email");
    let (status, body) = port.post("/v1/apply", &[("orders.toml", &changed)], Vec::new()).await;
    let answer: ErrorAnswer = serde_json::from_str(&body).unwrap();
    assert_eq!((status, answer.kind), (503, ErrorKind::NotInForce));
    assert_eq!(problems(&body), ["orders.toml:2: topic: mask@1.2.0: no memory is left"]);
}

#[tokio::test]
async fn a_node_that_is_not_the_controller_says_who_is() {
    let port = open().await;
    *port.metadata.controller.lock().unwrap() = Some(NodeId::new(7));
    let (status, body) = port.post("/v1/apply", &[("a.toml", "[topic]\nname = \"a\"\n")], Vec::new()).await;
    let answer: ErrorAnswer = serde_json::from_str(&body).unwrap();
    assert_eq!((status, answer.kind, answer.controller), (421, ErrorKind::NotController, Some(7)));
    assert_eq!(port.push("mask", "1.0.0").await.0, 421);
}

#[tokio::test]
async fn the_last_refusals_of_a_topic_are_served() {
    let port = open().await;
    assert_eq!(port.get("/v1/topics/orders/refusals").await.0, 404);
    port.post("/v1/apply", &[("orders.toml", "[topic]\nname = \"orders\"\n")], Vec::new()).await;
    let answer: RefusalsAnswer = serde_json::from_str(&port.get("/v1/topics/orders/refusals").await.1).unwrap();
    assert_eq!((answer.refusals[0].record, answer.refusals[0].reason.as_str()), (Some(3), "no card"));
    assert_eq!(answer.unanswered[0].id, 3);
}

#[tokio::test]
async fn hostile_bodies_are_refused() {
    let port = open().await;
    let json = [("content-type", "application/json")];
    for (body, expected) in
        [(b"{".to_vec(), 400), (b"{\"files\":[],\"evil\":1}".to_vec(), 400), (vec![b' '; MAX_REQUEST + 1], 413)]
    {
        assert_eq!(port.ask("POST", "/v1/apply", &json, body).await.0, expected);
    }
    // A form that a web page could send without asking first.
    let text = [("content-type", "text/plain")];
    assert_eq!(port.ask("POST", "/v1/apply", &text, b"{\"files\":[]}".to_vec()).await.0, 415);
}
