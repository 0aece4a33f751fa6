//! Parses a schema. It accepts what Java's Avro 1.12 accepts for a schema that a registry has stored.
//!
//! A name can be used before its definition. It then gets its position at once, and the definition fills that later.

use super::logical;
use super::model::{Enum, Field, Model, Name, Node, PRIMITIVES, Positions, Record, Shape, Title, Union};
use crate::json_tree::{self, Members, Tree};
use crate::{Reference, SchemaError, TypeId, limits};
use std::collections::{BTreeMap, BTreeSet};

/// The attributes of a type and of a field that are no properties.
const OF_TYPES: [&str; 10] =
    ["type", "name", "namespace", "doc", "aliases", "fields", "symbols", "size", "items", "values"];
const OF_FIELDS: [&str; 6] = ["type", "name", "doc", "aliases", "default", "order"];

/// The bytes of all full names. Without a limit, a long namespace would be copied for each of many short names.
const NAME_BYTES: usize = 2 * limits::REFERENCED_BYTES;

macro_rules! invalid {
    ($($reason:tt)*) => { SchemaError::new(format!($($reason)*)) };
}

pub(super) fn parse(text: &str, references: &[Reference<'_>]) -> Result<Model, SchemaError> {
    let model = Model { nodes: PRIMITIVES.map(Node::plain).into(), root: TypeId(0), referenced: BTreeSet::new() };
    let mut parser = Parser { model, names: BTreeMap::new(), undefined: BTreeSet::new(), name_bytes: 0 };
    for Reference { name, text } in references {
        let id = parser.text(text).map_err(|error| invalid!("the reference {name:.200}: {error}"))?;
        parser.model.referenced.insert(id);
    }
    let root = parser.text(text)?;
    Ok(Model { root, ..parser.model })
}

struct Parser {
    model: Model,
    names: BTreeMap<Name, TypeId>,
    /// The names that were used, and whose definition has not ended.
    undefined: BTreeSet<TypeId>,
    name_bytes: usize,
}

impl Parser {
    fn text(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        let root = self.any(&super::text::parse(text)?, None)?;
        match self.undefined.first().map(|id| self.model[*id].name()) {
            Some(name) => {
                Err(invalid!("the type {} is not defined; define it, or add a reference to it", escaped(name)))
            }
            None => Ok(root),
        }
    }

    fn add(&mut self, node: Node) -> TypeId {
        self.model.nodes.push(node);
        TypeId(self.model.nodes.len() - 1)
    }

    fn any(&mut self, tree: &Tree, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let keyword = match tree {
            Tree::String(name) => return self.find(name, namespace),
            Tree::Array(branches) => return self.union(branches, namespace),
            Tree::Object(_) => required(tree, "type", "a string", Tree::as_str)?,
            _ => return Err(invalid!("expected a name, an object or an array as a type")),
        };
        let shape = match keyword {
            "record" | "error" | "enum" | "fixed" => return self.named(tree, keyword, namespace),
            "array" => Shape::Array(self.any(required(tree, "items", "a type", Some)?, namespace)?),
            "map" => Shape::Map(self.any(required(tree, "values", "a type", Some)?, namespace)?),
            _ => match PRIMITIVES.into_iter().find(|shape| shape.keyword() == keyword) {
                Some(shape) => shape,
                None => return self.find(keyword, namespace),
            },
        };
        Ok(self.add(node(shape, None, tree)))
    }

    /// Returns the type with a name. Within a namespace, a simple name can also mean a type that has no namespace.
    fn find(&mut self, name: &str, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        if let Some(id) = primitive(name) {
            return Ok(id);
        }
        let full = if name.contains('.') { Name(name.to_owned()) } else { self.name(name, namespace)? };
        let defined = |name| self.names.get(name).copied().filter(|id| !self.undefined.contains(id));
        let bare = Name(name.to_owned());
        Ok(defined(&full).or_else(|| defined(&bare)).unwrap_or_else(|| self.position(full)))
    }

    fn position(&mut self, name: Name) -> TypeId {
        if let Some(id) = self.names.get(&name) {
            return *id;
        }
        let title = Some(Box::new(Title { name: name.clone(), aliases: Vec::new(), doc: None }));
        let id = self.add(Node { title, ..Node::plain(Shape::Null) });
        self.names.insert(name, id);
        self.undefined.insert(id);
        id
    }

    fn name(&mut self, name: &str, namespace: Option<&str>) -> Result<Name, SchemaError> {
        let (namespace, simple) = name.rsplit_once('.').unwrap_or((namespace.unwrap_or_default(), name));
        self.name_bytes += namespace.len() + simple.len();
        if self.name_bytes > NAME_BYTES {
            return Err(invalid!("the full names have more than {NAME_BYTES} bytes; shorten the namespaces"));
        }
        Ok(Name(if namespace.is_empty() { simple.to_owned() } else { format!("{namespace}.{simple}") }))
    }

    fn named(&mut self, tree: &Tree, keyword: &str, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let namespace = tree.get("namespace").and_then(Tree::as_str).or(namespace);
        let name = self.name(required(tree, "name", "a string", Tree::as_str)?, namespace)?;
        check_name(name.simple())?;
        if primitive(&name.0).is_some() {
            return Err(invalid!("a {keyword} cannot have the name of the primitive type {}", name.0));
        }
        let size = |size: &Tree| usize::try_from(size.as_integer::<i32>()?).ok();
        let shape = match keyword {
            "enum" => symbols(tree),
            "fixed" => required(tree, "size", "an int that is not negative", size).map(Shape::Fixed),
            _ => self.record(tree, name.namespace(), keyword == "error"),
        };
        let shape = shape.map_err(|error| invalid!("{keyword} {:.100}: {error}", name.simple()))?;
        let aliases = aliases(tree)?.iter().map(|it| self.name(it, name.namespace())).collect::<Result<_, _>>()?;
        let id = self.position(name.clone());
        let defined = node(shape, Some(Title { name, aliases: distinct(aliases), doc: doc(tree) }), tree);
        if !self.undefined.remove(&id) {
            let differs = || invalid!("the type {:.200} has two different definitions", defined.name());
            return if is_same(&self.model, &self.model[id], &defined) { Ok(id) } else { Err(differs()) };
        }
        if let Some(place) = self.model.nodes.get_mut(id.0) {
            *place = defined;
        }
        Ok(id)
    }

    fn record(&mut self, tree: &Tree, namespace: Option<&str>, is_error: bool) -> Result<Shape, SchemaError> {
        let mut fields = Vec::new();
        for tree in required(tree, "fields", "an array", Tree::as_array)? {
            let name = required(tree, "name", "a string in each field", Tree::as_str)?;
            let field = self.field(tree, name, fields.is_empty(), namespace);
            fields.push(field.map_err(|error| invalid!("field {:.100}: {error}", escaped(name)))?);
        }
        let positions = positions(fields.iter().map(|field| &field.name), "field")?;
        Ok(Shape::Record(Box::new(Record { fields, positions, is_error })))
    }

    fn field(&mut self, tree: &Tree, name: &str, is_first: bool, space: Option<&str>) -> Result<Field, SchemaError> {
        let of = self.any(required(tree, "type", "a type", Some)?, space)?;
        let order = tree.get("order").map(|order| order.as_str().unwrap_or_default().to_ascii_lowercase());
        let order = match order.as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(_) => return Err(invalid!("\"order\" must be ascending, descending or ignore")),
        };
        let default = match (tree.get("default"), &self.model[of].shape) {
            (Some(Tree::String(text)), Shape::Float | Shape::Double) => {
                Some(Tree::Double(java_double(text).ok_or_else(|| invalid!("the default is not a number"))?))
            }
            (default, _) => default.cloned(),
        };
        let key = Field::key(name, is_first);
        let (name, aliases, properties) = (name.to_owned(), aliases(tree)?, properties(tree, &OF_FIELDS));
        Ok(Field {
            name,
            of,
            key,
            fallback: None,
            is_absent: false,
            default,
            doc: doc(tree),
            order,
            aliases,
            properties,
        })
    }

    fn union(&mut self, trees: &[Tree], namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        if trees.iter().any(|tree| tree.as_array().is_some()) {
            return Err(invalid!("a union cannot have a union as a branch"));
        }
        let branches = trees.iter().map(|tree| self.any(tree, namespace)).collect::<Result<Vec<_>, _>>()?;
        let mut seen = BTreeSet::new();
        if let Some(name) = branches.iter().map(|id| self.model[*id].name()).find(|name| !seen.insert(*name)) {
            return Err(invalid!("a union has the type {} twice", escaped(name)));
        }
        Ok(self.add(Node::plain(Shape::Union(Box::new(Union { branches, by_kind: Default::default() })))))
    }
}

