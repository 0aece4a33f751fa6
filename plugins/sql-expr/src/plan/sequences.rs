//! The operators whose results depend on the neighbours of a row, for queries that correct their results.
//!
//! They take insertions and retractions in any order. A large correction continues in calls without records.

use super::{AggregateCall, Bound, Frame, OverCall, SortKey};
use serde::{Deserialize, Serialize};

/// Like [`super::Sessions`], but it yields a session at once, and retracts it when a row changes it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UpdatedSessions {
    /// The number of key columns.
    pub keys: usize,
    /// The time column.
    pub time: usize,
    /// The longest pause within a session.
    pub gap: i64,
    /// With calls, a session yields its keys, its start, its end and their results, and the input has no retractions.
    /// Without, it yields each of its rows, followed by its start and its end.
    pub calls: Option<Vec<AggregateCall>>,
    /// Whether the results have the end. Otherwise that is null, and a row that extends a session corrects no other row.
    pub shows_end: bool,
    /// Whether the earliest sessions are freed when the state is full.
    pub has_floor: bool,
}

/// Appends a column for each call at once, and corrects the results that a later change affects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sequence {
    /// The number of key columns.
    pub keys: usize,
    /// The order, which is not empty. If a frame has a distance, it is the ascending key of that frame.
    pub order: Vec<SortKey>,
    /// The columns that order rows with the same order. Further ties are ordered by the other columns.
    pub tie_breakers: Vec<usize>,
    /// The functions, which it [can compute](Self::can_compute).
    pub calls: Vec<OverCall>,
    /// The time by which rows are freed when the state is full. It is a key with the end of a window, or else the order
    /// ascends by it.
    pub held_by: Option<usize>,
    /// The column with the timestamp of a result.
    pub timestamp: Option<usize>,
    /// Whether the input has retractions.
    pub retracts: bool,
    /// Whether an expiry applies to its keys.
    pub can_expire: bool,
}

impl Sequence {
    /// The most rows by which a call can look ahead. Each row names that many earlier ones.
    pub const MAX_LOOK_AHEAD: usize = 16;

    /// Returns true if it can compute these calls together. The distance of a frame must also be a fixed length of time.
    pub fn can_compute(calls: &[&OverCall]) -> bool {
        let is_known = |call: &&OverCall| match call {
            OverCall::Framed { frame, .. } => matches!(
                (frame.start, frame.end),
                (Bound::Unbounded | Bound::Value { .. }, Bound::Peers)
                    | (Bound::Unbounded | Bound::Rows(_), Bound::Rows(_))
            ),
            OverCall::Nth { position, frame, .. } => {
                *position == Some(0)
                    && frame.start == Bound::Unbounded
                    && matches!(frame.end, Bound::Unbounded | Bound::Peers | Bound::Rows(0..))
            }
            _ => true,
        };
        // The earlier rows that look ahead to a row can be behind the floor, where their frames are not complete.
        let has_distance = calls.iter().any(|call| call.distance().is_some());
        let max_look_ahead = if has_distance { 0 } else { Self::MAX_LOOK_AHEAD };
        calls.iter().all(|call| is_known(call) && call.look_ahead() <= max_look_ahead)
    }
}

impl OverCall {
    /// Returns the columns `key` and `limit` of an aggregate whose frame starts at a [distance](Bound::Value).
    pub const fn distance(&self) -> Option<(usize, usize)> {
        match self {
            Self::Framed { frame: Frame { start: Bound::Value { key, limit }, .. }, .. } => Some((*key, *limit)),
            _ => None,
        }
    }

    /// Returns the fixed number of later rows that `lead` or an aggregate reads.
    pub const fn look_ahead(&self) -> usize {
        match self {
            Self::Lead { offset, .. } => *offset,
            Self::Framed { frame: Frame { end: Bound::Rows(rows @ 1..), .. }, .. } => rows.unsigned_abs() as usize,
            _ => 0,
        }
    }

    /// Returns the fixed number of earlier rows that `lag` or an aggregate reads one by one.
    pub const fn look_back(&self) -> usize {
        match self {
            Self::Lag { offset: rows, .. } | Self::Aggregate { preceding: Some(rows), .. } => *rows,
            Self::Framed { frame: Frame { start: Bound::Rows(rows @ ..0), .. }, .. }
            | Self::Framed { frame: Frame { end: Bound::Rows(rows @ ..0), .. }, .. } => rows.unsigned_abs() as usize,
            _ => 0,
        }
    }
}
