//! Writes a message again without what its JSON does not show: unknown fields, extensions, the content of an `Any` without a schema, and values that
//! a later one replaces.
//!
//! Invariant: the result is shorter than the message if anything was removed, and never longer.

use super::decode;
use super::fields::{Budget, Fields, Item};
use super::wire::{self, WireType};
use crate::protobuf::plan::{Field, Kind, Plan, Shape};
use crate::tagged::marks::FieldTags;
use crate::{TypeId, Unseen, ValueError};
use std::slice::from_ref;

type Stripped = Result<(), ValueError>;

/// The fields that plugins hide as a whole.
#[derive(Default)]
pub struct Hidden {
    pub tags: FieldTags,
    pub paths: Vec<Vec<String>>,
}

/// Returns the payload of the message at a position without the unseen parts in a scope.
pub fn strip(
    plan: &Plan,
    root: usize,
    payload: &[u8],
    (hidden, scope): (&Hidden, Unseen),
) -> Result<Vec<u8>, ValueError> {
    let mut stripper =
        Stripper { plan, tags: &hidden.tags, is_removed: &|_, _| false, out: Vec::with_capacity(payload.len()) };
    let paths = hidden.paths.iter().map(Vec::as_slice).collect();
    let visibility = Visibility { is_hidden: scope == Unseen::Everywhere, paths };
    stripper.message(root, &[Item::whole(payload)], Budget::FULL, &visibility)?;
    Ok(stripper.out)
}

/// Returns the payload of the message at a position without some fields, which are chosen by the position of their message and their number.
pub fn without_fields(
    plan: &Plan,
    root: usize,
    payload: &[u8],
    is_removed: &dyn Fn(usize, u32) -> bool,
) -> Result<Vec<u8>, ValueError> {
    let mut stripper = Stripper { plan, tags: &FieldTags::new(), is_removed, out: Vec::with_capacity(payload.len()) };
    stripper.message(root, &[Item::whole(payload)], Budget::FULL, &Visibility::default())?;
    Ok(stripper.out)
}

/// What is hidden at a place of a value.
#[derive(Default)]
struct Visibility<'a> {
    /// True if unseen parts are removed here and below.
    is_hidden: bool,
    /// What is left of the paths that lead here.
    paths: Vec<&'a [String]>,
}

impl Visibility<'_> {
    fn below(&self, name: &[u8], is_tagged: bool) -> Self {
        let rests = self.paths.iter().filter_map(|path| path.split_first().filter(|it| it.0.as_bytes() == name));
        let paths = Vec::from_iter(rests.map(|(_, rest)| rest));
        Self { is_hidden: self.is_hidden || is_tagged || paths.iter().any(|rest| rest.is_empty()), paths }
    }
}

struct Stripper<'a> {
    plan: &'a Plan,
    tags: &'a FieldTags,
    is_removed: &'a dyn Fn(usize, u32) -> bool,
    out: Vec<u8>,
}

impl Stripper<'_> {
    fn message(&mut self, id: usize, parts: &[Item<'_>], budget: Budget, visibility: &Visibility<'_>) -> Stripped {
        let (message, tags) = (self.plan.message(id), self.tags.get(&TypeId(id)));
        let fields = Fields::split(self.plan, message, parts, budget)?;
        for (field, run) in message.fields.iter().zip(fields.runs()).filter(|(_, run)| !run.is_empty()) {
            let below = || visibility.below(field.name.as_bytes(), tags.is_some_and(|it| it.contains_key(&field.name)));
            match (field.shape, field.kind) {
                _ if (self.is_removed)(id, field.number) => {}
                (_, Kind::Bytes) if message.is_any => self.content(&fields, &below())?,
                (Shape::Map, Kind::Message(entry)) => self.map(field, entry, run, fields.budget, &below())?,
                (Shape::Repeated(_), Kind::Message(_) | Kind::Group(_)) => {
                    let (budget, below) = (fields.budget.of_elements(field), below());
                    run.iter().try_for_each(|item| self.single(field, from_ref(item), budget, &below))?;
                }
                (Shape::Repeated(_), _) => run.iter().for_each(|item| item.write(field, &mut self.out)),
                (_, Kind::Message(_) | Kind::Group(_)) => self.single(field, run, fields.budget, &below())?,
                _ => self.single(field, run, fields.budget, visibility)?,
            }
        }
        if !visibility.is_hidden {
            fields.unknown().iter().for_each(|item| self.out.extend_from_slice(item.bytes));
        }
        Ok(())
    }

    /// Writes the one value that the occurrences of a field are together.
    fn single(&mut self, field: &Field, run: &[Item<'_>], budget: Budget, visibility: &Visibility<'_>) -> Stripped {
        match field.kind {
            _ if run.is_empty() => {}
            Kind::Message(id) => {
                let start = wire::begin_length(field.number, &mut self.out);
                self.message(id, run, budget, visibility)?;
                wire::end_length(start, &mut self.out);
            }
            Kind::Group(id) => {
                wire::write_tag(field.number, WireType::StartGroup, &mut self.out);
                self.message(id, run, budget, visibility)?;
                wire::write_tag(field.number, WireType::EndGroup, &mut self.out);
            }
            _ => run.last().into_iter().for_each(|item| item.write(field, &mut self.out)),
        }
        Ok(())
    }

    fn map(
        &mut self,
        field: &Field,
        entry: usize,
        run: &[Item<'_>],
        budget: Budget,
        visibility: &Visibility<'_>,
    ) -> Stripped {
        let entry = self.plan.message(entry);
        let [key_field, value_field] = entry.fields.as_slice() else { return Ok(()) };
        let mut entries = Vec::from_iter(decode::entries(self.plan, entry, run, budget)?);
        entries.sort_unstable_by_key(|(_, (at, _))| *at);
        for ((number, text), (_, item)) in entries {
            let fields = Fields::split(self.plan, entry, &[item], budget)?;
            let name = if key_field.kind == Kind::String { text.to_vec() } else { number.to_string().into_bytes() };
            let start = wire::begin_length(field.number, &mut self.out);
            self.single(key_field, fields.of(0), fields.budget, visibility)?;
            self.single(value_field, fields.of(1), fields.budget, &visibility.below(&name, false))?;
            wire::end_length(start, &mut self.out);
        }
        Ok(())
    }

    /// Writes the content of an `Any`. If that does not match the message that it names, nobody knows what it has.
    fn content(&mut self, any: &Fields<'_>, visibility: &Visibility<'_>) -> Stripped {
        let (before, bytes) = (self.out.len(), any.scalar(1));
        let start = wire::begin_length(2, &mut self.out);
        let known = self.plan.packed(any.scalar(0));
        if known.is_some_and(|id| self.message(id, &[Item::whole(bytes)], any.budget, visibility).is_ok()) {
            wire::end_length(start, &mut self.out);
            return Ok(());
        }
        self.out.truncate(before);
        if !visibility.is_hidden {
            wire::write_bytes(2, bytes, &mut self.out);
        }
        Ok(())
    }
}
