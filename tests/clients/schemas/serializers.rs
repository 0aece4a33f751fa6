//! Real serializers with the registry of a broker: all formats, with references, evolution, and the id in a header. Each library reads
//! what all have written. `DRIVERS.md` describes their drivers.

use super::get;
use crate::commands::done;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millrace_tests::broker::{Broker, skipped_on_kafka};
use millrace_tests::client::Commands as _;
use millrace_tests::librdkafka::Librdkafka;
use millrace_tests::record::Record;
use millrace_tests::{paths, tools};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const FORMATS: [&str; 3] = ["AVRO", "PROTOBUF", "JSON"];
const HEADER: &str = "__value_schema_id";
/// The version that changes the type of a field.
const INCOMPATIBLE: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Library {
    Python,
    Go,
    JavaScript,
    Apicurio,
}

impl Library {
    fn command(self) -> Option<Command> {
        let with = |program: &Path, argument: &Path| {
            let mut command = Command::new(program);
            command.arg(argument);
            command
        };
        Some(match self {
            Self::Python => with(tools::serializers()?, &paths::root().join("tests/clients/python/serializers.py")),
            Self::Go => Command::new(tools::go()?.join("schemas")),
            Self::JavaScript => with("node".as_ref(), &tools::node_serializers()?.join("driver.js")),
            Self::Apicurio => tools::apicurio()?.tool("Serializers"),
        })
    }

    /// Apicurio's headers are not Confluent's.
    fn knows_headers(self) -> bool {
        self != Self::Apicurio
    }

    /// Returns the answer to each command.
    fn ask(self, broker: &Broker, dir: &Path, commands: &[Value]) -> Vec<Value> {
        let input = dir.join("commands");
        fs::write(&input, String::from_iter(commands.iter().map(|command| format!("{command}\n")))).unwrap();
        let mut driver = self.command().unwrap();
        // The directory of the drivers has a confluent.py, which would hide a package of that name.
        driver
            .env("PYTHONSAFEPATH", "1")
            .arg(format!("http://127.0.0.1:{}", broker.http()))
            .stdin(File::open(input).unwrap());
        let answers =
            Vec::from_iter(tools::stdout(&mut driver).lines().map(|line| serde_json::from_str(line).unwrap()));
        assert_eq!(answers.len(), commands.len(), "{self:?}");
        answers
    }
}

