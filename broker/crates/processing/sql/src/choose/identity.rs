//! Identifies the rows of a stream by the partitions and offsets of their records, so that a correction finds its result.

use crate::Planner;
use crate::bind::Tags;
use crate::columns::{ColumnInfo, Id};
use crate::exprs::{integer, used_columns};
use crate::tree::{Core, LookUp, Node, Op, only_filters};
use sql_expr::plan::RecordPart;
use sql_expr::{Expr, Operation, Type};

/// Puts a fingerprint after those of the other columns. Operators break ties by the bytes of a row, and must break them as an
/// ad hoc query does, whose rows have no identity.
const SORTS_LAST: usize = usize::MAX << 16;

impl Planner<'_> {
    /// Gives the rows a unique key from their records, unless they have one, or their records do not tell them apart.
    pub(super) fn identify_rows(&mut self, node: &mut Node) {
        node.traits.unique_key = self.identity(node);
    }

    fn identity(&mut self, node: &mut Node) -> Option<Vec<Id>> {
        if node.traits.unique_key.is_some() {
            return node.traits.unique_key.clone();
        }
        let mut key = match &mut node.core {
            Core::Scan(scan) => vec![self.last_copy(scan.partition), self.last_copy(scan.offset)],
            Core::Join(join) if only_filters(join.kind) => self.identity(&mut join.left)?,
            // Two rows without a partner can both have only nulls in their keys, unless one has an offset.
            Core::Join(join) if join.preserves() == [true; 2] && join.left.traits.retracts => return None,
            Core::Join(join) => [self.identity(&mut join.left)?, self.identity(&mut join.right)?].concat(),
            Core::Union(_, branches) if !node.traits.retracts => vec![self.identity_in_union(branches)?],
            Core::Union(..) | Core::Keyed(_) => return None,
        };
        // An operator that repeats rows adds the columns in which the copies differ.
        for op in &node.ops {
            match op {
                Op::Unnest { number, .. } => key.push(*number),
                Op::Windows(window, windows) if windows.size > windows.step => key.push(window.end),
                Op::LookUp(look_up) if !only_filters(look_up.kind) => key.extend(self.identity_of_partners(look_up)?),
                _ => {}
            }
        }
        Some(key)
    }

    /// Returns a second column for a part of a record, which comes last in stored rows.
    fn last_copy(&mut self, part: Id) -> Id {
        let ColumnInfo { name, ty, fingerprint, source, .. } = self.columns[part].clone();
        let fingerprint = fingerprint | SORTS_LAST;
        let is_copy = |id: &Id| self.columns[*id].fingerprint == fingerprint && self.columns[*id].source == source;
        if let Some(copy) = (0..self.columns.count()).find(is_copy) {
            return copy;
        }
        let copy = self.columns.add(&name, ty, Tags::new(), fingerprint);
        self.columns[copy].source = source;
        copy
    }

    /// Adds a column to all branches, with the number of the branch and the identity of the row there.
    fn identity_in_union(&mut self, branches: &mut [Node]) -> Option<Id> {
        let mut values = Vec::new();
        for (branch, number) in branches.iter_mut().zip(1..) {
            let key = self.identity(branch).filter(|key| key.iter().all(|id| self.columns[*id].ty.is_integer()))?;
            let parts = [integer(number)].into_iter().chain(key.into_iter().map(Expr::Column));
            values.push(Expr::Call(Operation::Array, parts.collect()));
        }
        let fingerprint = self.columns.fingerprint("_record", &values) | SORTS_LAST;
        let id = self.columns.add("_record", Type::array(Type::BigInt), Tags::new(), fingerprint);
        for (branch, value) in branches.iter_mut().zip(values) {
            branch.ops.push(Op::Compute(id, value));
        }
        Some(id)
    }

    /// Returns the columns in which the partners of one row differ.
    fn identity_of_partners(&self, look_up: &LookUp) -> Option<Vec<Id>> {
        let Core::Keyed(table) = &look_up.table.core else { return None };
        let unique = table.input.traits.unique_key.clone()?;
        Some(if self.columns.determines(&table.keys, &unique) { Vec::new() } else { unique })
    }

    /// Returns true if the `known` columns name the records from which the `asked` ones of a node are computed.
    pub(super) fn follow_from_records(&self, node: &Node, known: &[Id], asked: &[Id]) -> bool {
        // A row that is never retracted has the same columns for ever.
        if !node.traits.retracts {
            return node.traits.unique_key.as_ref().is_some_and(|unique| self.columns.determines(known, unique));
        }
        let knows = |scan: usize, part: RecordPart| {
            let source = Some((scan, part));
            known.iter().any(|id| self.columns[*id].source == source)
        };
        // Going backwards replaces each computed column by those that it reads.
        let mut asked = asked.to_vec();
        for op in node.ops.iter().rev() {
            if let Op::Compute(computed, value) = op
                && asked.contains(computed)
                && !known.contains(computed)
            {
                asked.retain(|id| id != computed);
                asked.extend(used_columns(value));
            }
        }
        asked.iter().all(|id| {
            let scan = self.columns[*id].source.as_ref().map(|(scan, _)| *scan);
            self.columns.determines(known, &[*id])
                || scan.is_some_and(|scan| knows(scan, RecordPart::Partition) && knows(scan, RecordPart::Offset))
        })
    }
}
