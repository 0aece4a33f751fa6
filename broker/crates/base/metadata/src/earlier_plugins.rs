//! What the broker knows about stored plugins that do not describe themselves: the first-party ones by their names, and
//! all of them by some keys of their configs.
//!
//! The table also serves stored attachments without traits. It is closed: a new plugin, or a new option of one, says
//! what it does through `wit/describe.wit`.

use crate::Property::{
    AllowsInKey, Decrypts, DropsDeletions, IgnoresOrder, JoinsTables, KeepsKeys, KeepsTypes, KeepsValues,
    ListsKeptFields, NewValues, ReadsFrames, ReadsJson, ReplacesKeys, Reshapes, Selects, ShowsTagged, StampsWindows,
};
use crate::{HostGrants, Property, StateRule, Traits, WindowShape, Windows};
use serde_json::Value;

/// Returns the traits of a plugin. An unknown one has only those of [`conventions`].
pub(crate) fn traits(name: &str, version: &str, config: &str) -> Traits {
    let by_keys = conventions(config);
    let config = || serde_json::from_str::<Value>(config).unwrap_or_default();
    let tombstones = "a tombstone has no fields for its new key, so it keeps the old one unless that is an object with these \
                      fields; set `tombstones` to \"keep\" or \"drop\"";
    Traits {
        properties: [properties(name, version, &config), by_keys.properties].concat(),
        needs: (name == "validate-json").then_some(HostGrants { clock: false, random: true }),
        state_rules: state_rules(name),
        table_warning: (name == "set-key" && config().get("tombstones").is_none()).then(|| tombstones.to_owned()),
        ..by_keys
    }
}

/// Returns the traits that follow from the keys of a config, whatever its plugin is.
pub(crate) fn conventions(config: &str) -> Traits {
    // The config of a query's step is large, and most of it is a plan.
    #[derive(serde::Deserialize, Default)]
    #[serde(default, rename_all = "kebab-case")]
    struct Keys {
        tags: Value,
        mode: Value,
        allow_in_key: Value,
        new_values: Value,
        tombstones: Value,
        deletes: Value,
        keep: Value,
        r#type: Value,
        include: Value,
        whitelist: Value,
        window: Value,
    }
    let keys: Keys = serde_json::from_str(config).unwrap_or_default();
    let includes = !keys.r#type.is_null() && [keys.include, keys.whitelist].iter().any(|list| !list.is_null());
    let properties = [
        (keys.mode == "decrypt", ShowsTagged),
        (keys.allow_in_key == true, AllowsInKey),
        (keys.new_values == true, NewValues),
        (keys.tombstones == "drop" || keys.deletes == "drop", DropsDeletions),
        (keys.keep.is_array() || includes, ListsKeptFields),
    ];
    Traits {
        properties: properties.into_iter().filter_map(|(holds, property)| holds.then_some(property)).collect(),
        tags: keys.tags.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect(),
        windows: windows_in(&keys.window),
        ..Traits::default()
    }
}

/// Reads the table `window` of a config, where the SDKs expect it.
fn windows_in(table: &Value) -> Option<Windows> {
    let text = |key: &str| table.get(key)?.as_str();
    let period = |key: &str| {
        let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
        units.iter().find_map(|(unit, ms)| Some(i64::from(text(key)?.strip_suffix(unit)?.parse::<u32>().ok()?) * ms))
    };
    let shape = match ["tumbling", "hopping", "every", "sliding", "session"].map(period) {
        [Some(size), ..] => WindowShape::Hopping { size, every: size },
        [_, Some(size), Some(every), ..] => WindowShape::Hopping { size, every },
        [.., Some(size), _] => WindowShape::Sliding(size),
        [.., Some(gap)] => WindowShape::Session(gap),
        _ => WindowShape::Calendar { unit: text("calendar")?.to_owned(), zone: text("zone").map(str::to_owned) },
    };
    Some(Windows { shape, grace_ms: period("grace").unwrap_or(0) })
}

/// Returns true if a connector without a description reads JSON. A built-in one is not here, because its newest version describes it.
pub fn connector_reads_json(name: &str) -> bool {
    name == "object-sink"
}

