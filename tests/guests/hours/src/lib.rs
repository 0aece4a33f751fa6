//! An aggregate that counts records by the hour with the interface `state` alone, as those of other languages do.

use millrace::{NewRecord, Record, State};

const HOUR: i64 = 3_600_000;

#[millrace::aggregate]
fn count(record: &Record, state: &mut State) -> Vec<NewRecord> {
    let (hour, current) = ((record.timestamp() / HOUR).to_be_bytes(), (state.time() / HOUR).to_be_bytes());
    if hour >= current {
        let count = state.get(hour).map_or(0, |count| String::from_utf8(count).unwrap().parse().unwrap()) + 1_u64;
        state.put(hour, count.to_string());
    }
    let closed: Vec<_> = state.scan(b"", Some(&current)).collect();
    let emit = |(hour, count): (Vec<u8>, Vec<u8>)| {
        state.delete(hour);
        NewRecord::new().value(Some(count))
    };
    closed.into_iter().map(emit).collect()
}
