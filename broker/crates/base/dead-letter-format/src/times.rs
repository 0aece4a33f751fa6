//! Keeps the times of a record from harming its dead letter. The dead-letter topic could refuse the record's timestamp
//! or its delivery time, and its retention would delete the dead letter of an old record before anybody has seen it.

use crate::headers::{FIRST_HEADERS, TIMESTAMP_HEADER, WAS_DUE_HEADER, WAS_EXPIRING_HEADER};
use millrace_config::kafka_keys::TopicSettings;
use millrace_model::Timestamp;
use millrace_model::delivery::{DELIVER_AT, EXPIRES_AT};
use millrace_model::record::OwnedRecord;
use std::ops::Range;

/// The headers of a record that a queue obeys, each with its name in a dead letter.
const RENAMED: [(&str, &str); 2] = [(DELIVER_AT, WAS_DUE_HEADER), (EXPIRES_AT, WAS_EXPIRING_HEADER)];

/// A name and a value.
pub type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// Chooses the timestamps of the dead letters that are written to a topic now.
#[derive(Clone, Debug)]
pub struct Timestamps {
    now: Timestamp,
    /// The timestamps that a dead letter takes from its record.
    kept: Range<Timestamp>,
}

impl Timestamps {
    /// Keeps timestamps within half of each limit of the topic, because its leader checks later and by another clock.
    pub fn of(topic: &TopicSettings, now: Timestamp) -> Self {
        let oldest = topic.deleted_after_ms().unwrap_or(i64::MAX).min(topic.timestamp_before_max_ms);
        Self { now, kept: now.plus_ms(-(oldest / 2))..now.plus_ms(topic.timestamp_after_max_ms / 2 + 1) }
    }

    /// Returns the timestamp for the dead letter of a record with this timestamp, or of one that cannot be read.
    pub fn for_record(&self, timestamp: Option<Timestamp>) -> Timestamp {
        timestamp.filter(|it| self.kept.contains(it)).unwrap_or(self.now)
    }

    /// Returns a stored dead letter in the form in which it can be appended to its topic again.
    pub fn renew(&self, mut dead_letter: OwnedRecord) -> OwnedRecord {
        let (before, headers) = (dead_letter.timestamp, &mut dead_letter.headers);
        let (added, timestamp) = (last_first_header(headers).unwrap_or(headers.len()), self.for_record(Some(before)));
        // A stored dead letter of a plugin or a connector can have the delivery time under its original name.
        for (name, _) in headers.iter_mut() {
            *name = name_in_dead_letter(name).to_vec();
        }
        if timestamp != before && headers.iter().skip(added).all(|(name, _)| name != TIMESTAMP_HEADER.as_bytes()) {
            let header = (TIMESTAMP_HEADER.into(), Some(before.to_string().into_bytes()));
            headers.insert(headers.len().min(added + 1), header);
        }
        OwnedRecord { timestamp, ..dead_letter }
    }
}

/// Returns the name that a header of a record has in its dead letter.
pub fn name_in_dead_letter(name: &[u8]) -> &[u8] {
    RENAMED.iter().find(|(own, _)| own.as_bytes() == name).map_or(name, |(_, renamed)| renamed.as_bytes())
}

/// Returns a header of a record as its dead letter has it.
pub(crate) fn undelayed((name, value): Header<'_>) -> Header<'_> {
    (name_in_dead_letter(name), value)
}

/// Gives the times of delivery and expiry their names again among the headers of a record that was taken out of its
/// dead letter. If that record is a dead letter itself, it keeps the renamed headers of its own record.
pub fn restore_delivery_time<N: AsRef<[u8]>, V>(headers: &mut [(N, V)], name_of: impl Fn(&'static str) -> N) {
    let own = last_first_header(headers).unwrap_or(0);
    for (name, _) in headers.iter_mut().skip(own) {
        if let Some((original, _)) = RENAMED.into_iter().find(|(_, renamed)| name.as_ref() == renamed.as_bytes()) {
            *name = name_of(original);
        }
    }
}

/// Returns the position at which the headers begin that the last dead letter has added.
pub(crate) fn last_first_header<N: AsRef<[u8]>, V>(headers: &[(N, V)]) -> Option<usize> {
    headers.iter().rposition(|(name, _)| FIRST_HEADERS.iter().any(|first| name.as_ref() == first.as_bytes()))
}
