//! Tests of the form that attachments get when they enter an image, and of the replay of old entries.

use millrace_metadata::*;
use serde_json::{Value, json};

const TOPIC: &str = "00000000-0000-0000-0000-000000000001";

fn stored(name: &str, version: &str, config: &str) -> Value {
    json!({
        "plugin": {"name": name, "version": version, "hash": ContentHash::new([1; 32])},
        "stage": "follow",
        "config": config,
        "limits": {"memory_bytes": 1 << 24, "time_ms": 20},
        "on_fault": "halt",
        "follow": {"name": name, "from": "beginning"},
    })
}

fn dedupe() -> Value {
    stored("dedupe", "1.0.0", "{}")
}

/// Returns a query whose only step is `dedupe`, and reads the topic `in`.
fn query() -> Value {
    let step = json!({"attachment": dedupe(), "summary": "", "state": null});
    let task = json!({"name": "t", "input": {"topic": "in"}, "steps": [step], "output": "results", "sets_time": false});
    json!({"text": "", "definition": "", "state_id": "", "is_updating": false, "from": "beginning", "tasks": [task]})
}

/// Reads a snapshot whose only topic has these further fields.
fn from_snapshot(fields: &Value) -> Topic {
    let mut topic = json!({"id": TOPIC, "name": "in", "partitions": []});
    topic.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    let image: Image = serde_json::from_value(json!({"version": 12, "index": 1, "topics": [topic]})).unwrap();
    Topic::clone(image.topic("in").unwrap())
}

fn migrated(attachment: &Value) -> Attachment {
    from_snapshot(&json!({"attachments": [attachment]})).attachments.remove(0)
}

#[test]
fn each_attachment_of_a_snapshot_gets_its_traits_and_the_next_snapshot_stores_them() {
    let build = json!({"query": query(), "number": 1, "start": "beginning", "paused": false});
    let lists =
        json!({"attachments": [dedupe()], "previous_attachments": [dedupe()], "feeds": [dedupe()], "build": build});
    let topic = serde_json::to_value(from_snapshot(&lists)).unwrap();
    for place in ["/attachments/0", "/previous_attachments/0", "/feeds/0", "/build/query/tasks/0/steps/0/attachment"] {
        assert_eq!(topic.pointer(place).unwrap()["declared"]["properties"], json!(["keeps-values"]), "{place}");
    }
}

