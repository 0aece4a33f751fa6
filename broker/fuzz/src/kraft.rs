//! The records of Kafka's metadata log, which a node reads when it takes over a data directory.

pub(crate) fn run(data: &[u8]) {
    std::hint::black_box(millrace_node::is_kafka_record(data));
}

/// Returns a topic, a config, a delegation token, a credential, a quota and an ACL.
pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let records: [(u8, &[&[u8]]); 6] = [
        (2, &[b"\x02a", &[1; 16]]),
        (4, &[b"\x02\x02a\x0dretention.ms\x021"]),
        (10, &[b"\x07User:a\x07User:a\x02\x07User:b", &[0; 24], b"\x03id"]),
        (11, &[b"\x02a\x01\x02s\x02k\x02k", &4096_i32.to_be_bytes()]),
        (14, &[b"\x02\x05user\x02a\x00\x13producer_byte_rate", &1e6_f64.to_be_bytes(), &[0]]),
        (18, &[&[1; 16], b"\x02\x02a\x03\x07User:a\x02*\x03\x03"]),
    ];
    let seeds = records.map(|(kind, fields)| [&[1, kind, 0], &fields.concat()[..], &[0]].concat());
    assert!(seeds.iter().all(|seed| millrace_node::is_kafka_record(seed)));
    seeds.into()
}
