//! Copies the values that contain no others.

use super::{Copied, Copier};
use crate::avro::binary::{Input, write_length, write_prefixed};
use crate::avro::model::Shape;
use crate::avro::parts::Value;
use crate::avro::resolve::{branch_for, branches};
use crate::{Type, TypeId, ValueError, json, meaning};
use json_scan::{Json, Kind};

impl<'a> Copier<'a> {
    /// Writes a value as a type that has its shape or promotes it.
    pub(super) fn scalar(&mut self, to: TypeId, value: Value<'a>, depth: usize) -> Copied {
        let (from, node) = (&self.writer.model[value.of], &self.reader.model[to]);
        let (old, new) = (self.writer.types.get(value.of), self.reader.types.get(to));
        if let Some(error) = meaning::change_of_unit(old, new) {
            return Err(error);
        }
        // The bytes of a decimal are not its digits, and mean another number under another scale.
        if (from.is_decimal() || node.is_decimal()) && old != new && *old != Type::Bytes && *new != Type::Bytes {
            return self.converted(to, value, depth);
        }
        let mut input = Input(value.bytes);
        match (&from.shape, &node.shape) {
            (Shape::Int | Shape::Long, Shape::Float) => self.out.extend((input.long()? as f32).to_le_bytes()),
            (Shape::Int | Shape::Long, Shape::Double) => self.out.extend((input.long()? as f64).to_le_bytes()),
            (Shape::Float, Shape::Double) => {
                self.out.extend(f64::from(f32::from_le_bytes(input.fixed()?)).to_le_bytes())
            }
            (Shape::Bytes, Shape::String) if str::from_utf8(input.prefixed()?).is_err() => {
                return Err(ValueError::new("it is a string here, and its bytes are not UTF-8"));
            }
            (Shape::Fixed(old), Shape::Fixed(new)) if old != new => return self.converted(to, value, depth),
            (Shape::Enum(old), Shape::Enum(new)) => {
                let symbols = old.symbols.get(input.length()?).into_iter().chain(&new.default);
                let position = symbols.filter_map(|symbol| new.positions.get(symbol.as_bytes())).next();
                write_length(
                    *position.ok_or_else(|| ValueError::new("the enum has no such symbol, and no default"))?,
                    self.out,
                );
            }
            _ => self.out.extend_from_slice(value.bytes),
        }
        Ok(())
    }

    /// Writes a value that Avro does not resolve, if its JSON fits and means the same. An enum can so become a string, and a small long an int.
    pub(super) fn converted(&mut self, to: TypeId, value: Value<'a>, depth: usize) -> Copied {
        let old = self.writer.types.get(value.of);
        let mut new = branches(&self.reader.model, &to).iter().map(|id| self.reader.types.get(*id));
        match new.find_map(|new| meaning::change_in_json(old, new)) {
            Some(error) => Err(error),
            None => self.encoded(to, &value.json(&self.writer.model)?, None, depth),
        }
    }

    /// Writes a scalar that has replaced a value, in the branch of that value if it fits.
    pub(super) fn changed_scalar(&mut self, to: TypeId, value: Value<'a>, json: Json<'_>, depth: usize) -> Copied {
        let (writer, reader, start) = (&self.writer.model, &self.reader.model, self.out.len());
        // The plugin has seen a string or Base64, and has written the same.
        if let (Ok(Some((position, branch))), Kind::String) = (branch_for((writer, value), (reader, to)), json.kind)
            && let Some(bytes) = match (self.writer.types.get(value.of), self.reader.types.get(branch)) {
                (Type::Text, Type::Bytes) => Some(json.content_bytes().into_owned()),
                (Type::Bytes, Type::Text) => json::read_bytes(json).ok().filter(|it| str::from_utf8(it).is_ok()),
                _ => None,
            }
        {
            (branch != to).then(|| write_length(position, self.out));
            write_prefixed(&bytes, self.out);
            return Ok(());
        }
        let is_resolved = self.resolved(to, value, None, depth).is_ok();
        let original = self.out.split_off(start);
        self.encoded(to, json.text, is_resolved.then_some(&original), depth)
    }
}
