//! Adds read-only files to a component, for `millrace plugin build` and `push`.

use millrace_cli_base::error::CliError;
use millrace_config::units::show_bytes;
use millrace_model::ContentHash;
use millrace_plugin_host::{BundledFiles, with_bundled_files};
use millrace_plugin_types::MAX_COMPONENT;
use millrace_toolchains::with_further_input;
use std::collections::BTreeSet;
use std::path::PathBuf;

/// Returns a component with the files `kept` and those at some paths. These replace the kept ones of the same names.
///
/// # Errors
/// Fails if a path is no file, if two have the same name, or if the component would be too large.
pub fn bundle(component: &[u8], mut kept: BundledFiles, paths: &[PathBuf]) -> Result<Vec<u8>, CliError> {
    let too_large = || {
        let most = show_bytes(MAX_COMPONENT as u64);
        CliError::new(format!("a component may have {most} together with its files"))
            .next("keep larger data in a table")
    };
    let mut names = BTreeSet::new();
    for path in paths {
        let found = path.metadata().map_err(|error| CliError::of_path(path, error))?;
        let Some(name) = path.file_name().and_then(|name| name.to_str()).filter(|_| found.is_file()) else {
            return Err(CliError::of_path(path, "only files with names in UTF-8 can be bundled, and no directories"));
        };
        if !names.insert(name) {
            return Err(CliError::of_path(path, "another file has the same name").next("rename one of them"));
        }
        if found.len() > MAX_COMPONENT as u64 {
            return Err(too_large());
        }
        kept.insert(name.to_owned(), std::fs::read(path).map_err(|error| CliError::of_path(path, error))?);
    }
    let files = ContentHash::of(&with_bundled_files(&[], &kept));
    let bundled = with_further_input(component, files, &|code| with_bundled_files(code, &kept));
    if bundled.len() > MAX_COMPONENT { Err(too_large()) } else { Ok(bundled) }
}
