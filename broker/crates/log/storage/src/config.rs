//! The topic configs of a log, as typed fields.

/// How old records are removed (`cleanup.policy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleanup {
    /// `delete`: old segments are deleted by age and size.
    pub delete: bool,
    /// `compact`: only the last record of each key is retained.
    pub compact: bool,
}

/// The configs of log compaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Compaction {
    /// `min.cleanable.dirty.ratio`: a log is cleaned if more than this share of it is dirty.
    pub min_dirty_ratio: f64,
    /// `max.compaction.lag.ms`: a log is also cleaned if a dirty record is older than this.
    pub max_lag_ms: i64,
    /// `min.compaction.lag.ms`: records that are younger are not cleaned.
    pub min_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones are retained after the first round that reads them. The same holds for
    /// abort markers, and for the last marker of a producer.
    pub delete_retention_ms: i64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { min_dirty_ratio: 0.5, max_lag_ms: i64::MAX, min_lag_ms: 0, delete_retention_ms: 86_400_000 }
    }
}

/// The configs of a log. The defaults are those of Kafka.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: the largest size of a segment.
    pub segment_bytes: u32,
    /// `segment.ms`: a segment is closed when its records span this time.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: `segment_ms` is reduced by a random part of this, which differs between segments.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: a segment is closed when one of its indexes has this size.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: the number of log bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `retention.ms`; `None` means no limit.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`; `None` means no limit.
    pub retention_bytes: Option<u64>,
    /// `cleanup.policy`.
    pub cleanup: Cleanup,
    /// The configs of log compaction, if it is enabled.
    pub compaction: Compaction,
    /// `preallocate`: the file of a new segment is created with its full size, filled with zeros. It is truncated to its
    /// content when the segment is closed.
    pub preallocate: bool,
    /// `file.delete.delay.ms`: the time between renaming a file to `.deleted` and removing it.
    pub file_delete_delay_ms: i64,
    /// `producer.id.expiration.ms`: the state of an idle producer is removed after this time.
    pub producer_id_expiration_ms: i64,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 604_800_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            retention_ms: Some(604_800_000),
            retention_bytes: None,
            cleanup: Cleanup { delete: true, compact: false },
            compaction: Compaction::default(),
            preallocate: false,
            file_delete_delay_ms: 60_000,
            producer_id_expiration_ms: 86_400_000,
        }
    }
}
