//! A cache of compiled components on disk, in files named `<content hash>-<engine>-<checksum>.cwasm`. A start of the broker maps them
//! instead of compiling the components again. A file that fails its checksum is removed.
//!
//! A file is written and synced before it gets its name, and only this module writes to the directory, so loading a file is as safe as
//! running the broker's own binary. Components that another engine compiled have other names and are never loaded.

use millrace_model::batch::crc;
use millrace_model::{ContentHash, lock};
use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{Read as _, Write};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use wasmtime::Engine;
use wasmtime::component::Component;

#[derive(Debug)]
pub(crate) struct Cache {
    dir: PathBuf,
    /// A hash of the engine's version, its configuration and the machine.
    engine: String,
    /// Maximum number of bytes, if other processes use the directory too.
    shared: Option<u64>,
    /// The files that have failed their checksum, until [`Cache::take_damaged`] returns them.
    damaged: Mutex<Vec<PathBuf>>,
}

impl Cache {
    pub(crate) fn open(dir: &Path, engine: &Engine, shared: Option<u64>) -> std::io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let mut hasher = Sha(Sha256::new());
        engine.precompile_compatibility_hash().hash(&mut hasher);
        let digest = hasher.0.finalize();
        let engine = hex::encode(digest.get(..8).unwrap_or_default());
        Ok(Self { dir: dir.to_owned(), engine, shared, damaged: Mutex::default() })
    }

    /// Returns the beginning of the name of a component's file.
    fn prefix(&self, hash: ContentHash) -> String {
        format!("{hash}-{}-", self.engine)
    }

    /// Returns the path that a file with the code of a component must have, given its content.
    fn path_for(&self, hash: ContentHash, file: &Path) -> std::io::Result<PathBuf> {
        Ok(self.dir.join(format!("{}{:08x}.cwasm", self.prefix(hash), checksum(file)?)))
    }

    /// Returns the intact file of a component, and removes damaged ones.
    fn find(&self, hash: ContentHash) -> Option<PathBuf> {
        let prefix = self.prefix(hash);
        let names = fs::read_dir(&self.dir).ok()?.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        for name in names.filter(|name| name.starts_with(&prefix) && name.ends_with(".cwasm")) {
            let path = self.dir.join(name);
            match self.path_for(hash, &path) {
                Ok(expected) if expected == path => return Some(path),
                Ok(_) => {
                    drop(fs::remove_file(&path));
                    lock(&self.damaged).push(path);
                }
                Err(error) => tracing::warn!(path = %path.display(), %error, "a compiled plugin cannot be read"),
            }
        }
        None
    }

    pub(crate) fn take_damaged(&self) -> Vec<PathBuf> {
        std::mem::take(&mut *lock(&self.damaged))
    }

    pub(crate) fn get(&self, engine: &Engine, hash: ContentHash) -> Option<Component> {
        let path = self.find(hash)?;
        match map(engine, &path) {
            Ok(component) => Some(component),
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a compiled plugin cannot be loaded; it is compiled again");
                None
            }
        }
    }

    /// Stores a compiled component. If that fails, the next start compiles it again.
    pub(crate) fn put(&self, hash: ContentHash, component: &Component) {
        if let Err(error) = self.write(hash, component) {
            tracing::warn!(dir = %self.dir.display(), %hash, %error, "a compiled plugin cannot be stored; the next start compiles it again");
        }
    }

    /// Removes the files of components for which `is_used` is false, and the files of other engines, unless the directory is shared.
    pub(crate) fn retain(&self, is_used: impl Fn(ContentHash) -> bool) -> std::io::Result<()> {
        if self.shared.is_some() {
            return Ok(());
        }
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let Some(stem) = name.to_str().and_then(|name| name.strip_suffix(".cwasm")) else { continue };
            let hash = stem.split_once('-').and_then(|(hash, _)| hash.parse::<ContentHash>().ok());
            let is_kept = hash.is_some_and(|hash| stem.starts_with(&self.prefix(hash)) && is_used(hash));
            if !is_kept {
                fs::remove_file(self.dir.join(name))?;
            }
        }
        Ok(())
    }

    fn write(&self, hash: ContentHash, component: &Component) -> Result<(), Box<dyn std::error::Error>> {
        let bytes = component.serialize()?;
        let mut new = self.new_file(hash)?;
        new.file.write_all(&bytes)?;
        self.keep(&new, hash)?;
        Ok(())
    }

    /// Creates a file for the code of a component.
    pub(crate) fn new_file(&self, hash: ContentHash) -> std::io::Result<NewFile> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let path = self.dir.join(format!("{}{}-{number}.tmp", self.prefix(hash), std::process::id()));
        Ok(NewFile { file: File::create(&path)?, path })
    }

    /// Gives a new file, which is complete, its name.
    pub(crate) fn keep(&self, new: &NewFile, hash: ContentHash) -> std::io::Result<()> {
        new.file.sync_all()?;
        fs::rename(&new.path, self.path_for(hash, &new.path)?)?;
        if let Some(most) = self.shared {
            self.remove_oldest(most)?;
        }
        File::open(&self.dir)?.sync_all()
    }

    /// Keeps the newest files that together have at most this size. Other processes may do the same, so a missing file is no error.
    fn remove_oldest(&self, most: u64) -> std::io::Result<()> {
        let describe = |entry: fs::DirEntry| {
            let metadata = entry.metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len(), entry.path()))
        };
        let mut files: Vec<_> = fs::read_dir(&self.dir)?.flatten().filter_map(describe).collect();
        files.sort();
        let mut size = 0;
        for (_, length, path) in files.iter().rev() {
            size += length;
            if size > most {
                drop(fs::remove_file(path));
            }
        }
        Ok(())
    }
}

/// A file without its final name. It is removed when it is dropped, unless [`Cache::keep`] has given it a name.
#[derive(Debug)]
pub(crate) struct NewFile {
    pub(crate) file: File,
    path: PathBuf,
}

impl NewFile {
    /// Maps the compiled code, which must be complete.
    pub(crate) fn map(&self, engine: &Engine) -> wasmtime::Result<Component> {
        map(engine, &self.path)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.path));
    }
}

/// Returns a checksum of a file: a chain of the CRC-32C of its chunks, so that the file need not be in memory at once.
fn checksum(path: &Path) -> std::io::Result<u32> {
    const CHUNK: usize = 256 << 10;
    let file = File::open(path)?;
    let mut chunk = Vec::with_capacity(CHUNK);
    let mut sum = 0_u32;
    while (&file).take(CHUNK as u64).read_to_end(&mut chunk)? > 0 {
        sum = crc(&[sum.to_be_bytes(), crc(&chunk).to_be_bytes()].concat());
        chunk.clear();
    }
    Ok(sum)
}

fn map(engine: &Engine, path: &Path) -> wasmtime::Result<Component> {
    // SAFETY: only the host writes to the directory. It wrote the complete file with a compatible engine.
    #[expect(unsafe_code, reason = "mapping compiled code is what a cache of compiled code does")]
    unsafe {
        Component::deserialize_file(engine, path)
    }
}

/// A hasher whose result does not differ between runs.
struct Sha(Sha256);

impl Hasher for Sha {
    fn finish(&self) -> u64 {
        0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}
