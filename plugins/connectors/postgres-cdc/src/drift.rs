//! Compares the offsets of the tables with the catalog. A topic that no longer agrees with its table is mended by a round, or the task fails.

use crate::catalog::{self, Catalog};
use crate::config::SnapshotMode;
use crate::definition::{Definition, Drift};
use crate::description::Table;
use crate::event::Operation;
use crate::progress::{KeyRange, Lsn, TableOffset};
use crate::table::{Oid, TableName};
use crate::{Capture, omission};
use millrace::Level;
use millrace::connector::Error;
use std::collections::BTreeSet;
use std::time::Instant;

const RESET: &str = "stop the connector, set the `oid` in the table's offset to 0, and resume it";

/// Brings the offsets up to a catalog that is not older than they are. Returns false if a table must be compared again later.
pub fn compare(capture: &mut Capture, catalog: &Catalog) -> Result<bool, Error> {
    omission::refuse(catalog)?;
    invalidate_departed(capture, catalog)?;
    let mut is_complete = true;
    for table in catalog.published() {
        match capture.progress.table(&table.name).filter(|offset| offset.oid == table.oid).cloned() {
            Some(offset) => is_complete &= compare_table(capture, table, offset)?,
            None if capture.config.snapshot_mode == SnapshotMode::NoData => {
                begin_without_rows(capture, catalog, table)?
            }
            None => {}
        }
    }
    if capture.config.snapshot_mode == SnapshotMode::NoData {
        capture.progress.stream.newest_table = catalog.relations.0.keys().next_back().copied().or(Some(Oid::INVALID));
    }
    capture.revision += 1;
    Ok(is_complete)
}

/// Invalidates the captured tables that are out of the publication, because their changes are lost. Returns true if there are any.
pub fn invalidate_departed(capture: &mut Capture, catalog: &Catalog) -> Result<bool, Error> {
    let (config, mut departed) = (&capture.config, BTreeSet::new());
    for (name, oid) in capture.progress.captured() {
        // The stream still has all changes of a table that was dropped.
        let Some((_, relation)) = catalog.relations.get(oid) else { continue };
        let (new_name, is_renamed) = (&relation.name, relation.name != *name);
        if is_renamed && !config.includes(new_name) && catalog.relations.0.values().all(|other| other.name != *name) {
            return Err(Error::fatal(format!(
                "the table {name} was renamed to {new_name}, which the config does not include; include the new name, or exclude the old one"
            )));
        }
        if catalog.publications.of(oid, &catalog.relations).is_some() {
            continue;
        }
        if config.snapshot_mode == SnapshotMode::NoData && !is_renamed && !catalog.captures(oid) {
            return Err(Error::fatal(format!(
                "the publication {}: the table {name} has left it, so changes may be missing; to go on without them, {RESET}",
                config.publication()
            )));
        }
        departed.insert(oid);
    }
    capture.progress.invalidate(|_, oid| departed.contains(&oid));
    Ok(!departed.is_empty())
}

/// Gives a table its offset in the mode `no_data`. One that was created after the connector is read nevertheless, because all its rows
/// are changes, and it was published only later.
fn begin_without_rows(capture: &mut Capture, catalog: &Catalog, table: &Table) -> Result<(), Error> {
    let is_young = capture.progress.stream.newest_table.is_some_and(|newest| table.oid > newest);
    let is_renamed = capture.progress.captured().any(|(_, oid)| oid == table.oid);
    let is_new = catalog.publications.are_managed && !is_renamed && (is_young || !capture.watch.is_start);
    let is_reset = capture.progress.table(&table.name).is_some_and(|offset| offset.oid == Oid::INVALID);
    let reset_at = is_reset.then(|| end_of_log(capture)).transpose()?;
    capture.progress.invalidate(|_, oid| oid == table.oid);
    capture.progress.check_topic(&table.name)?;
    let ranges = Vec::from_iter(is_new.then(KeyRange::default));
    capture.progress.set_table(&table.name, TableOffset { is_new, ranges, reset_at, ..TableOffset::new(table) });
    Ok(())
}

/// Returns false if the table has to wait for its round.
fn compare_table(capture: &mut Capture, table: &Table, mut offset: TableOffset) -> Result<bool, Error> {
    let mut definition = Definition::new(table, offset.definition.as_ref());
    let (mut drift, mut is_complete) = (key_drift(table, &offset)?, true);
    if let Some(old) = &offset.definition {
        drift = drift.max(old.drift(table)).max(partition_drift(capture, table, old)?);
        if has_missed_edits(capture, old.edits.zip(table.edits)) {
            if drift.is_none() && Instant::now() < capture.watch.calm_until {
                (definition.edits, is_complete) = (old.edits, false);
            } else {
                drift =
                    drift.max(Some(Drift::Gap("rows were updated or deleted, and it has no replica identity".into())));
            }
        }
    }
    if offset.key != table.key && !offset.ranges.is_empty() {
        (offset.ranges, offset.is_again) = (vec![KeyRange::default()], true);
    }
    capture
        .progress
        .set_table(&table.name, TableOffset { key: table.key.clone(), definition: Some(definition), ..offset });
    drift.map_or(Ok(()), |drift| mend(capture, &table.name, drift)).map(|()| is_complete)
}

