//! The index of keys, which finds the committed row with a key.
//!
//! It is a set of runs in no order. Nothing is ever deleted from a run: the [`Contents`] decide which entries count, and a
//! merge leaves out the others. An entry never counts again, so a merge can run beside the commits.

mod run;

pub use run::{Entry, KeyHash, Run};

use crate::contents::Contents;
use crate::environment::Job;
use crate::error::Result;
use crate::positions::{Address, Deletes, FileId};
use crate::scan::Scan;
use crate::storage::Storage;
use crate::{Environment, TableError};
use futures::StreamExt;
use millrace_iceberg_format::{Content, FieldId, KeyColumns, Rows, Schema, Span};
use siphasher::sip128::SipHasher13;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

/// So many runs of about one size are merged.
const FAN_IN: usize = 8;
/// With so many runs, a merge is not postponed.
const MOST_RUNS: usize = 4 * FAN_IN;
/// A merge of more entries runs beside the commits.
const SMALL_MERGE: usize = if cfg!(test) { 200 } else { 1 << 20 };
/// So many keys are looked up together.
const LOOKUP_KEYS: usize = 1 << 16;

/// Hashes the keys of rows of one schema.
pub struct KeyHasher {
    secret: SipHasher13,
    columns: KeyColumns,
    bytes: Vec<u8>,
}

impl KeyHasher {
    pub fn hash(&mut self, rows: &Rows, row: Span) -> KeyHash {
        self.bytes.clear();
        self.columns.write(rows, row, &mut self.bytes);
        let hash = self.secret.hash(&self.bytes);
        KeyHash(hash.h1, hash.h2)
    }
}

/// Makes runs from the rows of files.
pub struct Indexer {
    hasher: KeyHasher,
    entries: Vec<Entry>,
    pub runs: Vec<Arc<Run>>,
}

impl Indexer {
    pub const fn new(hasher: KeyHasher) -> Self {
        Self { hasher, entries: Vec::new(), runs: Vec::new() }
    }

    pub fn push(&mut self, environment: &Environment, rows: &Rows, row: Span, address: Address) -> Result<()> {
        self.entries.push(Entry { hash: self.hasher.hash(rows, row), address });
        if size_of_val(self.entries.as_slice()) < environment.batch_size() { Ok(()) } else { self.flush(environment) }
    }

    pub fn flush(&mut self, environment: &Environment) -> Result<()> {
        if !self.entries.is_empty() {
            self.runs.push(Run::sort(environment, &mut self.entries)?);
        }
        while self.runs.len() >= MOST_RUNS
            && let count @ 1.. = smallest_tier(&mut self.runs)
        {
            merge_last(environment, &mut self.runs, count, &mut |_| true)?;
        }
        Ok(())
    }
}

/// Returns the number of runs at the end of a list that are worth merging, or 0.
pub fn mergeable(runs: &[Arc<Run>]) -> usize {
    let (mut sum, mut largest) = (0, 0);
    let is_balanced = |(at, run): (usize, &Arc<Run>)| {
        (sum, largest) = (sum + run.entries, largest.max(run.entries));
        at + 1 >= FAN_IN && largest * 3 <= sum
    };
    runs.iter().rev().enumerate().position(is_balanced).map_or(0, |at| at + 1)
}

/// Replaces the last runs of a list by their [`Run::merge`]. After an error, the list is unchanged.
pub fn merge_last(
    environment: &Environment,
    runs: &mut Vec<Arc<Run>>,
    count: usize,
    keep: &mut dyn FnMut(Entry) -> bool,
) -> Result<()> {
    let first = runs.len() - count;
    let merged = Run::merge(environment, runs.split_at(first).1, keep)?;
    runs.truncate(first);
    runs.extend((merged.entries > 0).then_some(merged));
    Ok(())
}

/// Like [`mergeable`], after it has moved the smallest runs to the end.
fn smallest_tier(runs: &mut [Arc<Run>]) -> usize {
    runs.sort_by_key(|it| std::cmp::Reverse(it.entries));
    mergeable(runs)
}

fn entries_of(runs: &[Arc<Run>]) -> usize {
    runs.iter().map(|it| it.entries).sum()
}

pub struct Index {
    /// It is random and never stored, so nobody can choose colliding keys, or find an erased key on the disk.
    secret: SipHasher13,
    key: Vec<FieldId>,
    runs: Vec<Arc<Run>>,
    /// Further runs, and the task that merges them.
    merging: Vec<Arc<Run>>,
    merge: Option<Job<io::Result<Arc<Run>>>>,
    /// The data files whose rows are in the runs.
    files: BTreeSet<FileId>,
}

impl Index {
    pub fn new(environment: &Environment, schema: &Schema) -> Self {
        let secret = SipHasher13::new_with_keys(environment.random.u64(), environment.random.u64());
        let (runs, merging, merge, files) = Default::default();
        Self { secret, key: schema.identifier_field_ids.clone(), runs, merging, merge, files }
    }

