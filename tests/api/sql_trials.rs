//! The query of a topic file before it is applied: `millrace plugin test`, `replay`, `shadow`, `dev` and trials.

use serde_json::{Value, json};

use crate::commands::Shell;
use crate::records_site::{files, start};

const TYPED: &str =
    "[topic]\nname = 'orders'\n[topic.config]\n'millrace.value.format' = 'registry'\n[[schema]]\npath = 'order.avsc'\n";
const SCHEMA: &str =
    r#"{"type":"record","name":"Order","fields":[{"name":"shop","type":"int"},{"name":"n","type":"int","default":4}]}"#;

fn sample(topic: &str, timestamp: i64, value: &str) -> Value {
    json!({"topic": topic, "key": "k", "timestamp": timestamp, "value": value, "caller": {"name": "ann"}})
}

/// Tests a file twice: to write its results, and to compare them. Returns their lines, without the escapes of their values.
fn results(shell: &Shell, name: &str, file: &str, samples: &[Value]) -> Vec<String> {
    let dir = shell.dir.path().join("test").join(name);
    std::fs::create_dir_all(&dir).unwrap();
    shell.write(&format!("{name}.toml"), file);
    // An editor on Windows saves the samples like this.
    let lines = String::from_iter(samples.iter().map(|it| format!("{it}\r\n")));
    shell.write(&format!("test/{name}/input.jsonl"), &format!("\u{feff}{lines}\r\n"));
    shell.done(&format!("plugin test {name}.toml --update"));
    assert!(shell.done(&format!("plugin test {name}.toml")).contains("as expected"));
    std::fs::read_to_string(dir.join("expected.jsonl")).unwrap().lines().map(|it| it.replace("\\\"", "")).collect()
}

#[track_caller]
fn assert_have(results: &[String], parts: &[&str]) {
    assert!(
        results.len() == parts.len() && results.iter().zip(parts).all(|(it, part)| it.contains(part)),
        "{results:#?}"
    );
}

#[test]
fn queries_are_tested_without_a_broker_with_the_types_and_tables_of_their_directory() {
    let shell = Shell::new(0);
    shell.write("order.avsc", SCHEMA);
    shell.write("shops.toml", "[topic]\nname = 'shops'\n[topic.config]\n'cleanup.policy' = 'compact'");
    let (good, bad) = (r#"{"shop":1}"#, r#"{"shop":1,"n":0}"#);
    let attached = format!("{TYPED}[[plugin]]\nstage = 'produce'\nquery = 'SELECT shop, 9 / n AS n WHERE shop = 1'");
    let samples = [good, bad, r#"{"shop":2}"#].map(|value| sample("orders", 1, value));
    assert_have(&results(&shell, "orders", &attached, &samples), &["{shop:1,n:2}", "division by zero", "dropped"]);
    let view = "[topic]\nname = 'view'\nkind = 'view'\nof = 'orders'\n[topic.config]\n'millrace.value.format' = 'json'\n\
                [[plugin]]\nstage = 'fetch'\nquery = \"SELECT n, current_user || '${env:PATH}' AS me\"";
    assert_have(&results(&shell, "view", view, &samples[..1]), &["{n:4,me:ann${env:PATH}}"]);

    let sums = "[topic]\nname = 'sums'\nquery = '''\nSELECT s.name, sum(9 / o.n) AS total FROM TUMBLE(orders, INTERVAL '1' MINUTE) o\n\
                JOIN shops FOR SYSTEM_TIME AS OF PROCTIME() s ON s.id = o.shop GROUP BY s.name, window_start'''\n\
                [query]\ngrace = '1s'";
    let mut samples = vec![sample("shops", 900_000, r#"{"id":1,"name":"a"}"#)];
    samples.extend(
        [(1, good), (2, bad), (3, good), (70_000, good), (4, good)].map(|(time, it)| sample("orders", time, it)),
    );
    let expected =
        ["dropped", "dropped", "division by zero", "dropped", "{name:a,total:4}", "late", "{name:a,total:2}"];
    assert_have(&results(&shell, "sums", sums, &samples), &expected);
    for (changed, said) in
        [("8 + o.n", "results are not those of"), ("s.nmae", "the field nmae"), ("o.shp", "sums.toml:4:")]
    {
        shell.write("sums.toml", &sums.replace("9 / o.n", changed));
        let (code, _, err) = shell.run("plugin test sums.toml", b"");
        assert!(code == 1 && err.contains(said), "{err}");
    }
}

#[test]
fn an_attached_query_is_replayed_shadowed_tried_and_developed() {
    let (broker, site) = start(&[]);
    let file = |factor: i32| {
        format!(
            "[topic]\nname = 'orders'\n[[plugin]]\nstage = 'follow'\noutputs = ['out']\nquery = 'SELECT n * {factor} AS m'"
        )
    };
    let defined = "[topic]\nname = 'counts'\nquery = 'SELECT count(*) FROM orders'";
    site.apply(&[&file(1001), "[topic]\nname = 'out'", defined]);
    site.put("orders", r#"{"n":7}"#);
    let shell = Shell::new(broker.http());
    let (_, out, notes) = shell.run("plugin replay orders/0@0", b"");
    let out = String::from_utf8(out).unwrap();
    assert!(out.contains("7007") && out.contains("SELECT n * 1001") && out.len() < 1000, "{out}{notes}");
    shell.write("topic.toml", &file(1002));
    let compared = shell.done("plugin shadow topic.toml");
    assert!(
        compared.contains("7007") && compared.contains("7014") && compared.matches("results differ").count() == 1,
        "{compared}"
    );
    let tried = site.post("/v1/topics/orders/trial", &json!({"bundle": files(&[&file(1003)])}));
    assert!(tried["records"][0]["results"].to_string().contains("7021"), "{tried}");

    shell.write("counts.toml", defined);
    assert!(shell.run("plugin shadow counts.toml", b"").2.contains("millrace sql --file"));
    let tried = site.post("/v1/topics/counts/trial", &json!({"bundle": files(&[defined])}));
    assert!(tried["notes"].to_string().contains("millrace sql --file"), "{tried}");

    // The topic has more than the file of the author knows.
    let mask = "[[plugin]]\nuse = 'mask-fields'\nstage = 'produce'\nconfig.fields = ['email']\n";
    site.apply(&[&format!("{}\n{mask}[topic.config]\n'segment.ms' = 70000", file(1001))]);
    let (_command, mut line) = shell.follow("plugin dev");
    while !line().starts_with("waiting for changes") {}
    let exported = crate::admin::get(broker.http(), "/v1/topics/orders/file").to_string();
    assert!(["n * 1002", "mask-fields", "70000"].iter().all(|text| exported.contains(text)), "{exported}");
    site.put("orders", r#"{"n":8}"#);
    assert!(line().starts_with("before") && line().contains("8016"));
}
