//! The settings that choose the table for a topic, and the columns for the fields of a record.

use crate::config::{Config, quoted};
use crate::json::Fields;
use crate::record::Parsed;
use crate::table::Table;
use millrace::connector::Problem;

/// The parts of an event's `source` that the name of a table can have, in the order of a topic's last parts.
const OF_SOURCE: [(&str, &str); 2] = [("${source.table}", "table"), ("${source.schema}", "schema")];

/// Gives the names the lower case that PostgreSQL gives to those without quotes.
pub fn fold(fields: &mut Fields<'_>) {
    for (name, _) in fields.iter_mut().filter(|(name, _)| name.bytes().any(|byte| byte.is_ascii_uppercase())) {
        name.to_mut().make_ascii_lowercase();
    }
}

impl Config {
    /// Returns the name that the routers give to a topic.
    fn alias<'a>(&'a self, topic: &'a str) -> &'a str {
        self.topic_alias.get(topic).map_or(topic, String::as_str)
    }

    /// Returns the quoted name of the table for a topic.
    pub fn table(&self, topic: &str) -> Result<String, Problem> {
        let (alias, mut name) = (self.alias(topic), self.table_name_format.clone());
        let (mut parts, mut real_parts) = (alias.rsplit('.'), topic.rsplit('.'));
        let (mut next, mut next_real) = (|| parts.next().unwrap_or_default(), || real_parts.next().unwrap_or_default());
        let texts = [
            ("${topic}", &*alias.replace('.', "_")),
            ("${topic.name}", alias),
            ("${topic.table}", next()),
            ("${topic.schema}", next()),
            (OF_SOURCE[0].0, next_real()),
            (OF_SOURCE[1].0, next_real()),
        ];
        texts.iter().for_each(|(placeholder, text)| name = name.replace(placeholder, text));
        if !self.quote_identifiers {
            name.make_ascii_lowercase();
        }
        // As in SQL, the name may begin with that of the database.
        let local = name.split_once('.').filter(|(first, rest)| *first == self.database() && rest.contains('.'));
        quoted("table.name.format", local.map_or(&name, |(_, rest)| rest))
    }

    /// Removes the fields that are not written, and gives the others the names of their columns. The key of the table always stays.
    pub fn map(&self, topic: &str, record: &mut Parsed<'_>, table: &Table) -> Result<(), String> {
        if self.is_named_by_source && record.is_event {
            self.check_source(topic, record)?;
        }
        record.has_folded_names = !self.quote_identifiers;
        let (included, excluded) = (&self.field_include_list, &self.field_exclude_list);
        for row in [&mut record.before, &mut record.after] {
            if !included.is_empty() || !excluded.is_empty() {
                let is_named = |list: &[String], name: &str| {
                    list.iter().any(|it| it.split_once(':').map_or(it == name, |it| it == (self.alias(topic), name)))
                };
                let is_wanted =
                    |name: &str| (included.is_empty() || is_named(included, name)) && !is_named(excluded, name);
                row.retain(|(name, _)| is_wanted(name) || self.is_key(name, table));
            }
            if !self.quote_identifiers {
                fold(row);
            }
        }
        Ok(())
    }

    fn is_key(&self, field: &str, table: &Table) -> bool {
        let of_table = table.key_columns().map(|column| &column.name);
        of_table
            .chain(&self.pk_fields)
            .any(|it| it == field || !self.quote_identifiers && it.eq_ignore_ascii_case(field))
    }

    /// All records of a call go to one table, and a tombstone has no `source`. So these parts come from the topic, and must agree with it.
    fn check_source(&self, topic: &str, record: &Parsed<'_>) -> Result<(), String> {
        let mut parts = topic.rsplit('.');
        for (placeholder, name) in OF_SOURCE {
            let part = parts.next();
            if self.table_name_format.contains(placeholder) && record.source(name).content().ok().as_deref() != part {
                return Err(format!(
                    "{placeholder} needs topics that end with the schema and the table of their events, and {topic} does not; \
                     use a topic for each table, and RegexRouter for other names"
                ));
            }
        }
        Ok(())
    }

    /// Derives what follows from the settings. Call it before any other method.
    pub fn prepared(mut self) -> Self {
        self.is_named_by_source = OF_SOURCE.iter().any(|(placeholder, _)| self.table_name_format.contains(placeholder));
        if !self.quote_identifiers {
            self.pk_fields.iter_mut().for_each(|name| name.make_ascii_lowercase());
        }
        if self.only_appends() {
            self.pk_fields.clear();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{FIELDS, ValueFormat};
    use millrace::connector::read_config;

    fn config(settings: &[(&str, &str)]) -> Config {
        let required = [("connection.url", "postgres://h/d"), ("connection.user", "u")];
        read_config::<Config>(FIELDS, &[&required, settings].concat()).unwrap().prepared()
    }

    #[test]
    fn the_dots_of_a_name_separate_database_schema_and_table() {
        let config = config(&[("table.name.format", "${topic.name}"), ("topic.alias.x.y", "z")]);
        let tables = ["t", "s.T", "d.s.t", "other.s.t", "x.y"].map(|topic| config.table(topic).unwrap_or_default());
        assert_eq!(tables, [r#""t""#, r#""s"."T""#, r#""s"."t""#, "", r#""z""#]);
    }

    #[test]
    fn an_event_of_another_table_than_its_topic_names_is_rejected() {
        let (config, mut record) = (config(&[("table.name.format", "${source.table}")]), Parsed::default());
        let event = br#"{"op":"c","source":{"table":"a"},"after":{}}"#;
        record.parse(None, Some(event), ValueFormat::Auto).unwrap();
        assert_eq!(["p.s.a", "p.s.b"].map(|it| config.map(it, &mut record, &Table::default()).is_ok()), [true, false]);
    }

    #[test]
    fn a_list_of_fields_keeps_the_key_and_can_name_a_topic() {
        let settings = [("field.include.list", "A,t:b,u:c"), ("pk.fields", "Id"), ("quote.identifiers", "false")];
        let mut record = Parsed::default();
        record.parse(None, Some(br#"{"Id":1,"A":1,"b":1,"c":1}"#), ValueFormat::Auto).unwrap();
        config(&settings).map("t", &mut record, &Table::default()).unwrap();
        assert_eq!(Vec::from_iter(record.after.iter().map(|(name, _)| &**name)), ["id", "a", "b"]);
    }
}
