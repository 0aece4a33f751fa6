//! Chooses for the functions with `OVER` in a query that corrects its results.
//!
//! Its results must be those over stored records. There, a function takes its rows either in the order of time, with ties
//! in the order of their offsets, or sorted by their values. So the same two orders are chosen here, for one operator.

use super::with_traits;
use crate::columns::Id;
use crate::tree::{Core, Keyed, KeyedKind, Method, Node, Op, Traits, preserves_right};
use crate::{Planner, SqlError};
use sql_expr::Type;
use sql_expr::plan::{OverCall, Sequence, SortKey};

impl Planner<'_> {
    /// Chooses the operator that corrects only the affected rows, unless a call needs all rows of its key.
    pub(super) fn choose_sequence(
        &mut self,
        mut keyed: Keyed,
        mut order: Vec<SortKey>,
        calls: Vec<(Id, OverCall)>,
    ) -> Result<Node, SqlError> {
        let obstacle = self.obstacle_to_running(&keyed.input, &order, &calls);
        let Some(first) = order.first().copied().filter(|first| self.is_sequence(&keyed.input, *first, &calls)) else {
            return self.choose_sorted(keyed, (order, calls, None), obstacle.unwrap_or_default());
        };
        let source_order = self.source_order(&keyed.input);
        let is_running = obstacle.is_none() && (source_order.is_some() || !keyed.input.traits.retracts);

        // Unless the rows are running or a frame has a distance, an undeclared field need not be a time.
        let frame_key = calls.iter().find_map(|(_, call)| call.distance()).map(|(key, _)| key);
        let leading = frame_key.unwrap_or(first.column);
        let is_declared = matches!(self.columns[leading].ty, Type::Timestamp | Type::TimestampTz | Type::Date);
        let mut time = None;
        if (is_running || is_declared && !first.is_descending)
            && let Some(key) = order.first_mut()
        {
            key.column = self.time_column(&mut keyed.input, self.columns.typed(leading), keyed.span)?;
            time = Some(key.column);
        }
        if is_running {
            self.warn_of_undeclared_time(&keyed, first);
        }
        self.add_floor(&mut keyed, time, is_running, &calls);

        self.use_sort_values(&mut keyed.input, &mut order);
        self.identify_rows(&mut keyed.input);
        let tie_breakers = source_order.filter(|_| is_running).unwrap_or_default();
        let tie_breakers = tie_breakers.into_iter().map(|id| self.copy_in_key(&keyed.input, id)).collect();
        // Only a time that is tied to the stream time is checked for tags.
        let timestamp = time.filter(|_| is_running && keyed.time() == time);
        keyed.kind = KeyedKind::Sequence { order, tie_breakers, calls, timestamp };
        Ok(self.with_corrected_rows(keyed))
    }

    /// Returns true if [`Sequence`] can compute the calls, in an order with this first key.
    fn is_sequence(&self, input: &Node, first: SortKey, calls: &[(Id, OverCall)]) -> bool {
        let calls: Vec<_> = calls.iter().map(|(_, call)| call).collect();
        let is_length_of_time = |(key, limit): (Id, Id)| {
            !first.is_descending && self.columns[key].ty.is_timestamp() && self.is_fixed_shift(input, limit)
        };
        Sequence::can_compute(&calls) && calls.iter().filter_map(|call| call.distance()).all(is_length_of_time)
    }

    /// Gives the operator a floor, by a window in its keys or else by the time of its order. Warns if nothing bounds it.
    fn add_floor(&mut self, keyed: &mut Keyed, time: Option<Id>, is_running: bool, calls: &[(Id, OverCall)]) {
        self.close_by_window(keyed);
        if keyed.clock.is_some() {
            return;
        }
        let clock = match time {
            None => Err("its order does not begin with an ascending TIMESTAMPTZ, TIMESTAMP or DATE"),
            Some(time) if is_running => self.clock(&mut keyed.input, time),
            // Sorted rows can have a null as their time, which the timestamp of a record cannot be.
            Some(time) => self.clock(&mut keyed.input.clone(), time),
        };
        let expires = self.request.settings.expiry.is_some() && !keyed.keys.is_empty();
        match clock {
            Ok(clock) => keyed.clock = Some(clock),
            Err(_) if expires || keyed.input.traits.retracts => {}
            Err(reason) => {
                let name = calls.first().map_or("OVER", |(id, _)| &self.columns[*id].name);
                self.warn(keyed.span, format!("{name} keeps all rows until its state is full, because {reason}"));
            }
        }
    }

    /// Returns the columns that give the order in which stored records yield rows with the same time, if they append them.
    fn source_order(&self, node: &Node) -> Option<Vec<Id>> {
        let mut order = match &node.core {
            Core::Scan(scan) if !scan.is_table => vec![scan.offset, scan.partition],
            Core::Keyed(keyed) => match &keyed.kind {
                KeyedKind::Sequence { tie_breakers, .. } if !tie_breakers.is_empty() => tie_breakers.clone(),
                // The first row by time is final there.
                KeyedKind::Rank { order, limit: Some(1), .. }
                    if order
                        .first()
                        .is_some_and(|key| !key.is_descending && self.columns[key.column].ty.is_timestamp()) =>
                {
                    self.source_order(&keyed.input)?
                }
                _ => return None,
            },
            Core::Join(join)
                if matches!(join.method, Method::Interval { .. } | Method::AsOf { .. })
                    && !preserves_right(join.kind) =>
            {
                self.source_order(&join.left)?
            }
            Core::Scan(_) | Core::Union(..) | Core::Join(_) => return None,
        };
        for op in &node.ops {
            if let Op::Unnest { number, .. } = op {
                order.push(*number);
            }
        }
        Some(order)
    }

    /// Returns the column of the unique key that has the same part of a record, if there is one. A row then has it once.
    fn copy_in_key(&self, node: &Node, id: Id) -> Id {
        let source = &self.columns[id].source;
        let mut key = node.traits.unique_key.iter().flatten().copied();
        key.find(|other| source.is_some() && self.columns[*other].source == *source).unwrap_or(id)
    }

    /// Returns the node of an operator that appends columns to its rows, and corrects them. Each row keeps its unique key.
    pub(super) fn with_corrected_rows(&mut self, mut keyed: Keyed) -> Node {
        self.identify_rows(&mut keyed.input);
        // A window whose end frees the state does not choose the partition.
        let end = keyed.clock.map(|clock| clock.time).filter(|time| keyed.keys.contains(time));
        let is_session = matches!(keyed.kind, KeyedKind::Sessions(..));
        let window = end.filter(|_| !is_session).and_then(|end| self.columns[end].window.as_ref());
        let is_bound = |id: &Id| window.is_some_and(|window| window.has(*id));
        let partition: Vec<_> = keyed.keys.iter().copied().filter(|id| !is_bound(id)).collect();

        // If a row cannot move to another partition, all changes of its result come from one, and so in order.
        let input = keyed.input.traits.clone();
        let stays =
            input.unique_key.as_ref().is_some_and(|unique| self.follow_from_records(&keyed.input, unique, &partition));
        with_traits(Traits { retracts: true, is_racy: input.is_racy || !stays, ..input }, keyed)
    }
}
