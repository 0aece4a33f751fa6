//! The schemas of a topic's records, for those who may read or write it. They need no access to its registry.

use crate::{Control, ControlError, Operation};
use millrace_access::Caller;
use millrace_api::{ErrorKind, SchemaAnswer, SchemaQuery};
use millrace_config::kafka_keys::{SubjectName, TopicSchemas};
use millrace_schema::{Query, SchemaId};

impl Control {
    /// Returns a schema of the registry that a topic uses, if it exists. A view has the schemas of its source.
    ///
    /// # Errors
    /// Fails for a subject that is not one of the topic, and if the registry gives no answer.
    pub async fn topic_schema(
        &self,
        caller: &Caller,
        topic: &str,
        asked: &SchemaQuery,
    ) -> Result<Option<SchemaAnswer>, ControlError> {
        if !self.may_topic(caller, Operation::Write, topic) {
            self.authorize_topic(caller, Operation::Read, topic)?;
        }
        let (image, topic) = (self.image(), self.topic(topic)?);
        let source = image.source(&topic);
        let settings = TopicSchemas::of(&source.name, &source.config);
        let query = query(&settings, asked)
            .map_err(|reason| ControlError::Access { kind: ErrorKind::InvalidRequest, reason })?;
        match self.services()?.outside.choose(settings.registry.as_deref()).map_err(ControlError::unavailable)? {
            Some(outside) => outside.texts(&query).await.map_err(ControlError::unavailable),
            None => Err(ControlError::unavailable("the topic uses no outside registry")),
        }
    }
}

fn is_of_topic(settings: &TopicSchemas, subject: &str) -> bool {
    [&settings.key, &settings.value].iter().any(|part| match &part.subject {
        SubjectName::Fixed(name) => **name == *subject,
        SubjectName::ByRecord(prefix) => subject.strip_prefix(prefix).is_some_and(|name| !name.contains([':', '-'])),
    })
}

fn query(settings: &TopicSchemas, SchemaQuery { id, subject }: &SchemaQuery) -> Result<Query, String> {
    let parse = |id: &String| id.parse().map(SchemaId::Number).or_else(|_| id.parse().map(SchemaId::Guid));
    let id = id.as_ref().map(parse).transpose().map_err(|_| "the id is neither a number nor a GUID")?;
    match (id, subject.as_deref()) {
        (_, Some(subject)) if !is_of_topic(settings, subject) => {
            Err(format!("{subject:.250?} is no subject of this topic"))
        }
        (Some(id), Some(subject)) => Ok(Query::InSubject { subject: subject.into(), id }),
        (Some(id), None) => Ok(Query::Id { context: settings.context.clone(), id }),
        (None, Some(subject)) => Ok(Query::Latest { subject: subject.into() }),
        (None, None) => Err("the query needs an id or a subject".to_owned()),
    }
}
