//! Tests of the plugin that a file gets if a user has pushed one with the name of a built-in plugin.

use super::{after, cluster, follower, plan_of_plugins};
use crate::{attachment, resolved};
use millrace_builtins::builtins;
use millrace_files::topic::{PluginUse, TopicFile};
use millrace_metadata::{Attachment, Command, ContentHash, Image, Plugin};

fn with_plugin(image: &Image, plugin: Plugin) -> Image {
    after(image, &Command::RegisterPlugin(plugin))
}

/// Returns a cluster with the built-in `parse` of two releases, and a user's with this version.
fn with_users(version: &str) -> Image {
    let entry = |version: &str| Plugin::new("parse", version, ContentHash::of(version.as_bytes()), 1);
    let image = with_plugin(&with_plugin(&cluster(), entry("1.0.6+builtin")), entry(version));
    with_plugin(&image, image.entry_for_built_in(entry("1.0.7")))
}

fn step(name: &str) -> PluginUse {
    let text = format!("[topic]\nname = 'in'\n{}", follower(name, "outputs = ['out']"));
    TopicFile::parse("in.toml", &text).unwrap().plugins.remove(0)
}

/// Returns the version that a step gets. It runs the version `present` now, if there is one.
fn selected(image: &Image, step: &PluginUse, present: Option<&str>) -> String {
    let attached = |version| attachment("in", step, image.plugin("parse", version).unwrap().reference());
    let present: Vec<Attachment> = present.into_iter().map(attached).collect();
    resolved("in", step, &[], &present, image, &[], builtins()).unwrap().0.plugin.version
}

#[test]
fn neither_plugin_replaces_the_other_unless_the_version_asks_for_that() {
    let image = with_users("1.0.0");
    for (name, present, expected) in [
        ("parse", None, "1.0.0"),
        ("parse@1", Some("1.0.0"), "1.0.0"),
        ("parse@1", Some("1.0.6+builtin"), "1.0.7"),
        ("parse@1.0.6", Some("1.0.6+builtin"), "1.0.6+builtin"),
        ("parse@1.0.7", None, "1.0.7"),
        ("parse@1.0.0", Some("1.0.7"), "1.0.0"),
    ] {
        assert_eq!(selected(&image, &step(name), present), expected, "{name} after {present:?}");
    }
}

#[test]
fn the_step_of_a_query_gets_the_built_in_plugin_also_if_a_user_has_its_version() {
    let image = with_users("1.0.7");
    let mut step = step("parse");
    assert_eq!(selected(&image, &step, None), "1.0.7");
    step.config.value = format!("{}null}}", millrace_secrets::QUERY_STEP);
    assert_eq!(selected(&image, &step, None), "1.0.7+builtin");
}

#[test]
fn a_marked_version_is_exported_without_its_mark_and_applies_without_a_change() {
    let marked = Plugin::new("parse", "1.0.7+builtin", ContentHash::of(b"parse"), 1);
    let image = with_plugin(&cluster(), marked);
    let (image, _) = super::chains::applied(&image, &follower("parse@1", "outputs = ['out']"));
    assert_eq!(image.topic("in").unwrap().attachments[0].plugin.version, "1.0.7+builtin");
    assert!(plan_of_plugins(&image, &follower("parse@1.0.7", "outputs = ['out']")).is_empty());
}
