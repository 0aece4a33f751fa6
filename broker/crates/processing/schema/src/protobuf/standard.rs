//! The messages of a schema with Protobuf's standard JSON mapping, for programs outside of the broker.
//!
//! It differs from the JSON of typed topics in four points. An `Any` has `@type` and the fields of its content.
//! Extensions appear as `[name]`. A `confluent.type.Decimal` is an object. A field that is not set is null only in the
//! outermost message, and missing in the others.
//!
//! Source: "ProtoJSON Format" in Protobuf's programming guides.

use super::library::Library;
use super::names::Names;
use super::plan::{Form, Message, Plan, TextForm};
use super::{ProtobufSchema, compile, value};
use crate::{SchemaError, TypeId, ValueError};

/// Its plan is complete: unlike that of a [`ProtobufSchema`], it allocates no library when a value needs one.
pub(crate) struct StandardMapping(Plan);

impl StandardMapping {
    /// `message` is the full name of a message that it must have if any file of the schema does.
    pub fn new(schema: ProtobufSchema, message: Option<&str>) -> Result<Self, SchemaError> {
        let whole = compile::library(&Names::of(&schema.sources)?, &schema.sources)?;
        let own = Plan { library: Library::default(), ..schema.plan };

        // The library has all built-in files, so it is many times larger than a usual schema, and is kept only if needed.
        let uses_library = |(own, whole): (&Message, &Message)| own.is_any || own.fields.len() < whole.fields.len();
        let is_elsewhere = message.is_some_and(|name| position(&own, name).is_none());
        let needs_library = is_elsewhere || own.messages.iter().zip(&whole.messages).any(uses_library);
        let mut plan = if needs_library { whole } else { own };

        plan.is_standard = true;
        for decimal in plan.messages.iter_mut().filter(|message| message.form == Form::Text(TextForm::Decimal)) {
            decimal.form = Form::Object;
        }
        Ok(Self(plan))
    }

    /// Returns the message with this full name, which can be in a reference.
    pub fn named(&self, name: &str) -> Option<TypeId> {
        position(&self.0, name).map(TypeId)
    }

    pub fn name(&self, root: TypeId) -> &str {
        &self.0.message(root.0).name
    }

    pub fn root(&self, indexes: &[i32]) -> Result<TypeId, ValueError> {
        self.0.root(indexes)
    }

    /// Returns `None` for a message of a reference, which a frame cannot name.
    pub fn indexes(&self, root: TypeId) -> Option<Vec<i32>> {
        self.0.indexes(self.name(root))
    }

    /// Returns the length of the name of each message, field, extension, enum and constant.
    pub fn parts(&self) -> impl Iterator<Item = usize> {
        let Plan { messages, enums, library, .. } = &self.0;
        let fields = messages.iter().flat_map(|message| &message.fields).map(|field| field.name.len());
        let constants = enums.iter().flat_map(|choice| choice.numbers.keys()).map(|name| name.len());
        let messages = messages.iter().map(|message| message.name.len());
        let enums = enums.iter().map(|choice| choice.name.len());
        let extensions = library.extensions.iter().map(|(name, (extended, _))| name.len() + extended.len());
        messages.chain(fields).chain(extensions).chain(enums).chain(constants)
    }

    /// Also refuses unknown fields, because almost any message would be valid otherwise.
    pub fn validate(&self, root: TypeId, payload: &[u8]) -> Result<(), ValueError> {
        value::validate_strictly(&self.0, self.0.message(root.0), payload)
    }

    pub fn decode(&self, root: TypeId, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
        value::decode(&self.0, self.0.message(root.0), payload, json)
    }

    pub fn encode(&self, root: TypeId, json: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        value::encode_input(&self.0, self.0.message(root.0), json, out)
    }
}

fn position(plan: &Plan, name: &str) -> Option<usize> {
    let name = name.strip_prefix('.').unwrap_or(name);
    // The entries of maps have no name.
    plan.messages.iter().position(|message| message.name == name && !name.is_empty())
}
