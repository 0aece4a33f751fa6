//! The rights that files need, and the owners of what they describe.

mod files;
mod owners;
mod queries;

use millrace_control::Guard;
use std::ops::Deref;

/// Adds the decisions about files to the guard of the node.
#[derive(Clone, Copy, Debug)]
pub struct FileGuard<'a>(pub &'a Guard);

impl Deref for FileGuard<'_> {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        self.0
    }
}
