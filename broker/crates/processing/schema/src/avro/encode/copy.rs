//! Writes a plugin's result with the help of the payload that it was made of, under the same schema or under another version.
//!
//! What the plugin has left alone is [resolved](super::super::resolve) from its bytes, and only what it has changed is encoded from JSON.
//!
//! Invariant: a record stays in the branch of its name, unless the plugin has given it a field that it does not have.

mod scalars;

use super::super::AvroSchema;
use super::super::binary::{Input, write_length, write_prefixed};
use super::super::decode::{deeper, too_large};
use super::super::model::{Record, Shape};
use super::super::parts::Value;
use super::super::resolve::{branch_for, branches, fields_for, name_rank};
use super::Encoder;
use crate::{TypeId, ValueError, json, limits, pairing};
use json_scan::{Json, Kind, Scanner};
use std::collections::BTreeMap;

type Copied = Result<(), ValueError>;

/// Appends the payload of a reader for a payload of a writer. `result` is the JSON that a plugin has made of it, unless that is unchanged.
pub(in crate::avro) fn copy(
    (writer, payload): (&AvroSchema, &[u8]),
    result: Option<&[u8]>,
    reader: &AvroSchema,
    out: &mut Vec<u8>,
) -> Copied {
    let whole = Value::read(&writer.model, writer.model.root, &mut Input(payload))?;
    let fuel = Encoder::new(&reader.model, result.unwrap_or_default(), Some(payload), out).fuel;
    let mut copier = Copier { writer, reader, whole, start: out.len(), out, fuel, events: None };
    match result {
        None => copier.value(reader.model.root, Wanted::Kept(whole), 0),
        Some(json) => copier.value(reader.model.root, Wanted::Json(Json::parse(json)?, Some(whole)), 0),
    }
}

/// What is to be written at a place.
#[derive(Clone, Copy)]
enum Wanted<'a, 'j> {
    /// A value of the payload.
    Kept(Value<'a>),
    /// A part of the result, with the value that the payload has at its place.
    Json(Json<'j>, Option<Value<'a>>),
}

struct Copier<'a> {
    writer: &'a AvroSchema,
    reader: &'a AvroSchema,
    whole: Value<'a>,
    out: &'a mut Vec<u8>,
    /// The length of `out` before the payload.
    start: usize,
    /// Like [`Encoder::fuel`], for the whole payload.
    fuel: usize,
    /// One record for each JSON and type among those of the payload that are in a union with others. They are listed when first needed.
    events: Option<BTreeMap<(Vec<u8>, TypeId), Value<'a>>>,
}

impl<'a> Copier<'a> {
    fn value(&mut self, to: TypeId, wanted: Wanted<'a, '_>, depth: usize) -> Copied {
        if self.out.len() - self.start > limits::JSON_BYTES {
            return Err(too_large());
        }
        match wanted {
            Wanted::Kept(value) => self.resolved(to, value, None, depth),
            Wanted::Json(json, Some(value)) if is_same(&value.json(&self.writer.model)?, json) => {
                self.resolved(to, value, None, depth)
            }
            Wanted::Json(json, Some(value)) => self.changed(to, value, json, depth),
            Wanted::Json(json, None) => self.moved(to, json, depth),
        }
    }

    /// Writes a value into the branch that reads it. `result` is what a plugin has made of a record, an array or a map.
    fn resolved(&mut self, to: TypeId, value: Value<'a>, result: Option<Json<'_>>, depth: usize) -> Copied {
        let (writer, reader) = (&self.writer.model, &self.reader.model);
        let Some((position, branch)) = branch_for((writer, value), (reader, to))? else {
            return match result {
                Some(json) => self.encoded(to, json.text, None, depth),
                None => self.converted(to, value, depth),
            };
        };
        if branch != to {
            write_length(position, self.out);
        }
        match (&writer[value.of].shape, &reader[branch].shape) {
            _ if result.is_none() && std::ptr::eq(writer, reader) && value.of == branch => {
                self.out.extend_from_slice(value.bytes);
                Ok(())
            }
            (Shape::Record(from), Shape::Record(record)) => {
                let is_version = name_rank(&reader[branch], &writer[value.of]).is_some();
                self.record((from, record, is_version), Some(value), result, deeper(depth)?)
            }
            (_, Shape::Array(items)) => self.array(*items, Some(value), result, deeper(depth)?),
            (_, Shape::Map(values)) => self.map(*values, Some(value), result, deeper(depth)?),
            _ => self.scalar(branch, value, depth),
        }
    }

    /// Writes JSON that has replaced a value.
    fn changed(&mut self, to: TypeId, value: Value<'a>, json: Json<'_>, depth: usize) -> Copied {
        match (&self.writer.model[value.of].shape, json.kind) {
            (Shape::Array(_), Kind::Array) | (Shape::Map(_), Kind::Object) => {
                self.resolved(to, value, Some(json), depth)
            }
            (Shape::Record(record), Kind::Object) => {
                let start = self.out.len();
                match self.resolved(to, value, Some(json), depth) {
                    Err(error) if !has_only_fields_of(record, json)? => {
                        self.out.truncate(start);
                        self.other_record(to, json, depth).map_err(|other| deepest(error, other))
                    }
                    outcome => outcome,
                }
            }
            (_, Kind::Object | Kind::Array) => self.moved(to, json, depth),
            _ => self.changed_scalar(to, value, json, depth),
        }
    }

