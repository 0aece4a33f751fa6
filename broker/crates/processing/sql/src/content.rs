//! Recognizes parts of a query that compute the same.
//!
//! Each use of a topic or of a name from `WITH` has columns of its own, and gets its own filters and its own time. So two uses
//! are compared only after they are planned, by hashes in which no id occurs.

use crate::Planner;
use crate::bind::Tags;
use crate::columns::{ColumnInfo, Columns, Id};
use crate::lower::operator_by_positions;
use crate::planner::MAX_COLUMNS;
use crate::tree::{Clock, Core, Join, Keyed, LookUp, Method, Node, Op, Scan};
use sha2::{Digest, Sha256};
use sql_expr::Expr;
use std::collections::BTreeMap;
use std::fmt::Debug;

/// A hash of how rows or their values are computed. It has the type of an id, so that it can replace one in an expression.
pub(crate) type Meaning = usize;

/// What a node yields.
#[derive(Clone, Debug, Default)]
pub(crate) struct Content {
    /// Nodes that agree in this have the same rows, apart from their computed columns.
    pub rows: Meaning,
    columns: BTreeMap<Id, Meaning>,
}

fn hash(parts: &dyn Debug) -> Meaning {
    Sha256::digest(format!("{parts:?}")).first_chunk().copied().map_or(0, usize::from_le_bytes)
}

impl Planner<'_> {
    /// Lets each scan read the undeclared fields that any scan of its topic does, so that it can stand for the others.
    pub(crate) fn offer_fields_to_all_scans(&mut self) {
        for id in self.further_parts.values() {
            let ColumnInfo { name, ty, source: Some((own, part)), .. } = self.columns[*id].clone() else { continue };
            let others =
                self.topics.iter().filter(|(scan, topic)| **scan != own && self.topics.get(&own) == Some(topic));
            for (scan, _) in others.take(MAX_COLUMNS.saturating_sub(self.columns.count())) {
                let copy = self.columns.add(&name, ty.clone(), Tags::new(), self.columns[*id].fingerprint);
                self.columns[copy].source = Some((*scan, part.clone()));
            }
        }
    }
}

impl Content {
    pub fn of(node: &Node, columns: &Columns) -> Self {
        let mut content = Self::of_core(&node.core, columns);
        node.ops.iter().for_each(|op| content.apply(op, columns));
        content
    }

    pub fn of_core(core: &Core, columns: &Columns) -> Self {
        match core {
            Core::Scan(scan) => Self::of_scan(scan, columns),
            Core::Union(_, branches) => Self::of_union(branches, columns),
            Core::Keyed(keyed) => Self::of_keyed(keyed, columns),
            Core::Join(join) => Self::of_join(join, columns),
        }
    }

    /// Returns the meaning of a column. One that the rows lack equals no other.
    pub fn column(&self, id: Id) -> Meaning {
        self.columns.get(&id).copied().unwrap_or_else(|| hash(&id))
    }

    /// Returns the columns with a meaning. Some can be those of an aggregate's input.
    pub fn columns_with(&self, meaning: Meaning) -> impl Iterator<Item = Id> {
        self.columns.iter().filter(move |(_, other)| **other == meaning).map(|(id, _)| *id)
    }

    fn list(&self, ids: impl IntoIterator<Item = Id>) -> Vec<Meaning> {
        ids.into_iter().map(|id| self.column(id)).collect()
    }

    fn expression(&self, expr: &Expr) -> Meaning {
        let mut expr = expr.clone();
        expr.substitute(&mut |id| Expr::Column(self.column(id)));
        hash(&expr)
    }

    fn expressions(&self, all: &[Expr]) -> Vec<Meaning> {
        all.iter().map(|expr| self.expression(expr)).collect()
    }

    fn clock(&self, clock: Clock) -> Meaning {
        hash(&(self.column(clock.time), clock.timing))
    }

    /// Notes an operator that changes the rows, and the columns that it adds.
    fn change(&mut self, operator: &dyn Debug, added: &[Id]) {
        self.rows = hash(&(self.rows, operator));
        self.columns.extend(added.iter().enumerate().map(|(at, id)| (*id, hash(&(self.rows, at)))));
    }

