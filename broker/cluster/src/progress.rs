//! What the start of a node waits for, for the HTTP port.

use std::sync::{Arc, Mutex, PoisonError};

/// What the start of a node waits for. Clones share the text.
#[derive(Clone, Debug, Default)]
pub struct StartProgress(Arc<Mutex<String>>);

impl StartProgress {
    /// Replaces the text.
    pub fn set(&self, waits_for: &str) {
        waits_for.clone_into(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Returns the text; empty at the beginning.
    pub fn get(&self) -> String {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
