//! Compares a schema with earlier versions, as the config of their subject demands.

use crate::contract::property;
use crate::{Parser, RegistryError};
use itertools::Itertools as _;
use millrace_metadata::schemas::{Compatibility, Definition, Schemas, SubjectConfig, Version};
use millrace_model::{IntoOrdered as _, Message, message};
use millrace_schema::{Incompatibility, Schema, Type};
use std::collections::BTreeSet;
use std::fmt;

/// The most reasons of one direction that are reported.
const MOST_REASONS: usize = 100;
/// The property that lists the names that no field may have.
const RESERVED: &str = "confluent:reserved";

/// The reasons why a schema cannot be the next version of a subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Conflict {
    /// The subject.
    pub subject: String,
    /// Its level.
    pub level: Compatibility,
    /// The latest version with which the schema does not agree. `None` if it only has reserved fields.
    pub version: Option<Version>,
    /// Why the new schema cannot read the values of that version.
    pub backward: Vec<Incompatibility>,
    /// Why that version cannot read the values of the new schema.
    pub forward: Vec<Incompatibility>,
    /// Sentences about reserved fields, if the config has `validateFields`.
    pub reserved: Vec<String>,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let version =
            self.version.as_ref().map(|version| message!("version {} of ", version.number)).unwrap_or_default();
        let backward = self.backward.iter().map(|it| format!("with the new schema as the reader: {}", it.description));
        let forward = self.forward.iter().map(|it| format!("with the old schema as the reader: {}", it.description));
        // The reasons quote only the schemas.
        let reasons = Message::own(self.reserved.iter().cloned().chain(backward).chain(forward).take(10).join("; "));
        let message = message!(
            "the schema is incompatible with {version}the subject {:?}, whose level is {}: {reasons}",
            self.subject,
            self.level.name()
        );
        write!(f, "{message}")
    }
}

/// A parsed schema that is not stored.
pub(crate) struct Candidate {
    pub(crate) definition: Definition,
    pub(crate) schema: Schema,
}

impl Candidate {
    /// Returns why the schema cannot follow these versions, which are in order.
    pub(crate) fn conflict(
        &self,
        (schemas, parser): (&Schemas, &Parser),
        subject: &str,
        earlier: &[&Version],
    ) -> Result<Option<Conflict>, RegistryError> {
        use Compatibility::{Backward, BackwardTransitive, Forward, ForwardTransitive, Full, FullTransitive};
        let config = schemas.config(subject);
        let level = config.compatibility_level.unwrap_or_default();
        let reserved = self.reserved(&config, earlier.last().copied());
        let mut conflict = Conflict { subject: subject.to_owned(), level, reserved, ..Conflict::default() };
        let count = match level {
            Compatibility::None => 0,
            Backward | Forward | Full => 1,
            BackwardTransitive | ForwardTransitive | FullTransitive => usize::MAX,
        };
        let group = config.compatibility_group.as_deref();
        let is_in_group = |version: &&&Version| {
            group.is_none_or(|key| property(&version.schema.definition, key) == property(&self.definition, key))
        };
        for version in earlier.iter().rev().filter(is_in_group).take(count) {
            let old = &parser.parsed(schemas, &version.schema)?.schema;
            if !matches!(level, Forward | ForwardTransitive) {
                conflict.backward = self.schema.incompatibilities(old).into_iter().take(MOST_REASONS).collect();
            }
            if !matches!(level, Backward | BackwardTransitive) {
                conflict.forward = old.incompatibilities(&self.schema).into_iter().take(MOST_REASONS).collect();
            }
            if !conflict.backward.is_empty() || !conflict.forward.is_empty() {
                return Ok(Some(Conflict { version: Some(Version::clone(version)), ..conflict }));
            }
        }
        Ok(Some(conflict).filter(|conflict| !conflict.reserved.is_empty()))
    }

    fn reserved(&self, config: &SubjectConfig, latest: Option<&Version>) -> Vec<String> {
        fn names(definition: &Definition) -> BTreeSet<&str> {
            let all = property(definition, RESERVED).unwrap_or_default();
            all.split(',').map(str::trim).filter(|name| !name.is_empty()).into_set()
        }
        if config.validate_fields != Some(true) {
            return Vec::new();
        }
        let (now, before) =
            (names(&self.definition), latest.map(|it| names(&it.schema.definition)).unwrap_or_default());
        let fields = match self.schema.root(&[]).map(|root| self.schema.types().get(root)) {
            Ok(Type::Record { fields, .. }) => &fields[..],
            _ => &[],
        };
        let used = fields.iter().filter(|field| now.contains(&*field.name));
        let used = used.map(|field| format!("the field '{}' has a reserved name", field.name));
        let removed = before.difference(&now).map(|name| format!("{RESERVED} no longer has the name '{name}'"));
        removed.chain(used).take(MOST_REASONS).collect()
    }
}
