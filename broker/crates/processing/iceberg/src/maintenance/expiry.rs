//! Chooses the snapshots that expire, and names what keeps deleted rows alive.

use crate::properties::removal_ban;
use crate::{TableOptions, Warning};
use millrace_iceberg_format::{
    Commit, MAIN_BRANCH, RefKind, Requirement, Snapshot, SnapshotId, SnapshotRef, TableMetadata, Update,
};
use millrace_model::message;
use std::collections::BTreeSet;
use std::time::Duration;

const MAX_AGE: &str = "history.expire.max-snapshot-age-ms";
const MAX_REF_AGE: &str = "history.expire.max-ref-age-ms";
const MIN_COUNT: &str = "history.expire.min-snapshots-to-keep";

/// Returns the commit that expires snapshots, unless a tag or a branch has moved.
pub fn request(table: &TableMetadata, snapshots: &BTreeSet<SnapshotId>) -> Commit {
    let mut commit = Commit::based_on(table);
    for (name, reference) in table.refs.iter().filter(|it| it.0 != MAIN_BRANCH) {
        let (ref_name, snapshot_id) = (name.clone(), Some(reference.snapshot_id));
        commit.requirements.push(Requirement::AssertRefSnapshotId { ref_name, snapshot_id });
    }
    // Catalogs up to Iceberg 1.8 accept only one id in each update.
    commit.updates.extend(snapshots.iter().map(|id| Update::RemoveSnapshots { snapshot_ids: vec![*id] }));
    commit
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
        if let Some(warning) = removal_ban(table) {
            expiry.warnings.push(warning);
            return expiry;
        }
        let history = Vec::from_iter(table.ancestors(table.current_snapshot_id));
        let oldest_kept = |retention: Duration, count: usize| {
            let mut candidates = history.iter().skip(count.saturating_sub(1));
            candidates.find(|it| age(it) >= retention).map_or(i64::MIN, |it| it.sequence_number)
        };
        let (retention, count) = retention_of(table, table.refs.get(MAIN_BRANCH));
        let wanted = oldest_kept(options.snapshot_retention, 1);
        let allowed = oldest_kept(retention.max(options.snapshot_retention), count);
        let erased_before = last_erasure.map_or(i64::MIN, |it| it.min(wanted));
        let is_overdue = |it: &&Snapshot| {
            (allowed..erased_before).contains(&it.sequence_number) && age(it) >= options.erase_within / 4
        };
        if history.iter().any(is_overdue) {
            expiry.warnings.push(Warning::new(
                "the table's own retention keeps old snapshots, and with them deleted rows",
                message!("lower {MAX_AGE} and {MIN_COUNT}, in the properties of the table and in its branch main"),
            ));
        }
        let mut held = BTreeSet::new();
        for (name, reference) in table.refs.iter().filter(|it| it.0 != MAIN_BRANCH) {
            let snapshots = held_by(table, reference, options, age);
            held.extend(snapshots.iter().map(|it| it.snapshot_id));
            // Once the fork of a branch has expired, it is not known which deletions the branch lacks.
            let is_detached = reference.kind == RefKind::Branch
                && !table.ancestors(Some(reference.snapshot_id)).any(|it| history.contains(&it));
            if snapshots.iter().any(|it| it.sequence_number < erased_before || is_detached && last_erasure.is_some()) {
                let kind = if reference.kind == RefKind::Tag { message!("tag") } else { message!("branch") };
                let cause = message!("the {kind} `{name:.300}` keeps a snapshot that can have deleted rows");
                expiry.warnings.push(Warning::new(cause, message!("drop the {kind} if these rows must be erased")));
            }
        }
        expiry.snapshots.extend(
            table.snapshots.iter().filter(|it| it.sequence_number < allowed && !held.contains(&it.snapshot_id)),
        );
        expiry
    }
}

/// Returns the snapshots that a tag or a branch keeps. If it is too old itself, it is removed with its snapshot.
fn held_by<'a>(
    table: &'a TableMetadata,
    reference: &SnapshotRef,
    options: &TableOptions,
    age: &dyn Fn(&Snapshot) -> Duration,
) -> Vec<&'a Snapshot> {
    let lifetime = setting(table, reference.max_ref_age_ms, MAX_REF_AGE).map_or(Duration::MAX, Duration::from_millis);
    let ((retention, count), mut held) = (retention_of(table, Some(reference)), Vec::new());
    for snapshot in table.ancestors(Some(reference.snapshot_id)) {
        if held.is_empty() && age(snapshot) > lifetime {
            break;
        }
        held.push(snapshot);
        if reference.kind == RefKind::Tag
            || held.len() >= count && age(snapshot) >= retention.max(options.snapshot_retention)
        {
            break;
        }
    }
    held
}

/// Returns the age and the number of the snapshots that a branch or else the table demands.
fn retention_of(table: &TableMetadata, branch: Option<&SnapshotRef>) -> (Duration, usize) {
    let age = setting(table, branch.and_then(|it| it.max_snapshot_age_ms), MAX_AGE).unwrap_or(0);
    let count = setting(table, branch.and_then(|it| it.min_snapshots_to_keep).map(i64::from), MIN_COUNT).unwrap_or(0);
    (Duration::from_millis(age), usize::try_from(count).unwrap_or(usize::MAX))
}

fn setting(table: &TableMetadata, of_reference: Option<i64>, property: &str) -> Option<u64> {
    of_reference.or_else(|| table.properties.get(property)?.parse().ok())?.try_into().ok()
}
