//! The plugins of topics whose attachments were lost with the cluster's metadata.
//!
//! The logs say which plugins processed the newest records, but not with which configs. The plugins are attached again with the config `null`, which
//! they refuse. So the topic accepts no record that they would have masked or rejected, until its topic file is applied again.

use millrace_config::builtin::Builtin;
use millrace_metadata::{Attachment, FaultPolicy, Image, Limits, Plugin, PluginReference, Stage};

/// The limits do not matter, because the plugins do not start.
const LIMITS: Limits = Limits { memory_bytes: 16 << 20, time_ms: 20, failures: None };

/// Returns the attachments of plugins as a log names them: `name@version:hash`, separated by spaces.
pub(super) fn attachments(plugins: &str) -> Vec<Attachment> {
    plugins.split_whitespace().filter_map(reference).map(attachment).collect()
}

fn reference(text: &str) -> Option<PluginReference> {
    let (plugin, hash) = text.split_once(':')?;
    let (name, version) = plugin.split_once('@')?;
    Some(PluginReference { name: name.to_owned(), version: version.to_owned(), hash: hash.parse().ok()? })
}

fn attachment(plugin: PluginReference) -> Attachment {
    Attachment::new(plugin, Stage::Produce, "null".to_owned(), LIMITS, FaultPolicy::Reject)
}

/// Returns the registration that an attachment needs. The size of a user's component is not known.
pub(super) fn registration(plugin: &PluginReference, builtins: &[Builtin], image: &Image) -> Plugin {
    let PluginReference { name, version, hash } = plugin;
    // A log does not say which plugins are built in. Registered as a user's, one would hide all later versions.
    match builtins.iter().find(|builtin| builtin.name == name && builtin.version == version) {
        Some(builtin) => builtin.entry(image),
        None => Plugin::new(name, version, *hash, 0),
    }
}
