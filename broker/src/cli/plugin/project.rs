//! The directory of a plugin: its sources, and the topic file that names the component.

use super::Language;
use crate::cli::error::CliError;
use crate::config::topic::{Component, PluginUse};
use crate::config::{Problems, TopicFile};
use std::path::{Path, PathBuf};

/// A project that `millrace plugin new` has created.
#[derive(Debug)]
pub struct Project {
    /// The directory.
    pub dir: PathBuf,
    /// The name of the topic in the topic file.
    pub topic: String,
    /// The topic whose stored records the plugin reads. There is none at the stage produce.
    pub input: Option<String>,
    /// The plugin in the topic file.
    pub plugin: PluginUse,
    /// The path of the component from the directory.
    pub component: String,
}

impl Project {
    /// Reads the topic file of a project.
    ///
    /// # Errors
    /// Fails if the directory has no `topic.toml`, or if it does not attach one plugin by its path.
    pub fn open(dir: &Path) -> Result<Self, CliError> {
        let path = below(dir, "topic.toml");
        let shown = path.display().to_string();
        let text = std::fs::read_to_string(&path).map_err(|error| {
            CliError::new(format!("{shown}: {error}"))
                .next("name the directory of a plugin; `millrace plugin new` creates one")
        })?;
        let topic = TopicFile::parse(&shown, &text)?;
        let place = topic.name.place;
        let of_file = |plugin: PluginUse| match &plugin.component.value {
            Component::File(path) => Some((path.clone(), plugin)),
            Component::Registered { .. } => None,
        };
        let mut plugins = topic.plugins.into_iter().filter_map(of_file);
        match (plugins.next(), plugins.next()) {
            (Some((component, plugin)), None) => {
                let followed = plugin.follow.is_some().then(|| topic.name.value.clone());
                let input = topic.view_of.map(|source| source.value).or(followed);
                Ok(Self { dir: dir.to_owned(), topic: topic.name.value, input, plugin, component })
            }
            _ => Err(Problems::from(place.problem("the file must have one [[plugin]] with a path")).into()),
        }
    }

    /// Returns the path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        below(&self.dir, name)
    }

    /// Returns the path of the component.
    pub fn component_path(&self) -> PathBuf {
        self.path(&self.component)
    }

    /// Returns the language of the sources.
    ///
    /// # Errors
    /// Fails if there is no source of a plugin.
    pub fn language(&self) -> Result<Language, CliError> {
        let language = Language::ALL.into_iter().find(|language| self.dir.join(language.source()).exists());
        language.ok_or_else(|| {
            let sources = Language::ALL.map(Language::source).join(", ");
            CliError::new(format!("{} has no source of a plugin: {sources}", self.dir.display()))
        })
    }
}

/// Joins two paths. The result is shown to the user, so it does not begin with `./`.
fn below(dir: &Path, name: &str) -> PathBuf {
    if dir == Path::new(".") { name.into() } else { dir.join(name) }
}
