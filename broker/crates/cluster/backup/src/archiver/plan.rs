//! Decides what is due for a partition that this node leads. Pure functions; `backup/archiver.rs` acts on them.
//!
//! `remote.log.copy.disable` has no part in these decisions. It freezes the tiering of a topic, because its replicas
//! then delete no segment that retention still keeps. But parts are also the backup: without them, the packs would have
//! to keep ever more records, and each new leader would pack all of them again before the next restore point. For the
//! same reason, `remote.copy.lag.ms` and `remote.copy.lag.bytes` hold back no part that is full or old. They only say
//! when a closed segment is a reason for a small one.

use crate::offsets::Offsets;
use millrace_metadata::Archive;
use millrace_model::Offset;
use std::time::Duration;

/// What the decisions depend on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Facts {
    pub(super) archive: Archive,
    pub(super) offsets: Offsets,
    /// The size of the local segments.
    pub(super) log_bytes: u64,
    /// How much of that is before the end of the archive, or `None` until it is measured.
    pub(super) archived_bytes: Option<u64>,
    pub(super) matches_archive: bool,
    pub(super) owns_bucket: bool,
    /// This node has found the head of its cluster in its own store. Its node file could name another one.
    pub(super) may_write: bool,
    /// `remote.storage.enable`.
    pub(super) is_tiered: bool,
    /// `remote.log.delete.on.disable`.
    pub(super) deletes_on_disable: bool,
    /// The topic is tiered, and a closed segment is due.
    pub(super) wants_archiving: bool,
    /// The topic is compacted, and the archive lacks records of a closed segment.
    pub(super) is_exposed_to_cleaner: bool,
    /// The cleaner of this process has removed records since this leader last replaced the archive.
    pub(super) has_new_removals: bool,
    /// Restore points wait for a rewrite.
    pub(super) is_rewrite_requested: bool,
    /// `millrace.backup.enable`.
    pub(super) is_backed_up: bool,
    /// Parts seem to be damaged, and no recent job has tried to write them again.
    pub(super) needs_repair: bool,
}

/// How long three conditions have held, or after which times they need an action.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    /// See [`Facts::has_backlog`].
    pub(super) backlog: Duration,
    /// See [`Facts::is_outdated`].
    pub(super) outdated: Duration,
    /// See [`Facts::is_untrimmed`] and [`Facts::is_uncounted`].
    pub(super) untrimmed: Duration,
}

/// Which parts are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upload {
    /// As many full parts as there are stable records for.
    Full,
    /// Parts with all stable records.
    Tail,
    /// Parts with the whole log, in place of those that the archive has.
    Rewrite,
    /// Parts in place of damaged ones.
    Repair,
}

/// A change that writes nothing to the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upkeep {
    CatchUp,
    BeginHistory,
    EndHistory,
    /// The topic is left out of the backup, and the archive still has parts.
    Discard,
    /// The archive loses the records that the log has deleted.
    FollowLog,
    /// Total retention applies. The plan does not know whether it deletes anything.
    Retention,
}

impl Facts {
    /// Returns the offset at which the next part begins.
    pub(super) fn next_part(&self) -> Offset {
        self.archive.end.max(self.offsets.log_start)
    }

    /// Returns true if stable records are in no part.
    pub(super) fn has_backlog(&self) -> bool {
        self.is_backed_up && self.offsets.stable > self.next_part()
    }

    /// Returns the size of the records that are in no part, with those that are not stable yet.
    pub(super) fn backlog_bytes(&self) -> Option<u64> {
        self.archived_bytes.map(|archived| self.log_bytes.saturating_sub(archived))
    }

    /// Returns the size of what the cleaner has removed from the log, and the archive still has. The sizes tell that
    /// also after a restart, and after a cleaning on another replica.
    fn surplus(&self) -> u64 {
        let is_comparable = self.offsets.is_cleaned() && !self.archive.has_history;
        self.archived_bytes.filter(|_| is_comparable).map_or(0, |local| self.archive.bytes.saturating_sub(local))
    }

    /// Returns true if the archive has records that the cleaner has removed.
    pub(super) fn is_outdated(&self) -> bool {
        // After a deletion the sizes differ without a cleaning, because parts and segments have different borders.
        let tolerance = if self.offsets.log_start > Offset::ZERO { self.log_bytes / 8 } else { 0 };
        // A single key can be within the tolerance, and must still leave the bucket.
        let hides_removals = tolerance > 0 && self.offsets.is_cleaned() && !self.archive.has_history;
        self.surplus() > tolerance || (hides_removals && self.has_new_removals)
    }

