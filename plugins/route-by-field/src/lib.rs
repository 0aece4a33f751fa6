//! The plugin `route-by-field`: writes each record to the topic that belongs to the value of a field. `README.md` is its reference.

#[cfg(test)]
#[path = "../../readme.rs"]
mod readme;

use json_scan::action::{self, Action, TOMBSTONE};
use json_scan::number::Decimal;
use json_scan::path::Path;
use json_scan::time::{self, Moment};
use json_scan::types::{self, AMBIGUOUS, Type, Types};
use json_scan::{Json, Kind, Scanner, ValueError, unavailable};
use millrace::describe::{self, Description, Field, Help, Property, WantedTypes};
use millrace::{Batch, Output, Record, Routes};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The config as it is in the topic file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The path of the field.
    field: Path,
    /// The topics by the value of the field.
    routes: BTreeMap<String, Output>,
    /// The topic for all other records.
    otherwise: Option<Output>,
    /// The answer for a record without a value.
    #[serde(default = "action::keep")]
    tombstones: Action,
}

#[derive(Debug, Deserialize)]
#[serde(from = "Config")]
struct Router {
    config: Config,
    /// The routes whose values are numbers.
    numbers: Vec<(Decimal, Output)>,
    /// Those whose values are dates or times.
    moments: Vec<(Moment, Output)>,
    /// Each topic of the config once.
    all: Vec<Output>,
}

impl From<Config> for Router {
    fn from(config: Config) -> Self {
        let routes = || config.routes.iter();
        let numbers = Vec::from_iter(routes().filter_map(|(text, output)| Some((Decimal::parse(text)?, *output))));
        let moments = Vec::from_iter(routes().filter_map(|(text, output)| Some((Moment::parse(text)?, *output))));
        let mut all = Vec::new();
        for output in config.routes.values().chain(&config.otherwise) {
            if !all.contains(output) {
                all.push(*output);
            }
        }
        Self { config, numbers, moments, all }
    }
}

fn describe(router: &Router) -> Description {
    let path = &router.config.field.names;
    let values = router.config.routes.keys().cloned().collect();
    let needs_types = !router.numbers.is_empty() || !router.moments.is_empty();
    Description {
        fields: vec![Field::new(path, describe::Action::Matches(values))],
        types: needs_types.then(|| WantedTypes { value: vec![path.clone()], ..WantedTypes::default() }),
        ..Description::in_place(&[Property::ReadsJson, Property::KeepsKeys, Property::KeepsValues, Property::Selects])
    }
    .with_property_if(router.config.tombstones == Action::Drop, Property::DropsDeletions)
}

fn help() -> Help {
    let example = r#"config = { field = "FIELD", routes = { eu = OUTPUT }, otherwise = OUTPUT }"#;
    Help::new("Chooses an output by a field.", include_str!("../config.schema.json"), example)
}

#[millrace::route(batch, describe = describe(config), help = help())]
fn route(batch: &Batch, routes: &mut Routes, router: &Router) {
    for record in batch.records() {
        match record.value() {
            Some(json) => routes.push(router.route_value(&record, json)),
            None => routes.push(router.route_tombstone(&record)),
        }
    }
}

impl Router {
    fn route_value(&self, record: &Record, json: &[u8]) -> Result<Output, String> {
        let found = Scanner::new(json).and_then(|mut scanner| {
            let found = scanner.find(&self.config.field.names)?;
            scanner.end().map(|()| found)
        });
        match found {
            Ok(Some(value)) => match self.topic_of(record, value)? {
                Some(output) => Ok(output),
                None if value.is_unavailable()
                    && unavailable::is_meant(json, &mut record.headers().map(|it| it.name)) =>
                {
                    Err(self.config.field.rejects(unavailable::REASON).to_string())
                }
                None => self.otherwise("no topic belongs to the value of the field"),
            },
            Ok(None) => self.otherwise("the field does not exist"),
            Err(ValueError::Invalid(reason)) => self.otherwise(&reason),
            Err(ValueError::Rejected(reason)) => Err(reason),
        }
    }

