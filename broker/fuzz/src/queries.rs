//! The text of a query. The planner computes constant expressions, so this also reaches the functions and the parsers of
//! their arguments. It runs on a thread of its own, whose memory only libFuzzer limits.

use millrace_sql::{Catalog, Place, Plan, Program, Request, Settings, Source, SqlError, Stage, parse_columns};
use std::sync::LazyLock;
use std::time::Duration;

const COLUMNS: &str = "id INT, name TEXT, price NUMERIC(9, 2), at TIMESTAMPTZ, items ROW<sku TEXT, n INT>[]";

/// `s` is a stream with [`COLUMNS`], and `t` a table of plain JSON.
const QUERIES: [&str; 14] = [
    "SELECT * EXCEPT (name), price * 2 AS price, _headers ->> 'a' AS _key WHERE name = current_user -- own rows",
    "SELECT item.sku, place FROM s, UNNEST(items) WITH ORDINALITY AS i (item, place) ORDER BY 2 DESC LIMIT 3 OFFSET 1",
    "SELECT t.a, avg(price) FROM HOP(s, at, INTERVAL '1' HOUR, INTERVAL '2' HOUR) s JOIN t USING (id) GROUP BY 1, window_end",
    "SELECT count(DISTINCT name) FROM SESSION(s PARTITION BY (id), INTERVAL '5' MINUTE) GROUP BY id, window_start",
    "SELECT a.id FROM s a FULL JOIN s b ON a.id = b.id AND b.at BETWEEN a.at AND a.at + INTERVAL '1' HOUR",
    "SELECT lag(t.a, 2) OVER (ORDER BY s.at) FROM s LEFT JOIN t FOR SYSTEM_TIME AS OF s.at ON t.id = s.id",
    "WITH u AS (SELECT id FROM s UNION SELECT id::int FROM t) SELECT * FROM u QUALIFY row_number() OVER (ORDER BY id) < 3",
    "SELECT sum(id) FILTER (WHERE id > 0) FROM s WHERE NOT EXISTS (SELECT 1 FROM t WHERE t.a = s.id) HAVING count(*) > 1",
    "SELECT round(1e20 / 7.5, -2), power(2.5, 9), 9223372036854775807 % -1, sqrt(2::real), 1.5::numeric(4, 3) FROM s",
    r"SELECT regexp_replace('añb 12', '(\w+|b){1,3} [^a-z]*$', '\1', 'gi'), 'a%' ILIKE '_\%', lpad('é', 9, 'xy') FROM s",
    "SELECT to_char(TIMESTAMPTZ '2024-03-31 02:30:00.5+01' AT TIME ZONE 'Asia/Tokyo', 'YYYY-Mon-DD HH24:MI') FROM s",
    "SELECT date_trunc('week', DATE '2024-02-29' + INTERVAL '1 year -2 days 03:04' * 1.5), to_timestamp(1e9) FROM s",
    r#"SELECT '{"a": [1e3, null, "\u00e9"]}'::json -> 'a' ->> -1, (ARRAY[1, NULL])[2], '{1,2}'::int[] FROM s"#,
    r"SELECT CASE WHEN 1 IN (2, NULL) THEN substring('añb' FROM -1 FOR 4) ELSE encode('\x00ff'::bytea, 'base64') END FROM s",
];

static CATALOG: LazyLock<Catalog> = LazyLock::new(|| {
    let stream = Source { columns: Some(parse_columns(COLUMNS).unwrap()), ..Source::default() };
    let table = Source { is_table: true, ..Source::default() };
    Catalog { sources: [("s".to_owned(), stream), ("t".to_owned(), table)].into(), ..Catalog::default() }
});

/// Plans a query for each kind of place, and for a topic also with a grace period.
fn plans(text: &str) -> [Result<Plan, SqlError>; 4] {
    let attached = Place::Attached { topic: "s".to_owned(), stage: Stage::Produce };
    let second = Some(Duration::from_secs(1));
    let uses =
        [(attached, None), (Place::Topic, None), (Place::Topic, second), (Place::AdHoc { follows: false }, None)];
    uses.map(|(place, grace)| {
        let settings = Settings { grace, ..Settings::default() };
        millrace_sql::plan(Request { text, place: &place, settings: &settings, catalog: &CATALOG })
    })
}

/// An error is one line about a place in the text, and the plugins can read the config of each step.
pub(crate) fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let check_error = |error: SqlError| {
        assert!(error.line <= text.split(['\n', '\r']).count() && error.column <= text.len() + 1, "{error}");
        assert!(!error.message.is_empty() && !error.message.contains(char::is_control), "{error}");
    };
    parse_columns(&text).map_or_else(check_error, drop);
    if let Err(error) = millrace_sql::topics(&text) {
        return check_error(error);
    }
    for planned in plans(&text) {
        planned.map_or_else(check_error, check_configs);
    }
}

fn check_configs(plan: Plan) {
    for step in plan.tasks.into_iter().flat_map(|task| task.steps) {
        if let Program::Sql(config) = &step.program {
            let read = serde_json::from_str(&serde_json::to_string(config).unwrap()).unwrap();
            assert_eq!(Program::Sql(read), step.program);
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    for query in QUERIES {
        let all = plans(query);
        assert!(all.iter().any(Result::is_ok), "{query}: {all:?}");
    }
    QUERIES.into_iter().chain([COLUMNS]).map(Vec::from).collect()
}
