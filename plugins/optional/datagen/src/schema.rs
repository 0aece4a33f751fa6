//! Turns an Avro schema with `arg.properties` into a generator, and into the schema of Kafka Connect that the broker registers.

use crate::generator::{Generator, Member};
use crate::properties::{Properties, USUAL_LENGTH, length};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::rc::Rc;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// The values of a type, and its schema.
#[derive(Clone)]
pub struct Compiled {
    pub generator: Rc<Generator>,
    pub schema: Value,
}

impl Compiled {
    /// Returns the fields of a record, or those of each of its options. Returns `None` for another type.
    pub fn variants(&self) -> Option<Vec<Vec<Member>>> {
        let fields = self.schema["fields"].as_array()?;
        let members = |option: &Value| {
            let names = fields.iter().filter_map(|field| field["field"].as_str());
            names.map(|name| (name.to_owned(), Rc::new(Generator::OneOf(vec![option[name].clone()])))).collect()
        };
        match &*self.generator {
            Generator::Record(members) => Some(vec![members.clone()]),
            Generator::OneOf(options) => Some(options.iter().map(members).collect()),
            _ => None,
        }
    }
}

/// Compiles the text of a schema. An error has the path of its field.
pub fn compile(text: &str) -> Result<Compiled, String> {
    let text = without_comments(text);
    let avro = serde_json::from_slice(&text).map_err(|error| format!("the schema is not JSON: {error}"))?;
    Compiler::default().compile(&avro, "")
}

/// Turns the comments that Avro's parser for Java allows into spaces, so that an error still has its line and its column.
fn without_comments(text: &str) -> Vec<u8> {
    let mut json = text.as_bytes().to_vec();
    let mut is_in_string = false;
    let mut at = 0;
    while let Some(rest) = json.get_mut(at..) {
        let end: &[u8] = match (is_in_string, &*rest) {
            (false, [b'/', b'/', ..]) => b"\n",
            (false, [b'/', b'*', ..]) => b"*/",
            (_, [first, ..]) => {
                is_in_string ^= *first == b'"';
                at += if *first == b'\\' { 2 } else { 1 };
                continue;
            }
            (_, []) => break,
        };
        let found = rest.windows(end.len()).skip(2).position(|window| window == end);
        let length = found.map_or(rest.len(), |position| 2 + position + end.len());
        rest.iter_mut().take(length).filter(|byte| **byte != b'\n').for_each(|byte| *byte = b' ');
        at += length;
    }
    json
}

#[derive(Default)]
struct Compiler {
    /// The types that are defined so far, by their full names.
    named: BTreeMap<String, Compiled>,
}

impl Compiler {
    fn compile(&mut self, avro: &Value, namespace: &str) -> Result<Compiled, String> {
        let kind = match avro.get("type").unwrap_or(avro) {
            Value::String(kind) => kind.as_str(),
            Value::Array(branches) => return self.union(branches, namespace),
            _ => return Err("write a type as a name, a list, or an object whose `type` is a name".to_owned()),
        };
        if let Some(known) = self.named.get(&full_name(kind, namespace)).or_else(|| self.named.get(kind)) {
            return Ok(known.clone());
        }
        let name = avro["name"].as_str().map(|name| full_name(name, avro["namespace"].as_str().unwrap_or(namespace)));
        let namespace = name.as_deref().map_or(namespace, |name| name.rsplit_once('.').map_or("", |(outer, _)| outer));
        let given = avro.get("arg.properties").map(Properties::deserialize).transpose();
        let mut properties = given.map_err(|error| format!("arg.properties: {error:.300}"))?.unwrap_or_default();

        let options = properties.options.take();
        let affixes = [&mut properties.prefix, &mut properties.suffix].map(|it| it.take_if(|_| kind == "string"));
        let (mut generator, mut schema) = self.of_kind(kind, avro, namespace, &mut properties)?;
        if properties != Properties::default() {
            return Err(format!(
                "arg.properties: one of them does not apply to the type {kind}, or not beside another"
            ));
        }
        if let Some(options) = options {
            if options.is_empty() || !options.iter().all(|option| fits(option, &schema)) {
                let form = if schema["type"] == "bytes" {
                    ", as Base64, or for a decimal as a string of its digits"
                } else {
                    ""
                };
                return Err(format!("options: write a list of values of the type {kind}{form}"));
            }
            generator = Generator::OneOf(options);
        }
        if kind == "string" {
            let [prefix, suffix] = affixes.map(Option::unwrap_or_default);
            generator = Generator::Text(prefix, Box::new(generator), suffix);
        }
        if kind == "record" {
            schema["name"] = json!(name.as_ref().ok_or("a record needs a name")?);
        }
        let compiled = Compiled { generator: Rc::new(generator), schema };
        self.named.extend(name.map(|name| (name, compiled.clone())));
        Ok(compiled)
    }

