//! Refuses a record if a query would compute with Debezium's placeholder for an unchanged large column, or store it.
//!
//! Only a table of change events keeps the earlier value instead (`stateful/current.rs`).

use crate::Outcome;
use json_scan::unavailable::{REASON, is_named_by};
use sql_expr::plan::{Input, Member, Operator, Output, RecordPart, ResultPart, StepConfig};
use sql_expr::{Expr, Json, Operation, Value};

/// The shortest form. An array of numbers has its bytes.
const TEXT: &str = "__debezium_unavailable_value";

/// A part of a column that was read from the record.
#[derive(Clone, PartialEq)]
struct Place {
    column: usize,
    name: String,
    path: Vec<Selector>,
}

#[derive(Clone, PartialEq)]
enum Selector {
    Position(usize),
    Name(String),
    NameInAnyCase(String),
}

/// The places at which the rows of a step must not have a placeholder.
#[derive(Default)]
pub struct Placeholders {
    /// Each has true if its value is used. Otherwise that is only copied, and what surrounds it must be available.
    places: Vec<(Place, bool)>,
    /// Whether the query has the placeholder as a constant, and so handles it.
    is_named: bool,
}

impl Placeholders {
    /// Follows the fields of a record through the operators of a step.
    pub fn new(config: &StepConfig) -> Self {
        let (Input::Record(parts), mut all) = (&config.input, Self::default()) else { return Self::default() };
        let mut row = Vec::from_iter(parts.iter().enumerate().map(|(column, part)| match part {
            RecordPart::Field(field) if !field.shape.sql_type().is_number() => {
                Some(Place { column, name: field.name.clone(), path: Vec::new() })
            }
            _ => None,
        }));
        for operator in &config.before {
            match operator {
                Operator::Project(columns) => row = columns.iter().map(|it| all.follow(it, &row)).collect(),
                Operator::Filter(used) | Operator::Unnest { array: used, .. } => all.compute(used, &row),
                Operator::LookUp { key, condition, .. } => {
                    key.iter().chain(condition).for_each(|it| all.compute(it, &row))
                }
                Operator::Windows { .. } | Operator::SetTime(_) => {}
            }
        }
        row.into_iter().enumerate().for_each(|(column, place)| all.add(place, !is_copied(config, column)));
        if all.is_named || config.has_events { Self::default() } else { all }
    }

    fn add(&mut self, place: Option<Place>, is_used: bool) {
        let entry = place.filter(|it| is_used || !it.path.is_empty()).map(|it| (it, is_used));
        self.places.extend(entry.filter(|it| !self.places.contains(it)));
    }

    fn compute(&mut self, expr: &Expr, row: &[Option<Place>]) {
        let place = self.follow(expr, row);
        self.add(place, true);
    }

    /// Returns the place that an expression selects, or else notes the places with which it computes.
    fn follow(&mut self, expr: &Expr, row: &[Option<Place>]) -> Option<Place> {
        let inner = |outer: Place, selector| Place { path: [outer.path, vec![selector]].concat(), ..outer };
        match expr {
            Expr::Column(column) => return row.get(*column)?.clone(),
            Expr::Constant(constant) => self.is_named |= is_within(constant),
            Expr::Call(operation, operands) => match (operation, &operands[..]) {
                (Operation::Field(at), [outer]) => {
                    return Some(inner(self.follow(outer, row)?, Selector::Position(*at)));
                }
                (Operation::Subscript, [outer, Expr::Constant(Value::Text(name))]) => {
                    return Some(inner(self.follow(outer, row)?, Selector::Name(str::to_owned(name))));
                }
                (Operation::Member, [outer, Expr::Constant(Value::Text(name))]) => {
                    return Some(inner(self.follow(outer, row)?, Selector::NameInAnyCase(str::to_owned(name))));
                }
                // A placeholder never stands for null.
                (Operation::IsNull, [operand]) => {
                    let place = self.follow(operand, row);
                    self.add(place, false);
                }
                _ => operands.iter().for_each(|operand| self.compute(operand, row)),
            },
        }
        None
    }

    pub const fn are_checked(&self) -> bool {
        !self.places.is_empty()
    }

    /// Checks the row that was read from a record, before any operator.
    #[inline]
    pub fn check(&self, row: &[Value]) -> Outcome {
        match self.places.iter().find(|(it, is_used)| is_at(&row[it.column], &it.path, *is_used)) {
            Some((place, _)) => Err(format!("a value in the column {} {REASON}", place.name)),
            None => Ok(()),
        }
    }
}

/// Returns true if a column can only reach the value of a result. A sink then still recognises a placeholder.
fn is_copied(config: &StepConfig, column: usize) -> bool {
    let (None, Output::Results(results)) = (&config.stateful, &config.output) else { return false };
    let is_in_key = match &results.key {
        ResultPart::Column(own, _) => *own == column,
        ResultPart::Object(members) => members.iter().any(|it| matches!(it, Member::Field(own, _) if *own == column)),
        ResultPart::Unchanged | ResultPart::Null => false,
    };
    !is_in_key && results.order.iter().all(|it| it.column != column)
}

