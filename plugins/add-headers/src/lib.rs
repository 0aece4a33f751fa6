//! The plugin `add-headers`: adds and removes headers. `README.md` is its reference.

use millrace::describe::{Action, Description, Field, Help, Property};
use millrace::{Change, NewRecord, Record};
use toolkit::{Fallbacks, Json, Kind, Path, Table, unavailable};

/// The header that names the topic of a record.
const OUTPUT: &str = "millrace.output";

/// What a header says about the caller.
#[derive(Clone, Copy)]
enum Stamp {
    Principal,
    Name,
    Groups,
}

const STAMPS: [(&str, Stamp); 3] = [("principal", Stamp::Principal), ("name", Stamp::Name), ("groups", Stamp::Groups)];

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    texts: Vec<(String, String)>,
    fields: Vec<(String, Path)>,
    caller: Vec<(String, Stamp)>,
    remove: Vec<String>,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["texts", "fields", "caller", "remove", "invalid", "tombstones"])?;
        let (mut texts, mut fields, mut remove) = (Vec::new(), Vec::new(), Vec::new());
        for (name, text) in table.take("texts").map_or(Ok(Vec::new()), |texts| texts.entries())? {
            texts.push((name, text.text()?.to_owned()));
        }
        for (name, path) in table.take("fields").map_or(Ok(Vec::new()), |fields| fields.entries())? {
            fields.push((name, path.path()?));
        }
        for name in table.take("remove").map_or(Ok(Vec::new()), |names| names.list())? {
            remove.push(name.text()?.to_owned());
        }
        let mut caller = Vec::new();
        for (name, stamp) in table.take("caller").map_or(Ok(Vec::new()), |stamps| stamps.entries())? {
            if texts.iter().any(|(other, _)| *other == name) || fields.iter().any(|(other, _)| *other == name) {
                return Err(stamp.error("texts or fields add this header, too; choose another name"));
            }
            // A producer must not be able to forge it.
            remove.push(name.clone());
            caller.push((name, stamp.one_of(&STAMPS)?));
        }
        if texts.is_empty() && fields.is_empty() && remove.is_empty() {
            return Err("give at least one of `texts`, `fields`, `caller` and `remove`".to_owned());
        }
        Ok(Self { texts, fields, caller, remove, fallbacks: Fallbacks::take(&mut table)? })
    }
}

fn describe(config: &Config) -> Description {
    let copied = config.fields.iter().map(|(_, path)| Field::new(&path.names, Action::Copies));
    Description::in_place(&[Property::KeepsKeys, Property::KeepsValues]).with_fields(copied)
}

fn help() -> Help {
    let example = r#"config = { texts = { origin = "shop" } }"#;
    Help::new("Adds and removes headers.", include_str!("../config.schema.json"), example)
}

#[millrace::transform(caller = !config.caller.is_empty(), describe = config.fallbacks.described(describe(config)), help = help())]
fn add_headers(record: &Record, config: &Config) -> Change {
    let change = if config.fields.is_empty() {
        config.fallbacks.with_value(record, &|_| Ok(Change::Keep))
    } else {
        config.fallbacks.with_object(record, &|scanner| Ok(config.headers(record, Some(scanner.value()?))))
    };
    // Records without fields get the other changes, too.
    if change == Change::Keep { config.headers(record, None) } else { change }
}

fn is_change_event(record: &Record) -> bool {
    unavailable::is_meant(record.value().unwrap_or_default(), &mut record.headers().map(|header| header.name))
}

impl Config {
    fn headers(&self, record: &Record, object: Option<Json>) -> Change {
        let (mut new, mut is_changed) = (NewRecord::new().without_headers(), !self.texts.is_empty());
        for header in record.headers() {
            if self.remove.iter().any(|name| name == header.name) {
                is_changed = true;
            } else {
                new = new.header(header.name, header.value);
            }
        }
        for (name, text) in &self.texts {
            new = new.header(name, Some(text.as_bytes()));
        }
        for (name, path) in &self.fields {
            let Some(value) = object.and_then(|object| path.find(object)) else { continue };
            if name == OUTPUT && value.is_unavailable() && is_change_event(record) {
                return Change::Reject(path.rejects(unavailable::REASON).to_string());
            }
            new = new.header(name, (value.kind != Kind::Null).then_some(value.content().as_bytes()));
            is_changed = true;
        }
        for (name, stamp) in &self.caller {
            new = match (millrace::caller(), stamp) {
                (None, _) => new.header(name, None),
                (Some(caller), Stamp::Principal) => new.header(name, Some(caller.principal.as_bytes())),
                (Some(caller), Stamp::Name) => new.header(name, Some(caller.name.as_bytes())),
                (Some(caller), Stamp::Groups) => {
                    caller.groups.iter().fold(new, |new, group| new.header(name, Some(group.as_bytes())))
                }
            };
            is_changed = true;
        }
        if is_changed { Change::Record(new) } else { Change::Keep }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        millrace::testing::set_caller("alice", &["sales", "eu"]);
        Tested(add_headers).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn a_forged_header_is_also_removed_if_there_is_no_client_or_no_group() {
        let run = |stamp: &str| Tested(add_headers).run(&format!("{{ caller = {{ source = '{stamp}' }} }}"), "{}");
        assert_eq!(["name", "groups"].map(run), ["headers: [source=(null)]"; 2]);
        millrace::testing::set_caller("bob", &[]);
        assert_eq!(run("groups"), "headers: []");
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        let config = r#"{ fields = { h = "a" } }"#;
        Tested(add_headers).check_awkward(config, |result| result == format!("headers: [source=web, h={CONTENT}]"));
    }
}
