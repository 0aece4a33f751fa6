//! Publishes the objects of a partition together with its offset.
//!
//! ```text
//! stage     create  _millrace/TOPIC+PARTITION/N.RANDOM.staged     for each object
//! commit    create  _millrace/TOPIC+PARTITION/N.commit            only if it does not exist
//! publish   list; if N is the highest commit, rename its staged objects, and remove all else up to N
//! ```
//!
//! Invariants:
//! - Commit N + 1 is created only by a task that has published N and has continued at its offset. Only one such task succeeds.
//! - The highest commit is never removed. A replaced task can create a lower one again, but nobody publishes that.
//! - A staged object of the highest commit is absent only if it has been published. So any task can repeat the last step.
//!
//! Nothing depends on a second attempt producing the same objects.

use millrace::connector::Error;
use object_storage::{Missing, Object, Storage, unique_name};
use serde::{Deserialize, Serialize};

/// The directory of all journals. Query engines skip names that begin with an underscore.
const DIRECTORY: &str = "_millrace";
const MOST_COMMIT_BYTES: u64 = 1 << 20;
/// The most entries of a journal's directory. It normally has one commit and the objects of the next.
const MOST_ENTRIES: usize = 20_000;

/// The content of `N.commit`, as JSON.
#[derive(Deserialize, Serialize)]
struct Commit {
    /// The offset after the records of this commit.
    next: i64,
    objects: Vec<Staged>,
}

/// An object that is uploaded, but not visible. Both keys are relative to `topics.dir`.
#[derive(Deserialize, Serialize)]
pub struct Staged {
    from: String,
    to: String,
}

pub struct Journal {
    root: String,
    /// The directory of the partition, relative to the root.
    directory: String,
    /// The number of the last published commit, or 0.
    number: u64,
}

/// Fails unless the storage can be written to, and refuses to create an object that exists.
pub fn check_storage(storage: &dyn Storage, root: &str) -> Result<(), Error> {
    let key = format!("{root}{DIRECTORY}/probe");
    if storage.create(&key, b"\n")? && storage.create(&key, b"\n")? {
        return Err(Error::fatal(
            "the server ignores `If-None-Match` in a PUT, so records could be lost or repeated; use one with conditional writes",
        ));
    }
    Ok(())
}

impl Journal {
    /// Publishes the last commit of a partition, and returns the offset after it.
    pub fn open(storage: &dyn Storage, root: &str, topic: &str, partition: i32) -> Result<(Self, Option<i64>), Error> {
        let directory = format!("{DIRECTORY}/{topic}+{partition}/");
        let mut journal = Self { root: root.to_owned(), directory, number: 0 };
        let entries = journal.entries(storage)?;
        let Some((number, object)) = last_commit(&entries) else { return Ok((journal, None)) };
        let bytes = storage.read(object, 0..object.size.min(MOST_COMMIT_BYTES))?.map_err(|missing| match missing {
            Missing::Gone => journal.overtaken(),
            Missing::Archived => Error::fatal(format!(
                "{} is archived; restore it, and exclude {DIRECTORY} from the bucket's lifecycle rules",
                object.key
            )),
        })?;
        let is_inside = |staged: &Staged| object_storage::prefix("", &staged.to).is_ok();
        let commit =
            serde_json::from_slice::<Commit>(&bytes).ok().filter(|commit| commit.objects.iter().all(is_inside));
        let commit = commit.ok_or_else(|| {
            Error::fatal(format!(
                "{} is damaged; restore it, or remove it to continue at the broker's offset",
                object.key
            ))
        })?;
        journal.publish(storage, *number, &commit)?;
        Ok((journal, Some(commit.next)))
    }

    /// Uploads an object for the next commit.
    pub fn stage(&self, storage: &dyn Storage, to: String, bytes: &[u8]) -> Result<Staged, Error> {
        let from = format!("{}{:020}.{}.staged", self.directory, self.number + 1, unique_name());
        // If the object exists, it is from an attempt of this call whose response was lost.
        storage.create(&self.key(&from), bytes)?;
        Ok(Staged { from, to })
    }

    /// Publishes objects that have all records before the offset `next`. After a failure, the journal must be opened again.
    pub fn commit(&mut self, storage: &dyn Storage, objects: Vec<Staged>, next: i64) -> Result<(), Error> {
        let (number, commit) = (self.number + 1, Commit { next, objects });
        let key = self.key(&format!("{}{number:020}.commit", self.directory));
        if !storage.create(&key, &serde_json::to_vec(&commit).map_err(Error::fatal)?)? {
            return Err(self.overtaken());
        }
        self.publish(storage, number, &commit)
    }

    fn publish(&mut self, storage: &dyn Storage, number: u64, commit: &Commit) -> Result<(), Error> {
        // This listing begins after the commit exists, so it has all staged objects that are not published.
        let mut entries = self.entries(storage)?;
        if last_commit(&entries).is_none_or(|(last, _)| *last != number) {
            return Err(self.overtaken());
        }
        for staged in &commit.objects {
            let from = self.key(&staged.from);
            if let Some(index) = entries.iter().position(|(_, object)| object.key == from) {
                storage.rename(&from, &self.key(&staged.to))?;
                entries.swap_remove(index);
            }
        }
        for (other, object) in &entries {
            if *other < number || (*other == number && !is_commit(object)) {
                storage.remove(&object.key)?;
            }
        }
        self.number = number;
        Ok(())
    }

    /// Returns the objects in the partition's directory, each with the number of its commit.
    fn entries(&self, storage: &dyn Storage) -> Result<Vec<(u64, Object)>, Error> {
        let (prefix, mut entries, mut token) = (self.key(&self.directory), Vec::new(), None);
        let number = |key: &str| key.strip_prefix(&prefix)?.split_once('.')?.0.parse::<i64>().ok()?.try_into().ok();
        while entries.len() <= MOST_ENTRIES {
            let mut add = |object: Object| entries.extend(number(&object.key).map(|number| (number, object)));
            token = storage.list(&prefix, token.as_deref(), &mut add)?;
            if token.is_none() {
                return Ok(entries);
            }
        }
        Err(Error::fatal(format!(
            "{prefix} has more than {MOST_ENTRIES} objects; allow the connector to remove objects"
        )))
    }

    fn key(&self, relative: &str) -> String {
        format!("{}{relative}", self.root)
    }

    fn overtaken(&self) -> Error {
        Error::retriable(format!(
            "another task has written to {}; if this happens again, give each connector its own `topics.dir`",
            self.key(&self.directory)
        ))
    }
}

fn is_commit(object: &Object) -> bool {
    object.key.ends_with(".commit")
}

fn last_commit(entries: &[(u64, Object)]) -> Option<&(u64, Object)> {
    entries.iter().filter(|(_, object)| is_commit(object)).max_by_key(|(number, _)| *number)
}
