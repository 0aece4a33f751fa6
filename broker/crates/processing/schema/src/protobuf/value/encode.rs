//! Writes JSON as a message, with its fields in the order of their numbers.
//!
//! Each message comes with the items of the original that were at its place, from which it takes what JSON lacks. They are empty if there is no
//! such message.

mod named;

use super::fields::{self, Budget, Fields, Item};
use super::pairing::{self, Elements};
use super::wire::{self, WireType};
use super::{decode, scalar, spelling, well_known};
use crate::protobuf::plan::{Field, Form, Kind, Message, Plan, Shape, Visibility};
use crate::{ValueError, json};
use json_scan::{Json, Kind as JsonKind, Scanner};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

type Encoded = Result<(), ValueError>;

pub fn append(
    plan: &Plan,
    message: &Message,
    json: &[u8],
    (original, is_input): (&[Item<'_>], bool),
    out: &mut Vec<u8>,
) -> Encoded {
    let mut encoder = Encoder { plan, json: Scanner::new(json)?, out, is_input };
    encoder.message(message, original, Budget::FULL)?;
    Ok(encoder.json.end()?)
}

struct Encoder<'a> {
    plan: &'a Plan,
    json: Scanner<'a>,
    out: &'a mut Vec<u8>,
    /// Whether no decoder has written the JSON. A null can then be a `google.protobuf.Value`, and closed enums are checked.
    is_input: bool,
}

/// A field that an object has.
struct Written<'a> {
    /// Its position in the message.
    at: usize,
    field: &'a Field,
    /// Its bytes in the output, unless it is null.
    bytes: Option<Range<usize>>,
}

