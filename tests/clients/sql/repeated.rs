//! Subqueries that a query has twice. `python/pipelines` compares generated cases with `DuckDB`.

use super::*;
use serde_json::json;

#[test]
fn a_name_from_with_that_is_used_twice_has_one_state_also_after_a_restart() {
    let Some(mut broker) = start() else { return };
    let query = "WITH totals AS (SELECT shop, sum(n) AS total FROM sales GROUP BY shop) \
                 SELECT shop, total FROM totals WHERE total = (SELECT max(total) FROM totals)";
    apply(&broker, &[("sales", "partitions = 2"), ("best", &format!("partitions = 2\nquery = '{query}'"))]);
    let steps = done(&broker, &["sql", query, "--explain"], "");
    assert_eq!(steps.matches("from sales").count(), 1, "{steps}");
    let sale = |shop: &str, n: i64| json!({"shop": shop, "n": n});
    for (sales, best, total) in [([sale("a", 5), sale("b", 3)], "a", 5), ([sale("b", 4), sale("a", 1)], "b", 7)] {
        produce(&broker, "sales", &sales);
        let expected = [json!({"shop": best, "total": total})];
        until(|| ask(&broker, "SELECT shop, total FROM best", &[]).0, |rows| *rows == expected);
        assert_eq!(ask(&broker, query, &[]).0, expected);
        broker.kill();
        broker.restart();
    }
}
