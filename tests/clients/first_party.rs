//! The components of the first-party plugins in the runtime of the broker: with awkward values, and beside the transforms of Kafka Connect.

#[path = "../../plugins/awkward.rs"]
mod awkward;

use crate::guests::plugin;
use crate::new_plugin::{Author, results};
use millrace_tests::{paths, tools};
use serde_json::{Value, json};

/// Returns the results of a plugin with the limit on memory that its page asks for.
fn run(name: &str, config: &str, records: &[Value]) -> Vec<Value> {
    let keys = match name {
        "route-by-field" => "stage = 'follow'\noutputs = ['o']",
        "enrich" => "stage = 'follow'\noutputs = ['o']\ntable.topic = 'table'",
        "count-by-window" | "dedupe" | "rate-limit" => "stage = 'follow'\noutputs = ['o']\nstate = '64MiB'",
        "encrypt-fields" | "sample" => "stage = 'produce'\nrandom = true",
        "jq" | "validate-json" | "validate-schema" => {
            "stage = 'produce'\nclock = true\nrandom = true\nlimits.memory = '64MiB'"
        }
        _ => "stage = 'produce'",
    };
    let component = match name {
        "jq" | "validate-schema" => {
            let built = paths::root().join("target/optional-plugins/wasm32-wasip2/release");
            std::fs::read(built.join(name.replace('-', "_")).with_extension("wasm")).expect("the test has built it")
        }
        _ => plugin(name),
    };
    results(&component, &format!("{keys}\nconfig = {config}\nlimits.time = '20s'"), records)
}

/// Runs the awkward values and a tombstone through a plugin, and checks that none is a fault. Returns the descriptions with the results.
fn with_awkward_values(name: &str, run: impl Fn(&[Value]) -> Vec<Value>) -> Vec<(&'static str, Value)> {
    let (mut values, mut records) = (vec!["a tombstone"], vec![json!({"key": "k"})]);
    for (description, value) in [awkward::invalid(), awkward::objects()].concat() {
        let hex = || json!({"hex": value.iter().map(|byte| format!("{byte:02x}")).collect::<String>()});
        values.push(description);
        records.push(json!({"key": "k", "value": str::from_utf8(&value).map_or_else(|_| hex(), Value::from)}));
    }
    let results = Vec::from_iter(values.into_iter().zip(run(&records)));
    for (value, result) in &results {
        assert_eq!(result["fault"], Value::Null, "{name} with {value}");
        assert!(!result["rejected"].to_string().contains(awkward::CONTENT), "{name} with {value}: {result}");
    }
    results
}

/// Checks that a plugin reports invalid JSON for the invalid values, and of the valid ones only for `unsupported`.
fn check_json_plugin(name: &str, unsupported: &[&str], run: impl Fn(&[Value]) -> Vec<Value>) {
    let invalid = Vec::from_iter(awkward::invalid().into_iter().map(|(description, _)| description));
    for (value, result) in with_awkward_values(name, run) {
        let reason = result["rejected"].as_str().unwrap_or_default();
        let is_invalid = invalid.contains(&value) || unsupported.contains(&value);
        assert_eq!(reason.starts_with("invalid JSON"), is_invalid, "{name} with {value}: {reason}");
    }
}

/// The valid values that the plugins for JSON Schema refuse, as the page of validate-json says.
const BEYOND_JSON_SCHEMA: [&str; 4] = ["escapes", "huge numbers", "deep objects", "deep arrays"];

