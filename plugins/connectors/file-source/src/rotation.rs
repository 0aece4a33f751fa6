//! Searches the directory for the files that have lost their names, and for new files.
//!
//! ```text
//! before     a.log (known)
//! after      a.log.2 (found by inode or fingerprint)    a.log.1 (new, rotated)    a.log (new)
//! ```
//!
//! A file counts as new only if no missing file continues in it. Other programs may rename files during a search. If a name does not
//! lead to the expected inode, the search is abandoned, and repeated later.

use crate::config::Selection;
use crate::content::Content;
use crate::directory::{Directory, File, Inode, Stat, if_found};
use crate::files::failure;
use crate::fingerprint::Fingerprint;
use crate::tail::Tail;
use millrace::connector::Error;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;

/// The most files that a task knows.
const MOST_FILES: usize = 10_000;

/// A file that is not known under its name.
struct Candidate {
    name: String,
    stat: Stat,
    inode: Inode,
}

/// The reasons to believe that a candidate is a missing file, the strongest first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Evidence {
    /// It has the same inode and fingerprint.
    Renamed,
    /// It has the same name and fingerprint.
    Replaced,
    /// It has a similar name and the same fingerprint.
    Copied,
    /// It begins like a file that was truncated, but it lacks the lines that were read between copy and truncation.
    CopiedEarlier,
}

/// The reason why a search ends early.
enum Interruption {
    Renamed,
    Failed(Error),
}

pub struct Search<'a> {
    pub selection: &'a Selection,
    pub directory: &'a Directory,
}

/// Returns true if two names have the same beginning, such as `app.log` and `app-old.log`.
fn is_similar(name: &str, origin: &str) -> bool {
    name.starts_with(origin.rsplit_once('.').map_or(origin, |(stem, _)| stem))
}

fn next_sequence(tails: &[Tail]) -> u64 {
    tails.last().map_or(0, |last| last.sequence.saturating_add(1))
}

