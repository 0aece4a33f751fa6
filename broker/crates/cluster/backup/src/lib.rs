//! Keeps the cluster's records and metadata in its bucket, and restores them from there.
//!
//! ```text
//!             archive.start              archive.end       last stable offset
//! the bucket        │ part │ part │ part      │ packs ────────────────│───▶ restore point
//! a log                        │ segment │ segment │ segment ─────────│──────▶
//!                         local start
//! ```
//!
//! The leader of each partition copies its stable records into parts, and names them in the metadata. Every few seconds
//! the controller makes a restore point, for which the nodes put the remaining records into packs. Without a bucket, a
//! node runs nothing of this crate.
//!
//! Invariants:
//! - An object counts only once the metadata or the head names it, and it is complete before that. So whatever a former
//!   leader or a former controller uploads is only garbage.
//! - The archive is the truth. A leader whose log lacks records of its archive, or has others, serves nothing until it
//!   has caught up.
//! - A replica deletes records that retention still keeps only if its archive has them.
//! - Parts are never continued by records that the cleaner has changed. The archive is rewritten instead, because it
//!   could otherwise have a record without the tombstone or the marker that followed it.
//! - A restore point is the state after a simultaneous crash of all nodes, apart from the partitions that it names as stale.
//! - A restore point that is known to need a damaged object does not count as current.
//! - Only a controller that has just written the head deletes objects, and only those that no restore point in that
//!   head, and no later one, can need. No clock takes part in that decision.
//! - No producer waits for the bucket, and an idle cluster writes nothing to it. It only audits it.

mod archiver;
mod context;
mod damage;
mod expiry;
mod history;
mod listing;
mod offsets;
mod owner;
mod packed;
mod packer;
mod points;
mod progress;
mod read_replica;
mod restore;
mod retention;
mod status;
mod sweep;
#[cfg(test)]
mod testing;

#[cfg(test)]
use millrace_extent as extent;

pub use archiver::archive;
pub use context::Context;
pub use damage::{Damage, DamagedRecords};
pub use history::BucketHistory;
pub use owner::{OwnerError, check_owner, load_head};
pub use points::{Components, NoPoint, Points};
pub use read_replica::{NewestPoints, ReadReplicas, RoutedHistory, SchemaImport, SourceBucket};
pub use restore::{
    Backup, DOWNLOAD_BYTES, Depth, LoadedPoint, LogTarget, PointChoice, RestoreError, StoredTopic, TopicCopy,
    Verification, WrittenLogs,
};
pub use restore::{Commits, CopiedTopic, FoundTopic, TopicCandidate};
pub use restore::{FoundHead, Inheritance, LostRange, OwnerActivity};
pub use status::{Backlog, LastPoint, Status};
