//! Records and batches for the unit tests of a plugin.
//!
//! A plugin's function is an ordinary Rust function, so `cargo test` can call it without a broker:
//!
//! ```
//! use millrace::testing::{TestBatch, TestRecord};
//! use millrace::{Change, Changes, Record};
//!
//! fn shout(record: &Record) -> Change {
//!     Change::Value(record.value().unwrap_or_default().to_ascii_uppercase())
//! }
//!
//! let batch = TestBatch::from([TestRecord::new().key("k").value("hey").header("source", Some("app"))]);
//! assert_eq!(shout(&batch.record(0)), Change::Value(b"HEY".to_vec()));
//! ```
//!
//! [`TestBatch::filter`], [`TestBatch::transform`] and [`TestBatch::route`] call a function of the `batch` form.
//!
//! A router needs outputs:
//!
//! ```
//! use millrace::testing::{TestBatch, TestRecord, set_outputs};
//! use millrace::{Output, Record};
//!
//! fn by_size(record: &Record) -> Option<Output> {
//!     Output::named(if record.value()?.len() > 1000 { "large" } else { "small" })
//! }
//!
//! set_outputs(&["small", "large"]);
//! let batch = TestBatch::from([TestRecord::new().value("hey"), TestRecord::new()]);
//! assert_eq!(by_size(&batch.record(0)), Output::named("small"));
//! assert_eq!(by_size(&batch.record(1)), None);
//! ```

use crate::answer::{AS_IT_WAS, DROP, KEEP, NULL, RECORD, REJECT, VALUE, put_bytes};
use crate::inputs::LazyOrigins;
use crate::timer::{Timer, after_timers};
use crate::{Batch, Change, Changes, IntoEmitted, Keep, NewRecord, Output, Record, Routes, State};

/// Sets the topics in the `outputs` of the attachment. They are those of this thread, so each test has its own.
pub fn set_outputs(topics: &[&str]) {
    crate::route::set_outputs(topics.iter().map(|topic| (*topic).to_owned()));
}

/// Sets the [inputs](crate::inputs) of this thread: all of them, beginning with the topic of the file, and those in `broadcast`.
pub fn set_inputs(topics: &[&str], broadcast: &[&str]) {
    crate::inputs::TOPICS.set([topics.join(","), broadcast.join(",")]);
}

/// Returns whether this thread has [declared any order](crate::inputs::declare_any_order), and the delay that it has declared.
#[cfg(not(target_arch = "wasm32"))]
pub fn declared_ordering() -> (bool, Option<std::time::Duration>) {
    crate::inputs::native::ORDERING.get()
}

/// Returns the earliest stream time for which the plugin has asked to be woken on this thread.
#[cfg(not(target_arch = "wasm32"))]
pub fn requested_wake() -> Option<i64> {
    crate::native_state::requested_wake()
}

/// Makes the user with this name and these groups the [`caller`](crate::caller()) on this thread.
#[cfg(not(target_arch = "wasm32"))]
pub fn set_caller(name: &str, groups: &[&str]) {
    let groups = std::collections::BTreeSet::from_iter(groups).into_iter().map(|group| (*group).to_owned()).collect();
    let (principal, name) = (format!("User:{name}"), name.to_owned());
    crate::caller::introduce(Some(crate::bindings::caller::Identity { principal, name, groups }));
}

/// Leaves this thread without a caller, as it is at first.
#[cfg(not(target_arch = "wasm32"))]
pub fn clear_caller() {
    crate::caller::introduce(None);
}

/// Sets the keys and values that [`look_up`](crate::look_up) finds on this thread.
#[cfg(not(target_arch = "wasm32"))]
pub fn set_table(entries: &[(&str, &str)]) {
    let rows: Vec<_> = entries.iter().map(|(key, value)| (*key, i64::MIN, Some(*value))).collect();
    set_table_history(&rows, std::time::Duration::ZERO);
}

