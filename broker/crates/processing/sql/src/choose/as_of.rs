//! Finds the versions of a temporal join, so that its results do not depend on the order in which they arrive.

use super::join::AS_OF;
use crate::columns::Id;
use crate::exprs::{integer, untyped, used_columns};
use crate::tree::{Clock, Core, Join, KeyedKind, Method, Node, Op, Timing};
use crate::{Place, Planner, SqlError};
use millrace_model::IntoOrdered as _;
use sql_expr::Type;

static STORED_RECORDS: Place = Place::AdHoc { follows: false };

impl Planner<'_> {
    /// Returns true if the right side of a temporal join has only final rows once all records are read, as windows do. Each
    /// of those is a version, whereas the corrections on the way to it are none. The side must not be chosen yet.
    pub(super) fn has_final_versions(&mut self, join: &Join) -> bool {
        if !self.corrects() || !matches!(join.method, Method::Temporal { .. }) {
            return false;
        }
        let place = std::mem::replace(&mut self.request.place, &STORED_RECORDS);
        let warnings = self.warnings.len();
        let mut right = join.right.clone();
        let is_final = self.choose(&mut right, false).is_ok() && !right.traits.retracts;
        self.request.place = place;
        self.warnings.truncate(warnings);
        is_final
    }

    /// Replaces a right side that is the latest row of each join key by the rows of its input, and returns their time. The
    /// top-1 would leave out a version that arrives after a later one.
    pub(super) fn unwrap_latest_rows(&self, join: &mut Join) -> Option<Id> {
        let Node { core: Core::Keyed(keyed), ops, .. } = &mut join.right else { return None };
        let KeyedKind::Rank { order, number, limit: Some(1), .. } = &keyed.kind else { return None };
        let (latest, ties) = order.split_first()?;
        let is_offset = |id: Id| matches!(&keyed.input.core, Core::Scan(scan) if scan.offset == id);
        // An undeclared field is converted before it is compared.
        let unconverted = |key: Id| {
            let operands = ops.iter().find_map(|op| match op {
                Op::Compute(id, value) if *id == key && !keyed.keys.contains(id) => Some(used_columns(value)),
                _ => None,
            });
            match operands.as_deref() {
                Some([field]) if self.columns[*field].ty == Type::Any => *field,
                _ => key,
            }
        };
        let join_keys = join.keys.iter().map(|(_, right)| unconverted(*right)).into_set();
        let is_equivalent = (self.corrects() || self.reads_stored_records())
            && (latest.is_descending && self.columns[latest.column].ty.is_timestamp())
            && ties.iter().all(|tie| tie.is_descending && is_offset(tie.column))
            && !keyed.input.traits.retracts
            && ops.iter().all(|op| matches!(op, Op::Compute(..)))
            && join_keys == keyed.keys.iter().copied().into_set();
        if !is_equivalent {
            return None;
        }
        let time = latest.column;
        let mut versions = std::mem::take(&mut keyed.input);
        versions.ops.push(Op::Compute(*number, integer(1)));
        versions.ops.append(ops);
        join.right = versions;
        Some(time)
    }

    /// Lets a temporal join write its rows at once. `version` is the `_timestamp` of its right side.
    pub(super) fn choose_as_of(
        &mut self,
        join: &mut Join,
        time: Id,
        version: Option<Id>,
        has_final_versions: bool,
    ) -> Result<(), SqlError> {
        let clock = self.floor_clock(&mut join.left, time);
        self.require_versions(join)?;
        let version = if !join.right.traits.retracts {
            version.map(|id| self.time_column(&mut join.right, self.columns.typed(id), join.span)).transpose()?
        } else if has_final_versions {
            Some(self.time_of_window(join)?)
        } else {
            self.time_versions(join, version)?;
            None
        };
        // The versions of a window change until its end, and the rows that they cover must stay for that long.
        let lag = version.and_then(|id| self.floor_clock(&mut join.right, id)).map_or(0, |clock| clock.timing.lag);
        let has_floor = clock.is_some();
        let mut clock = clock.unwrap_or(Clock { time, timing: Timing::default() });
        clock.timing.lag = clock.timing.lag.max(lag);
        join.method = Method::AsOf { clock, version, has_floor };
        if !has_floor {
            let name = &self.columns[time].name;
            self.warn(join.span, format!("the join keeps all rows, because `{name}` is not the time of a stream"));
        }
        Ok(())
    }

    /// Returns the time from which the result of a window holds, which is its last millisecond.
    fn time_of_window(&mut self, join: &mut Join) -> Result<Id, SqlError> {
        let right = &mut join.right;
        let keys = right.traits.unique_key.iter().flatten().filter(|_| matches!(right.core, Core::Keyed(_)));
        let window =
            keys.filter_map(|id| self.columns[*id].window.clone()).find(|window| right.has(window.end, &self.columns));
        match window {
            Some(window) if right.has(window.last, &self.columns) => Ok(window.last),
            Some(window) => Ok(right.compute(untyped(window.last_value.clone()), None, &mut self.columns)),
            None => {
                let message = "cannot tell the versions of its right side from the corrections of them; set `grace`, \
                               which makes those rows final";
                Err(SqlError::at(join.span, format!("{AS_OF} {message}")))
            }
        }
    }
}
