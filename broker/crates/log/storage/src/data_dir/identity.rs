//! Keeps `meta.properties`, without which a directory cannot be used, from being lost or changed.
//!
//! The first line of the file is a comment with the checksum of the others. Once the node has served from the
//! directory, `meta.properties.copy` has the same text. The copy replaces a file that fails its checksum or lacks an
//! id. A complete file without a checksum is believed, because Kafka and operators write none.

use super::checkpoints::read_text;
use super::repairs::Repairs;
use super::{DataDir, META, Meta, SMALL_FILE, decode_uuid};
use crate::StorageError;
use crate::io::Disk;
use millrace_model::batch::crc;
use std::path::Path;

pub(super) const COPY: &str = "meta.properties.copy";
const CHECKSUM: &str = "#checksum ";
const REPLACED: &str = "was damaged, outdated or missing, and was replaced by its copy";

fn encode(meta: &Meta) -> String {
    let text = meta.to_text();
    format!("{CHECKSUM}{}\n{text}", crc(text.as_bytes()))
}

/// Returns the content of a file that has all ids, unless it fails its checksum.
fn decode(text: &str) -> Option<Meta> {
    if let Some(rest) = text.strip_prefix(CHECKSUM) {
        let (checksum, checked) = rest.split_once('\n')?;
        if checksum != crc(checked.as_bytes()).to_string() {
            return None;
        }
    }
    let meta = Meta::from_text(text);
    let has_directory_id = meta.directory_id.as_deref().and_then(decode_uuid).is_some();
    (has_directory_id && meta.cluster_id.is_some() && meta.node_id.is_some()).then_some(meta)
}

/// Returns the ids of a directory, or `None` for a new one. [`DataDir::keep_identity`] repairs the files.
pub(super) fn read(disk: &dyn Disk, dir: &Path, repairs: &Repairs) -> Result<Option<Meta>, StorageError> {
    let path = dir.join(META);
    let text = read_text(disk, &path, SMALL_FILE)?;
    if let Some(meta) = text.as_deref().and_then(decode) {
        return Ok(Some(meta));
    }
    let copy = read_text(disk, &dir.join(COPY), SMALL_FILE)?.as_deref().and_then(decode);
    if copy.is_some() {
        repairs.record(&path, REPLACED);
    }
    Ok(copy.or_else(|| text.as_deref().map(Meta::from_text)))
}

impl DataDir {
    /// Writes `meta.properties`.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn set_meta(&mut self, meta: Meta) -> Result<(), StorageError> {
        let text = encode(&meta);
        let has_copy = self.disk.stat(&self.path.join(COPY)).is_ok();
        for name in has_copy.then_some(COPY).into_iter().chain([META]) {
            let path = self.path.join(name);
            self.disk.replace_synced(&path, text.as_bytes()).map_err(StorageError::io("write", path))?;
        }
        self.meta = Some(meta);
        self.failed_syncs.register(self);
        Ok(())
    }

    /// Writes `meta.properties` and its copy, unless they have the right text. A full disk must not stop the node, so a
    /// failure is left to the next start.
    pub(super) fn keep_identity(&self) {
        let Some(text) = self.meta.as_ref().map(encode) else { return };
        for path in [META, COPY].map(|name| self.path.join(name)) {
            let is_intact = self.disk.read(&path, SMALL_FILE).is_ok_and(|found| found == text.as_bytes());
            if !is_intact && let Err(error) = self.disk.replace_synced(&path, text.as_bytes()) {
                tracing::warn!(path = %path.display(), %error, "the ids of a data directory cannot be written");
            }
        }
    }

    /// Fails if the directory was removed or unmounted. Writes `meta.properties` again if only that file is gone.
    pub(super) fn check_presence(&self) -> std::io::Result<()> {
        let Some(meta) = &self.meta else { return Ok(()) };
        let path = self.path.join(META);
        let Err(error) = self.disk.stat(&path) else { return Ok(()) };
        if error.kind() != std::io::ErrorKind::NotFound || self.disk.stat(&self.path.join(COPY)).is_err() {
            return Err(error);
        }
        if self.disk.replace_synced(&path, encode(meta).as_bytes()).is_ok() {
            self.repairs.record(&path, REPLACED);
        }
        Ok(())
    }
}