    /// Returns true if the log has deleted records, and the archive does not say so.
    pub(super) fn is_untrimmed(&self) -> bool {
        self.offsets.log_start > self.archive.start
    }

    /// Returns true if the size of the archive may count deleted parts, and the parts must still be there.
    pub(super) fn is_uncounted(&self) -> bool {
        self.archive.is_size_stale && (self.archive.has_history || (self.owns_bucket && self.may_write))
    }

    /// Returns true if the parts must be counted. Uploads and the trims that follow the log do that, too.
    pub(super) fn recount(&self, is_uploading: bool, held: Times, limits: Times) -> bool {
        self.is_uncounted() && !self.is_untrimmed() && !is_uploading && held.untrimmed >= limits.untrimmed
    }

    /// Returns true if a topic that was compacted must not be read from its parts yet. They could bring removed keys
    /// back.
    fn delays_history(&self) -> bool {
        let is_unmeasured = self.offsets.is_cleaned() && self.archived_bytes.is_none();
        let is_doubtful = is_unmeasured || self.is_outdated() || self.offsets.must_rewrite(self.archive.end);
        self.is_tiered && !self.archive.has_history && self.archive.manifest.is_some() && is_doubtful
    }

    /// Returns the parts that are due.
    pub(super) fn upload(&self, part_bytes: u64, held: Times, limits: Times) -> Option<Upload> {
        if !self.owns_bucket || !self.may_write || !self.matches_archive || !self.is_backed_up {
            return None;
        }
        if self.needs_repair {
            return Some(Upload::Repair);
        }
        let rewrite = self.offsets.can_replace(&self.archive).then_some(Upload::Rewrite);
        let is_bloated = self.archive.bytes / 2 > self.log_bytes && self.surplus() >= part_bytes / 4;
        if self.is_outdated() && (is_bloated || held.outdated >= limits.outdated || self.is_tiered) {
            return rewrite;
        }
        if !self.has_backlog() {
            return None;
        }
        let is_full = self.backlog_bytes().is_some_and(|bytes| bytes >= part_bytes);
        // A large log is archived before the cleaner gets there, so that a new leader need not begin with a rewrite.
        let precedes_cleaner = self.is_exposed_to_cleaner && self.log_bytes >= part_bytes;
        let is_due = self.wants_archiving || precedes_cleaner || held.backlog >= limits.backlog;
        if self.offsets.must_rewrite(self.next_part()) {
            return rewrite.filter(|_| is_full || is_due || self.is_rewrite_requested || self.delays_history());
        }
        if is_due { Some(Upload::Tail) } else { is_full.then_some(Upload::Full) }
    }