/// A count that has fallen was reset, and may have risen before. That alone does not stop a task.
fn has_missed_edits(capture: &Capture, counts: Option<(u64, u64)>) -> bool {
    let config = &capture.config;
    let are_wanted = !config.skips(Operation::Update) || !config.skips(Operation::Delete);
    are_wanted
        && counts.is_some_and(|(old, new)| new > old || (new < old && config.snapshot_mode != SnapshotMode::NoData))
}

/// Fails if the table has lost the key of its records. A copy with the old key would merge rows, however often the table is read.
fn key_drift(table: &Table, offset: &TableOffset) -> Result<Option<Drift>, Error> {
    let is_same = offset.key.len() == table.key.len() && offset.key.iter().all(|(name, _)| table.is_key(name));
    // An offset without a definition may have a key that the table lost long ago.
    if is_same || (offset.definition.is_none() && offset.ranges.is_empty()) {
        return Ok(None);
    }
    if offset.key.is_empty() {
        return Ok(Some(Drift::Rows("it has got a key".into())));
    }
    let [old, new] = [&offset.key, &table.key].map(|key| match key.as_slice() {
        [] => "none".to_owned(),
        key => format!("({})", key.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(", ")),
    });
    Err(Error::fatal(format!(
        "the key of the table {} has changed from {old} to {new}; restore it and restart the task, or give the copies the new key, {RESET}",
        table.name
    )))
}

fn partition_drift(capture: &mut Capture, table: &Table, old: &Definition) -> Result<Option<Drift>, Error> {
    if old.may_have_lost_partition(table) {
        let cause = "a partition was detached, dropped, truncated or rewritten";
        if !capture.config.skips(Operation::Truncate) {
            return Ok(Some(Drift::Rows(cause.into())));
        }
        let warning =
            format!("the table {}: {cause}; its topic keeps the rows, because `skipped.operations` has t", table.name);
        millrace::log(Level::Warn, &warning);
    }
    let attached = Some(Drift::Values("a partition was attached".into()));
    if old.has_reattached_partition(table) {
        return Ok(attached);
    }
    if old.new_partitions(table).all(|(_, partition)| !partition.was_attached) {
        return Ok(None);
    }
    let query = "SELECT FROM unnest($1::oid[]) o WHERE pg_relation_size(o) > 0 LIMIT 1";
    let new = catalog::array(old.new_partitions(table).map(|(oid, _)| oid));
    let has_rows = !capture.session()?.query(query, &[&new])?.rows.is_empty();
    Ok(attached.filter(|_| has_rows))
}

pub fn end_of_log(capture: &mut Capture) -> Result<Lsn, Error> {
    let query =
        "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_insert_lsn() END";
    Ok(capture.session()?.execute(query)?.first().get(0)?)
}

/// Fails for a change that has no right event, unless it is older than a reset of the table's offset.
pub fn refuse_change(capture: &Capture, name: &TableName, cause: &str) -> Result<(), Error> {
    let lsn = capture.progress.stream.position.lsn;
    let is_reset = |offset: &TableOffset| offset.oid == Oid::INVALID || offset.reset_at.is_some_and(|end| lsn < end);
    if !capture.progress.table(name).is_some_and(is_reset) {
        return Err(Error::fatal(format!("a change of the table {name} {cause}, {RESET}")));
    }
    millrace::log(Level::Warn, &format!("a change of the table {name} is left out after the reset of its offset"));
    Ok(())
}

/// Has a table read again. Its key tells a consumer which row an event replaces, so a truncation is needed only if rows may have gone.
pub fn mend(capture: &mut Capture, name: &TableName, drift: Drift) -> Result<(), Error> {
    let (Drift::Values(cause) | Drift::Rows(cause) | Drift::Gap(cause)) = &drift;
    if capture.config.snapshot_mode == SnapshotMode::NoData {
        if matches!(drift, Drift::Gap(_)) {
            return Err(Error::fatal(format!(
                "changes of the table {name} may be missing: {cause}; to go on without them, {RESET}"
            )));
        }
        let warning = format!(
            "the table {name}: {cause}; with `snapshot.mode` no_data, there are no events for its existing rows"
        );
        millrace::log(Level::Warn, &warning);
        return Ok(());
    }
    // Without deletions, the copies are archives, and a truncation would take rows that only they have.
    let is_archive = capture.config.skips(Operation::Delete);
    let keyed = capture.progress.table(name).filter(|offset| !offset.key.is_empty());
    // Other values can be other keys of the records.
    let keeps_keys = matches!(drift, Drift::Values(_)) && !capture.config.message_key_columns.covers(name);
    match keyed.filter(|_| is_archive || keeps_keys).cloned() {
        Some(offset) => {
            capture
                .progress
                .set_table(name, TableOffset { ranges: vec![KeyRange::default()], is_again: true, ..offset });
        }
        None if is_archive => {
            return Err(Error::fatal(format!(
                "the table {name} has no key and must be read again: {cause}. That begins with a truncation, although \
                 `skipped.operations` has d; save the rows that only the copies have, {RESET}"
            )));
        }
        None => capture.progress.invalidate(|other, _| other == name),
    }
    millrace::log(Level::Warn, &format!("the table {name} is read again: {cause}"));
    capture.revision += 1;
    Ok(())
}
