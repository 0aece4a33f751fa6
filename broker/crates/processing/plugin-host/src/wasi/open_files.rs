//! The descriptors and streams with which an instance reads its files.

use super::StreamError;
use crate::bundled::BundledFiles;
use std::sync::Arc;
use wasmtime::component::Resource;
use wasmtime_wasi::p2::bindings::filesystem::types::{DescriptorStat, DescriptorType, ErrorCode};

pub(super) const DIRECTORY: u32 = u32::MAX;
/// The representation of the first stream. Those below are the standard ones.
const FIRST_STREAM: u32 = 16;
/// Maximum number of open streams of an instance.
const MAX_STREAMS: usize = 256;
/// Maximum number of bytes that one call returns. No tick interrupts the host while it copies them.
const MAX_READ: u64 = 256 << 10;

pub(super) type Handle = Resource<()>;

pub(super) type Outcome<T> = core::result::Result<T, ErrorCode>;

/// The files of an instance.
#[derive(Default)]
pub(crate) struct OpenFiles {
    pub files: Arc<BundledFiles>,
    /// The file and the position of each open stream.
    streams: Vec<Option<(u32, u64)>>,
}

impl OpenFiles {
    fn content(&self, descriptor: u32) -> Outcome<&[u8]> {
        self.files.values().nth(descriptor as usize).map(Vec::as_slice).ok_or(ErrorCode::IsDirectory)
    }

    pub(super) fn find(&self, directory: &Handle, path: &str) -> Outcome<u32> {
        match path.trim_start_matches("./") {
            _ if directory.rep() != DIRECTORY => Err(ErrorCode::NotDirectory),
            "" | "." => Ok(DIRECTORY),
            name => {
                (0..).zip(self.files.keys()).find(|(_, it)| *it == name).map(|(at, _)| at).ok_or(ErrorCode::NoEntry)
            }
        }
    }

    pub(super) fn stat(&self, descriptor: u32) -> DescriptorStat {
        DescriptorStat {
            type_: if descriptor == DIRECTORY { DescriptorType::Directory } else { DescriptorType::RegularFile },
            link_count: 1,
            size: self.content(descriptor).map_or(0, |content| content.len() as u64),
            data_access_timestamp: None,
            data_modification_timestamp: None,
            status_change_timestamp: None,
        }
    }

    /// Returns some bytes of a file, and whether its end was reached before.
    pub(super) fn read(&self, descriptor: u32, length: u64, offset: u64) -> Outcome<(Vec<u8>, bool)> {
        let rest = self.content(descriptor)?.get(usize::try_from(offset).unwrap_or(usize::MAX)..).unwrap_or_default();
        let bytes = rest.get(..length.min(MAX_READ) as usize).unwrap_or(rest);
        Ok((bytes.to_vec(), rest.is_empty()))
    }

    pub(super) fn open_stream(&mut self, descriptor: u32, offset: u64) -> Outcome<Handle> {
        self.content(descriptor)?;
        if self.streams.len() < MAX_STREAMS && self.streams.iter().all(Option::is_some) {
            self.streams.push(None);
        }
        let (stream, free) =
            (FIRST_STREAM..).zip(&mut self.streams).find(|(_, it)| it.is_none()).ok_or(ErrorCode::Quota)?;
        *free = Some((descriptor, offset));
        Ok(Resource::new_own(stream))
    }

    fn stream(&mut self, stream: u32) -> Option<&mut Option<(u32, u64)>> {
        self.streams.get_mut(stream.checked_sub(FIRST_STREAM)? as usize)
    }

    /// Returns the next bytes of a stream. The standard input is always at its end.
    pub(super) fn read_stream(&mut self, stream: u32, length: u64) -> core::result::Result<Vec<u8>, StreamError> {
        let (descriptor, offset) = self.stream(stream).and_then(|it| *it).ok_or(StreamError::Closed)?;
        let Ok((bytes, false)) = self.read(descriptor, length, offset) else { return Err(StreamError::Closed) };
        if let Some(place) = self.stream(stream) {
            *place = Some((descriptor, offset + bytes.len() as u64));
        }
        Ok(bytes)
    }

    pub(super) fn close_stream(&mut self, stream: u32) {
        self.stream(stream).map(Option::take);
    }
}