impl Encoder<'_> {
    /// Writes the fields of a message.
    fn message(&mut self, message: &Message, original: &[Item<'_>], budget: Budget) -> Encoded {
        let old = match original {
            [] => Fields::none(budget.enter()?),
            _ => Fields::split(self.plan, message, original, budget)?,
        };
        match (message.form, self.json.kind()?) {
            (_, JsonKind::Object) if message.is_any => return self.any(message, &old),
            (Form::Object | Form::Entry, _) | (Form::Text(_), JsonKind::Object) => {
                return self.object(message, &old, false);
            }
            (Form::Wrapper, _) => self.only_field(message, 0, &old)?,
            (Form::Value, JsonKind::Object) => self.only_field(message, 4, &old)?,
            (Form::Value, JsonKind::Array) => self.only_field(message, 5, &old)?,
            (form, _) => {
                let value = self.json.value()?;
                let is_ambiguous = form.is_ambiguous() && !original.is_empty();
                if is_ambiguous && decode::json_of(self.plan, message, original, budget)? == value.text {
                    original.iter().for_each(|part| self.out.extend_from_slice(part.bytes));
                    return Ok(());
                }
                match form {
                    Form::Text(form) => well_known::read(form, value, &old, self.out)?,
                    _ => self.scalar_value(message, value)?,
                }
            }
        }
        old.unknown().iter().for_each(|item| self.out.extend_from_slice(item.bytes));
        Ok(())
    }

    fn only_field(&mut self, message: &Message, at: usize, old: &Fields<'_>) -> Encoded {
        message.fields.get(at).map_or(Ok(()), |field| self.field(field, old.of(at), old.budget))
    }

    /// Writes a `google.protobuf.Value` that is neither an object nor an array.
    fn scalar_value(&mut self, message: &Message, value: Json<'_>) -> Encoded {
        let (at, value) = match value.kind {
            JsonKind::Null => (0, Json { kind: JsonKind::Number, text: b"0" }),
            JsonKind::Number => (1, value),
            JsonKind::String => (2, value),
            _ => (3, value),
        };
        message.fields.get(at).map_or(Ok(()), |field| self.scalar(field, value, true))
    }

    /// Writes the fields of an object, and then the unknown ones of the original. In an `Any`, it also `has_type`.
    fn object(&mut self, message: &Message, old: &Fields<'_>, has_type: bool) -> Encoded {
        json::enter(&mut self.json, JsonKind::Object)?;
        let (from, mut written, mut guess) = (self.out.len(), Vec::with_capacity(message.fields.len().min(32)), 0);
        let mut extensions = named::Extensions::new();
        while let Some(name) = self.json.next_field()? {
            let Some((at, field)) = message.named(&name.plain, guess) else {
                self.other_member(message, (&name.plain, has_type), old.budget, &mut extensions)?;
                continue;
            };
            let from = self.out.len();
            let is_set = self.member(field, at, old).map_err(|error| error.in_field(&field.name))?;
            written.push(Written { at, field, bytes: is_set.then_some(from..self.out.len()) });
            guess = at + 1;
        }
        let mut oneofs = if message.oneofs.is_empty() { BTreeMap::new() } else { chosen_fields(message, &written)? };
        let mut has_late_nulls = false;
        for null in written.iter_mut().filter(|it| it.bytes.is_none()) {
            if let Some(content) = self.null_value(null.field, || old.of(null.at), old.budget)?
                && null.field.oneof.is_none_or(|it| oneofs.insert(it, null.field).is_none())
            {
                let from = self.out.len();
                Item::whole(&content).write(null.field, self.out);
                (null.bytes, has_late_nulls) = (Some(from..self.out.len()), true);
            }
        }
        if !written.is_sorted_by(|one, other| one.at < other.at) || has_late_nulls {
            self.sort(from, &mut written)?;
        }
        for (at, field) in message.fields.iter().enumerate().filter(|(_, it)| it.visibility == Visibility::Never) {
            if written.binary_search_by_key(&at, |it| it.at).is_err() {
                old.of(at).iter().for_each(|item| item.write(field, self.out));
            }
        }
        named::append_others(&extensions, old, self.out);
        let is_set = |at: &usize| {
            let found = written.binary_search_by_key(at, |it| it.at).ok().and_then(|found| written.get(found));
            found.is_some_and(|it| it.bytes.is_some())
        };
        message.required.iter().find(|at| !is_set(at)).map_or(Ok(()), |at| Err(fields::missing(message, *at)))
    }

    /// Writes the field at a position. Returns false if it is null.
    #[inline(always)]
    fn member(&mut self, field: &Field, at: usize, old: &Fields<'_>) -> Result<bool, ValueError> {
        // Most fields are plain scalars, which need neither the original nor a call.
        if field.shape == Shape::Implicit && field.number != 0 && !field.skips_utf8 {
            let value = self.json.value()?;
            return if value.kind == JsonKind::Null {
                Ok(false)
            } else {
                self.scalar(field, value, false).map(|()| true)
            };
        }
        if self.json.kind()? == JsonKind::Null {
            return Ok(self.json.skip().map(|()| false)?);
        }
        self.field(field, old.of(at), old.budget).map(|()| true)
    }

    /// Returns the content of a field whose null does not mean that it is not set: a `google.protobuf.Value` that is null in the original, or in
    /// input any `Value` or `NullValue`.
    #[inline]
    fn null_value<'i>(
        &self,
        field: &Field,
        original: impl FnOnce() -> &'i [Item<'i>],
        budget: Budget,
    ) -> Result<Option<Vec<u8>>, ValueError> {
        if !matches!(field.shape, Shape::Optional | Shape::Required) || field.number == 0 {
            return Ok(None);
        }
        let Some(message) = self.plan.message_of(field).filter(|message| message.form == Form::Value) else {
            let is_null = self.is_input && matches!(field.kind, Kind::Enum(id) if self.plan.enumeration(id).is_null());
            return Ok(is_null.then(|| vec![0]));
        };
        Ok(match original() {
            // The first field of a `Value` is its null.
            [] => self.is_input.then(|| vec![8, 0]),
            parts if decode::json_of(self.plan, message, parts, budget)? == b"null" => {
                Some(parts.iter().flat_map(|part| part.bytes).copied().collect())
            }
            _ => None,
        })
    }

    /// Reorders the output, so that the bytes of a key do not depend on the order of its JSON.
    fn sort(&mut self, from: usize, written: &mut [Written<'_>]) -> Encoded {
        written.sort_unstable_by_key(|it| it.at);
        if let Some([twice, _]) = written.array_windows().find(|[one, other]| one.at == other.at) {
            return Err(ValueError::new("the object has the field twice").in_field(&twice.field.name));
        }
        let unsorted = self.out.split_off(from);
        for bytes in written.iter().filter_map(|it| it.bytes.as_ref()) {
            self.out.extend_from_slice(unsorted.get(bytes.start - from..bytes.end - from).unwrap_or_default());
        }
        Ok(())
    }

    #[inline]
    fn field(&mut self, field: &Field, original: &[Item<'_>], budget: Budget) -> Encoded {
        match (field.shape, self.plan.message_of(field)) {
            _ if field.number == 0 => self.without_number(field, budget),
            (Shape::Map, Some(entry)) => self.map(field, entry, original, budget),
            (Shape::Repeated(_), Some(message))
                if !original.iter().all(|it| fields::is_all_in_json(self.plan, message, it.bytes, budget)) =>
            {
                self.paired_array(field, message, original, budget.of_elements(field))
            }
            (Shape::Repeated(true), _) => self.packed(field),
            (Shape::Repeated(_), _) if field.skips_utf8 => {
                self.array(|it, at| it.single(field, original.get(at..=at).unwrap_or_default(), budget))
            }
            (Shape::Implicit, _) if field.skips_utf8 => self.unchecked_string(field, original, false),
            (Shape::Repeated(false), _) => self.array(|it, _| it.single(field, &[], budget.of_elements(field))),
            (Shape::Implicit, None) => {
                let value = self.json.value()?;
                self.scalar(field, value, false)
            }
            _ => self.single(field, original, budget),
        }
    }

    /// Accepts what the decoder writes for a field with the number 0, which cannot be encoded.
    #[cold]
    fn without_number(&mut self, field: &Field, budget: Budget) -> Encoded {
        let (from, valid) = (self.out.len(), Field { number: 1, ..field.clone() });
        self.field(&valid, &[], budget)?;
        if self.out.len() > from {
            return Err(ValueError::new("the field cannot have a value, because the schema gives it the number 0"));
        }
        Ok(())
    }

    /// Writes one value with its tag.
    fn single(&mut self, field: &Field, original: &[Item<'_>], budget: Budget) -> Encoded {
        match field.kind {
            Kind::Message(id) => {
                let content = wire::begin_length(field.number, self.out);
                self.message(self.plan.message(id), original, budget)?;
                wire::end_length(content, self.out);
            }
            Kind::Group(id) => {
                wire::write_tag(field.number, WireType::StartGroup, self.out);
                self.message(self.plan.message(id), original, budget)?;
                wire::write_tag(field.number, WireType::EndGroup, self.out);
            }
            _ if field.skips_utf8 => self.unchecked_string(field, original, true)?,
            _ => {
                let value = self.json.value()?;
                self.scalar(field, value, true)?;
            }
        }
        Ok(())
    }

    /// Writes a string that can have any bytes. Its JSON has U+FFFD for those that are not UTF-8, so the original's stay if it is unchanged.
    #[cold]
    fn unchecked_string(&mut self, field: &Field, original: &[Item<'_>], writes_zero: bool) -> Encoded {
        let value = self.json.value()?;
        let is_same =
            |bytes: &[u8]| value.kind == JsonKind::String && String::from_utf8_lossy(bytes) == value.content();
        let Some(item) = original.last().filter(|it| !it.bytes.is_empty() && is_same(it.bytes)) else {
            return self.scalar(field, value, writes_zero);
        };
        wire::write_bytes(field.number, item.bytes, self.out);
        Ok(())
    }

    #[inline(always)]
    fn scalar(&mut self, field: &Field, value: Json<'_>, writes_zero: bool) -> Encoded {
        let bytes = match field.kind {
            Kind::String if value.kind == JsonKind::String => content(value),
            Kind::String => return Err(json::mismatch("a string", value.kind)),
            Kind::Bytes => spelling::bytes(value)?.into(),
            kind => {
                let bits = scalar::read_bits(self.plan, kind, value, self.is_input)?;
                if bits != 0 || writes_zero {
                    wire::write_tag(field.number, WireType::of(kind), self.out);
                    wire::write_bits(WireType::of(kind), bits, self.out);
                }
                return Ok(());
            }
        };
        if !bytes.is_empty() || writes_zero {
            wire::write_bytes(field.number, &bytes, self.out);
        }
        Ok(())
    }

    fn array(&mut self, mut element: impl FnMut(&mut Self, usize) -> Encoded) -> Encoded {
        json::enter(&mut self.json, JsonKind::Array)?;
        let mut at = 0;
        while self.json.next_element()? {
            element(self, at).map_err(|error| error.in_element(at))?;
            at += 1;
        }
        Ok(())
    }

    fn packed(&mut self, field: &Field) -> Encoded {
        let (from, content) = (self.out.len(), wire::begin_length(field.number, self.out));
        self.array(|it, _| {
            let bits = scalar::read_bits(it.plan, field.kind, it.json.value()?, it.is_input)?;
            wire::write_bits(WireType::of(field.kind), bits, it.out);
            Ok(())
        })?;
        if self.out.len() == content {
            self.out.truncate(from)
        } else {
            wire::end_length(content, self.out)
        }
        Ok(())
    }

    /// Writes an array of messages, each with its element of the original.
    fn paired_array(&mut self, field: &Field, message: &Message, original: &[Item<'_>], budget: Budget) -> Encoded {
        let (plan, array) = (self.plan, self.json.value()?.text);
        let (mut old, mut new, mut scratch) = (Elements::default(), Elements::default(), Vec::new());
        original.iter().try_for_each(|item| old.push(plan, message, item.bytes, budget))?;
        // An element is compared in the form that the decoder gives it, because a plugin can write the same JSON differently.
        Encoder { plan, json: Scanner::new(array)?, out: &mut scratch, is_input: false }.array(|it, _| {
            it.out.clear();
            it.message(message, &[], budget)?;
            new.push(plan, message, it.out, budget)
        })?;
        let partners = pairing::partners(&old, &new);
        Encoder { plan, json: Scanner::new(array)?, out: self.out, is_input: false }.array(|it, at| {
            let partner = partners.get(at).and_then(|partner| original.get((*partner)?)).copied();
            it.single(field, partner.as_slice(), budget)
        })
    }

    fn map(&mut self, field: &Field, entry: &Message, original: &[Item<'_>], budget: Budget) -> Encoded {
        let [key_field, value_field] = entry.fields.as_slice() else { return Ok(()) };
        let (old, mut at) = (decode::entries(self.plan, entry, original, budget)?, 0);
        // The scanner refuses a name that is there twice, but a number has several spellings.
        let mut numbers = BTreeSet::new();
        json::enter(&mut self.json, JsonKind::Object)?;
        while let Some(name) = self.json.next_field()? {
            let content = wire::begin_length(field.number, self.out);
            let key = scalar::read_key(self.plan, key_field.kind, &name.plain, self.out);
            let key = key.map_err(|error| error.in_element(at))?;
            if key_field.kind != Kind::String && !numbers.insert(key.0) {
                return Err(ValueError::new("the map has this key twice").in_element(at));
            }
            let old = match old.get(&key) {
                Some((_, item)) => Fields::split(self.plan, entry, &[*item], budget)?,
                None => Fields::none(budget.enter()?),
            };
            self.single(value_field, old.of(1), old.budget).map_err(|error| error.in_element(at))?;
            wire::end_length(content, self.out);
            at += 1;
        }
        Ok(())
    }
}

/// Like [`Json::content_bytes`]. Without an early exit, the compiler compares many bytes at once.
#[inline]
fn content(string: Json<'_>) -> Cow<'_, [u8]> {
    match string.text {
        [_, plain @ .., _] if !plain.iter().fold(false, |found, byte| found | (*byte == b'\\')) => plain.into(),
        _ => string.content_bytes(),
    }
}

/// Returns the field that is set for each oneof.
fn chosen_fields<'a>(message: &Message, written: &[Written<'a>]) -> Result<BTreeMap<usize, &'a Field>, ValueError> {
    let mut chosen = BTreeMap::new();
    for (oneof, field) in
        written.iter().filter(|it| it.bytes.is_some()).filter_map(|it| Some((it.field.oneof?, it.field)))
    {
        if let Some(other) = chosen.insert(oneof, field) {
            let oneof = message.oneofs.get(oneof).map_or("", String::as_str);
            let reason =
                format!("{} is set, too, and the oneof {oneof} allows only one; set the other to null", other.name);
            return Err(ValueError::new(reason).in_field(&field.name));
        }
    }
    Ok(chosen)
}

#[cold]
fn unknown(message: &Message, name: &[u8]) -> ValueError {
    ValueError::new(format!("the message {} has no such field", message.name)).in_field(&String::from_utf8_lossy(name))
}
