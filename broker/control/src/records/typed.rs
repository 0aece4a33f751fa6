//! Encodes posted JSON for a typed topic, under the latest versions of its subjects.

use crate::{Control, ControlError, IngestError, Operation, Resource};
use bytes::Bytes;
use millrace_access::Caller;
use millrace_config::kafka_keys::{RecordFormat, SubjectName, TopicSchemas, is_schema_key};
use millrace_partition::RecordRejection;
use millrace_schema::{Catalog, CatalogError, Lookups, Part, ReadError, Writer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The most bytes of the records that are encoded together. A default in a schema can make a large record of `{}`.
const MOST_BYTES: usize = 64 << 20;

impl Control {
    /// Returns the configs of a topic that are about its schemas. A view has those of its source, with its own formats.
    ///
    /// # Errors
    /// Fails if there is no such topic.
    pub fn formats(&self, caller: &Caller, name: &str) -> Result<BTreeMap<String, String>, ControlError> {
        self.authorize(caller, Operation::Describe, Resource::topic(name))?;
        let image = self.image();
        let topic = image.topic(name).ok_or_else(|| ControlError::UnknownTopic(format!("{name:.250}")))?;
        let of_source = image.source(topic).config.iter().filter(|(key, _)| !key.ends_with(".subject"));
        let configs = of_source.chain(&topic.config).filter(|(key, _)| is_schema_key(key));
        Ok(configs.map(|(key, value)| (key.clone(), value.clone())).collect())
    }

    /// Returns keys or values as a topic stores this JSON. Unless the topic is typed, that is the JSON itself.
    ///
    /// # Errors
    /// Fails if the topic has no schema for them, or with those that do not fit it.
    pub async fn encode(
        &self,
        caller: &Caller,
        topic: &str,
        part: Part,
        all: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, ControlError> {
        self.authorize(caller, Operation::Write, Resource::topic(topic))?;
        let Some(writer) = self.writer(caller, topic, part).await? else { return Ok(all) };
        let encode = move || {
            let (mut encoded, mut refused, mut size) = (Vec::new(), Vec::new(), 0);
            for (index, json) in (0..).zip(all) {
                let mut bytes = Vec::with_capacity(json.len());
                let outcome = writer.encode(part, &json, &mut bytes);
                size += bytes.len();
                match outcome {
                    _ if size > MOST_BYTES => {
                        let reason =
                            format!("the encoded records have more than {MOST_BYTES} bytes; post fewer at a time");
                        return Err(IngestError::Refused(reason, Vec::new()));
                    }
                    Ok(()) => encoded.push(bytes.into()),
                    Err(error) => {
                        let reason = format!("the {} cannot be encoded: {error}", part.name());
                        refused.push(RecordRejection { index, reason });
                    }
                }
            }
            refused
                .first()
                .map(|first| first.reason.clone())
                .map_or(Ok(encoded), |it| Err(IngestError::Refused(it, refused)))
        };
        Ok(self.services()?.io.compute(encode).await.map_err(ControlError::unavailable)??)
    }

    /// Returns the registry with the name that a topic has in its config. That of the cluster is read with the rights of the caller.
    pub(crate) fn catalog(&self, caller: &Caller, registry: Option<&str>) -> Result<Arc<dyn Catalog>, CatalogError> {
        let services = self.services().map_err(|error| CatalogError::Unavailable(error.to_string()))?;
        Ok(match services.outside.choose(registry)? {
            Some(outside) => Arc::new(outside.clone()),
            None => services.schemas.catalog(caller.clone()),
        })
    }

    async fn writer(&self, caller: &Caller, topic: &str, part: Part) -> Result<Option<Writer>, ControlError> {
        let schemas =
            self.image().topic(topic).filter(|it| it.view_of.is_none()).map(|it| TopicSchemas::of(topic, &it.config));
        let Some(schemas) = schemas.filter(|it| part.of(&it.key, &it.value).format == RecordFormat::Registry) else {
            return Ok(None);
        };
        let (settings, name) = (part.of(&schemas.key, &schemas.value), part.name());
        let closed = |reason: String| {
            IngestError::Closed(format!(
                "{topic} is typed, and {reason}, or post encoded bytes as application/octet-stream"
            ))
        };
        let SubjectName::Fixed(subject) = &settings.subject else {
            return Err(closed(format!("its subjects are named after records; set millrace.{name}.subject")).into());
        };
        let catalog =
            self.catalog(caller, schemas.registry.as_deref()).map_err(|it| IngestError::NotNow(it.to_string()))?;
        let mut lookups = Lookups::new(catalog, Arc::clone(&schemas.context));
        match lookups.until_known(|it| it.latest(subject, settings.message.as_deref())).await {
            Ok(writer) => Ok(Some(writer)),
            Err(ReadError::Catalog(CatalogError::Refused(reason))) => {
                Err(closed(format!("{reason}; ask for that right")).into())
            }
            Err(error @ ReadError::Catalog(_)) => Err(IngestError::NotNow(error.to_string()).into()),
            Err(error) => Err(closed(format!("{error}; register one for the {name}")).into()),
        }
    }
}