impl Search<'_> {
    /// Returns false if the search must be repeated.
    pub fn run(&self, tails: &mut Vec<Tail>, skips_rotated: bool) -> Result<bool, Error> {
        let searched = self.candidates(tails).and_then(|mut candidates| {
            self.find_missing(tails, &mut candidates)?;
            candidates.iter().try_for_each(|candidate| self.add(tails, candidate, skips_rotated))
        });
        match searched {
            Ok(()) => Ok(true),
            Err(Interruption::Renamed) => Ok(false),
            Err(Interruption::Failed(error)) => Err(error),
        }
    }

    fn checked<T>(&self, name: &str, result: io::Result<T>) -> Result<T, Interruption> {
        result.map_err(|error| Interruption::Failed(failure(self.selection, name, &error)))
    }

    fn is_wanted(&self, name: &str) -> bool {
        self.selection.contains(name) || self.selection.origin(name).is_some()
    }

    /// Returns `None` if the file is gone, or if it cannot be read and may belong to another program.
    fn optional<T>(&self, name: &str, result: io::Result<T>) -> Result<Option<T>, Interruption> {
        if self.is_wanted(name) { self.checked(name, if_found(result)) } else { Ok(result.ok()) }
    }

    /// Returns a key that sorts the oldest file first. Of two with the same time, `a.log.2` is older than `a.log.1`.
    fn age(&self, name: &str, stat: Stat) -> impl Ord + use<> {
        let number = name.rsplit('.').next().and_then(|suffix| suffix.parse::<u16>().ok());
        (self.selection.origin(name).is_none(), stat.modified, Reverse(number), name.to_owned())
    }

    /// Sorts the files of which nothing is read yet by their age, behind the others. The order in which they were found is not enough: a
    /// file that is copied and truncated is known before its copy, but has newer lines.
    pub fn sort_unread(&self, tails: &mut Vec<Tail>) {
        let mut unread: Vec<_> = tails.extract_if(.., |tail| tail.is_at_beginning()).collect();
        unread.sort_by_cached_key(|tail| (tail.stat.size == 0, !tail.is_missing, self.age(&tail.name, tail.stat)));
        for mut tail in unread {
            if tail.sequence < next_sequence(tails) {
                (tail.sequence, tail.is_unsaved) = (next_sequence(tails), true);
            }
            tails.push(tail);
        }
    }

    /// Returns the candidates, the oldest first.
    fn candidates(&self, tails: &[Tail]) -> Result<Vec<Candidate>, Interruption> {
        let present = || tails.iter().filter(|tail| !tail.is_missing);
        let names: BTreeSet<_> = present().map(|tail| &tail.name).collect();
        let inodes: BTreeSet<_> = present().filter_map(|tail| tail.inode).collect();
        let is_any_missing = tails.iter().any(|tail| tail.is_missing && tail.fingerprint.is_some());
        let (listed, mut candidates) = (self.list()?, Vec::new());
        for name in listed.iter().filter(|name| !names.contains(name) && (is_any_missing || self.is_wanted(name))) {
            let Some(inode) = self.optional(name, self.directory.inode(name))? else { continue };
            let Some(stat) = self.optional(name, self.directory.stat(name))? else { continue };
            if !inodes.contains(&inode) {
                candidates.push(Candidate { name: name.clone(), stat, inode });
            }
        }
        self.confirm(tails, &listed, &candidates)?;
        candidates.sort_by_cached_key(|candidate| self.age(&candidate.name, candidate.stat));
        Ok(candidates)
    }

    fn list(&self) -> Result<BTreeSet<String>, Interruption> {
        Ok(self.checked("", if_found(self.directory.names()))?.into_iter().flatten().collect())
    }

    /// Fails if a rotation may have hidden a file from the search. Its successor would otherwise be read before it.
    fn confirm(&self, tails: &[Tail], listed: &BTreeSet<String>, candidates: &[Candidate]) -> Result<(), Interruption> {
        if tails.is_empty() || candidates.is_empty() {
            return Ok(());
        }
        let is_rotated = |name: &str| self.selection.origin(name).is_some();
        let known = tails.iter().filter(|tail| !tail.is_missing).map(|tail| (&tail.name, tail.inode));
        let found = candidates.iter().map(|candidate| (&candidate.name, Some(candidate.inode)));
        let has_moved = self.list()?.symmetric_difference(listed).any(|name| is_rotated(name))
            || known.chain(found).any(|(name, inode)| is_rotated(name) && self.directory.inode(name).ok() != inode);
        if has_moved { Err(Interruption::Renamed) } else { Ok(()) }
    }

    fn open(&self, candidate: &Candidate) -> Result<Option<File>, Interruption> {
        let name = &candidate.name;
        match self.directory.open(name) {
            Ok(file) if self.checked(name, file.inode())? == candidate.inode => Ok(Some(file)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => self.optional(name, Err(error)),
            _ => Err(Interruption::Renamed),
        }
    }

    fn find_missing(&self, tails: &mut [Tail], candidates: &mut Vec<Candidate>) -> Result<(), Interruption> {
        for evidence in [Evidence::Renamed, Evidence::Replaced, Evidence::Copied, Evidence::CopiedEarlier] {
            for tail in tails.iter_mut().filter(|tail| tail.is_missing) {
                for candidate in candidates.iter() {
                    if !self.is_plausible(tail, candidate, evidence) {
                        continue;
                    }
                    let Some(file) = self.open(candidate)? else { continue };
                    if self.checked(&candidate.name, move_to(tail, candidate, &file, evidence))? {
                        candidates.retain(|other| Some(other.inode) != tail.inode);
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns true if it is worth comparing the bytes.
    fn is_plausible(&self, tail: &Tail, candidate: &Candidate, evidence: Evidence) -> bool {
        let Candidate { name, stat, inode } = candidate;
        if tail.fingerprint.is_none() {
            return evidence == Evidence::Replaced && *name == tail.name;
        }
        // A new file may get the inode of a deleted old one, and begin with the same few lines.
        if tail.is_ambiguous() && self.selection.contains(name) && !self.selection.contains(&tail.name) {
            return false;
        }
        match evidence {
            Evidence::Renamed => tail.inode == Some(*inode) && (tail.position > 0 || is_similar(name, &tail.origin)),
            Evidence::Replaced => tail.position > 0 && *name == tail.name,
            Evidence::Copied if tail.is_ambiguous() && !self.is_wanted(name) => false,
            Evidence::Copied => tail.position > 0 && is_similar(name, &tail.origin),
            Evidence::CopiedEarlier => {
                (1..tail.position).contains(&stat.size)
                    && self.selection.origin(name) == Some(&tail.name)
                    && self.directory.inode(&tail.name).ok() == tail.inode
            }
        }
    }

    /// Adds a candidate to the known files if it is selected, or rotated from a selected one.
    fn add(&self, tails: &mut Vec<Tail>, candidate: &Candidate, skips_rotated: bool) -> Result<(), Interruption> {
        let Candidate { name, stat, inode } = candidate;
        let is_link = || tails.iter().any(|tail| !tail.is_missing && tail.inode == Some(*inode));
        if !self.is_wanted(name) || is_link() {
            return Ok(());
        }
        let origin = self.selection.origin(name);
        let mut tail = Tail::new(name, origin.unwrap_or(name), next_sequence(tails));
        tail.inode = Some(*inode);
        if let Some(origin) = origin {
            let Some(file) = self.open(candidate)? else { return Ok(()) };
            let fingerprint = self.checked(name, Fingerprint::of(&file, stat.size))?;
            if stat.size == 0 || self.is_being_copied(tails, origin, stat.size, fingerprint)? {
                return Ok(());
            }
            if skips_rotated && !self.selection.contains(name) {
                (tail.position, tail.fingerprint, tail.content) = (stat.size, Some(fingerprint), Content::default());
            }
        }
        if tails.len() >= MOST_FILES {
            let reason = format!("there are more than {MOST_FILES} files; remove some, or use a narrower pattern");
            return Err(Interruption::Failed(Error::retriable(reason).about(&self.selection.directory)));
        }
        tails.push(tail);
        Ok(())
    }

    /// Returns true if a rotated file is a copy of its origin, which has yet to be truncated.
    fn is_being_copied(
        &self,
        tails: &[Tail],
        origin: &str,
        size: u64,
        copy: Fingerprint,
    ) -> Result<bool, Interruption> {
        let Some(file) = self.checked(origin, if_found(self.directory.open(origin)))? else { return Ok(false) };
        if self.checked(origin, Fingerprint::of(&file, size))? == copy {
            return Ok(true);
        }
        match tails.iter().find(|tail| tail.name == origin && !tail.is_missing) {
            Some(tail) if !self.checked(origin, tail.continues_in(&file))? => Err(Interruption::Renamed),
            _ => Ok(false),
        }
    }
}

/// Continues a missing file in a candidate if their bytes agree. Returns true if they do.
fn move_to(tail: &mut Tail, candidate: &Candidate, file: &File, evidence: Evidence) -> io::Result<bool> {
    if evidence == Evidence::CopiedEarlier {
        let copy = Fingerprint::of(file, candidate.stat.size)?;
        if !tail.fingerprint.is_some_and(|known| known.begins_like(copy)) {
            return Ok(false);
        }
        (tail.position, tail.fingerprint, tail.content) = (candidate.stat.size, Some(copy), Content::default());
        tail.syntax.saved.lines = None;
    } else if !tail.continues_in(file)? {
        return Ok(false);
    } else if tail.fingerprint.is_none() {
        tail.fingerprint = Some(Fingerprint::of(file, tail.position)?);
    }
    if tail.inode != Some(candidate.inode) {
        tail.content.distrust();
    }
    tail.name.clone_from(&candidate.name);
    tail.preview = None;
    (tail.inode, tail.file, tail.stat) = (Some(candidate.inode), None, Stat::default());
    (tail.is_missing, tail.is_unsaved, tail.changed) = (false, true, std::time::Instant::now());
    Ok(true)
}
