//! The plugin `encrypt-fields`: encrypts or decrypts fields of JSON objects with AES-256-GCM. `README.md` is its reference, and describes the
//! format, which is stored and must stay readable.

mod sealed;

use aes_gcm::Aes256Gcm;
use millrace::describe::{Action, Description, Help, Property, Replacement};
use millrace::{Change, Level, Record};
use sealed::PREFIX;
use toolkit::tags::{self, Tags};
use toolkit::{Fallbacks, Json, Paths, Table};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Paths,
    /// For each schema, the fields together with those that have these tags.
    tags: Option<Tags<Paths>>,
    /// The keys with their ids. There is at least one, and the first one encrypts.
    keys: Vec<(String, Aes256Gcm)>,
    decrypts: bool,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["fields", "tags", "keys", "mode", "allow-in-key", "missing", "invalid", "tombstones"])?;
        let mut keys: Vec<(String, _)> = Vec::new();
        for entry in table.require("keys")?.list()? {
            let mut entry = entry.table()?;
            entry.allow(&["id", "key"])?;
            let (id, key) = (entry.require("id")?, entry.require("key")?);
            let name = id.text()?;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte)) {
                return Err(id.error("expected letters, digits, `.`, `_` and `-`"));
            }
            if keys.iter().any(|(other, _)| other == name) {
                return Err(id.error("another key has this id"));
            }
            let cipher = sealed::cipher(key.text()?.as_bytes());
            let advice = "expected 32 bytes in Base64; `openssl rand -base64 32` makes a key";
            keys.push((name.to_owned(), cipher.ok_or_else(|| key.error(advice))?));
        }
        let decrypts =
            table.take("mode").map_or(Ok(false), |mode| mode.one_of(&[("encrypt", false), ("decrypt", true)]))?;
        let tags = table.take("tags").map_or(Ok(Vec::new()), |tags| tags.list())?;
        let tags = Tags::new(tags.iter().map(|tag| tag.text().map(str::to_owned)).collect::<Result<_, _>>()?);
        let fields = if tags.is_some() { table.take("fields") } else { Some(table.require("fields")?) };
        let fields = fields.map_or_else(|| Paths::new(Vec::new()), |fields| fields.paths())?.in_both_rows();
        let fields = if decrypts { fields } else { fields.watched(&mut table)? };
        Ok(Self { fields, tags, keys, decrypts, fallbacks: Fallbacks::take(&mut table)? })
    }
}

fn describe(config: &Config) -> Description {
    let shortest = Replacement::like(format!("enc:v1:1:{}", "A".repeat(40)));
    let action = if config.decrypts { Action::Converts } else { Action::Hides(Some(shortest)) };
    Description {
        fields: config.fields.described(&action),
        tags: config.tags.iter().flat_map(Tags::names).cloned().collect(),
        tagged: config.tags.is_some().then_some(action),
        ..Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::KeepsTypes])
    }
    .with_property_if(!config.fields.watches_key(), Property::AllowsInKey)
}

