//! The reference of SQL's functions, from their registry. The result of each example is computed.

use crate::{expect_generated, expect_listed};
use millrace_sql::{Catalog, FLINK_MEANINGS, FOREIGN_FUNCTIONS, Place, Program, Request, Settings, Source};
use sql_expr::functions::{self, ALIASES, Function, SECTIONS};
use sql_expr::plan::{Operator, Stateful, StepConfig};
use sql_expr::time::Zone;
use sql_expr::{Value, cast};

/// The names, the description and an example of each aggregate function.
const AGGREGATES: [(&str, &str, &str); 22] = [
    (
        "count",
        "The number of values, or with `*` of rows, as `BIGINT`. `count(DISTINCT a, b)` counts pairs without a null.",
        "count(x)",
    ),
    (
        "sum",
        "The sum of numbers or intervals. That of `INT` is a `BIGINT`, and that of `BIGINT` a `NUMERIC`.",
        "sum(x)",
    ),
    ("avg", "The mean of numbers or intervals. That of integers is a `NUMERIC`.", "avg(x)"),
    ("min max", "The smallest or the largest value.", "max(x)"),
    ("any_value", "One of the values.", "any_value(x)"),
    ("bool_and every", "Whether all values are true.", "bool_and(x > 1)"),
    ("bool_or", "Whether any value is true.", "bool_or(x > 1)"),
    ("var_samp variance", "The variance of a sample.", "variance(x)"),
    ("var_pop", "The variance of a population.", "var_pop(x)"),
    ("stddev_samp stddev", "The standard deviation of a sample.", "stddev(x)"),
    ("stddev_pop", "The standard deviation of a population.", "stddev_pop(x)"),
    (
        "array_agg collect_list",
        "An array of the values, including nulls. `collect_set(x)` is `array_agg(DISTINCT x)`.",
        "array_agg(x ORDER BY x DESC)",
    ),
    (
        "json_agg jsonb_agg json_arrayagg",
        "The same as JSON. `json_arrayagg` leaves nulls out.",
        "json_agg(x ORDER BY x)",
    ),
    (
        "json_object_agg jsonb_object_agg",
        "An object from names and values. The last value of a name wins, and a name must not be null.",
        "jsonb_object_agg(x, x > 1 ORDER BY x)",
    ),
    (
        "string_agg listagg",
        "Joins texts with a separator. That of `listagg` is optional, and a comma by default.",
        "string_agg(x::text, '-' ORDER BY x)",
    ),
    (
        "first_value last_value",
        "The first or the last value. With `ORDER BY`, that can be null.",
        "first_value(x ORDER BY x DESC)",
    ),
    (
        "percentile_cont",
        "The number at a constant fraction of the sorted numbers, interpolated, as a float.",
        "percentile_cont(0.75) WITHIN GROUP (ORDER BY x)",
    ),
    ("percentile median", "Other spellings of `percentile_cont`.", "percentile(x, 0.75)"),
    (
        "percentile_disc",
        "The first value at or after a constant fraction of the sorted values.",
        "percentile_disc(0.75) WITHIN GROUP (ORDER BY x)",
    ),
    ("mode", "The first of the most frequent values.", "mode() WITHIN GROUP (ORDER BY x)"),
    (
        "approx_count_distinct count_distinct",
        "The number of distinct values. Above 512 it is an estimate with a standard error of 1.6%.",
        "approx_count_distinct(x)",
    ),
    (
        "approx_percentile",
        "The value at a constant fraction of the sorted values, from a histogram of bounded size. It can also be \
         written `approx_percentile(0.5 [, error]) WITHIN GROUP (ORDER BY x)`, with an error of 0.008 or more.",
        "approx_percentile(x, 0.5)",
    ),
];
const FOREIGN: &str = "
## Functions of Flink and ksqlDB

Each stands for an expression, in which `$1` is its first argument. Formats, patterns, paths and units must be constants:

