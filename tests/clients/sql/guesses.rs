//! What a query must guess about plain JSON is right, or is said.

use super::*;
use serde_json::json;

#[test]
fn a_name_that_no_record_has_is_reported_also_if_it_is_declared_or_nested() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("visits", "")]);
    produce(&broker, "visits", &[json!({"userId": 1, "address": {"City": "Oslo"}, "before": null})]);
    let declared = ["--columns", "visits=user_id INT, address ROW<town TEXT, zip TEXT>"];
    let said = ask(&broker, "SELECT user_id, address.town FROM visits", &declared).1;
    has(&said, &["the field user_id in", "the field address.town in"]);
    has(
        &ask(&broker, "SELECT 1 AS one FROM visits WHERE address.town = 'Oslo'", &[]).1,
        &["the field address.town in"],
    );
    // A name in quotes is exact, also behind one without.
    let said = ask(&broker, r#"SELECT "USERID", address."city" FROM visits"#, &[]).1;
    has(&said, &["the field USERID in", "the field address.city in"]);
    let said = ask(&broker, "SELECT USERID, address.city, before.id FROM visits", &[]).1;
    assert!(!said.contains("has not found"), "{said}");
}

#[test]
fn a_name_that_no_element_of_an_array_has_is_reported() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("carts", "")]);
    produce(&broker, "carts", &[json!({"items": [{"sku": 1}, {"sku": 2, "price": 3}], "buyer": {"name": "Ada"}})]);
    let declared = ["--columns", "carts=items ROW<sku INT, price INT, cost INT>[]"];
    for (query, flags) in [
        ("SELECT item.NAME FROM carts, UNNEST(items) AS item", &[][..]),
        ("SELECT item.NAME FROM carts, UNNEST(items) AS item", &declared),
        ("SELECT items[1].NAME FROM carts", &[]),
    ] {
        has(&ask(&broker, &query.replace("NAME", "cost"), flags).1, &["the field items.cost in"]);
        let said = ask(&broker, &query.replace("NAME", "price"), flags).1;
        assert!(!said.contains("the field items.price in"), "{query}: {said}");
    }
    has(&ask(&broker, "SELECT buyer ->> 'Name' FROM carts", &[]).1, &["the field buyer.Name in"]);
}

#[test]
fn a_number_is_no_time_in_1970_and_two_times_are_not_compared_as_text() {
    let Some(broker) = start() else { return };
    apply(&broker, &[("invoices", "")]);
    let times = json!({"days": 20_484, "digits": 20_260_131, "seconds": 1_769_817_600, "millis": 1_769_817_600_000_i64,
        "paid": "2026-01-31T01:00:00+01:00", "due": "2026-01-31T00:00:00Z"});
    produce(&broker, "invoices", &[times]);
    for field in ["days", "millis"] {
        let query = format!(
            "SELECT {field}::date AS day FROM invoices WHERE {field} > DATE '2026-01-01' AND {field} < '2026-02-01'"
        );
        assert_eq!(ask(&broker, &query, &[]).0, [json!({"day": "2026-01-31"})], "{field}");
    }
    has(&ask(&broker, "SELECT seconds::date FROM invoices", &[]).1, &["seems to count seconds; write to_timestamp"]);
    has(&ask(&broker, "SELECT days::timestamptz FROM invoices", &[]).1, &["seems to count days; write FIELD::DATE"]);
    has(&ask(&broker, "SELECT paid = due FROM invoices", &[]).1, &["two spellings of one time"]);
    has(&ask(&broker, "SELECT digits::date FROM invoices", &[]).1, &["seems to be a date such as 20260131"]);
    assert_eq!(
        ask(&broker, "SELECT to_date(digits::TEXT, 'YYYYMMDD') AS day FROM invoices", &[]).0,
        [json!({"day": "2026-01-31"})]
    );
    let due = "'2026-01-31T00:00:00Z'";
    let query = format!(
        "SELECT paid = {due} AS same, paid <> {due} AS other, paid IN ('none', {due}) AS listed, paid::TEXT = {due} AS spelt, \
         days = {due} AS number FROM invoices"
    );
    let expected = json!({"same": true, "other": false, "listed": true, "spelt": false, "number": false});
    assert_eq!(ask(&broker, &query, &[]).0, [expected]);
}
