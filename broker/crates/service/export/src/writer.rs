//! Writes TOML in the layout of the manual's examples.

use super::{ExportedFile, IsRegistered, Owners, safe, short};
use itertools::Itertools as _;
use millrace_metadata::PluginReference;
use millrace_metadata::security::Owner;
use millrace_secrets::withheld::{PLACEHOLDER, has_placeholder};
use serde_json::Value;
use std::fmt::Write;

/// The bytes of a line above which a table is divided.
const LONGEST_LINE: usize = 100;

impl ExportedFile {
    /// Begins the file of something that has a kind and a name.
    pub(super) fn new(kind: &str, name: &str) -> Self {
        Self { name: format!("{kind}-{}.toml", safe(name)), ..Self::default() }
    }

    /// Begins a table. `head` has its brackets.
    pub(super) fn table(&mut self, head: &str) {
        self.text.extend([if self.text.is_empty() { "" } else { "\n" }, head, "\n"]);
    }

    /// Writes a key with its value, unless that is null or empty.
    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        let value = value.into();
        if value.is_null() || value.as_array().is_some_and(Vec::is_empty) || value == serde_json::json!({}) {
            return;
        }
        if has_placeholder(&value) {
            self.remark(format!(
                "{key} has a secret; for another cluster, replace {PLACEHOLDER} by it or by a reference such as ${{env:NAME}}"
            ));
        }
        self.assign(&name(key), &value);
    }

    /// Writes a value on one line, or a long table as a dotted key for each of its fields.
    fn assign(&mut self, path: &str, value: &Value) {
        let line = format!("{path} = {}\n", inline(value));
        match value.as_object().filter(|fields| line.len() > LONGEST_LINE && !fields.is_empty()) {
            Some(fields) => fields.iter().for_each(|(key, value)| self.assign(&format!("{path}.{}", name(key)), value)),
            None => self.text.push_str(&line),
        }
    }

    /// Writes SQL with its line breaks. It has no secrets, whatever it contains.
    pub(super) fn set_sql(&mut self, key: &str, text: &str) {
        let is_literal =
            text.contains('\n') && !text.contains("'''") && text.split(['\n', '\t']).all(|it| escaped(it) == it);
        let value = if is_literal { format!("'''\n{text}'''") } else { quoted(text) };
        self.text.extend([&name(key), " = ", &value, "\n"]);
    }

    /// Writes a config. A number or a flag has no quotes if it is read as the same text.
    pub(super) fn set_text(&mut self, key: &str, text: &str) {
        let plain = text.parse::<i64>().map(Value::from).or_else(|_| text.parse::<bool>().map(Value::from)).ok();
        self.set(key, plain.filter(|it| inline(it) == text).unwrap_or_else(|| text.into()));
    }

    /// Adds a note, also as a comment.
    pub(super) fn remark(&mut self, note: String) {
        self.text.extend(["# ", &escaped(&note), "\n"]);
        self.notes.push(note);
    }

    /// Writes the owner of a plugin or a connector. `None` stands for the node.
    pub(super) fn owner(&mut self, owner: Option<&Owner>, named: Owners) {
        match (owner, named) {
            (_, Owners::Unnamed) | (None, Owners::Users) => {}
            (None, Owners::All) => self.set("owner", millrace_files::owner::NODE),
            (Some(owner), _) => {
                self.set("owner", owner.principal.as_str());
                self.set("owner-groups", owner.groups.clone());
                self.set("owner-host", owner.host.to_string());
            }
        }
    }

    /// Returns the key and the value that name a plugin.
    pub(super) fn component(
        &mut self,
        plugin: &PluginReference,
        is_registered: IsRegistered<'_>,
    ) -> (&'static str, String) {
        match plugin {
            _ if plugin.is_mirror() => ("use", plugin.name.clone()),
            _ if plugin.is_native() || is_registered(plugin) => {
                ("use", format!("{}@{}", plugin.name, plugin.plain_version()))
            }
            _ => ("path", self.add_component(plugin)),
        }
    }

    /// Returns the path of a component. Its file has the name of the plugin, because an apply names the plugin after the file.
    pub(super) fn add_component(&mut self, plugin: &PluginReference) -> String {
        let entry = (format!("components/{}/{}.wasm", short(plugin.hash), safe(&plugin.name)), plugin.clone());
        if !self.components.contains(&entry) {
            self.components.push(entry.clone());
        }
        entry.0
    }
}

fn name(key: &str) -> String {
    let is_bare = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    if is_bare { key.to_owned() } else { quoted(key) }
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).join(", ")),
        Value::Object(fields) if !fields.is_empty() => {
            let fields = fields.iter().map(|(key, value)| format!("{} = {}", name(key), inline(value))).join(", ");
            format!("{{ {fields} }}")
        }
        other => other.to_string(),
    }
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(&text.replace('\\', "\\\\").replace('"', "\\\"")))
}

/// Escapes control characters, and those that would make an editor show the line in another order.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for it in text.chars() {
        match it {
            '\n' => escaped.push_str("\\n"),
            _ if it.is_control() || matches!(it, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') => {
                let _ = write!(escaped, "\\u{:04X}", u32::from(it));
            }
            _ => escaped.push(it),
        }
    }
    escaped
}
