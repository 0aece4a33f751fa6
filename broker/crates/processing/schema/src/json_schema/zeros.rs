//! Finds values that say nothing and fit a subschema, for masks.
//!
//! Whether any value fits a JSON Schema is as hard as satisfiability. So this guesses a few from the keywords, and lets validation choose.

use super::graph::{ArrayRules, Combinator, Graph, Kind, Node, NodeId};
use super::walk;
use json_scan::Kind as JsonKind;
use json_scan::types::{Field, Type};
use millrace_model::IntoOrdered as _;
use regex_syntax::hir::{Class, Hir, HirKind};
use serde_json::{Map, Value, json};

/// The most guesses that are validated for one path. A large one counts for several.
const GUESSES: usize = 5000;
/// The most subschemas that are considered for one value.
const NODES: usize = 100;
/// The deepest value within a zero.
const DEPTH: usize = 8;
/// The most characters or elements of a zero.
const LONGEST: usize = 1024;

/// A string of each format that says nothing. The domains and the addresses belong to nobody.
const FORMATS: [(&str, &str); 15] = [
    ("date-time", "1970-01-01T00:00:00Z"),
    ("date", "1970-01-01"),
    ("time", "00:00:00Z"),
    ("duration", "PT0S"),
    ("email", "masked@example.invalid"),
    ("idn-email", "masked@example.invalid"),
    ("hostname", "example.invalid"),
    ("idn-hostname", "example.invalid"),
    ("ipv4", "0.0.0.0"),
    ("ipv6", "::"),
    ("uri", "about:blank"),
    ("iri", "about:blank"),
    ("uuid", "00000000-0000-0000-0000-000000000000"),
    ("relative-json-pointer", "0"),
    ("regex", ""),
];

/// Describes the values at a path by each subschema that can apply to them. `named` are their types in the terms of all formats.
pub(super) fn describe(graph: &Graph, path: &[String], texts: &[String], named: &[Field]) -> Vec<Field> {
    let mut search = Search { graph, guesses: GUESSES };
    let step = |nodes: Vec<NodeId>, name: &String| search.property(&search.with_elements(&nodes), name);
    let nodes = path.iter().fold(vec![Graph::ROOT], step);
    let elements = Vec::from_iter(search.with_elements(&nodes).into_iter().flat_map(|id| elements(&graph[id])));
    let mut all = Vec::new();
    for (id, siblings) in nodes.iter().map(|id| (id, &nodes)).chain(elements.iter().map(|id| (id, &elements))) {
        let refuses = Vec::from_iter(texts.iter().filter(|text| !search.fits(&[*id], &text.as_str().into())).cloned());
        let symbols = graph[*id].constant.iter().chain(&graph[*id].choices).flat_map(|it| it.strings.clone());
        let field = Field { path: path.to_vec(), symbols: symbols.collect(), refuses, ..Field::default() };
        let zeros = search.zeros(*id, siblings);
        all.extend(zeros.is_empty().then(|| field.clone()));
        for zero in zeros {
            let of = type_of(&zero, named, !field.symbols.is_empty());
            all.push(Field { of, zero, ..field.clone() });
        }
    }
    all
}

fn type_of(zero: &Value, named: &[Field], has_symbols: bool) -> Type {
    let plain = match zero {
        Value::Bool(_) => Type::Boolean,
        Value::Number(_) => Type::Float,
        Value::String(_) if has_symbols => Type::Enum,
        // Null is the zero of a string whose rules no guess meets.
        Value::String(_) | Value::Null => Type::String,
        Value::Array(_) => Type::Array,
        Value::Object(_) => Type::Object,
    };
    let same_kind = || named.iter().map(|it| it.of).filter(|of| of.kind() == plain.kind());
    let is_only = same_kind().count() == 1 && plain.kind() != JsonKind::Object;
    same_kind().find(|of| is_only && of.is_logical()).unwrap_or(plain)
}

fn elements(node: &Node) -> impl Iterator<Item = NodeId> {
    let of = |it: &ArrayRules| {
        it.prefix.clone().into_iter().flatten().chain([it.items, it.additional].into_iter().flatten())
    };
    node.array.as_deref().into_iter().flat_map(of)
}

fn bounded(count: Option<u64>) -> usize {
    usize::try_from(count.unwrap_or(0)).map_or(LONGEST, |count| count.min(LONGEST))
}

struct Search<'g> {
    graph: &'g Graph,
    guesses: usize,
}

