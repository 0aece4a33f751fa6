//! `cordoned.log.dirs`: the data directories that get no new replicas (KIP-1066).

use super::{BrokerKeys, list_items};
use millrace_metadata::Image;
use millrace_model::NodeId;
use std::path::Path;
use thiserror::Error;

/// The name of the config.
pub const CORDONED_DIRS: &str = "cordoned.log.dirs";

/// An entry of the config that is no data directory of the broker.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("Invalid entry in {CORDONED_DIRS}: {entry:.1000}. It must be * alone, or entries of log.dirs.")]
pub struct UnknownDirectory {
    /// The entry.
    pub entry: String,
}

/// The cordoned directories of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cordon(Vec<String>);

impl Cordon {
    /// Parses the config.
    pub fn new(text: &str) -> Self {
        Self(list_items(text).map(str::to_owned).collect())
    }

    /// Returns those that are in force: the broker's dynamic config, or else that of its file.
    pub fn of(file: &BrokerKeys, image: &Image, node: NodeId) -> Self {
        let dynamic = image.broker_config(node).and_then(|configs| configs.get(CORDONED_DIRS));
        Self::new(dynamic.map(String::as_str).or_else(|| file.get(CORDONED_DIRS)).unwrap_or_default())
    }

    /// Returns true if a directory is cordoned.
    pub fn has(&self, dir: &Path) -> bool {
        self.0.iter().any(|entry| entry == "*" || is_same(entry, dir))
    }

    /// Checks that it names all directories with `*`, or some of them by their paths.
    ///
    /// # Errors
    /// Fails with the first entry that is neither.
    pub fn check(&self, dirs: &[&Path]) -> Result<(), UnknownDirectory> {
        match self.0.iter().find(|entry| self.0 != ["*"] && !dirs.iter().any(|dir| is_same(entry, dir))) {
            None => Ok(()),
            Some(entry) => Err(UnknownDirectory { entry: entry.clone() }),
        }
    }
}

fn is_same(entry: &str, dir: &Path) -> bool {
    std::path::absolute(entry).is_ok_and(|entry| std::path::absolute(dir).is_ok_and(|dir| entry == dir))
}
