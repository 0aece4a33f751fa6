//! The catalogs of Iceberg tables, and the files of a table.
//!
//! A [`Catalog`] knows the current metadata of each table, and replaces it atomically. It is a server with Iceberg's REST
//! protocol (`rest`), or the warehouse itself (`warehouse`). This crate knows no manifest, no row and no connector.
//!
//! Invariants:
//! - Everything is reached within a [`Reach`], also the locations and the endpoints that a catalog or a manifest names.
//! - No table is within or around a bucket of the cluster, and no file in one is read or changed.
//! - Credentials come from the settings or from the catalog. The node's identity needs a setting and the node's consent.
//! - A commit that may have happened, or may still happen, fails with [`CommitError::Unknown`].
//! - Every call ends within a bounded time, and no error has a secret.

mod catalog;
mod disk;
mod error;
mod fields;
mod files;
mod location;
mod marks;
mod properties;
mod reach;
mod rest;
mod sas;
mod settings;
#[cfg(test)]
mod tests;
mod warehouse;

pub use catalog::{Catalog, LoadedTable, NameError, NewTable, TableName, open, warehouse_in};
pub use error::{CatalogError, CommitError};
pub use fields::fields;
pub use files::Files;
pub use marks::{FreshMark, has_mark, lasting_mark};
pub use reach::{Reach, Seams};
pub use settings::{CatalogSettings, needed_grants};
