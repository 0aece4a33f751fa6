//! The plugin `jq`: replaces each JSON value by the result of a jq filter. `README.md` is its reference.

mod guards;
mod placeholders;

use jaq_core::data::JustLut;
use jaq_core::load::parse::Def;
use jaq_core::load::{self, Arena, File, Loader};
use jaq_core::{Compiler, Ctx, Filter, Vars};
use jaq_json::{Val, read};
use millrace::describe::{Description, Property};
use millrace::{Change, Record};
use std::sync::OnceLock;
use toolkit::{Fallbacks, Json, Table, ValueError, check_growth, unavailable};

#[derive(serde::Deserialize)]
#[serde(try_from = "Table")]
struct Config {
    code: String,
    filter: Filter<JustLut<Val>>,
    /// The filter with guards. It is compiled for the first record with a placeholder.
    guarded: OnceLock<Option<Filter<JustLut<Val>>>>,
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
            code: filter.text()?.to_owned(),
            guarded: OnceLock::new(),
            filter: compile(standard_definitions(), filter.text()?)
                .map_err(|reasons| filter.error(&reasons.join("; ")))?,
            names_placeholder: filter.text()?.contains("__debezium"),
            show_errors: table.take("show-errors").map_or(Ok(false), |flag| flag.flag())?,
            fallbacks: Fallbacks::take(&mut table)?,
        })
    }
}

fn standard_definitions() -> Vec<Def> {
    let own = load::parse(include_str!("substitution.jq"), |parser| parser.defs()).expect("the definitions are valid");
    jaq_core::defs().chain(jaq_std::defs()).chain(jaq_json::defs()).chain(own).collect()
}

