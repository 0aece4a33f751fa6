//! The temporary directory of a sandbox.
//!
//! A sandbox holds a lock on a file in it. The file gets its name after it is locked, so a directory in which it is not locked belongs to a sandbox
//! that was killed.

use millrace_cli_base::error::CliError;
use millrace_cli_base::private;
use millrace_model::{Random, SystemRandom};
use millrace_toolchains::cache;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

const PREFIX: &str = "millrace-sandbox-";
const LOCK: &str = "sandbox.lock";

/// Returns the directory in which this user's sandboxes share their compiled plugins, if there is one that only this user can write to.
pub(super) fn compiled_plugins() -> Option<PathBuf> {
    let path = std::path::absolute(cache().ok()?.join("sandbox")).ok()?;
    private::create_dir_all(&path).ok()?;
    rustix::fs::access(&path, rustix::fs::Access::WRITE_OK).ok()?;
    let is_own = |it: fs::Metadata| it.uid() == rustix::process::geteuid().as_raw() && it.mode() & 0o022 == 0;
    fs::metadata(&path).is_ok_and(is_own).then_some(path)
}

/// The directory. It is removed when this is dropped.
#[derive(Debug)]
pub(super) struct Directory {
    path: PathBuf,
    lock: File,
}

impl Directory {
    /// Creates a directory that only this user can read.
    pub(super) fn create() -> Result<Self, CliError> {
        let create = || -> io::Result<Self> {
            let path = std::path::absolute(temporary().join(format!("{PREFIX}{:016x}", SystemRandom.u64())))?;
            DirBuilder::new().mode(0o700).create(&path)?;
            let (draft, name) = (path.join("new.lock"), path.join(LOCK));
            let lock = File::create(&draft).inspect_err(|_| drop(fs::remove_dir(&path)))?;
            let directory = Self { path, lock };
            directory.lock.lock()?;
            fs::rename(draft, name)?;
            Ok(directory)
        };
        let next = "set TMPDIR to a directory that this user can write to";
        create().map_err(|error| CliError::of_path(&temporary(), error).next(next))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Removes the directory, and unlike a drop reports a failure.
    pub(super) fn remove(self) -> Result<(), CliError> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(CliError::of_path(&self.path, error).next("remove the directory of the sandbox yourself"))
            }
            _ => Ok(()),
        }
    }

    /// Removes the directories of this user's sandboxes that were killed. Another sandbox may do the same, so errors are ignored.
    pub(super) fn remove_abandoned() {
        let user = rustix::process::geteuid().as_raw();
        for entry in fs::read_dir(temporary()).into_iter().flatten().flatten() {
            // The metadata of an entry does not follow a link.
            let is_own = entry.file_name().to_string_lossy().starts_with(PREFIX)
                && entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == user);
            if is_own && File::open(entry.path().join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok()) {
                drop(fs::remove_dir_all(entry.path()));
            }
        }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        // What remains is not locked any more, so the next sandbox tries again.
        drop(fs::remove_dir_all(&self.path));
    }
}

/// Returns the directory for temporary files. An empty `TMPDIR` would put the data into the project under test.
fn temporary() -> PathBuf {
    Some(std::env::temp_dir()).filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| "/tmp".into())
}