fn primitive(name: &str) -> Option<TypeId> {
    PRIMITIVES.iter().position(|shape| shape.keyword() == name).map(TypeId)
}

fn node(shape: Shape, title: Option<Title>, tree: &Tree) -> Node {
    let mut properties = properties(tree, &OF_TYPES);
    properties.retain(|(name, _)| name != "default" || !matches!(shape, Shape::Enum(_)));
    Node { logical: logical::of(&shape, &properties).map(Box::new), shape, title: title.map(Box::new), properties }
}

fn symbols(tree: &Tree) -> Result<Shape, SchemaError> {
    let symbols = required(tree, "symbols", "an array of strings", texts)?;
    let positions = positions(symbols.iter(), "symbol")?;
    let default = tree.get("default").and_then(Tree::as_str).map(str::to_owned);
    if default.as_ref().is_some_and(|default| !symbols.contains(default)) {
        return Err(invalid!("the default is not one of the symbols"));
    }
    Ok(Shape::Enum(Box::new(Enum { symbols, positions, default })))
}

/// Checks the names of fields or symbols, and returns their positions.
fn positions<'a>(names: impl Iterator<Item = &'a String>, what: &str) -> Result<Positions, SchemaError> {
    let mut positions = Positions::new();
    for (position, name) in names.enumerate() {
        check_name(name)?;
        if positions.insert(name.as_bytes().into(), position).is_some() {
            return Err(invalid!("it has the {what} {name:.100} twice"));
        }
    }
    Ok(positions)
}

