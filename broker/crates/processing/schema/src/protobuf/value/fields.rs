//! Splits the bytes of a message into its fields, and checks them.

use super::wire::{self, WireType};
use crate::protobuf::plan::{Field, Form, Kind, Message, Plan, Shape, Visibility};
use crate::{ValueError, limits};
use std::collections::BTreeMap;
use std::slice::from_ref;

/// The most items of a message together with the messages around it. They take 48 MiB.
const ITEMS: usize = 1 << 21;
/// The position of fields that the message lacks.
const UNKNOWN: u32 = u32::MAX;

/// What is left of the limits at a place in a value.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    levels: usize,
    items: usize,
}

impl Budget {
    pub const FULL: Self = Self { levels: limits::DEPTH, items: ITEMS };

    /// Returns the budget within a message.
    #[inline]
    pub fn enter(self) -> Result<Self, ValueError> {
        Ok(Self { levels: self.levels.checked_sub(1).ok_or_else(wire::too_deep)?, ..self })
    }

    /// Returns the budget for the elements of a field. An array is a level of the JSON.
    #[inline]
    pub fn of_elements(self, field: &Field) -> Self {
        Self { levels: self.levels.saturating_sub(matches!(field.shape, Shape::Repeated(_)).into()), ..self }
    }
}

/// One occurrence of a field.
#[derive(Clone, Copy, Debug)]
pub struct Item<'a> {
    /// The position of the field in its message.
    field: u32,
    /// Whether it has several numbers.
    is_packed: bool,
    /// The value without tag and length. An unknown field has all its bytes.
    pub bytes: &'a [u8],
}

impl<'a> Item<'a> {
    pub const fn whole(bytes: &'a [u8]) -> Self {
        Self { field: 0, is_packed: false, bytes }
    }

    /// Appends it as an occurrence of its field.
    pub fn write(self, field: &Field, out: &mut Vec<u8>) {
        match WireType::of(field.kind) {
            wire_type if self.is_packed || wire_type == WireType::Length => {
                wire::write_bytes(field.number, self.bytes, out)
            }
            wire_type => {
                wire::write_tag(field.number, wire_type, out);
                out.extend_from_slice(self.bytes);
                if wire_type == WireType::StartGroup {
                    wire::write_tag(field.number, WireType::EndGroup, out);
                }
            }
        }
    }

    /// Passes on the bytes of each scalar in it.
    #[inline]
    pub fn for_each(
        self,
        kind: Kind,
        mut take: impl FnMut(&'a [u8]) -> Result<(), ValueError>,
    ) -> Result<(), ValueError> {
        if !self.is_packed {
            return take(self.bytes);
        }
        let mut rest = self.bytes;
        while !rest.is_empty() {
            take(wire::read_value(&mut rest, (0, WireType::of(kind)), 0)?)?;
        }
        Ok(())
    }
}

/// The items of a message, in the order of its fields and then the unknown ones. Of each oneof it has one field at most.
pub struct Fields<'a> {
    items: Vec<Item<'a>>,
    /// The budget for the messages in it.
    pub budget: Budget,
}

impl<'a> Fields<'a> {
    pub const fn none(budget: Budget) -> Self {
        Self { items: Vec::new(), budget }
    }

    /// Splits a message. Its `parts` are merged. Checks wire types, strings and required fields, but not what is in messages and packed items.
    pub fn split(plan: &Plan, message: &Message, parts: &[Item<'a>], budget: Budget) -> Result<Self, ValueError> {
        let mut fields = Self { items: Vec::with_capacity(message.fields.len().min(32)), budget: budget.enter()? };
        // Oneofs can share a bit, which only costs time.
        let (mut oneofs, mut has_rivals) = (0_u64, false);
        for part in parts {
            let mut rest = part.bytes;
            while !rest.is_empty() {
                if let Some(oneof) = fields.read(message, &mut rest)? {
                    has_rivals |= oneofs & 1 << (oneof % 64) != 0;
                    oneofs |= 1 << (oneof % 64);
                }
            }
        }
        fields.budget.items -= fields.items.len();
        if has_rivals {
            fields.settle_oneofs(plan, message)?;
        }
        if !fields.items.is_sorted_by_key(|item| item.field) {
            fields.items.sort_by_key(|item| item.field);
        }
        match message.required.iter().find(|at| fields.of(**at).is_empty()) {
            Some(at) => Err(missing(message, *at)),
            None => Ok(fields),
        }
    }

    /// Adds the next item, and returns its oneof.
    #[inline(always)]
    fn read(&mut self, message: &Message, rest: &mut &'a [u8]) -> Result<Option<usize>, ValueError> {
        if self.items.len() == self.budget.items {
            return Err(ValueError::new(format!("the message has more than {ITEMS} fields and elements")));
        }
        let (before, tag) = (*rest, wire::read_tag(rest)?);
        let Some((at, field)) = message.numbered(tag.0) else {
            wire::read_value(rest, tag, self.budget.levels)?;
            let bytes = before.get(..before.len() - rest.len()).unwrap_or_default();
            self.items.push(Item { field: UNKNOWN, is_packed: false, bytes });
            return Ok(None);
        };
        let is_packed = tag.1 != WireType::of(field.kind);
        if is_packed
            && !(tag.1 == WireType::Length && matches!(field.shape, Shape::Repeated(_)) && field.kind.is_numeric())
        {
            return Err(message.locate(field, wrong_wire_type(field.kind, tag.1)));
        }
        let bytes = wire::read_value(rest, tag, self.budget.levels).map_err(|error| message.locate(field, error))?;
        if field.kind == Kind::String && !bytes.is_ascii() && !field.skips_utf8 && str::from_utf8(bytes).is_err() {
            return Err(message.locate(field, ValueError::new("the string is not UTF-8")));
        }
        self.items.push(Item { field: at as u32, is_packed, bytes });
        Ok(field.oneof)
    }

    /// Removes the items that a later field of their oneof replaces. They have to be valid nevertheless.
    #[cold]
    fn settle_oneofs(&mut self, plan: &Plan, message: &Message) -> Result<(), ValueError> {
        let (mut winners, mut kept) = (BTreeMap::new(), Vec::new());
        for item in self.items.iter().rev() {
            if let Some(field @ Field { oneof: Some(oneof), .. }) = message.fields.get(item.field as usize) {
                let winner = winners.entry(oneof).or_insert(item.field);
                if *winner != item.field {
                    *winner = UNKNOWN;
                    check_field(plan, field, from_ref(item), self.budget).map_err(|it| message.locate(field, it))?;
                    continue;
                }
            }
            kept.push(*item);
        }
        kept.reverse();
        self.items = kept;
        Ok(())
    }

    /// Returns the items of the field at a position.
    #[inline]
    pub fn of(&self, at: usize) -> &[Item<'a>] {
        let from = self.items.partition_point(|item| (item.field as usize) < at);
        take_run(&mut self.items.get(from..).unwrap_or_default(), at)
    }

    /// Returns the bytes of the scalar at a position. They are empty if it is not set.
    #[inline]
    pub fn scalar(&self, at: usize) -> &'a [u8] {
        self.of(at).last().map_or(&[], |item| item.bytes)
    }

