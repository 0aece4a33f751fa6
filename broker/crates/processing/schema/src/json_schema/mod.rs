//! JSON Schema, in the drafts 4, 6, 7, 2019-09 and 2020-12. A payload is its JSON.
//!
//! ```text
//! text ─▶ Tree ─sources, load─▶ Graph ─┬─ walk  ─▶ whether a payload is valid
//!                                      ├─ diff  ─▶ whether a reader is compatible
//!                                      └─ types ─▶ fields and their tags
//! ```
//!
//! The crate boon checks a value against the keywords of one subschema. It is never given a `$ref` or a nested subschema, because it has no limit
//! on time or stack: [`walk`] applies those, and counts its steps.

mod assertions;
mod diff;
mod graph;
mod load;
mod number;
mod pattern;
mod payload;
mod site;
mod sources;
mod tagged;
#[cfg(test)]
mod tests;
mod text;
mod types;
mod walk;
mod zeros;

use crate::schema::Codec;
use crate::{Incompatibility, Reference, SchemaError, TypeId, Types, ValueError};
use graph::Graph;
use json_scan::types::Field;
use sources::Sources;
use std::collections::BTreeMap;
pub(crate) use tagged::Tagged;

/// A valid JSON Schema.
pub(crate) struct JsonSchema {
    canonical: String,
    normalized: String,
    graph: Graph,
    types: Types,
    pub formats: BTreeMap<TypeId, String>,
}

impl JsonSchema {
    pub fn parse(text: &str, references: &[Reference<'_>]) -> Result<Self, SchemaError> {
        let root = text::parse(text)?;
        let others = references.iter().map(|Reference { name, text }| match text::parse(text) {
            Ok(tree) => Ok((*name, tree)),
            Err(reason) => Err(SchemaError::new(format!("the reference {name:.200} cannot be read: {reason}"))),
        });
        let others = others.collect::<Result<Vec<_>, _>>()?;
        let graph = load::graph(&Sources::new(&root, &others)?)?;
        let (types, formats) = types::of(&graph)?;
        Ok(Self { canonical: root.to_string(), normalized: root.sorted().to_string(), graph, types, formats })
    }

    pub fn describe(&self, path: &[String], texts: &[String], named: &[Field]) -> Vec<Field> {
        zeros::describe(&self.graph, path, texts, named)
    }

    pub fn compiled_bytes(&self) -> usize {
        self.graph.pattern_bytes
    }

    pub fn incompatibilities(&self, writer: &Self) -> Vec<Incompatibility> {
        diff::incompatibilities(&self.graph, &writer.graph)
    }
}

impl Codec for JsonSchema {
    fn canonical(&self) -> String {
        self.canonical.clone()
    }

    fn normalized(&self) -> String {
        self.normalized.clone()
    }

    fn types(&self) -> &Types {
        &self.types
    }

    fn root(&self, _: &[i32]) -> Result<TypeId, ValueError> {
        Ok(types::ROOT)
    }

    fn validate(&self, _: TypeId, payload: &[u8]) -> Result<(), ValueError> {
        walk::validate(&self.graph, Graph::ROOT, &payload::read(payload)?, payload.len())
    }

    fn decode(&self, _: TypeId, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
        payload::check(payload).map(|()| json.extend_from_slice(payload))
    }

    fn encode(&self, root: TypeId, json: &[u8], _: Option<&[u8]>, out: &mut Vec<u8>) -> Result<(), ValueError> {
        self.validate(root, json).map(|()| out.extend_from_slice(json))
    }
}