    /// Returns false if no key has been looked up, so that nobody needs the keys of new files yet.
    pub fn is_in_use(&self) -> bool {
        !self.files.is_empty()
    }

    pub fn hasher(&self, schema: &Schema) -> Result<KeyHasher> {
        if self.key.is_empty() {
            return Err(TableError::Invalid(
                "the table has no identifier fields, so it can only be appended to".into(),
            ));
        }
        Ok(KeyHasher { secret: self.secret, columns: KeyColumns::new(schema, &self.key)?, bytes: Vec::new() })
    }

    /// Adds the keys of committed files.
    pub fn add(&mut self, runs: Vec<Arc<Run>>, files: Vec<FileId>) {
        self.runs.extend(runs);
        self.files.extend(files);
    }

    /// Reads the keys of the files that it lacks, which must precede a look-up.
    pub async fn complete(&mut self, storage: &Storage, schema: &Schema, contents: &Contents) -> Result<()> {
        let (environment, projection) = (&storage.environment, schema.select(&self.key));
        let missing = Vec::from_iter(contents.of(Content::Data).filter(|it| !self.files.contains(&it.id)));
        let (files, mut indexer) = (missing.iter().map(|it| it.id).collect(), Indexer::new(self.hasher(&projection)?));
        let mut scans = Scan::all(storage, missing, &projection);
        while let Some(mut scan) = scans.next().await.transpose()? {
            while let Some(first) = scan.advance().await? {
                for (row, position) in scan.rows.roots().iter().zip(first..).filter(|it| !scan.file.is_deleted(it.1)) {
                    indexer.push(environment, &scan.rows, *row, Address { file: scan.file.id, position })?;
                }
            }
        }
        indexer.flush(environment)?;
        self.add(indexer.runs, files);
        self.compact(environment, contents)
    }

    /// Merges runs until they are few, and at least half of their entries count. It only starts a large merge.
    pub fn compact(&mut self, environment: &Arc<Environment>, contents: &Contents) -> Result<()> {
        self.files.retain(|id| contents.files.contains_key(id));
        let is_mostly_dead = self.merge.is_none() && entries_of(&self.runs) as u64 > 2 * contents.rows();
        let mut count = if is_mostly_dead { self.runs.len() } else { smallest_tier(&mut self.runs) };
        while count > 0 {
            let first = self.runs.len() - count;
            let is_small = entries_of(self.runs.split_at(first).1) <= SMALL_MERGE;
            if !is_small && self.merge.is_none() {
                self.start_merge(environment, contents.clone(), first);
            } else if is_small || self.runs.len() >= MOST_RUNS {
                merge_last(environment, &mut self.runs, count, &mut |it| contents.is_live(it.address))?;
            } else {
                break;
            }
            count = smallest_tier(&mut self.runs);
        }
        Ok(())
    }

    fn start_merge(&mut self, environment: &Arc<Environment>, contents: Contents, first: usize) {
        self.merging = self.runs.split_off(first);
        let (shared, runs) = (Arc::clone(environment), self.merging.clone());
        let work = async move {
            let _turn = shared.rewrites.acquire().await;
            Run::merge(&shared, &runs, &mut |it| contents.is_live(it.address))
        };
        self.merge = Some(Job::spawn(environment, Box::pin(work)));
    }

    /// Takes the result of a large merge. Returns false if there is none. After an error, the index must not be used.
    pub async fn finish_merge(&mut self) -> Result<bool> {
        let Some(merged) = Job::take(&mut self.merge).await?.transpose()? else { return Ok(false) };
        self.merging.clear();
        self.runs.extend((merged.entries > 0).then_some(merged));
        Ok(true)
    }

    /// Like [`Run::find`], for the live rows. A key has several only if another writer has added them.
    pub fn find(&self, contents: &Contents, hashes: &[KeyHash], found: &mut dyn FnMut(usize, Address)) -> Result<()> {
        for run in self.runs.iter().chain(&self.merging) {
            run.find(hashes, &mut |at, address| {
                if contents.is_live(address) {
                    found(at, address);
                }
            })?;
        }
        Ok(())
    }

    /// Adds the live rows that have one of the keys of a run to `deletes`.
    pub fn find_replaced(&self, contents: &Contents, keys: &Run, deletes: &mut Deletes) -> Result<()> {
        let (mut cursor, mut hashes) = (keys.cursor(), Vec::new());
        for _ in 0..keys.entries.div_ceil(LOOKUP_KEYS) {
            hashes.clear();
            while hashes.len() < LOOKUP_KEYS
                && let Some(entry) = cursor.next()?
            {
                hashes.push(entry.hash);
            }
            self.find(contents, &hashes, &mut |_, it| deletes.entry(it.file).or_default().insert(it.position))?;
        }
        Ok(())
    }
}
