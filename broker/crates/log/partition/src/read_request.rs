//! What a reader asks of a log, or of its history.

use millrace_model::Offset;

/// The batches to read.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// The first batch is the one that contains this offset.
    pub from: Offset,
    /// The last batch ends at this offset or before it.
    pub upto: Offset,
    /// The most bytes of all batches.
    pub max_bytes: u32,
    /// The first batch is returned even if it has more than `max_bytes` (KIP-74).
    pub at_least_one_batch: bool,
    /// The result lists the aborted transactions, for a reader with `read_committed`.
    pub lists_aborted: bool,
    /// If no batch has records, the batches after them are returned instead. Such batches remain when a plugin drops all
    /// records and when a log is compacted, and kafkajs does not advance past them.
    pub skips_emptied: bool,
}

impl ReadRequest {
    /// Asks for the batches as they are stored, and for at least one.
    pub const fn new(from: Offset, upto: Offset, max_bytes: u32) -> Self {
        Self { from, upto, max_bytes, at_least_one_batch: true, lists_aborted: false, skips_emptied: false }
    }
}
