//! The further headers of the dead letter of a query's step. The others name internal topics and plugins, for a redrive.

use crate::headers::{COLUMNS_HEADER, FIRST_HEADERS, QUERY_HEADER, SOURCE_HEADER};
use crate::times::Header;

/// What a dead letter says about its query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryHeaders<'a> {
    query: Option<&'a str>,
    source: Option<&'a str>,
    /// The value of [`COLUMNS_HEADER`].
    pub columns: Option<&'a str>,
}

impl<'a> QueryHeaders<'a> {
    /// Reads the headers of a dead letter. Those of its record do not count.
    pub fn read(headers: impl IntoIterator<Item = Header<'a>>) -> Self {
        let mut found = None;
        for (name, value) in headers {
            let text = || str::from_utf8(value?).ok();
            match (str::from_utf8(name), &mut found) {
                (Ok(name), _) if FIRST_HEADERS.contains(&name) => found = Some(Self::default()),
                (Ok(QUERY_HEADER), Some(found)) => found.query = text(),
                (Ok(SOURCE_HEADER), Some(found)) => found.source = text(),
                (Ok(COLUMNS_HEADER), Some(found)) => found.columns = text(),
                _ => {}
            }
        }
        found.unwrap_or_default()
    }

    /// Returns the query and its step, in words for people.
    pub fn sender(&self) -> Option<String> {
        let (topic, step) = self.query?.split_once(' ')?;
        Some(format!("query {topic:.250}, step {step:.64}"))
    }

    /// Returns the topic, the partition and the offset of the record in a source, if a single one is the cause.
    pub fn source(&self) -> Option<(&'a str, i32, i64)> {
        let (topic, place) = self.source?.split_once(' ')?;
        let (partition, offset) = place.split_once(':')?;
        Some((topic, partition.parse().ok()?, offset.parse().ok()?))
    }
}

/// One row of a mini-batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MiniBatchRow {
    /// The offset of its source, minus that of the first row.
    pub distance: u32,
    /// The value of a record that has only this row.
    pub value: Vec<u8>,
}

/// Returns the rows in the value of a mini-batch, unless its [`sources`](crate::headers::ROW_SOURCES_HEADER) do not fit it.
pub fn split_mini_batch(value: &[u8], sources: &[u8]) -> Option<Vec<MiniBatchRow>> {
    // The value begins with its format and its port.
    const PREFIX_BYTES: usize = 2;
    let prefix = value.get(..PREFIX_BYTES)?;
    let (further, []) = sources.as_chunks::<6>() else { return None };
    let mut rows = Vec::new();
    let mut distance = 0;
    let mut start = PREFIX_BYTES;
    for &[next_distance @ .., low, high] in further {
        let end = usize::from(u16::from_le_bytes([low, high]));
        rows.push(MiniBatchRow { distance, value: [prefix, value.get(start..end)?].concat() });
        distance = u32::from_le_bytes(next_distance);
        start = end;
    }
    rows.push(MiniBatchRow { distance, value: [prefix, value.get(start..)?].concat() });
    Some(rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mini_batch_is_split_where_its_header_says() {
        let row = |distance, value: &[u8]| MiniBatchRow { distance, value: value.to_vec() };
        let rows = split_mini_batch(b"..abbccc", &[1, 0, 0, 0, 3, 0, 4, 1, 0, 0, 5, 0]);
        assert_eq!(rows, Some(vec![row(0, b"..a"), row(1, b"..bb"), row(260, b"..ccc")]));
        for sources in [&[1, 0, 0, 0, 9, 0][..], &[1, 0, 0, 0, 1, 0], &[1, 0, 0, 0, 3]] {
            assert_eq!(split_mini_batch(b"..abbccc", sources), None);
        }
    }
}
