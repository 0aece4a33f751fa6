//! The entries of the sync journal. Each has bytes of a log file, and says where they belong.
//!
//! ```text
//! u32 checksum of the rest │ u64 position │ u16 length of the name │ u32 length of the bytes │ name │ bytes
//! ```
//!
//! The name is the path within the data directory. The entries of a file end at the first that is not intact.

use bytes::{Buf as _, BufMut as _};
use millrace_model::batch::crc;
use std::collections::BTreeMap;

const CHECKSUM_LEN: usize = 4;
/// The length of the fields between the checksum and the name.
const FIELDS_LEN: usize = 14;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    pub(super) name: &'a str,
    pub(super) position: u64,
    pub(super) bytes: &'a [u8],
}

/// The bytes of entries that follow each other in a log file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
}

impl<'a> Entry<'a> {
    pub(super) fn encode(&self, into: &mut Vec<u8>) {
        let mut body = Vec::with_capacity(FIELDS_LEN + self.name.len() + self.bytes.len());
        body.put_u64(self.position);
        body.put_u16(u16::try_from(self.name.len()).unwrap_or(u16::MAX));
        body.put_u32(u32::try_from(self.bytes.len()).unwrap_or(u32::MAX));
        body.put_slice(self.name.as_bytes());
        body.put_slice(self.bytes);
        into.put_u32(crc(&body));
        into.put_slice(&body);
    }

    /// Returns the first entry of `content`, and what follows it.
    fn split_from(content: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (checksum, content) = content.split_first_chunk::<CHECKSUM_LEN>()?;
        let mut fields = content.get(..FIELDS_LEN)?;
        let position = fields.get_u64();
        let name_len = usize::from(fields.get_u16());
        let bytes_len = fields.get_u32() as usize;
        let (body, rest) = content.split_at_checked(FIELDS_LEN + name_len + bytes_len)?;
        if crc(body) != u32::from_be_bytes(*checksum) {
            return None;
        }
        let (name, bytes) = body.get(FIELDS_LEN..)?.split_at_checked(name_len)?;
        let name = str::from_utf8(name).ok()?;
        Some((Self { name, position, bytes }, rest))
    }
}

/// Returns the entries of a file.
pub(super) fn decode(mut content: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    std::iter::from_fn(move || {
        let (entry, rest) = Entry::split_from(content)?;
        content = rest;
        Some(entry)
    })
}

/// Joins the entries of each log file, in the order of their positions. Entries that overlap have the same bytes there.
pub(super) fn runs<'a>(entries: impl Iterator<Item = Entry<'a>>) -> BTreeMap<&'a str, Vec<Run>> {
    let mut entries: Vec<_> = entries.collect();
    entries.sort_by_key(|entry| entry.position);
    let mut files = BTreeMap::<_, Vec<Run>>::new();
    for Entry { name, position, bytes } in entries {
        let runs = files.entry(name).or_default();
        match runs.last_mut().filter(|run| run.position + run.bytes.len() as u64 == position) {
            Some(run) => run.bytes.extend_from_slice(bytes),
            None => runs.push(Run { position, bytes: bytes.to_vec() }),
        }
    }
    files
}
