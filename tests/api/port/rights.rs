//! A response shows nothing that the route for that thing would refuse.

use super::{ADMIN, start};
use crate::records_site::Site;
use serde_json::{Value, json};

#[test]
fn neither_a_change_nor_an_export_shows_configs_that_the_caller_may_not_describe() {
    let node = start("[security]\nlogin = ['password']");
    let admin = Site(node.port("http"), format!("{ADMIN}\r\n"));
    admin.post("/v1/topics", &json!({"name": "orders", "configs": {"retention.ms": "123456789"}}));
    assert_eq!(admin.ask("PUT", "/mode/salaries", &json!({"mode": "READONLY"})).0, 200);
    let acls = [
        ("allow", "alter-configs", "topic", "orders"),
        ("deny", "describe-configs", "topic", "orders"),
        ("allow", "describe-configs", "cluster", "kafka-cluster"),
    ];
    let acls = acls.map(|(permission, operation, resource, name)| {
        let rule = json!({"principal": "User:bob", "host": "*", "operation": operation, "permission": permission});
        json!({"resource": resource, "pattern": "literal", "name": name, "rule": rule})
    });
    let credentials = admin.post("/v1/credentials", &json!({"password": "bob-password"}))["credentials"].take();
    admin.post("/v1/access", &json!({"add-user": {"name": "bob", "credentials": credentials, "acls": acls}}));

    let change = json!({"set": {"retention.ms": "5000"}, "dry_run": true});
    let sees = |site: &Site| {
        let has = |body: Value, text: &str| body.to_string().contains(text);
        [has(site.post("/v1/topics/orders/configs", &change), "123456789"), has(site.get("/v1/export"), "salaries")]
    };
    assert_eq!([sees(&admin), sees(&admin.of("bob"))], [[true; 2], [false; 2]]);
}
