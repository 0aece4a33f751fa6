//! Operations on files whose errors name the path and the next step.

use millrace::connector::Error;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

/// Returns a function that describes an error of an action on a path.
pub fn failed<'a>(action: &'a str, path: &'a Path) -> impl Fn(io::Error) -> Error + 'a {
    move |error| {
        // The streams of WASI do not tell why a write has failed.
        let advice = match error.kind() {
            ErrorKind::NotFound | ErrorKind::PermissionDenied => {
                "check that `grants.write` has its directory, and that the broker's user may write there"
            }
            _ => "check the path, and the free space of the disk",
        };
        Error::retriable(format!("cannot {action} {}: {error}; {advice}", path.display()))
    }
}

/// Makes the names in a directory durable.
pub fn sync_directory(path: &Path) -> Result<(), Error> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(failed("sync", path))
}

/// Creates a directory and its parents, durably.
pub fn create_directory(path: &Path) -> Result<(), Error> {
    let missing: Vec<&Path> = path.ancestors().take_while(|path| !path.is_dir()).collect();
    if missing.len() == path.ancestors().count() {
        return Err(Error::fatal(format!("{} is not granted; add this directory to `grants.write`", path.display())));
    }
    for new in missing.into_iter().rev() {
        match fs::create_dir(new) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(failed("create", path)(error)),
            _ => new.parent().map_or(Ok(()), sync_directory)?,
        }
    }
    Ok(())
}

/// Returns the names in a directory. There are none if it does not exist.
pub fn names(path: &Path) -> Result<Vec<String>, Error> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(failed("list", path))?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.collect::<io::Result<_>>().map_err(failed("list", path))
}