impl Search<'_> {
    /// Returns these subschemas, and those that `more` and the keywords `$ref` and `allOf` lead to.
    fn reach(&self, starts: &[NodeId], more: &dyn Fn(&Node) -> Vec<NodeId>) -> Vec<NodeId> {
        let (mut open, mut found) = (Vec::from_iter(starts.iter().rev().copied()), Vec::new());
        while let Some(id) = open.pop().filter(|_| found.len() < NODES) {
            if !found.contains(&id) {
                let node = &self.graph[id];
                found.push(id);
                open.extend(more(node).into_iter().rev());
                open.extend(node.branches(Combinator::All).iter().map(|(id, _)| *id).chain(node.reference));
            }
        }
        found
    }

    fn alternatives(node: &Node) -> Vec<NodeId> {
        let branches = node.branches(Combinator::Any).iter().chain(node.branches(Combinator::One)).map(|(id, _)| *id);
        let dependent = node.object.iter().flat_map(|rules| rules.dependent_schemas.values().copied());
        let conditional = node.conditional.into_iter().skip(1).flatten();
        branches.chain(conditional).chain(dependent).chain(node.dynamic.as_ref().map(|(id, _)| *id)).collect()
    }

    /// Returns the subschemas that can apply to the same value as these, or to its elements.
    fn with_elements(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        self.reach(nodes, &|node| Self::alternatives(node).into_iter().chain(elements(node)).collect())
    }

    /// Returns the subschemas that these have for a property.
    fn property(&self, objects: &[NodeId], name: &str) -> Vec<NodeId> {
        let mut found = Vec::new();
        for rules in objects.iter().filter_map(|id| self.graph[*id].object.as_ref()) {
            let before = found.len();
            found.extend(rules.properties.get(name).map(|(_, id)| *id));
            found.extend(rules.patterns.iter().filter(|(it, _)| it.matches(name) == Some(true)).map(|(_, id)| *id));
            found.extend(rules.additional.filter(|_| found.len() == before));
        }
        found.retain(|id| self.graph[*id].boolean != Some(false));
        found
    }

    fn fits(&mut self, nodes: &[NodeId], value: &Value) -> bool {
        let bytes = value.to_string().len();
        self.guesses = self.guesses.saturating_sub(nodes.len() + bytes / 64);
        self.guesses > 0 && nodes.iter().all(|id| walk::validate(self.graph, *id, value, bytes).is_ok())
    }

    /// Returns a zero for each kind of JSON that a subschema takes, or else null if it takes that. One that its siblings take, too, is preferred.
    fn zeros(&mut self, id: NodeId, siblings: &[NodeId]) -> Vec<Value> {
        let mut guesses = self.guesses_for(&[id], 0);
        if siblings.len() > 1 {
            guesses.extend(self.guesses_for(siblings, 0));
        }
        let mut found: Vec<Value> = Vec::new();
        for nodes in [siblings, &[id]] {
            for guess in guesses.iter().filter(|it| !it.is_null()) {
                let is_new = found.iter().all(|it| std::mem::discriminant(it) != std::mem::discriminant(guess));
                found.extend((is_new && self.fits(nodes, guess)).then(|| guess.clone()));
            }
        }
        found.extend((found.is_empty() && self.fits(&[id], &Value::Null)).then_some(Value::Null));
        found
    }

    /// Returns the first values that fit all of these subschemas, and differ.
    fn values(&mut self, nodes: &[NodeId], depth: usize, count: usize) -> Vec<Value> {
        let mut found = Vec::new();
        for guess in self.guesses_for(nodes, depth) {
            if found.len() < count && !found.contains(&guess) && self.fits(nodes, &guess) {
                found.push(guess);
            }
        }
        found
    }

    /// Returns values that may fit these subschemas. Of each kind, the plainest come first.
    fn guesses_for(&mut self, nodes: &[NodeId], depth: usize) -> Vec<Value> {
        if depth > DEPTH || self.guesses == 0 {
            return Vec::new();
        }
        self.guesses -= 1;
        let (graph, certain) = (self.graph, self.reach(nodes, &|_| Vec::new()));
        let possible = Vec::from_iter(self.reach(nodes, &Self::alternatives).into_iter().map(|id| &graph[id]));
        let allows =
            |kind| certain.iter().filter_map(|id| graph[*id].kinds.as_ref()).all(|kinds| kinds.contains(&kind));
        let mut all = vec![Value::Null, false.into()];
        all.extend(numbers(&possible));
        all.extend(allows(Kind::String).then(|| strings(&possible)).into_iter().flatten().map(Value::from));
        all.extend([json!([]), json!({})]);
        let choices = possible.iter().flat_map(|node| node.constant.iter().chain(&node.choices));
        all.extend(choices.flat_map(|it| it.first.iter().cloned()));
        let alternatives = certain.iter().flat_map(|id| Self::alternatives(&graph[*id])).take(NODES);
        for alternative in Vec::from_iter([None].into_iter().chain(alternatives.map(Some))) {
            let together = self.reach(&Vec::from_iter(nodes.iter().copied().chain(alternative)), &|_| Vec::new());
            all.extend(self.array(&together, depth).into_iter().chain(self.object(&together, depth)));
        }
        all
    }

    /// Returns an array with as many elements as these subschemas demand, if they demand any.
    fn array(&mut self, nodes: &[NodeId], depth: usize) -> Option<Value> {
        let graph = self.graph;
        let rules = Vec::from_iter(nodes.iter().filter_map(|id| graph[*id].array.as_ref()));
        let least =
            |it: &ArrayRules| bounded(it.length.min).max(it.contains.map_or(0, |_| bounded(it.contained.min).max(1)));
        let count = rules.iter().map(|it| least(it)).max().filter(|count| *count > 0)?;
        let (is_unique, mut array) = (rules.iter().any(|it| it.is_unique), Vec::new());
        for at in 0..count {
            let own = |it: &ArrayRules| {
                it.prefix.as_ref().and_then(|all| all.get(at).copied().or(it.additional)).or(it.items)
            };
            let nodes = Vec::from_iter(rules.iter().flat_map(|it| own(it).into_iter().chain(it.contains)));
            let values = self.values(&nodes, depth + 1, if is_unique { at + 1 } else { 1 });
            array.push(values.into_iter().find(|it| !is_unique || !array.contains(it))?);
        }
        Some(array.into())
    }

    /// Returns an object with the properties that these subschemas demand, if they demand any.
    fn object(&mut self, nodes: &[NodeId], depth: usize) -> Option<Value> {
        let graph = self.graph;
        let rules = Vec::from_iter(nodes.iter().filter_map(|id| graph[*id].object.as_ref()));
        let mut names = rules.iter().flat_map(|it| it.required.iter().cloned()).into_set();
        let mut others =
            rules.iter().flat_map(|it| it.properties.keys().cloned()).chain((0..).map(|at| format!("x{at}")));
        while names.len() < rules.iter().map(|it| bounded(it.size.min)).max()? {
            names.extend(others.next());
        }
        let implied = rules.iter().flat_map(|it| &it.dependent_names).filter(|(name, _)| names.contains(*name));
        names.extend(Vec::from_iter(implied.flat_map(|(_, others)| others.iter().cloned())));
        let mut object = Map::new();
        for name in names {
            let value = self.values(&self.property(nodes, &name), depth + 1, 1).pop()?;
            object.insert(name, value);
        }
        (!object.is_empty()).then(|| object.into())
    }
}

