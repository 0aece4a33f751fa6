//! The checks before a node uses its data directories. Only a new node must pass all of them. A node that has run
//! before also starts with settings that a new one may not have.

use crate::base::{RESTORE_MARKER, StartError};
use millrace_files::NodeOptions;
use millrace_storage::data_dir::DataDir;
use millrace_storage::io::Disk;
use std::path::Path;

/// Fails if a node with logins would trust seeds that prove nothing, or if Kafka's data would be taken over without
/// consent, in part, or without its security. Changes nothing.
pub fn check(options: &NodeOptions, disk: &dyn Disk) -> Result<(), StartError> {
    check_restore_finished(options, disk)?;
    crate::dirs::admission::check_seeds(options)?;
    crate::dirs::adopt::check_complete(options, disk)?;
    // A node of a cluster that has lost its first disk returns with the others.
    let is_own = |dir: &Path| options.cluster.is_some() && DataDir::was_used(disk, dir);
    let further = options.further_data_dirs.iter().filter(|dir| !is_own(dir));
    let mut dirs = std::iter::once(&options.data_dir).chain(further);
    match dirs.find(|dir| !options.may_take_over && disk.list(dir).unwrap_or_default().iter().any(|it| is_data(it))) {
        Some(path) => Err(StartError::TakeOver { path: path.clone() }),
        None => Ok(()),
    }
}

/// Fails if a restore of the node's data directories has not finished.
pub fn check_restore_finished(options: &NodeOptions, disk: &dyn Disk) -> Result<(), StartError> {
    if disk.stat(&options.data_dir.join(RESTORE_MARKER)).is_err() {
        return Ok(());
    }
    let reason = "has a restore that has not finished; wait for it, or run `millrace restore` again";
    Err(StartError::Directory { path: options.data_dir.clone(), reason })
}

/// Returns true for the name of the file that identifies a data directory, and for that of a partition.
fn is_data(name: &str) -> bool {
    name == "meta.properties" || name.rsplit_once('-').is_some_and(|(_, partition)| partition.parse::<u32>().is_ok())
}