    /// Writes an object that has replaced a record of another kind. It looks no deeper, so that nested failures are not tried again at each level.
    fn other_record(&mut self, to: TypeId, json: Json<'_>, depth: usize) -> Copied {
        match self.event_like(json)? {
            Some(event) => self.as_event(to, event, json, depth),
            None => self.encoded(to, json.text, None, depth),
        }
    }

    /// Writes JSON at whose place the payload has nothing. A record in it may come from another place.
    fn moved(&mut self, to: TypeId, json: Json<'_>, depth: usize) -> Copied {
        let reader = &self.reader.model;
        let all = branches(reader, &to).iter().enumerate();
        let fitting = Vec::from_iter(all.filter(|(_, id)| reader[**id].kinds().contains(&json.kind)));
        let (position, branch) = match (&fitting[..], json.kind) {
            ([(position, branch)], Kind::Object | Kind::Array) => (*position, **branch),
            ([_, _, ..], Kind::Object) => return self.other_record(to, json, depth),
            _ => return self.encoded(to, json.text, None, depth),
        };
        if branch != to {
            write_length(position, self.out);
        }
        match &reader[branch].shape {
            Shape::Record(record) => self.record((record, record, false), None, Some(json), deeper(depth)?),
            Shape::Array(items) => self.array(*items, None, Some(json), deeper(depth)?),
            Shape::Map(values) => self.map(*values, None, Some(json), deeper(depth)?),
            _ => self.encoded(branch, json.text, None, depth),
        }
    }

    /// Writes an object into the branch of an event of the payload.
    fn as_event(&mut self, to: TypeId, event: Value<'a>, json: Json<'_>, depth: usize) -> Copied {
        let is_unchanged = event.json(&self.writer.model)? == json.text;
        self.resolved(to, event, (!is_unchanged).then_some(json), depth)
    }

    /// Returns the record of a union in the payload that has this JSON, or else one that has all its fields.
    ///
    /// # Errors
    /// Fails if there are such records of several types.
    fn event_like(&mut self, json: Json<'_>) -> Result<Option<Value<'a>>, ValueError> {
        let model = &self.writer.model;
        let events = match self.events.take() {
            Some(events) => events,
            None => self.list_events()?,
        };
        let same = events.range((json.text.to_vec(), TypeId(0))..).take_while(|((text, _), _)| text == json.text);
        let mut found = BTreeMap::from_iter(same.map(|((_, of), event)| (*of, *event)));
        if found.is_empty() {
            self.spend(events.len())?;
            found.extend(events.values().map(|event| (event.of, *event)));
            found.retain(
                |of, _| matches!(&model[*of].shape, Shape::Record(it) if has_only_fields_of(it, json) == Ok(true)),
            );
        }
        self.events = Some(events);
        match Vec::from_iter(found.into_values())[..] {
            [one, other, ..] => Err(ValueError::new(format!(
                "it could be a {:.200} or a {:.200}, because a plugin has moved or changed it; give them fields that tell them apart",
                model[one.of].name(),
                model[other.of].name()
            ))),
            ref found => Ok(found.first().copied()),
        }
    }

    fn list_events(&mut self) -> Result<BTreeMap<(Vec<u8>, TypeId), Value<'a>>, ValueError> {
        let (model, mut open, mut events) = (&self.writer.model, vec![self.whole], BTreeMap::new());
        while let Some(value) = open.pop() {
            if matches!(model[value.of].shape, Shape::Record(_)) && value.rivals(model).next().is_some() {
                let json = value.json(model)?;
                self.spend(json.len())?;
                events.insert((json, value.of), value);
            }
            open.extend(value.parts(model)?.into_iter().map(|(_, part)| part));
        }
        Ok(events)
    }

    /// Writes a record. If the reader's is a version of the writer's, it may lack fields.
    fn record(
        &mut self,
        (from, to, is_version): (&Record, &Record, bool),
        value: Option<Value<'a>>,
        result: Option<Json<'_>>,
        depth: usize,
    ) -> Copied {
        let (old, members) = (self.parts(value)?, result.map(json::members).transpose()?);
        let members = members.as_ref().map(|all| BTreeMap::from_iter(all.iter().map(|(name, json)| (&**name, *json))));
        let positions = fields_for(to, from);
        let is_default = |at: usize| members.is_none() && from.fields.get(at).is_some_and(|field| field.is_absent);
        let is_lost = |name: &&[u8]| match from.positions.get(*name) {
            Some(at) => !is_version && !positions.contains(&Some(*at)) && !is_default(*at),
            None => !to.positions.contains_key(*name),
        };
        let lost = match &members {
            Some(members) => members.keys().copied().find(is_lost),
            None => old.iter().map(|(name, _)| *name).find(is_lost),
        };
        if let Some(name) = lost {
            return Err(ValueError::new("the schema has no such field").in_field(&String::from_utf8_lossy(name)));
        }
        for (field, position) in to.fields.iter().zip(positions) {
            let (name, old) = (position.and_then(|at| from.fields.get(at)), position.and_then(|at| old.get(at)));
            let old = old.map(|(_, value)| *value);
            let wanted = members.as_ref().map_or(old.map(Wanted::Kept), |members| {
                // A plugin can use the reader's name for a field, unless that is the name of another one in its JSON.
                let own =
                    members.get(field.name.as_bytes()).filter(|_| !from.positions.contains_key(field.name.as_bytes()));
                own.or_else(|| members.get(name?.name.as_bytes())).map(|json| Wanted::Json(*json, old))
            });
            let start = self.out.len();
            let written = match wanted {
                Some(wanted) => self.value(field.of, wanted, depth),
                None => self.with_encoder(None, |encoder| encoder.missing(field)),
            };
            written.and_then(|()| field.unwrite(self.out, start)).map_err(|error| error.in_field(&field.name))?;
        }
        Ok(())
    }