fn compile(definitions: Vec<Def<&str>>, code: &str) -> Result<Filter<JustLut<Val>>, Vec<String>> {
    let arena = Arena::default();
    let loader = Loader::new(definitions);
    let modules = loader.load(&arena, File { code, path: () });
    let modules =
        modules.map_err(|files| files.into_iter().flat_map(|(_, error)| syntax_errors(error)).collect::<Vec<_>>())?;
    let funs = jaq_core::funs().chain(jaq_std::funs()).chain(jaq_json::funs());
    let compiler = Compiler::default().with_funs(funs.chain(guards::funs()));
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

#[millrace::transform(describe = config.fallbacks.described(Description::new(&[Property::ReadsJson])))]
fn run(record: &Record, config: &Config) -> Change {
    config.fallbacks.with_value(record, &|value| {
        // This also checks the value. jaq reads and writes more than JSON, and does not limit the depth.
        let stand_ins = placeholders::with_stand_ins(value)?;
        let result = config.result(&config.filter, record, value)?;
        if stand_ins.is_some_and(|it| !config.names_placeholder && config.depends_on(record, &it, result.as_deref())) {
            return Err(ValueError::Rejected(format!("a value that the filter uses {}", unavailable::REASON)));
        }
        Ok(result.map_or(Change::Drop, |result| if result == value { Change::Keep } else { Change::Value(result) }))
    })
}

impl Config {
    /// Returns true if the filter looks at a stand-in of a value, or gives another result than for the value with its placeholders.
    fn depends_on(&self, record: &Record, with_stand_ins: &[u8], result: Option<&[u8]>) -> bool {
        let guarded =
            || compile(guards::definitions(standard_definitions().into_iter(), &self.code)?, guards::MAIN).ok();
        let Some(guarded) = self.guarded.get_or_init(guarded) else { return true };
        let other = self.result(guarded, record, with_stand_ins);
        let other = other.and_then(|it| it.as_deref().map(placeholders::without_stand_ins).transpose());
        guards::has_looked() || !other.is_ok_and(|other| other.as_deref() == result)
    }

    /// Returns the result of a filter for a valid JSON text, if there is one.
    fn result(
        &self,
        filter: &Filter<JustLut<Val>>,
        record: &Record,
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, ValueError> {
        let rejected = |reason: &str| ValueError::Rejected(reason.to_owned());
        let input = read::parse_single(value.trim_ascii());
        let input = input.map_err(|_| rejected("unsupported JSON: a string has a lone surrogate"))?;
        let key = record.key().map_or(Val::Null, |key| Val::from(String::from_utf8_lossy(key).into_owned()));
        let timestamp = read::parse_single(record.timestamp().to_string().as_bytes()).unwrap_or_default();
        let context = Ctx::<JustLut<Val>>::new(&filter.lut, Vars::new([key, timestamp]));
        let mut results = filter.id.run((context, input)).map(|result| {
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
    fn each_match_is_replaced() {
        for (filter, result) in [
            (r#"gsub("A"; "-"; "i")"#, r#""-b-c""#),
            (r#"gsub("a(?<next>.)"; .next + "!")"#, r#""b!c!""#),
            (r#"gsub("x"; error)"#, "unchanged"),
            (r#"sub("a"; "-"; "")"#, r#""-bac""#),
            (r#"[gsub("c"; "1", "2")]"#, r#"["aba1","aba2"]"#),
            (r#"gsub("a"; empty)"#, "dropped"),
        ] {
            assert_eq!(Tested(run).run(&format!("{{ filter = '{filter}' }}"), r#""abac""#), result, "{filter}");
        }
    }

    fn with_placeholders(filter: &str) -> String {
        let value = r#"{"id":7,"doc":"P","tags":["P"],"map":{"P":"P"},"rows":[{"n":2,"doc":"P"},{"n":1}]}"#;
        Tested(run).run(&format!("{{ filter = '{filter}' }}"), &value.replace('P', "__debezium_unavailable_value"))
    }

    #[test]
    fn a_filter_that_decides_by_a_placeholder_rejects_the_record() {
        let conditions = [
            r#".doc == "x""#,
            r#""x" != .doc"#,
            r#".doc > "A""#,
            ".doc == $key",
            ".doc == .rows[0].doc",
            r#".tags == ["x"]"#,
            r#"[.id, .doc] == [7, "x"]"#,
            r#"any(.tags[]; . == "x")"#,
            r#".tags | any(. == "x")"#,
            r#".map.k == "x""#,
            r#".doc.k? == "x""#,
            ".doc | length > 1000",
            r#".doc | contains("x")"#,
            r#"contains({doc: "x"})"#,
            r#".doc | inside("x")"#,
            r#".map | has("k")"#,
            r#".doc | tostring == "x""#,
            r#"try (.doc | test("x")) catch false"#,
            r#"tojson | test("secret")"#,
            r#"def is(f): f == "x"; is(.doc)"#,
            r#"{x: true}[.doc]"#,
            r#".rows | max_by(.doc).n == 2"#,
        ];
        let is_silent = |it: &&str| !with_placeholders(&format!("select({it})")).ends_with(unavailable::REASON);
        assert_eq!(Vec::from_iter(conditions.into_iter().filter(is_silent)), [""; 0]);
    }

    #[test]
    fn a_filter_that_does_not_depend_on_a_placeholder_passes_the_record() {
        for filter in [
            r#"select(.id == 7 and $key == "k" and $timestamp > 0 and .doc != null and .doc != "" and .tags != [])"#,
            r#"select(.id == 7 or .doc == "x")"#,
            r#"select(type == "object" and has("doc") and length == 5 and contains({id: 7}) and . != "x" and .doc)"#,
            "with_entries(select(.value != null))",
            ".rows |= (sort_by(.n) | reverse)",
            ".rows[.id - 7].n += 1 | del(.rows[] | select(.n == 1)) | del(.doc.secret?)",
            r#"reduce keys[] as $name (.; .[$name] = .[$name]) | . as {id: $id} | .text = "\($id)""#,
        ] {
            let result = with_placeholders(filter);
            assert!(result == "unchanged" || result.starts_with('{'), "{filter}: {result}");
        }
    }

    #[test]
    fn the_field_is_found_in_awkward_values() {
        Tested(run).check_awkward("{ filter = '.a | tonumber' }", |result| {
            result == CONTENT || result.ends_with("lone surrogate")
        });
    }
}
