//! Tells the broker which names of a query no record has had. `plan` cannot know that they are misspelt.

use json_scan::hiding::SeenPaths;
use json_scan::path::Path;
use json_scan::{Json, Kind, Scanner};
use millrace::Level;
use sql_expr::json::{self, Field, Shape};
use sql_expr::plan::Operator;
use sql_expr::{Expr, Operation, Type, Value};
use std::cell::{Cell, RefCell};

/// Only a second pass over a record finds a field that is null or is not read. So many first records get one, and then one in so many.
const SEARCHED: usize = 128;

/// The names that a scan reads, and for which no schema vouches.
pub struct UndeclaredNames {
    paths: SeenPaths,
    unseen: RefCell<Vec<UnseenName>>,
    nested: RefCell<Vec<NestedName>>,
    records: Cell<usize>,
}

/// The name of a field, as a query looks for it.
#[derive(Clone, PartialEq)]
struct Name {
    text: String,
    has_any_case: bool,
}

impl Name {
    fn new(text: &str, has_any_case: bool) -> Self {
        Self { text: text.to_owned(), has_any_case }
    }

    fn matches(&self, found: &str) -> bool {
        if self.has_any_case { found.eq_ignore_ascii_case(&self.text) } else { found == self.text }
    }

    fn field_of<'a>(&self, object: Json<'a>) -> Option<Json<'a>> {
        object.field(&self.text).or_else(|| {
            let (_, text) = json::other_spelling(self.has_any_case.then_some(object.text)?, &self.text).ok()??;
            Json::parse(text).ok()
        })
    }
}

/// A name that no record has had.
struct UnseenName {
    name: Name,
    /// Its position among the watched paths.
    position: usize,
    column: Option<usize>,
}

/// A name within a field, also within its arrays. It counts as absent only when a record has had the object around it.
struct NestedName {
    column: usize,
    names: Vec<Name>,
    report: SeenPaths,
}

/// A field that an expression selects.
#[derive(Clone)]
struct Selected<'a> {
    column: usize,
    names: Vec<Name>,
    shape: &'a Shape,
}

impl Selected<'_> {
    /// Returns the elements of this field, if it can be an array.
    fn element(self) -> Option<Self> {
        match self.shape {
            Shape::Array(shape) => Some(Self { shape, ..self }),
            Shape::Plain(Type::Any) => Some(self),
            _ => None,
        }
    }
}

impl UndeclaredNames {
    /// Watches the fields that are not optional, what the operators select within them, and the names after `EXCEPT`.
    /// The row of the scan has `width` columns.
    pub fn new((fields, width): (&[(usize, Field)], usize), operators: &[Operator], excepted: &[(&str, bool)]) -> Self {
        let is_watched =
            |shape: &Shape| !matches!(shape, Shape::Optional(_) | Shape::Renamed(..) | Shape::Defaulted(..));
        let undeclared = fields.iter().filter(|(_, field)| is_watched(field.shape.of_value()));
        let nested = nested_names(undeclared.clone(), width, operators).into();
        let names = undeclared
            .map(|(column, field)| (field.name.as_str(), field.shape.has_any_case(), Some(*column)))
            .chain(excepted.iter().map(|&(name, has_any_case)| (name, has_any_case, None)));
        let mut unseen = Vec::new();
        let mut paths = Vec::new();
        for (position, (name, has_any_case, column)) in names.enumerate() {
            unseen.push(UnseenName { name: Name::new(name, has_any_case), position, column });
            paths.push(Path { text: name.to_owned(), names: vec![name.to_owned()] });
        }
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
        let settle = |is_seen: &dyn Fn(&UnseenName) -> bool| {
            let unseen = &mut *self.unseen.borrow_mut();
            let seen = unseen.extract_if(.., |name| is_seen(name));
            seen.for_each(|name| self.paths.note(name.position));
        };
        settle(&|unseen| unseen.column.is_some_and(|column| !row[column].is_null()));
        // A value that is no object is rejected later, and says nothing about the names.
        let settle_name = |found: &str| settle(&|unseen| unseen.name.matches(found));
        if !is_searched || json::members(value, &mut |found, _| settle_name(found)).is_ok() {
            self.paths.report(|line| millrace::log(Level::Trace, line));
        }
    }
}

