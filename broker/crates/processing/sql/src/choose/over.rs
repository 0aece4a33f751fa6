//! Chooses for the functions with `OVER` that take the rows of each key one by one.

use super::{tie_breaker, with_traits};
use crate::columns::Id;
use crate::tree::{Keyed, KeyedKind, Node};
use crate::{Planner, SqlError};
use sql_expr::Type;
use sql_expr::plan::{OverCall, SortKey};

impl Planner<'_> {
    /// Chooses for functions with `OVER`. If they can, they take the rows of each key in the order of time, and keep none.
    pub(super) fn choose_over(
        &mut self,
        mut keyed: Keyed,
        mut order: Vec<SortKey>,
        calls: Vec<(Id, OverCall)>,
    ) -> Result<Node, SqlError> {
        if self.corrects() {
            return self.choose_sequence(keyed, order, calls);
        }
        let is_rank = matches!(keyed.kind, KeyedKind::Rank { .. });
        let obstacle = self.obstacle_to_running(&keyed.input, &order, &calls);
        let Some(first) = order.first().copied().filter(|_| obstacle.is_none()) else {
            let reason =
                if is_rank { "it has no limit such as QUALIFY rn <= 10" } else { obstacle.unwrap_or_default() };
            return self.choose_sorted(keyed, (order, calls, None), reason);
        };
        let time = self.time_column(&mut keyed.input, self.columns.typed(first.column), keyed.span)?;
        match self.clock(&mut keyed.input, time) {
            Ok(clock) => keyed.clock = Some(clock),
            Err(reason) => return self.choose_sorted(keyed, (order, calls, None), reason),
        }
        self.warn_of_undeclared_time(&keyed, first);
        // The clock orders the rows by the first key. The other keys only order rows with the same time.
        order.remove(0);
        order.extend(tie_breaker(&keyed.input, first));
        self.use_sort_values(&mut keyed.input, &mut order);
        let keeps_first = matches!(keyed.kind, KeyedKind::Rank { limit: Some(1), .. });
        keyed.kind = KeyedKind::Over { order, calls, keeps_first };
        Ok(with_traits(keyed.input.traits.clone(), keyed))
    }

    /// Warns if a row number takes an undeclared field for a time. Often it is a score, and a limit is missing.
    pub(super) fn warn_of_undeclared_time(&mut self, keyed: &Keyed, first: SortKey) {
        if matches!(keyed.kind, KeyedKind::Rank { .. }) && self.columns[first.column].ty == Type::Any {
            let name = &self.columns[first.column].name;
            let advice = "add a limit such as QUALIFY rn <= 10, or cast it";
            self.warn(keyed.span, format!("ROW_NUMBER without a limit takes `{name}` for a time; {advice}"));
        }
    }
}
