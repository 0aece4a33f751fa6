//! The counters of the plugins in the test that counts flights through kills: read = written + filtered + late + dead letters + dropped.

use crate::aggregates::read;
use millrace_tests::patience::until;
use millrace_tests::rest;
use serde_json::Value;

/// The key of the records that are produced after the last kill.
const KEY: &str = "after the kills";

/// The topic, the plugin and the outputs of each attachment.
const ATTACHMENTS: [(&str, &str, &[&str]); 4] = [
    ("flights", "count-by-window@", &["counts"]),
    ("flights", "route-by-field@", &["newark", "others"]),
    ("flights", "enrich@", &["enriched"]),
    ("counts", "enrich@", &["named"]),
];

/// Returns for each attachment its lag, the records that it has read, and their results. Checks that its counters add up.
fn counters(http: u16) -> [(Option<u64>, [u64; 2]); 4] {
    let answer = || serde_json::from_str::<Value>(&rest::call(http, "GET", "/v1/usage", None)?.1).ok();
    let is_complete = |usage: &Value| usage["unanswered"].is_null();
    let usage = until(answer, |usage| usage.as_ref().is_some_and(is_complete)).unwrap();
    ATTACHMENTS.map(|(topic, plugin, _)| {
        let is_it = |one: &&Value| one["topic"] == topic && one["plugin"].as_str().unwrap().starts_with(plugin);
        let one = usage["attachments"].as_array().unwrap().iter().find(is_it).unwrap();
        let count = |name: &str| one["balance"][name].as_u64().unwrap_or_else(|| panic!("{name} in {one}"));
        let outcomes = ["written", "filtered", "late", "dead_letters", "dropped"].map(count);
        assert_eq!(count("read"), outcomes.iter().sum::<u64>(), "{one}");
        assert!(plugin == "count-by-window@" || count("written") == count("results"), "{one}");
        (one["lag"].as_u64(), [count("read"), count("results")])
    })
}

/// Checks that the counters add up. A kill resets them, so they are compared with the topics for further records: `produce` sends some with a key
/// to `flights`, and returns their number.
pub fn expect_sums(bootstrap: &str, http: u16, produce: impl FnOnce(&str) -> usize) {
    until(|| counters(http), |all| all.iter().all(|(lag, _)| *lag == Some(0)));
    let before = counters(http);
    let produced = produce(KEY) as u64;
    let stored = |topic: &&str| {
        // These records also close the window of the last one before them.
        let is_new = |key: &str| key == KEY || key == "closes all windows" && ["counts", "named"].contains(topic);
        read(bootstrap, topic).iter().filter(|(key, _)| is_new(key)).count() as u64
    };
    let counted_and_stored = || {
        let all = ATTACHMENTS.iter().zip(before).zip(counters(http));
        Vec::from_iter(all.map(|(((topic, _, outputs), (_, before)), (_, now))| {
            let read = if *topic == "flights" { produced } else { stored(topic) };
            ([now[0] - before[0], now[1] - before[1]], [read, outputs.iter().map(stored).sum()])
        }))
    };
    until(counted_and_stored, |all| all.iter().all(|(counted, stored)| counted == stored && stored[1] > 0));
}
