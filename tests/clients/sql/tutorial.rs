//! The topic files of `broker/docs/sql/README.md`, applied unchanged and in the order of the page.

use super::{expect, has, run_on, start};
use crate::commands::{done, run};
use millrace_tests::broker::Broker;
use millrace_tests::paths;
use millrace_tests::patience::until;
use serde_json::{Value, json};
use std::process::Command;
use std::time::UNIX_EPOCH;

/// The minutes of a day. All times in this file are minutes since 1970.
const DAY: u64 = 24 * 60;

/// Returns the date in UTC.
fn date(time: u64) -> String {
    let output = Command::new("date").args(["-u", "-d", &format!("@{}", time * 60), "+%F"]).output().unwrap();
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Produces values at their times, with their ids as keys.
fn send(broker: &Broker, topic: &str, records: &[(u64, Value)]) {
    let lines = records.iter().map(|(time, value)| format!("{} {} {value}\n", time * 60_000, value["id"]));
    done(broker, &["produce", topic, "-f", r"%d %k %v\n"], &String::from_iter(lines));
}

/// Returns orders of three days in Berlin, which is one or two hours ahead of UTC.
fn orders(midnight: u64) -> [(u64, Value); 7] {
    [
        (midnight - 150, 1, "ANONYMOUS", 7, Some(10)),
        (midnight - 30, 2, "acme", 7, Some(1)),
        (midnight + 10, 3, "acme", 8, Some(4)),
        (midnight + 20, 4, "acme", 9, None),
        (midnight + 30, 5, "acme", 10, Some(3)),
        (midnight + 40, 6, "acme", 7, Some(5)),
        (midnight + DAY, 7, "acme", 8, Some(2)),
    ]
    .map(|(time, id, tenant, customer, price)| {
        (time, json!({"id": id, "tenant": tenant, "customer": customer, "price": price, "quantity": 2}))
    })
}

#[test]
fn each_topic_file_of_the_tutorial_gives_the_results_that_the_page_describes() {
    let Some(broker) = start() else { return };
    let page = std::fs::read_to_string(paths::root().join("broker/docs/sql/README.md")).unwrap();
    let mut blocks = page.split("```toml\n").skip(1).map(|rest| rest.split_once("```").unwrap().0);
    let dir = tempfile::tempdir().unwrap();
    let mut apply_next = |topic: &str| {
        let (block, file) = (blocks.next().unwrap(), dir.path().join(format!("{topic}.toml")));
        has(block, &[&format!("name = \"{topic}\"")]);
        std::fs::write(&file, block).unwrap();
        let said = run_on(&broker, "apply", &file, 0);
        assert!(!said.contains("warning"), "{said}");
        file
    };
    // The orders are within the default retention, and not in the future.
    let midnight = (UNIX_EPOCH.elapsed().unwrap().as_secs() / 60 / DAY - 2) * DAY;
    let [first, second, third] = [midnight - DAY, midnight, midnight + DAY].map(date);

    apply_next("orders");
    send(&broker, "orders", &orders(midnight));
    let (code, _, error) = run(&broker, &["produce", "orders"], r#"{"price": "dear", "quantity": 1}"#);
    assert!(code == 1 && error.contains("NUMERIC"), "{error}");

    apply_next("my-orders");
    expect(&broker, "my-orders", &[json!({"id": 1, "customer": 7, "price": 10, "quantity": 2, "total": 20})]);

    let file = apply_next("daily-sales");
    expect(&broker, "daily-sales", &[json!({"day": first, "sales": 20}), json!({"day": second, "sales": 26})]);
    has(&done(&broker, &["sql", "--csv", "--file", file.to_str().unwrap()], ""), &[&format!("{third},4")]);

    apply_next("best-customers");
    let best = [(&first, "1,7,20"), (&second, "1,7,12"), (&second, "2,8,8"), (&second, "3,10,6"), (&third, "1,8,4")];
    let best = best.map(|(day, rest)| format!("{day},{rest}"));
    let rows = || done(&broker, &["sql", "--csv", "SELECT * FROM best-customers ORDER BY day, place"], "");
    assert_eq!(Vec::from_iter(until(rows, |rows| rows.contains(&third)).lines().skip(1)), best);

    // Order 2 is paid after exactly an hour, order 3 a minute too late, and order 1 never.
    apply_next("payments");
    let payments = [(30, 2), (41, 4), (42, 5), (43, 6), (71, 3), (DAY, 7)];
    send(&broker, "payments", &payments.map(|(minute, id)| (midnight + minute, json!({"id": id, "order_id": id}))));
    apply_next("unpaid-orders");
    expect(&broker, "unpaid-orders", &[json!({"id": 1, "total": 20}), json!({"id": 3, "total": 8})]);

    apply_next("customers");
    let addresses = ["Weir Road 2", "Mill Lane 1"];
    send(&broker, "customers", &addresses.map(|address| (midnight, json!({"id": 7, "address": address}))));
    apply_next("shipments");
    let shipments = orders(midnight)
        .map(|(_, order)| json!({"id": order["id"], "address": (order["customer"] == 7).then_some("Mill Lane 1")}));
    expect(&broker, "shipments", &shipments);

    assert_eq!(blocks.next(), None, "the page has a file that this test does not check");
}
