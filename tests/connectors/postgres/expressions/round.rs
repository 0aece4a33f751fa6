//! One table, and generations of expressions over it.
//!
//! An expression becomes an operand of later ones only if both sides agree on it exactly. So a difference always comes
//! from the outermost form, and an excused one cannot hide another.

use super::differences::{Difference, is_inexact};
use super::generate::{Generator, ROWS, forms, quote};
use super::native::Native;
use millrace_tests::seed::Seed;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const GENERATIONS: usize = 4;
/// The number of expressions over one table.
pub const CASES: usize = 500;
const FLIGHTS: &str = "dep_delay int, dep_time int, month smallint, day smallint, flight bigint, distance numeric, \
                       arr_delay double precision, air_time real, tailnum text, carrier text, dest text, time_hour timestamptz";

/// `answer` returns the type and the text for each row, or else an error.
const ANSWER: &str = "
CREATE FUNCTION answer(expression text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  query text := format('SELECT jsonb_agg(jsonb_build_array(pg_typeof(v), v::text) ORDER BY id)
                        FROM (SELECT id, %s AS v FROM t WHERE id = $1 OR $1 = 0) s', expression);
  cells jsonb := '[]'; cell jsonb; wanted int;
BEGIN
  EXECUTE query INTO cell USING 0;
  RETURN cell;
EXCEPTION WHEN OTHERS THEN
  FOR wanted IN SELECT id FROM t ORDER BY id LOOP
    BEGIN
      EXECUTE query INTO cell USING wanted;
    EXCEPTION WHEN OTHERS THEN
      cell := to_jsonb(SQLSTATE || ' ' || SQLERRM);
    END;
    cells := cells || cell;
  END LOOP;
  RETURN cells;
END $$;";

pub struct Table {
    pub columns: String,
    pub zone: String,
    /// The rows as JSON, each with an `id` from 1.
    pub records: Vec<String>,
}

/// The text of a value, null, or an error.
pub type Cell = Result<Option<String>, String>;

#[derive(Debug)]
pub struct Answer {
    /// The type, unless all rows have failed.
    pub of: Option<String>,
    pub cells: Vec<Cell>,
}

impl Answer {
    fn of_postgres(line: &str) -> Self {
        let cells: Vec<Value> = serde_json::from_str(line).unwrap();
        let short =
            |of: &str| of.replace("integer", "int").replace(" without time zone", "").replace(" with time zone", "tz");
        let cell =
            |cell: &Value| cell.as_str().map_or(Ok(cell[1].as_str().map(str::to_owned)), |error| Err(error.to_owned()));
        Self { of: cells.iter().find_map(|cell| cell[0].as_str()).map(short), cells: cells.iter().map(cell).collect() }
    }
}

pub struct Case {
    pub form: String,
    pub expression: String,
    pub expected: Answer,
}

pub struct Oracle<'a> {
    /// Runs a script in PostgreSQL, and returns its rows.
    psql: &'a dyn Fn(&str) -> String,
    generator: Generator,
    forms: Vec<String>,
    /// The number of expressions for each verdict.
    pub verdicts: BTreeMap<&'static str, usize>,
    /// The forms for which both sides have not yet given the same value other than null.
    pub unproven: BTreeSet<String>,
    pub mistakes: Vec<String>,
}

impl<'a> Oracle<'a> {
    pub fn new(seed: Seed, psql: &'a dyn Fn(&str) -> String) -> Self {
        psql(ANSWER);
        let (generator, unproven) = (Generator::new(seed), forms().into_iter().collect());
        Self { psql, generator, forms: forms(), verdicts: BTreeMap::new(), unproven, mistakes: Vec::new() }
    }

    pub fn generated_table(&mut self) -> Table {
        let (columns, rows) = self.generator.table();
        self.create(columns, &rows)
    }

    /// The first row is a cancelled flight, which has nulls.
    pub fn table_of_flights(&mut self, flights: &[String]) -> Table {
        let mut sample = std::iter::repeat_with(|| flights[self.generator.below(flights.len())].as_str());
        let cancelled = sample.find(|flight| flight.contains("null"));
        let array = quote(&format!("[{}]", Vec::from_iter(cancelled.into_iter().chain(sample).take(ROWS)).join(",")));
        self.create(FLIGHTS.to_owned(), &format!("SELECT * FROM json_to_recordset({array}) AS f({FLIGHTS})"))
    }

    fn create(&mut self, columns: String, rows: &str) -> Table {
        self.generator.operands.clear();
        let mut fields = "id".to_owned();
        for (name, of) in columns.split(", ").map(|column| column.split_once(' ').unwrap()) {
            self.generator.operands.entry(of.to_owned()).or_default().push(name.to_owned());
            let value = if of == "bytea" { &format!("replace(encode({name}, 'base64'), chr(10), '')") } else { name };
            fields += &format!(", {value} AS {name}");
        }
        let records = (self.psql)(&format!(
            "DROP TABLE IF EXISTS t; CREATE TABLE t ({columns}, id serial); INSERT INTO t {rows};
             SET intervalstyle = iso_8601; SELECT to_json(r) FROM (SELECT {fields} FROM t ORDER BY id) r;"
        ));
        let records = records.lines().map(str::to_owned).collect();
        Table { columns: columns + ", id int", zone: self.generator.word("zone"), records }
    }

    /// Compares expressions over the newest table, and returns those on which both sides agree.
    pub fn round(&mut self, table: &Table) -> Vec<Case> {
        let (native, mut agreed) = (Native::new(table), Vec::new());
        for _ in 0..GENERATIONS {
            for case in self.generation(table) {
                let verdict = self.judge(table, &case, &native.answer(&case.expression));
                *self.verdicts.entry(verdict).or_default() += 1;
                if verdict.starts_with("same") {
                    self.keep(&case);
                    agreed.push(case);
                }
            }
        }
        agreed
    }

    fn generation(&mut self, table: &Table) -> Vec<Case> {
        let (mut script, mut filled) = (format!("SET timezone = '{}';", table.zone), Vec::new());
        for _ in 0..CASES / GENERATIONS {
            let form = self.forms[self.generator.below(self.forms.len())].clone();
            let expression = self.generator.fill(&form);
            script += &format!("SELECT answer({});\n", quote(&expression));
            filled.push((form, expression));
        }
        let answers = Vec::from_iter((self.psql)(&script).lines().map(Answer::of_postgres));
        assert_eq!(answers.len(), filled.len());
        filled
            .into_iter()
            .zip(answers)
            .map(|((form, expression), expected)| Case { form, expression, expected })
            .collect()
    }

    fn keep(&mut self, case: &Case) {
        let Case { form, expression, expected } = case;
        let longest = expected.cells.iter().flatten().flatten().map(String::len).max();
        let (Some(of), Some(longest)) = (&expected.of, longest) else { return };
        self.unproven.remove(form);
        if longest < 200 && expression.len() < 400 && !is_inexact(case) {
            let of = if expected.cells.iter().all(Result::is_ok) { of } else { "failing" };
            self.generator.operands.entry(of.to_owned()).or_default().push(format!("({expression})"));
        }
    }

    /// Returns the verdict on an answer, and notes a mistake.
    pub fn judge(&mut self, table: &Table, case: &Case, actual: &Answer) -> &'static str {
        let Case { form, expression, expected } = case;
        let mut wrong = |details: String| {
            self.mistakes.push(format!("{form}: {expression:?} in {}: {details}", table.zone));
            "wrong"
        };
        if let (Some(ours), Some(theirs)) = (&actual.of, &expected.of)
            && ours != theirs
        {
            return wrong(format!("has the type {ours}, but in PostgreSQL {theirs}"));
        }
        let mut verdict = match expected.cells.iter().flatten().count() {
            0 => "same: both fail on all rows",
            ROWS => "same values",
            _ => "same values, and both fail on the same rows",
        };
        for ((ours, theirs), record) in actual.cells.iter().zip(&expected.cells).zip(&table.records) {
            if ours.as_ref().ok() != theirs.as_ref().ok() {
                let columns = used(expression, record);
                let input = &format!("{expression} {columns}");
                let Some(difference) = Difference { case, input, ours, theirs }.excuse() else {
                    return wrong(format!("{ours:?}, but in PostgreSQL {theirs:?}, for {columns}"));
                };
                verdict = difference;
            }
        }
        verdict
    }
}

/// Returns the fields of a record that an expression names.
fn used(expression: &str, record: &str) -> String {
    let mut fields = Vec::new();
    let mut note = |name: &str, value: &[u8]| {
        if expression.split(|it: char| !it.is_alphanumeric() && it != '_').any(|word| word == name) {
            fields.push(format!("{name} = {}", String::from_utf8_lossy(value)));
        }
    };
    sql_expr::json::members(record.as_bytes(), &mut note).unwrap();
    fields.join(", ")
}
