//! The unfinished files and the offset of one topic partition.
//!
//! ```text
//! DIRECTORY/.millrace/TOPIC+PARTITION/OWNER/position.json     the last commit
//!                                           17-0.tmp          an unfinished file
//! ```
//!
//! All unfinished files of a partition are finished together. They are synced, then `position.json` is replaced, and then they are
//! renamed. Replacing `position.json` is the commit: after a crash, the files that it lists are renamed, and all others are removed.
//!
//! `OWNER` is a random name. A task takes over a partition by renaming this directory. All paths of an earlier task then lead nowhere, so
//! that task cannot commit even if it is still running.

use crate::disk::{self, failed};
use millrace::connector::Error;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::{Component, Path, PathBuf};

const POSITION: &str = "position.json";

/// The content of `position.json`.
#[derive(Deserialize, Serialize)]
pub struct Commit {
    /// The offset of the first record that is in no finished file.
    pub next: i64,
    /// For each file its temporary name, and its final path below the directory of the connector. No later file has that temporary name.
    pub files: Vec<(String, String)>,
}

pub struct Staging {
    root: PathBuf,
    owned: PathBuf,
}

fn is_relative(path: &str) -> bool {
    Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

impl Staging {
    fn new(root: &Path, partition: &str) -> (Self, PathBuf) {
        let home = root.join(".millrace").join(partition);
        (Self { root: root.to_owned(), owned: home.join(format!("{:016x}", millrace::random())) }, home)
    }

    /// Creates the directory for a partition. Fails if another task has done so meanwhile.
    pub fn create(root: &Path, partition: &str) -> Result<Self, Error> {
        let (staging, home) = Self::new(root, partition);
        let owner = staging.owned.file_name().unwrap_or_default();
        let new = home.with_file_name(owner);
        disk::create_directory(&new.join(owner))?;
        // A directory cannot replace one that has entries.
        if let Err(error) = fs::rename(&new, &home) {
            drop(fs::remove_dir(new.join(owner)).and_then(|()| fs::remove_dir(&new)));
            return Err(Error::retriable(format!("cannot create {}: {error}; {TAKEN_OVER}", home.display())));
        }
        home.parent().map_or(Ok(()), disk::sync_directory)?;
        Ok(staging)
    }

    /// Takes over a partition if it has a directory, and completes its last commit. Also returns the offset of the next record.
    pub fn take_over(root: &Path, partition: &str) -> Result<Option<(Self, Option<i64>)>, Error> {
        let (staging, home) = Self::new(root, partition);
        let owners = disk::names(&home)?;
        let Some(owner) = owners.iter().find(|name| u64::from_str_radix(name, 16).is_ok()) else { return Ok(None) };
        fs::rename(home.join(owner), &staging.owned).map_err(failed("take over", &home))?;
        // The last commit may not be durable yet, and its files must not be published before it is.
        disk::sync_directory(&staging.owned)?;
        let (commit, names) = (staging.last_commit()?, BTreeSet::from_iter(disk::names(&staging.owned)?));
        let listed = commit.iter().flat_map(|commit| &commit.files);
        staging.publish(listed.filter(|(temporary, _)| names.contains(temporary)))?;
        for name in disk::names(&staging.owned)?.iter().filter(|name| *name != POSITION) {
            let path = staging.owned.join(name);
            fs::remove_file(&path).map_err(failed("remove", &path))?;
        }
        Ok(Some((staging, commit.map(|commit| commit.next))))
    }

    fn last_commit(&self) -> Result<Option<Commit>, Error> {
        let path = self.owned.join(POSITION);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound && self.owned.is_dir() => return Ok(None),
            bytes => bytes.map_err(self.failed("read", &path))?,
        };
        let commit = serde_json::from_slice::<Commit>(&bytes).ok();
        let commit = commit.filter(|commit| commit.files.iter().all(|(_, path)| is_relative(path)));
        let advice = "remove it to continue at the broker's offset, which may repeat records";
        commit.map(Some).ok_or_else(|| Error::fatal(format!("{} is damaged; {advice}", path.display())))
    }

    fn failed<'a>(&'a self, action: &'a str, path: &'a Path) -> impl Fn(std::io::Error) -> Error + 'a {
        move |error| match self.owned.is_dir() {
            true => failed(action, path)(error),
            false => Error::retriable(format!("{} is gone; {TAKEN_OVER}", self.owned.display())),
        }
    }

    /// Appends bytes to an unfinished file. Only the first call for a file may create it, so that its removal is noticed.
    pub fn append(&self, name: &str, bytes: &[u8], is_first: bool, syncs: bool) -> Result<(), Error> {
        let path = self.owned.join(name);
        let written = File::options().create_new(is_first).append(true).open(&path).and_then(|mut file| {
            file.write_all(bytes)?;
            if syncs { file.sync_data() } else { Ok(()) }
        });
        written.map_err(self.failed("write", &path))
    }

    /// Finishes files that are synced.
    pub fn commit(&self, commit: &Commit) -> Result<(), Error> {
        self.save(commit)?;
        self.publish(commit.files.iter())
    }

    pub fn save(&self, commit: &Commit) -> Result<(), Error> {
        self.append("position.tmp", &serde_json::to_vec(commit).map_err(Error::fatal)?, true, true)?;
        // The names of the files must be durable before the commit that lists them.
        disk::sync_directory(&self.owned)?;
        let path = self.owned.join(POSITION);
        fs::rename(self.owned.join("position.tmp"), &path).map_err(self.failed("replace", &path))?;
        disk::sync_directory(&self.owned)
    }

    fn publish<'a>(&self, files: impl Iterator<Item = &'a (String, String)>) -> Result<(), Error> {
        let mut directories = BTreeSet::new();
        for (temporary, path) in files {
            let path = self.root.join(path);
            let directory = path.parent().unwrap_or(&self.root);
            disk::create_directory(directory)?;
            fs::rename(self.owned.join(temporary), &path).map_err(self.failed("create", &path))?;
            directories.insert(directory.to_owned());
        }
        directories.iter().try_for_each(|directory| disk::sync_directory(directory))
    }
}

const TAKEN_OVER: &str =
    "another task has taken over the partition. Check that no other connector writes this topic there";
