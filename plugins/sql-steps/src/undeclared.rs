//! Tells the broker which names of a query no record has had. `plan` cannot know that they are misspelt.

use json_scan::hiding::SeenPaths;
use json_scan::path::Path;
use json_scan::{Json, Kind};
use millrace::Level;
use sql_expr::json::{self, Field, Shape};
use sql_expr::{Expr, Operation, Type, Value};
use sql_plan::Operator;
use std::cell::{Cell, RefCell};

/// Only a second pass over a record finds a field that is null or is not read. So many first records get one, and then one in so many.
const SEARCHED: usize = 128;

/// The names that a scan reads, and for which no schema vouches.
pub struct UndeclaredNames {
    paths: SeenPaths,
    /// Those that no record has had, each with its position in `paths` and its column.
    unseen: RefCell<Vec<(String, usize, Option<usize>)>>,
    nested: RefCell<Vec<NestedName>>,
    records: Cell<usize>,
}

/// A name within a field. It counts as absent only when a record has had the object around it.
struct NestedName {
    column: usize,
    names: Vec<String>,
    report: SeenPaths,
}

/// A field that an expression selects.
#[derive(Clone)]
struct Selected<'a> {
    column: usize,
    names: Vec<String>,
    shape: &'a Shape,
}

impl UndeclaredNames {
    /// Watches the fields that are not optional, what the operators select within them, and the names after `EXCEPT`.
    pub fn new(fields: &[(usize, Field)], operators: &[Operator], excepted: &[String]) -> Self {
        let is_watched =
            |shape: &Shape| !matches!(shape, Shape::Optional(_) | Shape::Renamed(..) | Shape::Defaulted(..));
        let undeclared = fields.iter().filter(|(_, field)| is_watched(&field.shape));
        let nested = nested_names(undeclared.clone(), operators).into();
        let names = undeclared
            .map(|(column, field)| (&field.name, Some(*column)))
            .chain(excepted.iter().map(|name| (name, None)));
        let unseen =
            Vec::from_iter(names.enumerate().map(|(position, (name, column))| (name.clone(), position, column)));
        let paths =
            Vec::from_iter(unseen.iter().map(|(name, ..)| Path { text: name.clone(), names: vec![name.clone()] }));
        Self { paths: SeenPaths::new(&paths), unseen: unseen.into(), nested, records: Cell::new(0) }
    }

    /// Notes the value of a record, and the row that was read from it.
    #[inline]
    pub fn note(&self, value: &[u8], row: &[Value]) {
        let number = self.records.replace(self.records.get().wrapping_add(1));
        let is_searched = number < SEARCHED || number.is_multiple_of(SEARCHED);
        if !self.unseen.borrow().is_empty() {
            self.search(value, row, is_searched);
        }
        self.nested.borrow_mut().retain(|name| row[name.column].is_null() && !is_searched || !name.is_in(value));
    }

    fn search(&self, value: &[u8], row: &[Value], is_searched: bool) {
        let settle = |is_seen: &dyn Fn(&str, Option<usize>) -> bool| {
            let unseen = &mut *self.unseen.borrow_mut();
            let seen = unseen.extract_if(.., |(name, _, column)| is_seen(name, *column));
            seen.for_each(|(_, position, _)| self.paths.note(position));
        };
        settle(&|_, column| column.is_some_and(|column| !row[column].is_null()));
        // A value that is no object is rejected later, and says nothing about the names.
        if !is_searched || json::members(value, &mut |found, _| settle(&|name, _| name == found)).is_ok() {
            self.paths.report(|line| millrace::log(Level::Trace, line));
        }
    }
}

impl NestedName {
    /// Returns true if a record's value has it, and tells the broker what is new.
    fn is_in(&self, value: &[u8]) -> bool {
        let Some((outermost, inner)) = self.names.split_first() else { return true };
        let mut found = Json::parse(value).ok().and_then(|it| it.field(outermost));
        for name in inner {
            let Some(object) = found.filter(|it| it.kind == Kind::Object) else { return false };
            found = object.field(name);
            if found.is_none() {
                break;
            }
        }
        found.inspect(|_| self.report.note(0));
        self.report.report(|line| millrace::log(Level::Trace, line));
        found.is_some()
    }
}

fn nested_names<'a>(fields: impl Iterator<Item = &'a (usize, Field)>, operators: &[Operator]) -> Vec<NestedName> {
    let (mut row, mut all) = (Vec::new(), Vec::new());
    for (column, Field { name, shape }) in fields {
        row.resize(row.len().max(column + 1), None);
        let mut selected = Selected { column: *column, names: vec![name.clone()], shape };
        while let Shape::Member(name, shape) = selected.shape {
            selected.names.push(name.clone());
            selected.shape = shape;
        }
        all.extend((selected.names.len() > 1).then(|| selected.clone()));
        row[*column] = Some(selected);
    }
    for operator in operators {
        match operator {
            Operator::Project(columns) => row = columns.iter().map(|it| follow(it, &row, &mut all)).collect(),
            Operator::Filter(used) | Operator::Unnest { array: used, .. } => drop(follow(used, &row, &mut all)),
            _ => {}
        }
    }
    let is_innermost =
        |one: &&Selected| !all.iter().any(|it| it.names.len() > one.names.len() && it.names.starts_with(&one.names));
    let watch = |Selected { column, names, .. }: &Selected| {
        let report = SeenPaths::new(&[Path { text: names.join("."), names: names.clone() }]);
        NestedName { column: *column, names: names.clone(), report }
    };
    all.iter().filter(is_innermost).map(watch).collect()
}

/// Returns the field that an expression selects, and adds all nested ones in it to `all`.
fn follow<'a>(expr: &Expr, row: &[Option<Selected<'a>>], all: &mut Vec<Selected<'a>>) -> Option<Selected<'a>> {
    let (operation, operands) = match expr {
        Expr::Column(column) => return row.get(*column)?.clone(),
        Expr::Constant(_) => return None,
        Expr::Call(operation, operands) => (operation, operands),
    };
    let outer = Vec::from_iter(operands.iter().map(|operand| follow(operand, row, all))).into_iter().next()??;
    let (name, shape) = match (operation, outer.shape, &operands[..]) {
        (Operation::Subscript, Shape::Plain(Type::Any), [_, Expr::Constant(Value::Text(name))]) => {
            (&**name, outer.shape)
        }
        (Operation::Field(at), Shape::Row(fields), _) => fields
            .get(*at)
            .filter(|it| it.shape.without_history() == &it.shape)
            .map(|it| (it.name.as_str(), &it.shape))?,
        _ => return None,
    };
    let inner = Selected { names: [outer.names, vec![name.to_owned()]].concat(), shape, column: outer.column };
    all.extend(all.iter().all(|it| it.names != inner.names).then(|| inner.clone()));
    Some(inner)
}
