//! The interface `codecs`, with the two plugins that use it and the examples of their READMEs.

use crate::guests::plugin;
use crate::host::{ample, dynamic, setting};
use millrace_model::record::Records as Views;
use millrace_model::record::encode::{self, HeaderSource, RecordParts};
use millrace_plugin_host::{Applied, AttachError, Attachment, CancelToken, OnRejection, Plugin, Records};
use millrace_plugin_types::{AttachmentOptions, Fault, Limits};
use serde_json::{Value, json};

fn load(name: &str) -> Plugin {
    dynamic().0.load(&plugin(name)).unwrap()
}

fn attach(plugin: &Plugin, config: &Value, limits: Limits) -> Result<Attachment, AttachError> {
    let options = AttachmentOptions { clock: true, random: true, ..setting(&config.to_string(), limits) };
    dynamic().0.attach(plugin, options, &CancelToken::default())
}

/// Returns the result for a record with the key `k`, as the tables of examples show it.
fn run(attachment: &Attachment, value: Option<&[u8]>) -> Result<String, Fault> {
    let headers = HeaderSource::None;
    let parts = RecordParts { offset_delta: 0, timestamp_delta: 0, key: Some(b"k".as_slice()), value, headers };
    let mut section = Vec::new();
    encode::record(&mut section, &parts).unwrap();
    let mut records = Records::default();
    records.parse(section.into(), 1, 0).unwrap();

    let answer = attachment.call(&records, 0..1)?;
    if let [rejection] = answer.rejected() {
        return Ok(format!("rejected: {}", rejection.reason));
    }
    let mut applied = Applied::with_capacity(0);
    records.apply(0..1, &answer, OnRejection::Drop, &mut applied)?;
    let Some(result) = Views::new(applied.section(), applied.count).next() else { return Ok("dropped".to_owned()) };
    Ok(match result.unwrap().value() {
        same if same == value => "unchanged".to_owned(),
        Some(bytes @ [0, ..]) => bytes.iter().fold("hex:".to_owned(), |text, byte| format!("{text} {byte:02x}")),
        text => String::from_utf8(text.unwrap().to_vec()).unwrap(),
    })
}

/// Checks the configs in the topic files of a README, and the rows of its table `| config | value | result |`.
fn check_readme(name: &str, readme: &str) {
    let plugin = load(name);
    let files = Vec::from_iter(readme.split("```toml\n").skip(1).filter_map(|block| block.split("```").next()));
    assert!(!files.is_empty(), "the README shows no topic file");
    for file in files {
        let file: Value = toml::from_str(file).unwrap();
        attach(&plugin, &file["plugin"][0]["config"], ample()).unwrap();
    }

    let table = readme.split("| config | value | result |\n").nth(1).unwrap();
    let rows = Vec::from_iter(table.lines().skip(1).take_while(|line| line.starts_with('|')));
    assert!(rows.len() > 10, "the table has few examples");
    let mut wrong = Vec::new();
    for row in rows {
        let cells = Vec::from_iter(row.split('|').map(|cell| cell.trim().trim_matches('`')));
        let [_, config, value, expected, _] = cells[..] else { panic!("three cells expected: {row}") };
        let config: Value = toml::from_str(&format!("config = {config}")).unwrap();
        let bytes = match value.strip_prefix("hex: ") {
            Some(digits) => hex::decode(digits.replace(' ', "")).unwrap(),
            None => value.as_bytes().to_vec(),
        };
        let found = match attach(&plugin, &config["config"], ample()) {
            Ok(attachment) => run(&attachment, (value != "(tombstone)").then_some(bytes.as_slice())).unwrap(),
            Err(AttachError::Configure(reason)) => format!("refused: {}", reason.replace('`', "")),
            Err(error) => panic!("{row}: {error}"),
        };
        if found != expected {
            wrong.push(format!("{row}\ngives {found}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_examples_of_convert_schema_are_true() {
    check_readme("convert-schema", include_str!("../../plugins/convert-schema/README.md"));
}

#[test]
fn the_examples_of_validate_schema_are_true() {
    check_readme("validate-schema", include_str!("../../plugins/validate-schema/README.md"));
}

const SMALL: u64 = 4 << 20;

#[test]
fn parsed_schemas_count_towards_the_memory_of_their_instance() {
    let plugin = load("convert-schema");
    // An `Any` needs the messages of all built-in files.
    let schema = json!({"protobuf": "message A { optional google.protobuf.Any any = 1; }"});
    let attach_with = |count: u32| {
        let schemas = Value::from_iter((0..count).map(|id| (id.to_string(), schema.clone())));
        attach(&plugin, &json!({"to": "json", "schemas": schemas}), Limits { memory: SMALL, ..ample() })
    };
    assert!(attach_with(1).is_ok());
    let error = attach_with(100).unwrap_err().to_string();
    assert!(error.contains("more memory to start than its limit of 4 MiB"), "{error}");
}

#[test]
fn a_few_bytes_with_much_json_are_a_fault_of_their_call_and_never_run_inline() {
    let item = json!({"type": "record", "name": "R", "fields": [{"name": "n".repeat(1000), "type": "null"}]});
    let config = json!({"to": "json", "schemas": {"7": {"avro": json!({"type": "array", "items": item}).to_string()}}});
    let attachment = attach(&load("convert-schema"), &config, Limits { memory: SMALL, ..ample() }).unwrap();
    // The array has 8,192 items.
    assert_eq!(run(&attachment, Some(b"\0\0\0\0\x07\x80\x80\x01\0".as_slice())), Err(Fault::Memory(SMALL)));
    assert_eq!(run(&attachment, Some(b"\0\0\0\0\x07\0".as_slice())), Ok("[]".to_owned()));
    assert!(!attachment.can_run_inline());
}