fn help() -> Help {
    let example =
        concat!("random = true", "\n", r#"config = { fields = ["FIELD"], keys = [{ id = "1", key = "${env:KEY}" }] }"#);
    Help::new("Encrypts fields.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn process(record: &Record, config: &Config) -> Change {
    let Some(tags) = config.tags.as_ref().filter(|_| record.value().is_some()) else {
        return process_fields(record, config, &config.fields);
    };
    let [header, partial] = [tags::HEADER, tags::PARTIAL].map(|name| record.header(name).and_then(|it| it.value));
    let Some((header, partial)) = header.zip(partial) else { return process_tagged(record, config, tags, header) };
    let value = record.value().unwrap_or_default();
    let convert = |header: &[u8]| match process_tagged(record, config, tags, Some(header)) {
        Change::Keep => Ok(value.to_vec()),
        Change::Value(new) => Ok(new),
        other => Err(other),
    };
    tags.hide_partly([header, partial], value, &convert).map_or_else(|other| other, Change::Value)
}

/// Processes the named fields and those in a header of tags.
fn process_tagged(record: &Record, config: &Config, tags: &Tags<Paths>, header: Option<&[u8]>) -> Change {
    let selected = tags.select(header, config.fields.named(), &|tagged| config.fields.with_tagged(tagged));
    if !config.decrypts && selected.is_ok() {
        tags.seen_paths.report(|line| millrace::log(Level::Trace, line));
    }
    selected.map_or_else(|error| Change::Reject(error.to_string()), |fields| process_fields(record, config, &fields))
}

fn process_fields(record: &Record, config: &Config, fields: &Paths) -> Change {
    config.fallbacks.with_fields(record, fields, &|scanner| {
        let replaced = fields.replace(scanner, &|at, value, out| {
            // A stored record can have such a field in clear text, for example if the field has got its tag later.
            if config.decrypts && config.fields.is_implied(at) && !value.content().starts_with(PREFIX) {
                out.extend_from_slice(value.text);
                return Ok(());
            }
            fields.compare_with_key(at, value, record.key());
            let path = fields.list[at].names.join(".");
            if config.decrypts {
                config.decrypt(&path, value, out)
            } else {
                sealed::encrypt(&config.keys[0], &path, value, out)
            }
        });
        replaced.map(Change::Value)
    })
}

impl Config {
    fn decrypt(&self, path: &str, value: Json, out: &mut Vec<u8>) -> Result<(), &'static str> {
        let text = value.content();
        let (id, encoded) = sealed::split(&text)?;
        let (_, cipher) =
            self.keys.iter().find(|(other, _)| other == id).ok_or("needs a key that is not in the config")?;
        sealed::decrypt(cipher, path, encoded, out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested, objects};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(process).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn awkward_values_are_encrypted_and_decrypted() {
        let (encrypt, decrypt) = (config("encrypt", "A"), config("decrypt", "A"));
        Tested(process).check_awkward(&encrypt, |result| result.contains("enc:v1:A:") && !result.contains(CONTENT));
        for (name, value) in objects() {
            let value = String::from_utf8(value).unwrap();
            assert!(run("decrypt", "A", &run("encrypt", "A", &value)) == value, "{name}");
        }
        Tested(process).check_invalid(&decrypt);
    }

    #[test]
    fn both_rows_of_a_change_event_are_encrypted_and_events_with_one_stay_readable() {
        let run = |mode, value: &str| Tested(process).run(&config(mode, "A").replace(r#""a""#, r#""after.a""#), value);
        let event = r#"{"before":{"a":"old!"},"after":{"a":"new!"},"op":"u"}"#;
        let encrypted = run("encrypt", event);
        assert!(!encrypted.contains('!'), "{encrypted}");
        assert_eq!(run("decrypt", &encrypted), event);
        let earlier = run("encrypt", &event.replace(r#""op""#, r#""o-p""#)).replace("o-p", "op");
        assert!(earlier.contains("old!"), "{earlier}");
        assert_eq!(run("decrypt", &earlier), event);
    }

    #[test]
    fn after_a_rotation_both_keys_decrypt() {
        let value = r#"{"a":[{"b":1.0},"x",null]}"#;
        let (old, new) = (run("encrypt", "A", value), run("encrypt", "BA", value));
        assert_ne!(old, run("encrypt", "A", value), "each value has its own nonce");
        assert_eq!([run("decrypt", "BA", &old), run("decrypt", "B", &new)], [value; 2]);
        assert_eq!(run("decrypt", "B", &old), "rejected: the field a needs a key that is not in the config");
        assert_eq!(run("decrypt", "AA", &old), "refused: keys[1].id: another key has this id");
    }

    #[test]
    fn a_value_that_was_changed_or_moved_is_rejected() {
        let encrypted = run("encrypt", "A", r#"{"a":12345}"#);
        let mut wrong = vec![encrypted.replace("\"a\"", "\"z\""), encrypted.replace(":A:", ":B:")];
        for at in r#"{"a":"enc:v1:A:"#.len()..encrypted.len() - 2 {
            let other = if &encrypted[at..=at] == "x" { "y" } else { "x" };
            wrong.push(format!("{}{other}{}", &encrypted[..at], &encrypted[at + 1..]));
            wrong.push(format!("{}\"}}", &encrypted[..at]));
        }
        for value in wrong {
            assert!(run("decrypt", "AB", &value).contains("cannot be decrypted"), "{value}");
        }
    }

    /// Returns a config with a key for each letter of `ids`.
    fn config(mode: &str, ids: &str) -> String {
        let keys: Vec<_> = ids.chars().map(|id| format!(r#"{{ id = "{id}", key = "{id:A<43}=" }}"#)).collect();
        format!(r#"{{ fields = ["a", "z"], mode = "{mode}", keys = [{}] }}"#, keys.join(", "))
    }

    fn run(mode: &str, ids: &str, value: &str) -> String {
        Tested(process).run(&config(mode, ids), value)
    }
}
