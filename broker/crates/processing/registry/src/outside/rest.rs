//! A client of Confluent's REST API.

use super::{Source, references};
use crate::SchemaAnswer;
use futures::future::BoxFuture;
use millrace_config::client::path_segment;
use millrace_metadata::schemas::{qualify, split};
use millrace_schema::{CatalogError, Fetch, Format, Query, SchemaId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;

/// The response of a registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// Its HTTP status.
    pub status: u16,
    /// Its body.
    pub body: Vec<u8>,
}

/// Carries requests to one registry. It is displayed as the address of that.
pub trait Transport: Send + Sync + fmt::Debug + fmt::Display {
    /// Sends a request with a body of JSON, or an empty one. The path begins with `/`. Time and size of the response must be bounded.
    fn send(&self, method: &'static str, path: String, body: Vec<u8>) -> Fetch<Reply>;
}

/// A reference of a schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Link {
    /// The name by which the schema uses the other one.
    pub name: String,
    /// The subject of the other one. Without a context, it has that of the schema.
    pub subject: String,
    /// Its version, or -1 for the latest one.
    pub version: i32,
}

/// A schema as a registry returns it. Registries differ in the fields that they leave out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Document {
    /// Its version in the subject.
    pub version: Option<i32>,
    /// Its id.
    pub id: Option<i32>,
    /// Its GUID.
    pub guid: Option<String>,
    /// The name of its format. The default is Avro.
    pub schema_type: Option<String>,
    /// Its text.
    pub schema: String,
    /// The schemas that it uses directly.
    pub references: Option<Vec<Link>>,
    /// Its tags and properties.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
    /// The rules that Confluent's serializers run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Value>,
    /// When it was registered, in milliseconds since 1970.
    pub ts: Option<i64>,
}

impl Document {
    /// Returns the name of its format.
    pub fn format(&self) -> &str {
        self.schema_type.as_deref().unwrap_or(Format::Avro.name())
    }

    /// Returns the schemas that it uses directly.
    pub fn links(&self) -> &[Link] {
        self.references.as_deref().unwrap_or_default()
    }
}

pub(super) fn context_of(subject: &str) -> &str {
    split(subject).0
}

#[derive(Default, Deserialize)]
struct ErrorBody {
    error_code: Option<u32>,
    #[serde(alias = "error")]
    message: Option<String>,
}

/// A client of one registry. Cheap to clone.
#[derive(Clone, Debug, derive_more::Display)]
#[display("the registry at {}", self.0)]
pub struct Rest(Arc<dyn Transport>);

