//! The fuzz targets, one function for each decoder. `main.rs` runs them as a test with a limited
//! number of rounds, and `broker/fuzz` runs them with libFuzzer.
//!
//! A target panics if a decoder breaks a guarantee: data that a decoder accepts
//! must be the same after it is encoded and decoded again, and no output exceeds
//! its limit.

use bytes::Bytes;
use millrace_model::batch::{CRC_AT, CRC_FROM, HEADER_LEN, crc};
use millrace_model::builder::Section;
use millrace_model::codec::{compress, decompress};
use millrace_model::legacy::{Converter, ENTRY_PREFIX, LegacyMessage, entry_len};
use millrace_model::record::encode::{self, RecordParts};
use millrace_model::record::{RecordView, Records};
use millrace_model::validate::{self, Rules};
use millrace_model::{Batch, BatchHeader, Compression, Timestamp, rewrite};

/// The limit for decompressed data in bytes.
const LIMIT: usize = 1 << 20;

/// The name and the function of a target.
pub type Target = (&'static str, fn(&[u8]));

/// All targets.
pub const ALL: [Target; 4] = [("batches", batches), ("records", records), ("codecs", codecs), ("messages", messages)];

/// Fuzzes a sequence of batches, as in a produce request or a segment file.
pub fn batches(data: &[u8]) {
    for batch in Batch::all(Bytes::copy_from_slice(data)).map_while(Result::ok) {
        let _ = validate::batch(&batch, &Rules::default(), Timestamp::new(0));
        one_batch(&with_right_crc(&batch));
    }
}

/// Fuzzes a sequence of messages of the formats v0 and v1, as in a segment of Kafka 0.10.
pub fn messages(data: &[u8]) {
    let mut set = data.to_vec();
    // Mutated bytes almost never have the correct checksum, so it is set.
    let mut at = 0;
    while let Some(len) = set.get(at..).and_then(<[u8]>::first_chunk).and_then(|prefix| entry_len(prefix).ok()) {
        let Some(message) = set.get_mut(at..at.saturating_add(len)) else { break };
        let sum = crc32fast::hash(&message[ENTRY_PREFIX - 1..]);
        message[12..16].copy_from_slice(&sum.to_be_bytes());
        at += len;
    }
    let (mut left, mut converter, mut batches) = (&set[..], Converter::new(LIMIT), Vec::new());
    while let Ok(message) = LegacyMessage::split_from(&mut left) {
        assert!(message.offset.get() >= 0 && message.key.unwrap_or_default().len() < set.len());
        if converter.push(&message, &mut batches).is_err() {
            break;
        }
    }
    let _ = converter.finish(&mut batches);
    for batch in batches {
        batch.check_crc().expect("a converted batch has the right checksum");
        let header = batch.header();
        let plain =
            rewrite::plain_records(&batch, 2 * LIMIT + set.len() * 2).expect("a converted batch can be decompressed");
        let records: Result<Vec<_>, _> = Records::new(&plain, header.records_count).collect();
        let records = records.expect("a converted batch has well-formed records");
        assert_eq!(records.first().map(RecordView::offset_delta), Some(0));
        assert_eq!(records.last().map(RecordView::offset_delta), Some(header.last_offset_delta));
        assert!(records.is_sorted_by(|a, b| a.offset_delta() < b.offset_delta()));
    }
}

/// Sets the correct checksum. Mutated bytes almost never have it, and would not be
/// decoded further without it.
fn with_right_crc(batch: &Batch) -> Batch {
    let mut bytes = batch.bytes().to_vec();
    let sum = crc(&bytes[CRC_FROM..]);
    bytes[CRC_AT..CRC_FROM].copy_from_slice(&sum.to_be_bytes());
    Batch::split_from(&mut bytes.into()).expect("only the checksum changed")
}

fn one_batch(batch: &Batch) {
    let header = batch.header();
    assert_eq!(header.encode()[..], batch.bytes()[..HEADER_LEN], "an encoded header is the same as the parsed one");
    let rules = Rules { open_compressed: true, keys_required: true, decompressed_limit: LIMIT, ..Rules::default() };
    let valid = validate::batch(batch, &rules, Timestamp::new(0)).is_ok();
    let stamped = rewrite::stamp_log_append_time(batch.clone(), Timestamp::new(7));
    stamped.check_crc().expect("a stamped batch has the right checksum");
    assert_eq!(stamped.records_section(), batch.records_section());

    let Ok(plain) = rewrite::plain_records(batch, LIMIT) else {
        assert!(!valid, "a valid batch can be decompressed");
        return;
    };
    assert!(plain.len() <= LIMIT.max(batch.bytes().len()));
    let mut section = Section::default();
    let mut well_formed = true;
    for record in Records::new(&plain, header.records_count) {
        match record {
            Ok(record) => section.copy(&record).expect("the section is not full"),
            Err(_) => well_formed = false,
        }
    }
    assert!(well_formed || !valid, "the records of a valid batch are well formed");
    if well_formed {
        same_records(header, &plain, section);
    }
}

fn same_records(header: &BatchHeader, plain: &[u8], section: Section) {
    assert_eq!(section.records(), plain);
    let again = rewrite::replace_records(header, section, Compression::Lz4, None).expect("it is small");
    assert_eq!(again.header().records_count, header.records_count);
    assert_eq!(again.header().last_offset_delta, header.last_offset_delta);
    assert_eq!(rewrite::plain_records(&again, LIMIT.max(plain.len())).expect("it was just compressed"), plain);
}

/// Fuzzes uncompressed records. The first four bytes are the records count.
pub fn records(data: &[u8]) {
    let Some((count, section)) = data.split_first_chunk() else { return };
    // Nearly all random counts are too large for the bytes, so a small one is tried too.
    for count in [i32::from_be_bytes(*count), i32::from(count[3])] {
        let mut read = 0;
        for record in Records::new(section, count).map_while(Result::ok) {
            one_record(&record);
            read += 1;
        }
        assert!(read <= count.max(0));
    }
}

fn one_record(record: &RecordView<'_>) {
    let pairs: Vec<_> = record.headers().iter().map(|header| (header.key, header.value)).collect();
    assert_eq!(pairs.len(), record.headers().len());
    let parts = RecordParts {
        offset_delta: record.offset_delta(),
        timestamp_delta: record.timestamp_delta(),
        key: record.key(),
        value: record.value(),
        headers: encode::HeaderSource::Pairs(&pairs),
    };
    let mut out = Vec::new();
    encode::record(&mut out, &parts).expect("it was one record's length");
    assert_eq!(out.len(), encode::encoded_len(&parts));
    let again = Records::new(&out, 1).next().expect("one was written").expect("it is well formed");
    assert_eq!((again.offset_delta(), again.timestamp_delta()), (record.offset_delta(), record.timestamp_delta()));
    assert_eq!((again.key(), again.value()), (record.key(), record.value()));
    assert!(again.headers().iter().map(|header| (header.key, header.value)).eq(pairs));
}

/// Fuzzes compressed data. The first byte selects the codec.
pub fn codecs(data: &[u8]) {
    let Some((choice, data)) = data.split_first() else { return };
    let codec = Compression::ALL[usize::from(*choice) % Compression::ALL.len()];
    let mut out = b"before".to_vec();
    if decompress(codec, data, LIMIT, &mut out).is_err() {
        assert_eq!(out, b"before");
        return;
    }
    let decompressed = out.strip_prefix(b"before").expect("it was appended");
    assert!(decompressed.len() <= LIMIT);
    let mut compressed = Vec::new();
    compress(codec, None, decompressed, &mut compressed).expect("it compresses");
    let mut again = Vec::new();
    decompress(codec, &compressed, decompressed.len(), &mut again).expect("it was just compressed");
    assert_eq!(again, decompressed);
}
