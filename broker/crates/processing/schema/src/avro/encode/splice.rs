//! The short way for a record of which a plugin has changed few fields: those are encoded, and the bytes of all others are copied.

use super::super::AvroSchema;
use super::super::model::Shape;
use super::Encoder;
use crate::{Earlier, FieldEnd, TypeId};
use json_scan::Scanner;

/// The most fields that are encoded. Each has the rest of the JSON checked for UTF-8 again.
const MOST_CHANGED: usize = 8;

/// Appends the payload for JSON that has the fields of the earlier one in their order. Returns `None` in all other cases, also for JSON that does
/// not fit, so that there is only one source of errors. `out` then has a part of the payload.
pub(in crate::avro) fn splice(
    AvroSchema { model, ambiguous, .. }: &AvroSchema,
    root: TypeId,
    json: &[u8],
    earlier: &Earlier<'_>,
    out: &mut Vec<u8>,
) -> Option<()> {
    let Shape::Record(record) = &model[root].shape else { return None };
    if record.fields.len() != earlier.ends.len() || json.len() > crate::limits::JSON_BYTES {
        return None;
    }
    let (mut rest, mut begin) = (json.strip_prefix(b"{")?, FieldEnd { json: 1, payload: 0 });
    let (mut copied, mut changed) = (0, 0);
    for (field, end) in record.fields.iter().zip(earlier.ends) {
        let same = rest.strip_prefix(earlier.json.get(begin.json..end.json)?);
        if let Some(after @ [b',' | b'}', ..]) = same {
            rest = after;
        } else {
            changed += 1;
            let is_simple = !ambiguous.contains(&field.of) && !field.is_absent;
            rest = rest.strip_prefix(&*field.key).filter(|_| changed <= MOST_CHANGED && is_simple)?;
            out.extend_from_slice(earlier.payload.get(copied..begin.payload)?);
            let value = Scanner::new(rest).and_then(|mut scanner| Ok((scanner.value()?.text, scanner.offset())));
            let ((text, length), original) = (value.ok()?, earlier.payload.get(begin.payload..end.payload)?);
            // Only the end of a scan finds a name that an object has twice.
            let mut scanner = Scanner::new(text).ok()?;
            Encoder::new(model, text, Some(original), out).value(field.of, &mut scanner, 1).ok()?;
            scanner.end().ok()?;
            (rest, copied) = (rest.get(length..)?, end.payload);
        }
        begin = *end;
    }
    out.extend_from_slice(earlier.payload.get(copied..)?);
    (rest == b"}").then_some(())
}
