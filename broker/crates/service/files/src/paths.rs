//! The files and directories in a node's options, each with the place that names it.

use super::document::{Located, Section};
use crate::overrides::Overrides;
use millrace_config::{FileLocation, Problem};
use millrace_secrets::secret_file::read_token;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The paths of a node's options.
#[derive(Clone, Debug, Default)]
pub(super) struct Paths {
    pub(super) http_token_file: Option<Located<PathBuf>>,
    pub(super) data_dir: Option<Located<PathBuf>>,
    pub(super) further_data_dirs: Vec<PathBuf>,
    pub(super) topics: Option<Located<PathBuf>>,
    pub(super) reserve_topics: Vec<PathBuf>,
}

impl Paths {
    /// Reads the paths of a node file. Relative paths are resolved against `base`, the directory of the file.
    pub(super) fn read(root: &Section<'_, '_>, base: &Path) -> Self {
        let path = |key| {
            let text: Located<String> = root.text(key)?;
            Some(Located { value: base.join(text.value), place: text.place })
        };
        let (http_token_file, dirs) = (path("http-token-file"), root.one_or_more_texts("data-dir"));
        let mut further_data_dirs: Vec<_> =
            dirs.iter().flat_map(|dirs| &dirs.value).map(|dir| base.join(dir)).collect();
        let nested = |dir: &&PathBuf| further_data_dirs.iter().filter(|other| dir.starts_with(other)).count() > 1;
        if let Some(dir) = further_data_dirs.iter().find(nested) {
            root.complain(
                "data-dir",
                format!("{} is listed twice, or is inside another data directory", dir.display()),
            );
        }
        let data_dir = dirs.map(|dirs| Located { value: further_data_dirs.remove(0), place: dirs.place });
        let reserved = root.one_or_more_texts("reserve-topics").into_iter().flat_map(|dirs| dirs.value);
        let reserve_topics = reserved.map(|dir| base.join(dir)).collect();
        Self { http_token_file, data_dir, further_data_dirs, topics: path("topics"), reserve_topics }
    }

    /// Replaces the paths that are also given on the command line.
    pub(super) fn over(self, command_line: &Overrides) -> Self {
        let choose = |given: &Option<PathBuf>, key: &str, file: Option<Located<PathBuf>>| match given {
            Some(path) => Some(Located { value: path.clone(), place: FileLocation::option(key) }),
            None => file,
        };
        Self {
            http_token_file: choose(&command_line.http_token_file, "--http-token-file", self.http_token_file),
            data_dir: choose(&command_line.data_dir, "--data-dir", self.data_dir),
            further_data_dirs: if command_line.data_dir.is_some() { Vec::new() } else { self.further_data_dirs },
            topics: choose(&command_line.topics, "--topics", self.topics),
            reserve_topics: self.reserve_topics,
        }
    }

    /// Returns a problem for each path that prevents a start. The topic files are not checked: a node that has topics
    /// can start without them.
    pub(super) fn check(&self) -> Vec<Problem> {
        let token = self.http_token_file.as_ref().and_then(|path| problem(path, |path| read_token(path).map(drop)));
        let data = self.data_dir.as_ref().and_then(|path| problem(path, check_directory));
        token.into_iter().chain(data).collect()
    }
}

fn problem<E: std::fmt::Display>(
    path: &Located<PathBuf>,
    check: impl FnOnce(&Path) -> Result<(), E>,
) -> Option<Problem> {
    check(&path.value).err().map(|reason| path.place.problem(reason))
}

/// Fails if the path, or the part of it that exists, is not a directory. Missing directories are created later.
fn check_directory(path: &Path) -> Result<(), String> {
    let is_file = |path: &&Path| path.metadata().is_ok_and(|found| !found.is_dir());
    match path.ancestors().find(is_file) {
        Some(file) => Err(format!("{} is not a directory", file.display())),
        None => Ok(()),
    }
}

/// The reason why topic files cannot be read from a directory.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum TopicsError {
    #[error("there is no directory {0}; create it with a topic file, or omit the option")]
    Missing(PathBuf),
    #[error("{0} is not a directory")]
    NotDirectory(PathBuf),
    #[error("{dir}: {source}")]
    Io { dir: PathBuf, source: io::Error },
}

/// Checks that topic files can be read from this directory.
pub fn check_topics(dir: &Path) -> Result<(), TopicsError> {
    dir.read_dir().map(drop).map_err(|source| match source.kind() {
        ErrorKind::NotFound => TopicsError::Missing(dir.to_owned()),
        ErrorKind::NotADirectory => TopicsError::NotDirectory(dir.to_owned()),
        _ => TopicsError::Io { dir: dir.to_owned(), source },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeOptions;

    #[test]
    fn a_path_that_cannot_be_used_is_refused_with_file_line_key_and_reason() {
        let dir = tempfile::tempdir().unwrap();
        let node = dir.path().join("node.toml");
        std::fs::write(dir.path().join("empty"), "\n").unwrap();
        std::fs::write(&node, "data-dir = \"node.toml/data\"\nhttp-token-file = \"none\"\n").unwrap();
        let (dir, file) = (dir.path().display(), node.display());
        let refused = |overrides: &Overrides| NodeOptions::load(Some(&node), overrides).unwrap_err().to_string();
        let expected = format!(
            "{file}:1: data-dir: {file} is not a directory\n\
             {file}:2: http-token-file: {dir}/none: No such file or directory (os error 2)"
        );
        assert_eq!(refused(&Overrides::default()), expected);
        let overrides = Overrides {
            data_dir: Some(node.clone()),
            http_token_file: Some(format!("{dir}/empty").into()),
            ..Overrides::default()
        };
        let refused = refused(&overrides);
        assert!(refused.contains(&format!("command line: --data-dir: {file} is not a directory")), "{refused}");
        assert!(refused.contains(&format!("--http-token-file: {dir}/empty contains no token")), "{refused}");
    }

    #[test]
    fn a_data_directory_that_does_not_exist_yet_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check_directory(&dir.path().join("a/b")), Ok(()));
        assert_eq!(check_directory(Path::new("relative")), Ok(()));
    }
}
