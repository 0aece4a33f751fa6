//! Finds the name under which a catalog has a table. Only new tables get their names in lower case.

use super::settings::IcebergTable;
use crate::lake::OpenCatalog;
use millrace_iceberg::TableError;
use millrace_iceberg_catalog::{CatalogError, LoadedTable, TableName};
use millrace_model::message;

impl IcebergTable {
    /// Returns the current version of the table, if it exists under one of its names.
    pub(super) async fn load(&self, open: &OpenCatalog) -> Result<Option<LoadedTable>, CatalogError> {
        match open.catalog.load(&self.name).await? {
            None if self.new_name != self.name => open.catalog.load(&self.new_name).await,
            loaded => Ok(loaded),
        }
    }

    /// Returns the name that the table has in the catalog, or will get.
    pub(super) async fn stored_name(&self, open: &OpenCatalog) -> Result<&TableName, CatalogError> {
        let keeps_name = self.new_name == self.name || open.catalog.load(&self.name).await?.is_some();
        Ok(if keeps_name { &self.name } else { &self.new_name })
    }

    /// Like [`Self::stored_name`], but fails if another of a connector's tables has that name too.
    pub(super) async fn own_name(&self, open: &OpenCatalog, all: &[Self]) -> Result<TableName, TableError> {
        let name = self.stored_name(open).await?;
        for other in all.iter().filter(|it| it.name != self.name && it.new_name == self.new_name) {
            if other.stored_name(open).await? == name {
                let topics = [self, other].map(|it| it.topics.join(", ")).join(" and ");
                return Err(TableError::Invalid(message!(
                    "{topics} would both get the table {name}; rename one of them with a RegexRouter, or set table.case \
                     to keep"
                )));
            }
        }
        Ok(name.clone())
    }
}
