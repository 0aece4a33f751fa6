//! Gives stored attachments of first-party plugins the traits that their components do not declare, or that their
//! release did not store.
//!
//! The table is closed: a new plugin, or a new option of one, says what it does through `wit/describe.wit`.

use crate::Property::{
    Decrypts, IgnoresOrder, JoinsTables, KeepsKeys, KeepsTypes, KeepsValues, ReadsFrames, ReadsJson, ReplacesKeys,
    Reshapes, Selects, StampsWindows,
};
use crate::{Attachment, HostGrants, PluginReference, Property, StateRule, Traits};
use serde_json::Value;

const OLD_KEY_OF_TOMBSTONES: &str = "a tombstone has no fields for its new key, so it keeps the old one unless that is an \
    object with these fields; set `tombstones` to \"keep\" or \"drop\"";

/// Declares the traits of an attachment that has none, if the table has its plugin.
pub(super) fn declare(attachment: &mut Attachment) {
    if !attachment.declared.is_none() {
        return;
    }
    let by_keys = Traits::in_config(&attachment.config);
    let traits = traits(&attachment.plugin, &attachment.config, &by_keys);
    if traits != by_keys {
        attachment.declared = traits.into();
    }
}

/// Adds what the table has for a plugin to the traits that follow from the keys of its config.
fn traits(PluginReference { name, version, .. }: &PluginReference, config: &str, by_keys: &Traits) -> Traits {
    let config = || serde_json::from_str::<Value>(config).unwrap_or_default();
    let keeps_old_keys = name == "set-key" && config().get("tombstones").is_none();
    Traits {
        properties: [properties(name, version, &config), by_keys.properties.clone()].concat(),
        needs: (name == "validate-json").then_some(HostGrants { clock: false, random: true }),
        state_rules: state_rules(name),
        table_warning: keeps_old_keys.then(|| OLD_KEY_OF_TOMBSTONES.to_owned()),
        ..by_keys.clone()
    }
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
