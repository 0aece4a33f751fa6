//! The limits of a call grow with its input. The first-party plugins run with fuel, so no result depends on the machine.

use crate::guests::{guest, plugin};
use crate::host::{options, setting, start};
use flate2::Compression;
use flate2::write::GzEncoder;
use millrace_model::record::encode::{self, HeaderSource, RecordParts};
use millrace_plugin_host::{
    Answer, Attachment, CancelToken, Interruption, KeyedStore, Records, Runtime, RuntimeOptions, Stores,
};
use millrace_plugin_types::{AttachmentOptions, Fault, Limits};
use serde_json::{Value, json};
use std::io::Write as _;
use std::time::Duration;

/// The bytes of a value that just fits into a topic with the default limit.
const LARGE: usize = 1_040_000;

/// Starts a runtime with the memory of a default node, on a processor that executes four instructions in a nanosecond.
fn runtime() -> Runtime {
    let interruption = Interruption::Fuel { per_millisecond: 4_000_000 };
    start(RuntimeOptions { interruption, memory: 256 << 20, ..options() })
}

fn attach(runtime: &Runtime, component: &[u8], config: &Value) -> Attachment {
    let plugin = runtime.load(component).unwrap();
    let options = AttachmentOptions { clock: true, random: true, ..setting(&config.to_string(), Limits::default()) };
    runtime.attach(&plugin, options, &CancelToken::default()).unwrap()
}

/// Calls a plugin with a record for each value. All have this key.
fn call(attachment: &Attachment, stores: &Stores, key: &str, values: &[&str]) -> Result<Answer, Fault> {
    call_with_bytes(attachment, stores, key, &Vec::from_iter(values.iter().map(|value| value.as_bytes())))
}

fn call_with_bytes(attachment: &Attachment, stores: &Stores, key: &str, values: &[&[u8]]) -> Result<Answer, Fault> {
    let mut section = Vec::new();
    for (offset_delta, value) in (0..).zip(values) {
        let key = Some(key.as_bytes());
        let value = Some(*value);
        let parts = RecordParts { offset_delta, timestamp_delta: 0, key, value, headers: HeaderSource::None };
        encode::record(&mut section, &parts).unwrap();
    }
    let mut records = Records::default();
    records.parse(section.into(), values.len() as i32, 0).unwrap();
    attachment.call_with(stores, Limits::default().time, &CancelToken::default(), &records, 0..values.len())
}

