//! Installs the libraries that `requirements.txt` and `pyproject.toml` list.

use super::{INSTALL, absolute, run};
use crate::{BuildError, Sources};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

const REQUIREMENTS: &str = "requirements.txt";

/// The installed libraries of a project.
pub(super) struct Libraries {
    /// The directory with their pack and the reports of the scripts.
    pub(super) work: PathBuf,
    /// The directory to which pip has installed them.
    pub(super) packages: PathBuf,
    /// True if the project lists at least one.
    pub(super) are_listed: bool,
}

impl Libraries {
    /// Installs the libraries below `target/`, unless the last build had the same list and the same `shared` directory.
    pub(super) fn install(
        sources: &Sources,
        venv: &Path,
        shared: &Path,
        note: &mut dyn FnMut(&str),
    ) -> Result<Self, BuildError> {
        let requirements = requirements(sources)?;
        let dependencies = dependencies(sources, venv)?;
        let lines = requirements.lines().chain(dependencies.lines()).map(str::trim);
        let listed: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
        let work = absolute(&sources.path("target/millrace-python"))?;
        let libraries = Self { packages: work.join("packages"), work, are_listed: !listed.is_empty() };
        let stamp = libraries.work.join("installed.txt");
        let wanted = format!("{}\n{}", shared.display(), listed.join("\n"));
        if fs::read_to_string(&stamp).is_ok_and(|text| text == wanted) && !listed.iter().any(|line| names_a_file(line))
        {
            return Ok(libraries);
        }
        let failed = |error| BuildError::of_path(&libraries.work, error);
        if libraries.work.exists() {
            fs::remove_dir_all(&libraries.work).map_err(failed)?;
        }
        fs::create_dir_all(&libraries.packages).map_err(failed)?;
        if libraries.are_listed {
            note("installing the libraries");
            let mut pip = pip(venv);
            pip.current_dir(&sources.dir).args(["--no-compile", "--target"]).arg(&libraries.packages);
            pip.args(["-r", REQUIREMENTS].iter().filter(|_| !requirements.is_empty())).args(dependencies.lines());
            run(&mut pip, INSTALL).map_err(|_| {
                BuildError::new("pip cannot install the libraries, for the reason above")
                    .next("check the names and versions in requirements.txt and pyproject.toml")
            })?;
        }
        fs::write(stamp, wanted).map_err(failed)?;
        Ok(libraries)
    }

    /// Returns true if they have their pack, or if there are none.
    pub(super) fn is_packed(&self) -> bool {
        self.work.join("libraries.pack").exists()
            || fs::read_dir(&self.packages).is_ok_and(|mut it| it.next().is_none())
    }
}

/// Returns the command `pip install` of a virtual environment.
pub(super) fn pip(venv: &Path) -> Command {
    let mut pip = Command::new(venv.join("bin/pip"));
    pip.args(["install", "--quiet", "--disable-pip-version-check"]).stdout(io::stderr());
    pip
}

/// Returns the text of `requirements.txt`, which is empty if there is none.
fn requirements(sources: &Sources) -> Result<String, BuildError> {
    let path = sources.path(REQUIREMENTS);
    match fs::read(&path) {
        // pip reads the file itself, also in UTF-16.
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(BuildError::of_path(&path, error)),
    }
}

/// Returns the dependencies in `pyproject.toml`, one in each line.
fn dependencies(sources: &Sources, venv: &Path) -> Result<String, BuildError> {
    if !sources.path("pyproject.toml").exists() {
        return Ok(String::new());
    }
    let mut python = sources.command(venv.join("bin/python"));
    let read = run(python.args(["-I", "-c", include_str!("dependencies.py")]), INSTALL);
    read.map_err(|_| BuildError::new("the dependencies in pyproject.toml cannot be read, for the reason above"))
}

/// Returns true if a requirement refers to a file or a directory, which may have changed since the last build.
fn names_a_file(line: &str) -> bool {
    let options = ["-r", "-c", "-e", "--requirement", "--constraint", "--editable"];
    let first = line.split_whitespace().next().unwrap_or_default();
    let is_path = first.starts_with('.') || ((first.contains('/') || first.contains(".whl")) && !first.contains("://"));
    is_path || line.contains("file:") || options.iter().any(|option| first.starts_with(option))
}
