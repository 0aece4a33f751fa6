//! What a plugin says that it does with fields, and where in the stored record those are.

use crate::plan::SchemaChecks;
use millrace_metadata::{Attachment, Traits};
use millrace_plugins::description::{self, Action, Description, Field, Layout, Property};
use millrace_schema::{Format, Part, Registered, Schema, Writer};
use std::sync::Arc;

/// The names that lead to a field.
pub(super) type Names = Vec<String>;

/// An attachment with its traits and its description.
pub(super) struct Described<'a> {
    pub attachment: &'a Attachment,
    pub name: &'a str,
    pub traits: Arc<Traits>,
    pub description: Option<Arc<Description>>,
}

/// Where a field that a plugin gets is in the stored record.
pub(super) struct Origin {
    pub path: Names,
    /// False if an earlier plugin may have made or converted it.
    pub is_certain: bool,
}

impl SchemaChecks {
    /// Asks the plugin of an attachment for its description.
    pub(super) async fn described<'a>(&self, topic: &str, attachment: &'a Attachment) -> Described<'a> {
        let description = self.store.describe(topic, attachment).await;
        Described { attachment, name: &attachment.plugin.name, traits: attachment.traits(), description }
    }
}

/// Returns the part that has a field.
pub(super) const fn part_of(field: &Field) -> Part {
    match field.part {
        description::Part::Key => Part::Key,
        description::Part::Value => Part::Value,
    }
}

impl Described<'_> {
    /// Returns the schema of its results, if it declares a valid one.
    pub fn output_schema(&self) -> Option<Writer> {
        let text = self.description.as_ref()?.output_schema.as_ref()?;
        let schema = Arc::new(Schema::parse(Format::Json, text, &[]).ok()?);
        Writer::new(Arc::new(Registered { id: 0, guid: None, schema, tags: Default::default() }), None).ok()
    }

    /// Returns the fields of its records that its config names, apart from those in a condition.
    pub fn named_fields(&self) -> Vec<&Field> {
        let all = self.description.iter().flat_map(|description| &description.fields);
        all.filter(|field| !field.implied && !matches!(field.action, Action::Adds)).collect()
    }

    /// Returns what it does with the fields that have its tags.
    pub fn tagged(&self) -> Option<&Action> {
        self.description.as_ref()?.tagged.as_ref()
    }

    /// Returns the path that a field of its result had before, or `None` if that is not known.
    fn earlier_path(&self, part: Part, path: &[String]) -> Option<Names> {
        let Description { properties, layout, fields, .. } = self.description.as_deref()?;
        let mut of_part = fields.iter().filter(|field| part_of(field) == part).peekable();
        let names_part = of_part.peek().is_some();
        if of_part.any(|field| field.action.is_change() && path.starts_with(&field.path)) {
            return None;
        }
        if part == Part::Key {
            let is_known = properties.contains(&Property::KeepsKeys) || names_part;
            return (is_known && !properties.contains(&Property::ReplacesKeys)).then(|| path.to_vec());
        }
        match layout {
            Layout::Unknown | Layout::Rearranged => None,
            Layout::InPlace => Some(path.to_vec()),
            Layout::Moved(all) => {
                let moved = all.iter().filter_map(|it| Some((&it.old, path.strip_prefix(&it.new[..])?)));
                let innermost = moved.min_by_key(|(_, rest)| rest.len());
                Some(innermost.map_or_else(|| path.to_vec(), |(old, rest)| [old, rest].concat()))
            }
            Layout::Flattened(delimiter) => {
                let (joined, rest) = path.split_first()?;
                // A delimiter other than the dot can also be a part of a name.
                let is_clear = delimiter == "." || !joined.contains(delimiter);
                is_clear.then(|| joined.split(delimiter).map(str::to_owned).chain(rest.to_vec()).collect())
            }
        }
    }
}

/// Follows a field back through the plugins that have had its record, which are given in their order.
pub(super) fn origin(part: Part, path: &[String], earlier: &[Described<'_>]) -> Origin {
    let mut origin = Origin { path: path.to_vec(), is_certain: true };
    for plugin in earlier.iter().rev() {
        match plugin.earlier_path(part, &origin.path) {
            Some(path) => origin.path = path,
            None => origin.is_certain = false,
        }
    }
    origin
}