#[test]
fn no_awkward_value_makes_a_plugin_fail() {
    let keys = format!(r#"{{ fields = ["a", "b"], keys = [{{ id = "1", key = "{}=" }}] }}"#, "A".repeat(43));
    for (name, config) in [
        ("add-headers", r#"{ fields = { b = "b" } }"#),
        ("cast-fields", r#"{ fields = { b = "string" } }"#),
        ("dedupe", r#"{ within = "1h", by.field = "b" }"#),
        ("encrypt-fields", &keys),
        ("enrich", r#"{ field = "b", into = "c" }"#),
        ("filter-fields", r#"{ where = "b == 1" }"#),
        ("flatten", "{}"),
        ("hash-fields", r#"{ fields = ["a", "b"], algorithm = "sha256" }"#),
        ("mask-fields", r#"{ fields = ["a", "b"] }"#),
        ("project-fields", r#"{ remove = ["a", "b.c"] }"#),
        ("rename-fields", r#"{ fields = { "b.b" = "c" } }"#),
        ("route-by-field", r#"{ field = "b", routes = { 0 = "o" } }"#),
        ("sample", r#"{ fraction = 0.5, by = "b" }"#),
        ("set-key", r#"{ fields = ["a", "b"] }"#),
        ("split", r#"{ field = "b" }"#),
        ("timestamp", r#"{ field = "b", from = "unix-s", to = "rfc3339" }"#),
        ("unwrap-debezium", "{}"),
    ] {
        check_json_plugin(name, &[], |records| run(name, config, records));
    }
    let name = "validate-json";
    check_json_plugin(name, &BEYOND_JSON_SCHEMA, |records| run(name, r#"{ schema.required = ["a"] }"#, records));
}

#[test]
fn aggregates_that_do_not_parse_values_count_every_awkward_one() {
    let emitted = |name: &str, config: &str| {
        let results = with_awkward_values(name, |records| {
            run(name, config, &[records, records].concat()).split_off(records.len())
        });
        results.iter().filter(|(_, result)| result["emitted"].is_array()).count()
    };
    // These are the results for the second copy of each record. dedupe and rate-limit always copy the tombstone.
    let values = awkward::invalid().len() + awkward::objects().len();
    assert_eq!(emitted("dedupe", r#"{ within = "1h", by = "value" }"#), 1);
    assert_eq!(emitted("rate-limit", &format!(r#"{{ records = {}, per = "1h" }}"#, values + 2)), 3);
    assert_eq!(emitted("count-by-window", r#"{ window.tumbling = "1h", updates = true }"#), values + 1);
}

#[test]
fn plugins_give_the_results_of_the_transforms_of_connect() {
    let time = "yyyy-MM-dd'T'HH:mm:ss.SSSX";
    let pairs = [
        (
            json!({"type": "Cast$Value", "spec": "id:string,n:int64,x:float64,ok:boolean"}),
            "cast-fields",
            r#"{ fields = { id = "string", n = "integer", x = "float", ok = "boolean" } }"#,
        ),
        (json!({"type": "DropHeaders", "headers": "source"}), "add-headers", r#"{ remove = ["source"] }"#),
        (
            json!({"type": "InsertHeader", "header": "source", "value.literal": "shop"}),
            "add-headers",
            r#"{ texts.source = "shop" }"#,
        ),
        (
            json!({"type": "HeaderFrom$Value", "fields": "id,name", "headers": "a,b", "operation": "copy"}),
            "add-headers",
            r#"{ fields = { a = "id", b = "name" } }"#,
        ),
        (json!({"type": "Flatten$Value"}), "flatten", "{}"),
        (
            json!({"type": "MaskField$Value", "fields": "name", "replacement": "***"}),
            "mask-fields",
            r#"{ fields = ["name"] }"#,
        ),
        (
            json!({"type": "ReplaceField$Value", "include": "name,user"}),
            "project-fields",
            r#"{ keep = ["name", "user"] }"#,
        ),
        (
            json!({"type": "ReplaceField$Value", "exclude": "id,name"}),
            "project-fields",
            r#"{ remove = ["id", "name"] }"#,
        ),
        (
            json!({"type": "ReplaceField$Value", "renames": "id:name,name:id"}),
            "rename-fields",
            r#"{ fields = { id = "name", name = "id" } }"#,
        ),
        (
            json!({"type": "InsertField$Value", "timestamp.field": "t"}),
            "timestamp",
            r#"{ field = "t", from = "record", to = "unix-ms" }"#,
        ),
        (
            json!({"type": "TimestampConverter$Value", "field": "t", "target.type": "string", "format": time}),
            "timestamp",
            r#"{ field = "t", from = "unix-ms", to = "rfc3339" }"#,
        ),
        (json!({"type": "ValueToKey", "fields": "id,name"}), "set-key", r#"{ fields = ["id", "name"] }"#),
    ];
    compare_with_connect(&pairs);
}

/// Runs the same records through each transform, and through a plugin with a config.
fn compare_with_connect(pairs: &[(Value, &str, &str)]) {
    let Some(java) = tools::java() else { return };
    let values = [
        r#"{"id":7,"name":"Ada","n":"12","x":2,"ok":"TRUE","t":1709208000123,"user":{"address":{"city":"Ulm"},"tags":[{"a":1}]}}"#,
        r#"{"id":1,"id":9007199254740993,"n\u0061me":"\"\ud83d\ude00\n","n":-2.9,"x":"1e3","ok":0,"t":-1,"user":{"empty":{}}}"#,
        r#"{ "id" : true, "name" : "", "n" : null, "x" : false, "ok" : true, "t" : null, "user" : null }"#,
    ];
    let mut connect = java.tool("Transform");
    connect.arg(json!(values).to_string()).args(pairs.iter().map(|(transform, ..)| transform.to_string()));
    let printed = tools::stdout(&mut connect);
    let parse = |text: Option<&str>| serde_json::from_str::<Value>(text.unwrap_or("null")).expect("JSON");
    let mut expected = printed.lines();
    let headers = json!([{"key": "source", "value": "web"}, {"key": "trace", "value": "x"}]);
    let records = values.map(|value| json!({"value": value, "headers": headers, "timestamp": 1_700_000_000_000_i64}));
    for (transform, name, config) in pairs {
        for result in run(name, config, &records) {
            let (key, value) = (parse(result["key"].as_str()), parse(result["value"].as_str()));
            let found = json!({"key": key, "value": value, "headers": result["headers"]});
            assert_eq!(found, parse(expected.next()), "{transform}: {result}");
        }
    }
    assert_eq!(expected.next(), None);
}

#[test]
#[ignore = "compiles for minutes: .ci/campaign optional-plugins"]
fn the_optional_plugins_are_built_pushed_and_attached_as_their_pages_say() {
    let Some(author) = Author::new() else { return };
    let page = |path: &str| std::fs::read_to_string(paths::root().join("plugins").join(path)).expect("a page");
    for line in page("README.md").lines().filter(|line| line.starts_with("    ") && line.contains("optional")) {
        tools::stdout(author.shell(line, &paths::root()).env_remove("CARGO_TARGET_DIR"));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let order = r#"{"id":7,"paid":true,"items":[{"price":2},{"price":3}]}"#;
    for (name, value, stored) in [("jq", order, r#"{"id":7,"total":5}"#), ("validate-schema", "\n\x01a", "\n\x01a")] {
        let page = page(&format!("optional/{name}/README.md"));
        let plugin = page.split("```").nth(1).and_then(|block| block.strip_prefix("toml")).expect("a topic file");
        std::fs::write(dir.path().join("topic.toml"), format!("[topic]\nname = '{name}'{plugin}")).expect("a file");
        let line =
            format!("millrace apply topic.toml && millrace produce {name} '{value}' && ! millrace produce {name} 17");
        author.types(&line, dir.path());
        assert_eq!(author.types(&format!("millrace consume {name} --values"), dir.path()), format!("{stored}\n"));
    }
    check_json_plugin("jq", &[], |records| run("jq", "{ filter = '.b' }", records));
    let schema = r#"{ json = '{"required":["a"]}' }"#;
    check_json_plugin("validate-schema", &BEYOND_JSON_SCHEMA, |records| run("validate-schema", schema, records));
    compare_with_connect(&[
        (json!({"type": "ExtractField$Value", "field": "user"}), "jq", "{ filter = '.user' }"),
        (json!({"type": "HoistField$Value", "field": "all"}), "jq", "{ filter = '{all: .}' }"),
        (
            json!({"type": "InsertField$Value", "static.field": "name", "static.value": "x"}),
            "jq",
            r#"{ filter = '.name = "x"' }"#,
        ),
    ]);
    crate::schema_registry::check(&author);
}
