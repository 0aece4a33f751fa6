//! The texts that Confluent's registry stores for a schema.
//!
//! A named type is defined where it is first used. The outermost types of references are only named.

use super::defaults::Comparison;
use super::model::{Field, Model, Name, Node, Shape, Title};
use crate::json_tree::{self, Members, Tree, java_order};
use crate::{Type, TypeId, limits};
use std::collections::BTreeSet;

/// A type with one of these names is always written with its namespace.
const KEYWORDS: [&str; 14] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string", "fixed", "enum", "array", "map", "record",
    "union",
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// That of Java's `Schema.toString`.
    Canonical,
    /// The same with sorted properties and aliases, and with one spelling for the numbers in defaults.
    Normalized,
}

/// Returns the text of a schema, or `None` if it would be nested deeper than a text may be.
pub(super) fn print(model: &Model, form: Form) -> Option<String> {
    let (known, defaults) = (model.referenced.clone(), Comparison::new(model));
    let mut printer = Printer { model, is_normalized: form == Form::Normalized, known, defaults };
    let tree = printer.any(model.root, None, 0)?;
    (tree.depth() <= limits::DEPTH).then(|| tree.to_string())
}

struct Printer<'a> {
    model: &'a Model,
    is_normalized: bool,
    known: BTreeSet<TypeId>,
    defaults: Comparison<'a>,
}

/// Returns the attributes that have a value, followed by the properties.
fn members<const N: usize>(attributes: [(&str, Option<Tree>); N], properties: Members) -> Members {
    attributes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).chain(properties).collect()
}

fn list<'a>(texts: impl IntoIterator<Item = &'a str>) -> Tree {
    Tree::Array(texts.into_iter().map(Tree::from).collect())
}

/// Returns how a name is written within a namespace.
fn relative<'a>(name: &'a Name, namespace: Option<&str>) -> &'a str {
    if name.namespace() == namespace && !KEYWORDS.contains(&name.simple()) { name.simple() } else { &name.0 }
}

