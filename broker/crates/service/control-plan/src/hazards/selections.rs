//! The settings with which a connector leaves out tables, columns or fields. They have the names that Debezium and the JDBC
//! connectors give them, such as `column.exclude.list`.

use millrace_api::{Hazard, HazardKind};
use millrace_config::kafka_keys::list_items;
use millrace_metadata::Settings;
use millrace_model::{Message, message};

/// What the items of a list stand for.
#[derive(PartialEq, Eq)]
enum List {
    Hidden,
    Shown,
}

/// Returns the kind of a list, and what it selects, such as `column`. A list can have several names.
fn list_of(key: &str) -> Option<(List, &str)> {
    let (scope, rest) = key.split_once('.')?;
    let list = match rest {
        "include.list" | "whitelist" => List::Shown,
        "exclude.list" | "blacklist" => List::Hidden,
        _ if scope == "column" && (rest.starts_with("mask.") || rest.starts_with("truncate.")) => List::Hidden,
        _ => return None,
    };
    Some((list, scope.trim_end_matches('s')))
}

/// Returns a hazard for each list of hidden items that loses one, and for each list of shown items that is removed.
pub(super) fn widened(subject: &Message, old: &Settings, new: &Settings) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    for (key, value) in old {
        let Some(list) = list_of(key) else { continue };
        let successors = new.iter().filter(|(other, _)| list_of(other).as_ref() == Some(&list));
        let remaining = Vec::from_iter(successors.flat_map(|(_, value)| list_items(value)));
        let is_wider = match list.0 {
            List::Hidden => list_items(value).any(|item| !remaining.contains(&item)),
            List::Shown => list_items(value).next().is_some() && remaining.is_empty(),
        };
        if is_wider {
            let text = message!("the readers of the results of {subject} get what its setting {key} has hidden");
            let topic = subject.to_string();
            hazards.push(Hazard { topic, kind: HazardKind::Exposure, omitted: true, count: None, text });
        }
    }
    hazards
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_that_hides_less_by_an_omission_is_a_hazard() {
        let settings = |line: &str| -> Settings {
            line.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).into_iter().collect()
        };
        for (old, new, hazards) in [
            ("column.exclude.list=t.ssn", "", 1),
            ("column.exclude.list=t.ssn,t.pin", "column.exclude.list=t.pin", 1),
            ("column.exclude.list=t.ssn", "table.exclude.list=t.ssn", 1),
            ("column.mask.with.8.chars=t.ssn", "", 1),
            ("table.include.list=orders", "", 1),
            ("column.exclude.list=t.ssn", "column.exclude.list=t.pin, t.ssn", 0),
            ("column.blacklist=t.ssn", "column.exclude.list=t.ssn", 0),
            ("column.mask.with.8.chars=t.ssn", "column.mask.with.4.chars=t.ssn", 0),
            ("fields.whitelist=id,name", "field.include.list=id", 0),
            ("snapshot.mode=never", "", 0),
        ] {
            assert_eq!(widened(&"connector c".into(), &settings(old), &settings(new)).len(), hazards, "{old} to {new}");
        }
    }
}
