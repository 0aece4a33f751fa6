//! The metadata and the rules of a schema: how a new version inherits them, and the GUID, which covers them.

use crate::RegistryError;
use md5::{Digest, Md5};
use millrace_metadata::schemas::{DataRule, Definition, RuleSet, SchemaMetadata, SubjectConfig, Version};
use millrace_model::{IntoOrdered as _, Message};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The property that has the number of a version, so that an old schema can be registered again as a new version.
pub const VERSION: &str = "confluent:version";

/// Returns the GUID that Confluent's registry gives a schema: the MD5 hash of all its texts, without separators.
pub fn guid(definition: &Definition) -> Uuid {
    let mut hash = Md5::new();
    hash.update(&definition.text);
    for reference in &definition.references {
        hash.update(&reference.name);
        hash.update(&reference.subject);
        hash.update(reference.version.to_be_bytes());
    }
    if let Some(metadata) = &definition.metadata {
        hash.update([1]);
        metadata.texts().for_each(|text| hash.update(text));
    }
    if let Some(rules) = &definition.rule_set {
        hash.update([1]);
        for rule in rules.rules() {
            rule.texts().chain(rule.disabled.then_some("\u{1}")).for_each(|text| hash.update(text));
        }
        rules.enable_at.iter().for_each(|place| hash.update(place));
    }
    Uuid::from_bytes(hash.finalize().into())
}

pub(crate) fn property<'a>(definition: &'a Definition, key: &str) -> Option<&'a str> {
    definition.metadata.as_ref()?.properties.get(key).map(String::as_str)
}

/// Returns true if a version has the metadata and the rules that are asked for. Only one of both needs the property [`VERSION`].
pub(crate) fn agrees(wanted: &Definition, version: &Version) -> bool {
    let stored = &*version.schema.definition;
    let without_number = |definition: &Definition| {
        let mut metadata = definition.metadata.clone().unwrap_or_default();
        metadata.properties.remove(VERSION);
        metadata
    };
    let has_metadata = match (property(wanted, VERSION), property(stored, VERSION)) {
        (Some(number), None) if number.parse() != Ok(version.number) => false,
        (Some(_), None) | (None, Some(_)) => without_number(wanted) == without_number(stored),
        _ => wanted.metadata == stored.metadata,
    };
    has_metadata && wanted.rule_set == stored.rule_set
}

/// Gives a schema the metadata and the rules of the version before it, unless it has its own, and merges them with those of the config.
pub(crate) fn inherit(definition: &mut Definition, previous: Option<&Version>, config: &SubjectConfig) {
    let previous = previous.map(|version| &version.schema.definition);
    let own = definition.metadata.take().or_else(|| previous?.metadata.clone());
    let layers = [config.default_metadata.clone(), own, config.override_metadata.clone()];
    definition.metadata = layers.into_iter().flatten().reduce(merge_metadata);
    let own = definition.rule_set.take().or_else(|| previous?.rule_set.clone());
    let layers = [config.default_rule_set.clone(), own, config.override_rule_set.clone()];
    definition.rule_set = layers.into_iter().flatten().reduce(merge_rules);
}

fn merge_metadata(mut lower: SchemaMetadata, upper: SchemaMetadata) -> SchemaMetadata {
    lower.tags.extend(upper.tags);
    lower.properties.extend(upper.properties);
    lower.sensitive.extend(upper.sensitive);
    lower
}

fn merge_rules(lower: RuleSet, upper: RuleSet) -> RuleSet {
    let merge = |mut lower: Vec<DataRule>, upper: Vec<DataRule>| {
        let names = upper.iter().map(|rule| rule.name.clone()).into_set();
        lower.retain(|rule| !names.contains(&rule.name));
        lower.into_iter().chain(upper).collect()
    };
    RuleSet {
        migration_rules: merge(lower.migration_rules, upper.migration_rules),
        domain_rules: merge(lower.domain_rules, upper.domain_rules),
        encoding_rules: merge(lower.encoding_rules, upper.encoding_rules),
        enable_at: upper.enable_at.or(lower.enable_at),
    }
}

/// Fills in the defaults of rules, and refuses those that no client could run.
pub(crate) fn complete(rules: &mut RuleSet) -> Result<(), RegistryError> {
    const OF_VALUES: [&str; 3] = ["WRITE", "READ", "WRITEREAD"];
    // The reasons quote only the rules.
    let invalid = |reason: &str| Err(RegistryError::InvalidRules(Message::own(reason.to_owned())));
    match rules.enable_at.as_deref() {
        None | Some("ALL" | "CLIENT" | "GATEWAY" | "NONE") => {}
        Some("SERVER") => {
            return invalid("enableAt is SERVER, but this registry runs no rules; use CLIENT, or a plugin");
        }
        Some(_) => return invalid("enableAt must be ALL, CLIENT, GATEWAY or NONE"),
    }
    let mut names = BTreeSet::new();
    for (list, modes) in [
        (&mut rules.migration_rules, ["UPGRADE", "DOWNGRADE", "UPDOWN"]),
        (&mut rules.domain_rules, OF_VALUES),
        (&mut rules.encoding_rules, OF_VALUES),
    ] {
        for rule in list {
            for (field, default) in [(&mut rule.kind, "TRANSFORM"), (&mut rule.mode, "WRITEREAD")] {
                *field = if field.is_empty() { default.to_owned() } else { std::mem::take(field) };
            }
            let is_repeated = !names.insert(rule.name.clone());
            if let Some(fault) = fault(rule, modes).or(is_repeated.then(|| "occurs twice".to_owned())) {
                return invalid(&format!("the rule '{:.100}' {fault}", rule.name));
            }
        }
    }
    Ok(())
}

fn fault(rule: &DataRule, modes @ [.., both_ways]: [&str; 3]) -> Option<String> {
    let is_name = rule.name.len() <= 256
        && rule.name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && rule.name.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter));
    let has_two_actions = rule.on_success.iter().chain(&rule.on_failure).any(|action| action.contains(','));
    Some(match () {
        () if !is_name => "needs a name of up to 256 letters, digits, '_' and '-' that begins with a letter".to_owned(),
        () if rule.executor.is_empty() => "has no type".to_owned(),
        () if !["TRANSFORM", "CONDITION"].contains(&&*rule.kind) => "must be a TRANSFORM or a CONDITION".to_owned(),
        () if !modes.contains(&&*rule.mode) => format!("needs one of the modes {}", modes.join(", ")),
        () if has_two_actions && rule.mode != both_ways => format!("can have two actions only in the mode {both_ways}"),
        () => return None,
    })
}
