//! The commands that deploy files to a running broker and operate what they describe: `plan`, `apply`, `export`,
//! `connector`, `state`, `lookup` and `sql`, and the subcommands of `plugin` for the store and for attached plugins.
//!
//! They read and upload components, but neither run one nor plan a query. The broker does both.

pub mod apply;
pub mod attached;
pub mod bundled;
pub mod connector;
pub mod export;
pub mod oci;
mod rebuilt;
pub mod sql;
pub mod store;
