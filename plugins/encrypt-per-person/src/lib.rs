//! The plugin `encrypt-per-person`: encrypts or decrypts fields with a key that a table has for each person. `README.md` is its reference.
//!
//! It is not an option of `encrypt-fields`, because a component that imports `table` needs a table in every attachment.

#[path = "../../encrypt-fields/src/sealed.rs"]
mod sealed;

use aes_gcm::Aes256Gcm;
use aes_gcm::aead::{Aead, Payload};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use millrace::describe::{Action, Description, Field, Help, Property, Replacement};
use millrace::{Change, Record};
use std::cell::LazyCell;
use toolkit::{Fallbacks, Json, Kind, Path, Paths, Table, push_string};

/// The bytes of the id of a key.
const ID: usize = 9;

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Paths,
    /// The field with the id of the person, if that is not the key of the record.
    person: Option<Path>,
    decrypts: bool,
    /// The JSON text in place of a field whose key is gone.
    erased: Vec<u8>,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["fields", "person", "mode", "erased", "allow-in-key", "missing", "invalid", "tombstones"])?;
        let decrypts =
            table.take("mode").map_or(Ok(false), |mode| mode.one_of(&[("encrypt", false), ("decrypt", true)]))?;
        let fields = table.require("fields")?.paths()?.in_both_rows();
        let mut person = None;
        if let Some(setting) = table.take("person") {
            let path = person.insert(setting.path()?);
            if fields.list.iter().any(|it| path.names.starts_with(&it.names) || it.names.starts_with(&path.names)) {
                return Err(setting.error("it overlaps one of `fields`, so the key could not be found again"));
            }
        }
        let mut erased = Vec::new();
        match table.take("erased") {
            Some(text) if !decrypts => return Err(text.error("it needs mode = \"decrypt\"")),
            Some(text) => push_string(&mut erased, text.text()?),
            None => erased.extend_from_slice(b"null"),
        }
        let fields = if decrypts { fields } else { fields.watched(&mut table)? };
        Ok(Self { fields, person, decrypts, erased, fallbacks: Fallbacks::take(&mut table)? })
    }
}

impl Config {
    /// Returns the key of the person of a record with its id, if the table has one. An error continues the sentence "the field PATH".
    fn key(&self, record: &Record) -> Result<Option<(String, Aes256Gcm)>, &'static str> {
        let row = match &self.person {
            Some(path) => {
                let object = Json::parse(record.value().unwrap_or_default());
                let id = object.and_then(|object| toolkit::find_available(path, object, record)).ok().flatten();
                let id =
                    id.filter(|id| id.kind != Kind::Null).ok_or("has no person: the field `person` has no value")?;
                millrace::look_up(id.content().as_bytes())
            }
            None => millrace::look_up(record.key().ok_or("has no person: the record has no key")?),
        };
        let Some(row) = row else { return Ok(None) };
        // A typed table has its strings in quotes.
        let row = row.trim_ascii();
        let text = row.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\"")).unwrap_or(row);
        let cipher = sealed::cipher(text).ok_or("needs the key of its person, which is not 32 bytes in Base64")?;
        // The id tells the fields of an erased key from damaged ones when the person gets a new key.
        let tag =
            cipher.encrypt(&[0; sealed::NONCE].into(), Payload { msg: b"", aad: b"id" }).or(Err("is too long"))?;
        Ok(Some((BASE64_URL_SAFE_NO_PAD.encode(&tag[..ID]), cipher)))
    }
}

fn describe(config: &Config) -> Description {
    let shortest = Replacement::like(format!("enc:v1:{}:{}", "A".repeat(12), "A".repeat(40)));
    let action = if config.decrypts { Action::Converts } else { Action::Hides(Some(shortest)) };
    Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::KeepsTypes])
        .with_property_if(config.decrypts, Property::Decrypts)
        .with_fields(config.fields.described(&action))
        .with_fields(config.person.iter().map(|path| Field::new(&path.names, Action::Reads)))
}

fn help() -> Help {
    let example = concat!(
        "random = true\n",
        r#"table = { topic = "person-keys" }"#,
        "\n",
        r#"config = { person = "id", fields = ["FIELD"] }"#
    );
    Help::new("Encrypts fields with a key for each person.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(describe = config.fallbacks.described(describe(config)), help = help())]
fn process(record: &Record, config: &Config) -> Change {
    // A record without such fields needs no person.
    let (fields, key) = (&config.fields, LazyCell::new(|| config.key(record)));
    config.fallbacks.with_fields(record, fields, &|scanner| {
        let replaced = fields.replace(scanner, &|at, value, out| {
            let (path, key) = (fields.list[at].names.join("."), key.as_ref().map_err(|reason| *reason)?.as_ref());
            if !config.decrypts {
                fields.compare_with_key(at, value, record.key());
                return sealed::encrypt(key.ok_or("needs a key for its person in the table")?, &path, value, out);
            }
            let text = value.content();
            let (id, encoded) = sealed::split(&text)?;
            match key.filter(|(own, _)| own == id) {
                Some((_, cipher)) => sealed::decrypt(cipher, &path, encoded, out)?,
                None => out.extend_from_slice(&config.erased),
            }
            Ok(())
        });
        replaced.map(Change::Value)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::set_table;
    use toolkit::testing::{CONTENT, Tested};

    const ORDER: &str = r#"{"id":7,"email":"ada@example.com","total":12}"#;

    fn key(letter: char) -> String {
        format!("{letter:A<43}=")
    }

    fn run(mode: &str, value: &str) -> String {
        Tested(process).run(&format!(r#"{{ fields = ["email"], person = "id", mode = "{mode}" }}"#), value)
    }

    #[test]
    fn the_examples_of_the_readme_are_true() {
        set_table(&[("7", &key('A')), ("8", "secret")]);
        Tested(process).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn a_field_is_erased_with_its_key_and_stays_so_when_the_person_gets_another() {
        set_table(&[("7", &key('A'))]);
        let encrypted = run("encrypt", ORDER);
        assert!(encrypted.contains("enc:v1:") && !encrypted.contains("ada@"), "{encrypted}");
        assert_eq!(run("decrypt", &encrypted), ORDER);
        let erased = r#"{"id":7,"email":null,"total":12}"#;
        set_table(&[]);
        assert_eq!(run("decrypt", &encrypted), erased);
        set_table(&[("7", &format!("\"{}\"", key('B')))]);
        assert_eq!([run("decrypt", &encrypted), run("decrypt", &run("encrypt", ORDER))], [erased, ORDER]);
    }

    #[test]
    fn awkward_values_are_encrypted_with_the_key_of_the_record() {
        set_table(&[("k", &key('A'))]);
        Tested(process).check_awkward(r#"{ fields = ["a"] }"#, |it| it.contains("enc:v1:") && !it.contains(CONTENT));
    }
}
