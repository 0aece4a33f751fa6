//! The interface of a catalog.

use crate::location::Location;
use crate::reach::Context;
use crate::rest::Rest;
use crate::settings::Kind;
use crate::warehouse::Warehouse;
use crate::{CatalogError, CatalogSettings, CommitError, Files, Reach, Seams};
use futures::future::BoxFuture;
use millrace_bucket::Store;
use millrace_iceberg_format::{Commit, PartitionSpec, Schema, TableMetadata};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The most bytes of a table's metadata.
pub(crate) const LARGEST_METADATA: usize = 64 << 20;
/// The most bytes of a namespace, and of a table's name. Each can be the name of a directory.
const LONGEST_NAME: usize = 255;

/// A name that some catalog or reader would take for a path or a pattern.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum NameError {
    #[error(
        "\"{0:.300}\" is not a namespace; use letters, digits, _ and -, and at most {LONGEST_NAME} bytes, with dots \
         between its levels"
    )]
    Namespace(String),
    #[error("\"{0:.300}\" is not the name of a table; use letters, digits, _ and -, and at most {LONGEST_NAME} bytes")]
    Table(String),
}

/// The name of a table with its namespace.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}.{}", self.namespace.join("."), self.name)]
pub struct TableName {
    namespace: Vec<String>,
    name: String,
}

impl TableName {
    /// Checks a name. Dots separate the levels of the namespace.
    pub fn new(namespace: &str, name: &str) -> Result<Self, NameError> {
        let is_word = |word: &str| !word.is_empty() && word.chars().all(|it| it.is_alphanumeric() || "_-".contains(it));
        if namespace.len() > LONGEST_NAME || !namespace.split('.').all(is_word) {
            return Err(NameError::Namespace(namespace.to_owned()));
        }
        if name.len() > LONGEST_NAME || !is_word(name) {
            return Err(NameError::Table(name.to_owned()));
        }
        Ok(Self { namespace: namespace.split('.').map(str::to_owned).collect(), name: name.to_owned() })
    }

    /// Returns the levels of the namespace.
    pub fn namespace(&self) -> &[String] {
        &self.namespace
    }

    /// Returns the name in lower case, in the same namespace.
    #[must_use]
    pub fn to_lowercase(&self) -> Self {
        Self { namespace: self.namespace.clone(), name: self.name.to_lowercase() }
    }

    /// Returns the name within the namespace.
    pub fn name(&self) -> &str {
        &self.name
    }
}

/// One version of a table. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LoadedTable {
    /// Its name.
    pub name: TableName,
    /// Its metadata.
    pub metadata: Arc<TableMetadata>,
    /// The URI of the file with this metadata.
    pub metadata_location: String,
    /// Its files. They remain usable after later commits.
    pub files: Files,
}

/// A table that is to be created with format version 2.
#[derive(Clone, Debug)]
pub struct NewTable {
    /// Its schema. The catalog may give the fields other ids.
    pub schema: Schema,
    /// Its partitioning.
    pub spec: PartitionSpec,
    /// Its properties.
    pub properties: BTreeMap<String, String>,
}

/// A catalog. Its futures do no heavy work on the thread that polls them.
pub trait Catalog: Send + Sync + fmt::Debug {
    /// Returns the current version of a table, or `None` if there is no such table.
    fn load<'a>(&'a self, name: &'a TableName) -> BoxFuture<'a, Result<Option<LoadedTable>, CatalogError>>;

    /// Creates a table, and its namespace if that is missing. If the table exists, this returns it as it is, so the call can
    /// be repeated after an error.
    fn create<'a>(&'a self, name: &'a TableName, table: NewTable) -> BoxFuture<'a, Result<LoadedTable, CatalogError>>;

    /// Applies updates to the current version of a table if it meets the requirements, and returns the new version. `table`
    /// is any version of it.
    fn commit<'a>(&'a self, table: &'a LoadedTable, commit: Commit) -> BoxFuture<'a, Result<LoadedTable, CommitError>>;
}

/// Opens a catalog. It reads certificates, so it blocks, but it sends no request and creates no file.
///
/// # Errors
/// Fails if the certificates, the credentials or the place of the warehouse cannot be used.
pub fn open(settings: &CatalogSettings, reach: Reach, seams: Seams) -> Result<Arc<dyn Catalog>, CatalogError> {
    let context = Arc::new(Context::new(settings, reach, seams).map_err(CatalogError::Refused)?);
    Ok(match &settings.kind {
        Kind::Warehouse(root) => {
            context.check_folder(root)?;
            Arc::new(Warehouse::new(context, root.clone(), settings.properties.clone()))
        }
        Kind::Rest(rest) => Arc::new(Rest::new(context, rest, &settings.properties).map_err(CatalogError::Refused)?),
    })
}

/// Returns the warehouse `s3://lake` in a store that is already open, such as a simulated one. The store is not probed.
pub fn warehouse_in(store: Arc<dyn Store>, seams: Seams) -> Arc<dyn Catalog> {
    Arc::new(Warehouse::new(Arc::new(Context::of_store(store, seams)), Location::s3("lake"), BTreeMap::new()))
}
