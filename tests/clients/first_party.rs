//! The components of the first-party plugins in the runtime of the broker, with awkward values.

#[path = "../../plugins/awkward.rs"]
pub mod awkward;

use crate::agreement::{check_json_plugin, with_awkward_values};
use crate::connect_transforms::compare_with_connect;
use crate::new_plugin::{Author, results};
use millrace_tests::guests::plugin;
use millrace_tests::{paths, tools};
use serde_json::{Value, json};

/// Returns the results of a plugin with the default limit on memory.
pub fn run(name: &str, config: &str, records: &[Value]) -> Vec<Value> {
    let keys = match name {
        "route-by-field" => "stage = 'follow'\noutputs = ['o']",
        "enrich" => "stage = 'follow'\noutputs = ['o']\ntable.topic = 'table'",
        "count-by-window" | "dedupe" | "rate-limit" => "stage = 'follow'\noutputs = ['o']\nstate = '64MiB'",
        "join" | "join-tables" => "stage = 'follow'\ninputs = ['other']\noutputs = ['o']\nstate = '64MiB'",
        "encrypt-fields" | "sample" => "stage = 'produce'\nrandom = true",
        "jq" | "validate-json" | "validate-schema" => "stage = 'produce'\nclock = true\nrandom = true",
        _ => "stage = 'produce'",
    };
    let component = match name {
        "jq" => {
            let built = paths::root().join("target/optional-plugins/wasm32-wasip2/release");
            std::fs::read(built.join(name.replace('-', "_")).with_extension("wasm")).expect("the test has built it")
        }
        _ => plugin(name),
    };
    results(&component, &format!("{keys}\nconfig = {config}\nlimits.time = '20s'"), records)
}

/// Returns bytes as `millrace plugin test` reads them.
pub fn text_or_hex(bytes: &[u8]) -> Value {
    let hex = || json!({"hex": bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>()});
    str::from_utf8(bytes).map_or_else(|_| hex(), Value::from)
}

#[test]
fn aggregates_that_do_not_parse_values_count_every_awkward_one() {
    let emitted = |name: &str, config: &str| {
        let results = with_awkward_values(name, usize::MAX, |records| {
            run(name, config, &[records, records].concat()).split_off(records.len())
        });
        results.iter().filter(|(_, result)| result["emitted"].is_array()).count()
    };
    // These are the results for the second copy of each record. dedupe and rate-limit always copy the tombstone.
    let values = awkward::all().len();
    assert_eq!(emitted("dedupe", r#"{ within = "1h", by = "value" }"#), 1);
    assert_eq!(emitted("rate-limit", &format!(r#"{{ records = {}, per = "1h" }}"#, values + 2)), 3);
    assert_eq!(emitted("count-by-window", r#"{ window.tumbling = "1h", updates = true }"#), values + 1);
}

#[test]
fn the_joins_get_the_topic_of_each_record_of_a_test() {
    let records = [
        json!({"topic": "other", "key": "k", "value": "2", "timestamp": 7}),
        json!({"key": "k", "value": "1", "timestamp": 5}),
    ];
    let pair = json!({"emitted": [{"key": "k", "value": r#"{"left":1,"right":2}"#, "timestamp": 7}]});
    for (name, config) in [("join", r#"{ within = "1s", grace = "1s" }"#), ("join-tables", r#"{ kind = "left" }"#)] {
        assert_eq!(run(name, config, &records), [json!({"dropped": true}), pair.clone()], "{name}");
    }
}

#[test]
fn a_key_that_is_too_long_for_the_state_is_no_fault() {
    let records = ["a", "a", "b"].map(|letter| json!({"key": letter.repeat(600_000), "value": "v"}));
    for (name, config) in [("rate-limit", r#"{ records = 1, per = "1h" }"#), ("dedupe", r#"{ within = "1h" }"#)] {
        let results = run(name, config, &records);
        let copied = results.iter().map(|result| (result["emitted"].is_array(), result["dropped"] == true));
        assert_eq!(Vec::from_iter(copied), [(true, false), (false, true), (true, false)], "{name}");
    }
    let long_keys = [8_200_000, 1 << 20].map(|bytes| json!({"key": "a".repeat(bytes)}));
    for shape in ["tumbling", "sliding", "session"] {
        let config = format!(r#"{{ window.{shape} = "1h", updates = true }}"#);
        let results = run("count-by-window", &config, &long_keys);
        assert_eq!(results[0], json!({"rejected": "the key has 8200000 bytes; that of a window may have 8192000"}));
        assert!(results[1]["emitted"].is_array(), "{shape}: {:.200}", results[1].to_string());
    }
}

#[test]
#[ignore = "compiles for minutes: .ci/campaign plugins optional"]
fn the_optional_plugins_are_built_pushed_and_attached_as_their_pages_say() {
    let Some(author) = Author::new() else { return };
    let page = |path: &str| std::fs::read_to_string(paths::root().join("plugins").join(path)).expect("a page");
    let built_in = page("../broker/docs/plugins/built-in.md");
    for line in built_in.lines().filter(|line| line.starts_with("    ") && line.contains("optional")) {
        tools::stdout(author.shell(line, &paths::root()).env_remove("CARGO_TARGET_DIR"));
    }
    let dir = tempfile::tempdir().expect("a directory");
    let order = r#"{"id":7,"paid":true,"items":[{"price":2},{"price":3}]}"#;
    for (folder, value, stored) in
        [("optional/jq", order, r#"{"id":7,"total":5}"#), ("validate-schema", "\n\x01a", "\n\x01a")]
    {
        let name = folder.trim_start_matches("optional/");
        let page = page(&format!("{folder}/README.md"));
        let plugin = page.split("```").nth(1).and_then(|block| block.strip_prefix("toml")).expect("a topic file");
        std::fs::write(dir.path().join("topic.toml"), format!("[topic]\nname = '{name}'{plugin}")).expect("a file");
        let line =
            format!("millrace apply topic.toml && millrace produce {name} '{value}' && ! millrace produce {name} 17");
        author.types(&line, dir.path());
        assert_eq!(author.types(&format!("millrace consume {name} --values"), dir.path()), format!("{stored}\n"));
    }
    check_json_plugin("jq", &["escapes"], |records| run("jq", "{ filter = '.b' }", records));
    // Each match in the longest text is replaced within the default limit on memory.
    let long_text = json!({"value": format!("\"{}\"", "word ".repeat(200_000))});
    let replaced = run("jq", r#"{ filter = 'gsub(" "; "--") | length' }"#, &[long_text]);
    assert_eq!(replaced[0]["value"], "1200000");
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