fn properties(name: &str, version: &str, config: &dyn Fn() -> Value) -> Vec<Property> {
    // Before 1.0.5, a result had the time at which its window closed.
    let stamps_closing = || version.starts_with("0.") || (0..=4).any(|patch| version == format!("1.0.{patch}"));
    let properties: &[Property] = match name {
        "add-headers" => &[KeepsKeys, KeepsValues],
        "cast-fields" => &[ReadsJson, KeepsKeys],
        "convert-schema" | "validate-schema" => &[ReadsFrames],
        "count-by-window" if stamps_closing() => &[IgnoresOrder],
        "count-by-window" => &[IgnoresOrder, StampsWindows],
        "dedupe" | "rate-limit" => &[KeepsValues],
        "encrypt-fields" | "mask-fields" | "project-fields" => &[ReadsJson, KeepsKeys, KeepsTypes],
        "encrypt-per-person" => &[ReadsJson, KeepsKeys, KeepsTypes, Decrypts],
        "enrich" | "enrich-as-of" | "flatten" | "rename-fields" | "split" | "unwrap-debezium" => {
            &[ReadsJson, KeepsKeys, Reshapes]
        }
        "filter-fields" => &[ReadsJson, KeepsKeys, KeepsValues, Selects],
        "hash-fields" => &[ReadsJson, KeepsTypes],
        // A user's plugin can have this name, too.
        "join" if version.ends_with("+builtin") => &[IgnoresOrder],
        "join-tables" => &[JoinsTables],
        "jq" => &[ReadsJson],
        "route-by-field" => &[ReadsJson, KeepsValues, Selects],
        "sample" if config().get("by").is_some_and(|by| by == "$key") => &[KeepsKeys, KeepsValues],
        "sample" => &[KeepsKeys, KeepsValues, Selects],
        "set-key" => &[ReadsJson, ReplacesKeys, KeepsValues],
        "sql" => return of_query_step(&config()),
        "timestamp" => &[KeepsKeys],
        "validate-json" => &[ReadsJson, KeepsKeys, KeepsValues],
        _ => &[],
    };
    properties.to_vec()
}

fn of_query_step(config: &Value) -> Vec<Property> {
    let has_variant = |list: &str, variant: &str| {
        config.pointer(list).and_then(Value::as_array).is_some_and(|all| all.iter().any(|it| it.get(variant).is_some()))
    };
    let keeps_keys = config.pointer("/step/output/Results/key").is_some_and(|key| key == "Unchanged");
    let reads_values = has_variant("/step/input/Record", "Field") || has_variant("/step/input/Record", "Value");
    let selects = reads_values && has_variant("/step/before", "Filter");
    [keeps_keys.then_some(KeepsKeys), selects.then_some(Selects)].into_iter().flatten().collect()
}

fn state_rules(name: &str) -> Vec<StateRule> {
    let rule = |settings: &[(&str, Option<&str>)], consequence: &str| StateRule {
        settings: settings.iter().map(|&(key, default)| (key.to_owned(), default.map(str::to_owned))).collect(),
        consequence: consequence.to_owned(),
    };
    let by = || {
        rule(
            &[("by", Some("key"))],
            "has a state that does not fit its new `by`, so it forgets which records it has seen",
        )
    };
    match name {
        "dedupe" => vec![by()],
        "rate-limit" => vec![
            by(),
            rule(
                &[("per", None)],
                "has a state that does not fit its new `per`, so it may forget the records of the current period",
            ),
        ],
        "join" => vec![rule(
            &[("kind", Some("inner")), ("within", None), ("grace", Some("0s"))],
            "has stored its records for the old `kind`, `within` and `grace`, so it may miss their pairs, or be wrong \
             about which of them are unmatched",
        )],
        "join-tables" => vec![rule(
            &[("kind", Some("inner")), ("foreign-key", None), ("key-field", None)],
            "does not join its stored rows again, so their results stay those of the old `kind`, `foreign-key` and \
             `key-field`",
        )],
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_waits_for_the_windows_of_the_first_versions() {
        let stamps = |version| traits("count-by-window", version, "{}").has(StampsWindows);
        assert_eq!(["1.0.4", "0.0.0+ab", "1.0.5", "1.0.10"].map(stamps), [false, false, true, true]);
    }
}
