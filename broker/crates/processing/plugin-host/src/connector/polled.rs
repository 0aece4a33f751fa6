//! The answer of a source to a poll, and its checks.

use super::SourceOffset;
use crate::answer::Rejection;
use crate::records::NULL;
use millrace_model::record::encode::HeaderSource;
use wasmtime::component::{ComponentType, Lift};

/// The number of index words for each record.
const WORDS: usize = 10;
/// Maximum number of bytes of one poll. Records may share their bytes in the answer, so its size alone is no limit.
const MOST_BYTES: usize = 64 << 20;
/// Maximum number of bytes of its offsets, which the broker parses.
const MAX_OFFSET_BYTES: usize = 2 << 20;

/// The records and offsets of one poll.
#[derive(Clone, Debug, ComponentType, Lift)]
#[component(record)]
pub struct Polled {
    data: Vec<u8>,
    index: Vec<u32>,
    /// The names of the topics.
    pub topics: Vec<String>,
    /// The records that the source could not read properly, in ascending order.
    pub rejected: Vec<Rejection>,
    /// The offsets after the records.
    pub offsets: Vec<SourceOffset>,
    /// The milliseconds for which another poll is useless.
    #[component(name = "idle-ms")]
    pub idle_ms: u32,
}

/// A record of a source.
#[derive(Clone, Copy, Debug)]
pub struct PolledRecord<'a> {
    /// The position of its topic in [`Polled::topics`].
    pub topic: usize,
    /// The partition that the source has chosen.
    pub partition: Option<u32>,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value.
    pub value: Option<&'a [u8]>,
    /// The headers.
    pub headers: HeaderSource<'a>,
    /// The timestamp that the source has chosen.
    pub timestamp: Option<i64>,
}

impl Polled {
    /// Returns the number of records.
    pub const fn len(&self) -> usize {
        self.index.len() / WORDS
    }

    /// Returns true if there are no records.
    pub const fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    /// Returns the bytes of the records, of their index, and of the texts.
    pub fn bytes(&self) -> usize {
        let len = |len: u32| if len == NULL { 0 } else { len as usize };
        let record =
            |[_, _, _, key, _, value, _, headers, _, _]: &[u32; WORDS]| len(*key) + len(*value) + len(*headers);
        let texts = self
            .topics
            .iter()
            .chain(self.rejected.iter().map(|it| &it.reason))
            .map(|text| size_of::<String>() + text.len());
        self.data.len().max(self.index.as_chunks().0.iter().map(record).sum())
            + 4 * self.index.len()
            + texts.sum::<usize>()
            + self.offset_bytes()
    }

    fn offset_bytes(&self) -> usize {
        self.offsets
            .iter()
            .map(|it| size_of::<SourceOffset>() + it.partition.len() + it.offset.as_ref().map_or(0, String::len))
            .sum()
    }

    /// Returns the record at a position.
    #[inline]
    pub fn record(&self, at: usize) -> Option<PolledRecord<'_>> {
        let [topic, partition, key, key_len, value, value_len, headers, headers_len, low, high] =
            *self.index.as_chunks::<WORDS>().0.get(at)?;
        let part = |at: u32, len: u32| match len {
            NULL => Some(None),
            _ => self.data.get(at as usize..at as usize + len as usize).map(Some),
        };
        Some(PolledRecord {
            topic: Some(topic as usize).filter(|topic| *topic < self.topics.len())?,
            partition: (partition != NULL).then_some(partition),
            key: part(key, key_len)?,
            value: part(value, value_len)?,
            headers: HeaderSource::uncounted(part(headers, headers_len)??)?,
            timestamp: i64::try_from(u64::from(high) << 32 | u64::from(low)).ok(),
        })
    }

    /// Checks that [`Self::record`] finds each record.
    pub(super) fn check(&self) -> Result<(), String> {
        if !self.index.len().is_multiple_of(WORDS) {
            return Err(format!("its index has {} words, and a record has {WORDS}", self.index.len()));
        }
        if self.offset_bytes() > MAX_OFFSET_BYTES {
            return Err(format!(
                "its offsets have {} bytes, and a poll may have {MAX_OFFSET_BYTES}",
                self.offset_bytes()
            ));
        }
        if self.bytes() > MOST_BYTES {
            return Err(format!("its records have {} bytes, and a poll may have {MOST_BYTES}", self.bytes()));
        }
        if let Some(at) = (0..self.len()).find(|at| self.record(*at).is_none()) {
            return Err(format!("record {at} has no topic, has malformed headers, or is not within the data"));
        }
        check_indexes(self.rejected.iter().map(|rejection| rejection.index), self.len())
    }
}

/// Checks that indexes ascend and are those of records.
pub(super) fn check_indexes(mut indexes: impl Iterator<Item = u32>, records: usize) -> Result<(), String> {
    let next = |least: usize, index: u32| (least..records).contains(&(index as usize)).then(|| index as usize + 1);
    let wrong =
        || format!("the records that it names are not in ascending order, or not among the {records} of the call");
    indexes.try_fold(0, next).map(drop).ok_or_else(wrong)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn polled(index: &[u32]) -> Polled {
        let (data, topics) = (b"kv\x02h\x01".to_vec(), vec!["t".to_owned()]);
        Polled { data, index: index.to_vec(), topics, rejected: Vec::new(), offsets: Vec::new(), idle_ms: 0 }
    }

    #[test]
    fn each_word_that_points_outside_of_the_answer_is_refused() {
        let valid = [0, NULL, 0, 1, 1, 1, 2, 3, 7, 0];
        let answer = polled(&valid);
        let record = answer.record(0).unwrap();
        assert_eq!((record.key, record.value, record.timestamp), (Some(&b"k"[..]), Some(&b"v"[..]), Some(7)));
        assert_eq!((answer.check(), record.headers.to_pairs()), (Ok(()), vec![(&b"h"[..], None)]));
        for (word, value) in [(0, 1), (2, 5), (3, 6), (4, NULL - 1), (5, NULL - 1), (6, 1), (7, 2), (7, NULL)] {
            let mut index = valid;
            index[word] = value;
            assert!(polled(&index).check().is_err(), "word {word} is {value}");
        }
        assert!(polled(&valid[1..]).check().is_err());
    }

    #[test]
    fn records_that_share_their_bytes_count_with_their_whole_size() {
        let mut answer = polled(&[0, NULL, 0, NULL, 0, 1 << 20, 0, 0, 0, 0].repeat(100));
        answer.data = vec![0; 1 << 20];
        assert!(answer.check().unwrap_err().contains("a poll may have"));
    }

    #[test]
    fn named_records_must_exist_and_ascend() {
        let check = |indexes: &[u32]| check_indexes(indexes.iter().copied(), 3).is_ok();
        assert_eq!([&[][..], &[0, 2], &[3], &[1, 1], &[2, 0]].map(check), [true, true, false, false, false]);
    }
}
