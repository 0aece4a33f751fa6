//! Kinds of faults that users have reported of other consoles and command lines.

use millrace_tests::patience::until;
use serde_json::{Value, json};

use crate::admin::{broker, column, done, done_json, get, post, refused, run};
use crate::commands::Shell;

#[test]
fn deleted_records_are_no_lag() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 2");
    post(port, "orders", 0, 10);
    post(port, "orders", 1, 5);
    done(port, "group seek billing --to 2 -t orders");
    done(port, "topic trim orders --before 8 -p 0");
    done(port, "topic trim orders --before end -p 1");
    assert_eq!(column(&get(port, "/v1/groups/billing/positions"), "lag"), json!([2, 0]));
    assert_eq!(column(&done_json(port, "group describe billing")["positions"], "lag"), json!([2, 0]));
    until(|| get(port, "/v1/groups"), |it| it[0]["lag"] == 2);
    until(|| get(port, "/v1/topic-summaries"), |it| it[0]["largest_lag"] == 2);
}

#[test]
fn a_change_of_an_internal_topic_cannot_lose_the_positions_of_groups() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 1");
    done(port, "group seek billing --to 0 -t orders");
    for (route, body) in [
        ("partitions", json!({"total": 5})),
        ("configs", json!({"set": {"cleanup.policy": "delete"}})),
        ("configs", json!({"delete": ["cleanup.policy"]})),
    ] {
        refused(port, &format!("POST /v1/topics/__consumer_offsets/{route}"), &body, 409, "is an internal topic");
    }
    done(port, "topic alter-config __consumer_offsets -c cleanup.policy=compact -c segment.ms=3600000");
    assert!(run(port, "produce __consumer_offsets x").2.contains("cannot write to internal topics"));
    assert_eq!(column(&get(port, "/v1/groups/billing/positions"), "committed_offset"), json!([0]));
}

#[test]
fn a_timestamp_that_consume_prints_is_a_place_and_never_an_offset() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 1 -c retention.ms=-1");
    let lines = b"1700000000100 a\n1700000000200 b\n1700000000300 c\n";
    Shell::new(port).pipe(r"produce orders -f %d\x20%v\n", lines);
    let printed = done(port, "consume orders -o 1 -n 1 -F %d{iso}");
    for time in [&printed, "@1700000000200", "2023-11-14T23:13:20.2+01:00"] {
        assert_eq!(done(port, &format!("consume orders -o {time} -F %v")), "bc", "{time}");
        assert_eq!(done_json(port, &format!("group seek billing --to {time} -t orders"))["partitions"][0]["after"], 1);
        assert_eq!(
            done_json(port, &format!("topic trim orders --before {time} --dry-run"))["partitions"][0]["after"],
            1
        );
    }
    let (succeeded, _, said) = run(port, "group seek billing --to 1700000000200");
    assert!(!succeeded && said.contains("--to @1700000000200"), "{said}");
    assert_eq!(column(&get(port, "/v1/groups/billing/positions"), "committed_offset"), json!([1]));
}

#[test]
fn what_is_missing_has_the_same_kind_in_each_command() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 1");
    for command in [
        "group describe missing",
        "plugin pause missing",
        "plugin pause orders",
        "plugin logs missing",
        "state scan missing",
        "dead-letters show orders 0:9",
        "topic delete missing",
    ] {
        let (succeeded, out, _) = run(port, &format!("{command} --json"));
        let error: Value = serde_json::from_str(&out).unwrap();
        assert!(!succeeded && error["kind"] == "not-found" && error["error"].is_string(), "{command}: {error}");
    }
}

#[test]
fn an_argument_may_be_negative_and_a_wrong_one_is_quoted_with_escapes() {
    let broker = broker(&[]);
    let port = broker.http();
    done(port, "topic create orders -p 1");
    done(port, "produce orders -k -5 -1.5");
    assert_eq!(done(port, "consume orders -F %k,%v"), "-5,-1.5");
    for command in ["a\u{202e}b", "consume orders -o a\u{202e}b"] {
        let (succeeded, _, said) = run(port, command);
        assert!(!succeeded && said.contains(r"a\u{202e}b") && said.is_ascii(), "{said}");
    }
}
