//! The traits through which a simulation replaces the environment of the group.

use millrace_model::{Offload, Random};
use millrace_storage::io::Disk;
use std::sync::Arc;

/// The traits through which the group uses its environment.
#[derive(Clone, Debug)]
pub struct Seams {
    /// The disk of the journal and the snapshot.
    pub disk: Arc<dyn Disk>,
    /// Runs writes on threads that may block.
    pub offload: Arc<dyn Offload>,
    /// The source of randomness.
    pub random: Arc<dyn Random>,
}
