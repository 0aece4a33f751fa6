//! Lets boon check a value against the keywords of one subschema, and words its errors without the value.

use super::graph::{Counts, Draft, Kind, Node};
use crate::ValueError;
use crate::json_tree::Tree;
use boon::{Compiler, ErrorKind, SchemaIndex, Schemas, SchemeUrlLoader};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The formats that Confluent's serializer checks in the drafts up to 7, with the first draft that has them.
const FORMATS: [(&str, Draft); 12] = [
    ("date-time", Draft::V4),
    ("email", Draft::V4),
    ("hostname", Draft::V4),
    ("ipv4", Draft::V4),
    ("ipv6", Draft::V4),
    ("uri", Draft::V4),
    ("json-pointer", Draft::V6),
    ("uri-reference", Draft::V6),
    ("uri-template", Draft::V6),
    ("date", Draft::V7),
    ("relative-json-pointer", Draft::V7),
    ("time", Draft::V7),
];

/// The compiled keywords of a subschema.
#[derive(Clone, Copy)]
pub(super) struct Assertion {
    index: SchemaIndex,
    /// The steps that a check counts for. Long lists of values or names count for more.
    pub steps: usize,
}

/// A value that breaks a keyword.
pub(super) struct Violation {
    pub error: ValueError,
    /// True if its type or a constant is wrong, which suggests that it was meant for another branch of a union.
    pub is_foreign: bool,
}

impl From<ValueError> for Violation {
    fn from(error: ValueError) -> Self {
        Self { error, is_foreign: false }
    }
}

pub(super) struct Assertions(Schemas);

impl Assertions {
    pub fn check(&self, assertion: Assertion, value: &Value) -> Result<(), Violation> {
        self.0.validate(value, assertion.index).map_err(|failure| {
            let kind = &failure.causes.first().unwrap_or(&failure).kind;
            let is_foreign = matches!(kind, ErrorKind::Type { .. } | ErrorKind::Const { .. });
            Violation { error: describe(kind), is_foreign }
        })
    }
}

fn describe(kind: &ErrorKind<'_, '_>) -> ValueError {
    let (missing, reason) = match kind {
        ErrorKind::Required { want } => (want.first(), "it is required, and missing".to_owned()),
        ErrorKind::Dependency { prop, missing } => {
            (missing.first(), format!("it is required together with the field {prop:.100}, and missing"))
        }
        other => (None, reason(other)),
    };
    missing.into_iter().fold(ValueError::new(reason), |error, name| error.in_field(name))
}

fn reason(kind: &ErrorKind<'_, '_>) -> String {
    match kind {
        ErrorKind::Type { got, want } => {
            let want = Vec::from_iter(want.iter().map(type_name));
            format!("expected {}, found {}", want.join(" or "), type_name(*got))
        }
        ErrorKind::Enum { .. } => "expected one of the values of enum, found another".to_owned(),
        ErrorKind::Const { .. } => "expected the value of const, found another".to_owned(),
        ErrorKind::Format { want, .. } => format!("expected a string in the format {want}, found another"),
        ErrorKind::MinLength { want, .. } => format!("expected at least {want} characters"),
        ErrorKind::MaxLength { want, .. } => format!("expected at most {want} characters"),
        ErrorKind::MinItems { want, .. } => format!("expected at least {want} elements"),
        ErrorKind::MaxItems { want, .. } => format!("expected at most {want} elements"),
        ErrorKind::MinProperties { want, .. } => format!("expected at least {want} fields"),
        ErrorKind::MaxProperties { want, .. } => format!("expected at most {want} fields"),
        ErrorKind::UniqueItems { got: [one, other] } => {
            format!("expected unique elements, found that {one} and {other} are equal")
        }
        _ => "the schema allows no value here".to_owned(),
    }
}

const fn type_name(kind: boon::Type) -> &'static str {
    match kind {
        boon::Type::Null => "null",
        boon::Type::Boolean => "a boolean",
        boon::Type::Number => "a number",
        boon::Type::Integer => "an integer",
        boon::Type::String => "a string",
        boon::Type::Array => "an array",
        boon::Type::Object => "an object",
    }
}

/// Compiles each distinct set of keywords once.
pub(super) struct AssertionsBuilder {
    compiler: Compiler,
    schemas: Schemas,
    known: BTreeMap<String, Assertion>,
}

impl AssertionsBuilder {
    pub fn new() -> Self {
        let mut compiler = Compiler::new();
        compiler.set_default_draft(boon::Draft::V7);
        // The default loader reads files. This one knows no scheme.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        Self { compiler, schemas: Schemas::new(), known: BTreeMap::new() }
    }

    /// Compiles the keywords of a node whose text is `tree`. Returns `None` if it has none.
    pub(crate) fn add(&mut self, node: &Node, tree: &Tree, draft: Draft) -> Result<Option<Assertion>, String> {
        let keywords = match keywords(node, tree, draft) {
            _ if node.boolean == Some(false) || node.kinds.as_ref().is_some_and(|it| it.is_empty()) => json!(false),
            keywords if keywords.is_empty() => return Ok(None),
            keywords => Value::Object(keywords),
        };
        let text = keywords.to_string();
        if let Some(known) = self.known.get(&text) {
            return Ok(Some(*known));
        }
        // Under this host boon does not apply the metaschema, which refuses more than Confluent's registry, such as a repeated value of `enum`.
        let url = format!("https://json-schema.org/keywords/{}", self.known.len());
        self.compiler.add_resource(&url, keywords).map_err(|error| error.to_string())?;
        let index = self.compiler.compile(&url, &mut self.schemas).map_err(|error| error.to_string())?;
        let assertion = Assertion { index, steps: text.len() / 128 };
        self.known.insert(text, assertion);
        Ok(Some(assertion))
    }

    pub fn finish(self) -> Assertions {
        Assertions(self.schemas)
    }
}

/// Returns the keywords of a node that boon checks, as draft 7 writes them.
fn keywords(node: &Node, tree: &Tree, draft: Draft) -> Map<String, Value> {
    let written = |keyword, applies: bool| (keyword, tree.get(keyword).filter(|_| applies).map(Tree::to_value));
    let counts =
        |[min, max]: [&'static str; 2], of: Counts| [(min, of.min.map(Value::from)), (max, of.max.map(Value::from))];
    let mut keywords = vec![
        ("type", node.kinds.as_ref().map(|kinds| kinds.iter().copied().map(Kind::name).collect())),
        written("enum", node.choices.is_some()),
        written("const", node.constant.is_some()),
    ];
    if let Some(rules) = &node.string {
        let is_known = |(name, first): &(&str, Draft)| node.notes.format.as_deref() == Some(name) && draft >= *first;
        keywords.push(written("format", !draft.is_modern() && FORMATS.iter().any(is_known)));
        keywords.extend(counts(["minLength", "maxLength"], rules.length));
    }
    if let Some(rules) = &node.array {
        keywords.push(written("uniqueItems", rules.is_unique));
        keywords.extend(counts(["minItems", "maxItems"], rules.length));
    }
    if let Some(rules) = &node.object {
        keywords.push(written("required", !rules.required.is_empty()));
        keywords.push(("dependencies", (!rules.dependent_names.is_empty()).then(|| json!(rules.dependent_names))));
        keywords.extend(counts(["minProperties", "maxProperties"], rules.size));
    }
    keywords.into_iter().filter_map(|(keyword, value)| Some((keyword.to_owned(), value?))).collect()
}
