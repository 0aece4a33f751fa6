//! The objects with which both versions of Extended JSON stand for the types that JSON lacks.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bson::oid::ObjectId;
use bson::raw::CString;
use bson::spec::{BinarySubtype, ElementType};
use bson::{Binary, DateTime, RawBson, RawBsonRef, RawDocument, RawJavaScriptCodeWithScope, Regex, Timestamp, Uuid};
use json_scan::iso::Iso;

#[rustfmt::skip]
const SINGLE_NAMES: [&str; 15] = [
    "$oid", "$date", "$numberInt", "$numberLong", "$numberDouble", "$numberDecimal", "$binary", "$uuid", "$timestamp",
    "$regularExpression", "$symbol", "$code", "$undefined", "$minKey", "$maxKey",
];
const POINTER: &str = "$dbPointer";
const PAIRS_OF_NAMES: [[&str; 2]; 3] = [["$binary", "$type"], ["$regex", "$options"], ["$code", "$scope"]];

/// Returns true if a document has exactly the names of a wrapper.
pub(super) fn is_wrapper(document: &RawDocument) -> bool {
    // The length and the type precede the first name.
    if document.as_bytes().get(5) != Some(&b'$') {
        return false;
    }
    let names: Vec<_> = document.iter_elements().flatten().take(3).map(|element| element.key().as_str()).collect();
    match names[..] {
        [name] => name == POINTER || SINGLE_NAMES.contains(&name),
        [first, second] => PAIRS_OF_NAMES.contains(&[first, second]) || PAIRS_OF_NAMES.contains(&[second, first]),
        _ => false,
    }
}

/// Returns the value for which a wrapper stands, or `None` if it is invalid. The wrappers within it are already values.
pub(super) fn unwrap(wrapper: &RawDocument) -> Option<RawBson> {
    let (name, value) = wrapper.iter().next()?.ok()?;
    Some(match (name.as_str(), value) {
        ("$oid", RawBsonRef::String(text)) => ObjectId::parse_str(text).ok()?.into(),
        ("$numberInt", RawBsonRef::String(text)) => RawBson::Int32(text.parse().ok()?),
        ("$numberLong", RawBsonRef::String(text)) => RawBson::Int64(text.parse().ok()?),
        ("$numberDouble", RawBsonRef::String(text)) => RawBson::Double(text.parse().ok()?),
        ("$numberDecimal", RawBsonRef::String(text)) => RawBson::Decimal128(text.parse().ok()?),
        ("$date", RawBsonRef::String(text)) => DateTime::from_millis(millis(text)?).into(),
        ("$date", _) => DateTime::from_millis(integer(wrapper, "$date")?).into(),
        ("$uuid", RawBsonRef::String(text)) => Binary::from_uuid(Uuid::parse_str(text).ok()?).into(),
        ("$binary", RawBsonRef::Document(parts)) => binary(parts, "base64", "subType")?,
        ("$binary" | "$type", _) => binary(wrapper, "$binary", "$type")?,
        ("$regularExpression", RawBsonRef::Document(parts)) => regex(parts, "pattern", "options")?,
        ("$regex" | "$options", _) => regex(wrapper, "$regex", "$options")?,
        ("$timestamp", RawBsonRef::Document(parts)) => {
            let part = |name| integer(parts, name)?.try_into().ok();
            Timestamp { time: part("t")?, increment: part("i")? }.into()
        }
        ("$symbol", RawBsonRef::String(text)) => RawBson::Symbol(text.to_owned()),
        ("$code" | "$scope", _) => {
            let code = wrapper.get_str("$code").ok()?.to_owned();
            match wrapper.get("$scope").ok()? {
                Some(scope) => RawJavaScriptCodeWithScope { code, scope: scope.as_document()?.to_owned() }.into(),
                None => RawBson::JavaScriptCode(code),
            }
        }
        ("$undefined", _) => RawBson::Undefined,
        ("$minKey", _) => RawBson::MinKey,
        ("$maxKey", _) => RawBson::MaxKey,
        (POINTER, RawBsonRef::Document(parts)) => pointer(parts)?,
        _ => return None,
    })
}

fn integer(parts: &RawDocument, name: &str) -> Option<i64> {
    parts.get_i64(name).or_else(|_| parts.get_i32(name).map(i64::from)).ok()
}

/// A time without a zone is in UTC. One that is finer than a millisecond has no value in BSON.
fn millis(text: &str) -> Option<i64> {
    let iso = Iso::parse(text.as_bytes())?;
    let nanos = iso.instant().or(iso.local()).filter(|nanos| nanos % 1_000_000 == 0)?;
    (nanos / 1_000_000).try_into().ok()
}

fn binary(parts: &RawDocument, bytes: &str, subtype: &str) -> Option<RawBson> {
    let bytes = STANDARD.decode(parts.get_str(bytes).ok()?).ok()?;
    let subtype = u8::from_str_radix(parts.get_str(subtype).ok()?, 16).ok()?;
    Some(Binary { subtype: BinarySubtype::from(subtype), bytes }.into())
}

fn regex(parts: &RawDocument, pattern: &str, options: &str) -> Option<RawBson> {
    let part = |name| CString::try_from(parts.get_str(name).ok()?).ok();
    Some(Regex { pattern: part(pattern)?, options: part(options)? }.into())
}

/// The crate `bson` can make a `DbPointer` only from the bytes of a document that has one.
fn pointer(parts: &RawDocument) -> Option<RawBson> {
    let namespace = parts.get_str("$ref").ok()?.as_bytes();
    let id = parts.get_object_id("$id").ok()?.bytes();
    let length = |further: u32| (namespace.len() as u32 + further).to_le_bytes();
    let bytes = [&length(24)[..], &[ElementType::DbPointer as u8, 0], &length(1), namespace, &[0], &id, &[0]].concat();
    Some(RawDocument::from_bytes(&bytes).ok()?.get("").ok()??.into())
}