/// A name that passes needs no escapes in JSON.
fn check_name(name: &str) -> Result<(), SchemaError> {
    let is_allowed = |it: char| it == '_' || (it.is_alphanumeric() && it.len_utf16() == 1);
    if name.starts_with(|first: char| !first.is_numeric()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(invalid!("\"{:.100}\" is not a name: use letters, digits and _, and no digit at the start", escaped(name)))
}

/// Fails unless all names and namespaces are those of the specification, which knows only ASCII.
pub(super) fn check_ascii_names(model: &Model) -> Result<(), SchemaError> {
    for node in &model.nodes {
        let Some(title) = &node.title else { continue };
        let members: Vec<_> = match &node.shape {
            Shape::Record(record) => record.fields.iter().map(|field| field.name.as_str()).collect(),
            Shape::Enum(choice) => choice.symbols.iter().map(String::as_str).collect(),
            _ => Vec::new(),
        };
        let mut names = title.name.0.split('.').chain(title.aliases.iter().map(Name::simple)).chain(members);
        if let Some(name) = names.find(|name| !name.is_ascii() || check_name(name).is_err()) {
            let (owner, name) = (escaped(node.name()), escaped(name));
            let advice = "use ASCII letters, digits and _, and no digit at the start";
            return Err(invalid!("{} {owner}: \"{name}\" is not a name: {advice}", node.shape.keyword()));
        }
    }
    Ok(())
}

fn escaped(name: &str) -> String {
    name.escape_debug().take(200).collect()
}

fn required<'a, T>(
    tree: &'a Tree,
    name: &str,
    expected: &str,
    read: impl FnOnce(&'a Tree) -> Option<T>,
) -> Result<T, SchemaError> {
    tree.get(name).and_then(read).ok_or_else(|| invalid!("\"{name}\" must be {expected}"))
}

fn texts(tree: &Tree) -> Option<Vec<String>> {
    tree.as_array()?.iter().map(|element| element.as_str().map(str::to_owned)).collect()
}

fn aliases(tree: &Tree) -> Result<Vec<String>, SchemaError> {
    tree.get("aliases")
        .map_or(Ok(Vec::new()), |_| required(tree, "aliases", "an array of strings", texts).map(distinct))
}

fn distinct<T: Ord + Clone>(mut all: Vec<T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    all.retain(|one| seen.insert(one.clone()));
    all
}

fn doc(tree: &Tree) -> Option<String> {
    tree.get("doc").and_then(Tree::as_str).map(str::to_owned)
}

fn properties(tree: &Tree, reserved: &[&str]) -> Members {
    tree.members().iter().filter(|(name, _)| !reserved.contains(&name.as_str())).cloned().collect()
}

/// Reads a decimal number like Java's `Double.parseDouble`.
fn java_double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|it| it <= ' ');
    if matches!(text.trim_start_matches(['+', '-']), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    number.parse().ok().filter(|_| number.contains(|it: char| it.is_ascii_digit()))
}

/// Returns true if a second definition repeats the first one. Docs and aliases do not count.
fn is_same(model: &Model, first: &Node, second: &Node) -> bool {
    let text = |members: &Members| Tree::object(json_tree::sorted(members)).to_string();
    let same_properties = |one: &Members, other: &Members| one.len() == other.len() && text(one) == text(other);
    let same_type = |one: &TypeId, other: &TypeId| {
        let (first, second) = (&model[*one], &model[*other]);
        one == other || (first.title.is_none() && second.title.is_none() && is_same(model, first, second))
    };
    let default = |field: &Field| field.default.as_ref().map(|default| default.sorted().to_string());
    let same_field = |(one, other): (&Field, &Field)| {
        (&one.name, one.order, default(one)) == (&other.name, other.order, default(other))
            && same_type(&one.of, &other.of)
            && same_properties(&one.properties, &other.properties)
    };
    same_properties(&first.properties, &second.properties)
        && match (&first.shape, &second.shape) {
            (Shape::Fixed(one), Shape::Fixed(other)) => one == other,
            (Shape::Enum(one), Shape::Enum(other)) => one.symbols == other.symbols,
            (Shape::Array(one), Shape::Array(other)) | (Shape::Map(one), Shape::Map(other)) => same_type(one, other),
            (Shape::Record(one), Shape::Record(other)) => {
                one.fields.len() == other.fields.len() && one.fields.iter().zip(&other.fields).all(same_field)
            }
            (Shape::Union(one), Shape::Union(other)) => {
                let (one, other) = (&one.branches, &other.branches);
                one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same_type(one, other))
            }
            (one, other) => one.keyword() == other.keyword(),
        }
}
