//! Converts messages of the formats v0 and v1, written by Kafka 0.10.2, to record batches.

use millrace_model::legacy::{Converter, LegacyError, LegacyMessage};
use millrace_model::record::Records;
use millrace_model::{Batch, Compression, Offset, rewrite};

const FIRST: i64 = 1_700_000_000_000;
const LIMIT: usize = 1 << 20;

fn fixture(name: &str) -> Vec<u8> {
    let path = format!("{}/tests/fixtures/kafka-0.10.2-{name}.messages", env!("CARGO_MANIFEST_DIR"));
    std::fs::read(&path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn convert(mut set: &[u8]) -> Result<Vec<Batch>, LegacyError> {
    let (mut converter, mut batches) = (Converter::new(LIMIT), Vec::new());
    while !set.is_empty() {
        converter.push(&LegacyMessage::split_from(&mut set)?, &mut batches)?;
    }
    converter.finish(&mut batches)?;
    Ok(batches)
}

type Record = (i64, i64, Option<Vec<u8>>, Option<Vec<u8>>);

fn records(batches: &[Batch]) -> Vec<Record> {
    let mut all = Vec::new();
    for batch in batches {
        batch.check_crc().unwrap();
        let header = batch.header();
        for record in Records::new(&rewrite::plain_records(batch, LIMIT).unwrap(), header.records_count) {
            let record = record.unwrap();
            let offset = header.base_offset.plus(record.offset_delta().into()).get();
            let stamped = header.attributes.is_log_append_time();
            let own = header.base_timestamp.plus_ms(record.timestamp_delta());
            let timestamp = if stamped { header.max_timestamp } else { own };
            let owned = |bytes: Option<&[u8]>| bytes.map(<[u8]>::to_vec);
            all.push((offset, timestamp.get(), owned(record.key()), owned(record.value())));
        }
    }
    all
}

fn expected(timestamps: [i64; 4]) -> Vec<Record> {
    let some = |text: &str| Some(text.as_bytes().to_vec());
    let [a, b, c, d] = timestamps;
    vec![
        (1000, a, some("k0"), some("v0")),
        (1001, b, None, some("v1")),
        (1004, c, some("k2"), None),
        (1005, d, some("k0"), Some(vec![b'x'; 300])),
    ]
}

#[test]
fn messages_of_old_formats_keep_offsets_gaps_timestamps_and_codec() {
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        for (version, timestamps) in [("v0", [-1; 4]), ("v1", [FIRST, FIRST + 5, FIRST - 3, FIRST + 7])] {
            let batches = convert(&fixture(&format!("{version}-{codec}"))).unwrap();
            assert_eq!(records(&batches), expected(timestamps), "{version} {codec}");
            let [batch] = &batches[..] else { panic!("{} batches of {version} {codec}", batches.len()) };
            let header = batch.header();
            assert_eq!(Compression::of(header.attributes), Ok(codec));
            assert_eq!((header.base_offset, header.last_offset()), (Offset::new(1000), Offset::new(1005)));
            assert_eq!(header.max_timestamp.get(), timestamps.into_iter().max().unwrap());
            assert!(!header.producer_id.is_some() && !header.attributes.is_log_append_time());
        }
    }
}

#[test]
fn messages_with_log_append_time_keep_it() {
    for codec in [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4] {
        let batches = convert(&fixture(&format!("v1-{codec}-stamped"))).unwrap();
        assert_eq!(records(&batches), expected([FIRST + 99; 4]), "{codec}");
        assert!(batches.iter().all(|batch| batch.header().attributes.is_log_append_time()));
    }
}

/// Encodes a message.
fn message(offset: i64, magic: u8, attributes: u8, timestamp: i64, value: &[u8]) -> Vec<u8> {
    let mut body = vec![magic, attributes];
    if magic == 1 {
        body.extend(timestamp.to_be_bytes());
    }
    body.extend((-1_i32).to_be_bytes());
    body.extend(i32::try_from(value.len()).unwrap().to_be_bytes());
    body.extend(value);
    let mut bytes = offset.to_be_bytes().to_vec();
    bytes.extend(i32::try_from(body.len() + 4).unwrap().to_be_bytes());
    bytes.extend(crc32fast::hash(&body).to_be_bytes());
    bytes.extend(body);
    bytes
}

#[test]
fn messages_that_cannot_share_a_batch_get_batches_of_their_own() {
    const STAMPED: u8 = 8;
    let far = i64::from(i32::MAX) + 20;
    let set = [
        message(3, 0, 0, -1, b"a"),
        message(4, 1, 0, FIRST, b"b"),
        message(5, 1, STAMPED, FIRST + 1, b"c"),
        message(6, 1, STAMPED, FIRST + 1, b"d"),
        message(7, 1, STAMPED, FIRST + 2, b"e"),
        message(far, 1, STAMPED, FIRST + 2, b"f"),
        message(far + 1, 1, 0, FIRST, &vec![b'g'; 70_000]),
        message(far + 2, 1, 0, FIRST, b"h"),
    ];
    let batches = convert(&set.concat()).unwrap();
    let found: Vec<_> = records(&batches).into_iter().map(|(offset, timestamp, ..)| (offset, timestamp)).collect();
    let stamps = [-1, FIRST, FIRST + 1, FIRST + 1, FIRST + 2, FIRST + 2, FIRST, FIRST];
    assert_eq!(found, [3, 4, 5, 6, 7, far, far + 1, far + 2].into_iter().zip(stamps).collect::<Vec<_>>());
    let counts: Vec<_> = batches.iter().map(|batch| batch.header().records_count).collect();
    assert_eq!(counts, [1, 1, 2, 1, 1, 1, 1]);
}

#[test]
fn damaged_messages_are_rejected() {
    let good = fixture("v1-none");
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        // The checksum does not cover the offset and itself.
        let converted = convert(&bad);
        assert!(converted.is_err() || converted.unwrap() != convert(&good).unwrap(), "byte {at}");
        assert!(convert(&good[..at]).is_err() || [0, 38, 74, 110].contains(&at), "cut at {at}");
    }
    let nested = message(9, 1, 1, FIRST, &fixture("v1-gzip"));
    assert!(matches!(convert(&nested), Err(LegacyError::Codec(_))), "a set that is not compressed");
    let early = message(1, 1, 0, FIRST, b"x");
    assert!(matches!(convert(&[message(2, 1, 0, FIRST, b"x"), early].concat()), Err(LegacyError::Field { .. })));
    let batch = millrace_model::BatchBuilder::new().build().unwrap();
    assert_eq!(convert(batch.bytes()), Err(LegacyError::Magic(2)));
}
