//! Finds the topics that must come from their files, because a client would create them without their plugins.

use crate::directory::{is_toml, visible};
use crate::topic::{TopicFile, named_topic, read_files};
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
    topic: Option<String>,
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

    /// Returns the reserved topics, each with its file.
    pub fn topics(&self) -> impl Iterator<Item = (&str, &Path)> {
        self.known.iter().filter_map(|(path, file)| Some((file.topic.as_deref()?, path.as_path())))
    }
}

impl KnownFile {
    fn read(path: &Path, version: Version) -> Option<Self> {
        let source = read_files(&[path]).ok()?.pop()?;
        // The mistake of an invalid file may be just what hides its plugins.
        let is_plain = TopicFile::parse(&source.file, &source.text)
            .is_ok_and(|file| file.plugins.is_empty() && file.view_of.is_none() && file.query.is_none());
        Some(Self { version, topic: named_topic(&source.text).filter(|_| !is_plain) })
    }
}
