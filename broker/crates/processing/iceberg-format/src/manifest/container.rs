//! Avro's object container files: a header with the schema, and compressed blocks of records.

use super::avro::block_codec;
use crate::error::read_at_most;
use millrace_schema::avro::{Input, write_length, write_prefixed};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::Write;

pub type Failure = Box<dyn std::error::Error>;

const MAGIC: &[u8] = b"Obj\x01";
/// Manifests are never split, so no reader searches for the marker, and it need not be random.
const SYNC_MARKER: [u8; 16] = 0x9c41_e7b2_5d08_4fa3_b6d9_13f0_7a2e_c585_u128.to_be_bytes();
/// The JSON of the records that are written as one block.
const BLOCK_JSON_BYTES: usize = 256 << 10;
/// The limit for all blocks of a file, uncompressed. Engines aim for manifests of 8 MiB, compressed.
const MAX_EXPANDED_BYTES: usize = 256 << 20;
const ENDS_EARLY: &str = "it ends too early";

/// Returns a file with records that are given as JSON, with the fields named by id.
pub fn write(
    schema: Value,
    properties: &[(&str, String)],
    records: &mut dyn Iterator<Item = Result<Vec<u8>, Failure>>,
) -> Result<Vec<u8>, Failure> {
    let mut file = MAGIC.to_vec();
    let own = [("avro.schema", schema.to_string()), ("avro.codec", "deflate".into())];
    write_length(own.len() + properties.len(), &mut file);
    for (name, value) in own.iter().chain(properties) {
        write_prefixed(name.as_bytes(), &mut file);
        write_prefixed(value.as_bytes(), &mut file);
    }
    file.push(0);
    file.extend_from_slice(&SYNC_MARKER);
    let (codec, mut records, mut json) = (block_codec(schema)?, records.peekable(), Vec::new());
    while let Some(record) = records.next() {
        json.push(if json.is_empty() { b'[' } else { b',' });
        json.extend_from_slice(&record?);
        if json.len() >= BLOCK_JSON_BYTES || records.peek().is_none() {
            json.push(b']');
            let mut array = Vec::new();
            codec.encode(codec.root(&[])?, &std::mem::take(&mut json), None, &mut array)?;
            write_block(&array, &mut file)?;
        }
    }
    Ok(file)
}

/// An encoded array is the count, the records and a zero.
fn write_block(array: &[u8], file: &mut Vec<u8>) -> Result<(), Failure> {
    let mut array = Input(array);
    write_length(array.length()?, file);
    let mut deflated = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::new(2));
    deflated.write_all(array.0.strip_suffix(&[0]).ok_or(ENDS_EARLY)?)?;
    write_prefixed(&deflated.finish()?, file);
    file.extend_from_slice(&SYNC_MARKER);
    Ok(())
}

/// Calls a function with the JSON array of the records of each block, with the fields named by id.
pub fn read(file: &[u8], on_block: &mut dyn FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
    let mut input = Input(file.strip_prefix(MAGIC).ok_or("it is not an Avro file")?);
    let header = read_header(&mut input)?;
    let marker = input.take(SYNC_MARKER.len())?;
    let codec = block_codec(serde_json::from_slice(header.get("avro.schema").ok_or("it has no schema")?)?)?;
    let compression = header.get("avro.codec").copied().unwrap_or(b"null");
    let mut allowed = MAX_EXPANDED_BYTES;
    while !input.0.is_empty() {
        let count = input.length()?;
        let block = input.prefixed()?;
        input.0 = input.0.strip_prefix(marker).ok_or("a block does not end with the marker")?;
        let records = decompress(compression, block, allowed.min(millrace_schema::limits::JSON_BYTES))?;
        allowed -= records.len();
        let (mut array, mut json) = (Vec::new(), Vec::new());
        write_length(count, &mut array);
        array.extend(records);
        array.extend((count > 0).then_some(0));
        codec.decode(codec.root(&[])?, &array, &mut json)?;
        on_block(&json)?;
    }
    Ok(())
}

fn read_header<'a>(input: &mut Input<'a>) -> Result<BTreeMap<&'a str, &'a [u8]>, Failure> {
    let mut header = BTreeMap::new();
    loop {
        let count = input.long()?;
        if count == 0 {
            return Ok(header);
        }
        if count < 0 {
            let _size = input.long()?;
        }
        for _ in 0..count.unsigned_abs() {
            header.insert(str::from_utf8(input.prefixed()?)?, input.prefixed()?);
        }
    }
}

fn decompress(codec: &[u8], mut block: &[u8], limit: usize) -> Result<Vec<u8>, Failure> {
    match codec {
        b"null" => Ok(read_at_most(&mut block, limit)?),
        b"deflate" => Ok(read_at_most(&mut flate2::bufread::DeflateDecoder::new(block), limit)?),
        b"zstandard" | b"zstd" => Ok(read_at_most(&mut zstd::Decoder::with_buffer(block)?, limit)?),
        b"snappy" => {
            let (block, checksum) = block.split_last_chunk().ok_or(ENDS_EARLY)?;
            if snap::raw::decompress_len(block)? > limit {
                return Err(format!("it expands to more than {limit} bytes").into());
            }
            let records = snap::raw::Decoder::new().decompress_vec(block)?;
            let is_intact = crc32fast::hash(&records) == u32::from_be_bytes(*checksum);
            if is_intact { Ok(records) } else { Err("a block has the wrong checksum".into()) }
        }
        other => Err(format!("its codec `{}` is not deflate, snappy or zstandard", other.escape_ascii()).into()),
    }
}
