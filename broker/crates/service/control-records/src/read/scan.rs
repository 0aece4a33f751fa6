//! Passes the records of fetched batches to the selection. This runs on a guest thread.

use super::decode::{Decoded, Decoder};
use super::phrase::Phrase;
use super::search::{Search, Verdict};
use super::selection::{Found, Selection, WholeRecord};
use super::show;
use millrace_model::builder::BuildError;
use millrace_model::record::encode::HeaderSource;
use millrace_model::record::{RecordView, Records};
use millrace_model::{Batch, BatchBuilder, BatchHeader, Offset, Timestamp, rewrite};
use millrace_plugin_host::CancelToken;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of bytes to which a batch is decompressed.
pub(super) const DECOMPRESSED_BYTES: usize = 64 << 20;
/// Maximum number of records of a batch that one job looks at. A small compressed batch can have millions.
const BATCH_RECORDS: usize = 1 << 16;
/// The records that are decoded together end after so many bytes.
const SLICE_BYTES: usize = 1 << 20;
/// Maximum number of records that are decoded together: for a search, and otherwise.
const SLICE_RECORDS: (usize, usize) = (4096, 16);

/// The fetched batches of one partition.
#[derive(Debug)]
pub(super) struct FetchedBatches {
    /// The position of the partition in the selection.
    pub at: usize,
    /// In the order in which they are scanned, each with false if it has no records for consumers.
    pub batches: VecDeque<(Batch, bool)>,
    /// The offsets of which the batches have all records.
    pub offsets: Range<Offset>,
}

/// The work on one page. It moves between the task of the reader and guest threads.
pub(super) struct Scan {
    pub selection: Selection,
    pub decoder: Decoder,
    pub search: Option<Arc<Search>>,
    pub phrase: Option<Phrase>,
    pub pieces: VecDeque<FetchedBatches>,
    pub cut: usize,
    pub keeps_whole: bool,
    pub is_exact: bool,
    /// The time after which no further batch or slice is begun. Each job handles one at least.
    pub until: Instant,
}

/// How the scan of a batch has ended.
#[derive(PartialEq, Eq)]
enum BatchEnd {
    /// All its records were passed.
    Passed,
    /// Some are left for another fetch.
    Left,
    /// None was passed, because the decoder lacks a schema.
    Pending,
}

/// A record with its decoded key and value.
struct Row<'a> {
    record: RecordView<'a>,
    offset: Offset,
    timestamp: Timestamp,
    parts: [Decoded<'a>; 2],
}

impl Row<'_> {
    fn has(&self, phrase: &Phrase) -> bool {
        let has = |bytes: Option<&[u8]>| bytes.is_some_and(|bytes| phrase.is_in(bytes));
        self.parts.iter().any(|part| has(part.bytes.as_deref()))
            || self.record.headers().iter().any(|header| phrase.is_in(header.key) || has(header.value))
    }

    /// `types` is the header for the condition of a search.
    fn append_decoded(&self, types: Option<Vec<u8>>, batch: &mut BatchBuilder) -> Result<(), BuildError> {
        let [key, value] = self.parts.each_ref().map(|part| part.bytes.as_deref());
        let Some(types) = types else { return batch.append(self.timestamp, key, value, self.record.headers().into()) };
        let own = self.record.headers().iter().map(|header| (header.key, header.value));
        let pairs: Vec<_> = own.chain([(json_scan::types::HEADER.as_bytes(), Some(&types[..]))]).collect();
        batch.append(self.timestamp, key, value, HeaderSource::Pairs(&pairs))
    }

    fn whole(&self) -> Result<WholeRecord, BuildError> {
        let mut stored = BatchBuilder::new();
        let mut decoded = BatchBuilder::new();
        let record = &self.record;
        stored.append(self.timestamp, record.key(), record.value(), record.headers().into())?;
        let stored = stored.build()?;
        if self.parts.iter().all(|part| part.schema.is_none()) {
            return Ok(WholeRecord { decoded: stored.clone(), stored });
        }
        self.append_decoded(None, &mut decoded)?;
        Ok(WholeRecord { stored, decoded: decoded.build()? })
    }
}

