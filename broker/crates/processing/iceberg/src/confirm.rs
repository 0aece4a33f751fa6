//! Finds out whether a table has rows whose keys are not among those that its caller names.

use crate::error::Result;
use crate::positions::Address;
use crate::writer::Writer;
use millrace_iceberg_format::{Changes, Operation};
use millrace_model::IntoOrdered as _;

impl Writer {
    /// Notes the rows that have the keys of these changes.
    pub async fn confirm(&mut self, changes: &Changes) -> Result<()> {
        let mut hasher = self.index.hasher(&self.staged.schema)?;
        let keyed = changes.iter().filter(|(operation, _)| **operation != Operation::Truncate);
        let hashes = keyed.map(|(_, row)| hasher.hash(&changes.rows, row)).into_set();
        let addresses = self.find_rows(&hashes.into_iter().collect::<Vec<_>>()).await?;
        for Address { file, position } in addresses.into_iter().filter(|it| *it != Address::NOWHERE) {
            self.confirmed.entry(file).or_default().insert(position);
        }
        Ok(())
    }

    /// Returns `None` if confirmed rows have moved to other files.
    pub fn unconfirmed_rows(&self) -> Option<u64> {
        let confirmed = self.confirmed.iter().map(|(file, rows)| self.contents.file(*file).map(|_| rows.count()));
        Some(self.contents.rows().saturating_sub(confirmed.sum::<Option<u64>>()?))
    }
}
