//! Functions on bytes: hashes and encodings.

use super::Kind::{Bytes, Int, Text};
use super::call::{Call, Compiled, Outcome, check_size, count, integer, text};
use super::text::selected;
use super::{Function, fallible, infallible};
use crate::cast::hexadecimal_bytes;
use crate::{Error, Value};
use base64::Engine as _;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&base64::alphabet::STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

pub(super) const FUNCTIONS: &[Function] = &[
    fallible("||", &[Bytes, Bytes], Bytes, concatenate).doc("Joins bytes.", r"'\x01'::bytea || '\xff'::bytea"),
    infallible("length", &[Bytes], Int, |call| count(call.bytes(0).len()))
        .doc("The number of bytes.", r"length('\x01ff'::bytea)"),
    infallible("octet_length", &[Bytes], Int, |call| count(call.bytes(0).len())),
    fallible("substring", &[Bytes, Int, Int], Bytes, substring).doc(
        "The bytes from a position on, which counts from 1, or only so many of them.",
        r"substring('\x010203'::bytea FROM 2)",
    ),
    infallible("substring", &[Bytes, Int], Bytes, substring),
    fallible("substr", &[Bytes, Int, Int], Bytes, substring),
    infallible("substr", &[Bytes, Int], Bytes, substring),
    fallible("get_byte", &[Bytes, Int], Int, get_byte)
        .doc("The byte at an index, which counts from 0.", r"get_byte('\x01ff'::bytea, 1)"),
    infallible("md5", &[Text], Text, md5).doc("The MD5 hash in hexadecimal.", "md5('abc')"),
    infallible("md5", &[Bytes], Text, md5),
    infallible("sha256", &[Bytes], Bytes, |call| {
        Ok(Value::bytes(&<sha2::Sha256 as sha2::Digest>::digest(call.bytes(0))))
    })
    .doc("The SHA-256 hash.", "left(encode(sha256(convert_to('abc', 'UTF8')), 'hex'), 16)"),
    fallible("encode", &[Bytes, Text], Text, encode).compiles(&[1], check_format).doc(
        "Writes bytes as `hex` or `base64`. Base64 has a line break after every 76 characters.",
        "encode('abc', 'base64')",
    ),
    fallible("decode", &[Text, Text], Bytes, decode)
        .compiles(&[1], check_format)
        .doc("Reads bytes from `hex` or `base64`.", "decode('YWJj', 'base64')"),
    fallible("convert_to", &[Text, Text], Bytes, |call| Ok(Value::bytes(call.bytes(0))))
        .compiles(&[1], check_encoding)
        .doc("The bytes of a text. The encoding must be `UTF8`.", "convert_to('ö', 'UTF8')"),
    fallible("convert_from", &[Bytes, Text], Text, convert_from)
        .compiles(&[1], check_encoding)
        .doc("The text in bytes. The encoding must be `UTF8`.", r"convert_from('\xc3b6', 'UTF8')"),
];

fn concatenate(call: &Call) -> Outcome {
    check_size(call.bytes(0).len() + call.bytes(1).len())?;
    Ok(Value::bytes(&[call.bytes(0), call.bytes(1)].concat()))
}

fn substring(call: &Call) -> Outcome {
    let (bytes, range) = (call.bytes(0), selected(call)?);
    Ok(Value::bytes(bytes.get(range.start..range.end.min(bytes.len())).unwrap_or_default()))
}

fn get_byte(call: &Call) -> Outcome {
    let byte = usize::try_from(call.int(1)).ok().and_then(|index| call.bytes(0).get(index));
    integer((*byte.ok_or_else(|| Error::new("the index of get_byte is out of range"))?).into())
}

fn md5(call: &Call) -> Outcome {
    text(&hex::encode(<md5::Md5 as md5::Digest>::digest(call.bytes(0))))
}

fn names(call: &Call, name: &str) -> bool {
    call.text(1).eq_ignore_ascii_case(name)
}

fn check_format(call: &Call) -> Result<Compiled, Error> {
    let known = names(call, "hex") || names(call, "base64");
    known.then_some(Compiled::Checked).ok_or_else(|| Error::new("only the formats hex and base64 are supported"))
}

fn check_encoding(call: &Call) -> Result<Compiled, Error> {
    let known = names(call, "UTF8") || names(call, "UTF-8");
    known.then_some(Compiled::Checked).ok_or_else(|| Error::new("only the encoding UTF8 is supported"))
}

fn encode(call: &Call) -> Outcome {
    const BYTES_IN_LINE: usize = 57;
    let bytes = call.bytes(0);
    if names(call, "hex") {
        check_size(2 * bytes.len())?;
        return text(&hex::encode(bytes));
    }
    let mut out = String::new();
    for line in bytes.chunks(BYTES_IN_LINE) {
        BASE64.encode_string(line, &mut out);
        out.push_str(if line.len() == BYTES_IN_LINE { "\n" } else { "" });
        check_size(out.len())?;
    }
    text(&out)
}

fn decode(call: &Call) -> Outcome {
    let bytes = if names(call, "hex") {
        hexadecimal_bytes(call.text(0))
    } else {
        BASE64.decode(String::from_iter(call.text(0).split_ascii_whitespace())).ok()
    };
    Ok(Value::bytes(&bytes.ok_or_else(|| Error::new(format!("the text is not valid {}", call.text(1))))?))
}

fn convert_from(call: &Call) -> Outcome {
    text(str::from_utf8(call.bytes(0)).map_err(|_| Error::new("the bytes are not valid UTF-8"))?)
}
