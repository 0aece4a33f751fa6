//! Access to the files of one directory.
//!
//! A component calls WASI directly. On this target `std::fs` has no inode numbers, and it needs a call into the broker's thread pool
//! for each entry that it lists. Unit tests use `std::fs`.

use std::time::Duration;
pub use system::{Directory, File};

/// The size and the time of the last change of a regular file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stat {
    pub size: u64,
    pub modified: Duration,
}

/// A hash of device and inode number. It survives a rename, but perhaps no reboot, and a new file may get that of a deleted one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Inode(pub u64);

/// Turns the error for a missing file into `None`.
pub fn if_found<T>(result: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn not_regular() -> std::io::Error {
    std::io::Error::new(std::io::ErrorKind::NotFound, "it is no regular file")
}

#[cfg(target_os = "wasi")]
mod system {
    use super::{Duration, Inode, Stat, not_regular};
    use std::io::{Error, ErrorKind, Result};
    use std::path::Path;
    use wasip2::filesystem::preopens::get_directories;
    use wasip2::filesystem::types::{
        Descriptor, DescriptorFlags, DescriptorStat, DescriptorType, ErrorCode, OpenFlags, PathFlags,
    };

    const FOLLOW: PathFlags = PathFlags::SYMLINK_FOLLOW;

    fn error(code: ErrorCode) -> Error {
        match code {
            ErrorCode::NoEntry => ErrorKind::NotFound.into(),
            ErrorCode::Access => Error::other("permission denied; allow the broker's user to read it"),
            ErrorCode::NotPermitted => {
                Error::other("a symbolic link is absolute or leaves `grants.read`; use the path of its target")
            }
            other => Error::other(other.name()),
        }
    }

    fn stat(stat: DescriptorStat) -> Result<Stat> {
        let time = stat.data_modification_timestamp;
        let modified = time.map(|time| Duration::new(time.seconds, time.nanoseconds)).unwrap_or_default();
        let is_regular = stat.type_ == DescriptorType::RegularFile;
        is_regular.then_some(Stat { size: stat.size, modified }).ok_or_else(not_regular)
    }

    /// A directory, which need not exist.
    pub struct Directory {
        granted: Descriptor,
        below: String,
    }

    impl Directory {
        /// Returns `None` if no grant covers the path.
        pub fn new(path: &str) -> Option<Self> {
            let covering = get_directories().into_iter().filter_map(|(granted, root)| {
                let below = Path::new(".").join(Path::new(path).strip_prefix(root).ok()?);
                Some(Self { granted, below: below.to_str()?.trim_end_matches('/').to_owned() })
            });
            covering.max_by_key(|directory| directory.below.len())
        }

        fn path(&self, name: &str) -> String {
            format!("{}/{name}", self.below)
        }

        pub fn names(&self) -> Result<Vec<String>> {
            let directory = self.granted.open_at(FOLLOW, &self.below, OpenFlags::DIRECTORY, DescriptorFlags::READ);
            let directory = directory.map_err(error)?;
            let (entries, mut names) = (directory.read_directory().map_err(error)?, Vec::new());
            loop {
                match entries.read_directory_entry() {
                    Ok(Some(entry)) => names.push(entry.name),
                    Ok(None) => return Ok(names),
                    // The name is not UTF-8, or the file has just been removed.
                    Err(ErrorCode::IllegalByteSequence | ErrorCode::NoEntry) => {}
                    Err(code) => return Err(error(code)),
                }
            }
        }

        pub fn stat(&self, name: &str) -> Result<Stat> {
            stat(self.granted.stat_at(FOLLOW, &self.path(name)).map_err(error)?)
        }

        pub fn inode(&self, name: &str) -> Result<Inode> {
            Ok(Inode(self.granted.metadata_hash_at(FOLLOW, &self.path(name)).map_err(error)?.lower))
        }

        pub fn open(&self, name: &str) -> Result<File> {
            let file = self.granted.open_at(FOLLOW, &self.path(name), OpenFlags::empty(), DescriptorFlags::READ);
            file.map(File).map_err(error)
        }
    }

    pub struct File(Descriptor);

    impl File {
        pub fn stat(&self) -> Result<Stat> {
            stat(self.0.stat().map_err(error)?)
        }

        pub fn inode(&self) -> Result<Inode> {
            Ok(Inode(self.0.metadata_hash().map_err(error)?.lower))
        }

        pub(super) fn read_some(&self, from: u64, most: usize) -> Result<Vec<u8>> {
            Ok(self.0.read(most as u64, from).map_err(error)?.0)
        }
    }
}

#[cfg(not(target_os = "wasi"))]
mod system {
    use super::{Duration, Inode, Stat, not_regular};
    use std::fs;
    use std::io::Result;
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};

    fn stat(metadata: &fs::Metadata) -> Result<Stat> {
        let modified = metadata.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or(Duration::ZERO);
        metadata.is_file().then_some(Stat { size: metadata.len(), modified }).ok_or_else(not_regular)
    }

    pub struct Directory(std::path::PathBuf);

    impl Directory {
        pub fn new(path: &str) -> Option<Self> {
            Some(Self(path.into()))
        }

        pub fn names(&self) -> Result<Vec<String>> {
            Ok(fs::read_dir(&self.0)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect())
        }

        pub fn stat(&self, name: &str) -> Result<Stat> {
            stat(&fs::metadata(self.0.join(name))?)
        }

        pub fn inode(&self, name: &str) -> Result<Inode> {
            Ok(Inode(fs::metadata(self.0.join(name))?.ino()))
        }

        pub fn open(&self, name: &str) -> Result<File> {
            fs::File::open(self.0.join(name)).map(File)
        }
    }

    pub struct File(fs::File);

    impl File {
        pub fn stat(&self) -> Result<Stat> {
            stat(&self.0.metadata()?)
        }

        pub fn inode(&self) -> Result<Inode> {
            Ok(Inode(self.0.metadata()?.ino()))
        }

        pub(super) fn read_some(&self, from: u64, most: usize) -> Result<Vec<u8>> {
            let mut bytes = vec![0; most];
            let length = self.0.read_at(&mut bytes, from)?;
            bytes.truncate(length);
            Ok(bytes)
        }
    }
}

impl File {
    /// Returns `length` bytes, or fewer if the file ends before.
    pub fn read(&self, from: u64, length: usize) -> std::io::Result<Vec<u8>> {
        let mut bytes = self.read_some(from, length)?;
        bytes.reserve_exact(length.saturating_sub(bytes.len()));
        while bytes.len() < length {
            let part = self.read_some(from + bytes.len() as u64, length - bytes.len())?;
            if part.is_empty() {
                break;
            }
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }
}
