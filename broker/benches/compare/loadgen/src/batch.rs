//! Record batches, format version 2.

use crate::wire::{Dec, Put, Res};
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use std::io::Write;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

/// Bytes of a batch before its records.
pub const HEADER: usize = 61;
/// The checksum covers what follows this position.
const CRC_FROM: usize = 21;
const LZ4: i16 = 3;
/// A bit in the low byte of the attributes.
const CONTROL: u8 = 0x20;

pub struct Batch {
    pub bytes: Vec<u8>,
    pub records: u64,
    /// Bytes of the records' values.
    pub payload: u64,
}

/// A batch of records without keys and headers.
pub fn encode(values: &[Vec<u8>], lz4: bool) -> Res<Batch> {
    encode_with_keys(&[], values, lz4)
}

/// A batch of records without headers. Those beyond the end of `keys` have no key.
pub fn encode_with_keys(keys: &[Vec<u8>], values: &[Vec<u8>], lz4: bool) -> Res<Batch> {
    let mut records = Vec::new();
    for (i, value) in values.iter().enumerate() {
        let mut record = Vec::with_capacity(value.len() + 16);
        record.i8(0); // attributes
        put_varint(&mut record, 0); // timestamp, relative
        put_varint(&mut record, i as i64); // offset, relative
        put_varint(&mut record, keys.get(i).map_or(-1, |key| key.len() as i64));
        record.extend(keys.get(i).into_iter().flatten());
        put_varint(&mut record, value.len() as i64);
        record.extend_from_slice(value);
        put_varint(&mut record, 0); // no headers
        put_varint(&mut records, record.len() as i64);
        records.extend_from_slice(&record);
    }
    if lz4 {
        records = compress(&records)?;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let mut b = Vec::with_capacity(HEADER + records.len());
    b.i64(0); // base offset, which the server assigns
    b.i32((HEADER - 12 + records.len()) as i32);
    b.i32(-1); // partition leader epoch
    b.i8(2); // format version
    b.i32(0); // checksum, below
    b.i16(if lz4 { LZ4 } else { 0 });
    b.i32(values.len() as i32 - 1); // last offset, relative
    b.i64(now); // first timestamp
    b.i64(now); // largest timestamp
    b.i64(-1); // producer id
    b.i16(-1); // producer epoch
    b.i32(-1); // sequence
    b.i32(values.len() as i32);
    b.extend_from_slice(&records);
    let crc = crc32c::crc32c(&b[CRC_FROM..]);
    b[CRC_FROM - 4..CRC_FROM].copy_from_slice(&crc.to_be_bytes());
    let payload = values.iter().map(|v| v.len() as u64).sum();
    Ok(Batch { bytes: b, records: values.len() as u64, payload })
}

/// A batch that takes up to `limit` bytes before compression, of records of
/// `size` bytes of text that LZ4 shrinks to about half.
pub fn encode_sample(size: usize, limit: usize, lz4: bool, seed: u64) -> Res<Batch> {
    // 61 bytes of header, and per record up to 12 bytes around the value.
    let count = limit.saturating_sub(HEADER) / (size + 12);
    let mut random = Random(seed);
    let values: Vec<Vec<u8>> = (0..count.max(1)).map(|_| random.text(size)).collect();
    encode(&values, lz4)
}

/// A batch with a record for each number, which is its key. The value is a JSON object of `size` bytes, or as few as it
/// needs, with the fields `id`, `odd` and `text`.
pub fn encode_numbered(numbers: Range<u64>, size: usize) -> Res<Batch> {
    let value = |number: u64| {
        let mut value = format!(r#"{{"id":{number},"odd":{},"text":""#, number % 2 == 1).into_bytes();
        value.resize(size.saturating_sub(2).max(value.len()), b'.');
        value.extend_from_slice(br#""}"#);
        value
    };
    let keys: Vec<_> = numbers.clone().map(|number| format!("{number:016}").into_bytes()).collect();
    encode_with_keys(&keys, &numbers.map(value).collect::<Vec<_>>(), false)
}

/// LZ4 frames as Kafka clients write them: independent blocks of 64 KB.
fn compress(data: &[u8]) -> Res<Vec<u8>> {
    let info = FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(data)?;
    // Without this, a frame of one block gets a content size.
    encoder.flush()?;
    Ok(encoder.finish()?)
}

pub fn put_varint(out: &mut Vec<u8>, v: i64) {
    let mut z = ((v << 1) ^ (v >> 63)) as u64;
    while z >= 0x80 {
        out.push(z as u8 | 0x80);
        z >>= 7;
    }
    out.push(z as u8);
}

/// xorshift64: the same data in every run.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn text(&mut self, size: usize) -> Vec<u8> {
        let mut text = Vec::with_capacity(size + 32);
        while text.len() < size {
            let r = self.next();
            let _ = write!(text, "\"key{}\":\"{:06x}\",", r & 15, (r >> 8) & 0xff_ffff);
        }
        text.truncate(size);
        text
    }
}

// ---- reading ----

/// A whole batch within fetched data.
pub struct View<'a> {
    bytes: &'a [u8],
}

