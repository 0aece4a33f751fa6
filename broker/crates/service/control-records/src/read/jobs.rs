//! Decodes the records that a leader has locked for a worker.

use super::decode::Decoder;
use super::scan::timestamp_of;
use super::show;
use crate::RecordService;
use millrace_access::Caller;
use millrace_api::{ReceiveRequest, RecordInfo};
use millrace_control::{ControlError, required};
use millrace_metadata::{Image, Topic};
use millrace_model::record::Records;
use millrace_model::validate::DECOMPRESSED_LIMIT;
use millrace_model::{Batch, rewrite};
use millrace_protocol::jobs::JobRecords;
use std::sync::Arc;

/// A response gets no further job when it has this many bytes.
const RESPONSE_BYTES: usize = 4 << 20;
/// Maximum number of bytes of batches that are decoded in the task of the request.
const INLINE_BYTES: usize = 64 << 10;

/// The jobs of one response.
#[derive(Debug, Default)]
pub(crate) struct DecodedJobs {
    /// Each record with the number of its delivery.
    pub jobs: Vec<(RecordInfo, i16)>,
    /// Why a batch could not be read.
    pub fault: Option<String>,
    bytes: usize,
    /// True if an inline run has met compression or a schema. With these, the size does not limit the work.
    needs_thread: bool,
}

impl DecodedJobs {
    /// Returns true if further jobs were left out because of the size.
    pub const fn is_full(&self) -> bool {
        self.bytes >= RESPONSE_BYTES
    }
}

/// The work on one response. It moves between the task of the request and another thread.
struct JobDecoder {
    decoder: Decoder,
    partitions: Vec<JobRecords>,
    is_exact: bool,
}

impl RecordService {
    /// Decodes the acquired records with the schemas that the caller may read.
    pub(crate) async fn decode_jobs(
        self: &Arc<Self>,
        caller: &Caller,
        (image, topic): (&Arc<Image>, &Arc<Topic>),
        partitions: Vec<JobRecords>,
        request: ReceiveRequest,
    ) -> Result<DecodedJobs, ControlError> {
        let decoder = Decoder::new(self, caller, image, topic).with([request.key_decoder, request.value_decoder]);
        let io = required(&self.io)?;
        let mut work = JobDecoder { decoder, partitions, is_exact: request.exact };
        // For a few plain records, the change of threads costs more than the work.
        if work.partitions.iter().map(|it| it.records.len()).sum::<usize>() <= INLINE_BYTES
            && let Some(decoded) = work.run(true)
        {
            return Ok(decoded);
        }
        loop {
            let decoded;
            (decoded, work) = io.compute(move || (work.run(false), work)).await.map_err(ControlError::unavailable)?;
            match decoded {
                Some(decoded) => return Ok(decoded),
                None => work.decoder.load().await,
            }
        }
    }
}

impl JobDecoder {
    /// Returns `None` if the decoder has to load a schema first, or if an inline run needs another thread.
    fn run(&mut self, is_inline: bool) -> Option<DecodedJobs> {
        let mut decoded = DecodedJobs::default();
        for taken in &self.partitions {
            for batch in Batch::all(taken.records.clone()) {
                let added = batch.map_err(|error| error.to_string()).and_then(|batch| {
                    add_batch(&mut self.decoder, (self.is_exact, is_inline), (taken, &batch), &mut decoded)
                        .map_err(|reason| format!("the batch at offset {}: {reason}", batch.header().base_offset))
                });
                if let Err(reason) = added {
                    decoded.fault = Some(format!("partition {}, {reason}", taken.partition));
                }
                if decoded.needs_thread || self.decoder.is_pending() {
                    return None;
                } else if decoded.is_full() {
                    return Some(decoded);
                }
            }
        }
        Some(decoded)
    }
}

/// Adds the acquired records of a batch, unless the decoder has to load a schema first or needs another thread.
fn add_batch(
    decoder: &mut Decoder,
    (is_exact, is_inline): (bool, bool),
    (taken, batch): (&JobRecords, &Batch),
    decoded: &mut DecodedJobs,
) -> Result<(), String> {
    if is_inline && batch.header().attributes.codec() != 0 {
        decoded.needs_thread = true;
        return Ok(());
    }
    batch.check_crc().map_err(|error| error.to_string())?;
    let plain = rewrite::plain_records(batch, DECOMPRESSED_LIMIT).map_err(|error| error.to_string())?;
    let header = batch.header();
    let mut acquired = Vec::new();
    for record in Records::new(&plain, header.records_count) {
        let record = record.map_err(|error| error.to_string())?;
        let offset = header.base_offset.plus(record.offset_delta().into()).get();
        if let Some(range) = taken.acquired.iter().find(|it| (it.first_offset..=it.last_offset).contains(&offset)) {
            if is_inline && decoder.has_schema(&record) {
                decoded.needs_thread = true;
                return Ok(());
            }
            decoder.prepare(&record);
            acquired.push((record, range.delivery_count));
        }
    }
    for (record, delivery) in acquired {
        if decoder.is_pending() || decoded.is_full() {
            break;
        }
        let offset = header.base_offset.plus(record.offset_delta().into());
        let parts = decoder.decode(&record, is_exact);
        let info = show::record(&record, (taken.partition, offset), timestamp_of(header, &record), &parts, usize::MAX);
        decoded.bytes += show::weight(&info.key, &info.value, &info.headers);
        decoded.jobs.push((info, delivery));
    }
    Ok(())
}
