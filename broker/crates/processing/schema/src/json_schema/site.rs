//! Reads the keywords of one subschema, and checks the types of their values.

use super::graph::{Counts, Draft, Kind, Notes, NumberRules};
use super::sources::ResourceId;
use crate::SchemaError;
use crate::json_tree::Tree;
use std::collections::BTreeSet;

pub(super) const TAGS: &str = "confluent:tags";

type Result<T> = std::result::Result<T, SchemaError>;

/// The text of a subschema.
pub(super) struct Site<'a> {
    pub tree: &'a Tree,
    pub resource: ResourceId,
    pub draft: Draft,
    /// Its place, for errors.
    pub place: String,
}

impl<'a> Site<'a> {
    pub fn error(&self, reason: &str) -> SchemaError {
        SchemaError::new(format!("the schema is invalid at {}: {reason}", self.place))
    }

    /// Returns the value of a keyword, if it is there and the draft has it.
    pub fn get(&self, keyword: &str) -> Option<&'a Tree> {
        let drafts = match keyword {
            "const" | "contains" | "propertyNames" => Draft::V6..=Draft::V2020,
            "if" | "then" | "else" => Draft::V7..=Draft::V2020,
            "$dynamicRef"
            | "$recursiveRef"
            | "dependentRequired"
            | "dependentSchemas"
            | "maxContains"
            | "minContains"
            | "prefixItems"
            | "unevaluatedItems"
            | "unevaluatedProperties" => Draft::V2019..=Draft::V2020,
            "dependencies" => Draft::V4..=Draft::V7,
            "additionalItems" => Draft::V4..=Draft::V2019,
            _ => Draft::V4..=Draft::V2020,
        };
        self.tree.get(keyword).filter(|_| drafts.contains(&self.draft))
    }

    pub fn has_any(&self, keywords: &str) -> bool {
        keywords.split(' ').any(|keyword| self.get(keyword).is_some())
    }

    pub fn typed<T>(&self, keyword: &str, expected: &str, read: impl Fn(&'a Tree) -> Option<T>) -> Result<Option<T>> {
        let checked = |value| read(value).ok_or_else(|| self.error(&format!("{keyword} must be {expected}")));
        self.get(keyword).map(checked).transpose()
    }

    pub fn text(&self, keyword: &str) -> Result<Option<&'a str>> {
        self.typed(keyword, "a string", Tree::as_str)
    }

    pub fn counts(&self, min: &str, max: &str) -> Result<Counts> {
        let whole = |tree: &Tree| tree.as_number()?.as_f64().filter(|it| *it >= 0.0 && it.fract() == 0.0);
        let count = |keyword| self.typed(keyword, "an integer that is not negative", |it| Some(whole(it)? as u64));
        Ok(Counts { min: count(min)?, max: count(max)? })
    }

    pub fn notes(&self) -> Result<Notes> {
        self.text("description")?;
        self.text(self.draft.id_keyword())?;
        let tag = |tag: &Tree| tag.as_str().map(str::to_owned);
        // A single tag without its array still counts, because a field that loses its tag is not masked.
        let tags = self.get(TAGS).map(|tags| tags.as_array().unwrap_or(std::slice::from_ref(tags)));
        Ok(Notes {
            title: self.text("title")?.map(str::to_owned),
            tags: tags.into_iter().flatten().filter_map(tag).collect(),
            has_default: self.get("default").is_some_and(|it| !(self.draft.is_modern() && matches!(it, Tree::Null))),
            format: self.text("format")?.map(str::to_owned),
            connect_type: self.get("connect.type").and_then(tag),
            connect_index: self.get("connect.index").and_then(|index| index.as_number()?.as_u64()),
        })
    }

    pub fn kinds(&self) -> Result<Option<BTreeSet<Kind>>> {
        let kind = |name: &Tree| Kind::ALL.into_iter().find(|kind| name.as_str() == Some(kind.name()));
        let expected = "null, boolean, integer, number, string, array or object, or an array of these names";
        self.typed("type", expected, |it| it.as_array().unwrap_or(std::slice::from_ref(it)).iter().map(kind).collect())
    }

    pub fn number(&self) -> Result<Option<Box<NumberRules>>> {
        if !self.has_any("minimum maximum exclusiveMinimum exclusiveMaximum multipleOf") {
            return Ok(None);
        }
        let number = |keyword| self.typed(keyword, "a number", Tree::as_number);
        let unit = |it: &Tree| it.as_number().filter(|unit| unit.as_f64() != Some(0.0));
        let mut rules = NumberRules {
            minimum: number("minimum")?,
            maximum: number("maximum")?,
            multiple_of: self.typed("multipleOf", "a number other than 0", unit)?,
            ..NumberRules::default()
        };
        if self.draft == Draft::V4 {
            let flag = |keyword| self.typed(keyword, "true or false in draft 4", Tree::as_bool);
            rules.excludes = [flag("exclusiveMinimum")? == Some(true), flag("exclusiveMaximum")? == Some(true)];
        } else {
            rules.exclusive_minimum = number("exclusiveMinimum")?;
            rules.exclusive_maximum = number("exclusiveMaximum")?;
        }
        Ok(Some(rules.into()))
    }
}
