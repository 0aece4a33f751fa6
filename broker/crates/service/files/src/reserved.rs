//! Finds the topics that must come from their files, because a client would create them without their plugins.

use crate::directory::{is_toml, visible};
use crate::source_file::read_files;
use crate::topic::{TopicFile, named_topic};
use millrace_metadata::Reservation;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The time of the last change of a file, in seconds and nanoseconds, and its size.
type Version = (i64, i64, u64);

/// The files of some directories, as they were last read.
#[derive(Clone, Debug, Default)]
pub struct ReservingFiles {
    dirs: Vec<PathBuf>,
    known: BTreeMap<PathBuf, KnownFile>,
}

#[derive(Clone, Debug)]
struct KnownFile {
    version: Version,
    /// The topic that it reserves.
    topic: Option<(String, Reservation)>,
}

impl ReservingFiles {
    /// Takes the directories, which need not exist. Reads nothing.
    pub fn new(dirs: Vec<PathBuf>) -> Self {
        Self { dirs, known: BTreeMap::new() }
    }

    /// Reads the files that are new or have changed. Blocks.
    #[must_use]
    pub fn read_again(mut self) -> Self {
        let mut before = std::mem::take(&mut self.known);
        let paths = self.dirs.iter().flat_map(|dir| visible(dir).unwrap_or_default()).filter(|path| is_toml(path));
        for path in paths {
            let Ok(metadata) = path.metadata() else { continue };
            let version = (metadata.ctime(), metadata.ctime_nsec(), metadata.len());
            let unchanged = before.remove(&path).filter(|file| file.version == version);
            if let Some(file) = unchanged.or_else(|| KnownFile::read(&path, version)) {
                self.known.insert(path, file);
            }
        }
        self
    }

    /// Returns the reserved topics, each with the reason and its file.
    pub fn topics(&self) -> impl Iterator<Item = (&str, Reservation, &Path)> {
        self.known.iter().filter_map(|(path, file)| {
            let (name, reason) = file.topic.as_ref()?;
            Some((name.as_str(), *reason, path.as_path()))
        })
    }
}

impl KnownFile {
    fn read(path: &Path, version: Version) -> Option<Self> {
        let Some(source) = read_files(&[path]).ok().and_then(|mut files| files.pop()) else {
            // A file in another encoding than UTF-8 still shows its topic.
            let name = named_topic(&String::from_utf8_lossy(&std::fs::read(path).ok()?));
            return Some(Self { version, topic: name.zip(Some(Reservation::InvalidFile)) });
        };
        let reason = match TopicFile::parse(&source.file, &source.text) {
            Ok(file) => has_plugins(&file).then_some(Reservation::Plugins),
            Err(_) => Some(Reservation::InvalidFile),
        };
        Some(Self { version, topic: named_topic(&source.text).zip(reason) })
    }
}

/// Returns true if a file has plugins, a view or a query, which a topic of a client would lack.
pub fn has_plugins(file: &TopicFile) -> bool {
    !file.plugins.is_empty() || file.view_of.is_some() || file.query.is_some()
}
