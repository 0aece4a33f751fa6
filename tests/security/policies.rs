//! The rights for policies and for hook files.

use millrace_tests::guests::guest;
use serde_json::{Value, json};

use crate::site::{Site, basic, files, send_bytes};

const MASK: &str = "[[plugin]]\nuse = 'mask-fields'\nconfig = { fields = ['email'] }\nlimits = { time = '5s' }\n";
const QUOTE: &str = "[[plugin]]\nuse = 'dynamic'\nconfig = { quote = true }\nlimits = { time = '5s' }\n";

fn policy(name: &str, topic: &str, rest: &str) -> String {
    format!("[policy]\nname = '{name}'\ntopics = ['{topic}']\n{rest}")
}

#[test]
fn a_user_needs_a_right_for_a_policy_and_cannot_touch_or_precede_that_of_an_administrator() {
    let site = Site::start();
    site.create(&["customers.eu"]);
    site.push_dynamic();
    site.apply("admin", &[&policy("mask", "customers.*", MASK)]);
    let own = policy("team", "customers.eu", &format!("order = -100\n{QUOTE}"));
    let lacks = |text: &str, right: &str| site.lacks("alice", "POST /v1/apply", &files(&[text]), right);

    site.grant("alice", &["all topic customers.*"]);
    lacks(&own, "DESCRIBE on the policy \"team\"");
    site.lacks("alice", "DELETE /v1/policies/mask", &Value::Null, "DELETE on the policy \"mask\"");
    assert_eq!(site.get("alice", "/v1/policies"), json!([]));
    assert_eq!(site.get("alice", "/v1/topics/customers.eu")["info"]["policies"][0]["name"], "mask");

    site.grant("alice", &["all policy *", "read topic customers.eu", "write topic customers.eu"]);
    lacks(&own, "ALTER_CONFIGS on the topic \"customers.eu\"");
    site.grant("alice", &["all policy *", "all topic *"]);
    lacks(&policy("team", "customers.*", QUOTE), "ALTER on the cluster (for a policy with * in its topics)");
    lacks(&policy("mask", "customers.eu", QUOTE), "ALTER on the cluster (for a policy of the administrators)");
    lacks(&policy("team", "customers.eu", &format!("owner = 'node'\n{QUOTE}")), "ALTER on the cluster");
    site.lacks("alice", "DELETE /v1/policies/mask", &Value::Null, "ALTER on the cluster");
    let shadow = json!({"bundle": files(&[&policy("mask", "customers.eu", QUOTE)]), "time_ms": 1});
    site.lacks("alice", "POST /v1/topics/customers.eu/shadow", &shadow, "ALTER on the cluster");

    site.apply("alice", &[&own]);
    site.produce("alice", "customers.eu", r#"{"bad":1,"email":"ada@example.com"}"#, "");
    let refusals = site.get("alice", "/v1/topics/customers.eu/refusals").to_string();
    assert!(refusals.contains("***") && !refusals.contains("ada@"), "{refusals}");
    let exported = site.get("admin", "/v1/export")["bundle"].take();
    assert!(exported.to_string().contains("owner = \\\"User:alice\\\""), "{exported}");
    assert_eq!(site.ok("admin", "POST /v1/plan", &exported)["differences"], json!([]));

    site.ok("alice", "DELETE /v1/policies/team", &Value::Null);
    for change in ["policy mask: create topics: customers.*", "delete-policy"] {
        site.await_text("/v1/topics/__millrace_audit/records?limit=500", change);
    }
}

#[test]
fn a_user_neither_undoes_nor_overhears_the_policy_of_another_and_gets_no_veto() {
    let site = Site::start();
    site.create(&["customers.eu"]);
    site.apply("admin", &["[topic]\nname = 'table'\nconfig = { 'cleanup.policy' = 'compact' }"]);
    site.push_dynamic();
    site.grant("alice", &["all topic customers.eu", "read topic table", "all policy own"]);
    site.grant("bob", &["all topic customers.eu", "all policy team"]);
    site.apply("bob", &[&policy("team", "customers.eu", &format!("{QUOTE}{MASK}"))]);
    let lacks = |rest: &str, right| {
        site.lacks("alice", "POST /v1/apply", &files(&[&policy("own", "customers.eu", rest)]), right)
    };
    lacks("[[plugin]]\nuse = 'rename-fields'\nconfig.fields.email = 'mail'\n", "ALTER on the policy \"team\"");
    lacks("order = 1\n[[plugin]]\nuse = 'enrich'\ntable.topic = 'table'\n", "ALTER_CONFIGS on the topic \"table\"");

    site.produce("admin", "customers.eu", r#"{"bad":1,"email":"ada@example.com"}"#, "");
    for report in ["refusals", "logs"] {
        let path = format!("/v1/topics/customers.eu/{report}");
        site.await_text(&path, "ada@");
        let sees = |user| site.get(user, &path).to_string().contains("ada@");
        assert_eq!(["alice", "bob"].map(sees), [false, true], "{report}");
    }
    site.ok("bob", "DELETE /v1/policies/team", &Value::Null);
    assert!(!site.get("alice", "/v1/topics/customers.eu/logs").to_string().contains("ada@"));
}

#[test]
fn only_an_administrator_changes_hooks_and_their_secrets_stay_hidden() {
    let site = Site::start();
    let admin = basic("admin", "admin-password");
    for name in ["relay-admit", "relay-secrets"] {
        assert_eq!(send_bytes(&site.0, &format!("PUT /v1/plugins/{name}/1.0.0"), &admin, &guest(name)).0, 200);
    }
    let stored = site.get("admin", "/v1/plugins?search=relay-admit");
    assert_eq!(stored[0]["hook"], "admit", "{stored}");
    let hook =
        "[hook]\nname = 'rules'\nuse = 'relay-admit'\nconfig = { address = '127.0.0.1:1', password = 'hunter2' }\n";
    site.grant("alice", &["describe-configs cluster", "all topic *", "all plugin *", "all policy *"]);
    site.lacks("alice", "POST /v1/apply", &files(&[hook]), "ALTER on the cluster (for hooks)");
    let refusal = |texts: &[&str]| site.ask("admin", "POST /v1/apply", &files(texts)).1.to_string();
    assert!(refusal(&[&hook.replace("relay-admit", "mask-fields")]).contains("is no hook"));
    let secrets = hook.replace("relay-admit", "relay-secrets");
    assert!(refusal(&[&secrets]).contains("must begin with `vault` or `secret`"));
    let user = policy("p", "*", &MASK.replace("'email'", "'${vault:a:b}'"));
    assert!(refusal(&[&secrets.replace("rules", "vault"), &user]).contains("first run `millrace apply 0.toml`"));
    assert_eq!(site.get("alice", "/v1/hooks"), json!([]));

    let applied = site.apply("admin", &[hook]);
    let exported = site.get("admin", "/v1/export")["bundle"].take();
    let listed = site.get("alice", "/v1/hooks");
    assert_eq!(listed[0]["kind"], "admit");
    assert!([&applied, &exported, &listed].iter().all(|shown| !shown.to_string().contains("hunter2")));
    assert_eq!(site.ok("admin", "POST /v1/plan", &exported)["differences"], json!([]));
    assert!(
        site.ask("admin", "DELETE /v1/plugins/relay-admit/1.0.0", &Value::Null)
            .1
            .to_string()
            .contains("the hook rules runs")
    );

    site.lacks("alice", "DELETE /v1/hooks/rules", &Value::Null, "ALTER on the cluster");
    site.lacks("bob", "GET /v1/hooks", &Value::Null, "DESCRIBE_CONFIGS on the cluster");
    site.ok("admin", "DELETE /v1/hooks/rules", &Value::Null);
    site.ok("admin", "DELETE /v1/plugins/relay-admit/1.0.0", &Value::Null);
    site.await_text("/v1/topics/__millrace_audit/records?limit=500", "delete-hook");
}