impl Rest {
    /// Creates the client.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        Self(transport)
    }

    /// Returns what a path has, or `None` if the registry says that its subject, version, schema or setting does not exist.
    ///
    /// # Errors
    /// Fails if the registry does not answer, refuses the request, or does not have the path.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, CatalogError> {
        let reply = self.0.send("GET", path.to_owned(), Vec::new()).await?;
        if reply.status == 404 && error_of(&reply).error_code.is_some_and(|code| code / 100 == 404) {
            return Ok(None);
        }
        self.read(path, &reply).map(Some)
    }

    /// Like [`Self::get`], for a path that some registries lack.
    ///
    /// # Errors
    /// Fails if the registry does not answer, or refuses the request.
    pub async fn get_if_served<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, CatalogError> {
        let reply = self.0.send("GET", path.to_owned(), Vec::new()).await?;
        if [404, 405, 501].contains(&reply.status) { Ok(None) } else { self.read(path, &reply).map(Some) }
    }

    /// Sends a request, without a body if that is null.
    ///
    /// # Errors
    /// Fails unless it succeeds.
    pub async fn send<T: DeserializeOwned>(
        &self,
        method: &'static str,
        path: &str,
        body: &Value,
    ) -> Result<T, CatalogError> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into() };
        self.read(path, &self.0.send(method, path.to_owned(), body).await?)
    }

    fn read<T: DeserializeOwned>(&self, path: &str, reply: &Reply) -> Result<T, CatalogError> {
        let (status, path) = (reply.status, path.split('?').next().unwrap_or(path));
        let ErrorBody { error_code, message } = if status < 300 { ErrorBody::default() } else { error_of(reply) };
        // The other side has written it.
        let message = message.map(|it| format!(": {:.2000}", it.replace(char::is_control, " "))).unwrap_or_default();
        let unavailable = |what: String| Err(CatalogError::Unavailable(format!("{self} {what}")));
        match status {
            200..=299 => serde_json::from_slice(&reply.body).or_else(|_| {
                unavailable(format!("answers {path:.300} with something else than Confluent's API; check its URL"))
            }),
            300..=399 => unavailable(format!("answers {status}, and redirects are not followed; write its final URL")),
            401 => unavailable(format!("answers 401{message}; check the credentials")),
            404 if error_code.is_none_or(|code| code / 100 != 404) => {
                unavailable(format!("does not have the path {path:.300}; check its URL"))
            }
            408 | 429 | 500.. => unavailable(format!("answers {status}{message}")),
            409 => Err(CatalogError::Incompatible(format!("{self} answers 409{message}"))),
            _ => Err(CatalogError::Refused(format!("{self} answers {status}{message}"))),
        }
    }

    /// Returns a version of a subject, or with -1 the latest one that is not deleted.
    ///
    /// # Errors
    /// Fails like [`Self::get`].
    pub fn version<'a>(
        &'a self,
        subject: &'a str,
        version: i32,
    ) -> BoxFuture<'a, Result<Option<Document>, CatalogError>> {
        Box::pin(async move {
            let version = if version == -1 { "latest".to_owned() } else { format!("{version}?deleted=true") };
            self.get(&format!("/subjects/{}/versions/{version}", path_segment(subject))).await
        })
    }

    /// Fetches the references of a schema in a context.
    ///
    /// # Errors
    /// Fails if one is missing, if they form a circle or exceed the limits, or like [`Self::get`].
    pub fn complete<'a>(
        &'a self,
        context: &'a str,
        document: Document,
    ) -> BoxFuture<'a, Result<SchemaAnswer, CatalogError>> {
        Box::pin(async move {
            let tags = document.metadata.as_ref().and_then(|it| serde_json::from_value(it.get("tags")?.clone()).ok());
            Ok(SchemaAnswer {
                id: document.id.unwrap_or_default(),
                references: references::resolve(self, context, document.links()).await?,
                format: document.format().to_owned(),
                tags: tags.unwrap_or_default(),
                guid: document.guid,
                text: document.schema,
            })
        })
    }

    async fn of_id(&self, context: &str, id: i32) -> Result<Option<SchemaAnswer>, CatalogError> {
        let Some(document) = self.get(&format!("/schemas/ids/{id}{}", in_context(context))).await? else {
            return Ok(None);
        };
        self.complete(context, Document { id: Some(id), ..document }).await.map(Some)
    }

    /// Returns the context and the number for an id. A GUID is the same in all contexts, and the given one is preferred.
    async fn number(&self, context: &str, id: SchemaId) -> Result<Option<(String, i32)>, CatalogError> {
        #[derive(Deserialize)]
        struct Found {
            context: String,
            id: i32,
        }
        let guid = match id {
            SchemaId::Number(id) => return Ok((id >= 0).then(|| (context.to_owned(), id))),
            SchemaId::Guid(guid) => guid,
        };
        let all: Vec<Found> = self.get_if_served(&format!("/schemas/guids/{guid}/ids")).await?.unwrap_or_default();
        let all =
            all.into_iter().map(|it| (format!(".{}", it.context.trim_matches(':').trim_start_matches('.')), it.id));
        Ok(all.min_by_key(|(found, _)| found != context))
    }

    async fn is_version(&self, subject: &str, id: i32) -> Result<bool, CatalogError> {
        #[derive(Deserialize)]
        struct Use {
            subject: String,
        }
        let path = format!("/schemas/ids/{id}/versions{}", in_context(context_of(subject)));
        let uses: Vec<Use> = self.get(&path).await?.unwrap_or_default();
        Ok(uses.iter().any(|it| qualify(context_of(subject), &it.subject) == qualify(".", subject)))
    }

    async fn answer(&self, query: &Query) -> Result<Option<SchemaAnswer>, CatalogError> {
        match query {
            Query::Id { context, id } => match self.number(context, *id).await? {
                Some((context, id)) => self.of_id(&context, id).await,
                None => Ok(None),
            },
            Query::InSubject { subject, id } => match self.number(context_of(subject), *id).await? {
                Some((context, id)) if context == context_of(subject) && self.is_version(subject, id).await? => {
                    self.of_id(&context, id).await
                }
                _ => Ok(None),
            },
            Query::Latest { subject } => match self.version(subject, -1).await? {
                Some(document) if document.id.is_some() => self.complete(context_of(subject), document).await.map(Some),
                Some(_) => Err(CatalogError::Unavailable(format!("{self} has returned a version without an id"))),
                None => Ok(None),
            },
        }
    }
}

fn error_of(reply: &Reply) -> ErrorBody {
    serde_json::from_slice(&reply.body).unwrap_or_default()
}

fn in_context(context: &str) -> String {
    if context == "." { String::new() } else { format!("?subject={}", path_segment(&format!(":{context}:"))) }
}

impl Source for Rest {
    fn find(&self, query: &Query) -> Fetch<Option<SchemaAnswer>> {
        let (rest, query) = (self.clone(), query.clone());
        Box::pin(async move { rest.answer(&query).await })
    }

    fn register(&self, subject: &str, format: Format, text: &str) -> Fetch<i32> {
        #[derive(Deserialize)]
        struct Registration {
            id: i32,
        }
        let (rest, path) = (self.clone(), format!("/subjects/{}/versions", path_segment(subject)));
        let body = json!({"schemaType": format.name(), "schema": text});
        Box::pin(async move { Ok(rest.send::<Registration>("POST", &path, &body).await?.id) })
    }
}
