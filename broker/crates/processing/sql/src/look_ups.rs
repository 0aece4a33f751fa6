//! Finds the tables of which a query needs only the rows with certain keys. The filters stay in the plan, so the runner may
//! read other rows, too.

use crate::columns::Id;
use crate::tree::{Core, Method, Node, Op, Scan};
use crate::{KeyIndex, Planner};
use sql_expr::json::{self, Field, Shape};
use sql_expr::plan::{Encoding, RecordPart};
use sql_expr::{Comparison, Expr, Operation, Type, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of keys that are looked up in one use of a table.
const MAX_KEYS: usize = 1000;

type Keys = BTreeSet<Vec<u8>>;

/// An expression, and the constants of which it must equal one.
type Choice<'a> = (&'a Expr, &'a [Value]);

impl Planner<'_> {
    /// Returns [`crate::Plan::wanted_keys`].
    pub(crate) fn wanted_keys(&self, node: &Node) -> BTreeMap<String, Keys> {
        let mut uses = Vec::new();
        if self.reads_stored_records() {
            self.add_uses(node, true, &mut uses);
        }
        let mut wanted = BTreeMap::<String, Keys>::new();
        for (topic, keys) in &uses {
            wanted.entry(topic.clone()).or_default().extend(keys.iter().flatten().cloned());
        }
        wanted.retain(|topic, _| !uses.contains(&(topic.clone(), None)));
        wanted
    }

    /// Adds the topic of each scan, with its keys unless it needs all records. An index has only the current rows.
    fn add_uses(&self, node: &Node, needs_current_rows: bool, uses: &mut Vec<(String, Option<Keys>)>) {
        match &node.core {
            Core::Scan(scan) => {
                let has_index = needs_current_rows && scan.is_table && !scan.has_events;
                uses.push((scan.topic.clone(), self.keys_of(scan, &node.ops).filter(|_| has_index)));
            }
            Core::Union(_, branches) => branches.iter().for_each(|it| self.add_uses(it, needs_current_rows, uses)),
            Core::Keyed(keyed) => self.add_uses(&keyed.input, needs_current_rows, uses),
            Core::Join(join) => {
                let needs_versions = matches!(join.method, Method::Temporal { .. });
                self.add_uses(&join.left, needs_current_rows, uses);
                self.add_uses(&join.right, needs_current_rows && !needs_versions, uses);
            }
        }
        for op in &node.ops {
            if let Op::LookUp(look_up) = op {
                self.add_uses(&look_up.table, needs_current_rows, uses);
            }
        }
    }

    fn keys_of(&self, scan: &Scan, ops: &[Op]) -> Option<Keys> {
        let source = self.request.catalog.sources.get(&scan.topic)?;
        let choices: Vec<_> =
            ops.iter().filter_map(|op| if let Op::Filter(it) = op { choice(it) } else { None }).collect();
        let part = |id: Id| self.columns[id].source.as_ref().filter(|it| it.0 == scan.number).map(|it| &it.1);
        let KeyIndex { finds_bytes, finds_json, columns } = &source.index;

        for (subject, values) in choices.iter().filter(|(_, values)| values.len() <= MAX_KEYS) {
            let Expr::Column(id) = subject else { continue };
            match part(*id) {
                Some(RecordPart::Key(Encoding::Text | Encoding::Bytes)) if *finds_bytes => {
                    return values.iter().map(bytes_of).collect();
                }
                Some(RecordPart::Key(Encoding::Text)) if *finds_json => {
                    // A typed string has no quotes. The index would ignore the spaces of one that looks like JSON.
                    let is_plain = |key: &Vec<u8>| !matches!(key.trim_ascii_start(), [b'{' | b'[', ..]);
                    return values.iter().map(|value| bytes_of(value).filter(is_plain)).collect();
                }
                Some(RecordPart::Key(Encoding::Json(shape))) if *finds_json => {
                    return values.iter().map(|value| json_of(value, shape)).collect();
                }
                _ => {}
            }
        }

        // An object is wanted if each of its fields has one of the chosen values.
        let Shape::Row(fields) = &source.key.as_ref().filter(|_| *finds_json)?.field.shape else { return None };
        let mut beginnings = vec![b"{".to_vec()];
        for (position, field) in fields.iter().enumerate() {
            // A value has its copy of the field under the exact name, so other spellings do not matter.
            let is_copy = |read: &Field| read.name == field.name && read.shape.with_exact_names() == field.shape;
            let is_field = |subject: &Expr| match (subject, subject.operands()) {
                (Expr::Column(id), _) => {
                    columns.contains(&field.name) && matches!(part(*id), Some(RecordPart::Field(read)) if is_copy(read))
                }
                (Expr::Call(Operation::Field(at), _), [Expr::Column(id)]) => {
                    *at == position && matches!(part(*id), Some(RecordPart::Key(Encoding::Json(_))))
                }
                _ => false,
            };
            let (_, values) = choices.iter().find(|(subject, _)| is_field(subject))?;
            if beginnings.len() * values.len() > MAX_KEYS {
                return None;
            }
            let mut name = if position > 0 { b",".to_vec() } else { Vec::new() };
            name.extend(json_of(&Value::text(&field.name), &Shape::plain(&Type::Text))?);
            name.push(b':');
            let mut longer = Vec::new();
            for value in *values {
                let value = json_of(value, &field.shape)?;
                longer.extend(beginnings.iter().map(|beginning| [beginning.as_slice(), &name, &value].concat()));
            }
            beginnings = longer;
        }
        Some(beginnings.into_iter().map(|members| [members.as_slice(), b"}"].concat()).collect())
    }
}

/// Recognizes `a = constant` and `a IN (constants)`.
fn choice(condition: &Expr) -> Option<Choice<'_>> {
    match (condition, condition.operands()) {
        (
            Expr::Call(Operation::Compare(Comparison::Equal), _),
            [subject, Expr::Constant(value)] | [Expr::Constant(value), subject],
        ) => Some((subject, std::slice::from_ref(value))),
        (Expr::Call(Operation::CompareAny(Comparison::Equal), _), [subject, Expr::Constant(values)]) => {
            Some((subject, values.as_array()?))
        }
        _ => None,
    }
}

fn bytes_of(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Bytes(bytes) => Some(bytes.to_vec()),
        other => other.as_text().map(|text| text.as_bytes().to_vec()),
    }
}

/// Returns the JSON of a value, if all writers spell it like this. Those of escapes and of fractions differ.
fn json_of(value: &Value, shape: &Shape) -> Option<Vec<u8>> {
    let ty = shape.sql_type();
    let has_one_spelling =
        ty.is_integer() || ty.is_timestamp() || matches!(ty, Type::Text | Type::Boolean | Type::Date);
    if !has_one_spelling || *shape != Shape::plain(&ty) {
        return None;
    }
    let mut written = Vec::new();
    json::write(value, shape, &mut written).ok()?;
    (!written.contains(&b'\\')).then_some(written)
}