    /// A tombstone has no field, and any of the topics may have its key.
    fn route_tombstone(&self, record: &Record) -> Result<Vec<Output>, String> {
        match (self.config.tombstones.apply(TOMBSTONE)?, record.key()) {
            (false, _) => Ok(Vec::new()),
            (true, Some(_)) => Ok(self.all.clone()),
            (true, None) => self.otherwise(TOMBSTONE).map(|output| vec![output]),
        }
    }

    fn topic_of(&self, record: &Record, value: Json) -> Result<Option<Output>, String> {
        let content = value.content();
        let by_number = || {
            let number = Decimal::parse(&content)?;
            self.numbers.iter().find(|(other, _)| *other == number).map(|(_, output)| *output)
        };
        let plain = self.config.routes.get(&*content).copied();
        let plain = plain.or_else(|| (value.kind == Kind::Number).then(by_number).flatten());
        if plain.is_some() || value.kind == Kind::Number && self.moments.is_empty() {
            return Ok(plain);
        }
        let types = Types::of(record.header(types::HEADER).and_then(|header| header.value));
        let of = types.map_or(Ok(None), |types| types.meaning(&self.config.field.names, value));
        Ok(match of.map_err(|_| self.config.field.rejects(AMBIGUOUS).to_string())? {
            Some(Type::Decimal) => by_number(),
            Some(of) => time::read(of, value).and_then(|time| {
                self.moments.iter().find(|(moment, _)| moment.for_type(of) == Some(time)).map(|(_, output)| *output)
            }),
            None => None,
        })
    }

    fn otherwise(&self, reason: &str) -> Result<Output, String> {
        self.config.otherwise.ok_or_else(|| reason.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace::testing::{TestBatch, TestRecord, set_outputs};

    const TOPICS: [&str; 3] = ["orders-eu", "orders-us", "orders-other"];

    /// Returns the result for a record, as the table of examples shows it.
    fn result(config: serde_json::Value, record: TestRecord) -> String {
        set_outputs(&TOPICS);
        let router: Router = serde_json::from_value(config).unwrap();
        let name = |output| TOPICS.into_iter().find(|topic| Output::named(topic) == Some(output)).unwrap();
        match TestBatch::from([record]).route(|batch, routes| route(batch, routes, &router)).remove(0) {
            Err(reason) => format!("rejected: {reason}"),
            Ok(outputs) if outputs.is_empty() => "dropped".to_owned(),
            Ok(outputs) => Vec::from_iter(outputs.into_iter().map(name)).join(", "),
        }
    }

    #[test]
    fn the_examples_of_the_readme_are_true() {
        readme::check(include_str!("../README.md"), |config, value| {
            let record = TestRecord::new().key("k");
            result(config, if value == "(tombstone)" { record } else { record.value(value) })
        });
    }

    #[test]
    fn a_decimal_and_a_date_are_compared_by_value() {
        let config = serde_json::json!({ "field": "a", "routes": { "12.5": "orders-eu", "2022-01-08": "orders-us" } });
        let types = r#"{"value":[{"path":["a"],"type":"decimal"},{"path":["a"],"type":"date"}]}"#;
        let typed = |value| result(config.clone(), TestRecord::new().value(value).header(types::HEADER, Some(types)));
        assert_eq!([r#"{"a":"12.50"}"#, r#"{"a":19000}"#].map(typed), ["orders-eu", "orders-us"]);
        assert!(result(config, TestRecord::new().value(r#"{"a":"12.50"}"#)).starts_with("rejected: "));
    }

    #[test]
    fn values_that_are_not_json_and_tombstones_without_a_key_have_no_field() {
        let mut config = serde_json::json!({ "field": "a.b", "routes": { "1": "orders-eu" } });
        let values = ["{\"a\":{\"b\":1}", "{\"a\":{\"b\":1}} 2", "{\"a\":[{\"b\":1}]}"];
        let records = || values.iter().map(|value| TestRecord::new().value(value)).chain([TestRecord::new()]);
        assert!(records().all(|record| result(config.clone(), record).starts_with("rejected: ")));
        config["otherwise"] = "orders-other".into();
        assert!(records().all(|record| result(config.clone(), record) == "orders-other"));
    }
}
