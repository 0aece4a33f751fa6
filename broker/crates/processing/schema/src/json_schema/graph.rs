//! A schema as a graph of subschemas, in the same terms for all drafts.
//!
//! Invariant: following [`Node::reference`] ends after a few steps. All other edges can form circles.

use super::assertions::{Assertion, Assertions};
use super::pattern::Pattern;
use super::sources::ResourceId;
use crate::json_tree::Tree;
use serde_json::Number;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    #[default]
    V7,
    V2019,
    V2020,
}

impl Draft {
    /// Returns the draft that the `$schema` of a schema names.
    pub fn of(schema: &Tree) -> Option<Self> {
        Self::named(schema.get("$schema")?.as_str()?.trim_end_matches('#'))
    }

    /// Returns the draft whose metaschema has this URL.
    pub fn named(url: &str) -> Option<Self> {
        match url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?.strip_prefix("json-schema.org/")? {
            "schema" | "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }

    pub fn is_modern(self) -> bool {
        self >= Self::V2019
    }

    pub fn id_keyword(self) -> &'static str {
        if self == Self::V4 { "id" } else { "$id" }
    }
}

/// A value of the keyword `type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

impl Kind {
    pub const ALL: [Self; 7] =
        [Self::Null, Self::Boolean, Self::Integer, Self::Number, Self::String, Self::Array, Self::Object];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Integer => "integer",
            Self::Number => "number",
            Self::String => "string",
            Self::Array => "array",
            Self::Object => "object",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Combinator {
    All,
    Any,
    One,
}

impl Combinator {
    pub const fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

/// The position of a subschema in its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct NodeId(pub u32);

pub(super) struct Graph {
    pub nodes: Vec<Node>,
    pub assertions: Assertions,
    /// The memory of the compiled patterns, at most.
    pub pattern_bytes: usize,
    /// The subschemas with a dynamic anchor, by its name and their resource.
    pub dynamic_anchors: BTreeMap<String, BTreeMap<ResourceId, NodeId>>,
}

impl Graph {
    pub const ROOT: NodeId = NodeId(0);
}

impl std::ops::Index<NodeId> for Graph {
    type Output = Node;

    #[expect(clippy::indexing_slicing, reason = "an id is made only with its node")]
    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id.0 as usize]
    }
}

/// A subschema. It has the rules for a kind of value if it has one of their keywords, whatever its `type` is.
#[derive(Default)]
pub(super) struct Node {
    pub resource: ResourceId,
    /// The schema `true` or `false`.
    pub boolean: Option<bool>,
    /// True if it stands for the metaschema of a draft.
    pub is_metaschema: bool,
    pub assertion: Option<Assertion>,
    pub kinds: Option<BTreeSet<Kind>>,
    /// True if `type` is an array.
    pub lists_kinds: bool,
    pub choices: Option<Choices>,
    pub constant: Option<Choices>,
    pub reference: Option<NodeId>,
    /// The target of `$dynamicRef` or `$recursiveRef`, and the dynamic anchor by which an outer resource replaces it.
    pub dynamic: Option<(NodeId, Option<String>)>,
    /// The subschemas of each combinator, with the digests of their texts.
    pub combined: Vec<(Combinator, Vec<(NodeId, u64)>)>,
    pub not: Option<NodeId>,
    /// `if`, `then` and `else`.
    pub conditional: [Option<NodeId>; 3],
    pub number: Option<Box<NumberRules>>,
    pub string: Option<Box<StringRules>>,
    pub array: Option<Box<ArrayRules>>,
    pub object: Option<Box<ObjectRules>>,
    /// Properties beside a `$ref`, if they can have tags. The old drafts ignore them.
    pub ignored: Vec<(String, NodeId)>,
    pub notes: Notes,
}

/// The values of `enum` or `const`.
pub(super) struct Choices {
    pub digests: BTreeSet<u64>,
    pub kinds: BTreeSet<Kind>,
    pub strings: Vec<String>,
    /// The first few of them.
    pub first: Vec<serde_json::Value>,
}

/// The keywords that describe a value without restricting it.
#[derive(Default)]
pub(super) struct Notes {
    pub title: Option<String>,
    pub tags: Vec<String>,
    pub has_default: bool,
    pub format: Option<String>,
    pub connect_type: Option<String>,
    pub connect_index: Option<u64>,
}

/// The least and the most characters, elements or properties.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub min: Option<u64>,
    pub max: Option<u64>,
}

#[derive(Default)]
pub(super) struct NumberRules {
    pub minimum: Option<Number>,
    pub maximum: Option<Number>,
    /// Whether `minimum` and `maximum` are exclusive, as draft 4 says it.
    pub excludes: [bool; 2],
    pub exclusive_minimum: Option<Number>,
    pub exclusive_maximum: Option<Number>,
    pub multiple_of: Option<Number>,
}

#[derive(Default)]
pub(super) struct StringRules {
    pub length: Counts,
    pub pattern: Option<Arc<Pattern>>,
    /// True if the string must be a regular expression.
    pub is_pattern: bool,
}

#[derive(Default)]
pub(super) struct ArrayRules {
    /// The subschema of all elements.
    pub items: Option<NodeId>,
    /// The subschemas of the first elements.
    pub prefix: Option<Vec<NodeId>>,
    /// The subschema of the elements after the prefix. It has no effect without one.
    pub additional: Option<NodeId>,
    pub unevaluated: Option<NodeId>,
    pub contains: Option<NodeId>,
    pub contained: Counts,
    /// True if the elements that match `contains` count as evaluated.
    pub evaluates_contained: bool,
    pub length: Counts,
    pub is_unique: bool,
}

#[derive(Default)]
pub(super) struct ObjectRules {
    /// The position in the text and the subschema of each property.
    pub properties: BTreeMap<String, (usize, NodeId)>,
    pub patterns: Vec<(Arc<Pattern>, NodeId)>,
    pub additional: Option<NodeId>,
    pub unevaluated: Option<NodeId>,
    pub names: Option<NodeId>,
    pub required: BTreeSet<String>,
    pub dependent_names: BTreeMap<String, BTreeSet<String>>,
    pub dependent_schemas: BTreeMap<String, NodeId>,
    pub size: Counts,
}

impl Node {
    /// Returns the subschemas of a combinator.
    pub fn branches(&self, wanted: Combinator) -> &[(NodeId, u64)] {
        self.combined.iter().find(|(combinator, _)| *combinator == wanted).map_or(&[], |(_, branches)| branches)
    }

    pub fn is_conditional(&self) -> bool {
        self.conditional.iter().any(Option::is_some)
    }
}
