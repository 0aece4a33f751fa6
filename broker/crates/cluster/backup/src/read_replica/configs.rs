//! Chooses the configs that a read replica takes from its original.
//!
//! They are those that a mirror copies. A replica also gets the configs about schemas if the cluster imports the schemas of its
//! original. A plugin that hides tagged fields refuses the records of a topic without these configs, so it never misses a tag.

use millrace_config::kafka_keys::{TopicSchemas, is_local_key, is_schema_key, topic_key};
use millrace_config::registries::BUILT_IN;
use millrace_metadata::Settings;
use millrace_metadata::schemas::Schemas;
use millrace_model::IntoOrdered as _;
use std::collections::BTreeMap;

const REGISTRY: &str = "millrace.schema.registry";
const CONTEXT: &str = "confluent.schema.validation.context.name";

/// Returns the changes that a replica with the `present` configs needs. `original` has the name and the configs of a topic in a
/// cluster with these schemas, which are imported into `context`.
pub(super) fn changes(
    (name, original): (&str, &Settings),
    (schemas, context): (&Schemas, Option<&str>),
    present: &Settings,
) -> BTreeMap<String, Option<String>> {
    let typing = TopicSchemas::of(name, original);
    // The metadata does not show whether the node files of the other cluster make an outside registry the default.
    let is_built_in = typing.registry.as_deref().map_or(schemas.last_id(&typing.context) > 0, |it| it == BUILT_IN);
    let (has_schemas, mut wanted) = (typing.is_typed() && is_built_in, original.clone());
    wanted.insert(REGISTRY.to_owned(), BUILT_IN.to_owned());
    if let Some(context) = context {
        wanted.insert(CONTEXT.to_owned(), format!("{context}{}", typing.context.trim_end_matches('.')));
    }
    let is_copied = |key: &str| topic_key(key).is_some() && !is_local_key(key) && (has_schemas || !is_schema_key(key));
    let keys =
        wanted.keys().chain(present.keys()).filter(|key| is_copied(key) && wanted.get(*key) != present.get(*key));
    keys.map(|key| (key.clone(), wanted.get(key).cloned())).into_map()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Pairs<'a> = &'a [(&'a str, &'a str)];

    const TYPED: (&str, &str) = ("millrace.value.format", "registry");

    /// Returns the changes as `key=value`, where a removal has no value.
    fn shown(original: Pairs<'_>, context: Option<&str>, present: Pairs<'_>) -> Vec<String> {
        let map = |pairs: Pairs<'_>| -> Settings {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let all = changes(("orders", &map(original)), (&Schemas::default(), context), &map(present));
        all.into_iter().map(|(key, value)| format!("{key}={}", value.unwrap_or_default())).collect()
    }

    #[test]
    fn a_replica_gets_the_configs_that_are_known_and_do_not_belong_to_a_cluster() {
        let original = [("cleanup.policy", "compact"), ("remote.storage.enable", "true"), ("of.a.later.release", "1")];
        let present = [("retention.ms", "5"), ("min.insync.replicas", "2"), TYPED];
        assert_eq!(shown(&original, None, &present), ["cleanup.policy=compact", "retention.ms="]);
        assert!(shown(&original, None, &original[..1]).is_empty());
    }

    #[test]
    fn a_replica_is_typed_only_by_the_schemas_that_are_imported_and_in_their_context() {
        let own = [TYPED, (REGISTRY, BUILT_IN), (CONTEXT, "eu")];
        assert_eq!(shown(&own, None, &[]).len(), 3);
        assert_eq!(shown(&own, Some(".east"), &own), [format!("{CONTEXT}=.east.eu")]);
        assert_eq!(shown(&own[..2], Some(".east"), &own), [format!("{CONTEXT}=.east")]);
        assert_eq!(shown(&own[..2], None, &own), [format!("{CONTEXT}=")]);
        assert!(shown(&[TYPED, (REGISTRY, "legacy")], None, &[]).is_empty());
        assert!(shown(&[TYPED], None, &[]).is_empty(), "the registry of the other cluster is empty");
    }
}
