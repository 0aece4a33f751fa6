//! One partition's log on disk, in Kafka's own file formats.
//!
//! ```text
//! <data dir>/topic-0/00000000000000000000.log        batches, byte for byte as on the wire
//!                    00000000000000000000.index      (relative offset i32, position i32), every index.interval.bytes
//!                    00000000000000000000.timeindex  (largest timestamp i64, relative offset i32)
//!                    00000000000000000000.txnindex   aborted transactions, 34 bytes each
//!                    00000000000000000000.summary    what the segment should contain, see `summary.rs`
//!                    00000000000000000123.snapshot   producer state as of offset 123
//!                    leader-epoch-checkpoint         (epoch, first offset), text
//!                    local-start                     producers, epochs and generations at the first record, if older ones are in the bucket
//!                    partition.metadata              the topic's id, text
//!                    starts-at-00000000000000000123  empty; the segments before this offset were deleted on purpose
//!                    topic-id-<id>                   empty; its name repairs `partition.metadata`
//!                    plugin-generations              (generation of the topic's plugins, first offset, plugins), text, see `generations.rs`
//! ```
//!
//! [`Log`] is used by the single writer. It is synchronous and has no locks and no tasks. [`LogReader`] reads; it is cheap to
//! clone and never waits for the writer. [`data_dir::DataDir`] holds what all partitions of a node share. All of it
//! accesses the disk through [`io::Disk`], which tests and the simulation replace.
//!
//! This crate does not depend on requests, sockets or plugins. It does not know the high watermark: callers pass the offset up
//! to which they can read.
//!
//! Invariants:
//! - Readers never see a part of a batch, because the end of the log moves only after the write. A failed write is
//!   truncated. If that fails too, the log accepts no more writes (`storage/log/mod.rs`).
//! - A follower stores exactly the bytes that its leader sent, and refuses batches with a wrong checksum, offset or
//!   epoch.
//! - A call that blocks on the disk holds up only its caller, because another thread takes over the other work of a
//!   serving thread (`storage/io/handover.rs`).
//! - A killed process loses no acknowledged record, because the records are in the page cache. After a power loss or a
//!   new mount of the volume, the logs are checked from their recovery points on. The file `boot-id` tells the two cases apart
//!   (`storage/data_dir/`).
//! - A reader gets no damaged batch, and skips no missing one. The intact batches of a damaged segment stay readable, and
//!   the others become a hole until they are copied again (`storage/segment/verify.rs`, `storage/mend/mod.rs`).
//! - Truncated records never return, because a truncation is synced before anything is appended
//!   (`storage/log/cut.rs`, `storage/log/open.rs`).
//! - Compaction neither loses a record nor restores a deleted one. A cleaned segment is complete and synced before it
//!   is renamed to `.swap`, and opening the log completes an interrupted swap (`storage/log/swap.rs`).
//! - The plugins that processed a record are known as long as the record exists, even after a change of the leader.
//!   Before the first batch of a new generation of plugins, the leader appends a control record that names them
//!   (`storage/generations.rs`).
//! - A log whose older records are only in the bucket keeps their leader epochs, generations of plugins and open
//!   transactions, also across a power loss. Its start offset is then only the *local start* of its partition
//!   (`storage/log/local_start.rs`).
//! - Records can be read and deleted when all disks are full. Writes other than those of records take their space from
//!   a reserve, by priority (`storage/io/reserve.rs`, `node/dirs/disks.rs`).
//! - A log in a missing data directory is never mistaken for a new one. The first directory records where each replica
//!   is, before the log is created there or moved there (`storage/data_dir/several.rs`).
//!
//! # Differences from Kafka
//!
//! - The indexes of sealed segments are mapped, but used only while all their pages are in memory, because a mapped
//!   read can block a thread or raise SIGBUS (`storage/segment/mapped.rs`). A data directory has at most 256 mappings
//!   with 64 MiB. Readers near the end of the log need no index, because they find their batch among the last 64
//!   (`storage/tail.rs`).
//! - Segment files are closed when they are not in use, so a node can have more partitions than file descriptors.
//!   Opening a file again takes microseconds (`storage/segment/cache.rs`).
//! - Small flushes of several logs share one sync of a journal (`storage/journal/mod.rs`).
//! - A clean shutdown syncs the whole volume once if many logs have changed, instead of every file
//!   (`storage/log/flush.rs`).
//! - Producer snapshots are also written between rolls, so recovery after a kill is short even if the active segment is
//!   large. Appends do not wait for these writes (`storage/log/snapshot.rs`).
//! - A cleaned segment keeps its last batch, if necessary as an empty header. That batch shows which segments an
//!   interrupted swap replaces. It also prevents gaps between segments, so a gap always means that records are missing.
//! - The cleaner removes a commit marker together with the records of its transaction, if the producer has a later marker
//!   (`storage/clean/markers.rs`). Kafka keeps each one for `delete.retention.ms`.
//! - The cleaner hashes keys with SHA-256, cut to 16 bytes, so that nobody can construct two keys that collide. Kafka
//!   uses MD5.

mod checkpoint_text;
pub mod clean;
mod config;
pub mod data_dir;
mod epochs;
mod error;
mod generations;
mod index;
pub mod io;
mod journal;
mod log;
mod mend;
mod producers;
mod reader;
mod retention;
mod segment;
mod state;
mod summary;
mod tail;
mod transactions;
mod walk;

pub use config::{Cleanup, Compaction, LogConfig};
pub use epochs::Epochs;
pub use error::{LogStateError, ProducerError, ReadError, ScanError, StorageError};
pub use generations::GenerationStart;
pub use journal::{JOURNAL_PREFIX, Journal};
pub use log::{
    Appended, ClosedLog, ClosedSegment, CutTask, DeletedDir, DeletedFiles, FlushTask, LocalRetention, Log, LogCopy,
    OpenContext, Recovered, Retained, SnapshotTask, StartTask, WritebackTask,
};
pub use mend::{Damage, Examination, Refill};
pub use producers::{ProducerFacts, SequenceCheck};
pub use reader::{FileSlice, LogReader, scan_records};
pub use segment::{Checks, FileCache};
pub use state::LogState;
pub use transactions::AbortedTransaction;
