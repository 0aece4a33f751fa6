//! How a file names a component, and how one is read from its path.

use crate::document::{Located, Section};
use crate::oci::{self, OciReference};
use millrace_metadata::PluginReference;
use millrace_model::own_words;
use millrace_plugin_types::MAX_COMPONENT;
use std::io;
use std::path::{Path, PathBuf};

/// The reason why a file is not read as a component.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum ComponentFileError {
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    #[error("{0} is not a file")]
    NotFile(PathBuf),
    #[error("{path} has {size} bytes; the maximum is {MAX_COMPONENT}")]
    TooLarge { path: PathBuf, size: u64 },
    #[error("{0} is not a WebAssembly component")]
    NotWasm(PathBuf),
}

/// Reads a component file. Checks only that it is WebAssembly; the broker compiles it.
pub fn read_component(path: &Path) -> Result<Vec<u8>, ComponentFileError> {
    let unreadable = |source| ComponentFileError::Io { path: path.to_owned(), source };
    let stat = std::fs::metadata(path).map_err(unreadable)?;
    // Reading a pipe or a device may never end.
    if !stat.is_file() {
        return Err(ComponentFileError::NotFile(path.to_owned()));
    }
    let size = stat.len();
    if size > MAX_COMPONENT as u64 {
        return Err(ComponentFileError::TooLarge { path: path.to_owned(), size });
    }
    let bytes = std::fs::read(path).map_err(unreadable)?;
    if !bytes.starts_with(b"\0asm") {
        return Err(ComponentFileError::NotWasm(path.to_owned()));
    }
    Ok(bytes)
}

/// The component that an attachment runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Component {
    /// A plugin from the plugin store (`use`).
    Registered {
        /// The plugin's name.
        name: String,
        /// The version, or its first parts (`1`, `1.2`). `None` is the newest version.
        version: Option<String>,
    },
    /// A file (`path`), relative to the topic file.
    File(String),
    /// An artifact in an OCI registry (`use`), which the command line downloads.
    Oci(OciReference),
}

impl Component {
    /// Returns the name of its plugin. It is made from the name of a file, or from the last part of a repository, so
    /// it stays when a tag or a digest changes.
    pub fn name(&self) -> String {
        let path = match self {
            Self::Registered { name, .. } => return name.clone(),
            Self::File(path) => path,
            Self::Oci(reference) => &reference.repository,
        };
        let stem = path.rsplit(['/', '\\']).next().unwrap_or(path).trim_end_matches(".wasm").to_lowercase();
        let legal = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let name: String = stem.chars().map(legal).take(64).collect();
        if name.is_empty() { "plugin".to_owned() } else { name }
    }

    /// Returns true if its bytes come with the files, and not from the plugin store.
    pub const fn is_uploaded(&self) -> bool {
        !matches!(self, Self::Registered { .. })
    }
}

pub(super) fn component(section: &Section<'_, '_>) -> Option<Located<Component>> {
    match (section.text("use"), section.text("path")) {
        (Some(_), Some(_)) => {
            section.complain("path", "use and path are both set: a plugin is in the plugin store or in a file");
            None
        }
        (Some(named), None) if named.value.starts_with(oci::SCHEME) => {
            section.parsed("use", |text| text.parse().map(Component::Oci))
        }
        (Some(_), None) => section.parsed("use", registered),
        (None, Some(path)) if path.value.starts_with(oci::SCHEME) => {
            section.complain("path", "is for files: for a component in a registry, write use = \"oci://…\"");
            None
        }
        (None, Some(path)) if path.value.is_empty() => {
            section.complain("path", "is empty: write the path of a component");
            None
        }
        (None, Some(path)) => Some(Located { value: Component::File(path.value), place: path.place }),
        (None, None) => {
            if !section.has("use") && !section.has("path") {
                section.complain("use", "missing: name a plugin with use = \"name@version\" or path = \"file.wasm\"");
            }
            None
        }
    }
}

fn registered(text: &str) -> Result<Component, PluginNameError> {
    let (name, version) = text.split_once('@').map_or((text, None), |(name, version)| (name, Some(version)));
    check_plugin_name(name)?;
    if let Some(version) = version.filter(|_| text != PluginReference::iceberg().to_string()) {
        check_plugin_version(version)?;
    }
    Ok(Component::Registered { name: name.to_owned(), version: version.map(str::to_owned) })
}

/// What is wrong with the name or the version of a plugin.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum PluginNameError {
    #[error("{0:?} is not a plugin name: lower-case letters, digits and '-', at most 64")]
    Name(String),
    #[error("{0:?} is not a version: write 1, 1.2 or 1.2.3")]
    Version(String),
    #[error("{0:?} is not a complete version: write 1.2.3")]
    IncompleteVersion(String),
}

/// Checks a plugin's name.
pub fn check_plugin_name(name: &str) -> Result<(), PluginNameError> {
    let legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > 64 || !name.bytes().all(legal) {
        return Err(PluginNameError::Name(name.to_owned()));
    }
    Ok(())
}

/// Checks a plugin's version, which may have one to three parts.
pub fn check_plugin_version(version: &str) -> Result<(), PluginNameError> {
    let number = |part: &str| !part.is_empty() && part.len() <= 9 && part.bytes().all(|byte| byte.is_ascii_digit());
    let parts: Vec<&str> = version.split('.').collect();
    if parts.len() > 3 || !parts.into_iter().all(number) {
        return Err(PluginNameError::Version(version.to_owned()));
    }
    Ok(())
}
