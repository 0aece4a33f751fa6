//! The converters that have their schemas in the config, with bytes that fastavro and protobuf for Python write and read.
//!
//! For those, PATH must have a `python3` with fastavro and grpcio-tools.

use crate::runtime::{Target, broker, header, source, stored};
use crate::support::{command, deploy, produce, refusal, rest};
use crate::typed::{AVRO, PROTOBUF};
use millrace_tests::broker::Broker;
use millrace_tests::paths;
use millrace_tests::record::Record;
use millrace_tests::tools::{self, stdout};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

fn python(dir: &Path, arguments: &[&str]) -> String {
    let script = paths::root().join("tests/connectors/converters/formats.py");
    stdout(Command::new(tools::program("python", "python3")).current_dir(dir).arg(script).args(arguments))
}

/// Lets `fetch-schemas` complete a file, and applies it.
fn apply(broker: &Broker, dir: &Path, format: &str, text: &str) {
    let (file, script) = (dir.join("applied.toml"), paths::root().join("plugins/validate-schema/fetch-schemas"));
    let (file, script) = (file.to_str().unwrap(), script.to_str().unwrap());
    fs::write(file, text).unwrap();
    python(dir, &["register", format, script, file, "URL", &format!("{format}-value")]);
    let (is_applied, printed) = command(broker.http(), &["apply", file]);
    assert!(is_applied, "{printed}");
}

#[test]
fn a_source_writes_and_a_sink_reads_with_the_schemas_in_their_configs() {
    let broker = broker();
    let http = broker.http();
    let schemas = json!({"1": {"avro": "\"long\""}, "2": {"avro": "\"null\""}}).to_string();
    let config =
        json!({"key.converter": "AvroConverter", "key.converter.schemas": schemas, "key.converter.use.schema.id": 1});
    deploy(http, "keys", source(config));
    assert_eq!(stored(&broker.bootstrap(), "numbers", 1)[0].record.key.as_deref(), Some(&[0, 0, 0, 0, 1, 0][..]));

    produce(&broker.bootstrap(), "orders", &[Record::new(None, Some(&b"\0\0\0\0\x07\0\x08\x05"[..]), 1)]);
    let schemas = json!({"7": {"protobuf": "message A { optional int32 n = 1; }"}}).to_string();
    let target = Target::new();
    let config = json!({"topics": "orders", "value.converter": PROTOBUF, "value.converter.schemas": schemas});
    deploy(http, "values", target.config(config));
    assert_eq!(target.values(1)[0].parse::<Value>().unwrap(), json!({"n": 5}));

    let schemas = json!({"7": {"protobuf": "message A { optional B b = 1; }"}}).to_string();
    let refused = refusal(http, "x", source(json!({"key.converter": PROTOBUF, "key.converter.schemas": schemas})));
    assert!(refused.contains("A uses the type B, which is not defined"), "{refused}");
}

#[test]
#[ignore = "needs fastavro and grpcio-tools: .ci/campaign plugins optional"]
fn avro_and_protobuf_are_converted_as_other_implementations_write_and_read_them() {
    let (broker, temporary) = (broker(), tempfile::tempdir().unwrap());
    let (http, dir) = (broker.http(), temporary.path());
    for (format, class, message) in [("avro", AVRO, ""), ("protobuf", PROTOBUF, "shop.Order.Item")] {
        let written: Vec<(Value, Vec<u8>)> = serde_json::from_str(&python(dir, &["write", format])).unwrap();
        let check_stored = |topic: &str| {
            let values = stored(&broker.bootstrap(), topic, written.len()).into_iter().map(|it| it.record.value);
            python(dir, &["read", format, &json!(Vec::from_iter(values)).to_string()]);
        };
        let (lines, topic) = (dir.join(format), format!("{format}-stored"));
        fs::write(&lines, written.iter().map(|(json, _)| format!("{json}\n")).collect::<String>()).unwrap();
        let file = format!(
            "[connector]\nname = '{topic}'\nuse = 'file-source'\n[connector.config]\nfile = {lines:?}\ntopic = '{topic}'\n\
             'value.converter' = '{class}'\n'value.converter.message' = '{message}'\n\
             # begin of the schemas\n# end of the schemas\n[connector.grants]\nread = [{dir:?}]"
        );
        apply(&broker, dir, format, &file);
        check_stored(&topic);

        let values = written.iter().map(|(_, bytes)| Some(&bytes[..])).chain([Some(&b"\0\0\0\0\x09"[..]), None]);
        produce(&broker.bootstrap(), format, &Vec::from_iter(values.map(|value| Record::new(None, value, 1))));
        let schemas =
            rest(http, "GET", &format!("/connectors/{topic}/config"), None).1["value.converter.schemas"].take();
        let (target, dead) = (Target::new(), format!("{format}-dead"));
        let config = json!({
            "topics": format, "value.converter": class, "value.converter.schemas": schemas,
            "errors.tolerance": "all", "errors.deadletterqueue.topic.name": dead,
        });
        deploy(http, format, target.config(config));
        let delivered = Value::from_iter(target.values(3).iter().map(|text| text.parse::<Value>().unwrap()));
        assert_eq!(delivered, json!([written[0].0, written[1].0, null]));
        let letter = &stored(&broker.bootstrap(), &dead, 1)[0];
        assert_eq!(header(letter, "stage"), "VALUE_CONVERTER");
        assert!(header(letter, "exception.message").contains("no schema with the id 9"));

        let page = fs::read_to_string(paths::root().join("plugins/convert-schema/README.md")).unwrap();
        let (plugin, topic) =
            (page.split("```").nth(1).unwrap().trim_start_matches("toml"), format!("{format}-plugin"));
        let chosen = if message.is_empty() { String::new() } else { format!("message = '{message}'\n") };
        apply(
            &broker,
            dir,
            format,
            &format!("[topic]\nname = '{topic}'{}", plugin.replace("# begin", &(chosen + "# begin"))),
        );
        let values = written.iter().map(|(json, _)| Record::new(None, Some(json.to_string().as_bytes()), 1));
        produce(&broker.bootstrap(), &topic, &Vec::from_iter(values));
        check_stored(&topic);
    }
}
