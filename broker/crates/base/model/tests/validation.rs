//! Tests of the rules for produced batches.

use millrace_model::batch::{Attributes, BatchError};
use millrace_model::builder::Section;
use millrace_model::codec::CodecError;
use millrace_model::record::encode::{self, HeaderSource, RecordParts};
use millrace_model::record::{RecordView, Records};
use millrace_model::validate::{self, Checked, Fault, Invalid, MOST_FAULTS, RecordFault, Rules, TimestampType};
use millrace_model::{
    Batch, BatchBuilder, BatchHeader, Compression, Offset, ProducerEpoch, ProducerId, Timestamp, rewrite,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::Index;

const NOW: Timestamp = Timestamp::new(1_700_000_000_000);
const HOUR: i64 = 3_600_000;

fn batch_of(codec: Compression, records: &[(i64, Option<&[u8]>)]) -> Batch {
    let mut builder = BatchBuilder::new().compression(codec, None);
    for (timestamp, key) in records {
        builder.append(Timestamp::new(*timestamp), *key, Some(b"value"), HeaderSource::None).unwrap();
    }
    builder.build().unwrap()
}

/// Changes the header of a batch and updates the checksum.
fn with_header(batch: &Batch, change: impl FnOnce(&mut BatchHeader)) -> Batch {
    let mut header = *batch.header();
    change(&mut header);
    let mut bytes = batch.bytes().to_vec();
    bytes[..61].copy_from_slice(&header.encode());
    let crc = millrace_model::batch::crc(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    Batch::split_from(&mut bytes.into()).unwrap()
}

fn check(batch: &Batch, rules: &Rules) -> Result<Checked, Invalid> {
    validate::batch(batch, rules, NOW)
}

fn faults(result: Result<Checked, Invalid>) -> Vec<RecordFault> {
    match result {
        Err(Invalid::Faults { faults, total }) => {
            assert_eq!(faults.len(), total);
            faults
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn good_batches_pass_with_every_codec() {
    for codec in Compression::ALL {
        let batch = batch_of(codec, &[(NOW.get(), None), (NOW.get() - 5, Some(b"k"))]);
        for rules in [Rules::default(), Rules { open_compressed: true, ..Rules::default() }] {
            assert_eq!(check(&batch, &rules), Ok(Checked { restamp: None }));
        }
    }
}

#[test]
fn a_batch_with_a_wrong_checksum_is_corrupt() {
    let batch = batch_of(Compression::None, &[(NOW.get(), None)]);
    let mut bytes = batch.bytes().to_vec();
    *bytes.last_mut().unwrap() ^= 1;
    let damaged = Batch::split_from(&mut bytes.into()).unwrap();
    assert!(matches!(check(&damaged, &Rules::default()), Err(Invalid::Corrupt(BatchError::Crc { .. }))));
}

#[test]
fn headers_that_a_producer_must_not_write_are_rejected() {
    let good = batch_of(Compression::None, &[(NOW.get(), None), (NOW.get(), None)]);
    let refused = |change: fn(&mut BatchHeader)| match check(&with_header(&good, change), &Rules::default()) {
        Err(Invalid::Header { field, .. }) => field,
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(|h| h.base_offset = Offset::new(7)), "base offset");
    assert_eq!(refused(|h| h.records_count = 0), "records count");
    assert_eq!(refused(|h| h.records_count = 3), "last offset delta (it must be the records count minus 1)");
    assert_eq!(refused(|h| h.last_offset_delta = i32::MAX), "last offset delta (it must be the records count minus 1)");
    assert_eq!(
        refused(|h| h.attributes = h.attributes.with_control(true)),
        "attributes (only brokers write control batches)"
    );
    assert_eq!(refused(|h| h.producer_id = ProducerId::new(1)), "base sequence (it is required with a producer id)");
    let unknown = with_header(&good, |h| h.attributes = Attributes::new(6));
    assert_eq!(check(&unknown, &Rules::default()), Err(Invalid::Codec(CodecError::Unknown(6))));
    let idempotent = with_header(&good, |h| {
        h.producer_id = ProducerId::new(1);
        h.producer_epoch = ProducerEpoch::new(0);
        h.base_sequence = 0;
    });
    assert!(check(&idempotent, &Rules::default()).is_ok());
}

#[test]
fn batches_with_a_wrong_records_count_are_rejected() {
    let good = batch_of(Compression::None, &[(NOW.get(), None), (NOW.get(), None)]);
    let more = with_header(&good, |h| (h.records_count, h.last_offset_delta) = (3, 2));
    assert!(matches!(check(&more, &Rules::default()), Err(Invalid::Records(_))));
    let fewer = with_header(&good, |h| (h.records_count, h.last_offset_delta) = (1, 0));
    assert!(matches!(check(&fewer, &Rules::default()), Err(Invalid::Records(_))));
}

#[test]
fn offset_deltas_must_count_from_zero() {
    for codec in Compression::ALL {
        let good = batch_of(codec, &[(NOW.get(), None), (NOW.get(), None)]);
        let mut section = Section::default();
        for offset_delta in [0, 5] {
            let (key, value, headers) = (None, None, HeaderSource::None);
            section.push(&RecordParts { offset_delta, timestamp_delta: 0, key, value, headers }).unwrap();
        }
        let gap = rewrite::replace_records(good.header(), section, codec, None).unwrap();
        let rules = Rules { open_compressed: true, ..Rules::default() };
        let expected = [RecordFault { index: 1, why: Fault::OffsetDelta { found: 5 } }];
        assert_eq!(faults(check(&gap, &rules)), expected);
    }
}

#[test]
fn records_without_a_key_are_rejected_and_listed_for_a_compacted_topic() {
    for codec in Compression::ALL {
        let batch = batch_of(codec, &[(NOW.get(), None), (NOW.get(), Some(b"")), (NOW.get(), None)]);
        let rules = Rules { keys_required: true, ..Rules::default() };
        let refused = check(&batch, &rules);
        assert!(!refused.as_ref().unwrap_err().is_timestamp());
        let expected = [0, 2].map(|index| RecordFault { index, why: Fault::NoKey });
        assert_eq!(faults(refused), expected);
    }
}

#[test]
fn records_with_timestamps_out_of_bounds_are_rejected_and_listed() {
    let rules = Rules { before_max_ms: HOUR, after_max_ms: 2 * HOUR, ..Rules::default() };
    let (earliest, latest) = (NOW.plus_ms(-HOUR), NOW.plus_ms(2 * HOUR));
    for codec in Compression::ALL {
        let within = batch_of(codec, &[(earliest.get(), None), (latest.get(), None), (-1, None)]);
        assert!(check(&within, &rules).is_ok());
        let early = earliest.plus_ms(-1);
        let late = latest.plus_ms(1);
        let out = batch_of(codec, &[(NOW.get(), None), (early.get(), None), (late.get(), None)]);
        let refused = check(&out, &rules);
        assert!(refused.as_ref().unwrap_err().is_timestamp());
        let why = |timestamp| Fault::Timestamp { timestamp, earliest, latest };
        let expected = [RecordFault { index: 1, why: why(early) }, RecordFault { index: 2, why: why(late) }];
        assert_eq!(faults(refused), expected);
        // With LogAppendTime, the producer's timestamps are not checked.
        let stamped = Rules { timestamp_type: TimestampType::LogAppendTime, ..rules.clone() };
        assert_eq!(check(&out, &stamped), Ok(Checked { restamp: None }));
    }
}

#[test]
fn by_default_old_timestamps_are_accepted() {
    let batch = batch_of(Compression::Zstd, &[(0, None), (i64::MIN / 2, None)]);
    assert!(check(&batch, &Rules::default()).is_ok());
    let open = Rules { open_compressed: true, after_max_ms: i64::MAX, ..Rules::default() };
    assert!(check(&batch, &open).is_ok());
}

#[test]
fn a_wrong_largest_timestamp_is_corrected() {
    let batch = batch_of(Compression::None, &[(NOW.get(), None), (NOW.get() + 7, None)]);
    let lying = with_header(&batch, |h| h.max_timestamp = NOW.plus_ms(1_000_000_000));
    let checked = check(&lying, &Rules::default()).unwrap();
    assert_eq!(checked.restamp, Some(NOW.plus_ms(7)));
    assert_eq!(rewrite::stamp_create_time(lying, NOW.plus_ms(7)), batch);
}

#[test]
fn a_compressed_batch_whose_header_has_no_largest_timestamp_is_read() {
    let unset = |later| {
        let batch = batch_of(Compression::Lz4, &[(NOW.get(), None), (NOW.get() + later, None)]);
        check(&with_header(&batch, |h| h.max_timestamp = Timestamp::NONE), &Rules::default())
    };
    assert_eq!(unset(7).unwrap().restamp, Some(NOW.plus_ms(7)));
    assert_eq!(faults(unset(2 * HOUR)).len(), 1);
}

#[test]
fn a_producer_cannot_set_log_append_time() {
    let batch = batch_of(Compression::None, &[(NOW.get() - 9, None), (NOW.get(), None)]);
    let claimed = with_header(&batch, |h| h.attributes = h.attributes.with_log_append_time(true));
    // As in Kafka, the flag is cleared on a topic with CreateTime…
    let checked = check(&claimed, &Rules::default()).unwrap();
    assert_eq!(checked.restamp, Some(NOW));
    assert_eq!(rewrite::stamp_create_time(claimed.clone(), NOW), batch);
    // …and rejected on a topic with LogAppendTime.
    let rules = Rules { timestamp_type: TimestampType::LogAppendTime, ..Rules::default() };
    let refused = check(&claimed, &rules);
    assert!(refused.as_ref().unwrap_err().is_timestamp());
    assert_eq!(faults(refused), [0, 1].map(|index| RecordFault { index, why: Fault::TimestampType }));
}

#[test]
fn only_the_first_invalid_records_are_listed_but_all_are_counted() {
    let records = vec![(NOW.get(), None); MOST_FAULTS + 500];
    let rules = Rules { keys_required: true, ..Rules::default() };
    match check(&batch_of(Compression::Lz4, &records), &rules) {
        Err(Invalid::Faults { faults, total }) => {
            assert_eq!((faults.len(), total), (MOST_FAULTS, MOST_FAULTS + 500));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_batch_that_decompresses_to_more_than_the_limit_is_rejected() {
    let batch = batch_of(Compression::Gzip, &vec![(NOW.get(), Some(&b"key"[..])); 5000]);
    let rules = Rules { open_compressed: true, decompressed_limit: 1000, ..Rules::default() };
    let expected = CodecError::TooLarge { codec: Compression::Gzip, limit: 1000 };
    assert_eq!(check(&batch, &rules), Err(Invalid::Codec(expected)));
}

proptest! {
    /// The smallest and the largest timestamp delta are read by a loop of their own, which must accept exactly what the iterator accepts.
    #[test]
    fn the_fast_check_of_records_agrees_with_the_iterator(
        records in vec((0i64..200, option::of(0usize..200), 0usize..200, 0usize..3), 1..6),
        damage in option::of((any::<Index>(), any::<u8>())),
        missing in -1i32..=1,
    ) {
        let mut section = Vec::new();
        for ((timestamp_delta, key, value, headers), offset_delta) in records.iter().zip(0..) {
            let key = key.map(|length| vec![b'k'; length]);
            let value = vec![b'v'; *value];
            let pairs = vec![(&b"h"[..], None); *headers];
            let parts = RecordParts {
                offset_delta,
                timestamp_delta: *timestamp_delta,
                key: key.as_deref(),
                value: Some(&value),
                headers: HeaderSource::Pairs(&pairs),
            };
            encode::record(&mut section, &parts).unwrap();
        }
        if let Some((at, byte)) = damage {
            *at.get_mut(&mut section) = byte;
        }
        let count = records.len() as i32 - missing;
        let views: Result<Vec<_>, _> = Records::new(&section, count).collect();
        let is_regular = |views: &Vec<RecordView<'_>>| views.iter().map(RecordView::offset_delta).eq(0..count);
        let expected = views.ok().filter(is_regular).and_then(|views| {
            let deltas = || views.iter().map(RecordView::timestamp_delta);
            Some((deltas().min()?, deltas().max()?))
        });
        prop_assert_eq!(Records::new(&section, count).regular_timestamps(), expected);
    }
}

#[test]
fn a_delay_must_end_within_the_retention_after_the_timestamp_of_its_record() {
    let delayed = |age: i64, delay: i64| {
        let (mut builder, due) =
            (BatchBuilder::new().compression(Compression::Lz4, None), NOW.plus_ms(delay).to_string());
        let headers = [(&b"millrace.deliver-at"[..], Some(due.as_bytes()))];
        builder.append(NOW.plus_ms(-age), None, None, HeaderSource::Pairs(&headers)).unwrap();
        builder.build().unwrap()
    };
    let rules = Rules { retention_ms: Some(7 * HOUR), open_compressed: true, ..Rules::default() };
    for (age, delay, is_valid) in
        [(0, 7, true), (0, 8, false), (5, 2, true), (5, 3, false), (9, -1, true), (9, 1, false)]
    {
        let batch = delayed(age * HOUR, delay * HOUR);
        assert_eq!(check(&batch, &rules).is_ok(), is_valid, "produced, {age} h old, due in {delay} h");
        assert_eq!(
            validate::replaced(&batch, &rules, NOW).is_ok(),
            is_valid,
            "replaced, {age} h old, due in {delay} h"
        );
    }
    let stamped = Rules { timestamp_type: TimestampType::LogAppendTime, ..rules };
    assert!(check(&delayed(5 * HOUR, 7 * HOUR), &stamped).is_ok());
}