/// Returns zero, and the numbers at the bounds of these subschemas, the nearest to zero first.
fn numbers(nodes: &[&Node]) -> Vec<Value> {
    let rules = Vec::from_iter(nodes.iter().filter_map(|node| node.number.as_ref()));
    let bounds = rules.iter().flat_map(|it| [&it.minimum, &it.maximum, &it.exclusive_minimum, &it.exclusive_maximum]);
    let bounds = Vec::from_iter(bounds.flatten().take(8));
    let mut all = vec![0.0, 1.0, 2.0, 3.0];
    for bound in bounds.iter().filter_map(|it| it.as_f64()) {
        let units = rules.iter().filter_map(|it| it.multiple_of.as_ref()?.as_f64()).take(2).chain([1.0]);
        // A product such as 3 × 0.1 has an error in its last digit.
        let multiples = units.flat_map(|unit| [-1.0, 0.0, 1.0].map(|more| ((bound / unit).round() + more) * unit));
        all.extend(multiples.filter_map(|it| format!("{it:.12e}").parse::<f64>().ok()));
        all.extend(bounds.iter().filter_map(|it| it.as_f64()).map(|other| f64::midpoint(bound, other)));
    }
    all.sort_by(|one, other| one.abs().total_cmp(&other.abs()));
    all.dedup();
    let number = |it: f64| if it.fract() == 0.0 && it.abs() < 9e15 { json!(it as i64) } else { json!(it) };
    all.into_iter().map(number).chain(bounds.into_iter().map(|it| Value::Number(it.clone()))).collect()
}