    /// Returns the change that is due besides parts.
    pub(super) fn upkeep(&self, is_uploading: bool, held: Times, limits: Times) -> Option<Upkeep> {
        if !self.matches_archive {
            Some(Upkeep::CatchUp)
        } else if !self.is_backed_up && self.archive.manifest.is_some() {
            Some(Upkeep::Discard)
        } else if self.archive.has_history {
            Some(match (!self.is_tiered && self.deletes_on_disable, self.offsets.local_start > self.archive.end) {
                (true, _) => Upkeep::EndHistory,
                (false, true) => Upkeep::FollowLog,
                (false, false) => Upkeep::Retention,
            })
        } else if self.is_tiered && self.owns_bucket && !self.delays_history() {
            Some(Upkeep::BeginHistory)
        } else {
            // An upload trims, too, and a trim that passes the end of the archive would void it.
            (self.is_untrimmed() && !is_uploading && held.untrimmed >= limits.untrimmed).then_some(Upkeep::FollowLog)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archiver::job::shortened;
    use millrace_metadata::{ManifestRef, PartName, Span};

    const PART: u64 = 32 << 20;
    const HOUR: Duration = Duration::from_secs(3600);
    const NEW: Times = Times { backlog: Duration::ZERO, outdated: Duration::ZERO, untrimmed: Duration::ZERO };
    const LIMITS: Times = Times { backlog: HOUR, outdated: HOUR, untrimmed: Duration::from_secs(60) };

    /// The archive has the offsets 0 to 100 in two parts, and the log has 50 more records with this size.
    fn facts(backlog: u64) -> Facts {
        let part = PartName { incarnation: 1, version: 2, index: 9, random: 0 };
        let manifest = Some(ManifestRef { part, span: Span::default() });
        let (zero, stable) = (Offset::ZERO, Offset::new(150));
        Facts {
            archive: Archive { version: 2, end: Offset::new(100), bytes: 2 * PART, manifest, ..Archive::EMPTY },
            offsets: Offsets { log_start: zero, local_start: zero, stable, cleaned_upto: zero },
            log_bytes: 2 * PART + backlog,
            archived_bytes: Some(2 * PART),
            matches_archive: true,
            owns_bucket: true,
            may_write: true,
            is_tiered: false,
            deletes_on_disable: false,
            wants_archiving: false,
            is_exposed_to_cleaner: false,
            has_new_removals: false,
            is_rewrite_requested: false,
            is_backed_up: true,
            needs_repair: false,
        }
    }

    /// The cleaner has come to this offset, and has left so many of the archived bytes.
    fn cleaned(upto: i64, left: u64) -> Facts {
        let mut facts = Facts { log_bytes: left + 10, archived_bytes: Some(left), ..facts(10) };
        facts.offsets.cleaned_upto = Offset::new(upto);
        facts
    }

    #[test]
    fn a_part_is_due_when_it_is_full_or_old_or_retention_waits() {
        assert_eq!(facts(PART - 1).upload(PART, NEW, LIMITS), None);
        assert_eq!(facts(PART).upload(PART, NEW, LIMITS), Some(Upload::Full));
        assert_eq!(facts(1).upload(PART, LIMITS, LIMITS), Some(Upload::Tail));
        assert_eq!(Facts { wants_archiving: true, ..facts(1) }.upload(PART, NEW, LIMITS), Some(Upload::Tail));
        assert_eq!(Facts { is_exposed_to_cleaner: true, ..facts(1) }.upload(PART, NEW, LIMITS), Some(Upload::Tail));
    }

    #[test]
    fn no_part_is_due_without_stable_records_the_bucket_or_a_matching_log() {
        let due = Facts { wants_archiving: true, ..facts(PART) };
        let with_stable = |stable| Facts { offsets: Offsets { stable: Offset::new(stable), ..due.offsets }, ..due };
        let (foreign, diverged) = (Facts { owns_bucket: false, ..due }, Facts { matches_archive: false, ..due });
        for facts in [with_stable(100), with_stable(90), foreign, diverged, Facts { may_write: false, ..due }] {
            assert_eq!(facts.upload(PART, LIMITS, LIMITS), None, "{facts:?}");
        }
    }

    #[test]
    fn the_next_part_begins_at_the_log_start_after_a_deletion_has_passed_the_archive() {
        let mut facts = facts(1);
        facts.offsets.log_start = Offset::new(120);
        assert_eq!(facts.next_part(), Offset::new(120));
        assert_eq!(facts.upload(PART, LIMITS, LIMITS), Some(Upload::Tail));
    }

    #[test]
    fn records_that_the_cleaner_has_changed_never_continue_an_archive() {
        let facts = cleaned(120, 2 * PART);
        assert_eq!(facts.upload(PART, NEW, LIMITS), None, "the packs may have the records as they were");
        assert_eq!(Facts { is_rewrite_requested: true, ..facts }.upload(PART, NEW, LIMITS), Some(Upload::Rewrite));
        assert_eq!(facts.upload(PART, LIMITS, LIMITS), Some(Upload::Rewrite));
        assert_eq!(cleaned(100, 2 * PART).upload(PART, LIMITS, LIMITS), Some(Upload::Tail));
        assert_eq!(cleaned(151, 2 * PART).upload(PART, LIMITS, LIMITS), None, "the copy would end too early");
    }

    #[test]
    fn a_cleaned_log_replaces_its_archive_after_an_hour_or_at_half_the_size() {
        let after_an_hour = Times { outdated: HOUR, ..NEW };
        assert_eq!(cleaned(80, 2 * PART).upload(PART, after_an_hour, LIMITS), None, "nothing was removed");
        assert_eq!(cleaned(80, PART + 1).upload(PART, NEW, LIMITS), None);
        assert_eq!(cleaned(80, PART + 1).upload(PART, after_an_hour, LIMITS), Some(Upload::Rewrite));
        assert_eq!(cleaned(80, PART / 2).upload(PART, NEW, LIMITS), Some(Upload::Rewrite));
        let mut tiny = cleaned(80, 100);
        tiny.archive.bytes = 1000;
        assert_eq!(tiny.upload(PART, NEW, LIMITS), None, "a request would save only a few bytes");
    }

    #[test]
    fn a_topic_that_was_compacted_is_rewritten_before_its_history_begins_and_never_from_a_partial_log() {
        for facts in [cleaned(120, 2 * PART), cleaned(80, 2 * PART - 1)] {
            let facts = Facts { is_tiered: true, ..facts };
            assert_eq!(facts.upkeep(false, NEW, LIMITS), None);
            assert_eq!(facts.upload(PART, NEW, LIMITS), Some(Upload::Rewrite));
        }
        let rewritten = Facts { is_tiered: true, ..cleaned(80, 2 * PART) };
        assert_eq!(rewritten.upkeep(false, NEW, LIMITS), Some(Upkeep::BeginHistory));
        let mut partial = cleaned(120, 1);
        (partial.archive.has_history, partial.offsets.local_start) = (true, Offset::new(90));
        assert_eq!(partial.upload(PART, LIMITS, LIMITS), Some(Upload::Tail));
    }

    #[test]
    fn history_begins_with_tiering_and_ends_only_on_request() {
        let upkeep = |facts: Facts| facts.upkeep(false, NEW, LIMITS);
        let mut facts = facts(0);
        assert_eq!(upkeep(facts), None);
        assert_eq!(upkeep(Facts { is_tiered: true, ..facts }), Some(Upkeep::BeginHistory));
        assert_eq!(upkeep(Facts { is_tiered: true, owns_bucket: false, ..facts }), None);
        facts.archive.has_history = true;
        assert_eq!(upkeep(Facts { owns_bucket: false, ..facts }), Some(Upkeep::Retention));
        assert_eq!(upkeep(Facts { deletes_on_disable: true, is_tiered: true, ..facts }), Some(Upkeep::Retention));
        assert_eq!(upkeep(Facts { deletes_on_disable: true, ..facts }), Some(Upkeep::EndHistory));
        let behind = Facts { matches_archive: false, owns_bucket: false, deletes_on_disable: true, ..facts };
        assert_eq!(upkeep(behind), Some(Upkeep::CatchUp));
    }

    #[test]
    fn a_backup_is_trimmed_after_a_while_and_not_during_an_upload() {
        let mut facts = facts(0);
        assert_eq!(facts.upkeep(false, LIMITS, LIMITS), None);
        facts.offsets.log_start = Offset::new(10);
        assert_eq!(facts.upkeep(false, NEW, LIMITS), None);
        assert_eq!(facts.upkeep(true, LIMITS, LIMITS), None);
        assert_eq!(facts.upkeep(false, LIMITS, LIMITS), Some(Upkeep::FollowLog));
    }

    #[test]
    fn fifty_megabytes_a_second_take_few_parts_for_any_number_of_partitions() {
        for partitions in [1_u64, 100, 3000, 10_000] {
            // Each partition is followed for a day, minute by minute, with the spread of its ages.
            let (mut puts, per_minute) = (0, 50_000_000 * 60 / partitions);
            let sample = partitions.min(64);
            for partition in 0..sample {
                let limits = Times { backlog: shortened(HOUR, partition * 16), ..LIMITS };
                let (mut backlog, mut held) = (0, NEW);
                for _ in 0..24 * 60 {
                    backlog += per_minute;
                    held.backlog += Duration::from_secs(60);
                    let parts = match facts(backlog).upload(PART, held, limits) {
                        Some(Upload::Full) => backlog / PART,
                        Some(_) => backlog.div_ceil(PART),
                        None => continue,
                    };
                    (puts, backlog, held) = (puts + parts, backlog.saturating_sub(parts * PART), NEW);
                }
            }
            let per_gib = (puts << 30) / (per_minute * 24 * 60 * sample);
            assert!((30..=100).contains(&per_gib), "{per_gib} parts for each GiB of {partitions} partitions");
        }
    }
}
