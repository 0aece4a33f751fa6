//! What a plugin does to the fields of values, as far as hiding depends on it.

use millrace_plugin_host::description::{Action, Description, Layout, OtherFields, Part, Property};
use millrace_plugin_host::{Attachment as Attached, Kind};

/// The effects of a plugin with its config. It has none that it does not declare, except that it may move and copy fields unless `in_place` is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// True if each field that it keeps stays at its path, and nothing of a field reaches another place, except for those below.
    pub in_place: bool,
    /// The paths of which something reaches another field, a header or the timestamp.
    pub copies: Vec<Vec<String>>,
    /// The paths of which something reaches the key.
    pub copies_to_key: Vec<Vec<String>>,
    /// The paths that it hides, if it hides fields. They can be none, as for a plugin that selects fields by tags.
    pub hides: Option<Vec<Vec<String>>>,
    /// True if it keeps only fields that its config lists.
    pub allow_list: bool,
    /// The paths that it hides in the key. An empty path is the whole key.
    pub hides_in_key: Vec<Vec<String>>,
    /// True if it can leave records out because of their content.
    pub selects: bool,
}

impl Effects {
    /// Returns the effects of a plugin that changes, adds or removes fields where they are.
    pub fn in_place() -> Self {
        Self { in_place: true, ..Self::default() }
    }

    /// Returns the effects of a plugin, if they are known. A filter, a router and a function cannot change a field.
    pub(crate) fn of(attached: &Attached) -> Option<Self> {
        match (attached.kind(), attached.description()) {
            (Kind::Filter | Kind::Router, description) => {
                let properties = description.map_or(&[][..], |description| &description.properties);
                let selects = properties.is_empty() || properties.contains(&Property::Selects);
                Some(Self { selects, ..Self::in_place() })
            }
            (Kind::Function, _) => Some(Self::in_place()),
            (_, description) => Self::described(description?),
        }
    }

    fn described(description: &Description) -> Option<Self> {
        let paths = |part: Part, has_action: fn(&Action) -> bool| -> Vec<_> {
            let fields = description.fields.iter().filter(|field| field.part == part && has_action(&field.action));
            fields.map(|field| field.path.clone()).collect()
        };
        let has = |property: Property| description.properties.contains(&property);
        let mut hides_in_key = paths(Part::Key, Action::is_hiding);
        // A plugin that keeps types changes something only to hide it.
        if has(Property::ReplacesKeys) && has(Property::KeepsTypes) {
            hides_in_key.push(Vec::new());
        }
        let hidden = paths(Part::Value, Action::is_hiding);
        let hides = !hidden.is_empty()
            || description.tagged.as_ref().is_some_and(Action::is_hiding)
            || description.other_fields == OtherFields::SomeRemoved;
        let allow_list = description.other_fields == OtherFields::Removed;
        let is_declared = hides || allow_list || !matches!(description.layout, Layout::Unknown);
        is_declared.then(|| Self {
            in_place: matches!(description.layout, Layout::InPlace),
            copies: paths(Part::Value, |action| matches!(action, Action::Copies)),
            copies_to_key: paths(Part::Value, |action| matches!(action, Action::CopiesToKey)),
            hides: hides.then_some(hidden),
            allow_list,
            hides_in_key,
            selects: has(Property::Selects),
        })
    }
}