#[test]
fn replayed_commands_give_the_traits_and_the_same_attachments_keep_their_generation() {
    let results = "00000000-0000-0000-0000-000000000002";
    let placement = json!({"assigned": {"0": [1]}});
    let commands = json!([
        // This version has refused a command with traits.
        {"upgrade": 12},
        {"register-broker": {"id": 1, "host": "b1", "port": 9092, "incarnation": TOPIC}},
        {"register-plugin": {"name": "dedupe", "version": "1.0.0", "hash": ContentHash::new([1; 32])}},
        {"create-topics": {"topics": [
            {"id": TOPIC, "name": "in", "placement": placement, "attachments": [dedupe()]},
            {"id": results, "name": "out", "placement": placement},
        ]}},
        {"set-attachments": {"topic": TOPIC, "attachments": [dedupe()]}},
        {"set-attachments": {"topic": TOPIC, "attachments": [stored("dedupe", "1.0.0", r#"{"by":"value"}"#)]}},
        {"query": {"topic": results, "change": {"set": query()}}},
    ]);
    let mut image = Image::default();
    let mut generations = Vec::new();
    for (index, command) in (1..).zip(serde_json::from_value::<Vec<Command>>(commands).unwrap()) {
        let (next, response) = image.apply(index, &command);
        response.unwrap();
        image = next;
        generations.extend(image.topic("in").map(|topic| topic.generation));
    }
    assert_eq!(generations, [4, 4, 6, 6]);

    let source = image.topic("in").unwrap();
    let step = image.topic("out").unwrap().plugins().next().unwrap();
    for attachment in [&source.previous_attachments[0], &source.attachments[0], &source.feeds[0], step] {
        assert!(attachment.has(Property::KeepsValues), "{attachment:?}");
    }
}

#[test]
fn a_first_party_plugin_keeps_the_traits_of_its_config_and_those_that_it_has_declared() {
    let mut mask = stored("mask-fields", "1.0.5", r#"{"tags":["PII"],"allow-in-key":true}"#);
    let traits = migrated(&mask).traits();
    assert_eq!(traits.tags, ["PII"]);
    assert!(traits.has(Property::KeepsTypes) && traits.has(Property::AllowsInKey));

    mask["declared"] = json!({"tags": ["CARD"]});
    assert_eq!(*migrated(&mask).traits(), Traits { tags: vec!["CARD".to_owned()], ..Traits::default() });
}

#[test]
fn another_plugin_has_only_the_traits_of_its_config() {
    let own = migrated(&stored("own", "1.0.0", r#"{"tags":["PII"]}"#));
    assert!(own.declared.is_none());
    assert_eq!(*own.traits(), Traits { tags: vec!["PII".to_owned()], ..Traits::default() });
}

/// Returns a cluster at a metadata version, in which a command has created the topic `in` with this attachment.
fn with_attachment(version: i16, attachment: &Value) -> Image {
    let topic = json!({"id": TOPIC, "name": "in", "placement": {"assigned": {"0": [1]}}, "attachments": [attachment]});
    let commands = json!([
        {"upgrade": version},
        {"register-broker": {"id": 1, "host": "b1", "port": 9092, "incarnation": TOPIC}},
        {"register-plugin": attachment["plugin"]},
        {"create-topics": {"topics": [topic]}},
    ]);
    let (image, response) = Image::default().apply(1, &Command::All(serde_json::from_value(commands).unwrap()));
    response.unwrap();
    image
}

/// Returns whether the attachment of the topic `in` has declared traits, and checks that a snapshot says the same.
fn has_traits(image: &Image) -> bool {
    let is_declared = |image: &Image| !image.topic("in").unwrap().attachments[0].declared.is_none();
    let snapshot: Image = serde_json::from_str(&serde_json::to_string(image).unwrap()).unwrap();
    assert_eq!(is_declared(&snapshot), is_declared(image));
    is_declared(image)
}

#[test]
fn at_version_14_only_the_stored_built_in_components_get_traits_by_their_names() {
    for (name, version, expected) in [
        ("sample", "0.0.0+ab", false),
        ("join-tables", "1.0.0", false),
        ("sample", "1.0.7", false),
        ("sample", "1.0.5", true),
        ("join-tables", "1.0.5+builtin", true),
    ] {
        assert_eq!(has_traits(&with_attachment(14, &stored(name, version, "{}"))), expected, "{name}@{version}");
    }
}

#[test]
fn a_users_plugin_with_a_built_in_name_keeps_the_traits_that_it_had_before_version_14() {
    let own = stored("sample", "0.0.0+ab", "{}");
    let commands = json!([{"upgrade": 14}, {"set-attachments": {"topic": TOPIC, "attachments": [own]}}]);
    let (image, response) =
        with_attachment(13, &own).apply(2, &Command::All(serde_json::from_value(commands).unwrap()));
    response.unwrap();
    assert!(has_traits(&image));
}

#[test]
fn nothing_waits_for_the_windows_of_the_first_versions_of_count_by_window() {
    let stamps = |version| migrated(&stored("count-by-window", version, "{}")).has(Property::StampsWindows);
    assert_eq!(["1.0.4", "0.0.0+ab", "1.0.5", "1.0.10"].map(stamps), [false, false, true, true]);
}

#[test]
fn links_outlast_their_topics_and_connectors_only_from_version_12_on() {
    let mut commands: Vec<Command> = serde_json::from_str(include_str!("../fixtures/commands-18.json")).unwrap();
    commands.retain(|command| !matches!(command, Command::Queue { .. }));
    let relations = [Relation::TableOf("orders".into()), Relation::UsedByConnector("out".into())];
    let linked =
        |commands: &[Command]| relations.each_ref().map(|it| Vec::from_iter(crate::image::image(commands).linked(it)));
    assert_eq!(linked(&commands), [["customers"], ["orders"]]);
    commands[1] = Command::Upgrade(11.try_into().unwrap());
    assert_eq!(linked(&commands[..4])[0], ["customers"]);
    assert!(linked(&commands).iter().all(Vec::is_empty));
}

fn join(version: &str) -> Plugin {
    Plugin::new("join", version, ContentHash::new([1; 32]), 1)
}

fn with_plugins(version: MetadataVersion, plugins: &[Plugin]) -> Image {
    let registrations = plugins.iter().cloned().map(Command::RegisterPlugin);
    let commands = std::iter::once(Command::Upgrade(version)).chain(registrations).collect();
    let (image, answer) = Image::default().apply(1, &Command::All(commands));
    answer.unwrap();
    image
}

#[test]
fn a_built_in_plugin_has_a_mark_only_where_the_last_release_or_a_users_plugin_needs_one() {
    let marked = join("1.0.7+builtin");
    let flagged = Plugin { built_in: true, ..join("1.0.7") };
    for (version, stored, expected) in [
        (MetadataVersion::V13, vec![], &marked),
        (MetadataVersion::V14, vec![], &flagged),
        (MetadataVersion::V14, vec![join("1.0.6+builtin"), join("2.0.0")], &flagged),
        (MetadataVersion::V14, vec![flagged.clone()], &flagged),
        (MetadataVersion::V14, vec![marked.clone()], &marked),
        (MetadataVersion::V14, vec![join("1.0.7")], &marked),
    ] {
        let entry = with_plugins(version, &stored).entry_for_built_in(join("1.0.7"));
        assert_eq!(entry, *expected, "{stored:?}");
        assert_eq!((entry.is_built_in(), entry.plain_version()), (true, "1.0.7"));
    }
    assert!(!join("1.0.7").is_built_in());
}

#[test]
fn a_cluster_with_nodes_of_the_last_release_gets_no_flag() {
    let image = with_plugins(MetadataVersion::V13, &[]);
    let dedupe = Plugin::new("dedupe", "1.0.7", ContentHash::new([1; 32]), 1);
    assert_eq!(image.entry_for_built_in(dedupe.clone()), dedupe);
    assert!(dedupe.is_built_in());
    assert!(image.apply(2, &Command::RegisterPlugin(Plugin { built_in: true, ..dedupe })).1.is_err());
}

#[test]
fn the_upgrade_to_version_14_deletes_the_time_logs_of_a_query_and_keeps_its_build() {
    let log = format!("__state.in.stream_time_of_{:.16}", ContentHash::of(b"out/t/a1").to_string());
    let mut query = query();
    query["time"] = json!({"id": "a1", "grace_ms": 1000});
    let build = json!({"query": query, "number": 1, "start": "beginning", "paused": false, "twin": "other"});
    let topics = json!([
        {"id": TOPIC, "name": "out", "partitions": [], "build": build},
        {"id": "00000000-0000-0000-0000-000000000002", "name": log, "partitions": []},
    ]);
    let stored: Image = serde_json::from_value(json!({"version": 13, "index": 1, "topics": topics})).unwrap();
    assert_eq!(stored.query_owning(&log).unwrap().name, "out");

    let (upgraded, response) = stored.apply(2, &Command::Upgrade(MetadataVersion::V14));
    response.unwrap();
    let build = upgraded.topic("out").unwrap().build.as_ref().unwrap();
    assert!(upgraded.topic(&log).is_none() && build.query.time.is_none() && build.number == 1);
}

#[test]
fn an_inner_join_uses_the_floor_only_if_all_nodes_have_it() {
    let config_at = |version, plugin_version, config| {
        let mut join: Attachment = serde_json::from_value(stored("join", plugin_version, config)).unwrap();
        join.imply_grace(version);
        serde_json::from_str::<Value>(&join.config).unwrap()
    };
    let inner = r#"{"within":"1m"}"#;
    assert_eq!(config_at(MetadataVersion::V13, "1.0.7+builtin", inner), json!({"within": "1m", "grace": "0s"}));
    assert_eq!(config_at(MetadataVersion::V13, "1.0.7+builtin", r#"{"grace":"1m"}"#), json!({"grace": "1m"}));
    for (version, plugin_version) in [
        (MetadataVersion::V14, "1.0.7+builtin"),
        (MetadataVersion::V13, "1.0.6+builtin"),
        (MetadataVersion::V13, "1.0.7"),
    ] {
        assert_eq!(config_at(version, plugin_version, inner), json!({"within": "1m"}), "{plugin_version}");
    }
}