- `java_format` translates a format such as `yyyy-MM-dd HH:mm:ss.SSS`, and refuses optional sections.
  The weeks of `YYYY` and `ww` are those of Java in English: they begin on Sunday, and the first has January 1.
  `Z`, `XX` and `XXX` write the offset. `z` can be written only in UTC.
- `lenient_format` and `strict_format` do the same for reading. They have no weeks, and take an offset or an abbreviation
  such as `PDT`, which is a fixed offset, for a zone. With `strict_format`, a year must have all its digits, `yy` counts
  from 2000, and no text may be left over.
- The flag `j` selects [Java's regular expressions](expressions.md#regular-expressions).
- A zone after `java:` is a name of the IANA database, an offset such as `GMT+08:00`, or `CST`, `CTT`, `IST`, `JST` or `PST`.
- `json_path` and `json_at` take names and positions, as in `$.items[0].name`.
- A unit is a word from `MILLISECOND` to `YEAR`. `timestampdiff` counts whole units, also backwards.

A text that is no time is a fault, where Flink gives null. `timestampadd` of a date is a timestamp.

| Function | Meaning |
|---|---|
";
const IN_FLINK: &str = "
## In the dialect of Flink

A query in [syntax that only Flink has](queries.md#differences-from-flink) gets these meanings in place of PostgreSQL's:

| Function | Meaning |
|---|---|
";
/// The description and an example of the functions with a syntax of their own.
const CONSTRUCTORS: [(&str, &str, &str); 2] = [
    (
        "JSON_OBJECT([KEY] name VALUE value, ... [ABSENT ON NULL] [RETURNING TEXT])",
        "An object. `name: value` means the same. It keeps nulls by default.",
        "JSON_OBJECT('id' VALUE 7, 'note' VALUE NULL ABSENT ON NULL)",
    ),
    (
        "JSON_ARRAY(value, ... [NULL ON NULL] [RETURNING TEXT])",
        "An array. It leaves nulls out by default.",
        "JSON_ARRAY(7, NULL, 'a')",
    ),
];
const HEAD: &str = "| Function | Description | Example |\n|---|---|---|\n";

fn steps(expression: &str) -> Vec<StepConfig> {
    let source = Source { columns: Some(millrace_sql::parse_columns("x INT").unwrap()), ..Source::default() };
    let planned = millrace_sql::plan(Request {
        text: &format!("SELECT {expression} AS result FROM t"),
        place: &Place::AdHoc { follows: false },
        settings: &Settings::default(),
        catalog: &Catalog { sources: [("t".to_owned(), source)].into(), ..Catalog::default() },
    });
    let tasks = planned.unwrap_or_else(|error| panic!("{expression}: {error}")).tasks;
    let programs = tasks.into_iter().flat_map(|task| task.steps).map(|step| step.program);
    programs.filter_map(|program| if let Program::Sql(step) = program { Some(*step) } else { None }).collect()
}

fn project(operators: &[Operator], rows: &mut [Vec<Value>]) {
    for operator in operators {
        let Operator::Project(columns) = operator else { panic!("{operator:?}") };
        for row in &mut *rows {
            *row = columns.iter().map(|column| column.compile().unwrap().eval(row).unwrap()).collect();
        }
    }
}

/// Evaluates a constant, or an aggregate over the rows that the page names.
fn evaluate(expression: &str) -> Value {
    let mut rows = [1, 2, 2, 7].map(|x| vec![Value::Integer(x)]);
    for step in steps(expression) {
        project(&step.before, &mut rows);
        if let Some(Stateful::Aggregate(aggregate)) = &step.stateful {
            let call = aggregate.calls.first().unwrap();
            let mut accumulator = call.function.start();
            for row in &rows {
                accumulator.add(row.get(call.argument.unwrap()).unwrap()).unwrap();
            }
            rows.fill(vec![call.function.finish(&accumulator)]);
            project(&step.after, &mut rows);
        }
    }
    rows[0].last().unwrap().clone()
}

fn row(names: impl Iterator<Item = String>, description: &str, example: &str) -> String {
    let result = match evaluate(example) {
        Value::Null => panic!("the example {example} is null"),
        Value::Boolean(truth) => truth.to_string(),
        other => cast::to_text(&other, &Zone::UTC).unwrap().to_string(),
    };
    let cells = [&Vec::from_iter(names).join("<br>"), description, &format!("`{example}` → `{result}`")];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

/// Returns an overload as a query writes it.
fn signature(function: &Function) -> String {
    let parameters = Vec::from_iter(function.parameters.iter().map(|kind| kind.name()));
    let call = match (function.name, parameters.as_slice()) {
        (name @ ("like" | "ilike" | "similar_to"), [_, _, escape @ ..]) => {
            format!("text {} text{}", name.replace('_', " ").to_uppercase(), " ESCAPE text".repeat(escape.len()))
        }
        ("overlay", [_, _, _, length @ ..]) => {
            format!("overlay(text PLACING text FROM int{})", " FOR int".repeat(length.len()))
        }
        ("extract", [_, source]) => format!("extract(field FROM {source})"),
        ("timezone", [zone, time]) => format!("{time} AT TIME ZONE {zone}"),
        (name, _) if name.starts_with(char::is_alphabetic) => function.id(),
        (symbol, [operand]) => format!("{symbol} {operand}"),
        (symbol, operands) => operands.join(&format!(" {symbol} ")),
    };
    format!("`{call}` → {}", function.result.name()).replace("double precision", "double")
}

#[test]
fn the_reference_has_each_function_of_sql_with_the_result_of_an_example() {
    let mut text = String::new();
    for (title, functions) in SECTIONS.into_iter().chain([("Functions that PostgreSQL lacks", functions::FOREIGN)]) {
        text += &format!("\n## {title}\n\n{HEAD}");
        for overloads in functions.chunk_by(|_, next| next.description.is_empty()) {
            let first = overloads.first().unwrap();
            text += &row(overloads.iter().map(signature), first.description, first.example);
        }
        for (syntax, description, example) in CONSTRUCTORS.into_iter().filter(|_| title == "JSON") {
            text += &row([format!("`{syntax}` → jsonb")].into_iter(), description, example);
        }
    }
    text += "\n## Aggregates\n\nAggregates ignore nulls, and take `DISTINCT` and `FILTER (WHERE ...)`. ";
    text +=
        "Those from `array_agg` to `mode` have [an order and a limit](queries.md#aggregates-that-keep-their-values). ";
    text += &format!("In the examples, `x` is 1, 2, 2 and 7.\n\n{HEAD}");
    for (names, description, example) in AGGREGATES {
        text += &row(names.split(' ').map(|name| format!("`{name}`")), description, example);
    }
    text += "\n## Other names\n\n| Name | Function |\n|---|---|\n| `json_...` | `jsonb_...` |\n";
    text.extend(ALIASES.map(|(alias, name)| format!("| `{alias}` | `{name}` |\n")));
    for (head, meanings) in [(FOREIGN, FOREIGN_FUNCTIONS), (IN_FLINK, FLINK_MEANINGS)] {
        text += head;
        for (name, kinds, meaning) in meanings {
            let parameters = Vec::from_iter(kinds.iter().map(|kind| kind.name())).join(", ");
            text += &format!("| `{name}({parameters})` | `{}` |\n", meaning.replace('|', "\\|"));
        }
    }
    expect_generated("../sql/functions.md", &text);

    let listed =
        AGGREGATES.iter().flat_map(|(names, ..)| names.split(' ')).chain(["collect_set"]).map(str::to_owned).collect();
    expect_listed("the table of aggregates", &listed, &millrace_sql::AGGREGATE_NAMES.map(str::to_owned).into());
}
