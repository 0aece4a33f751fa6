//! Which files of a directory are topic, connector and access files.

use std::io;
use std::path::{Path, PathBuf};

/// Returns true if the name of a file ends in `.toml`, in upper or lower case.
pub fn is_toml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
}

/// Returns the entries of a directory that are not hidden, in order.
pub fn visible(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = dir.read_dir()?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| !name(path).starts_with('.'));
    paths.sort();
    Ok(paths)
}

/// Returns a warning for each file in these directories that is not read, although its name is nearly that of a TOML file.
pub fn near_misses(from: &[impl AsRef<Path>]) -> Vec<String> {
    let is_near = |path: &PathBuf| {
        let name = name(path).to_lowercase();
        let is_like = |part: &str| part.starts_with("toml") || ["tom", "tml", "tmol", "tolm"].contains(&part);
        !is_toml(path) && path.is_file() && name.split(['.', ',']).skip(1).any(is_like)
    };
    let all = from.iter().flat_map(|dir| visible(dir.as_ref()).unwrap_or_default());
    let skipped = all.filter(|path| is_near(path) && !from.iter().any(|named| named.as_ref() == path));
    let warning = |path: PathBuf| {
        let shown = path.display().to_string().replace(char::is_control, "?");
        format!("{shown} is not read, because its name does not end in .toml; rename it, or move it away")
    };
    skipped.map(warning).collect()
}

fn name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
