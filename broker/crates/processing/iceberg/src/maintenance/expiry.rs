//! Chooses the snapshots that expire, and names what keeps deleted rows alive.

use crate::{TableOptions, Warning};
use millrace_iceberg_format::{MAIN_BRANCH, RefKind, Snapshot, SnapshotRef, TableMetadata};
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_AGE: &str = "history.expire.max-snapshot-age-ms";
const MIN_COUNT: &str = "history.expire.min-snapshots-to-keep";

/// Returns false if the table shares its files with another one, so that nobody may remove any.
pub fn allows_removal(table: &TableMetadata) -> bool {
    table.properties.get("gc.enabled").is_none_or(|it| it.eq_ignore_ascii_case("true"))
}

#[derive(Default)]
pub struct Expiry<'a> {
    pub snapshots: Vec<&'a Snapshot>,
    pub warnings: Vec<Warning>,
}

impl<'a> Expiry<'a> {
    /// A snapshot expires when its *successor* is old enough, because a query can have begun with it until then.
    /// `last_erasure` is that of the checkpoint.
    pub fn new(
        table: &'a TableMetadata,
        options: &TableOptions,
        last_erasure: Option<i64>,
        age: &dyn Fn(&Snapshot) -> Duration,
    ) -> Self {
        let mut expiry = Self::default();
        if !allows_removal(table) {
            let cause =
                "the table has the property gc.enabled=false, so no snapshot expires and no deleted row is erased";
            expiry
                .warnings
                .push(Warning::new(cause.to_owned(), "remove the property, unless another table shares the files"));
            return expiry;
        }
        let history = Vec::from_iter(table.ancestors(table.current_snapshot_id));
        let oldest_kept = |retention: Duration, count: usize| {
            let mut candidates = history.iter().skip(count.saturating_sub(1));
            candidates.find(|it| age(it) >= retention).map_or(i64::MIN, |it| it.sequence_number)
        };
        let (retention, count) = retention_of(table);
        let wanted = oldest_kept(options.snapshot_retention, 1);
        let allowed = oldest_kept(retention.max(options.snapshot_retention), count);
        let erased_before = last_erasure.map_or(i64::MIN, |it| it.min(wanted));
        let is_overdue = |it: &&Snapshot| {
            (allowed..erased_before).contains(&it.sequence_number) && age(it) >= options.erase_within / 4
        };
        if history.iter().any(is_overdue) {
            expiry.warnings.push(Warning::new(
                "the table's own retention keeps old snapshots, and with them deleted rows".to_owned(),
                &format!("lower {MAX_AGE} and {MIN_COUNT}, in the properties of the table and in its branch main"),
            ));
        }
        let mut held = BTreeSet::new();
        for (name, reference) in table.refs.iter().filter(|it| it.0 != MAIN_BRANCH) {
            let (kind, count) = if reference.kind == RefKind::Tag { ("tag", 1) } else { ("branch", usize::MAX) };
            let snapshots = Vec::from_iter(table.ancestors(Some(reference.snapshot_id)).take(count));
            held.extend(snapshots.iter().map(|it| it.snapshot_id));
            if snapshots.iter().any(|it| it.sequence_number < erased_before) {
                let cause =
                    format!("the {kind} `{name:.300}` keeps an old snapshot, and with it rows that were deleted since");
                expiry.warnings.push(Warning::new(cause, &format!("drop the {kind} if these rows must be erased")));
            }
        }
        expiry.snapshots.extend(
            table.snapshots.iter().filter(|it| it.sequence_number < allowed && !held.contains(&it.snapshot_id)),
        );
        expiry
    }
}

/// Returns the age and the number of the snapshots that the table itself demands.
fn retention_of(table: &TableMetadata) -> (Duration, usize) {
    let SnapshotRef { max_snapshot_age_ms, min_snapshots_to_keep, .. } =
        table.refs.get(MAIN_BRANCH).cloned().unwrap_or_default();
    let setting = |of_branch: Option<i64>, property: &str| {
        of_branch.or_else(|| table.properties.get(property)?.parse().ok()).unwrap_or(0).max(0).cast_unsigned()
    };
    let count = setting(min_snapshots_to_keep.map(i64::from), MIN_COUNT);
    (Duration::from_millis(setting(max_snapshot_age_ms, MAX_AGE)), usize::try_from(count).unwrap_or(usize::MAX))
}
