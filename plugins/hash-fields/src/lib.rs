//! The plugin `hash-fields`: replaces fields of JSON objects, and keys, by their hashes. `README.md` is its reference.

use hmac::{Hmac, Mac};
use millrace::{Change, NewRecord, Record};
use sha2::{Digest, Sha256};
use toolkit::{Fallbacks, Paths, Table, push_string};

/// The headers in which a change event has the other key of a row whose key has changed.
const KEY_HEADERS: [&str; 2] = ["__debezium.oldkey", "__debezium.newkey"];

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    fields: Option<Paths>,
    record_key: bool,
    /// `None` for SHA-256 without a secret.
    mac: Option<Hmac<Sha256>>,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["fields", "record-key", "algorithm", "secret", "missing", "invalid", "tombstones"])?;
        let fields = table.take("fields").map(|fields| fields.paths()).transpose()?;
        let fields = fields.map(|fields| fields.in_both_rows().watched());
        let record_key = table.take("record-key").map_or(Ok(false), |flag| flag.flag())?;
        if fields.is_none() && !record_key {
            return Err("give `fields`, or `record-key = true`".to_owned());
        }
        let algorithms = [("hmac-sha256", true), ("sha256", false)];
        let needs_secret = table.take("algorithm").map_or(Ok(true), |name| name.one_of(&algorithms))?;
        let mac = match (needs_secret, table.take("secret")) {
            (true, Some(secret)) if secret.text()?.len() >= 16 => {
                Some(Hmac::new_from_slice(secret.text()?.as_bytes()).expect("HMAC accepts keys of every length"))
            }
            (true, _) => return Err("`secret` needs at least 16 bytes; `openssl rand -hex 32` makes one".to_owned()),
            (false, Some(secret)) => return Err(secret.error("sha256 has no secret")),
            (false, None) => None,
        };
        Ok(Self { fields, record_key, mac, fallbacks: Fallbacks::take(&mut table)? })
    }
}

#[millrace::transform]
fn hash(record: &Record, config: &Config) -> Change {
    let change = match &config.fields {
        Some(fields) => config.fallbacks.with_fields(record, fields, &|scanner| {
            let hashed = fields.replace(scanner, &|_, value, out| {
                push_string(out, &config.hash(value.content().as_bytes()));
                Ok(())
            });
            hashed.map(Change::Value)
        }),
        None => config.fallbacks.with_value(record, &|_| Ok(Change::Keep)),
    };
    let Some(key) = record.key().filter(|_| config.record_key) else { return change };
    // A tombstone needs the new key, too, or it would delete nothing.
    let mut new = NewRecord::new().key(Some(config.hash(key).into_bytes()));
    if record.headers().any(|header| KEY_HEADERS.contains(&header.name)) {
        new = record.headers().fold(new.without_headers(), |new, header| {
            let hash = header.value.filter(|_| KEY_HEADERS.contains(&header.name)).map(|key| config.hash(key));
            new.header(header.name, hash.as_deref().map(str::as_bytes).or(header.value))
        });
    }
    match change {
        Change::Keep => Change::Record(new),
        Change::Value(value) => Change::Record(new.value(Some(value))),
        change => change,
    }
}

impl Config {
    fn hash(&self, bytes: &[u8]) -> String {
        let hash = match &self.mac {
            Some(mac) => mac.clone().chain_update(bytes).finalize().into_bytes(),
            None => Sha256::digest(bytes),
        };
        format!("{hash:x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord};
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(hash).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_hashed_in_awkward_values() {
        let config = r#"{ fields = ["a"], secret = "0123456789abcdef" }"#;
        Tested(hash).check_awkward(config, |result| result.contains('{') && !result.contains(CONTENT));
    }

    #[test]
    fn the_old_key_of_a_change_event_is_hashed_like_the_key() {
        let config = millrace::serde_json::from_str(r#"{"record-key":true,"algorithm":"sha256"}"#).unwrap();
        let record = TestRecord::new().key("new").header("a", Some("b")).header(KEY_HEADERS[0], Some("old"));
        let [new, old] = [b"new", b"old"].map(|key| format!("{:x}", Sha256::digest(key)).into_bytes());
        let expected = NewRecord::new().key(Some(new)).without_headers().header("a", Some(b"b".as_slice()));
        let expected = expected.header(KEY_HEADERS[0], Some(old.as_slice()));
        assert_eq!(hash(&TestBatch::from([record]).record(0), &config), Change::Record(expected));
    }

    #[test]
    fn a_value_with_too_many_hashes_is_rejected() {
        let value = format!(r#"{{"a":[{}0]}}"#, "0,".repeat(20_000));
        let result = Tested(hash).run(r#"{ fields = ["a"], algorithm = "sha256" }"#, &value);
        assert!(result.starts_with("rejected: the value would grow"), "{result:.100}");
    }
}