/// Sets the table in which [`look_up_at`](crate::look_up_at) finds values on this thread. Each row has a key, a timestamp, and a value unless it is
/// a tombstone.
#[cfg(not(target_arch = "wasm32"))]
pub fn set_table_history(rows: &[(&str, i64, Option<&str>)], history: std::time::Duration) {
    let rows = rows.iter().map(|(key, time, value)| ((*key).into(), *time, value.map(Vec::from)));
    crate::native_state::TABLE.set((rows.collect(), history.as_millis().try_into().unwrap_or(i64::MAX)));
}

/// Returns the state of this thread, as [`TestBatch::aggregate`] has left it.
pub fn state() -> State {
    let mut state = State::new();
    state.begin_record(0);
    state
}

/// Deletes the state of this thread, and sets its stream time to 0.
#[cfg(not(target_arch = "wasm32"))]
pub fn clear_state() {
    crate::native_state::clear();
    crate::withheld::native::SUMS.take();
}

/// Returns the numbers of the rows that plugins on this thread [withhold](crate::withhold), by their reasons.
#[cfg(not(target_arch = "wasm32"))]
pub fn withheld_rows() -> Vec<(String, i64)> {
    crate::withheld::native::SUMS.with_borrow(|sums| sums.clone().into_iter().collect())
}

/// Limits the state of this thread to a number of entries, until [`clear_state`]. Before each record, the [floor](State::floor) then rises
/// until the state has no more than these, or until it is 15 minutes behind the stream time. A state that stays larger is no error.
#[cfg(not(target_arch = "wasm32"))]
pub fn set_state_limit(entries: usize) {
    crate::native_state::set_limit(entries);
}

/// Advances the stream time of this thread, as the slowest partition of an upstream plugin does. From then on, records do not advance it.
/// Calls `wake` at each time for which the plugin has asked, and returns what it emits.
///
/// # Errors
/// Fails with the first error of `wake`.
#[cfg(not(target_arch = "wasm32"))]
pub fn advance_time<R: IntoEmitted>(
    time: i64,
    mut wake: impl FnMut(&mut State) -> R,
) -> Result<Vec<NewRecord>, String> {
    let mut emitted = Vec::new();
    while crate::native_state::advance(time) {
        emitted.extend(wake(&mut state()).into_emitted()?);
    }
    Ok(emitted)
}

/// Advances the stream time as [`advance_time`] does. Calls `fire` with each timer on the way, and returns what it emits.
///
/// # Errors
/// Fails with the first error of `fire`.
#[cfg(not(target_arch = "wasm32"))]
pub fn fire_timers<R: IntoEmitted>(
    time: i64,
    mut fire: impl FnMut(&Timer, &mut State) -> R,
) -> Result<Vec<NewRecord>, String> {
    advance_time(time, |state| after_timers(state, &mut fire, |_| None))
}

/// Returns the number of records that were reported as late on this thread.
#[cfg(not(target_arch = "wasm32"))]
pub fn late_records() -> usize {
    crate::native_state::late_records()
}

/// A record to build a [`TestBatch`] from. It starts with a null key, a null value, no headers and timestamp 0.
#[derive(Clone, Debug, Default)]
pub struct TestRecord {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<u8>,
    timestamp: i64,
    origin: Option<(String, i32, i64)>,
}

impl TestRecord {
    /// Creates a record without content.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the key.
    #[must_use]
    pub fn key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.key = Some(key.as_ref().to_vec());
        self
    }

    /// Sets the value. A record without a value is a tombstone.
    #[must_use]
    pub fn value(mut self, value: impl AsRef<[u8]>) -> Self {
        self.value = Some(value.as_ref().to_vec());
        self
    }

    /// Appends a header; `None` is a null value.
    #[must_use]
    pub fn header(mut self, name: &str, value: Option<&str>) -> Self {
        put_bytes(&mut self.headers, Some(name.as_bytes()));
        put_bytes(&mut self.headers, value.map(str::as_bytes));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(mut self, timestamp: i64) -> Self {
        self.timestamp = timestamp;
        self
    }

    /// Sets the [origin](Record::origin). At first, the record has none.
    #[must_use]
    pub fn origin(mut self, topic: &str, partition: i32, offset: i64) -> Self {
        self.origin = Some((topic.to_owned(), partition, offset));
        self
    }
}

