//! The format of the registry in snapshots: `contexts`, `schemas`, `subjects`, `settings` and `skipped_ids`. The indexes are built when it is read.

use super::{Context, Schemas, ScopeSettings, StoredSchema, Version, split};
use millrace_model::IntoOrdered as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    contexts: BTreeMap<Arc<str>, Context>,
    schemas: Vec<Arc<StoredSchema>>,
    subjects: BTreeMap<Arc<str>, Vec<StoredVersion>>,
    settings: BTreeMap<Arc<str>, ScopeSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_ids: Option<i32>,
}

#[derive(Serialize, Deserialize)]
struct StoredVersion {
    version: i32,
    id: i32,
    time: i64,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl Schemas {
    pub(crate) const fn is_empty(&self) -> bool {
        self.bytes == 0 && self.skipped_ids == 0
    }
}

impl Serialize for Schemas {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut stored = Stored {
            contexts: self.contexts.iter().cloned().collect(),
            schemas: self.schemas.iter().map(|(_, schema)| Arc::clone(schema)).collect(),
            subjects: BTreeMap::new(),
            settings: self.settings.iter().cloned().collect(),
            skipped_ids: Some(self.skipped_ids).filter(|id| *id > 0),
        };
        for (_, Version { subject, number, schema, time, is_deleted }) in self.versions.iter() {
            let version = StoredVersion { version: *number, id: schema.id, time: *time, deleted: *is_deleted };
            stored.subjects.entry(Arc::clone(subject)).or_default().push(version);
        }
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Schemas {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (stored, mut all) = (Stored::deserialize(deserializer)?, Self::default());
        all.skipped_ids = stored.skipped_ids.unwrap_or(0);
        let schemas = stored.schemas.iter().map(|it| ((&*it.context, it.id), it)).into_map();
        stored.contexts.iter().for_each(|(name, context)| all.put_context(name, *context));
        for (subject, versions) in &stored.subjects {
            for &StoredVersion { version: number, id, time, deleted: is_deleted } in versions {
                let missing = || D::Error::custom(format!("the subject {subject:?} has the unknown schema {id}"));
                let schema = Arc::clone(schemas.get(&(split(subject).0, id)).ok_or_else(missing)?);
                all.put_version(Version { subject: Arc::clone(subject), number, schema, time, is_deleted });
            }
        }
        stored.settings.into_iter().for_each(|(scope, settings)| all.change_settings(&scope, |it| *it = settings));
        Ok(all)
    }
}