impl<'a> View<'a> {
    /// Takes the next batch off `data`; `None` at the end or where only part
    /// of a batch is left, which is how fetch responses may end.
    pub fn next(data: &mut &'a [u8]) -> Res<Option<View<'a>>> {
        if data.len() < HEADER {
            return Ok(None);
        }
        let mut d = Dec(&data[8..12]);
        let size = d.i32()?;
        if size < (HEADER - 12) as i32 || data[16] != 2 {
            return Err(format!("batch of size {size} in format {}", data[16]).into());
        }
        let size = size as usize + 12;
        if data.len() < size {
            return Ok(None);
        }
        let (bytes, rest) = data.split_at(size);
        *data = rest;
        Ok(Some(View { bytes }))
    }

    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    pub fn records(&self) -> Res<i32> {
        Dec(&self.bytes[57..]).i32()
    }

    /// Returns true for a batch that the server has written for itself, such as the marker of a transaction.
    pub fn is_control(&self) -> bool {
        self.bytes[CRC_FROM + 1] & CONTROL != 0
    }

    /// The offset after the batch's last record.
    pub fn next_offset(&self) -> Res<i64> {
        let base = Dec(self.bytes).i64()?;
        let last = Dec(&self.bytes[23..]).i32()?;
        Ok(base.wrapping_add(last as i64).wrapping_add(1))
    }

    pub fn crc_ok(&self) -> bool {
        let crc = crc32c::crc32c(&self.bytes[CRC_FROM..]);
        self.bytes[CRC_FROM - 4..CRC_FROM] == crc.to_be_bytes()
    }

    /// Calls `each` with the value of every record of an uncompressed batch.
    pub fn values(&self, mut each: impl FnMut(&[u8])) -> Res<()> {
        let mut d = Dec(&self.bytes[HEADER..]);
        for _ in 0..self.records()? {
            let size = d.varint()?;
            let mut r = Dec(d.bytes(usize::try_from(size)?)?);
            r.i8()?; // attributes
            r.varint()?; // timestamp
            r.varint()?; // offset
            let key = r.varint()?;
            r.bytes(key.max(0) as usize)?;
            let value = r.varint()?;
            each(r.bytes(value.max(0) as usize)?);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_come_back_as_written() -> Res<()> {
        let values = [vec![1; 3], vec![], vec![7; 300]];
        let batch = encode(&values, false)?;
        let mut two_and_a_half = [&batch.bytes[..], &batch.bytes, &batch.bytes[..70]].concat();
        let mut data = &two_and_a_half[..];
        for _ in 0..2 {
            let view = View::next(&mut data)?.ok_or("no batch")?;
            let mut seen = Vec::new();
            view.values(|v| seen.push(v.to_vec()))?;
            assert_eq!(seen, values);
            assert_eq!((view.records()?, view.next_offset()?, view.crc_ok()), (3, 3, true));
        }
        assert!(View::next(&mut data)?.is_none());

        two_and_a_half[80] ^= 1;
        assert!(!View::next(&mut &two_and_a_half[..])?.ok_or("no batch")?.crc_ok());
        two_and_a_half[8..12].copy_from_slice(&(-5i32).to_be_bytes());
        assert!(View::next(&mut &two_and_a_half[..]).is_err());
        Ok(())
    }

    #[test]
    fn numbered_records_are_json_of_the_given_size() -> Res<()> {
        let batch = encode_numbered(9..11, 32)?;
        let mut seen = Vec::new();
        View::next(&mut &batch.bytes[..])?.ok_or("no batch")?.values(|v| seen.push(v.to_vec()))?;
        assert_eq!(seen, [br#"{"id":9,"odd":true,"text":"..."}"#, br#"{"id":10,"odd":false,"text":"."}"#]);
        Ok(())
    }

    #[test]
    fn samples_fit_and_shrink() -> Res<()> {
        for (size, limit) in [(100, 1200), (1000, 65536), (1000, 1 << 20)] {
            let plain = encode_sample(size, limit, false, 1)?;
            assert!(plain.bytes.len() <= limit && plain.bytes.len() > limit / 10 * 9);
            assert_eq!(plain.payload, plain.records * size as u64);
            assert!(encode_sample(size, limit, true, 1)?.bytes.len() < plain.bytes.len());
        }
        Ok(())
    }

    #[test]
    fn varints_come_back() -> Res<()> {
        for v in [0, -1, 1, 63, 64, -64, -65, 300, i64::MAX, i64::MIN] {
            let mut out = Vec::new();
            put_varint(&mut out, v);
            assert_eq!(Dec(&out).varint()?, v);
        }
        assert!(Dec(&[0xff; 11]).varint().is_err());
        Ok(())
    }
}