impl Scan {
    /// Scans the pieces. It keeps some only if the decoder has to load a schema first.
    ///
    /// # Errors
    /// Fails with the reason if the search cannot run.
    pub(crate) fn run(&mut self, cancel: &CancelToken) -> Result<(), String> {
        while let Some(mut piece) = self.pieces.pop_front() {
            while let Some((batch, has_records)) =
                piece.batches.front().filter(|_| self.selection.wanted(piece.at).is_some())
            {
                match if *has_records { self.batch(&piece, batch, cancel)? } else { BatchEnd::Passed } {
                    BatchEnd::Passed => self.pass_batch(&piece, batch.header()),
                    BatchEnd::Left => piece.batches.clear(),
                    BatchEnd::Pending => {
                        self.pieces.push_front(piece);
                        return Ok(());
                    }
                }
                piece.batches.pop_front();
                if self.is_over(cancel) {
                    self.pieces.clear();
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    pub fn is_search(&self) -> bool {
        self.search.is_some() || self.phrase.is_some()
    }

    fn is_over(&self, cancel: &CancelToken) -> bool {
        cancel.is_cancelled() || Instant::now() >= self.until
    }

    fn pass_batch(&mut self, FetchedBatches { at, batches, offsets }: &FetchedBatches, header: &BatchHeader) {
        let edge = match self.selection.is_newest {
            true if batches.len() == 1 => offsets.start,
            true => header.base_offset.max(offsets.start),
            false => header.next_offset(),
        };
        self.selection.pass_to(*at, edge);
    }

    fn batch(&mut self, piece: &FetchedBatches, batch: &Batch, cancel: &CancelToken) -> Result<BatchEnd, String> {
        let header = batch.header();
        let is_newest = self.selection.is_newest;
        let Some(rest) = self.selection.wanted(piece.at) else { return Ok(BatchEnd::Left) };
        let wanted = rest.start.max(piece.offsets.start).max(header.base_offset)..rest.end.min(header.next_offset());
        let plain = rewrite::plain_records(batch, DECOMPRESSED_BYTES).map_err(|error| error.to_string());
        let records = plain.as_ref().map_err(Clone::clone).and_then(|it| nearest(it, header, &wanted, is_newest));
        let (records, are_all) = match records {
            Ok(records) => records,
            Err(reason) => {
                let count = wanted.end.since(wanted.start).clamp(0, header.records_count.max(0).into()).unsigned_abs();
                self.selection.skip(piece.at, (wanted.start, count), &format!("its batch cannot be read: {reason}"));
                return Ok(BatchEnd::Passed);
            }
        };
        records.iter().for_each(|record| self.decoder.prepare(record));
        if self.decoder.is_pending() {
            return Ok(BatchEnd::Pending);
        }
        let mut records = records.into_iter().peekable();
        while records.peek().is_some() {
            let rows = self.decode(header, &mut records);
            if !self.select(piece.at, &rows, cancel)? || records.peek().is_some() && self.is_over(cancel) {
                return Ok(BatchEnd::Left);
            }
        }
        Ok(if are_all { BatchEnd::Passed } else { BatchEnd::Left })
    }

    /// Decodes the next slice of records.
    fn decode<'a>(&mut self, header: &BatchHeader, records: &mut impl Iterator<Item = RecordView<'a>>) -> Vec<Row<'a>> {
        let most = if self.is_search() { SLICE_RECORDS.0 } else { SLICE_RECORDS.1 };
        let mut rows = Vec::new();
        let mut bytes = 0;
        while rows.len() < most
            && bytes < SLICE_BYTES
            && let Some(record) = records.next()
        {
            let parts = self.decoder.decode(&record, false);
            bytes += parts.iter().map(|part| part.bytes.as_ref().map_or(0, |bytes| bytes.len())).sum::<usize>();
            let timestamp = timestamp_of(header, &record);
            rows.push(Row { offset: header.base_offset.plus(record.offset_delta().into()), record, timestamp, parts });
        }
        rows
    }

    /// Passes records to the selection. Returns false if the page ends before the last one.
    fn select(&mut self, at: usize, rows: &[Row<'_>], cancel: &CancelToken) -> Result<bool, String> {
        for (row, verdict) in rows.iter().zip(self.judge(rows, cancel)?) {
            if !self.selection.pass(at, row.offset, row.timestamp) {
                return Ok(false);
            }
            let verdict = if self.phrase.as_ref().is_none_or(|phrase| row.has(phrase)) { verdict } else { Ok(false) };
            let problem = row.parts.iter().rev().find_map(|part| part.problem.as_ref());
            match (&verdict, problem) {
                (Ok(true), _) => self.add(at, row).map_err(|error| error.to_string())?,
                (Ok(false), None) => {}
                // Its JSON might have met the condition.
                (_, Some(reason)) | (Err(reason), None) => self.selection.skip(at, (row.offset, 1), reason),
            }
        }
        Ok(true)
    }

    fn judge(&self, rows: &[Row<'_>], cancel: &CancelToken) -> Result<Vec<Verdict>, String> {
        let Some(search) = &self.search else { return Ok(vec![Ok(true); rows.len()]) };
        let mut batch = BatchBuilder::new();
        let appended = rows.iter().try_for_each(|row| row.append_decoded(search.types(&row.parts), &mut batch));
        let batch = appended.and_then(|()| batch.build());
        search.judge(&batch.map_err(|error| error.to_string())?, cancel)
    }

    fn add(&mut self, at: usize, row: &Row<'_>) -> Result<(), BuildError> {
        // Conditions have judged the usual JSON.
        let exact = self.is_exact.then(|| self.decoder.decode(&row.record, true));
        let parts = exact.as_ref().unwrap_or(&row.parts);
        let partition = self.selection.tracks.get(at).map_or(0, |track| track.partition.get());
        let info = show::record(&row.record, (partition, row.offset), row.timestamp, parts, self.cut);
        let whole = self.keeps_whole.then(|| row.whole()).transpose()?;
        let bytes = show::weight(&info.key, &info.value, &info.headers)
            + info.dead_letter.as_ref().map_or(0, |it| it.reason.len() + it.name.len() + it.topic.len())
            + whole.as_ref().map_or(0, |whole| whole.stored.bytes().len() + whole.decoded.bytes().len());
        self.selection.add(at, Found { info, whole }, bytes);
        Ok(())
    }
}

/// Returns the timestamp that consumers see.
pub(super) fn timestamp_of(header: &BatchHeader, record: &RecordView<'_>) -> Timestamp {
    match header.attributes.is_log_append_time() {
        true => header.max_timestamp,
        false => header.base_timestamp.plus_ms(record.timestamp_delta()),
    }
}

/// Returns the wanted records of a batch that are nearest to the edge, in the order of the reader, and true if they are all.
pub(super) fn nearest<'a>(
    plain: &'a [u8],
    header: &BatchHeader,
    wanted: &Range<Offset>,
    is_newest: bool,
) -> Result<(Vec<RecordView<'a>>, bool), String> {
    let mut records = VecDeque::new();
    let mut are_all = true;
    let mut possible = header.base_offset..header.next_offset();
    for record in Records::new(plain, header.records_count) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = header.base_offset.plus(record.offset_delta().into());
        if !possible.contains(&offset) {
            return Err("the offsets of its records do not ascend".to_owned());
        }
        possible.start = offset.next();
        if wanted.contains(&offset) {
            if is_newest {
                records.push_front(record)
            } else {
                records.push_back(record)
            }
            are_all &= records.len() <= BATCH_RECORDS;
            records.truncate(BATCH_RECORDS);
        }
    }
    Ok((records.into(), are_all))
}