fn is_at(value: &Value, path: &[Selector], is_used: bool) -> bool {
    match (path, value) {
        (_, Value::Json(json)) => is_at_json(json, path, is_used),
        ([], _) => is_used && is_within(value),
        ([Selector::Position(at), rest @ ..], Value::Row(fields)) => is_at(&fields[*at], rest, is_used),
        _ => is_within(value),
    }
}

fn is_at_json(json: &Json, path: &[Selector], is_used: bool) -> bool {
    match (path, json) {
        ([], _) => is_used && is_within_json(json),
        ([Selector::Name(name), rest @ ..], Json::Object(_)) => {
            json.get(name).map_or_else(|| json.get(TEXT).is_some(), |inner| is_at_json(inner, rest, is_used))
        }
        ([Selector::NameInAnyCase(name), rest @ ..], Json::Object(_)) => match json.get_in_any_case(name) {
            Ok(Some(inner)) => is_at_json(inner, rest, is_used),
            _ => json.get(TEXT).is_some(),
        },
        _ => is_within_json(json),
    }
}

/// Returns true if a value or a part of it looks like a placeholder.
pub fn is_within(value: &Value) -> bool {
    let number = |value: &Value| match value {
        Value::Integer(number) => Some(*number),
        Value::Numeric(number) => number.to_i64(),
        Value::Real(number) => (number.fract() == 0.0).then_some(*number as i64),
        Value::Double(number) => (number.fract() == 0.0).then_some(*number as i64),
        _ => None,
    };
    match value {
        Value::Text(text) => is_text(text),
        Value::Bytes(bytes) => **bytes == *TEXT.as_bytes(),
        Value::Json(json) => is_within_json(json),
        Value::Array(parts) | Value::Row(parts) => are_bytes(parts, number) || parts.iter().any(is_within),
        _ => false,
    }
}

fn is_within_json(json: &Json) -> bool {
    let number = |json: &Json| if let Json::Number(number) = json { number.to_i64() } else { None };
    match json {
        Json::String(text) => is_text(text),
        Json::Array(parts) => are_bytes(parts, number) || parts.iter().any(is_within_json),
        Json::Object(members) => members.iter().any(|(_, inner)| is_within_json(inner)),
        _ => false,
    }
}

#[inline]
fn is_text(text: &sql_expr::Text) -> bool {
    match text.as_bytes() {
        bytes if bytes.len() < TEXT.len() => false,
        bytes @ [b'_', ..] => bytes == TEXT.as_bytes(),
        // An `hstore` as JSON.
        [b'{', b'"', rest @ ..] => rest.starts_with(TEXT.as_bytes()),
        bytes => is_named_by(bytes),
    }
}

fn are_bytes<T>(parts: &[T], number: fn(&T) -> Option<i64>) -> bool {
    parts.len() == TEXT.len() && parts.iter().zip(TEXT.bytes()).all(|(part, byte)| number(part) == Some(byte.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use sql_expr::Type;
    use sql_expr::json::{self, Field, Shape};

    #[test]
    fn only_a_placeholder_that_is_used_or_stored_is_a_fault() {
        let member = |of, name| Expr::Call(Operation::Subscript, vec![of, Expr::Constant(Value::text(name))]);
        let at = |path: &'static str| path.split('.').fold(Expr::Column(0), member);
        let with = |path, text| Expr::Call(Operation::IsDistinct, vec![at(path), Expr::Constant(Value::text(text))]);
        let field = Field { name: "after".to_owned(), shape: Shape::Plain(Type::Any) };
        let after = json!({"id": 1, "doc": TEXT, "numbers": TEXT.as_bytes(), "map": {TEXT: TEXT}}).to_string();
        let row = [json::read(after.as_bytes(), &field.shape).unwrap()];
        for (expr, stateful, is_fault) in [
            (at("id"), Some("Latest"), false),
            (at("doc"), Some("Latest"), true),
            (at("doc"), None, false),
            (at("doc.title"), None, true),
            (at("map.a"), None, true),
            (with("doc", "a"), None, true),
            (with("numbers", "a"), None, true),
            (with("doc", TEXT), None, false),
            (Expr::Call(Operation::IsNull, vec![at("doc")]), Some("Latest"), false),
        ] {
            let config = json!({
                "input": {"Record": [{"Field": field}]}, "before": [{"Project": [expr]}], "stateful": stateful,
                "output": {"Results": {"key": "Null", "value": "Null", "order": [], "is_attached": false}},
                "after": [], "grace": 0, "any_order": true,
            });
            let outcome = Placeholders::new(&serde_json::from_value(config).unwrap()).check(&row);
            assert_eq!(outcome.is_err(), is_fault, "{expr:?}");
        }
    }
}
