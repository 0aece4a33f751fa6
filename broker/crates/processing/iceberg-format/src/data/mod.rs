//! Data files and position delete files in Parquet.
//!
//! ```text
//! Rows ─writer─▶ levels and values ─column─▶ pages ─▶ file
//! file ─reader─▶ pages ─cursor─▶ levels and values ─assemble─▶ Rows
//! ```
//!
//! The crate `parquet` writes the page headers and the footer, and decodes all pages. Pages are encoded here, because
//! its column writers need a counted reference for each string, and do not tell how much memory they hold.

mod assemble;
mod bounds;
mod column;
mod cursor;
pub mod deletes;
mod encoding;
mod layout;
pub mod reader;
pub mod writer;

use crate::FormatError;

#[cold]
fn damaged(reason: impl std::fmt::Display) -> FormatError {
    FormatError::damaged("Parquet file", &reason)
}