    /// Adds the columns of one side of a join. The other side can be equal, but has other values in a joined row.
    fn add_side(&mut self, side: &Self, label: &dyn Debug) {
        self.columns.extend(side.columns.iter().map(|(id, meaning)| (*id, hash(&(label, meaning)))));
    }

    fn of_scan(scan: &Scan, columns: &Columns) -> Self {
        let mut content = Self::default();
        for id in 0..columns.count() {
            if let Some((_, part)) = columns[id].source.as_ref().filter(|(number, _)| *number == scan.number) {
                content.columns.insert(id, hash(&(part, &columns[id].ty)));
            }
        }
        let time = scan.time.as_ref().map(|time| content.expression(time));
        content.rows = hash(&(&scan.topic, scan.is_table, scan.has_events, time));
        content
    }

    fn of_union(branches: &[Node], columns: &Columns) -> Self {
        let branches = Vec::from_iter(branches.iter().map(|branch| Self::of(branch, columns)));
        let in_all = |id: &Id| branches.iter().map(|it| it.columns.get(id)).collect::<Option<Vec<_>>>();
        let candidates = branches.iter().take(1).flat_map(|first| first.columns.keys());
        Self {
            rows: hash(&Vec::from_iter(branches.iter().map(|it| it.rows))),
            columns: candidates.filter_map(|id| Some((*id, hash(&in_all(id)?)))).collect(),
        }
    }

    fn of_keyed(keyed: &Keyed, columns: &Columns) -> Self {
        let mut content = Self::of(&keyed.input, columns);
        let (operator, row) = operator_by_positions(keyed);
        let clock = keyed.clock.map(|clock| content.clock(clock));
        content.change(&(operator, content.list(row), clock, keyed.is_lasting), &keyed.kind.results());
        content
    }

    fn of_join(join: &Join, columns: &Columns) -> Self {
        let sides = [&join.left, &join.right].map(|side| Self::of(side, columns));
        let mut content = Self { rows: hash(&sides.each_ref().map(|side| side.rows)), ..Self::default() };
        sides.iter().enumerate().for_each(|(port, side)| content.add_side(side, &port));
        let method = match join.method {
            Method::Interval { clocks, lower, upper } => hash(&(clocks.map(|it| content.clock(it)), lower, upper)),
            Method::Temporal { clock, version } => hash(&(content.clock(clock), content.list(version))),
            Method::Ranged { times, bounds } => hash(&(content.list(times), bounds)),
            Method::WithTable { clock } => hash(&clock.map(|clock| content.clock(clock))),
            Method::AsOf { clock, version, has_floor } => {
                hash(&(content.clock(clock), content.list(version), has_floor))
            }
            Method::Regular | Method::LookUp => 0,
        };
        let keys = content.list(join.keys.iter().flat_map(|pair| <[Id; 2]>::from(*pair)));
        content.change(&(join.kind, method, keys, content.expressions(&join.conditions)), &[]);
        content
    }

    fn apply(&mut self, op: &Op, columns: &Columns) {
        let inputs = self.list(op.uses());
        match op {
            Op::Compute(id, value) => _ = self.columns.insert(*id, self.expression(value)),
            Op::Call(call) => _ = self.columns.insert(call.result, hash(&(&call.function, inputs))),
            Op::Filter(condition) => self.change(&("filter", self.expression(condition)), &[]),
            Op::SetTime(_) => self.change(&("time", inputs), &[]),
            Op::Windows(window, windows) => self.change(&(windows, inputs), &[window.start, window.end]),
            Op::Unnest { array, element, number, is_outer } => {
                self.change(&(self.expression(array), is_outer), &[*element, *number]);
            }
            Op::LookUp(LookUp { table, key, conditions, kind, .. }) => {
                let table = Self::of(table, columns);
                self.add_side(&table, &self.rows.clone());
                self.change(&(table.rows, kind, self.list(key.iter().copied()), self.expressions(conditions)), &[]);
            }
        }
    }
}
