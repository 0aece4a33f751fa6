//! The bucket of a quickstart or a sandbox.
//!
//! ```text
//! objects/      the bucket
//! bucket.key    its key
//! node.toml     a node file with both, for `millrace restore` and `millrace bucket check`
//! ```

use millrace_access::scram::random_text;
use millrace_cli_base::error::CliError;
use millrace_cli_base::private;
use millrace_files::Environment;
use millrace_model::SystemRandom;
use serde_json::json;
use std::io;
use std::path::{Path, PathBuf};

/// A directory with a bucket and its key.
#[derive(Clone, Debug)]
pub struct LocalBucket {
    /// The node file.
    pub file: PathBuf,
    /// The keys of `[bucket]` with their values.
    table: [(&'static str, String); 3],
}

impl LocalBucket {
    /// Creates the directory and its files. A key that is there is kept.
    ///
    /// # Errors
    /// Fails if the directory cannot be written.
    pub fn prepare(dir: &Path) -> Result<Self, CliError> {
        let prepare = || -> io::Result<Self> {
            let dir = std::path::absolute(dir)?;
            private::create_dir_all(&dir)?;
            let key = dir.join("bucket.key");
            if !key.exists() {
                private::write_new(&key, (random_text(&SystemRandom) + &random_text(&SystemRandom)).as_bytes())?;
            }
            let table = [
                ("url", format!("file://{}", dir.join("objects").display())),
                ("key", format!("${{file:{}}}", key.display())),
                ("interval", "1s".to_owned()),
            ];
            // A string of TOML has the escapes of JSON.
            let lines = String::from_iter(table.iter().map(|(name, value)| format!("{name} = {}\n", json!(value))));
            let file = dir.join("node.toml");
            if !file.exists() {
                private::write_new(&file, format!("[bucket]\n{lines}").as_bytes())?;
            }
            Ok(Self { file, table })
        };
        prepare().map_err(|error| CliError::of_path(dir, error))
    }

    /// Returns the variables that give a node this bucket.
    pub fn variables(&self) -> impl Iterator<Item = (String, String)> {
        self.table.iter().map(|(name, value)| (format!("MILLRACE_BUCKET_{}", name.to_uppercase()), value.clone()))
    }

    /// Returns the environment of a node with this bucket, or without one.
    pub fn environment(bucket: Option<&Self>) -> Environment {
        Environment::new(bucket.into_iter().flat_map(Self::variables))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_files::{NodeOptions, Overrides};

    #[test]
    fn the_variables_and_the_file_name_one_bucket_whose_key_stays() {
        let dir = tempfile::tempdir().unwrap();
        let first = LocalBucket::prepare(&dir.path().join("a bucket")).unwrap();
        let of_file = NodeOptions::load(Some(&first.file), &Overrides::default()).unwrap().bucket;
        let again = LocalBucket::prepare(&dir.path().join("a bucket")).unwrap();
        let overrides = Overrides { environment: LocalBucket::environment(Some(&again)), ..Overrides::default() };
        assert!(of_file.is_some());
        assert_eq!(NodeOptions::from_text(None, &overrides).unwrap().bucket, of_file);
    }
}