impl Printer<'_> {
    fn any(&mut self, id: TypeId, namespace: Option<&str>, depth: usize) -> Option<Tree> {
        let node = &self.model[id];
        let (items, values) = match (&node.shape, &node.title) {
            _ if depth > limits::DEPTH => return None,
            (_, Some(title)) if !self.known.insert(id) => return Some(relative(&title.name, namespace).into()),
            (_, Some(title)) => return self.named(node, title, namespace, depth),
            (Shape::Union(union), _) => {
                let branches = union.branches.iter().map(|branch| self.any(*branch, namespace, depth + 1));
                return branches.collect::<Option<_>>().map(Tree::Array);
            }
            (Shape::Array(items), _) => (Some(self.any(*items, namespace, depth + 1)?), None),
            (Shape::Map(values), _) => (None, Some(self.any(*values, namespace, depth + 1)?)),
            _ if node.properties.is_empty() => return Some(node.shape.keyword().into()),
            _ => (None, None),
        };
        let attributes = [("type", Some(node.shape.keyword().into())), ("items", items), ("values", values)];
        Some(Tree::object(members(attributes, self.properties(&node.properties, node.logical.as_deref()))))
    }

    fn named(&mut self, node: &Node, title: &Title, outer: Option<&str>, depth: usize) -> Option<Tree> {
        let (namespace, mut keyword) = (title.name.namespace(), node.shape.keyword());
        let (content, default) = match &node.shape {
            Shape::Record(record) => {
                keyword = if record.is_error && !self.is_normalized { "error" } else { keyword };
                let fields = record.fields.iter().map(|field| self.field(field, namespace, depth + 3));
                (("fields", Some(Tree::Array(fields.collect::<Option<_>>()?))), None)
            }
            Shape::Enum(it) => (("symbols", Some(list(it.symbols.iter().map(String::as_str)))), it.default.as_deref()),
            Shape::Fixed(size) => (("size", Some(Tree::Number(size.to_string()))), None),
            _ => (("", None), None),
        };
        let attributes = [
            ("type", Some(keyword.into())),
            ("name", Some(title.name.simple().into())),
            ("namespace", (namespace != outer).then(|| namespace.unwrap_or_default().into())),
            ("doc", title.doc.as_deref().filter(|doc| !(self.is_normalized && doc.is_empty())).map(Tree::from)),
            content,
            ("default", default.map(Tree::from)),
        ];
        let mut members = members(attributes, self.properties(&node.properties, node.logical.as_deref()));
        let mut aliases: Vec<_> = title.aliases.iter().map(|alias| (title.spell(alias), alias)).collect();
        if self.is_normalized {
            aliases.sort_by(|(one, _), (other, _)| java_order(one, other));
        }
        if !aliases.is_empty() {
            members.push(("aliases".to_owned(), list(aliases.iter().map(|(_, alias)| relative(alias, namespace)))));
        }
        Some(Tree::object(members))
    }

    fn field(&mut self, field: &Field, namespace: Option<&str>, depth: usize) -> Option<Tree> {
        let (mut aliases, mut default) =
            (Vec::from_iter(field.aliases.iter().map(String::as_str)), field.default.clone());
        if self.is_normalized {
            aliases.sort_by(|one, other| java_order(one, other));
            default = default.map(|default| {
                // With other digits, a default could belong to another branch of a union, or to none.
                let (sorted, typed) = (default.sorted(), self.typed(default.sorted(), field.of));
                if self.defaults.is_same(field.of, &sorted, &typed) { typed } else { sorted }
            });
        }
        let attributes = [
            ("name", Some(field.name.as_str().into())),
            ("type", Some(self.any(field.of, namespace, depth)?)),
            ("doc", field.doc.as_deref().map(Tree::from)),
            ("default", default),
            ("order", field.order.map(Tree::from)),
            ("aliases", (!aliases.is_empty()).then(|| list(aliases))),
        ];
        Some(Tree::object(members(attributes, self.properties(&field.properties, None))))
    }

    fn properties(&self, properties: &Members, logical: Option<&Type>) -> Members {
        if !self.is_normalized {
            return properties.clone();
        }
        let leading: &[&str] = match logical {
            None => &[],
            Some(Type::Decimal { scale: Some(0), .. }) => &["logicalType", "precision"],
            Some(Type::Decimal { scale: Some(_), .. }) => &["logicalType", "precision", "scale"],
            Some(_) => &["logicalType"],
        };
        let mut sorted = json_tree::sorted(properties);
        sorted.sort_by_key(|(name, _)| !leading.contains(&name.as_str()));
        sorted
    }

    /// Returns a default in which each float and double has the digits of its type. For a union the first branch counts.
    fn typed(&self, default: Tree, id: TypeId) -> Tree {
        match (&self.model[id].shape, default) {
            (Shape::Union(union), default) if let Some(first) = union.branches.first() => self.typed(default, *first),
            (Shape::Double, default) if let Some(number) = default.as_double().filter(|it| it.is_finite()) => {
                Tree::Double(number)
            }
            (Shape::Float, default) if let Some(number) = default.as_double().filter(|it| (*it as f32).is_finite()) => {
                Tree::Double((number as f32).to_string().parse().unwrap_or(number))
            }
            (Shape::Array(items), Tree::Array(all)) => {
                Tree::Array(all.into_iter().map(|element| self.typed(element, *items)).collect())
            }
            (Shape::Map(values), Tree::Object(object)) => Tree::object(
                object.into_members().into_iter().map(|(key, value)| (key, self.typed(value, *values))).collect(),
            ),
            (Shape::Record(record), Tree::Object(object)) => {
                let member = |(name, value): (String, Tree)| match record.positions.get(name.as_bytes()) {
                    Some(at) if let Some(field) = record.fields.get(*at) => (name, self.typed(value, field.of)),
                    _ => (name, value),
                };
                Tree::object(object.into_members().into_iter().map(member).collect())
            }
            (_, default) => default,
        }
    }
}
