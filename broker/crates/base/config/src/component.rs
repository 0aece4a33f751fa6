//! Finds the plugin that a config names by its name and the beginning of its version.

use super::builtin::{BUILTIN_SUFFIX, OPTIONAL};
use super::suggest::nearest;
use itertools::Itertools as _;
use millrace_metadata::{Image, Plugin};
use millrace_model::IntoOrdered as _;
use std::collections::BTreeSet;

/// Returns the newest version of a plugin that begins with the wanted version.
///
/// # Errors
/// Fails with the plugins or the versions that the plugin store has instead.
pub fn newest<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, String> {
    let fits = |version: &str| match wanted {
        None => true,
        Some(wanted) => version == wanted || version.strip_prefix(wanted).is_some_and(|rest| rest.starts_with('.')),
    };
    let named =
        || image.plugins().filter(|plugin| plugin.name == name).filter(|plugin| numbers(&plugin.version).is_some());
    let found = named().filter(|plugin| fits(&plugin.version)).max_by_key(|plugin| numbers(&plugin.version));
    found.map(|plugin| &**plugin).ok_or_else(|| {
        let versions: Vec<&str> = named().map(|plugin| plugin.version.as_str()).collect();
        match (versions.is_empty(), wanted) {
            (true, _) if OPTIONAL.contains(&name) => how_to_add(name),
            (true, _) => {
                let names: BTreeSet<&str> = image.plugins().map(|plugin| plugin.name.as_str()).into_set();
                let hint = match nearest(name, names.iter().copied()) {
                    Some(near) => format!("did you mean {near}?"),
                    None => format!("push it with: millrace plugin push FILE.wasm --name {name}"),
                };
                let names = names.into_iter().join(", ");
                let names = if names.is_empty() { "none" } else { &names };
                format!("the plugin store has no plugin {name}; {hint} (plugins in the plugin store: {names})")
            }
            (false, wanted) => format!(
                "the plugin store has no version {} of {name}; it has {}",
                wanted.unwrap_or("with a number"),
                versions.join(", ")
            ),
        }
    })
}

/// Returns the newest version in the plugin store that begins with the wanted one. A name that is not reserved means a
/// first-party plugin only if no user has pushed one with it, or if the version says so.
///
/// # Errors
/// Fails like [`newest`].
pub fn registered<'i>(image: &'i Image, name: &str, wanted: Option<&str>) -> Result<&'i Plugin, String> {
    let of_builtin = |plugin: &Plugin| numbers(plugin.version.strip_suffix(BUILTIN_SUFFIX)?);
    let all: Vec<_> = image.plugins().filter(|it| it.name == name && of_builtin(it).is_some()).collect();
    let explicit = wanted.and_then(|it| it.strip_suffix(BUILTIN_SUFFIX));
    if all.is_empty() || explicit.is_none() && newest(image, name, None).is_ok() {
        return newest(image, name, wanted);
    }
    let start = explicit.or(wanted).and_then(numbers).unwrap_or_default();
    let fitting = all.iter().copied().filter(|it| of_builtin(it).is_some_and(|own| own.starts_with(&start)));
    fitting.max_by_key(|it| of_builtin(it)).map(|it| &**it).ok_or_else(|| {
        let versions = all.iter().map(|it| it.version.as_str()).join(", ");
        format!("the plugin store has no version {} of {name}; it has {versions}", wanted.unwrap_or_default())
    })
}

/// Says how to get an optional plugin that the plugin store lacks.
pub fn how_to_add(name: &str) -> String {
    format!(
        "the plugin store has no plugin {name}, which the packages of Millrace contain and this build from source does \
         not; add it with this command in Millrace's repository: plugins/optional/add {name}"
    )
}

/// Returns the numbers of a version such as `1.0.4`, or `None` if a part is no number.
pub fn numbers(version: &str) -> Option<Vec<u64>> {
    version.split('.').map(|part| part.parse().ok()).collect()
}
