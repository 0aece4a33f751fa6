//! Resolves each [`Lookup`] before its change is staged: carries a row to its new key, and refuses doubtful nulls.
//!
//! The deletion for a changed key takes effect at once, and only this writer's memory has the row until the upsert. An
//! upsert that does not find it there needs a row with its own key, as it has when the source repeats its events.

use crate::RefusedChange;
use crate::error::Result;
use crate::index::KeyHash;
use crate::positions::Address;
use crate::scan::Scan;
use crate::writer::Writer;
use futures::StreamExt;
use millrace_iceberg_format::{Cell, Changes, Lookup, Operation, Rows, Schema, Span};
use std::collections::{BTreeMap, BTreeSet};

/// The most rows that wait for their new keys. An upsert follows its deletion closely, also in another partition.
const MOST_MOVING: usize = 16;

/// The present rows of some keys, each in an arena of its own. Only the columns that lookups need are certain.
type PresentRows = BTreeMap<KeyHash, Option<Rows>>;

fn column(row: &Rows, position: usize) -> Cell {
    row.get(row.roots().first().copied().unwrap_or_default(), position)
}

/// Returns the row that a key has after a change.
fn applied(earlier: Option<&Rows>, operation: &Operation, rows: &Rows, row: Span) -> Option<Rows> {
    let (Operation::Upsert { kept, .. }, mut result) = (operation, Rows::default()) else { return None };
    let row = result.copy_row(rows, row);
    for position in kept {
        let cell = result.copy_value(earlier?, column(earlier?, *position));
        result.set(row, *position, cell);
    }
    Some(result)
}

fn doubt(lookup: &Lookup, earlier: Option<&Rows>, schema: &Schema) -> Option<String> {
    let may_be_large =
        |at: &&usize| earlier.is_none_or(|it| Lookup::is_large(it, column(it, **at), schema.fields.len()));
    let field = schema.fields.get(*lookup.doubtful_nulls.iter().find(may_be_large)?)?;
    Some(format!(
        "field {}: it is null, which Debezium also writes for an unchanged large value, and {}; give the source's table \
         REPLICA IDENTITY FULL, and update the row again",
        field.name,
        if earlier.is_some() { "the row has such a value" } else { "the table lacks the earlier row" }
    ))
}

/// Consecutive changes whose lookups are resolved.
#[derive(Default)]
struct Resolved {
    changes: Changes,
    /// The original index of each change.
    indexes: Vec<usize>,
    refused: Vec<RefusedChange>,
}

impl Writer {
    /// Writes the changes in parts whose earlier rows fit into memory.
    pub async fn write_with_lookups(&mut self, all: &Changes, tolerates: bool) -> Result<Vec<RefusedChange>> {
        let (mut start, mut most, mut refused) = (0, usize::MAX, Vec::new());
        while start < all.len() && (tolerates || refused.is_empty()) {
            let (_, rest) = all.lookups.split_at(all.lookups.partition_point(|it| it.index < start));
            let (lookups, later) = rest.split_at(most.min(rest.len()));
            let Some(present) = self.present_rows(all, lookups).await? else {
                most = lookups.len() / 2;
                continue;
            };
            let end = later.first().map_or(all.len(), |it| it.index);
            let mut part = self.resolve(all, (start, end), present, tolerates)?;
            start += part.indexes.len() + part.refused.len();
            for change in self.write_resolved(part.changes, tolerates).await? {
                refused.extend(part.indexes.get(change.index).map(|&index| RefusedChange { index, ..change }));
            }
            refused.append(&mut part.refused);
        }
        refused.sort_by_key(|it| it.index);
        refused.truncate(if tolerates { usize::MAX } else { 1 });
        Ok(refused)
    }

