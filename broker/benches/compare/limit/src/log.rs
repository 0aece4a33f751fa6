//! The files to which a server appends, with the I/O that retention and synced acknowledgements need.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};

/// When a log is synced, rolled and deleted.
#[derive(Clone, Copy)]
pub struct Policy {
    /// Whether each append is synced.
    pub sync: bool,
    pub segment_bytes: u64,
    pub retention_bytes: u64,
}

impl Policy {
    /// One file that is never synced.
    pub const PLAIN: Policy = Policy { sync: false, segment_bytes: u64::MAX, retention_bytes: u64::MAX };
}

pub struct Log {
    policy: Policy,
    base: PathBuf,
    active: File,
    active_bytes: u64,
    rolls: u64,
    sealed: Sender<(File, PathBuf)>,
}

impl Log {
    /// Creates the first segment. The number of a segment is the extension of `base`.
    pub fn create(base: PathBuf, policy: Policy) -> io::Result<Log> {
        let (sealed, segments) = mpsc::channel();
        std::thread::spawn(move || {
            if let Err(e) = retain(&segments, policy) {
                // The measurement must fail, because it lacks a part of the I/O.
                eprintln!("limit server: {e}");
                std::process::exit(2);
            }
        });
        Ok(Log { policy, active: create(&segment(&base, 0))?, base, active_bytes: 0, rolls: 0, sealed })
    }

    pub fn append(&mut self, frame: &[u8]) -> io::Result<()> {
        self.active.write_all(frame)?;
        self.active_bytes += frame.len() as u64;
        if self.policy.sync {
            self.active.sync_data()?;
        }
        if self.active_bytes >= self.policy.segment_bytes {
            let full = std::mem::replace(&mut self.active, create(&segment(&self.base, self.rolls + 1))?);
            self.sealed.send((full, segment(&self.base, self.rolls))).map_err(io::Error::other)?;
            self.rolls += 1;
            self.active_bytes = 0;
        }
        Ok(())
    }
}

fn create(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

fn segment(base: &Path, number: u64) -> PathBuf {
    base.with_extension(number.to_string())
}

/// Syncs each sealed segment, and deletes the oldest one if the others hold the bytes to retain.
fn retain(sealed: &Receiver<(File, PathBuf)>, policy: Policy) -> io::Result<()> {
    let mut kept = VecDeque::new();
    for (file, path) in sealed {
        file.sync_data()?;
        kept.push_back(path);
        if kept.len() as u64 > policy.retention_bytes.div_ceil(policy.segment_bytes)
            && let Some(oldest) = kept.pop_front()
        {
            std::fs::remove_file(oldest)?;
        }
    }
    Ok(())
}
