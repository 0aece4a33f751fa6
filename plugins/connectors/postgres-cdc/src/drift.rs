//! Compares the offsets of the tables with the catalog. A topic that no longer agrees with its table is repaired by a
//! round, or the task fails.

use crate::Capture;
use crate::catalog::{self, Catalog};
use crate::config::SnapshotMode;
use crate::definition::{Definition, Drift};
use crate::description::Table;
use crate::omission::{self, Omission};
use crate::progress::{KeyRange, Lsn, TableOffset};
use crate::rewrite::{self, Rewrite, Rows};
use crate::table::{Oid, TableName};
use crate::watch::Doubt;
use change_events::Operation;
use millrace::Level;
use millrace::connector::Error;
use std::collections::BTreeSet;
use std::time::Instant;

const RESET: &str = "stop the connector, set the `oid` in the table's offset to 0 with `millrace connector offsets \
    NAME --set`, and resume the connector";
const UNLOGGED: &str = "the table was unlogged and its rows were changed during that time";
const UNCOUNTED: &str = "rows were updated or deleted around the time of the reset, or while the statistics were off";

/// Brings the offsets up to a catalog that is not older than they are. Returns false if a table must be compared again later.
pub fn compare(capture: &mut Capture, catalog: &Catalog) -> Result<bool, Error> {
    omission::refuse(catalog)?;
    invalidate_departed(capture, catalog)?;
    let mut is_complete = true;
    for table in catalog.published() {
        match capture.progress.table(&table.name).filter(|offset| offset.oid == table.oid).cloned() {
            Some(offset) => is_complete &= compare_table(capture, catalog, table, offset)?,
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
fn compare_table(
    capture: &mut Capture,
    catalog: &Catalog,
    table: &Table,
    mut offset: TableOffset,
) -> Result<bool, Error> {
    let mut definition = Definition::new(table, offset.definition.as_ref());
    let (mut drift, mut is_complete) = (key_drift(table, &offset)?, true);
    if let Some(old) = &offset.definition {
        drift = drift.max(file_drift(capture, catalog, table, old)?);
        match edit_drift(capture, table, old) {
            // Only a higher count can wait, because it stays higher. `track_counts` may be on again by then.
            Some(Drift::Gap(_)) if drift.is_none() && Instant::now() < capture.watch.calm_until => {
                (definition.edits, definition.statistics, is_complete) = (old.edits, old.statistics, false);
            }
            edited => drift = drift.max(edited),
        }
    }
    if offset.key != table.key && !offset.ranges.is_empty() {
        (offset.ranges, offset.is_again) = (vec![KeyRange::default()], true);
    }
    capture
        .progress
        .set_table(&table.name, TableOffset { key: table.key.clone(), definition: Some(definition), ..offset });
    drift.map_or(Ok(()), |drift| read_again(capture, &table.name, drift)).map(|()| is_complete)
}

/// Returns the drift by the updates and deletions of a table of which only the inserts are published.
fn edit_drift(capture: &mut Capture, table: &Table, old: &Definition) -> Option<Drift> {
    let are_wanted = !capture.config.skips(Operation::Update) || !capture.config.skips(Operation::Delete);
    let (before, now) = (old.edits.filter(|_| are_wanted && table.is_partial)?, table.counts);
    if now.edits > before {
        return Some(Drift::Gap("rows were updated or deleted, and the table has no replica identity".into()));
    }
    if now.edits == before && old.statistics.is_none_or(|statistics| statistics == now.statistics) {
        return None;
    }
    let cause = "the server's statistics were reset or turned off, and the table has no replica identity";
    if capture.config.skips(Operation::Truncate) {
        doubt(capture, &table.name, cause, UNCOUNTED, None);
        return None;
    }
    suspect(capture, table, cause, UNCOUNTED)
}

/// Returns the drift that a new file, the partitions and the rest of the definition show.
fn file_drift(
    capture: &mut Capture,
    catalog: &Catalog,
    table: &Table,
    old: &Definition,
) -> Result<Option<Drift>, Error> {
    let (was_copied, can_be_unlogged) = (old.was_copied(table), table.can_be_unlogged || table.is_partitioned);
    let matters = (can_be_unlogged && was_copied.is_none()) || old.has_altered_column(table);
    let rewrite = match matters && !old.has_lost_partition(table) {
        true => rewrite::examine(capture, catalog, table, &old.new_files(table))?,
        false => Rewrite { rows: Rows::Logged, is_truncated: false },
    };
    let drift = old.drift(table, rewrite.rows == Rows::Kept);
    let drift = drift.max(partition_drift(capture, table, old, rewrite.is_truncated)?);
    Ok(match (was_copied, rewrite.rows) {
        _ if drift.is_some() || !can_be_unlogged => drift,
        (Some(true), _) | (None, Rows::Copied) => {
            suspect(capture, table, "it was rewritten, perhaps after being unlogged", UNLOGGED)
        }
        (None, Rows::Unknown(xid)) if !rewrite.is_truncated => {
            let cause = "PostgreSQL has replaced its data file with one that has none of its former rows, so the connector cannot tell if it was unlogged meanwhile";
            doubt(capture, &table.name, cause, UNLOGGED, Some((table.oid, xid)));
            None
        }
        _ => None,
    })
}

/// Returns the drift for changes that are only perhaps missing. That is no reason to stop a task that may not read the table again.
fn suspect(capture: &mut Capture, table: &Table, cause: &str, condition: &str) -> Option<Drift> {
    let is_archive = capture.config.skips(Operation::Delete) && table.key.is_empty();
    if capture.config.snapshot_mode != SnapshotMode::NoData && !is_archive {
        return Some(Drift::Rows(cause.into()));
    }
    doubt(capture, &table.name, cause, condition, None);
    None
}

/// Lists that changes may be missing. `condition` tells the operator in which case they are.
fn doubt(capture: &mut Capture, name: &TableName, cause: &str, condition: &str, unless_truncated: Option<(Oid, u32)>) {
    let cause = format!("changes of the table {name} may be missing: {cause}");
    let repair = match capture.config.snapshot_mode {
        SnapshotMode::NoData => "compare the table with its copies in downstream systems".to_owned(),
        _ => format!("have the table read again: {RESET}"),
    };
    let next_step = format!(
        "if {condition}, {repair}. Restarting the task only removes this problem from the list, \
        and recovers no changes"
    );
    if !capture.watch.doubts.contains_key(&cause) {
        let unless = if unless_truncated.is_some() { " (unless it was only truncated)" } else { "" };
        millrace::log(Level::Warn, &format!("{cause}{unless}; {next_step}"));
    }
    capture.watch.doubts.insert(cause.clone(), Doubt { omission: Omission { cause, next_step }, unless_truncated });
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
        "the key of the table {} has changed from {old} to {new}; restore the old key and restart the task. \
         Alternatively, give the copies in downstream systems the new key, {RESET}",
        table.name
    )))
}

fn partition_drift(
    capture: &mut Capture,
    table: &Table,
    old: &Definition,
    is_truncated: bool,
) -> Result<Option<Drift>, Error> {
    if is_truncated || old.has_lost_partition(table) {
        let cause = match is_truncated {
            true => "a partition was truncated, or rewritten in a way that cannot be told from that",
            false => "a partition was detached or dropped",
        };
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
pub fn read_again(capture: &mut Capture, name: &TableName, drift: Drift) -> Result<(), Error> {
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
                "the table {name} has no key and must be read again: {cause}. Reading it again begins with a \
                 truncate event, which empties the table's copies in downstream systems. These may still have deleted \
                 rows, because `skipped.operations` has d (deletions); save those rows, {RESET}"
            )));
        }
        None => capture.progress.invalidate(|other, _| other == name),
    }
    millrace::log(Level::Warn, &format!("the table {name} is read again: {cause}"));
    capture.revision += 1;
    Ok(())
}