/// Returns an object of about this size whose field `a` is an array that repeats an element.
fn array_of(element: &str, bytes: usize) -> String {
    format!(r#"{{"a":[{}{element}]}}"#, format!("{element},").repeat(bytes / (element.len() + 1)))
}

#[track_caller]
fn assert_accepts(attachment: &Attachment, stores: &Stores, key: &str, value: &str) {
    let rejected = call(attachment, stores, key, &[value]).map(|answer| answer.rejected().to_vec());
    assert_eq!(rejected, Ok(Vec::new()), "{} bytes: {value:.60}", value.len());
}

#[test]
fn validate_json_builds_the_largest_trees_with_default_limits() {
    let attachment = attach(&runtime(), &plugin("validate-json"), &json!({"schema": {"required": ["a"]}}));
    let deep_objects = format!("{}0{}", r#"{"":"#.repeat(120), "}".repeat(120));
    let deep_arrays = format!("{}{}", "[".repeat(120), "]".repeat(120));
    // The memory begins to grow just above the first size.
    for bytes in [100 << 10, LARGE] {
        for element in ["0", &deep_objects, &deep_arrays] {
            assert_accepts(&attachment, &Stores::default(), "k", &array_of(element, bytes));
        }
    }
}

#[test]
fn grok_parses_the_longest_line_with_default_limits() {
    let config = json!({"format": "grok", "patterns": ["%{COMBINEDAPACHELOG}"]});
    let attachment = attach(&runtime(), &plugin("parse"), &config);
    for bytes in [10_000, LARGE] {
        let query = "x".repeat(bytes);
        let line = format!(r#"10.0.0.1 - bob [10/Oct/2026:13:55:36 -0700] "GET /a?{query} HTTP/1.1" 200 1 "-" "curl""#);
        assert_accepts(&attachment, &Stores::default(), "k", &line);
    }
}

#[test]
fn a_strongly_compressed_value_gets_the_limits_of_its_text() {
    let query = "x".repeat(LARGE / 4);
    let line = format!(r#"10.0.0.1 - bob [10/Oct/2026:13:55:36 -0700] "GET /a?{query} HTTP/1.1" 200 1 "-" "curl""#);
    let grok = json!({"decode": "gzip", "format": "grok", "patterns": ["%{COMBINEDAPACHELOG}"]});
    let xml = json!({"decode": "gzip", "format": "xml"});
    // The JSON for this pair, and for these items, is larger than what gzip may produce.
    let items = (xml.clone(), format!("<a>{}</a>", r#"<i n="1">x</i>"#.repeat(LARGE / 14)));
    let logfmt = json!({"decode": "gzip", "format": "logfmt"});
    let pair = format!("text=\"{}\"", "a b\t".repeat(LARGE / 4));
    for (config, text) in [(grok, line), (xml, format!("<a>{}</a>", "<b/>".repeat(LARGE / 4))), items, (logfmt, pair)] {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(text.as_bytes()).unwrap();
        let value = encoder.finish().unwrap();
        let attachment = attach(&runtime(), &plugin("parse"), &config);
        let answer = call_with_bytes(&attachment, &Stores::default(), "k", &[&value]);
        assert_eq!(answer.map(|answer| answer.rejected().to_vec()), Ok(Vec::new()), "{config}");
    }
}

#[test]
fn a_loop_on_a_record_with_gzip_ends_at_the_limit_for_its_unpacked_size() {
    let attachment = attach(&runtime(), &guest("dynamic"), &json!({}));
    let fault = call(&attachment, &Stores::default(), "k", &["loop H4sI"]).unwrap_err();
    // The record has 17 bytes, each of which can stand for about a KiB.
    assert_eq!(fault, Fault::Time(Duration::from_millis(20 + 170)));
}

#[test]
fn the_longest_array_is_split_with_default_limits() {
    let attachment = attach(&runtime(), &plugin("split"), &json!({"field": "a"}));
    for bytes in [100 << 10, LARGE] {
        assert_accepts(&attachment, &Stores::default(), "k", &array_of("0", bytes));
    }
}

/// Returns a step of a query that has a row for each element of the field `a`.
fn unnesting(before: &Value, output: &Value) -> Value {
    let array = json!({"Field": {"name": "a", "shape": {"Array": {"Plain": "Any"}}}});
    json!({"step": {
        "input": {"Record": [array]}, "before": before, "stateful": null, "after": [], "output": output,
        "grace": 0, "any_order": true,
    }})
}

#[test]
fn each_element_of_the_longest_array_becomes_a_result_or_a_row_for_the_next_step() {
    let unnest = json!({"Unnest": {"array": [{"Column": 0}], "is_outer": false}});
    let element = json!({"Column": [1, {"Json": {"Plain": "Any"}}]});
    let results = json!({"Results": {"key": "Unchanged", "value": element, "order": [], "is_attached": true}});
    let rows = json!({"Rows": {"port": 0, "key": [0], "splits": false}});
    let only_element = json!([unnest, {"Project": [[{"Column": 1}]]}]);
    for config in [unnesting(&json!([unnest]), &results), unnesting(&only_element, &rows)] {
        let attachment = attach(&runtime(), &plugin("sql"), &config);
        assert_accepts(&attachment, &Stores::default(), "k", &array_of("0", LARGE));
    }
}

#[test]
fn a_long_key_does_not_multiply_the_cost_of_each_masked_field() {
    let attachment = attach(&runtime(), &plugin("mask-fields"), &json!({"fields": ["a.b"]}));
    let key = json!({"k": "a".repeat(LARGE / 2)}).to_string();
    assert_accepts(&attachment, &Stores::default(), &key, &array_of(r#"{"b":"x"}"#, LARGE / 2));
}

#[test]
fn a_small_record_gets_the_time_for_a_large_row_of_its_table() {
    let attachment = attach(&runtime(), &plugin("enrich"), &json!({"into": "row"}));
    let table = KeyedStore::table(None);
    table.insert_row(b"k", Some(array_of("0", 4 * LARGE).as_bytes()), 0, 0);
    assert_accepts(&attachment, &Stores { table: Some(table), ..Stores::default() }, "k", "{}");
}

#[test]
fn a_loop_gets_more_time_for_a_large_record_and_none_for_a_large_batch() {
    let attachment = attach(&runtime(), &guest("dynamic"), &json!({}));
    let value = format!("loop {}", "x".repeat(10 << 10));
    let fault = |values: &[&str]| call(&attachment, &Stores::default(), "k", values).unwrap_err();
    assert_eq!(fault(&[&value]), Fault::Time(Duration::from_millis(120)));
    assert_eq!(fault(&[value.as_str(); 20]), Fault::Time(Duration::from_millis(20)));
}

#[test]
fn a_record_is_at_fault_for_its_memory_only_if_the_host_has_all_that_its_size_allows() {
    let attachment = attach(&runtime(), &guest("dynamic"), &json!({}));
    let allocate = |key_bytes: usize| call(&attachment, &Stores::default(), &"k".repeat(key_bytes), &["allocate 200"]);
    assert_eq!(allocate(1 << 20), Err(Fault::Memory(160 << 20)));
    assert_eq!(allocate(2 << 20), Err(Fault::HostMemory(256 << 20)));
    assert_eq!(allocate(1), Err(Fault::Memory(16 << 20)));
}
