//! Writes what ProtoJSON names and the JSON of plugins does not: the message in an `Any`, and extensions.
//!
//! Source: "ProtoJSON Format" in Protobuf's programming guides.

use super::{Encoded, Encoder, unknown};
use crate::protobuf::plan::{Field, Form, Message, Plan};
use crate::protobuf::value::fields::{Budget, Fields, Item};
use crate::protobuf::value::wire;
use crate::{ValueError, json};
use json_scan::{Json, Kind as JsonKind, Scanner};
use std::collections::BTreeMap;

const TYPE: &str = "@type";

/// The bytes of the extensions that an object has, by their numbers.
pub type Extensions = BTreeMap<u32, Vec<u8>>;

impl Encoder<'_> {
    /// Writes an `Any`: an object with `@type` and the JSON of that message, or with its own two fields.
    #[cold]
    pub(super) fn any(&mut self, any: &Message, old: &Fields<'_>) -> Encoded {
        let (value, is_input) = (self.json.value()?, self.is_input);
        if let Some(content) = value.field("value").filter(|it| it.kind == JsonKind::Object && self.plan.opens(any)) {
            return self.opened(value.field("type_url"), content, old);
        }
        let Some(url) = value.field(TYPE) else {
            let json = Scanner::new(value.text)?;
            return Encoder { plan: self.plan, json, out: self.out, is_input }.object(any, old, false);
        };
        let plan = self.plan.with_library()?;
        let message = message_at(plan, url).map_err(|error| error.in_field(TYPE))?;
        let mut content = Vec::new();
        let mut encoder = Encoder { plan, json: Scanner::new(value.text)?, out: &mut content, is_input };
        let is_well_known = message.name.starts_with("google.protobuf.");
        let is_empty = message.fields.is_empty() && value.field("value").is_some();
        if is_well_known && (message.is_any || message.form != Form::Object || is_empty) {
            encoder.wrapped(message, old.budget)?;
        } else {
            encoder.object(message, &Fields::none(old.budget.enter()?), true)?;
        }
        wire::write_bytes(1, &url.content_bytes(), self.out);
        if !content.is_empty() {
            wire::write_bytes(2, &content, self.out);
        }
        append_others(&Extensions::new(), old, self.out);
        Ok(())
    }

    /// Writes an `Any` whose `value` the decoder has shown as an object, so that a plugin can hide fields of it.
    fn opened(&mut self, url: Option<Json<'_>>, content: Json<'_>, old: &Fields<'_>) -> Encoded {
        let url = url.filter(|it| it.kind == JsonKind::String).map(Json::content_bytes).unwrap_or_default();
        if !url.is_empty() {
            wire::write_bytes(1, &url, self.out);
        }
        match self.plan.opened(&url) {
            Some(message) => {
                let original = (old.scalar(0) == &*url).then(|| Item::whole(old.scalar(1)));
                let start = wire::begin_length(2, self.out);
                let mut encoder =
                    Encoder { plan: self.plan, json: Scanner::new(content.text)?, out: self.out, is_input: false };
                encoder.message(message, original.as_slice(), old.budget).map_err(|error| error.in_field("value"))?;
                wire::end_length(start, self.out);
            }
            // A plugin has hidden the whole `Any`, and its content has no type any more.
            None if self.plan.opened(old.scalar(0)).is_some() => {}
            None => return Err(ValueError::new("the schema has no message of this name").in_field("type_url")),
        }
        append_others(&Extensions::new(), old, self.out);
        Ok(())
    }

    /// Writes the message of an `Any` whose JSON is not an object with its fields, and so stands under `value`.
    fn wrapped(&mut self, message: &Message, budget: Budget) -> Encoded {
        json::enter(&mut self.json, JsonKind::Object)?;
        let mut outcome = Err(ValueError::new(format!("an Any with a {} needs it", message.name)).in_field("value"));
        while let Some(name) = self.json.next_field()? {
            match &*name.plain {
                b"value" => {
                    outcome = Ok(self.message(message, &[], budget).map_err(|error| error.in_field("value"))?)
                }
                other if other == TYPE.as_bytes() => self.json.skip()?,
                other => return Err(unknown(message, other)),
            }
        }
        outcome
    }

    /// Reads the value of a name that is no field: an extension such as `[shop.note]`, or the type of the `Any` around the message.
    #[cold]
    pub(super) fn other_member(
        &mut self,
        message: &Message,
        (name, has_type): (&[u8], bool),
        budget: Budget,
        extensions: &mut Extensions,
    ) -> Encoded {
        let full_name = match name {
            _ if has_type && name == TYPE.as_bytes() => return Ok(self.json.skip()?),
            [b'[', full_name @ .., b']'] => String::from_utf8_lossy(full_name),
            _ => return Err(unknown(message, name)),
        };
        let (plan, value, mut bytes) = (self.plan.with_library()?, self.json.value()?, Vec::new());
        let field = extension(plan, message, &full_name).ok_or_else(|| unknown(message, name))?;
        let locate = |error: ValueError| error.in_field(&String::from_utf8_lossy(name));
        let mut encoder = Encoder { plan, json: Scanner::new(value.text)?, out: &mut bytes, is_input: self.is_input };
        if value.kind != JsonKind::Null {
            encoder.field(field, &[], budget).map_err(locate)?;
        } else if let Some(content) = encoder.null_value(field, || &[], budget)? {
            Item::whole(&content).write(field, &mut bytes);
        }
        if message.numbered(field.number).is_some() || extensions.insert(field.number, bytes).is_some() {
            return Err(locate(ValueError::new("another field or extension has its number")));
        }
        Ok(())
    }
}

fn message_at<'a>(plan: &'a Plan, url: Json<'_>) -> Result<&'a Message, ValueError> {
    if url.kind != JsonKind::String {
        return Err(json::mismatch("the URL of a type", url.kind));
    }
    let id = plan.packed(url.content().as_bytes());
    let reason =
        "neither the schema nor its references have this message; add a reference, or write type_url and value";
    id.map(|id| plan.message(id)).ok_or_else(|| ValueError::new(reason))
}

fn extension<'a>(plan: &'a Plan, message: &Message, full_name: &str) -> Option<&'a Field> {
    let (extended, field) = plan.library.extensions.get(full_name)?;
    (*extended == message.name && field.number <= crate::protobuf::tree::MAX_NUMBER.unsigned_abs()).then_some(field)
}

/// Appends the extensions, and the unknown fields of the original that they do not replace.
#[inline]
pub fn append_others(extensions: &Extensions, old: &Fields<'_>, out: &mut Vec<u8>) {
    extensions.values().for_each(|bytes| out.extend_from_slice(bytes));
    for item in old.unknown() {
        let mut bytes = item.bytes;
        if extensions.is_empty() || !wire::read_tag(&mut bytes).is_ok_and(|tag| extensions.contains_key(&tag.0)) {
            out.extend_from_slice(item.bytes);
        }
    }
}
