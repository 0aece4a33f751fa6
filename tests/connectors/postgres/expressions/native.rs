//! Plans an expression and evaluates it in this process, which tells the error of each row.

use super::round::{Answer, Table};
use millrace_sql::{Catalog, Place, Program, Request, Settings, Source, Stage};
use sql_expr::plan::{Input, Member, Operator, Output, RecordPart, ResultPart, Results, StepConfig};
use sql_expr::time::Zone;
use sql_expr::{Error, Value, cast, json};

pub struct Native<'a> {
    table: &'a Table,
    catalog: Catalog,
}

impl<'a> Native<'a> {
    pub fn new(table: &'a Table) -> Self {
        let source =
            Source { columns: Some(millrace_sql::parse_columns(&table.columns).unwrap()), ..Source::default() };
        Self { table, catalog: Catalog { sources: [("t".to_owned(), source)].into(), ..Catalog::default() } }
    }

    pub fn answer(&self, expression: &str) -> Answer {
        let Table { zone, records, .. } = self.table;
        let planned = millrace_sql::plan(Request {
            text: &format!("SELECT {expression} AS result"),
            place: &Place::Attached { topic: "t".to_owned(), stage: Stage::Produce },
            settings: &Settings { zone: Some(zone.clone()), ..Settings::default() },
            catalog: &self.catalog,
        });
        let plan = match planned {
            Ok(plan) => plan,
            Err(error) => return Answer { of: None, cells: vec![Err(error.message); records.len()] },
        };
        let Program::Sql(step) = &plan.tasks[0].steps[0].program else { panic!("{plan:?}") };
        let zone = Zone::named(zone).unwrap();
        let cells = evaluate(step, records).into_iter().map(|value| match value? {
            Value::Null => Ok(None),
            Value::Boolean(truth) => Ok(Some(truth.to_string())),
            other => Ok(Some(cast::to_text(&other, &zone)?.to_string())),
        });
        let of = plan.columns[0].field.shape.sql_type().unconstrained().to_string().to_lowercase();
        Answer { of: Some(of.replace("integer", "int").replace("json", "jsonb")), cells: cells.collect() }
    }
}

fn evaluate(step: &StepConfig, records: &[String]) -> Vec<Result<Value, Error>> {
    let Input::Record(parts) = &step.input else { panic!("{step:?}") };
    let Output::Results(Results { value: ResultPart::Object(members), .. }) = &step.output else { panic!("{step:?}") };
    let [Member::Field(result, _)] = members[..] else { panic!("{step:?}") };
    let field =
        |part: &RecordPart| if let RecordPart::Field(field) = part { field.clone() } else { panic!("{part:?}") };
    let reader = json::Reader::new(parts.iter().map(field).enumerate().collect());
    let projections = Vec::from_iter(step.before.iter().map(|operator| match operator {
        Operator::Project(columns) => {
            Vec::from_iter(columns.iter().map(|column| (column.compile().unwrap(), column.can_fail())))
        }
        other => panic!("{other:?}"),
    }));
    let evaluate = |record: &String| {
        let mut row = vec![Value::Null; parts.len()];
        if !parts.is_empty() {
            reader.read(record.as_bytes(), &mut row).unwrap();
        }
        for programs in &projections {
            let values = programs.iter().map(|(program, can_fail)| {
                program.eval(&row).inspect_err(|error| assert!(can_fail, "{step:?} must not fail: {error}"))
            });
            row = values.collect::<Result<_, _>>()?;
        }
        Ok(row.swap_remove(result))
    };
    records.iter().map(evaluate).collect()
}
