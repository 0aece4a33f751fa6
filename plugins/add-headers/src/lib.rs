//! The plugin `add-headers`: adds and removes headers. `README.md` is its reference.

use millrace::{Change, NewRecord, Record};
use toolkit::{Fallbacks, Json, Kind, Path, Table};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    texts: Vec<(String, String)>,
    fields: Vec<(String, Path)>,
    remove: Vec<String>,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["texts", "fields", "remove", "invalid", "tombstones"])?;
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
        if texts.is_empty() && fields.is_empty() && remove.is_empty() {
            return Err("give at least one of `texts`, `fields` and `remove`".to_owned());
        }
        Ok(Self { texts, fields, remove, fallbacks: Fallbacks::take(&mut table)? })
    }
}

#[millrace::transform]
fn add_headers(record: &Record, config: &Config) -> Change {
    let change = if config.fields.is_empty() {
        config.fallbacks.with_value(record, &|_| Ok(Change::Keep))
    } else {
        config.fallbacks.with_object(record, &|scanner| Ok(config.headers(record, Some(scanner.value()?))))
    };
    // Records without fields get the other changes, too.
    if change == Change::Keep { config.headers(record, None) } else { change }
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
            new = new.header(name, (value.kind != Kind::Null).then_some(value.content().as_bytes()));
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
        Tested(add_headers).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        let config = r#"{ fields = { h = "a" } }"#;
        Tested(add_headers).check_awkward(config, |result| result == format!("headers: [source=web, h={CONTENT}]"));
    }
}