/// A batch of records, encoded as the broker encodes the batches that it hands to a plugin.
#[derive(Clone, Debug, Default)]
pub struct TestBatch {
    data: Vec<u8>,
    index: Vec<u32>,
    origins: LazyOrigins,
}

impl<const N: usize> From<[TestRecord; N]> for TestBatch {
    fn from(records: [TestRecord; N]) -> Self {
        records.into_iter().collect()
    }
}

impl FromIterator<TestRecord> for TestBatch {
    fn from_iter<I: IntoIterator<Item = TestRecord>>(records: I) -> Self {
        let (mut batch, mut origins) = (Self::default(), Vec::new());
        for record in records {
            for bytes in [record.key.as_deref(), record.value.as_deref(), Some(&record.headers)] {
                batch.index.extend([batch.data.len() as u32, bytes.map_or(NULL, |bytes| bytes.len() as u32)]);
                batch.data.extend_from_slice(bytes.unwrap_or_default());
            }
            let timestamp = record.timestamp.cast_unsigned();
            batch.index.extend([timestamp as u32, (timestamp >> 32) as u32]);
            origins.push(record.origin);
        }
        Self { origins: LazyOrigins::of(origins.into_iter()), ..batch }
    }
}

impl TestBatch {
    /// Returns the batch as a plugin sees it.
    pub fn batch(&self) -> Batch<'_> {
        Batch::new(&self.data, &self.index).with_origins(&self.origins)
    }

    /// Returns the record at `index`.
    ///
    /// # Panics
    /// Panics if the batch has no such record.
    pub fn record(&self, index: usize) -> Record<'_> {
        self.batch().records().nth(index).expect("the batch has a record at this index")
    }

    /// Calls a filter of the `batch` form and returns its answer for each record: whether the record is kept, or the
    /// reason why it is rejected.
    pub fn filter(&self, filter: impl FnOnce(&Batch<'_>, &mut Keep)) -> Vec<Result<bool, String>> {
        let batch = self.batch();
        let mut keep = Keep::new(batch.len());
        filter(&batch, &mut keep);
        let answer = keep.into_answer();
        let kept = |i: usize| answer.keep.get(i / 8).is_none_or(|byte| byte & 1 << (i % 8) != 0);
        let mut results: Vec<_> = (0..batch.len()).map(|i| Ok(kept(i))).collect();
        for rejection in answer.rejected {
            results[rejection.index as usize] = Err(rejection.reason);
        }
        results
    }

    /// Calls an aggregate and returns its answer for each record: the emitted records, or the reason why it is rejected. The state is that of
    /// this thread, so it remains for the next batch of the test.
    pub fn aggregate<R: IntoEmitted>(
        &self,
        mut aggregate: impl FnMut(&Record<'_>, &mut State) -> R,
    ) -> Vec<Result<Vec<NewRecord>, String>> {
        let mut state = State::new();
        let process = |record| crate::aggregate::process(record, &mut state, |record, state| aggregate(&record, state));
        self.batch().records().map(process).collect()
    }

    /// Like [`Self::aggregate`], but calls `fire` with the timers that are due before each record. Their results come before those of the record.
    pub fn aggregate_with_timers<R: IntoEmitted, T: IntoEmitted>(
        &self,
        mut aggregate: impl FnMut(&Record<'_>, &mut State) -> R,
        mut fire: impl FnMut(&Timer, &mut State) -> T,
    ) -> Vec<Result<Vec<NewRecord>, String>> {
        self.aggregate(|record, state| after_timers(state, &mut fire, |state| aggregate(record, state)))
    }

    /// Calls a router of the `batch` form and returns its answer for each record: the outputs, or the reason why it is rejected.
    pub fn route(&self, route: impl FnOnce(&Batch<'_>, &mut Routes)) -> Vec<Result<Vec<Output>, String>> {
        let batch = self.batch();
        let mut routes = Routes::new(batch.len());
        route(&batch, &mut routes);
        routes.into_results()
    }

    /// Calls a transform of the `batch` form and returns its answer for each record.
    pub fn transform(&self, transform: impl FnOnce(&Batch<'_>, &mut Changes)) -> Vec<Change> {
        let batch = self.batch();
        let mut changes = Changes::new(batch.len());
        transform(&batch, &mut changes);
        let answer = changes.into_answer();
        let bytes = |from: u32, len: u32| answer.data[from as usize..from as usize + len as usize].to_vec();
        let field = |from: u32, len: u32| match len {
            AS_IT_WAS => None,
            NULL => Some(None),
            _ => Some(Some(bytes(from, len))),
        };
        let record = |spans: &mut &[u32]| {
            let span = spans.split_off(..8).expect("eight words for a record");
            let timestamp = (u64::from(span[6]) | u64::from(span[7]) << 32).cast_signed();
            NewRecord {
                key: field(span[0], span[1]),
                value: field(span[2], span[3]),
                headers: field(span[4], span[5]).flatten(),
                timestamp: (timestamp != i64::MIN).then_some(timestamp),
                output: None,
            }
        };
        let mut spans = answer.spans.as_slice();
        let mut reasons = answer.rejected.into_iter().map(|rejection| rejection.reason);
        let change = |i| match answer.verdicts.get(i).copied().unwrap_or(KEEP) {
            KEEP => Change::Keep,
            DROP => Change::Drop,
            REJECT => Change::Reject(reasons.next().unwrap_or_default()),
            VALUE => {
                let (span, rest) = spans.split_first_chunk::<2>().expect("two words for a value");
                spans = rest;
                Change::Value(bytes(span[0], span[1]))
            }
            RECORD => Change::Record(record(&mut spans)),
            _ => {
                let count = *spans.split_off_first().expect("the number of records");
                Change::Records((0..count).map(|_| record(&mut spans)).collect())
            }
        };
        (0..batch.len()).map(change).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_built_record_reads_as_it_was_described() {
        let full = TestRecord::new().key("k").value(r#"{"a":1}"#).timestamp(-1);
        let batch = TestBatch::from([full.header("h", Some("x")).header("h", None), TestRecord::new()]);
        let record = batch.record(0);
        assert_eq!((record.key(), record.value()), (Some(b"k".as_slice()), Some(br#"{"a":1}"#.as_slice())));
        assert_eq!(record.headers().map(|header| header.value).collect::<Vec<_>>(), [Some(b"x".as_slice()), None]);
        assert_eq!(record.timestamp(), -1);
        let empty = batch.record(1);
        assert_eq!((empty.key(), empty.value(), empty.headers().count(), empty.timestamp()), (None, None, 0, 0));
    }

    #[test]
    fn answers_of_the_batch_forms_are_read_record_by_record() {
        let batch: TestBatch = (0..10).map(|i| TestRecord::new().value(i.to_string())).collect();
        let expected: Vec<Result<bool, String>> =
            (0..10).map(|i| if i == 9 { Err("nine".to_owned()) } else { Ok(i % 3 != 0) }).collect();
        assert_eq!(batch.filter(|_, keep| expected.iter().cloned().for_each(|answer| keep.push(answer))), expected);
        assert_eq!(batch.filter(|_, _| ()), vec![Ok(true); 10]);

        set_outputs(&["a", "b"]);
        let [a, b] = ["a", "b"].map(|topic| Output::named(topic).unwrap());
        let expected = [Ok(vec![b]), Err("no".to_owned()), Ok(Vec::new()), Ok(vec![a.partition(3), b])];
        let answers = batch.route(|_, routes| expected.iter().cloned().for_each(|answer| routes.push(answer)));
        assert_eq!(answers[..4], expected);
        assert_eq!(answers[4..], vec![Ok(Vec::new()); 6]);

        let expected = [
            Change::Keep,
            Change::Value(b"new".to_vec()),
            Change::Record(NewRecord::new().key(None).header("h", Some(b"v")).timestamp(-1)),
            Change::Drop,
            Change::Record(NewRecord::new().value(Some(b"v".to_vec())).without_headers()),
            Change::Reject("no".to_owned()),
            Change::Value(Vec::new()),
        ];
        let answers = batch.transform(|_, changes| expected.iter().cloned().for_each(|change| changes.push(change)));
        assert_eq!(answers[..7], expected);
        assert_eq!(answers[7..], vec![Change::Keep; 3]);
    }
}
