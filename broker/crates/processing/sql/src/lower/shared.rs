//! Runs an operator with state once if several parts of a query have it, as the uses of a name from `WITH` do.
//!
//! ```text
//! … ─▶ group-1 ─▶ merged topic ─┬─▶ reuse-1 ─▶ …
//!                               └─▶ reuse-2 ─▶ …
//! ```
//!
//! The shared rows must have the columns that any use needs. So the tree is lowered twice, and the first pass only finds those.

use super::operators::lost_column;
use super::stateful::keyed_sink;
use super::{Head, Lowering, OpenTask, StatefulHead};
use crate::columns::{Columns, Id};
use crate::content::{Content, Meaning};
use crate::tree::{Core, Node};
use crate::{SqlError, StateBound, StepState, TaskInput, TaskOutput};
use sql_expr::Expr;
use sql_expr::plan::{Input, JoinKind, Operator, Stateful};
use std::collections::{BTreeMap, BTreeSet};

/// What a pass does about operators that occur several times.
#[derive(Default)]
pub(super) enum Sharing {
    /// Each use runs by itself.
    #[default]
    Never,
    /// It notes the uses of all operators, by their rows.
    Survey {
        found: BTreeMap<Meaning, Uses>,
        /// Whether it is within a further use of another operator, which the second pass will not enter.
        is_hidden: bool,
    },
    Once(BTreeMap<Meaning, Shared>),
}

/// The uses of one operator.
#[derive(Default)]
pub(super) struct Uses {
    all: Vec<(Node, Content)>,
    /// The number of those that are not hidden.
    readers: usize,
    needed: BTreeSet<Meaning>,
    is_timed: bool,
}

/// An operator that runs once for several uses.
#[derive(Clone)]
pub(super) struct Shared {
    /// The use that stands for all, without operators after its core.
    node: Node,
    /// The columns of the shared rows in that use, and their meanings.
    row: Vec<(Id, Meaning)>,
    is_timed: bool,
    /// The task that owns the topic with the rows, once the operator is lowered.
    first_reader: Option<String>,
}

impl Sharing {
    /// Returns what the second pass does, unless it would repeat the first one.
    pub fn after_survey(self, columns: &Columns) -> Option<Self> {
        let Self::Survey { found, .. } = self else { return None };
        let repeated = found.into_iter().filter(|(_, uses)| uses.readers > 1);
        let shared = BTreeMap::from_iter(repeated.filter_map(|(rows, uses)| Some((rows, uses.shared(columns)?))));
        (!shared.is_empty()).then_some(Self::Once(shared))
    }
}

impl Uses {
    /// Fails if no use has all columns.
    fn shared(self, columns: &Columns) -> Option<Shared> {
        self.all.into_iter().find_map(|(node, content)| {
            let column = |meaning: &Meaning| content.columns_with(*meaning).find(|id| node.has(*id, columns));
            let needed = self.needed.iter().map(column).collect::<Option<Vec<_>>>()?;
            let row = columns.sorted(needed.into_iter().chain(partition_key(&node.core)));
            let row = row.into_iter().map(|id| (id, content.column(id))).collect();
            Some(Shared { node, row, is_timed: self.is_timed, first_reader: None })
        })
    }
}

/// Returns the columns by which results can be divided so that the changes of each key stay in their order.
fn partition_key(core: &Core) -> Vec<Id> {
    match core {
        Core::Keyed(keyed) => keyed.keys.clone(),
        Core::Join(join) if join.kind == JoinKind::Right => join.keys.iter().map(|(_, right)| *right).collect(),
        Core::Join(join) => join.keys.iter().map(|(left, _)| *left).collect(),
        Core::Scan(_) | Core::Union(..) => Vec::new(),
    }
}

impl Lowering<'_> {
    /// Begins the task that yields the results of an operator with state. `node` has no operators after that.
    pub(super) fn stateful(
        &mut self,
        node: Node,
        needed: &[Id],
        is_timed: bool,
    ) -> Result<(TaskInput, Head), SqlError> {
        match &mut self.sharing {
            Sharing::Never => self.begin(node.core, needed, is_timed),
            Sharing::Survey { found, is_hidden } => {
                let content = Content::of(&node, self.columns);
                let uses = found.entry(content.rows).or_default();
                let was_hidden = *is_hidden;
                *is_hidden |= !uses.all.is_empty();
                uses.readers += usize::from(!was_hidden);
                uses.needed.extend(needed.iter().map(|id| content.column(*id)));
                uses.is_timed |= is_timed;
                uses.all.push((node.clone(), content));
                let begun = self.begin(node.core, needed, is_timed);
                if let Sharing::Survey { is_hidden, .. } = &mut self.sharing {
                    *is_hidden = was_hidden;
                }
                begun
            }
            Sharing::Once(all) => {
                let content = Content::of(&node, self.columns);
                match all.get(&content.rows).cloned() {
                    Some(shared) => self.reuse(shared, &content, needed),
                    None => self.begin(node.core, needed, is_timed),
                }
            }
        }
    }

    fn begin(&mut self, core: Core, needed: &[Id], is_timed: bool) -> Result<(TaskInput, Head), SqlError> {
        match core {
            Core::Keyed(keyed) => self.keyed(*keyed, needed, is_timed),
            Core::Join(join) => self.join(*join, needed, is_timed),
            Core::Scan(_) | Core::Union(..) => Err(lost_column()),
        }
    }

    /// Begins a task that reads the shared rows for the use with this content. The first one adds the tasks that write them.
    fn reuse(&mut self, shared: Shared, content: &Content, needed: &[Id]) -> Result<(TaskInput, Head), SqlError> {
        let name = self.next_step_name("reuse")?;
        let (row, meanings): (Vec<Id>, Vec<Meaning>) = shared.row.iter().copied().unzip();
        let retracts = shared.node.traits.retracts;
        let rows = self.step_rows(&[&row], retracts);
        let input = match shared.first_reader {
            Some(first) => TaskInput::Shared(first),
            None => {
                if let Sharing::Once(all) = &mut self.sharing {
                    all.entry(content.rows).and_modify(|it| it.first_reader = Some(name.clone()));
                }
                let key = partition_key(&shared.node.core);
                let (input, head) = self.begin(shared.node.core, &row, shared.is_timed)?;
                let writer = OpenTask { input, head, ops: Vec::new(), retracts, is_timed: shared.is_timed };
                self.finish(writer, &keyed_sink(&row, &key, 0, false), TaskOutput::Task(name.clone()))?;
                TaskInput::Merged { is_single: key.is_empty() }
            }
        };

        // This use has its own ids for the columns, and can have several for one of them.
        let position = |id: &Id| meanings.iter().position(|it| *it == content.column(*id)).map(Expr::Column);
        let selection = needed.iter().map(position).collect::<Option<_>>().ok_or_else(lost_column)?;
        let head = StatefulHead {
            name,
            input: Input::Rows,
            before: vec![Operator::Project(selection)],
            stateful: Stateful::Pass,
            grace: 0,
            summary: vec!["reads rows that are computed once for several uses".to_owned()],
            state: StepState { content: String::new(), bound: StateBound::Empty, uses_time: false },
            rows: Some(rows),
        };
        Ok((input, Head::Stateful(Box::new(head), needed.to_vec())))
    }
}
