//! Finds the files whose rows have expired. The next commit of changes removes them, so that no row is read for that.

use crate::Warning;
use crate::contents::LiveFile;
use crate::positions::FileId;
use crate::writer::Writer;
use millrace_iceberg_format::{Literal, PartitionField, PartitionTerm};
use millrace_model::{message, millis};

impl Writer {
    /// Returns the files of the periods that have ended [`expire_after`](crate::TableOptions::expire_after) ago.
    pub fn expired_files(&self) -> Vec<FileId> {
        let Some(age) = self.options.expire_after else { return Vec::new() };
        // A clock that has jumped ahead must not delete rows.
        let now = self.storage.environment.clock.earliest();
        let limit = now.get().saturating_sub(millis(age));
        let column = self.time_column();
        let has_expired = |file: &&LiveFile| match self.period_of(file, column.as_deref()) {
            Some((field, Literal::Integer(period))) => Some(*period) < field.transform.period_of(limit),
            _ => false,
        };
        self.contents.files.values().map(AsRef::as_ref).filter(has_expired).map(|it| it.id).collect()
    }

    /// Returns a warning if some rows can never expire.
    pub fn retention_warning(&self) -> Option<Warning> {
        let column = self.options.expire_after.and(self.time_column())?;
        let is_timeless =
            |file: &&LiveFile| !matches!(self.period_of(file, Some(&column)), Some((_, Literal::Integer(_))));
        let rows: u64 = self.contents.files.values().map(AsRef::as_ref).filter(is_timeless).map(|it| it.rows).sum();
        (rows > 0).then(|| {
            Warning::new(
                message!(
                    "{rows} of its rows never expire, because `{column:.300}` is null or their files are not partitioned by it"
                ),
                "let another engine rewrite the files with the present partitioning, or write to a new table",
            )
        })
    }

    /// Returns the column by whose periods the settings partition the table.
    fn time_column(&self) -> Option<String> {
        let terms = PartitionTerm::parse_list(self.options.partition_by.as_deref()?).ok()?;
        terms.into_iter().find(|term| term.transform.is_of_time()).map(|term| term.column)
    }

    /// Returns the field that partitions a file by the periods of a column, and the value of the file.
    fn period_of<'a>(&'a self, file: &'a LiveFile, column: Option<&str>) -> Option<(&'a PartitionField, &'a Literal)> {
        let (table, (spec_id, partition)) = (&self.table.metadata, &*file.partition);
        let source = table.schema().field_named(column?)?.id;
        let spec = table.partition_specs.iter().find(|it| it.spec_id == *spec_id)?;
        spec.fields
            .iter()
            .zip(&partition.0)
            .find(|(field, _)| field.source_id == source && field.transform.is_of_time())
    }
}