/// Returns strings of the formats, the patterns and the lengths of these subschemas.
fn strings(nodes: &[&Node]) -> Vec<String> {
    let formats = nodes.iter().filter_map(|node| FORMATS.iter().find(|it| Some(it.0) == node.notes.format.as_deref()));
    let mut all = Vec::from_iter(formats.map(|(_, text)| (*text).to_owned()));
    let rules = || nodes.iter().filter_map(|node| node.string.as_ref());
    let least = rules().map(|it| bounded(it.length.min)).max().unwrap_or(0);
    all.extend(
        all.iter().any(|it| it.contains('@')).then(|| format!("{:x<1$}@x.invalid", "x", least.saturating_sub(10))),
    );
    all.extend([String::new(), "*".repeat(least.max(1))]);
    for pattern in rules().filter_map(|it| it.pattern.as_ref()).take(4) {
        let Ok(expression) = regex_syntax::parse(&pattern.without_look_aheads()) else { continue };
        let mut shortest = String::new();
        example(&expression, &mut 0, &mut shortest);
        for mut more in [0, least.saturating_sub(shortest.chars().count()), 1, 4] {
            let mut text = String::new();
            example(&expression, &mut more, &mut text);
            all.extend([format!("{text:*<least$}"), text]);
        }
    }
    // The last ones meet the usual look-aheads for passwords.
    all.extend(["0", "x", "X"].map(|it| it.repeat(least.max(1))));
    all.extend([least.max(8), 16].map(|length| format!("{:x<length$}", "Xx0!")));
    all
}

/// Appends a short text that matches an expression. Its repetitions add up to `more` further rounds.
fn example(expression: &Hir, more: &mut usize, out: &mut String) {
    match expression.kind() {
        _ if out.len() > LONGEST => {}
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => {}
        HirKind::Literal(literal) => out.push_str(&String::from_utf8_lossy(&literal.0)),
        HirKind::Class(Class::Unicode(class)) => {
            let has = |wanted: &char| class.ranges().iter().any(|it| (it.start()..=it.end()).contains(wanted));
            out.extend("0xX* ".chars().find(has).or(class.ranges().first().map(|it| it.start())));
        }
        HirKind::Repetition(repetition) => {
            let spare = repetition.max.map_or(usize::MAX, |max| max.saturating_sub(repetition.min) as usize).min(*more);
            *more -= spare;
            for _ in 0..(repetition.min as usize + spare).min(LONGEST) {
                let before = out.len();
                example(&repetition.sub, more, out);
                if out.len() == before {
                    break;
                }
            }
        }
        HirKind::Capture(group) => example(&group.sub, more, out),
        HirKind::Concat(parts) => parts.iter().for_each(|part| example(part, more, out)),
        HirKind::Alternation(parts) => parts.iter().take(1).for_each(|part| example(part, more, out)),
    }
}

#[cfg(test)]
mod tests {
    use crate::{FieldTypes, Format, Schema};
    use serde_json::{Value, json};

    fn zeros(property: &Value) -> Vec<Value> {
        let schema = Schema::parse(Format::Json, &json!({"properties": {"a": property}}).to_string(), &[]).unwrap();
        let all = FieldTypes::new(&schema, schema.root(&[]).unwrap()).described(&["a".to_owned()], &["***".to_owned()]);
        all.into_iter().filter(|it| !it.refuses.is_empty()).map(|it| it.zero).collect()
    }

    #[test]
    fn a_zero_meets_the_rules_of_its_property() {
        let person = json!({"type": "object", "required": ["n"], "properties": {"n": {"type": "integer", "minimum": 3}, "x": {}}});
        for (property, zero) in [
            (json!({"type": "string", "format": "email"}), json!("masked@example.invalid")),
            (json!({"type": "string", "pattern": r"^\d{3}-\d{2}$"}), json!("000-00")),
            (json!({"type": "string", "pattern": r"^\+[1-9]\d+$", "minLength": 6}), json!("+10000")),
            (json!({"type": "string", "pattern": r"^(?=.*\d)(?=.*[A-Z]).{8,}$"}), json!("Xx0!xxxx")),
            (json!({"type": "string", "minLength": 5}), json!("*****")),
            (json!({"type": ["string", "null"], "pattern": "^a$", "minLength": 2}), Value::Null),
            (json!({"enum": ["f", "m"]}), json!("f")),
            (json!({"type": "integer", "enum": [7, 9]}), json!(7)),
            (json!({"type": "integer", "minimum": 18, "multipleOf": 5}), json!(20)),
            (json!({"type": "number", "exclusiveMinimum": 0, "exclusiveMaximum": 1}), json!(0.5)),
            (json!({"type": "array", "minItems": 2, "uniqueItems": true, "items": {"type": "integer"}}), json!([0, 1])),
            (json!({"oneOf": [{"type": "null"}, person]}), json!({"n": 3})),
        ] {
            assert!(zeros(&property).contains(&zero), "{property}: {:?}", zeros(&property));
        }
        assert_eq!(zeros(&json!({"type": "string", "maxLength": 3})), [] as [Value; 0]);
    }

    #[test]
    fn the_search_ends_for_a_schema_that_no_value_fits() {
        let endless =
            json!({"type": "object", "required": ["a", "b"], "additionalProperties": {"$ref": "#/properties/a"}});
        assert!(zeros(&endless).iter().all(Value::is_null));
    }
}
