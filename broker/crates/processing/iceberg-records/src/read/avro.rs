//! Reads Avro's binary encoding into cells.

use super::{Reader, Result, scalar};
use crate::plan::{FieldPlan, Items, Plan, StructPlan};
use crate::shape::Form;
use json_scan::Json;
use millrace_iceberg_format::{Cell, Span, Type, decimal_from_bytes};
use millrace_schema::avro::{self, Blocks, Input, Keys, Model, Shape};
use millrace_schema::connect::{ConnectSchema, Conversion};
use millrace_schema::{TypeId, ValueError};
use std::ops::RangeInclusive;

/// The sizes that a placeholder for an unchanged value can have: from its text to an array of 28 decimals.
const PLACEHOLDER_BYTES: RangeInclusive<usize> = 29..=1024;

/// Checks the next value, and returns its bytes.
pub(crate) fn take_value<'a>(model: &Model, id: TypeId, input: &mut Input<'a>) -> Result<&'a [u8]> {
    let mut rest = *input;
    match avro::skip(model, id, rest) {
        Some(after) => rest = after,
        // Only the slower decoder tells the reason.
        None => avro::append_json(model, id, &mut rest, &mut Vec::new())?,
    }
    input.take(input.0.len() - rest.0.len())
}

impl Reader<'_> {
    /// Reads a record, or a union as a record with one field.
    pub(super) fn avro_row(
        &mut self,
        model: &Model,
        id: TypeId,
        input: &mut Input<'_>,
        plan: &StructPlan,
        mut kept: Option<&mut Vec<usize>>,
    ) -> Result<Span> {
        match &model[id].shape {
            Shape::Record(record) if record.fields.len() == plan.described => {
                let cells = self.begin_struct(plan);
                for (written, field) in record.fields.iter().zip(&plan.fields) {
                    match &mut kept {
                        Some(kept) if self.skip_placeholder(model, written.of, input, field) => {
                            kept.push(field.position)
                        }
                        _ => self.avro_field(model, written.of, input, field, cells)?,
                    }
                }
                Ok(cells)
            }
            Shape::Union(union) => {
                let ((index, id), cells) = (input.branch(union)?, self.rows.reserve(plan.width));
                plan.fields.get(index).map_or(Ok(()), |field| self.avro_field(model, id, input, field, cells))?;
                Ok(cells)
            }
            _ => {
                let json = self.take_json(model, id, input, None)?;
                self.row(crate::source::Body::Json(&json), plan, kept)
            }
        }
    }

    #[inline(always)]
    fn avro_field(
        &mut self,
        model: &Model,
        id: TypeId,
        input: &mut Input<'_>,
        field: &FieldPlan,
        cells: Span,
    ) -> Result<()> {
        let in_field = |error: ValueError| error.in_field(&field.name);
        let cell = match &field.converter {
            None => self.avro(model, id, input, &field.plan).map_err(in_field)?,
            Some(converter) => self.through_json(model, id, input, &field.plan, Some(converter)).map_err(in_field)?,
        };
        if !matches!(cell, Cell::Null) {
            self.rows.set(cells, field.position, cell);
        }
        Ok(())
    }

    /// Reads a value. The common types need no call, whose result would pass through memory.
    #[inline(always)]
    pub(super) fn avro(&mut self, model: &Model, mut id: TypeId, input: &mut Input<'_>, plan: &Plan) -> Result<Cell> {
        if let Shape::Union(union) = &model[id].shape {
            let mut rest = *input;
            let (_, chosen) = rest.branch(union)?;
            if !matches!(plan, Plan::Union(_)) || matches!(model[chosen].shape, Shape::Null) {
                (id, *input) = (chosen, rest);
            }
        }
        Ok(match (&model[id].shape, plan) {
            (Shape::Null, _) => Cell::Null,
            (Shape::String, Plan::Scalar(Type::String, _)) => self.rows.add_bytes(input.string()?),
            (Shape::Int, Plan::Scalar(Type::Int | Type::Long, _)) => Cell::Integer(input.int()?.into()),
            (Shape::Long, Plan::Scalar(Type::Long, _)) => Cell::Integer(input.long()?),
            (Shape::Double, Plan::Scalar(Type::Double, _)) => Cell::Float(f64::from_le_bytes(input.fixed()?)),
            _ => self.avro_other(model, id, input, plan)?,
        })
    }

    #[inline(never)]
    fn avro_other(&mut self, model: &Model, id: TypeId, input: &mut Input<'_>, plan: &Plan) -> Result<Cell> {
        Ok(match (&model[id].shape, plan) {
            (Shape::Record(_), Plan::Struct(plan)) | (Shape::Union(_), Plan::Union(plan)) => {
                let cells = self.avro_row(model, id, input, plan, None)?;
                self.end_struct(cells, plan)?
            }
            (Shape::Array(of), Plan::List(items)) => self.avro_array(model, *of, input, items)?,
            (Shape::Map(of), Plan::Map(keys, items)) => self.avro_map(model, *of, input, keys, items)?,
            (shape, Plan::Scalar(column, form))
                if let Some(cell) = self.avro_scalar(shape, input, column, *form)? =>
            {
                cell
            }
            _ => self.through_json(model, id, input, plan, None)?,
        })
    }

    /// Reads nothing and returns `None` if the value must go through JSON.
    #[inline]
    fn avro_scalar(&mut self, shape: &Shape, input: &mut Input<'_>, column: &Type, form: Form) -> Result<Option<Cell>> {
        let mut bytes = || if let Shape::Fixed(size) = shape { input.take(*size) } else { input.prefixed() };
        Ok(Some(match (shape, column, form) {
            (Shape::Bytes | Shape::Fixed(_), Type::Binary | Type::Fixed(_), Form::Bytes | Form::Bits) => {
                scalar::check_length(self.rows.add_bytes(bytes()?), column)?
            }
            (Shape::Bytes | Shape::Fixed(_), &Type::Decimal { precision, scale }, Form::Decimal(Some(own)))
                if own == scale =>
            {
                let unscaled = unscaled(bytes()?).filter(|it| it.unsigned_abs() < 10_u128.saturating_pow(precision));
                let too_long =
                    || ValueError::new(format!("the decimal has more than {precision} digits at the scale {scale}"));
                self.rows.add_decimal(unscaled.ok_or_else(too_long)?)
            }
            (Shape::Fixed(16), Type::Uuid, Form::Plain) => self.rows.add_bytes(bytes()?),
            (Shape::String, Type::Uuid, _) => self.uuid(bytes()?)?,
            (Shape::Boolean, Type::Boolean, _) if matches!(input.0, [0 | 1, ..]) => {
                Cell::Boolean(input.fixed()? == [1])
            }
            (Shape::Float, Type::Float | Type::Double, Form::Single) => {
                Cell::Float(f32::from_le_bytes(input.fixed()?).into())
            }
            (Shape::Int, Type::Date | Type::Time, _) => self.counted(input.int()?.into(), column, form)?,
            (Shape::Long, Type::Time | Type::Timestamp | Type::Timestamptz, _) => {
                self.counted(input.long()?, column, form)?
            }
            (Shape::Enum(choice), Type::String, _) => self.rows.add_bytes(input.symbol(choice)?.as_bytes()),
            _ => return Ok(None),
        }))
    }

    #[inline(never)]
    fn avro_array(&mut self, model: &Model, of: TypeId, input: &mut Input<'_>, items: &Items) -> Result<Cell> {
        let (mut blocks, start) = (Blocks::default(), self.buffers.elements.len());
        while blocks.next(input, self.empty)? {
            let (index, left) = (self.buffers.elements.len() - start, input.0.len());
            let element = self.avro(model, of, input, &items.plan);
            element.and_then(|cell| self.add_element(cell, items)).map_err(|error| error.in_element(index))?;
            if input.0.len() == left {
                self.empty = self.empty.checked_sub(1).ok_or_else(avro::too_many_empty)?;
            }
        }
        Ok(self.end_elements(start))
    }

    #[inline(never)]
    fn avro_map(
        &mut self,
        model: &Model,
        of: TypeId,
        input: &mut Input<'_>,
        keys: &Type,
        items: &Items,
    ) -> Result<Cell> {
        let (mut blocks, mut seen, start) = (Blocks::default(), Keys::default(), self.buffers.elements.len());
        while blocks.next(input, 0)? {
            let index = (self.buffers.elements.len() - start) / 2;
            let mut entry = || {
                let key = input.string()?;
                if !seen.insert(index, key) {
                    return Err(ValueError::new("the map has this key twice"));
                }
                self.add_key(key, keys)?;
                let value = self.avro(model, of, input, &items.plan)?;
                self.add_element(value, items)
            };
            entry().map_err(|error| error.in_element(index))?;
        }
        Ok(self.end_elements(start))
    }

    #[inline(never)]
    fn through_json(
        &mut self,
        model: &Model,
        id: TypeId,
        input: &mut Input<'_>,
        plan: &Plan,
        converter: Option<&ConnectSchema>,
    ) -> Result<Cell> {
        let json = self.take_json(model, id, input, converter)?;
        let cell = self.json_text(&json, plan);
        self.buffers.json = json;
        if self.rows.size() > self.limit { Err(avro::too_large()) } else { cell }
    }

    /// Returns the JSON of the next value in the reusable buffer, which the caller can put back.
    fn take_json(
        &mut self,
        model: &Model,
        id: TypeId,
        input: &mut Input<'_>,
        converter: Option<&ConnectSchema>,
    ) -> Result<Vec<u8>> {
        let (mut json, mut converted) = (std::mem::take(&mut self.buffers.json), Vec::new());
        json.clear();
        avro::append_json(model, id, input, &mut json)?;
        let Some(converter) = converter else { return Ok(json) };
        converter.convert(Conversion::FromRegistered, &json, &mut converted).map(|()| converted)
    }

    /// Skips the next value and returns true if it is a placeholder.
    #[inline(never)]
    fn skip_placeholder(&mut self, model: &Model, id: TypeId, input: &mut Input<'_>, field: &FieldPlan) -> bool {
        let rest = avro::skip(model, id, *input).filter(|it| PLACEHOLDER_BYTES.contains(&(input.0.len() - it.0.len())));
        let Some(rest) = rest else { return false };
        let Ok(json) = self.take_json(model, id, &mut { *input }, field.converter.as_deref()) else { return false };
        let is_placeholder = Json::parse(&json).is_ok_and(Json::is_unavailable);
        self.buffers.json = json;
        if is_placeholder {
            *input = rest;
        }
        is_placeholder
    }
}

/// Reads a decimal, which Avro may pad to any length.
#[inline]
fn unscaled(mut bytes: &[u8]) -> Option<i128> {
    while let [0, ..0x80, ..] | [0xff, 0x80..=0xff, ..] = bytes {
        bytes.split_off_first();
    }
    if bytes.is_empty() { Some(0) } else { decimal_from_bytes(bytes) }
}
