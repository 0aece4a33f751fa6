//! Rewrites files beside the commits, and carries over the deletes that have arrived meanwhile.

use super::plan::Plan;
use crate::TableError;
use crate::contents::{Contents, LiveFile, SpecPartition};
use crate::environment::Moment;
use crate::error::Result;
use crate::index::{Indexer, Run};
use crate::positions::{Address, Deletes, FileId, Positions};
use crate::scan::Scan;
use crate::snapshot::Edit;
use crate::storage::Storage;
use bytes::Bytes;
use futures::StreamExt;
use millrace_iceberg_format::{DataFile, ParquetWriter, Schema, position_delete_schema};
use millrace_model::IntoOrdered as _;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Data files as they were read, and the files that have their live rows in the same order.
struct Replacement {
    inputs: Vec<LiveFile>,
    outputs: Vec<(FileId, DataFile)>,
}

impl Replacement {
    /// Adds the rows that were deleted from the inputs since they were read, at their new addresses.
    fn carry_over(&self, contents: &Contents, deletes: &mut Deletes) {
        let (mut rows_before, none) = (0, Positions::default());
        for input in &self.inputs {
            let current = contents.file(input.id).and_then(|it| it.deleted.as_ref()).map_or(&none, |it| &it.0);
            let mut left_out = 0;
            for position in current.iter() {
                if input.is_deleted(position) {
                    left_out += 1;
                } else if let Some(address) = self.address(rows_before + u64::from(position) - left_out) {
                    deletes.entry(address.file).or_default().insert(address.position);
                }
            }
            rows_before += input.live_rows();
        }
    }

    fn address(&self, mut row: u64) -> Option<Address> {
        for (id, file) in &self.outputs {
            match row.checked_sub(file.record_count) {
                Some(rest) => row = rest,
                None => return Some(Address { file: *id, position: row as u32 }),
            }
        }
        None
    }
}

/// A rewrite whose data files are in the store.
#[derive(Default)]
pub struct Rewritten {
    began: Option<Moment>,
    replacements: Vec<Replacement>,
    runs: Option<Vec<Arc<Run>>>,
    /// Delete files, and their deletes.
    merged: BTreeSet<FileId>,
    deletes: Deletes,
    /// The data files that cannot be rewritten.
    pub failures: Vec<(FileId, TableError)>,
}

impl Rewritten {
    /// Returns the change of a later snapshot. It leaves out the groups of which somebody has removed a file.
    pub fn edit(&self, contents: &Contents) -> Edit {
        let mut edit =
            Edit { is_replacement: true, runs: self.runs.clone(), deleted_since: self.began, ..Edit::default() };
        if self.merged.iter().all(|id| contents.files.contains_key(id)) {
            (edit.removed, edit.deletes) = (self.merged.clone(), self.deletes.clone());
        }
        for replacement in &self.replacements {
            if replacement.inputs.iter().all(|it| contents.files.contains_key(&it.id)) {
                edit.removed.extend(replacement.inputs.iter().map(|it| it.id));
                edit.added.extend(replacement.outputs.iter().cloned());
                replacement.carry_over(contents, &mut edit.deletes);
            }
        }
        edit
    }

    pub fn is_empty(&self) -> bool {
        self.replacements.is_empty() && self.merged.is_empty()
    }
}

pub struct Rewriter {
    pub storage: Arc<Storage>,
    pub schema: Schema,
    pub file_size: u64,
    pub indexer: Option<Indexer>,
    pub uploads: Vec<(String, Bytes)>,
}

/// The files that are made of one group.
struct Outputs<'a> {
    partition: &'a SpecPartition,
    rows_of_file: u64,
    open: Option<(FileId, ParquetWriter)>,
    complete: Vec<(FileId, DataFile)>,
}

impl Rewriter {
    /// Carries out a plan for the contents as they were at a moment.
    pub async fn run(mut self, plan: Plan, contents: Contents, began: Moment) -> Result<Rewritten> {
        let environment = Arc::clone(&self.storage.environment);
        let _turn = environment.rewrites.acquire().await;
        let mut done = Rewritten { began: Some(began), ..Rewritten::default() };
        for inputs in plan.data {
            match self.rewrite(&inputs).await {
                Ok(outputs) => done.replacements.push(Replacement { inputs, outputs }),
                Err((file, error)) if self.storage.is_lost(&file.path, &error).await => {
                    done.failures.push((file.id, error))
                }
                Err((_, error)) => return Err(error),
            }
        }
        self.storage.upload(&mut self.uploads).await?;
        if let Some(mut indexer) = self.indexer {
            indexer.flush(&environment)?;
            done.runs = Some(indexer.runs);
        }
        done.merged = plan.deletes.iter().map(|it| it.id).into_set();
        done.deletes = deletes_of(&self.storage, &plan.deletes, &contents).await?;
        Ok(done)
    }