    fn array(&mut self, items: TypeId, value: Option<Value<'a>>, result: Option<Json<'_>>, depth: usize) -> Copied {
        let old = Vec::from_iter(self.parts(value)?.into_iter().map(|(_, element)| element));
        let wanted = match result.map(json::members).transpose()? {
            None => Vec::from_iter(old.into_iter().map(Wanted::Kept)),
            Some(new) => {
                let texts = old.iter().map(|it| it.json(&self.writer.model)).collect::<Result<Vec<_>, _>>()?;
                let texts = Vec::from_iter(texts.iter().map(Vec::as_slice));
                let partners = pairing::partners(&texts, &Vec::from_iter(new.iter().map(|(_, json)| json.text)));
                let partners = partners.into_iter().map(|at| old.get(at?).copied());
                new.iter().zip(partners).map(|((_, json), old)| Wanted::Json(*json, old)).collect()
            }
        };
        self.block(items, wanted.into_iter().map(|wanted| (None, wanted)), depth)
    }

    fn map(&mut self, values: TypeId, value: Option<Value<'a>>, result: Option<Json<'_>>, depth: usize) -> Copied {
        let old = self.parts(value)?;
        let Some(new) = result.map(json::members).transpose()? else {
            return self.block(values, old.into_iter().map(|(key, value)| (Some(key), Wanted::Kept(value))), depth);
        };
        let old = BTreeMap::from_iter(old);
        self.block(
            values,
            new.iter().map(|(key, json)| (Some(&**key), Wanted::Json(*json, old.get(&**key).copied()))),
            depth,
        )
    }

    fn block<'k, 'j>(
        &mut self,
        of: TypeId,
        entries: impl ExactSizeIterator<Item = (Option<&'k [u8]>, Wanted<'a, 'j>)>,
        depth: usize,
    ) -> Copied {
        if entries.len() > 0 {
            write_length(entries.len(), self.out);
        }
        for (at, (key, wanted)) in entries.enumerate() {
            if let Some(key) = key {
                write_prefixed(key, self.out);
            }
            self.value(of, wanted, depth).map_err(|error| error.in_element(at))?;
        }
        self.out.push(0);
        Ok(())
    }

    fn parts(&self, value: Option<Value<'a>>) -> Result<Vec<(&'a [u8], Value<'a>)>, ValueError> {
        value.map_or(Ok(Vec::new()), |value| value.parts(&self.writer.model))
    }

    /// Writes JSON as a type of the reader. `original` is a value of that type, whose branch is tried first.
    fn encoded(&mut self, to: TypeId, json: &[u8], original: Option<&[u8]>, depth: usize) -> Copied {
        self.with_encoder(original, |encoder| encoder.value(to, &mut Scanner::new(json)?, depth))
    }

    fn spend(&mut self, fuel: usize) -> Copied {
        self.with_encoder(None, |encoder| encoder.spend(fuel))
    }

    fn with_encoder(&mut self, original: Option<&[u8]>, step: impl FnOnce(&mut Encoder<'_>) -> Copied) -> Copied {
        let mut encoder =
            Encoder { start: self.start, fuel: self.fuel, ..Encoder::new(&self.reader.model, &[], original, self.out) };
        let outcome = step(&mut encoder);
        self.fuel = encoder.fuel;
        outcome
    }
}

/// Returns true if a part of a result is the JSON of a value. A plugin may have written a string with other escapes.
fn is_same(old: &[u8], new: Json<'_>) -> bool {
    old == new.text
        || new.kind == Kind::String
            && old.starts_with(b"\"")
            && Json { kind: Kind::String, text: old }.content_bytes() == new.content_bytes()
}

fn has_only_fields_of(record: &Record, object: Json<'_>) -> Result<bool, ValueError> {
    Ok(json::members(object)?.iter().all(|(name, _)| record.positions.contains_key(&**name)))
}

/// Returns the error that names the field more exactly.
fn deepest(first: ValueError, second: ValueError) -> ValueError {
    if second.depth() == 0 || second.depth() > first.depth() { second } else { first }
}
