//! Decides whether the changes of a table in the stream become events.
//!
//! After DDL, the server describes a table again before its next change. The catalog is checked then, so that no event follows a gap.
//! The description also shows states that have come and gone between two checks.

use crate::change::StreamedTable;
use crate::config::SnapshotMode;
use crate::definition::{Definition, Drift};
use crate::domain::Domains;
use crate::table::{Oid, TableName};
use crate::{Capture, drift, watch};
use change_events::Operation;
use millrace::connector::Error;
use pg_walstream::ColumnInfo;

enum Decision {
    /// The table has just been described. Its first change that is not stored yet decides.
    Unchecked,
    /// The offsets have changed since the last decision.
    Outdated,
    Streamed(Box<StreamedTable>),
    LeftOut,
}

/// A table as the last message `Relation` describes it.
pub struct Relation {
    name: TableName,
    identity: u8,
    columns: Vec<ColumnInfo>,
    decision: Decision,
}

impl Relation {
    pub const fn new(name: TableName, identity: u8, columns: Vec<ColumnInfo>) -> Self {
        Self { name, identity, columns, decision: Decision::Unchecked }
    }

    pub const fn has_decided(&self) -> bool {
        matches!(self.decision, Decision::Streamed(_) | Decision::LeftOut)
    }

    pub fn reconsider(&mut self) {
        if self.has_decided() {
            self.decision = Decision::Outdated;
        }
    }

    /// Returns the table if its changes become events.
    pub fn streamed(&mut self) -> Option<&mut StreamedTable> {
        if let Decision::Streamed(table) = &mut self.decision { Some(table) } else { None }
    }

    /// Decides at a change, which may belong to a partition. `xid` is its transaction, unless a round is under way.
    pub fn decide(
        &mut self,
        oid: Oid,
        partition: Option<Oid>,
        xid: Option<u32>,
        domains: &Domains,
        capture: &mut Capture,
    ) -> Result<(), Error> {
        let (name, is_included) = (&self.name, capture.config.includes(&self.name));
        if let Some(xid) = xid.filter(|_| is_included && matches!(self.decision, Decision::Unchecked)) {
            watch::check_after(capture, xid, oid)?;
        }
        let key = self.key(oid, capture);
        let is_streamed = if capture.config.snapshot_mode == SnapshotMode::NoData {
            let is_new = capture.progress.table(name).is_some_and(|offset| offset.oid == oid && offset.is_new);
            is_included && (!is_new || capture.progress.is_streamed(name, oid))
        } else {
            // If the table had another name at this change, the topic of its present or former name misses it.
            if capture.progress.captured().any(|(other, other_oid)| other_oid == oid && other != name) {
                capture.progress.invalidate(|other, other_oid| other_oid == oid && other != name);
                capture.revision += 1;
            }
            if capture.progress.is_streamed(name, oid)
                && let Some(drift) = self.passing_drift(&key, partition, capture)
            {
                drift::read_again(capture, name, drift)?;
            }
            is_included && capture.progress.is_streamed(name, oid)
        };
        self.decision = match is_streamed {
            true => {
                Decision::Streamed(StreamedTable::new(name.clone(), oid, &self.columns, domains, &key, capture)?.into())
            }
            false => Decision::LeftOut,
        };
        Ok(())
    }

    /// Returns the columns of the key. With the identity FULL the server marks all columns, and with NOTHING none.
    fn key(&self, oid: Oid, capture: &Capture) -> Vec<String> {
        let described = capture.watch.catalog.tables.get(&oid);
        if !matches!(self.identity, b'f' | b'n') && described.is_none_or(|table| table.hidden_key.is_none()) {
            return self.columns.iter().filter(|it| it.is_key()).map(|it| it.name.to_string()).collect();
        }
        let stored = capture.progress.table(&self.name).filter(|offset| offset.oid == oid).map(|offset| &offset.key);
        let key = stored.or(described.map(|table| &table.key)).into_iter().flatten().map(|(name, _)| name.clone());
        let key: Vec<_> = key.collect();
        if key.iter().all(|name| self.columns.iter().any(|column| *column.name == *name)) { key } else { Vec::new() }
    }

    /// Returns the drift by what has happened to a column between the last comparison and its removal.
    fn drift_of_former_column(&self, definition: &Definition) -> Option<Drift> {
        if let Some(column) = self.columns.iter().find(|it| definition.had_other_type(&it.name, it.type_id)) {
            return Some(Drift::Values(format!("its former column {} was converted", column.name)));
        }
        // It can have been dropped, added again and renamed.
        let names: Vec<_> = self.columns.iter().map(|it| &*it.name).collect();
        let name = definition.column_under_former_name(&names)?;
        Some(Drift::Values(format!("its column {name} may have had another name")))
    }

    /// Returns the drift by a key, a partition or a column that the offset has never had.
    fn passing_drift(&self, key: &[String], partition: Option<Oid>, capture: &mut Capture) -> Option<Drift> {
        let mut offset = capture.progress.table(&self.name)?.clone();
        let definition = offset.definition.as_mut()?;
        if key.len() != offset.key.len() || offset.key.iter().any(|(name, _)| !key.contains(name)) {
            return Some(Drift::Rows("it had another key for a time".into()));
        }
        if partition.is_some_and(|oid| !definition.knows_partition(oid)) && !capture.config.skips(Operation::Truncate) {
            return Some(Drift::Rows("it had another partition for a time".into()));
        }
        let unknown = self.columns.iter().filter(|it| !definition.knows_column(&it.name)).map(|it| it.name.to_string());
        let unknown: Vec<_> = unknown.collect();
        if unknown.is_empty() && matches!(self.decision, Decision::Unchecked) {
            return self.drift_of_former_column(definition);
        }
        let cause = format!("it had the column {} for a time", unknown.first()?);
        definition.former.extend(unknown);
        capture.progress.set_table(&self.name, offset);
        Some(Drift::Values(cause))
    }
}
