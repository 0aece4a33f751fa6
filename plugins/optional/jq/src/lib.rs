//! The plugin `jq`: replaces each JSON value by the result of a jq filter. `README.md` is its reference.

mod placeholders;

use jaq_core::data::JustLut;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Filter, Vars};
use jaq_json::{Val, read};
use millrace::{Change, Record};
use toolkit::{Fallbacks, Json, Table, ValueError, check_growth, unavailable};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    filter: Filter<JustLut<Val>>,
    show_errors: bool,
    /// True if the filter itself handles the placeholder of an unavailable value.
    names_placeholder: bool,
    fallbacks: Fallbacks,
}

impl TryFrom<Table> for Config {
    type Error = String;

    fn try_from(mut table: Table) -> Result<Self, String> {
        table.allow(&["filter", "show-errors", "invalid", "tombstones"])?;
        let filter = table.require("filter")?;
        Ok(Self {
            filter: compile(filter.text()?).map_err(|reasons| filter.error(&reasons.join("; ")))?,
            names_placeholder: filter.text()?.contains("__debezium"),
            show_errors: table.take("show-errors").map_or(Ok(false), |flag| flag.flag())?,
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

fn compile(code: &str) -> Result<Filter<JustLut<Val>>, Vec<String>> {
    let arena = Arena::default();
    let loader = Loader::new(jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()));
    let modules = loader.load(&arena, File { code, path: () });
    let modules =
        modules.map_err(|files| files.into_iter().flat_map(|(_, error)| syntax_errors(error)).collect::<Vec<_>>())?;
    let compiler = Compiler::default().with_funs(jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs()));
    compiler.with_global_vars(["$key", "$timestamp"]).compile(modules).map_err(|files| {
        let errors = files.into_iter().flat_map(|(_, errors)| errors);
        errors.map(|(name, kind)| format!("the {} {name} is not defined", kind.as_str())).collect()
    })
}

fn syntax_errors(error: load::Error<&str>) -> Vec<String> {
    let expected = |what: &str, found: &str| match found {
        "" => format!("expected {what} at the end"),
        _ => format!("expected {what} at `{found:.40}`"),
    };
    match error {
        load::Error::Io(_) => vec!["modules cannot be imported".to_owned()],
        load::Error::Lex(errors) => errors.iter().map(|(what, found)| expected(what.as_str(), found)).collect(),
        load::Error::Parse(errors) => errors.iter().map(|(what, found)| expected(what.as_str(), found)).collect(),
    }
}

#[millrace::transform]
fn run(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_value(record, &|value| {
        // This also checks the value. jaq reads and writes more than JSON, and does not limit the depth.
        let stand_ins = placeholders::with_stand_ins(value)?;
        let result = config.result(record, value)?;
        if let Some(other) = stand_ins.filter(|_| !config.names_placeholder) {
            let other = config.result(record, &other);
            if other.and_then(|it| it.as_deref().map(placeholders::without_stand_ins).transpose()).as_ref()
                != Ok(&result)
            {
                return Err(ValueError::Rejected(format!("a value that the filter uses {}", unavailable::REASON)));
            }
        }
        Ok(result.map_or(Change::Drop, |result| if result == value { Change::Keep } else { Change::Value(result) }))
    })
}

impl Config {
    /// Returns the result of the filter for a valid JSON text, if there is one.
    fn result(&self, record: &Record, value: &[u8]) -> Result<Option<Vec<u8>>, ValueError> {
        let rejected = |reason: &str| ValueError::Rejected(reason.to_owned());
        let input = read::parse_single(value.trim_ascii());
        let input = input.map_err(|_| rejected("unsupported JSON: a string has a lone surrogate"))?;
        let key = record.key().map_or(Val::Null, |key| Val::from(String::from_utf8_lossy(key).into_owned()));
        let timestamp = read::parse_single(record.timestamp().to_string().as_bytes()).unwrap_or_default();
        let context = Ctx::<JustLut<Val>>::new(&self.filter.lut, Vars::new([key, timestamp]));
        let mut results = self.filter.id.run((context, input)).map(|result| {
            result.map_err(|exception| match exception.get_err() {
                Ok(error) if self.show_errors => rejected(&error.to_string()),
                Ok(_) => rejected("the filter failed; show-errors = true shows why"),
                Err(_) => rejected("the filter halted"),
            })
        });
        let Some(result) = results.next().transpose()? else { return Ok(None) };
        if results.next().transpose()?.is_some() {
            return Err(rejected("the filter has several results; [...] collects them in an array"));
        }
        let result = result.to_string().into_bytes();
        check_growth(value, &result)?;
        Json::parse(&result).map_err(|_| rejected("the result is not JSON"))?;
        Ok(Some(result))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use toolkit::testing::{CONTENT, Tested};

    #[test]
    fn the_examples_of_the_readme_are_true() {
        Tested(run).check_readme(include_str!("../README.md"));
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        Tested(run).check_awkward("{ filter = '.a | tonumber' }", |result| {
            result == CONTENT || result.ends_with("lone surrogate")
        });
    }
}
