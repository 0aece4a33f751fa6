//! Hook files. One attaches a plugin that makes a decision of the broker; which one follows from the component.
//!
//! ```toml
//! [hook]
//! name = "directory"
//! use = "ldap"                         # or path = "own.wasm", relative to this file
//! config = { url = "ldaps://ldap" }
//! network = ["ldap:636"]               # also env and dirs
//! cache = "1m"
//! limits = { memory = "128MiB", time = "1s", wait = "3s" }
//! ```

use crate::component::component;
use crate::document::{Located, Section, has_table};
use crate::plugin_use::{PluginUse, StatedLimits, grants, plugin_config};
use crate::source_file::{SourceFile, parse_named};
use millrace_config::{FileLocation, Problems, units};
use millrace_metadata::{Hook, HookLimits, HostGrants};
use std::time::Duration;

/// One hook file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HookFile {
    /// The name of the hook.
    pub name: Located<String>,
    /// Its component, config and grants, and its limits on memory and time.
    pub plugin: PluginUse,
    /// The limit on the duration of a call.
    pub wait: Duration,
    /// The longest time for which an answer is used.
    pub cache: Duration,
    grant_places: [(&'static str, FileLocation); 3],
}

impl HookFile {
    /// Returns the place of the key that keeps the hook from starting. The reason for a grant begins with its key.
    pub fn place_of_failure(&self, reason: &str) -> FileLocation {
        let grant = self.grant_places.iter().find(|(key, _)| reason.split([':', '.']).next() == Some(key));
        grant.map_or_else(|| self.plugin.place_of_refusal(Some(reason)), |(_, place)| place.clone())
    }
}

/// Returns true if the text has the table `[hook]`, even if it is invalid otherwise.
pub fn describes_hook(text: &str) -> bool {
    has_table(text, "hook")
}

/// Parses the hook files among these.
///
/// # Errors
/// Fails with all problems of these files, or if two describe the same hook.
pub fn parse_hooks(files: &[SourceFile]) -> Result<Vec<HookFile>, Problems> {
    parse_named(files, "hook", read, |hook| &hook.name)
}

fn read(root: &Section<'_, '_>) -> Option<HookFile> {
    let section = root.table("hook")?;
    section.require("name", "missing: write name = \"NAME\"");
    let name = section.text("name");
    let component = component(&section);
    let config = plugin_config(&section);
    let config_lines = section.lines_in("config");
    let grants = grants(&section);
    let grant_places = ["network", "dirs", "env"].map(|key| (key, section.place_of(key)));
    let cache = section.quantity("cache", units::duration, ["0s", "1d"]);
    let limits = section.place_of("limits");
    let (memory, time, wait) = section.read_table("limits", |limits| {
        let duration = |key| limits.quantity(key, units::duration, ["1ms", "60s"]);
        (limits.quantity("memory", units::bytes, ["1MiB", "4GiB"]), duration("time"), duration("wait"))
    });
    section.finish();

    let defaults = HookLimits::default();
    let plugin = PluginUse {
        config: config?,
        config_lines,
        grants,
        host_grants: HostGrants::ALL,
        limits,
        stated_limits: StatedLimits { memory: memory.is_some(), time: time.is_some() },
        memory: memory.map_or(defaults.memory_bytes, |stated| stated.value),
        time: time.map_or(Duration::from_millis(defaults.time_ms.into()), |stated| stated.value),
        ..PluginUse::new(component?)
    };
    Some(HookFile {
        name: name?,
        plugin,
        wait: wait.map_or(Duration::from_millis(defaults.wait_ms.into()), |stated| stated.value),
        cache: cache.map_or(Hook::DEFAULT_CACHE, |stated| stated.value),
        grant_places,
    })
}
