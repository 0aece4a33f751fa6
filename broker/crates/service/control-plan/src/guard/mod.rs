//! The rights that files need, and the owners of what they describe.

mod files;
mod owners;
mod queries;

use millrace_control::Guard;

/// Adds the decisions about files to the guard of the node.
#[derive(Clone, Copy, Debug, derive_more::Deref)]
#[deref(forward)]
pub struct FileGuard<'a>(pub &'a Guard);