    /// Rewrites one group. Fails with the file that it was copying.
    async fn rewrite<'a>(
        &mut self,
        inputs: &'a [LiveFile],
    ) -> Result<Vec<(FileId, DataFile)>, (&'a LiveFile, TableError)> {
        let inputs = Vec::from_iter(inputs.iter().filter(|it| it.live_rows() > 0));
        let Some(first) = inputs.first() else { return Ok(Vec::new()) };
        let (rows, weight) = inputs.iter().fold((0, 0), |sum, it| (sum.0 + it.live_rows(), sum.1 + it.live_weight()));
        let rows_of_file = rows.div_ceil(weight.div_ceil(self.file_size + self.file_size / 4).max(1));
        let mut outputs = Outputs { partition: &first.partition, rows_of_file, open: None, complete: Vec::new() };
        let (storage, schema) = (Arc::clone(&self.storage), self.schema.clone());
        let mut scans = Scan::all(&storage, inputs.clone(), &schema);
        for input in &inputs {
            if let Some(scan) = scans.next().await.transpose().map_err(|error| (*input, error))? {
                self.copy(scan, &mut outputs).await.map_err(|error| (*input, error))?;
            }
        }
        self.close(&mut outputs).await.map_err(|error| (*first, error))?;
        Ok(outputs.complete)
    }

    async fn copy(&mut self, mut scan: Scan<'_>, outputs: &mut Outputs<'_>) -> Result<()> {
        while let Some(first) = scan.advance().await? {
            let live = scan.rows.roots().iter().zip(first..).filter(|it| !scan.file.is_deleted(it.1));
            let live = Vec::from_iter(live.map(|it| *it.0));
            if live.is_empty() {
                continue;
            }
            let (file, writer) = match &mut outputs.open {
                Some(open) => open,
                none => none.insert((self.storage.new_id(), ParquetWriter::new(&self.schema)?)),
            };
            if let Some(indexer) = &mut self.indexer {
                for (row, position) in live.iter().zip(writer.record_count() as u32..) {
                    indexer.push(&self.storage.environment, &scan.rows, *row, Address { file: *file, position })?;
                }
            }
            writer.write(&scan.rows, &live)?;
            if writer.record_count() >= outputs.rows_of_file {
                self.close(outputs).await?;
            }
        }
        Ok(())
    }

    async fn close(&mut self, outputs: &mut Outputs<'_>) -> Result<()> {
        let Some((id, writer)) = outputs.open.take() else { return Ok(()) };
        let (bytes, file) =
            writer.finish(self.storage.data_path(id), outputs.partition.0, outputs.partition.1.clone())?;
        self.uploads.push((file.path.clone(), bytes));
        outputs.complete.push((id, file));
        // Small files wait for each other, so that their requests overlap.
        if self.uploads.iter().map(|it| it.1.len() as u64).sum::<u64>() >= self.file_size / 16 {
            self.storage.upload(&mut self.uploads).await?;
        }
        Ok(())
    }
}

/// Returns the deletes in some delete files. It reads only those whose data files also have other delete files.
async fn deletes_of(storage: &Storage, files: &[LiveFile], contents: &Contents) -> Result<Deletes> {
    let merged = files.iter().map(|it| it.id).into_set();
    let others = contents.files.values().filter(|it| !merged.contains(&it.id));
    let shared = others.flat_map(|it| it.targets.iter().map(|it| it.0)).into_set();
    let (mut deletes, mut data, mut unread) = (Deletes::new(), BTreeMap::new(), BTreeMap::new());
    for file in files {
        for target in file.targets.iter().filter_map(|it| contents.file(it.0)) {
            if shared.contains(&target.id) {
                data.insert(&*target.path, target);
                unread.insert(file.id, file);
            } else if let Some((positions, _)) = &target.deleted {
                deletes.entry(target.id).or_insert_with(|| Positions::clone(positions));
            }
        }
    }
    let schema = position_delete_schema();
    let mut scans = Scan::all(storage, unread.into_values().collect(), &schema);
    while let Some(mut scan) = scans.next().await.transpose()? {
        for (id, positions) in scan.deletes(&data).await? {
            deletes.entry(id).or_default().add(&positions);
        }
    }
    Ok(deletes)
}
