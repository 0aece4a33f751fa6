//! The filter whose condition depends on the broker's clock.

use crate::Expr;
use serde::{Deserialize, Serialize};

/// Yields the rows for which a condition holds at the moment, and retracts them when it no longer does. The stream time of
/// its step must be the broker's clock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClockFilter {
    /// The condition. It gets the clock as a further `TIMESTAMPTZ` column.
    pub condition: Expr,
    /// The condition changes only at a moment at which the order of the two sides of one of these does.
    pub comparisons: Vec<ClockComparison>,
    /// Whether the input has retractions.
    pub retracts: bool,
}

/// A value of a row, and a value of the same type that moves with the clock.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClockComparison {
    /// The value of the row.
    pub value: Expr,
    /// The other one, whose only column is the clock. It ascends, but a calendar or a zone can set it back by hours.
    pub bound: Expr,
}
