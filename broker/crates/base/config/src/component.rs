//! Finds the plugin that a config names by its name and the beginning of its version.

use super::builtin::{OPTIONAL, SIMILAR_PLUGINS};
use super::suggest::nearest;
use millrace_metadata::{Image, Plugin};
use millrace_model::{IntoOrdered as _, Message, message, own_words};
use thiserror::Error;

/// A plugin that a config names and that the plugin store lacks.
#[own_words]
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "the text of each variant describes it")]
pub enum MissingPlugin {
    #[error(
        "the plugin store has no plugin {name}; {} (plugins in the plugin store: {})",
        advice_for_name(name, stored),
        if stored.is_empty() { Message::from("none") } else { stored.join(", ").into() }
    )]
    Name { name: String, stored: Vec<String> },
    #[error(
        "the plugin store has no version {} of {name}; it has {}",
        wanted.clone().map_or_else(|| Message::from("with a number"), Message::from),
        stored.join(", ")
    )]
    Version { name: String, wanted: Option<String>, stored: Vec<String> },
    #[error(
        "the plugin store has no plugin {0}, which the packages of Millrace contain and this build from source does \
         not; add it with this command in Millrace's repository: plugins/optional/add {0}"
    )]
    Optional(String),
    #[error(
        "{class} is not the name of a plugin, and Java classes cannot run here; {}",
        Message::from(advice_for_class(class))
    )]
    JavaClass { class: String },
}

fn advice_for_name(name: &str, stored: &[String]) -> Message {
    match nearest(name, stored.iter().map(String::as_str)) {
        Some(near) => message!("did you mean {near}?"),
        None => message!("push it with: millrace plugin push FILE.wasm --name {name}"),
    }
}

fn advice_for_class(class: &str) -> &'static str {
    let others = "`millrace connector plugins` and `millrace plugin list` show what there is";
    SIMILAR_PLUGINS.iter().find(|(java, _)| class.contains(java)).map_or(others, |(_, advice)| advice)
}

/// Returns the newest version of a plugin that begins with the wanted one.
///
/// A user may have pushed a plugin before Millrace got one with its name. The name then goes on meaning the user's, and
/// the built-in one needs its whole version.
///
/// # Errors
/// Fails with the plugins or the versions that the plugin store has instead.
pub fn registered<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, MissingPlugin> {
    let (own, pushed): (Vec<_>, Vec<_>) = versions(image, name).into_iter().partition(|plugin| plugin.is_built_in());
    if pushed.is_empty() {
        return newest(image, name, &own, wanted);
    }
    let exact = own.into_iter().find(|plugin| Some(plugin.plain_version()) == wanted);
    newest(image, name, &pushed, wanted).or_else(|error| exact.ok_or(error))
}

/// Like [`registered`], but never returns a user's plugin.
///
/// # Errors
/// Fails in the same way.
pub fn built_in<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, MissingPlugin> {
    let mut own = versions(image, name);
    own.retain(|plugin| plugin.is_built_in());
    newest(image, name, &own, wanted)
}

/// Returns true if a name means a plugin that a user has pushed.
pub fn is_pushed(image: &Image, name: &str) -> bool {
    versions(image, name).iter().any(|plugin| !plugin.is_built_in())
}

/// Returns the entries that a name can select. The components of files are not among them.
fn versions<'i>(image: &'i Image, name: &str) -> Vec<&'i Plugin> {
    let named = image.plugins().filter(|plugin| plugin.name == name && numbers(plugin.plain_version()).is_some());
    named.map(|plugin| &**plugin).collect()
}

fn newest<'i>(
    image: &Image,
    name: &str,
    versions: &[&'i Plugin],
    wanted: Option<&str>,
) -> Result<&'i Plugin, MissingPlugin> {
    let fits = |version: &str| match wanted {
        None => true,
        Some(wanted) => version == wanted || version.strip_prefix(wanted).is_some_and(|rest| rest.starts_with('.')),
    };
    let fitting = versions.iter().copied().filter(|plugin| fits(plugin.plain_version()));
    fitting.max_by_key(|plugin| numbers(plugin.plain_version())).ok_or_else(|| {
        if !versions.is_empty() {
            let stored = versions.iter().map(|plugin| plugin.plain_version().to_owned()).collect();
            return MissingPlugin::Version { name: name.to_owned(), wanted: wanted.map(str::to_owned), stored };
        }
        if OPTIONAL.contains(&name) {
            return MissingPlugin::Optional(name.to_owned());
        }
        let names = image.plugins().map(|plugin| plugin.name.clone()).into_set();
        MissingPlugin::Name { name: name.to_owned(), stored: Vec::from_iter(names) }
    })
}

/// Returns the numbers of a version such as `1.0.4`, or `None` if a part is no number.
pub fn numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|part| part.parse().ok()).collect()
}
