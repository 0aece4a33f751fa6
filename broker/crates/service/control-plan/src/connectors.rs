//! The settings of connectors, in the form in which files and the REST API both store them.

use millrace_config::builtin::{Builtin, runs_first_party};
use millrace_connector_config::{CLASS, find_plugin};
use millrace_files::durations::as_numbers;
use millrace_metadata::{Image, Settings};

/// Returns true for the settings of a first-party connector. Another plugin may read `5s` itself.
pub fn takes_durations(image: &Image, builtins: &[Builtin], settings: &Settings) -> bool {
    let plugin = settings.get(CLASS).and_then(|class| find_plugin(image, class).ok());
    plugin.is_some_and(|plugin| plugin.is_native() || runs_first_party(builtins, image, &plugin))
}

/// Returns the settings of a first-party connector with numbers for its durations.
pub fn with_durations(image: &Image, builtins: &[Builtin], settings: Settings) -> Settings {
    if takes_durations(image, builtins, &settings) { as_numbers(settings) } else { settings }
}