    /// Resolves at least the first change of a range.
    fn resolve(
        &mut self,
        all: &Changes,
        (start, end): (usize, usize),
        mut present: PresentRows,
        tolerates: bool,
    ) -> Result<Resolved> {
        let (mut part, mut hasher) = (Resolved::default(), self.index.hasher(&self.staged.schema)?);
        let mut lookups = all.lookups.iter().skip_while(|it| it.index < start).peekable();
        for (index, (operation, row)) in all.iter().enumerate().take(end).skip(start) {
            if part.changes.size() > self.storage.environment.batch_size() || !tolerates && !part.refused.is_empty() {
                break;
            }
            if *operation == Operation::Truncate {
                present.values_mut().for_each(|it| *it = None);
            }
            let (lookup, mut completed) = (lookups.next_if(|it| it.index == index), None);
            if let Some(own) = present.get_mut(&hasher.hash(&all.rows, row)) {
                let moved = lookup.and_then(|it| self.carry(it.key_change?, operation, own));
                let earlier = moved.as_ref().or(own.as_ref());
                if let Some(reason) = lookup.and_then(|it| doubt(it, earlier, &self.staged.schema)) {
                    part.refused.push(RefusedChange { index, reason });
                    continue;
                }
                *own = applied(earlier, operation, &all.rows, row);
                completed = moved.and(own.as_ref()).and_then(|it| Some((it, *it.roots().first()?)));
            }
            let (rows, row) = completed.unwrap_or((&all.rows, row));
            let whole = completed.map(|_| Operation::Upsert { kept: Vec::new(), is_provisional: false });
            part.changes.rows.copy_row(rows, row);
            part.changes.operations.push(whole.unwrap_or_else(|| operation.clone()));
            part.indexes.push(index);
        }
        Ok(part)
    }

    /// Takes the row at the deletion of a key change, and returns it at the upsert.
    fn carry(&mut self, key_change: i64, operation: &Operation, own: &mut Option<Rows>) -> Option<Rows> {
        if *operation != Operation::Delete {
            return self.moving.remove(self.moving.iter().position(|it| it.0 == key_change)?).map(|it| it.1);
        }
        self.moving.push_front((key_change, own.take()?));
        self.moving.truncate(MOST_MOVING);
        None
    }

    /// Returns the rows with the keys of some changes, or `None` if they are several and too large together.
    async fn present_rows(&mut self, all: &Changes, lookups: &[Lookup]) -> Result<Option<PresentRows>> {
        let (mut hasher, width) = (self.index.hasher(&self.staged.schema)?, self.staged.schema.fields.len());
        let keys = lookups.iter().filter_map(|it| all.rows.roots().get(it.index));
        let mut present = PresentRows::from_iter(keys.map(|row| (hasher.hash(&all.rows, *row), None)));
        let columns = match lookups.iter().any(|it| it.key_change.is_some()) {
            true => BTreeSet::from_iter(0..width),
            false => lookups.iter().flat_map(|it| &it.doubtful_nulls).copied().collect(),
        };
        let (hashes, mut by_file) = (Vec::from_iter(present.keys().copied()), BTreeMap::<_, BTreeMap<_, _>>::new());
        // Another engine may have replaced and removed the files.
        self.loaded_at = None;
        let addresses = self.find_rows(&hashes).await?;
        for (address, hash) in addresses.into_iter().zip(hashes).filter(|it| it.0 != Address::NOWHERE) {
            by_file.entry(address.file).or_default().insert(address.position, hash);
        }
        let files = self.readable_files(by_file.keys().copied().collect()).await?;
        let projection =
            Schema::new(columns.iter().filter_map(|at| self.staged.schema.fields.get(*at).cloned()).collect());
        let (mut scans, mut bytes) = (Scan::all(&self.storage, files.iter().collect(), &projection), 0);
        while let Some(mut scan) = scans.next().await.transpose()? {
            for (position, hash) in by_file.remove(&scan.file.id).unwrap_or_default() {
                if bytes > self.storage.environment.batch_size() {
                    return Ok(None);
                }
                scan.read(position.into(), 1).await?;
                let row = widened(&scan.rows, &columns, width);
                bytes += row.size();
                present.insert(hash, Some(row));
            }
        }
        let batch = &self.staged.changes.batch;
        for (operation, row) in batch.iter() {
            let own = present.entry(hasher.hash(&batch.rows, row));
            own.and_modify(|own| *own = applied(own.as_ref(), operation, &batch.rows, row));
        }
        Ok(Some(present))
    }
}

/// Returns a row of a projection with its columns at their positions in the table.
fn widened(projected: &Rows, positions: &BTreeSet<usize>, width: usize) -> Rows {
    let mut result = Rows::default();
    let row = result.reserve(width);
    for (index, position) in positions.iter().enumerate() {
        let cell = result.copy_value(projected, column(projected, index));
        result.set(row, *position, cell);
    }
    result.push(row);
    result
}
