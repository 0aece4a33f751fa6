//! The place of a reader as a text for its client.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use millrace_model::record::{read_varlong, write_varlong};
use millrace_model::{Offset, TopicId};

/// The first number of each cursor.
const VERSION: i64 = 1;

/// Where a reader begins in a partition for which it has no offset yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Start {
    Beginning,
    End,
    Offset(Offset),
    Time(i64),
}

/// The place of a reader. Its text is Base64 of varints: [`VERSION`], these fields, and for each partition the difference between its edge and
/// the one before it. An unknown edge is -1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    /// A part of the id of the topic. A query that has no cursor has none.
    pub topic: Option<i64>,
    pub is_newest: bool,
    pub partition: Option<i32>,
    pub start: Start,
    /// The position of the partition that is read first, so that all get their turn.
    pub first: usize,
    /// For each partition, the offset that divides the records that were read from the others.
    pub edges: Vec<Option<Offset>>,
}

/// Returns what a cursor keeps of the id of its topic.
pub(super) fn mark(topic: TopicId) -> i64 {
    topic.get().as_u64_pair().1.cast_signed()
}

/// Turns the cursor `newer` of a response around, so that it reads the records of that response again.
pub(crate) fn reversed(newer: &str) -> Option<String> {
    Some(Cursor { is_newest: true, ..Cursor::parse(newer)? }.text())
}

impl Cursor {
    pub fn text(&self) -> String {
        let (kind, start) = match self.start {
            Start::Beginning => (0, 0),
            Start::End => (1, 0),
            Start::Offset(offset) => (2, offset.get()),
            Start::Time(time) => (3, time),
        };
        let topic = self.topic.unwrap_or(0);
        let partition = self.partition.map_or(-1, i64::from);
        let head = [VERSION, topic, self.is_newest.into(), partition, kind, start, self.first.try_into().unwrap_or(0)];
        let edges = self.edges.iter().map(|edge| edge.map_or(-1, Offset::get));
        let differences = edges.scan(0, |last, edge| Some(edge.wrapping_sub(std::mem::replace(last, edge))));
        let mut bytes = Vec::new();
        head.into_iter().chain(differences).for_each(|number| write_varlong(&mut bytes, number));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let mut numbers = Vec::new();
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            numbers.push(read_varlong(&mut rest).ok()?);
        }
        let (&[VERSION, topic, order @ 0..=1, partition @ (-1..), kind, start @ (0..), first], differences) =
            numbers.split_first_chunk()?
        else {
            return None;
        };
        let starts = [Start::Beginning, Start::End, Start::Offset(Offset::new(start)), Start::Time(start)];
        let mut last = 0_i64;
        let edges = differences.iter().map(|difference| {
            last = last.wrapping_add(*difference);
            (last >= -1).then(|| (last >= 0).then_some(Offset::new(last)))
        });
        Some(Self {
            topic: Some(topic),
            is_newest: order == 1,
            partition: Some(i32::try_from(partition).ok()?).filter(|partition| *partition >= 0),
            start: *starts.get(usize::try_from(kind).ok()?)?,
            first: first.try_into().ok()?,
            edges: edges.collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_for_ten_thousand_partitions_fits_into_a_url() {
        let edge = |at: i64| (at != 7).then_some(Offset::new(5_000_000_000 + at * 7919 % 1_000_000));
        let (edges, start) = ((0..10_000).map(edge).collect(), Start::Time(1_700_000_000_000));
        let cursor = Cursor { topic: Some(i64::MIN), is_newest: true, partition: None, start, first: 3, edges };
        assert!(cursor.text().len() < 60_000, "{}", cursor.text().len());
        assert_eq!(Cursor::parse(&cursor.text()), Some(cursor));
        assert_eq!(["", "?", "AAAA", "_____________w"].map(Cursor::parse), [None, None, None, None]);
    }
}