    fn of_kind(
        &mut self,
        kind: &str,
        avro: &Value,
        namespace: &str,
        properties: &mut Properties,
    ) -> Result<(Generator, Value), String> {
        let plain = |kind| json!({"type": kind});
        Ok(match (kind, avro["logicalType"].as_str().unwrap_or_default()) {
            ("null", _) => (Generator::OneOf(vec![Value::Null]), json!({"type": "string", "optional": true})),
            ("boolean", _) => (properties.boolean()?, plain("boolean")),
            ("int" | "long", logical) => properties.integer(kind == "long", logical)?,
            ("float" | "double", _) => (properties.float()?, plain(kind)),
            ("bytes" | "fixed", "decimal") => properties.decimal(avro)?,
            ("string", logical) => (properties.text(logical)?, plain("string")),
            ("bytes", _) => (Generator::Bytes(properties.length()?.unwrap_or(USUAL_LENGTH)), plain("bytes")),
            ("fixed", _) => (Generator::Bytes(length(&avro["size"])?), plain("bytes")),
            ("enum", _) => {
                let symbols =
                    avro["symbols"].as_array().filter(|all| !all.is_empty() && all.iter().all(Value::is_string));
                (Generator::OneOf(symbols.ok_or("an enum needs symbols")?.clone()), plain("string"))
            }
            ("array", _) => {
                let Compiled { generator, schema } = self.compile(&avro["items"], namespace)?;
                let length = properties.length()?.unwrap_or(USUAL_LENGTH);
                (Generator::Array(length, generator), json!({"type": "array", "items": schema}))
            }
            ("map", _) => {
                let Compiled { generator, schema } = self.compile(&avro["values"], namespace)?;
                let of_keys = properties.keys.take().unwrap_or_else(|| json!({}));
                let keys = self.compile(&json!({"type": "string", "arg.properties": of_keys}), namespace);
                let keys = keys.map_err(|reason| format!("keys: {reason}"))?.generator;
                let length = properties.length()?.unwrap_or(USUAL_LENGTH);
                let schema = json!({"type": "map", "keys": plain("string"), "values": schema});
                (Generator::Map(length, keys, generator), schema)
            }
            ("record", _) => self.record(avro, namespace)?,
            _ => {
                return Err(format!("there is no type {kind:.100}; define it first, and do not let it contain itself"));
            }
        })
    }

    fn record(&mut self, avro: &Value, namespace: &str) -> Result<(Generator, Value), String> {
        let (mut members, mut fields) = (Vec::new(), Vec::new());
        for field in avro["fields"].as_array().ok_or("a record needs fields")? {
            let name = field["name"].as_str().ok_or("a field needs a name")?;
            let named = |reason| format!("{name:.100}: {reason}");
            let avro = Self::type_of(field).map_err(named)?;
            if members.iter().any(|(other, _)| other == name) {
                return Err(named("two fields have this name".to_owned()));
            }
            let Compiled { generator, mut schema } = self.compile(&avro, namespace).map_err(named)?;
            schema["field"] = json!(name);
            members.push((name.to_owned(), generator));
            fields.push(schema);
        }
        Ok((Generator::Record(members), json!({"type": "struct", "fields": fields})))
    }

    /// Returns the type of a field, with the properties that are written beside it. Confluent's generator ignores those.
    fn type_of(field: &Value) -> Result<Value, String> {
        let mut avro = field["type"].clone();
        let Some(properties) = field.get("arg.properties") else { return Ok(avro) };
        if avro.as_str().is_some_and(|name| PRIMITIVES.contains(&name)) {
            avro = json!({"type": avro});
        }
        if !avro.is_object() || avro.get("arg.properties").is_some() {
            return Err("move arg.properties into the type of the field".to_owned());
        }
        avro["arg.properties"] = properties.clone();
        Ok(avro)
    }

    fn union(&mut self, branches: &[Value], namespace: &str) -> Result<Compiled, String> {
        let is_null = |branch: &&Value| branch.get("type").unwrap_or(branch) == "null";
        let others: Vec<_> = branches.iter().filter(|branch| !is_null(branch)).collect();
        let [other] = others[..] else { return Err("a union may have only one type besides null".to_owned()) };
        let Compiled { generator, mut schema } = self.compile(other, namespace)?;
        if branches.len() == 1 {
            return Ok(Compiled { generator, schema });
        }
        schema["optional"] = json!(true);
        Ok(Compiled { generator: Rc::new(Generator::Optional(generator)), schema })
    }
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() { name.to_owned() } else { format!("{namespace}.{name}") }
}

/// Returns true if a text has the digits of a decimal with these parameters.
fn is_decimal(text: &str, parameters: &Value) -> bool {
    let size = |name: &str| parameters[name].as_str().and_then(|text| text.parse().ok()).unwrap_or(0_usize);
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, "0"));
    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    is_digits(whole)
        && is_digits(fraction)
        && fraction.trim_end_matches('0').len() <= size("scale")
        && whole.trim_start_matches('0').len() + size("scale") <= size("connect.decimal.precision")
}

/// Returns true if an option has the type of a schema of Kafka Connect.
fn fits(value: &Value, schema: &Value) -> bool {
    match (schema["type"].as_str().unwrap_or_default(), value) {
        (_, Value::Null) => schema["optional"] == true,
        ("boolean", Value::Bool(_)) | ("string", Value::String(_)) | ("float" | "double", Value::Number(_)) => true,
        ("bytes", Value::String(text)) if schema["parameters"].is_null() => STANDARD.decode(text).is_ok(),
        ("bytes", Value::String(text)) => is_decimal(text, &schema["parameters"]),
        ("int32", _) => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        ("int64", _) => value.is_i64(),
        ("array", Value::Array(items)) => items.iter().all(|item| fits(item, &schema["items"])),
        ("map", Value::Object(entries)) => entries.values().all(|entry| fits(entry, &schema["values"])),
        ("struct", Value::Object(_)) => {
            let mut fields = schema["fields"].as_array().into_iter().flatten();
            fields.all(|field| fits(&value[field["field"].as_str().unwrap_or_default()], field))
        }
        _ => false,
    }
}
