//! Records in memory, each with the place of the stored record that has caused it.

use millrace_model::builder::{BuildError, Section};
use millrace_model::codec::Compression;
use millrace_model::record::encode::{HeaderSource, RecordParts};
use millrace_model::record::{NewRecord, RecordView, Records};
use millrace_model::{Batch, BatchBuilder, SharedSort as _, Timestamp};
use millrace_plugin_host::RecordOrigin;
use std::collections::BTreeMap;

/// Records with their origins. Their base timestamp is 0, so the timestamp delta of each is its time.
#[derive(Debug, Default)]
pub struct TracedRecords {
    section: Section,
    origins: Vec<RecordOrigin>,
}

impl TracedRecords {
    /// The origin of the results of a call without records.
    pub const NO_ORIGIN: RecordOrigin = RecordOrigin { topic: 0, partition: -1, offset: -1, time: 0 };

    /// Appends a record.
    ///
    /// # Errors
    /// Fails if the records would not fit into a batch.
    pub fn push(&mut self, record: NewRecord<'_>, origin: RecordOrigin) -> Result<(), BuildError> {
        let NewRecord { timestamp, key, value, headers } = record;
        let offset_delta = self.section.count();
        self.section.push(&RecordParts { offset_delta, timestamp_delta: timestamp.get(), key, value, headers })?;
        self.origins.push(origin);
        Ok(())
    }

    /// Returns the records in their order.
    pub fn iter(&self) -> impl Iterator<Item = (RecordView<'_>, &RecordOrigin)> {
        Records::new(self.section.records(), self.section.count()).flatten().zip(&self.origins)
    }

    /// Returns true if there are no records.
    pub const fn is_empty(&self) -> bool {
        self.origins.is_empty()
    }

    /// Returns the bytes that the records and their origins take in memory.
    pub fn bytes(&self) -> usize {
        self.section.records().len() + size_of_val(self.origins.as_slice())
    }

    /// Raises the time of each partition to the largest timestamp of its records.
    pub fn raise_times(&self, times: &mut BTreeMap<i32, i64>) {
        for (record, origin) in self.iter() {
            let time = times.entry(origin.partition).or_default();
            *time = record.timestamp_delta().max(*time);
        }
    }

    /// Merges the partitions by time. The records of each keep their order.
    ///
    /// # Errors
    /// Fails like [`Self::push`].
    pub fn merged(&self) -> Result<Self, BuildError> {
        let mut reached = BTreeMap::<i32, i64>::new();
        let mut all: Vec<_> = self
            .iter()
            .map(|(record, origin)| {
                let time = reached.entry(origin.partition).or_default();
                *time = record.timestamp_delta().max(*time);
                (*time, record, origin)
            })
            .collect();
        all.shared_sort_by_key(|(time, ..)| *time);
        Self::copy_of(&mut all.into_iter().map(|(_, record, origin)| (record, origin)))
    }

    /// Leaves out the records without a value and without headers, which only carry a time.
    ///
    /// # Errors
    /// Fails like [`Self::push`].
    pub fn without_ticks(&self) -> Result<Self, BuildError> {
        Self::copy_of(&mut self.iter().filter(|(record, _)| record.value().is_some() || !record.headers().is_empty()))
    }

    fn copy_of(records: &mut dyn Iterator<Item = (RecordView<'_>, &RecordOrigin)>) -> Result<Self, BuildError> {
        let mut all = Self::default();
        for (record, origin) in records {
            let timestamp = Timestamp::new(record.timestamp_delta());
            let headers = record.headers().into();
            all.push(NewRecord { timestamp, key: record.key(), value: record.value(), headers }, *origin)?;
        }
        Ok(all)
    }

    /// Returns the records of an uncompressed batch for whose offset deltas there is an origin.
    pub(super) fn of_batch(batch: &Batch, origin_of: &dyn Fn(usize) -> Option<RecordOrigin>) -> Result<Self, String> {
        let section = batch.records_section();
        let header = batch.header();
        let mut all = Self::default();
        for record in Records::new(&section, header.records_count) {
            let record = record.map_err(|error| error.to_string())?;
            if let Some(origin) = usize::try_from(record.offset_delta()).ok().and_then(origin_of) {
                all.push(NewRecord::of(header, &record), origin).map_err(|error| error.to_string())?;
            }
        }
        Ok(all)
    }

    pub(super) fn into_batch(self) -> Result<(Batch, Vec<RecordOrigin>), BuildError> {
        let mut template = BatchBuilder::new();
        template.append(Timestamp::new(0), None, None, HeaderSource::None)?;
        let mut header = *template.build()?.header();
        header.last_offset_delta = self.section.count() - 1;
        Ok((self.section.seal(header, Compression::None, None)?, self.origins))
    }
}
