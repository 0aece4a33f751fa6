//! Describes a plugin to a broker from before the interface `describe`, which reads two lines of the log instead.
//!
//! Such a broker runs the components of this SDK while its cluster is upgraded. Without the lines, it would not hide a renamed field.

use super::{Action, Description, Layout, OtherFields, Part, WantedTypes};
use crate::{Level, log};
use serde_json::json;

/// Logs the description, unless the broker will ask for it.
pub fn describe_in_log(context: &[(String, String)], describe: fn() -> Description) {
    if context.iter().all(|(name, _)| name != "describe") {
        let description = describe();
        let lines = description.types.as_ref().map(types_line).into_iter().chain(effects_line(&description));
        lines.for_each(|line| log(Level::Trace, &line));
    }
}

fn types_line(WantedTypes { key, value, tagged, zeros, texts }: &WantedTypes) -> String {
    format!("types wanted: {}", json!({"key": key, "value": value, "tagged": tagged, "zeros": zeros, "texts": texts}))
}

fn effects_line(description: &Description) -> Option<String> {
    let paths = |has_action: fn(&Action) -> bool| -> Vec<_> {
        let fields = description.fields.iter().filter(|field| field.part == Part::Value && has_action(&field.action));
        fields.map(|field| &field.path).collect()
    };
    let is_hiding = |action: &Action| matches!(action, Action::Hides(_) | Action::Removes);
    let hidden = paths(is_hiding);
    let hides = !hidden.is_empty()
        || description.tagged.as_ref().is_some_and(is_hiding)
        || description.other_fields == OtherFields::SomeRemoved;
    let is_allow_list = description.other_fields == OtherFields::Removed;
    if matches!(description.layout, Layout::Unknown) && !hides && !is_allow_list {
        return None;
    }
    let effects = json!({
        "in-place": matches!(description.layout, Layout::InPlace),
        "copies": paths(|action| matches!(action, Action::Copies)),
        "copies-to-key": paths(|action| matches!(action, Action::CopiesToKey)),
        "hides": hides.then_some(hidden),
        "allow-list": is_allow_list,
    });
    Some(format!("effects: {effects}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::describe::{Field, Property};

    #[test]
    fn an_earlier_broker_learns_what_is_hidden_and_copied() {
        let fields = [Field::new(["a", "b"], Action::Hides(None)), Field::new(["c"], Action::CopiesToKey)];
        assert_eq!(
            effects_line(&Description::in_place(&[]).with_fields(fields)).unwrap(),
            r#"effects: {"allow-list":false,"copies":[],"copies-to-key":[["c"]],"hides":[["a","b"]],"in-place":true}"#
        );
    }

    #[test]
    fn a_plugin_that_says_nothing_about_fields_stays_undeclared() {
        assert_eq!(effects_line(&Description::new(&[Property::ReadsJson])), None);
    }
}
