//! The query of a topic acts with the rights of its owner, and shows its sources to nobody who may not read them.

use crate::site::{Site, files, with_removals};
use serde_json::{Value, json};

const ON_SALARIES: &str = "READ on the topic \"salaries\"";
const TOTALS: &str = "[topic]\nname = 'totals'\nquery = '''SELECT sum(n::int) AS total
    FROM (SELECT n FROM orders UNION ALL SELECT n FROM salaries)'''\n[query]\non-fault = 'drop'";

#[test]
fn a_query_needs_its_sources_while_it_runs_and_so_does_everything_that_shows_their_records() {
    let site = Site::start();
    site.create(&["orders", "totals"]);
    site.apply("admin", &["[topic]\nname = 'salaries'\nconfig = { 'cleanup.policy' = 'compact' }"]);
    let others = ["all topic totals", "all topic orders", "all topic __*"];
    let all = ["all topic totals", "read topic orders", "read topic salaries"];
    site.grant("bob", &others);
    site.lacks("bob", "POST /v1/apply", &files(&[TOTALS]), ON_SALARIES);
    site.grant("bob", &["alter-configs topic totals", all[1], all[2]]);
    site.lacks("bob", "POST /v1/apply", &files(&[TOTALS]), "WRITE on the topic \"totals\"");
    site.grant("bob", &all);
    site.apply("bob", &[TOTALS]);
    site.produce("admin", "orders", r#"{"n": "many"}"#, "");
    site.await_text("/v1/topics/totals/refusals", "orders/0@0");

    site.grant("bob", &others);
    site.await_problem("right-missing", &format!("User:bob lacks {ON_SALARIES}"));
    site.produce("admin", "salaries", r#"{"n": 987654321}"#, "");
    site.lacks("bob", "GET /v1/topics/totals/refusals", &Value::Null, ON_SALARIES);
    assert_eq!(site.get("bob", "/v1/topics/orders/refusals")["refusals"], json!([]));
    let topics = site.get("admin", "/v1/topics");
    let names = topics.as_array().unwrap().iter().map(|topic| topic["name"].as_str().unwrap());
    let internal = Vec::from_iter(names.filter(|name| name.starts_with("__") && name.contains("totals")));
    assert!(internal.len() >= 3, "{internal:?}");
    for name in internal {
        assert_eq!(site.ask("bob", &format!("GET /v1/topics/{name}/records"), &Value::Null).0, 403, "{name}");
    }
    assert!(!site.get("bob", "/v1/topics/totals/records").to_string().contains("987654321"));
    site.grant("bob", &all);
    site.await_text("/v1/topics/totals/records", "987654321");

    // All rights on a source give none on the query.
    site.grant("bob", &["all topic orders"]);
    assert!(!site.get("bob", "/v1/topics/orders").to_string().contains("totals"));
    let steps = site.get("admin", "/v1/attachments?topic=totals");
    let steps = steps["attachments"].as_array().unwrap().iter().map(|step| &step["info"]["follow"]);
    let name = steps.filter(|it| it["query"]["source"] == "orders").find_map(|it| it["name"].as_str()).unwrap();
    let (_, answer) = site.ask("bob", &format!("POST /v1/topics/orders/plugins/{name}"), &json!("pause"));
    assert!(answer.to_string().contains("orders has no plugin"), "{answer}");
}

#[test]
fn the_reasons_of_withheld_rows_need_the_sources_of_their_query() {
    let site = Site::start();
    let share = "[topic]\nname = 'share'\nquery = 'SELECT 1 / count(*) AS n FROM salaries'";
    site.apply("admin", &["[topic]\nname = 'salaries'", share]);
    site.await_problem("rows-withheld", "division by zero");
    for (rights, sees_reason) in
        [(&["all topic share"][..], false), (&["all topic share", "read topic salaries"], true)]
    {
        site.grant("bob", rights);
        let problems = site.get("bob", "/v1/problems").to_string();
        assert!(problems.contains("rows-withheld"), "{problems}");
        assert_eq!(problems.contains("division by zero"), sees_reason, "{problems}");
    }
}

#[test]
fn late_rows_need_every_topic_that_their_query_has_ever_read() {
    const LATE: &str = "GET /v1/topics/__late.daily.query/records";
    let site = Site::start();
    site.apply("admin", &["[topic]\nname = 'salaries'\npartitions = 1", "[topic]\nname = 'orders'"]);
    let daily = |source: &str, from: &str| {
        format!(
            "[topic]\nname = 'daily'\nconfig = {{ 'retention.ms' = -1 }}\n\
             query = \"SELECT sum(n) AS n FROM TUMBLE({source}, at, INTERVAL '1' DAY) GROUP BY window_start\"\n\
             [query]\ngrace = '1s'\nfrom = '{from}'\n[columns]\n{source} = 'at TIMESTAMPTZ, n BIGINT'"
        )
    };
    site.apply("admin", &[&daily("salaries", "beginning")]);
    site.produce("admin", "salaries", r#"{"n": 1, "at": "2026-01-05T00:00:00Z"}"#, "");
    site.produce("admin", "salaries", r#"{"n": 987654321, "at": "2026-01-01T00:00:00Z"}"#, "");
    site.await_problem("records-late", "__late.daily.query");
    site.ok("admin", "POST /v1/apply", &with_removals(&[&daily("orders", "now")]));

    let others = ["all topic daily", "all topic orders", "all topic __*"];
    site.grant("bob", &others);
    assert_eq!(site.ask("bob", LATE, &Value::Null).0, 403);
    site.grant("bob", &[others[0], others[1], others[2], "read topic salaries"]);
    assert!(site.ok("bob", LATE, &Value::Null).to_string().contains("987654321"));
}
