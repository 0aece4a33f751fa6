//! What the queries of topic files show to different users.

use crate::site::{Site, files};

#[test]
fn a_view_has_the_rows_of_each_tenant_and_a_plan_shows_nothing_of_its_source() {
    let site = Site::start();
    site.create(&["payments"]);
    let view = |name: &str, sql: &str| {
        format!(
            "[topic]\nname = '{name}'\nkind = 'view'\nof = 'salaries'\n[[plugin]]\nstage = 'fetch'\nquery = '{sql}'"
        )
    };
    let topic = |name: &str, sql: &str| format!("[topic]\nname = '{name}'\nquery = '{sql}'");
    let salaries = topic("salaries", "SELECT tenant, bonus FROM payments");
    site.apply("admin", &[&salaries, &view("own", "SELECT bonus WHERE tenant = current_user")]);
    let tenants = [("alice", "111222333", "444555666"), ("bob", "444555666", "111222333")];
    for (tenant, bonus, _) in tenants {
        site.grant(tenant, &["read topic own", "all topic mine", "read topic salarie"]);
        site.produce("admin", "payments", &format!(r#"{{"tenant": "{tenant}", "bonus": {bonus}}}"#), "");
        site.await_text("/v1/topics/salaries/records", bonus);
    }
    for (tenant, own, other) in tenants {
        let rows = site.get(tenant, "/v1/topics/own/records").to_string();
        assert!(rows.contains(own) && !rows.contains(other), "{tenant}: {rows}");
    }

    for file in [topic("mine", "SELECT bonsu FROM salaries"), view("mine", "SELECT bonsu")] {
        site.lacks("bob", "POST /v1/plan", &files(&[&file]), "READ on the topic \"salaries\"");
    }
    site.lacks(
        "bob",
        "POST /v1/plan",
        &files(&[&topic("mine", "SELECT * FROM absent")]),
        "READ on the topic \"absent\"",
    );
    let misspelled = files(&[&topic("mine", "SELECT * FROM salarie")]);
    let suggests = |user| site.ask(user, "POST /v1/plan", &misspelled).1.to_string().contains("salaries");
    assert_eq!([suggests("admin"), suggests("bob")], [true, false]);
}