/// Returns the names and texts of a country, of an address that uses it, and of a version of an order that uses that.
fn schemas(format: &str, version: u32) -> [(&'static str, String); 3] {
    let id = |number: &'static str| if version == INCOMPATIBLE { "string" } else { number };
    let has_note = version > 1;
    match format {
        "AVRO" => {
            let record = |name: &str, fields: Value| json!({"type": "record", "name": name, "namespace": "shop", "fields": fields});
            let mut fields =
                vec![json!({"name": "id", "type": id("int")}), json!({"name": "to", "type": "shop.Address"})];
            fields.extend(has_note.then(|| json!({"name": "note", "type": "string", "default": ""})));
            [
                (
                    "shop.Country",
                    json!({"type": "enum", "name": "Country", "namespace": "shop", "symbols": ["DE", "FR"]}),
                ),
                (
                    "shop.Address",
                    record(
                        "Address",
                        json!([{"name": "city", "type": "string"}, {"name": "country", "type": "shop.Country"}]),
                    ),
                ),
                ("shop.Order", record("Order", fields.into())),
            ]
            .map(|(name, schema)| (name, schema.to_string()))
        }
        "PROTOBUF" => {
            let (id, note) = (id("int32"), if has_note { "string note = 3;" } else { "" });
            let order = format!("message Order {{ {id} id = 1; Address to = 2; {note} }}");
            [
                ("country.proto", "enum Country { DE = 0; FR = 1; }".to_owned()),
                (
                    "address.proto",
                    "import \"country.proto\"; message Address { string city = 1; Country country = 2; }".to_owned(),
                ),
                (
                    "order.proto",
                    format!("import \"address.proto\"; message Cart {{ map<string, int32> counts = 1; }} {order}"),
                ),
            ]
            .map(|(name, body)| (name, format!("syntax = \"proto3\"; package shop; {body}")))
        }
        _ => {
            let object =
                |properties: Value| json!({"type": "object", "properties": properties, "additionalProperties": false});
            let mut order =
                object(json!({"id": {"type": id("integer")}, "to": {"$ref": "https://shop.example/address.json"}}));
            order["properties"]
                .as_object_mut()
                .unwrap()
                .extend(has_note.then(|| ("note".to_owned(), json!({"type": "string"}))));
            let address =
                object(json!({"city": {"type": "string"}, "country": {"$ref": "https://shop.example/country.json"}}));
            [
                ("https://shop.example/country.json", json!({"type": "string", "enum": ["DE", "FR"]})),
                ("https://shop.example/address.json", address),
                ("https://shop.example/order.json", order),
            ]
            .map(|(name, mut schema)| {
                schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
                (name, schema.to_string())
            })
        }
    }
}

/// Compiles the versions of the Protobuf schema into `dir`, as `VERSION.descriptors`.
fn compile(python: &Path, dir: &Path) {
    for version in 1..=INCOMPATIBLE {
        schemas("PROTOBUF", version).iter().for_each(|(name, text)| fs::write(dir.join(name), text).unwrap());
        let mut protoc = Command::new(python);
        protoc.args([
            "-m",
            "grpc_tools.protoc",
            "-I.",
            "--include_imports",
            &format!("-o{version}.descriptors"),
            "order.proto",
        ]);
        tools::stdout(protoc.current_dir(dir));
    }
}

fn write_command(dir: &Path, library: Library, (format, version, in_header): (&str, u32, bool)) -> Value {
    let mut value = json!({"id": if version == INCOMPATIBLE { json!("7") } else { json!(7) }, "to": {"city": "Besançon", "country": "FR"}});
    value.as_object_mut().unwrap().extend((version > 1).then(|| ("note".to_owned(), json!("by noon"))));
    json!({
        "op": "write", "topic": format!("{library:?}-{format}"), "format": format, "in_header": in_header, "value": value,
        "schemas": schemas(format, version).map(|(name, text)| json!({"name": name, "text": text})),
        "descriptors": dir.join(format!("{version}.descriptors")), "message": "shop.Order", "version": version,
    })
}

/// Serializes values, and has a topic check and store them. Returns the commands that read them.
fn write(broker: &Broker, dir: &Path, library: Library) -> Vec<Value> {
    let cases = [(1, false), (2, false), (2, true), (INCOMPATIBLE, false)];
    let cases = FORMATS.iter().flat_map(|format| cases.map(|(version, in_header)| (*format, version, in_header)));
    let cases = cases.filter(|(.., in_header)| !in_header || library.knows_headers());
    let commands = Vec::from_iter(cases.map(|case| write_command(dir, library, case)));
    let (mut client, mut reads) = (Librdkafka::new(&broker.bootstrap()), Vec::new());
    for (mut command, answer) in commands.clone().into_iter().zip(library.ask(broker, dir, &commands)) {
        let topic = command["topic"].as_str().unwrap().to_owned();
        if command["version"] == INCOMPATIBLE {
            assert!(answer["error"].as_str().is_some_and(|error| error.contains("incompatible")), "{topic}: {answer}");
            assert_eq!(get(broker.http(), &format!("/subjects/{topic}-value/versions")), json!([1, 2]), "{topic}");
            continue;
        }
        if command["version"] == 1 {
            client.create(&topic, 1, json!({"millrace.value.validation": "payload"}));
        }
        let [bytes, header] =
            ["bytes", "header"].map(|key| Some(BASE64_STANDARD.decode(answer["ok"][key].as_str()?).unwrap()));
        assert!(bytes.is_some() && command["in_header"] == header.is_some(), "{topic}: {answer}");
        let record =
            header.iter().fold(Record::new(None, bytes.as_deref(), 1), |record, it| record.header(HEADER, Some(it)));
        assert!(client.produce(&topic, "none", &[record])[0].is_ok(), "{topic} refuses {answer}");
        let latest = get(broker.http(), &format!("/subjects/{topic}-value/versions/latest"));
        assert!(latest["references"].as_array().is_some_and(|all| !all.is_empty()), "{latest}");
        command["op"] = "read".into();
        command.as_object_mut().unwrap().extend(answer["ok"].as_object().unwrap().clone());
        reads.push(command);
    }
    reads
}

fn exchange(libraries: &[Library]) {
    if skipped_on_kafka("it has no schema registry") || libraries.iter().any(|library| library.command().is_none()) {
        return;
    }
    let (broker, dir) = (Broker::start(), tempfile::tempdir().unwrap());
    compile(tools::serializers().unwrap(), dir.path());
    let written = Vec::from_iter(libraries.iter().flat_map(|library| write(&broker, dir.path(), *library)));
    let mut wrong = Vec::new();
    for reader in libraries {
        let reads =
            Vec::from_iter(written.iter().filter(|it| it["in_header"] == false || reader.knows_headers()).cloned());
        let answers = reads
            .iter()
            .zip(reader.ask(&broker, dir.path(), &reads))
            .filter(|(it, answer)| answer["ok"] != it["value"]);
        wrong.extend(
            answers.map(|(it, answer)| {
                format!("{reader:?} reads version {} of {} as {answer}", it["version"], it["topic"])
            }),
        );
        eprintln!("{reader:?} has read {} values", reads.len());
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    // The command line finds the fields through the references, whoever has registered them.
    for topic in libraries.iter().flat_map(|library| FORMATS.map(|format| format!("{library:?}-{format}"))) {
        let compared = done(&broker, &["schema", "compare", &format!("{topic}-value"), "--exit-code"], "");
        assert!(compared.contains("note"), "{compared}");
    }
}

#[test]
fn the_serializers_of_python_and_go_read_each_others_values() {
    exchange(&[Library::Python, Library::Go]);
}

#[test]
#[ignore = "installs 250 MB of packages; .ci/campaign schemas"]
fn the_serializers_of_four_languages_read_each_others_values() {
    exchange(&[Library::Python, Library::Go, Library::JavaScript, Library::Apicurio]);
}
