//! Plugins of the kind `function`: their SDKs, their templates, and queries that call them.

use crate::new_plugin::{Author, build_guest, project_of, results_in, with_grants};
use serde_json::{Value, json};

/// The arguments for `tests/guests/languages/function.*`, and its result.
const CALLS: [(&str, &str); 9] = [
    ("1, [9007199254740993, 2 ], 0, 0, null", "9007199254740995"),
    ("1,[-9223372036854775808],0,0,null", "-9223372036854775808"),
    ("1,[],0,0,\n\"\"", "0"),
    ("2,[],12345678901234567890.000000000000000001,0,null", "12345678901234567890.000000000000000001"),
    ("3,[],0,0.30000000000000004,null", "-0.30000000000000004"),
    (r#"3,[],0,"Infinity",null"#, r#""-Infinity""#),
    (r#"3,[],0,"NaN",null"#, r#""NaN""#),
    ("4,[],0,0,null", "null"),
    (r#"4,[],0,0,"\u0000\u0001\"],1e400 \u00e9\ud83d\ude00€\\""#, r#""\u0000\u0001\"],1e400 é😀€\\!""#),
];

fn record(header: &str, array: &str) -> Value {
    let own = json!({"key": format!("millrace.{header}"), "value": format!("[{array}]")});
    json!({"key": "k", "value": "v", "timestamp": 7, "headers": [{"key": "other", "value": null}, own]})
}

fn check_sdk(language: &str) {
    let Some(component) = build_guest("function", language, "function") else { return };
    let call = |(arguments, result)| (record("arguments", &format!("[{arguments}]")), record("results", result));
    let mut pairs = vec![
        (json!({"value": "no call"}), json!({"value": "no call"})),
        (record("arguments", ""), record("results", "")),
        (record("arguments", "[1,[1],0,0,null],[0,[],0,0,null]"), json!({"rejected": "no such choice"})),
        (record("arguments", "[1,[1],0,0,null],[1,[2],0,0,null]"), record("results", "1,2")),
    ];
    // These are enough for several batches and garbage collections.
    pairs.extend(CALLS.repeat(500).into_iter().map(call));
    let (records, expected): (Vec<_>, Vec<_>) = pairs.into_iter().unzip();
    let attachment = "stage = 'produce'\nconfig.suffix = '!'\nlimits = { memory = '64MiB', time = '1s' }";
    let dir = project_of(&component, &with_grants(attachment, language));
    for (result, expected) in results_in(dir.path(), &records).iter().zip(&expected) {
        assert_eq!(result, expected, "{language}");
    }
    let (after, its_result) = call(CALLS[0]);
    let results = results_in(dir.path(), &[record("arguments", "[5,[],0,0,null]"), after]);
    assert_eq!(results[0], json!({"fault": "the plugin ran longer than its limit of 1s"}), "{language}");
    assert_eq!(results[1], its_result, "{language}");
}

#[needs(clang)]
#[test]
fn a_function_gets_exact_arguments_and_a_failed_or_endless_call_affects_only_its_record() {
    check_sdk("c");
}

#[test]
#[ignore = "takes minutes: .ci/campaign plugins"]
fn functions_in_the_other_languages_have_the_same_results() {
    ["js", "go", "python", "rust"].into_iter().for_each(check_sdk);
}

#[needs(clang)]
#[test]
fn queries_call_a_new_function_at_every_stage() {
    let Some(author) = Author::new() else { return };
    let project = author.follows_the_readme("c", "function");
    let types = |line: &str| author.types(line, &project);
    assert!(types("millrace plugin inspect function-in-c.wasm").contains("millrace:plugin/function-plugin"));

    let template = std::fs::read_to_string(project.join("topic.toml")).expect("the topic file");
    let function = &template[template.find("[[function]]").expect("a function")..];
    let (select, source) = ("SELECT slug(slug(title, 3), 1) AS word", "try-function-in-c");
    let view = format!("kind = 'view'\nof = '{source}'\n[[plugin]]\nstage = 'fetch'\nquery = '{select}'");
    for (name, rest) in [("viewed", view), ("derived", format!("query = '{select} FROM {source}'"))] {
        std::fs::write(project.join("other.toml"), format!("[topic]\nname = '{name}'\n{rest}\n{function}")).unwrap();
        types("millrace apply other.toml");
        let shown = types(&format!("millrace consume {name} --follow --max 1 --json"));
        assert!(shown.contains("hello") && !shown.contains("wide"), "{name}: {shown}");
        assert!(!shown.contains("millrace.results"), "{name}: {shown}");
    }
    assert!(types("millrace sql --file other.toml --json").contains(r#"{"word":"hello"}"#));
    assert!(types("millrace plugin test other.toml --update && cat test/expected.jsonl").contains(r#"word\":\"hello"#));

    assert!(types("millrace export exported && millrace plan exported").contains("no differences"));
    let refused = author.shell(&format!(r#"millrace produce {source} '{{"title":"a","words":0}}'"#), &project).output();
    let said = String::from_utf8(refused.unwrap().stderr).unwrap();
    assert!(said.contains("a slug needs at least one word"), "{said}");
}
