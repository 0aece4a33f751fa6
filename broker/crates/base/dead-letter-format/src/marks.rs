//! The header of a dead letter from which a redrive learns whether its record may be sent, and to whom. Each is words
//! with spaces between them. Later releases may add words.

use millrace_model::{BatchHeader, Offset, ProducerEpoch, ProducerId, Timestamp, TopicId};
use std::fmt;

/// The batch in which a producer has sent the record of a dead letter. The words are the fields in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the other fields need no explanation")]
pub struct BatchMark {
    pub topic: TopicId,
    /// The end of the log when the dead letter was written.
    pub log_end: Offset,
    pub is_transactional: bool,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    last_sequence: i32,
    base_timestamp: Timestamp,
    pub last_offset_delta: i32,
    /// The position of the record in the batch.
    pub index: i32,
    /// Whether a plugin has split the record, and the stored batch has other parts of it.
    pub is_partly_kept: bool,
}

impl BatchMark {
    /// Returns the mark of the first record of a batch that is about to be appended.
    pub const fn new(topic: TopicId, log_end: Offset, header: &BatchHeader) -> Self {
        Self {
            topic,
            log_end,
            is_transactional: header.attributes.is_transactional(),
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            last_sequence: header.last_sequence(),
            base_timestamp: header.base_timestamp,
            last_offset_delta: header.last_offset_delta,
            index: 0,
            is_partly_kept: false,
        }
    }

    /// Returns the mark of another record of the batch.
    pub const fn at(self, index: i32, is_partly_kept: bool) -> Self {
        Self { index, is_partly_kept, ..self }
    }

    /// Reads the value of the header.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        Some(Self {
            topic: TopicId::new(words.next()?.parse().ok()?),
            log_end: Offset::new(words.next()?.parse().ok()?),
            is_transactional: words.next()?.parse().ok()?,
            producer_id: ProducerId::new(words.next()?.parse().ok()?),
            producer_epoch: ProducerEpoch::new(words.next()?.parse().ok()?),
            last_sequence: words.next()?.parse().ok()?,
            base_timestamp: Timestamp::new(words.next()?.parse().ok()?),
            last_offset_delta: words.next()?.parse().ok()?,
            index: words.next()?.parse().ok()?,
            is_partly_kept: words.next()?.parse().ok()?,
        })
    }

    /// Returns true if a stored batch is this one after its plugins. They can add offsets. A batch has lost its base
    /// timestamp if it has no records, or if compaction has put the time there at which it removes the tombstones.
    pub fn is_of(&self, stored: &BatchHeader) -> bool {
        let is_same = match self.producer_id.is_some() {
            true => (stored.producer_epoch, stored.last_sequence()) == (self.producer_epoch, self.last_sequence),
            false if stored.records_count == 0 || stored.attributes.has_delete_horizon() => true,
            false => stored.base_timestamp == self.base_timestamp,
        };
        is_same && stored.producer_id == self.producer_id && stored.last_offset_delta >= self.last_offset_delta
    }

    /// Returns numbers that are the same for all attempts to send the record to a partition, if its producer is
    /// idempotent. The second is not negative.
    pub fn identity(&self, partition: i64) -> Option<[i64; 4]> {
        let batch = (i64::from(self.producer_epoch.get()) << 32) | i64::from(self.last_sequence);
        self.producer_id.is_some().then(|| [partition, self.producer_id.get(), batch, self.index.into()])
    }
}

impl fmt::Display for BatchMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { log_end, is_transactional, last_sequence, last_offset_delta, index, .. } = self;
        let (producer, epoch, time) = (self.producer_id.get(), self.producer_epoch.get(), self.base_timestamp.get());
        write!(f, "{} {log_end} {is_transactional} {producer} {epoch} ", self.topic.get().simple())?;
        write!(f, "{last_sequence} {time} {last_offset_delta} {index} {}", self.is_partly_kept)
    }
}

/// Returns true if the value of [`BATCH_HEADER`](crate::headers::BATCH_HEADER) names a batch that was part of no
/// transaction.
pub fn is_without_transaction(mark: &str) -> bool {
    BatchMark::parse(mark).is_some_and(|mark| !mark.is_transactional)
}

/// The plugin at the follow stage that has written a dead letter. The words are the fields in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the other fields need no explanation")]
pub struct AttachmentMark {
    pub topic: TopicId,
    /// The index of the command that had last added or reset it.
    pub since: u64,
    pub name: String,
    /// Whether the record is the result of an earlier step of its chain, and so not in the topic. The last word is then `result`.
    pub is_result: bool,
}

impl AttachmentMark {
    /// Reads the value of the header.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (topic, since) = (TopicId::new(words.next()?.parse().ok()?), words.next()?.parse().ok()?);
        Some(Self { topic, since, name: words.next()?.to_owned(), is_result: words.next() == Some("result") })
    }
}

impl fmt::Display for AttachmentMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_result { " result" } else { "" };
        write!(f, "{} {} {}{kind}", self.topic.get().simple(), self.since, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_without_a_producer_is_recognised_after_compaction_has_replaced_its_timestamp() {
        let mut batch = millrace_model::builder::BatchBuilder::new();
        batch.append(Timestamp::new(5), Some(b"k"), None, millrace_model::record::encode::HeaderSource::None).unwrap();
        let produced = *batch.build().unwrap().header();
        let mark = BatchMark::new(TopicId::new(uuid::Uuid::nil()), Offset::ZERO, &produced);
        let later = BatchHeader { base_timestamp: Timestamp::new(9), ..produced };
        assert!(mark.is_of(&produced) && !mark.is_of(&later));
        assert!(mark.is_of(&BatchHeader { attributes: later.attributes.with_delete_horizon(true), ..later }));
    }

    #[test]
    fn stored_marks_stay_readable() {
        let topic = "0000000000000000000000000000002a";
        let (batch, attachment) = (format!("{topic} 17 true 5 1 9 1000 3 2 false"), format!("{topic} 12 route"));
        let mark = BatchMark::parse(&format!("{batch} later")).unwrap();
        assert_eq!((mark.log_end.get(), mark.is_transactional, mark.index, mark.to_string()), (17, true, 2, batch));
        let mark = AttachmentMark::parse(&attachment).unwrap();
        assert_eq!((mark.since, mark.name.as_str(), mark.to_string()), (12, "route", attachment));
    }
}
