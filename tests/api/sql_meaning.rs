//! A query means what its author meant: names in any letter case, numbers in strings, primary keys and Flink's dialect.

use millrace_tests::patience;
use serde_json::json;

use crate::commands::Shell;
use crate::records_site::{Site, files, start, values};

const VISITS: [&str; 3] = [
    r#"{"URL":"/a","who":7,"ms":1,"Page":{"Title":"A"},"at":"2026-03-05T10:00:00"}"#,
    r#"{"url":"/a","who":"7","ms":2,"page":{"title":"B"},"at":"2026-03-05T10:00:01"}"#,
    r#"{"url":"/b","URL":"other","who":"007","ms":null,"page":{},"at":"2026-03-05T10:00:02"}"#,
];
const COLUMNS: &str = "visits=url TEXT, ms INT, page ROW<title TEXT>, at TIMESTAMP";
const WEEKS: &str = "TABLE(TUMBLE(TABLE visits, DESCRIPTOR(at), INTERVAL '7' DAY))";

fn furnish(site: &Site) {
    let people = "[topic]\nname = 'people'\n[topic.config]\n'cleanup.policy' = 'compact'";
    site.apply(&["[topic]\nname = 'visits'", "[topic]\nname = 'twins'", people]);
    VISITS.iter().for_each(|visit| site.put("visits", visit));
    site.put("twins", r#"{"Id":1,"ID":2}"#);
    site.post(
        "/v1/topics/people/produce",
        &json!({"key": {"text": "7"}, "value": {"text": r#"{"id":7,"name":"Ada"}"#}}),
    );
}

/// Returns the lines of the results as JSON, with spaces between them, or else what the command has printed as its error.
fn outcome(shell: &Shell, columns: &str, query: &str) -> String {
    let flag = if columns.is_empty() { String::new() } else { format!(" --columns {}", columns.replace(' ', "␣")) };
    let (_, out, err) = shell.run(&format!("sql --json{flag}"), query.as_bytes());
    let out = Vec::from_iter(String::from_utf8(out).unwrap().lines().map(str::to_owned)).join(" ");
    if out.is_empty() { err } else { out }
}

#[test]
fn queries_have_the_results_that_their_authors_meant() {
    let (broker, site) = start(&[]);
    furnish(&site);
    let shell = Shell::new(broker.http());
    let in_weeks = format!(
        "SELECT CAST(window_start AS DATE) AS d, avg(ms) AS a, regexp_replace(min(url), '.', '*') AS u FROM {WEEKS} \
         GROUP BY window_start, window_end"
    );
    let last = format!("SELECT last_value(ms) OVER (ORDER BY at) AS l FROM {WEEKS} ORDER BY ms");
    let by_key = "SELECT p.name, count(*) AS n FROM people p JOIN visits v ON v.who::TEXT = p.id::TEXT GROUP BY p.id";
    for (columns, query, expected) in [
        ("", "SELECT Url AS u, count(*) AS n FROM visits WHERE ms > 0 GROUP BY url", r#"{"u":"/a","n":2}"#),
        ("", r#"SELECT count("URL") AS n, max(url) AS u FROM visits"#, r#"{"n":2,"u":"/b"}"#),
        ("", "SELECT string_agg(page.TITLE, '') AS t FROM visits", r#"{"t":"AB"}"#),
        (COLUMNS, "SELECT count(url) AS n, string_agg(page.title, '') AS t FROM visits", r#"{"n":3,"t":"AB"}"#),
        ("", "SELECT id FROM twins", "the name `id` is ambiguous"),
        ("", "SELECT * EXCEPT (url, page, at), 0 AS WHO FROM visits WHERE ms = 1", r#"{"ms":1,"WHO":0}"#),
        ("", "SELECT ms, page.* FROM visits WHERE ms = 1", r#"{"ms":1,"Title":"A"}"#),
        (COLUMNS, "SELECT (page).* FROM visits WHERE ms = 1", r#"{"title":"A"}"#),
        ("", "SELECT count(*) AS n FROM visits v JOIN people p ON v.who = p.id", r#"{"n":2}"#),
        ("", "SELECT count(*) AS n FROM visits WHERE who IN (SELECT id FROM people)", r#"{"n":2}"#),
        ("", "SELECT count(*) AS n FROM (SELECT who AS id FROM visits) v JOIN people USING (id)", r#"{"n":2}"#),
        (
            "",
            "SELECT count(*) AS n FROM visits v WHERE NOT EXISTS (SELECT FROM people p WHERE p.id = v.who)",
            r#"{"n":1}"#,
        ),
        ("", "SELECT (SELECT count(*) FROM visits v WHERE v.who = p.id) AS n FROM people p", r#"{"n":2}"#),
        (
            "",
            "SELECT count(*) AS n FROM visits v JOIN people FOR SYSTEM_TIME AS OF PROCTIME() p ON v.who = p.id",
            r#"{"n":2}"#,
        ),
        ("people=id INT PRIMARY KEY, name TEXT", by_key, r#"{"name":"Ada","n":2}"#),
        ("", by_key, "primary key"),
        ("", "SELECT approx_percentile(0.99, 0.01) WITHIN GROUP (ORDER BY ms) AS p FROM visits", r#"{"p":2"#),
        (COLUMNS, &in_weeks, r#"{"d":"2026-03-05","a":1,"u":"**"}"#),
        (COLUMNS, &last, r#"{"l":2} {"l":1} {"l":2}"#),
    ] {
        let found = outcome(&shell, columns, query);
        assert!(found.contains(expected), "{query}: {found}");
    }

    // The results of `*` have the spelling of their records, also for the next query.
    let copy =
        "[topic]\nname = 'copy'\nquery = 'SELECT * FROM visits WHERE ms = 1'\n[columns]\nvisits = 'url TEXT, ms INT'";
    site.apply(&[copy, "[topic]\nname = 'urls'\nquery = 'SELECT url FROM copy'"]);
    let read = || values(&site.get("/v1/topics/urls/records")["records"]);
    assert_eq!(patience::until(read, |rows| !rows.is_empty()), [r#"{"url":"/a"}"#]);

    // A mask of `url` misses `URL`, so the query after it must not find that.
    site.apply(&["[topic]\nname = 'masked'\nkind = 'view'\nof = 'visits'\n\
        [[plugin]]\nuse = 'mask-fields'\nstage = 'fetch'\nconfig = { fields = ['url', 'page.title'] }\n\
        [[plugin]]\nstage = 'fetch'\nquery = 'SELECT url, page.title, MS WHERE ms = 1'"]);
    assert_eq!(outcome(&shell, "", "SELECT * FROM masked"), r#"{"url":null,"title":null,"MS":1}"#);

    let file = format!("[topic]\nname = 'weeks'\nquery = \"SELECT url FROM {WEEKS}\"");
    let notes = site.post("/v1/plan", &files(&[&file]))["queries"][0]["notes"].to_string();
    assert!(notes.contains("the dialect of Flink"), "{notes}");
}
