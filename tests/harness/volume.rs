//! A small file system in memory that a test can fill. Mounting it needs root.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate};

use crate::tools;

/// A mounted file system. It is removed when this is dropped.
#[derive(Debug)]
pub struct Volume(PathBuf);

impl Volume {
    /// Mounts a file system on a new directory.
    pub fn mount(dir: PathBuf) -> Self {
        std::fs::create_dir_all(&dir).expect("a directory for the volume");
        tools::stdout(Command::new("mount").args(["-t", "tmpfs", "-o", "size=768m", "tmpfs"]).arg(&dir));
        Self(dir)
    }

    /// Takes all free space, until the file is dropped.
    pub fn fill(&self) -> File {
        let file = tempfile::tempfile_in(&self.0).expect("a file without a name");
        let mut taken = 0;
        for step in [4 << 20, 4 << 10] {
            while fallocate(&file, FallocateFlags::empty(), taken, step).is_ok() {
                taken += step;
            }
        }
        assert!(taken > 0, "{} was full before", self.0.display());
        file
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        drop(Command::new("umount").arg("--lazy").arg(&self.0).output());
    }
}
