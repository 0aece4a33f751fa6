//! Records in memory, each with the place of the stored record that has caused it.

use millrace_model::builder::{BuildError, Section};
use millrace_model::codec::Compression;
use millrace_model::record::encode::{HeaderSource, RecordParts};
use millrace_model::record::{NewRecord, RecordView, Records};
use millrace_model::{Batch, BatchBuilder, Timestamp};
use millrace_plugin_host::{Horizon, RecordOrigin};
use std::collections::BTreeMap;

/// Where a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trace {
    /// The stored record that has caused it.
    pub origin: RecordOrigin,
    /// The [number](super::Runner::next_number) of the record that a step has got, or of which it has made this one.
    pub number: Option<usize>,
}

impl Trace {
    /// The trace of what no record has caused.
    pub const NONE: Self = Self { origin: RecordOrigin { topic: 0, partition: -1, offset: -1, time: 0 }, number: None };
}

impl From<RecordOrigin> for Trace {
    fn from(origin: RecordOrigin) -> Self {
        Self { origin, number: None }
    }
}

/// Records with their traces. Their base timestamp is 0, so the timestamp delta of each is its time.
#[derive(Clone, Debug, Default)]
pub struct TracedRecords {
    section: Section,
    pub(super) traces: Vec<Trace>,
}

impl TracedRecords {
    /// Appends a record.
    ///
    /// # Errors
    /// Fails if the records would not fit into a batch.
    pub fn push(&mut self, record: NewRecord<'_>, trace: Trace) -> Result<(), BuildError> {
        let NewRecord { timestamp, key, value, headers } = record;
        let offset_delta = self.section.count();
        self.section.push(&RecordParts { offset_delta, timestamp_delta: timestamp.get(), key, value, headers })?;
        self.traces.push(trace);
        Ok(())
    }

    /// Returns the records in their order.
    pub fn iter(&self) -> impl Iterator<Item = (RecordView<'_>, &Trace)> {
        Records::new(self.section.records(), self.section.count()).flatten().zip(&self.traces)
    }

    /// Returns true if there are no records.
    pub const fn is_empty(&self) -> bool {
        self.traces.is_empty()
    }

    /// Returns the bytes that the records and their traces take in memory.
    pub fn bytes(&self) -> usize {
        self.section.records().len() + size_of_val(self.traces.as_slice())
    }

    /// Raises the time of each partition to the largest timestamp of its records.
    pub fn raise_times(&self, times: &mut BTreeMap<i32, i64>, horizon: Horizon) {
        for (record, trace) in self.iter() {
            let time = times.entry(trace.origin.partition).or_default();
            *time = horizon.believed(record.timestamp_delta()).max(*time);
        }
    }

    /// Merges the partitions by time. The records of each keep their order.
    ///
    /// # Errors
    /// Fails like [`Self::push`].
    pub fn merged(&self) -> Result<Self, BuildError> {
        Self::by_time(&mut self.iter().map(|(record, trace)| ((0, trace.origin.partition), record, trace)))
    }

    /// Merges the records of partitions, each by the largest timestamp that its partition has had so far.
    pub(super) fn by_time(
        records: &mut dyn Iterator<Item = ((u32, i32), RecordView<'_>, &Trace)>,
    ) -> Result<Self, BuildError> {
        let mut reached = BTreeMap::<_, i64>::new();
        let mut all = Vec::new();
        for (partition, record, trace) in records {
            let time = reached.entry(partition).or_default();
            *time = record.timestamp_delta().max(*time);
            all.push((*time, record, trace));
        }
        all.sort_by_key(|(time, ..)| *time);
        Self::copy_of(&mut all.into_iter().map(|(_, record, trace)| (record, trace)))
    }

    /// Returns the records that meet a condition, which also gets their positions.
    pub(super) fn select(&self, is_selected: &dyn Fn(usize, &RecordView<'_>) -> bool) -> Result<Self, BuildError> {
        let selected = self.iter().enumerate().filter(|(at, (record, _))| is_selected(*at, record));
        Self::copy_of(&mut selected.map(|(_, traced)| traced))
    }

    fn copy_of(records: &mut dyn Iterator<Item = (RecordView<'_>, &Trace)>) -> Result<Self, BuildError> {
        let mut all = Self::default();
        for (record, trace) in records {
            all.push(copied(&record, Timestamp::new(0)), *trace)?;
        }
        Ok(all)
    }

    pub(super) fn to_batch(&self) -> Result<Batch, BuildError> {
        let mut template = BatchBuilder::new();
        template.append(Timestamp::new(0), None, None, HeaderSource::None)?;
        let mut header = *template.build()?.header();
        header.last_offset_delta = self.section.count() - 1;
        self.section.clone().seal(header, Compression::None, None)
    }
}

/// Returns the parts of a record in a batch with this base timestamp.
pub(super) fn copied<'a>(record: &RecordView<'a>, base: Timestamp) -> NewRecord<'a> {
    let timestamp = base.plus_ms(record.timestamp_delta());
    NewRecord { timestamp, key: record.key(), value: record.value(), headers: record.headers().into() }
}
