//! Writes the JSON of a message.

use super::fields::{self, Budget, Fields, Item};
use super::scalar::{self, Key};
use super::well_known;
use crate::protobuf::plan::{Field, Form, Message, Plan, Shape, Visibility};
use crate::{ValueError, json, limits};
use std::collections::BTreeMap;
use std::slice::from_ref;

type Decoded = Result<(), ValueError>;

pub fn append(plan: &Plan, message: &Message, parts: &[Item<'_>], budget: Budget, out: &mut Vec<u8>) -> Decoded {
    Decoder { plan, start: out.len(), out }.message(message, parts, budget)
}

/// Returns the JSON of a message.
pub fn json_of(plan: &Plan, message: &Message, parts: &[Item<'_>], budget: Budget) -> Result<Vec<u8>, ValueError> {
    let mut json = Vec::new();
    append(plan, message, parts, budget, &mut json).map(|()| json)
}

/// Returns for each key of a map the position of its last entry, and that entry. Checks the entries that those replace.
pub fn entries<'a>(
    plan: &Plan,
    entry: &Message,
    run: &[Item<'a>],
    budget: Budget,
) -> Result<BTreeMap<Key<'a>, (usize, Item<'a>)>, ValueError> {
    let mut entries = BTreeMap::new();
    let Some(key) = entry.fields.first() else { return Ok(entries) };
    for (at, item) in run.iter().enumerate() {
        let fields = Fields::split(plan, entry, from_ref(item), budget).map_err(|error| error.in_element(at))?;
        if let Some((at, replaced)) = entries.insert(scalar::key(key.kind, fields.scalar(0)), (at, *item)) {
            fields::check(plan, entry, &[replaced], budget).map_err(|error| error.in_element(at))?;
        }
    }
    Ok(entries)
}

/// Limits the JSON. Two bytes can stand for a message with many fields.
#[inline]
pub fn check_size(bytes: usize) -> Decoded {
    if bytes > limits::JSON_BYTES {
        return Err(ValueError::new(format!("the JSON of the value has more than {} bytes", limits::JSON_BYTES)));
    }
    Ok(())
}

#[inline]
fn is_shown(field: &Field, run: &[Item<'_>], omits_nulls: bool) -> bool {
    match field.visibility {
        Visibility::Always if omits_nulls && field.shape == Shape::Optional => !run.is_empty(),
        Visibility::Always => true,
        Visibility::IfSet => !run.is_empty(),
        Visibility::Never => false,
    }
}

struct Decoder<'a> {
    plan: &'a Plan,
    out: &'a mut Vec<u8>,
    /// The offset of the value in `out`.
    start: usize,
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, parts: &[Item<'_>], budget: Budget) -> Decoded {
        let fields = Fields::split(self.plan, message, parts, budget)?;
        let mut runs = message.fields.iter().zip(fields.runs());
        match message.form {
            Form::Wrapper => runs.try_for_each(|(field, run)| self.field(field, run, fields.budget))?,
            // The first field is null.
            Form::Value => match runs.skip(1).find(|(_, run)| !run.is_empty()) {
                Some((field, run)) => self.field(field, run, fields.budget)?,
                None => self.out.extend_from_slice(b"null"),
            },
            Form::Text(form) if well_known::write(form, &fields, self.out).is_some() => {}
            Form::Object
                if let Some(content) =
                    self.plan.opens(message).then(|| self.plan.opened(fields.scalar(0))).flatten() =>
            {
                self.out.extend_from_slice(br#"{"type_url":"#);
                json::write_text(fields.scalar(0), self.out);
                self.out.extend_from_slice(br#","value":"#);
                let parts = [Item::whole(fields.scalar(1))];
                self.message(content, &parts, fields.budget).map_err(|error| error.in_field("value"))?;
                self.out.push(b'}');
            }
            Form::Object
                if self.plan.is_standard
                    && message.is_any
                    && let Some(content) = self.plan.packed(fields.scalar(0)) =>
            {
                self.standard_any(self.plan.message(content), &fields)?;
            }
            Form::Object | Form::Entry | Form::Text(_) => {
                // The outermost message keeps its nulls, because a sink leaves the column of a missing field as it is.
                let omits_nulls = self.plan.is_standard && self.out.len() > self.start;
                self.out.push(b'{');
                for (field, run) in runs.filter(|(field, run)| is_shown(field, run, omits_nulls)) {
                    self.out.extend_from_slice(&field.key);
                    self.field(field, run, fields.budget).map_err(|error| message.locate(field, error))?;
                    self.out.push(b',');
                }
                self.close(b'}');
            }
        }
        self.check_size()
    }

    /// Writes an `Any` as ProtoJSON does: `@type`, and then the fields of its content.
    #[cold]
    fn standard_any(&mut self, content: &Message, any: &Fields<'_>) -> Decoded {
        let parts = [Item::whole(any.scalar(1))];
        self.out.extend_from_slice(br#"{"@type":"#);
        json::write_text(any.scalar(0), self.out);
        if content.is_any || content.form != Form::Object {
            self.out.extend_from_slice(br#","value":"#);
            self.message(content, &parts, any.budget)?;
        } else {
            // The content continues this object, so it loses its own braces.
            let brace = self.out.len();
            self.message(content, &parts, any.budget)?;
            self.out.pop();
            if let Some(brace) = self.out.get_mut(brace) {
                *brace = b',';
            }
        }
        self.close(b'}');
        Ok(())
    }

    #[inline]
    fn check_size(&self) -> Decoded {
        check_size(self.out.len() - self.start)
    }

    #[inline]
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }

    #[inline(always)]
    fn field(&mut self, field: &Field, run: &[Item<'_>], budget: Budget) -> Decoded {
        match (field.shape, self.plan.message_of(field)) {
            (Shape::Optional, _) if run.is_empty() => self.out.extend_from_slice(b"null"),
            (Shape::Map, Some(entry)) => self.map(entry, run, budget)?,
            (Shape::Repeated(_), _) => self.array(field, run, budget.of_elements(field))?,
            (_, Some(message)) => self.message(message, run, budget)?,
            (_, None) => scalar::write(self.plan, field, run.last().map_or(&[], |item| item.bytes), self.out),
        }
        Ok(())
    }

    #[inline(never)]
    fn array(&mut self, field: &Field, run: &[Item<'_>], budget: Budget) -> Decoded {
        self.out.push(b'[');
        for (at, item) in run.iter().enumerate() {
            if let Some(message) = self.plan.message_of(field) {
                self.message(message, from_ref(item), budget).map_err(|error| error.in_element(at))?;
                self.out.push(b',');
            } else {
                item.for_each(field.kind, |bytes| {
                    scalar::write(self.plan, field, bytes, self.out);
                    self.out.push(b',');
                    self.check_size()
                })?;
            }
        }
        self.close(b']');
        Ok(())
    }

    #[inline(never)]
    fn map(&mut self, entry: &Message, run: &[Item<'_>], budget: Budget) -> Decoded {
        let [key_field, value_field] = entry.fields.as_slice() else { return Ok(()) };
        self.out.push(b'{');
        for (key, (at, item)) in entries(self.plan, entry, run, budget)? {
            let fields = Fields::split(self.plan, entry, &[item], budget)?;
            scalar::write_key(key_field.kind, key, self.out);
            self.field(value_field, fields.of(1), fields.budget).map_err(|error| error.in_element(at))?;
            self.out.push(b',');
            self.check_size()?;
        }
        self.close(b'}');
        Ok(())
    }
}