impl NestedName {
    /// Returns true if a record's value has it, and tells the broker what is new.
    fn is_in(&self, value: &[u8]) -> bool {
        let Some((outermost, inner)) = self.names.split_first() else { return true };
        let field = Json::parse(value).ok().and_then(|object| outermost.field_of(object));
        let Some(is_found) = field.and_then(|field| has_path(field, inner)) else { return false };
        if is_found {
            self.report.note(0);
        }
        self.report.report(|line| millrace::log(Level::Trace, line));
        is_found
    }
}

/// Returns true if a value or one of its elements has these names, and `None` if it has no object that could have them.
fn has_path(value: Json<'_>, names: &[Name]) -> Option<bool> {
    match (value.kind, names) {
        (_, []) => Some(true),
        (Kind::Object, [name, rest @ ..]) => name.field_of(value).map_or(Some(false), |inner| has_path(inner, rest)),
        (Kind::Array, _) => {
            let mut scanner = Scanner::new(value.text).ok()?;
            scanner.enter().ok()?;
            let elements = std::iter::from_fn(|| scanner.next_element().ok()?.then(|| scanner.value().ok())?);
            elements.filter_map(|element| has_path(element, names)).max()
        }
        _ => None,
    }
}

fn nested_names<'a>(
    fields: impl Iterator<Item = &'a (usize, Field)>,
    width: usize,
    operators: &[Operator],
) -> Vec<NestedName> {
    let (mut row, mut all) = (vec![None; width], Vec::new());
    for (column, Field { name, shape }) in fields {
        let names = vec![Name::new(name, shape.has_any_case())];
        let mut selected = Selected { column: *column, names, shape: shape.of_value() };
        while let Shape::Member(name, shape) = selected.shape {
            selected.names.push(Name::new(name, shape.has_any_case()));
            selected.shape = shape.of_value();
        }
        all.extend((selected.names.len() > 1).then(|| selected.clone()));
        row[*column] = Some(selected);
    }
    // The columns that windows and look-ups append are not followed, so the place of a later element is not known.
    let mut is_whole = true;
    for operator in operators {
        match operator {
            Operator::Project(columns) => {
                (row, is_whole) = (columns.iter().map(|it| follow(it, &row, &mut all)).collect(), true);
            }
            Operator::Filter(used) => drop(follow(used, &row, &mut all)),
            Operator::Unnest { array, .. } => {
                let element = follow(array, &row, &mut all).and_then(Selected::element);
                row.extend([element.filter(|_| is_whole), None]);
            }
            Operator::Windows { .. } | Operator::LookUp { .. } => is_whole = false,
            Operator::SetTime(_) => {}
        }
    }
    let is_innermost =
        |one: &&Selected| !all.iter().any(|it| it.names.len() > one.names.len() && it.names.starts_with(&one.names));
    let watch = |Selected { column, names, .. }: &Selected| {
        let texts = Vec::from_iter(names.iter().map(|name| name.text.clone()));
        let report = SeenPaths::new(&[Path { text: texts.join("."), names: texts }]);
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
        (Operation::Subscript | Operation::Member, Shape::Plain(Type::Any), [_, Expr::Constant(Value::Text(name))])
        | (Operation::JsonMember, Shape::Plain(Type::Any | Type::Json), [_, Expr::Constant(Value::Text(name))]) => {
            (&**name, outer.shape)
        }
        (Operation::Function(id, _), Shape::Plain(Type::Any | Type::Json), [_, Expr::Constant(Value::Text(name))])
            if id.starts_with("->") =>
        {
            (&**name, outer.shape)
        }
        (Operation::Subscript, _, [_, Expr::Constant(Value::Integer(_))]) => return outer.element(),
        (Operation::Cast(cast), Shape::Plain(Type::Any), _)
            if cast.to == Type::Json || cast.to == Type::array(Type::Any) =>
        {
            return Some(outer);
        }
        (Operation::Field(at), Shape::Row(fields), _) => fields
            .get(*at)
            .filter(|it| it.shape.without_history() == &it.shape)
            .map(|it| (it.name.as_str(), &it.shape))?,
        _ => return None,
    };
    let has_any_case = shape.has_any_case() || matches!(operation, Operation::Member | Operation::JsonMember);
    let names = [outer.names, vec![Name::new(name, has_any_case)]].concat();
    let inner = Selected { names, shape: shape.of_value(), column: outer.column };
    all.extend(all.iter().all(|it| it.names != inner.names).then(|| inner.clone()));
    Some(inner)
}