    pub fn unknown(&self) -> &[Item<'a>] {
        self.of(UNKNOWN as usize)
    }

    /// Returns the items of each field, whether it has any or not.
    #[inline]
    pub fn runs(&self) -> impl Iterator<Item = &[Item<'a>]> {
        let mut rest = self.items.as_slice();
        (0..).map(move |at| take_run(&mut rest, at))
    }
}

#[inline]
fn take_run<'i, 'a>(items: &mut &'i [Item<'a>], at: usize) -> &'i [Item<'a>] {
    let count = items.iter().take_while(|item| item.field as usize == at).count();
    items.split_off(..count).unwrap_or_default()
}

#[cold]
fn wrong_wire_type(kind: Kind, found: WireType) -> ValueError {
    let expected = WireType::of(kind).name();
    ValueError::new(format!("the type {} is encoded as {expected}, but the field has {}", kind.name(), found.name()))
}

#[cold]
pub fn missing(message: &Message, at: usize) -> ValueError {
    let error = ValueError::new("the field is required, but has no value");
    message.fields.get(at).into_iter().fold(error, |error, field| error.in_field(&field.name))
}

/// Checks a message, and all that is in it.
pub fn check(plan: &Plan, message: &Message, parts: &[Item<'_>], budget: Budget) -> Result<(), ValueError> {
    let fields = Fields::split(plan, message, parts, budget)?;
    if let (Form::Entry, [_, value]) = (message.form, message.fields.as_slice()) {
        // An entry without a value has the empty message.
        return check_field(plan, value, fields.of(1), fields.budget);
    }
    for run in fields.items.chunk_by(|one, other| one.field == other.field) {
        if let Some(field) = run.first().and_then(|item| message.fields.get(item.field as usize)) {
            check_field(plan, field, run, fields.budget).map_err(|error| message.locate(field, error))?;
        }
    }
    Ok(())
}

#[inline(always)]
fn check_field(plan: &Plan, field: &Field, run: &[Item<'_>], budget: Budget) -> Result<(), ValueError> {
    match (plan.message_of(field), field.shape) {
        (Some(message), Shape::Repeated(_) | Shape::Map) => run.iter().enumerate().try_for_each(|(at, item)| {
            check(plan, message, from_ref(item), budget.of_elements(field)).map_err(|error| error.in_element(at))
        }),
        (Some(message), _) => check(plan, message, run, budget),
        (None, Shape::Repeated(_)) => run.iter().try_for_each(|item| item.for_each(field.kind, |_| Ok(()))),
        (None, _) => Ok(()),
    }
}

/// Fails if a valid message, or one in it, has a field that the schema lacks.
pub fn refuse_unknown(plan: &Plan, message: &Message, mut bytes: &[u8], budget: Budget) -> Result<(), ValueError> {
    let budget = budget.enter()?;
    while !bytes.is_empty() {
        let tag = wire::read_tag(&mut bytes)?;
        let value = wire::read_value(&mut bytes, tag, budget.levels)?;
        let Some((_, field)) = message.numbered(tag.0) else {
            return Err(ValueError::new(format!("the message has no field with the number {}", tag.0)));
        };
        if let Some(inner) = plan.message_of(field) {
            refuse_unknown(plan, inner, value, budget).map_err(|error| message.locate(field, error))?;
        }
    }
    Ok(())
}

/// Returns true if the JSON of a valid message says all that the message has. It is much faster than [`check`].
pub fn is_all_in_json(plan: &Plan, message: &Message, mut bytes: &[u8], budget: Budget) -> bool {
    let Ok(budget) = budget.enter() else { return false };
    while !bytes.is_empty() {
        let Ok(tag) = wire::read_tag(&mut bytes) else { return false };
        let (Some((_, field)), Ok(value)) = (message.numbered(tag.0), wire::read_value(&mut bytes, tag, budget.levels))
        else {
            return false;
        };
        if plan.message_of(field).is_some_and(|inner| !is_all_in_json(plan, inner, value, budget))
            || field.skips_utf8 && str::from_utf8(value).is_err()
            || field.visibility == Visibility::Never
        {
            return false;
        }
    }
    !message.form.is_ambiguous() && !plan.opens(message)
}
