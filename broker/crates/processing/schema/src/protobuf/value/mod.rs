//! Checks the bytes of messages, and converts them to JSON and back.
//!
//! A message is first split into its [`Fields`](fields::Fields), which point into the bytes. That settles order, repetition and oneofs, so the
//! rest sees each field once. No tree of values is built.

mod decode;
mod encode;
mod fields;
mod pairing;
mod scalar;
mod spelling;
mod strip;
mod well_known;
pub mod wire;

pub use strip::{Hidden, strip, without_fields};

use super::plan::{Message, Plan};
use crate::ValueError;
use fields::{Budget, Item};

pub fn validate(plan: &Plan, message: &Message, payload: &[u8]) -> Result<(), ValueError> {
    fields::check(plan, message, &[Item::whole(payload)], Budget::FULL)
}

/// Like [`validate`], but also fails for a field that the schema lacks.
pub fn validate_strictly(plan: &Plan, message: &Message, payload: &[u8]) -> Result<(), ValueError> {
    validate(plan, message, payload)?;
    fields::refuse_unknown(plan, message, payload, Budget::FULL)
}

pub fn decode(plan: &Plan, message: &Message, payload: &[u8], json: &mut Vec<u8>) -> Result<(), ValueError> {
    decode::append(plan, message, &[Item::whole(payload)], Budget::FULL, json)
}

pub fn encode(
    plan: &Plan,
    message: &Message,
    json: &[u8],
    original: Option<&[u8]>,
    out: &mut Vec<u8>,
) -> Result<(), ValueError> {
    let original = original.filter(|bytes| !fields::is_all_in_json(plan, message, bytes, Budget::FULL));
    encode::append(plan, message, json, (original.map(Item::whole).as_slice(), false), out)
}

/// Like [`encode`] for JSON that no decoder has written. Where ProtoJSON and the JSON of plugins disagree, it is ProtoJSON.
pub fn encode_input(plan: &Plan, message: &Message, json: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
    encode::append(plan, message, json, (&[], true), out)
}
