//! Finds the plugin that a config names by its name and the beginning of its version.

use super::builtin::{BUILTIN_SUFFIX, OPTIONAL, SIMILAR_PLUGINS};
use super::suggest::nearest;
use millrace_metadata::{Image, Plugin};
use millrace_model::IntoOrdered as _;
use thiserror::Error;

/// A plugin that a config names and that the plugin store lacks.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum MissingPlugin {
    #[error(
        "the plugin store has no plugin {name}; {} (plugins in the plugin store: {})",
        advice_for_name(name, stored),
        if stored.is_empty() { "none".to_owned() } else { stored.join(", ") }
    )]
    Name { name: String, stored: Vec<String> },
    #[error(
        "the plugin store has no version {} of {name}; it has {}",
        wanted.as_deref().unwrap_or("with a number"),
        stored.join(", ")
    )]
    Version { name: String, wanted: Option<String>, stored: Vec<String> },
    #[error(
        "the plugin store has no plugin {0}, which the packages of Millrace contain and this build from source does \
         not; add it with this command in Millrace's repository: plugins/optional/add {0}"
    )]
    Optional(String),
    #[error("{class} is not the name of a plugin, and Java classes cannot run here; {}", advice_for_class(class))]
    JavaClass { class: String },
}

fn advice_for_name(name: &str, stored: &[String]) -> String {
    match nearest(name, stored.iter().map(String::as_str)) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("push it with: millrace plugin push FILE.wasm --name {name}"),
    }
}

fn advice_for_class(class: &str) -> &'static str {
    let others = "`millrace connector plugins` and `millrace plugin list` show what there is";
    SIMILAR_PLUGINS.iter().find(|(java, _)| class.contains(java)).map_or(others, |(_, advice)| advice)
}

/// Returns the newest version of a plugin that begins with the wanted version.
///
/// # Errors
/// Fails with the plugins or the versions that the plugin store has instead.
pub fn newest<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, MissingPlugin> {
    let fits = |version: &str| match wanted {
        None => true,
        Some(wanted) => version == wanted || version.strip_prefix(wanted).is_some_and(|rest| rest.starts_with('.')),
    };
    let named =
        || image.plugins().filter(|plugin| plugin.name == name).filter(|plugin| numbers(&plugin.version).is_some());
    let found = named().filter(|plugin| fits(&plugin.version)).max_by_key(|plugin| numbers(&plugin.version));
    found.map(|plugin| &**plugin).ok_or_else(|| {
        let stored = Vec::from_iter(named().map(|plugin| plugin.version.clone()));
        if !stored.is_empty() {
            return MissingPlugin::Version { name: name.to_owned(), wanted: wanted.map(str::to_owned), stored };
        }
        if OPTIONAL.contains(&name) {
            return MissingPlugin::Optional(name.to_owned());
        }
        let names = image.plugins().map(|plugin| plugin.name.clone()).into_set();
        MissingPlugin::Name { name: name.to_owned(), stored: Vec::from_iter(names) }
    })
}

/// Returns the newest version in the plugin store that begins with the wanted one. A name that is not reserved means a
/// first-party plugin only if no user has pushed one with it, or if the version says so.
///
/// # Errors
/// Fails like [`newest`].
pub fn registered<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, MissingPlugin> {
    let of_builtin = |plugin: &Plugin| numbers(plugin.version.strip_suffix(BUILTIN_SUFFIX)?);
    let all: Vec<_> = image.plugins().filter(|it| it.name == name && of_builtin(it).is_some()).collect();
    let explicit = wanted.and_then(|it| it.strip_suffix(BUILTIN_SUFFIX));
    if all.is_empty() || explicit.is_none() && newest(image, name, None).is_ok() {
        return newest(image, name, wanted);
    }
    let start = explicit.or(wanted).and_then(numbers).unwrap_or_default();
    let fitting = all.iter().copied().filter(|it| of_builtin(it).is_some_and(|own| own.starts_with(&start)));
    fitting.max_by_key(|it| of_builtin(it)).map(|it| &**it).ok_or_else(|| {
        let stored = all.iter().map(|plugin| plugin.version.clone()).collect();
        MissingPlugin::Version { name: name.to_owned(), wanted: wanted.map(str::to_owned), stored }
    })
}

/// Returns the numbers of a version such as `1.0.4`, or `None` if a part is no number.
pub fn numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|part| part.parse().ok()).collect()
}
