//! Plugins that use the caller.

use super::*;
use futures::executor::block_on;
use millrace_access::{Identity, Proof};

const OWN_ROWS: &str = r#"{"where":"tenant == $caller.name or team in $caller.groups"}"#;

fn asking(on_fault: FaultPolicy) -> Attachment {
    let limits = StoredLimits { memory_bytes: 16 << 20, time_ms: 10_000, failures: None };
    Attachment { config: r#"{"caller":true}"#.to_owned(), limits, ..dynamic(on_fault) }
}

fn user(name: &str, groups: &[&str]) -> Option<Arc<Identity>> {
    let groups = groups.iter().map(|group| format!("Group:{group}")).collect();
    Some(Arc::new(Identity { groups, ..Identity::user(name, [127, 0, 0, 1].into(), Proof::Password) }))
}

fn outcome(stage: &dyn BatchStage, caller: Option<Arc<Identity>>, values: &[&str]) -> StageOutcome {
    let values = Vec::from_iter(values.iter().copied().map(Some));
    block_on(stage.run(batch(Compression::None, &values), StageContext { caller, ..context() }))
}

fn results(stage: &dyn BatchStage, caller: Option<Arc<Identity>>, values: &[&str]) -> Vec<String> {
    stored(outcome(stage, caller, values)).1.into_iter().filter_map(|(_, value)| value).collect()
}

#[test]
fn an_instance_that_knows_its_caller_gets_the_batches_of_no_other() {
    let stage = room().stage(&topic(vec![asking(FaultPolicy::Reject)]));
    let ask = |caller| results(&*stage, caller, &["caller", "count"]);
    for count in ["1", "2"] {
        assert_eq!(ask(user("alice", &[])), ["User:alice alice []", count]);
        assert_eq!(ask(user("alice", &["sales", "eu", "sales"])), [r#"User:alice alice ["eu", "sales"]"#, count]);
        assert_eq!(ask(user("CN=bob:1", &[])), ["User:CN=bob:1 CN=bob:1 []", count]);
        assert_eq!(ask(None), ["nobody", count]);
    }
    // Only the instance of the caller is lost.
    assert!(matches!(outcome(&*stage, user("alice", &[]), &["trap"]), StageOutcome::Rejected { .. }));
    assert_eq!(ask(user("alice", &[])), ["User:alice alice []", "1"]);
    assert_eq!(ask(None), ["nobody", "3"]);
}

#[test]
fn callers_share_the_instances_of_a_plugin_that_does_not_ask_also_beside_one_that_does() {
    let silent = Attachment { config: "{}".to_owned(), ..asking(FaultPolicy::Reject) };
    let stage = room().stage(&topic(vec![silent, asking(FaultPolicy::Reject)]));
    assert_eq!(results(&*stage, user("alice", &[]), &["count"]), ["1"]);
    assert_eq!(results(&*stage, user("bob", &[]), &["count"]), ["2"]);
}

#[test]
fn the_instances_of_the_callers_that_have_been_away_longest_are_dropped() {
    let room = Room::with(Arc::new(OsThreads::new(1)), Arc::new(SystemClock::default()), RuntimeOptions::default());
    let asking = asking(FaultPolicy::Reject);
    block_on(room.plugins.components().store(asking.plugin.hash, guests::guest("dynamic").into())).unwrap();
    let stage = room.stage(&topic(vec![asking]));
    let count = |name: &str| results(&*stage, user(name, &[]), &["count"]).remove(0);
    assert_eq!(count("once"), "1");
    for round in 1..=100 {
        assert_eq!([count(&format!("user-{round}")), count("regular")], ["1".to_owned(), round.to_string()]);
    }
    assert_eq!(count("once"), "1");
}

#[test]
fn filter_fields_shows_the_rows_of_a_name_and_of_groups_and_none_without_a_client() {
    let filter = Attachment { stage: Stage::Fetch, ..attachment("filter-fields", OWN_ROWS, FaultPolicy::Drop) };
    let view = Topic { view_of: Some(topic(Vec::new()).id), ..topic(vec![filter]) };
    let (stage, rows) =
        (room().stage(&view), [r#"{"tenant":"alice"}"#, r#"{"tenant":["bob","eve"]}"#, r#"{"team":"eu"}"#]);
    assert_eq!(results(&*stage, user("alice", &[]), &rows), [rows[0]]);
    assert_eq!(results(&*stage, user("bob", &["eu"]), &rows), [rows[1], rows[2]]);
    assert_eq!(results(&*stage, user("eu", &["alice"]), &rows), [""; 0]);
    assert_eq!(results(&*stage, None, &rows), [""; 0]);
}

#[test]
fn the_first_party_plugins_use_the_caller_only_if_their_config_names_it() {
    for (name, config, uses_caller) in [
        ("filter-fields", OWN_ROWS, true),
        ("filter-fields", r#"{"where":"tenant == '$caller.name'"}"#, false),
        ("add-headers", r#"{"caller":{"by":"name"}}"#, true),
        ("add-headers", r#"{"texts":{"by":"name"}}"#, false),
    ] {
        let topic = topic(vec![attachment(name, config, FaultPolicy::Reject)]);
        let stage = room().stage(&topic);
        block_on(room().plugins.ready(topic.id)).unwrap();
        assert_eq!(stage.may_use_caller(), uses_caller, "{config}");
    }
}

#[test]
fn plugins_that_have_not_started_may_use_the_caller() {
    assert!(room().stage(&topic(vec![attachment("filter-fields", "{}", FaultPolicy::Reject)])).may_use_caller());
}

#[test]
fn a_plugin_that_uses_the_caller_cannot_follow_a_topic_or_let_its_faults_pass() {
    for (attachment, reason) in [
        (Attachment { stage: Stage::Follow, ..asking(FaultPolicy::Halt) }, "only the produce stage and views have"),
        (asking(FaultPolicy::Pass), "no fault policy pass"),
        (Attachment { stage: Stage::Fetch, ..asking(FaultPolicy::Pass) }, "no fault policy pass"),
    ] {
        let error = block_on(room().plugins.check("orders", &attachment)).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
