//! Reads the path, the parameters and the body of a request.

use super::{Answer, RestError};
use crate::SchemaService;
use millrace_http::schemas::is_json;
use millrace_http::{ApiError, Call, Response, StatusCode};
use millrace_metadata::schemas::{DEFAULT_CONTEXT, qualify};
use millrace_registry::{Deleted, Reader, Registry, RegistryError};
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// The part of a list that a request asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Page {
    offset: usize,
    pub(super) limit: usize,
}

impl Page {
    pub(super) fn of<T>(self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        all.into_iter().skip(self.offset).take(self.limit).collect()
    }
}

/// A request to the registry.
#[derive(derive_more::Deref)]
pub(super) struct RegistryCall {
    pub(super) service: Arc<SchemaService>,
    #[deref]
    pub(super) call: Call,
}

impl RegistryCall {
    pub(super) fn registry(&self) -> Answer<&Registry> {
        Ok(self.service.registries.registry()?)
    }

    /// Makes a response of what the caller may see, on a thread that may block.
    pub(super) async fn read(
        &self,
        answer: impl Fn(&Reader<'_>) -> Result<Response, RegistryError> + Send + Sync + 'static,
    ) -> Answer {
        type Question = Box<dyn Fn(&Reader<'_>) -> Result<Response, RegistryError> + Send + Sync>;
        // One type for all handlers, so that the registry's code is compiled once.
        let question: Question = Box::new(answer);
        Ok(self.registry()?.read(&self.caller, question).await?)
    }

    /// Returns the context of the prefix `/contexts/{context}`, which can be written as `eu`, `.eu` or `:.eu:`.
    pub(super) fn schema_context(&self) -> Answer<String> {
        let given = self.segment("context");
        let name = given.strip_prefix(':').unwrap_or(given);
        let name = name.strip_suffix(':').unwrap_or(name);
        if name.contains(':') {
            return Err(RestError::invalid("the name of a context cannot contain a colon"));
        }
        Ok(format!("{DEFAULT_CONTEXT}{}", name.strip_prefix('.').unwrap_or(name)))
    }

    /// Puts a name into the context of the path, unless it has its own.
    pub(super) fn in_context(&self, name: &str) -> Answer<String> {
        Ok(if name.starts_with(":*:") { name.to_owned() } else { qualify(&self.schema_context()?, name) })
    }

    /// Returns the subject of the path. Without one, that is the scope of its context.
    pub(super) fn subject(&self) -> Answer<String> {
        self.in_context(self.segment("subject"))
    }

    /// Returns the version of the path, −1 for the latest.
    pub(super) fn version(&self) -> Answer<i32> {
        let text = self.segment("version");
        let number = if text.trim().eq_ignore_ascii_case("latest") { Some(-1) } else { text.trim().parse().ok() };
        number.filter(|number| *number > 0 || *number == -1).ok_or_else(|| {
            let allowed = "Allowed values are between [1, 2^31-1] and the string \"latest\"";
            RestError::coded(42202, format!("The specified version '{text:.100}' is not a valid version id. {allowed}"))
        })
    }

    /// Returns the first value of a parameter, or an empty text.
    pub(super) fn text(&self, name: &str) -> String {
        self.parameter(name).into_iter().next().unwrap_or_default()
    }

    pub(super) fn flag(&self, name: &str) -> Answer<bool> {
        match &*self.text(name).to_ascii_lowercase() {
            "true" => Ok(true),
            "false" | "" => Ok(false),
            _ => Err(RestError::invalid(format!("the parameter {name} must be true or false"))),
        }
    }

    pub(super) fn deleted(&self) -> Answer<Deleted> {
        Ok(if self.flag("deleted")? { Deleted::With } else { Deleted::Without })
    }

    /// Like [`Self::deleted`], for a list that also has the parameter `deletedOnly`.
    pub(super) fn deleted_or_only(&self) -> Answer<Deleted> {
        if self.flag("deletedOnly")? { Ok(Deleted::Only) } else { self.deleted() }
    }

    /// A limit that is not positive means none.
    pub(super) fn page(&self) -> Answer<Page> {
        let number = |name: &str| match &*self.text(name) {
            "" => Ok(0),
            text => {
                text.parse::<i64>().map_err(|_| RestError::invalid(format!("the parameter {name} must be a number")))
            }
        };
        let offset = number("offset")?.try_into().map_err(|_| RestError::invalid("the offset cannot be negative"))?;
        Ok(Page { offset, limit: number("limit")?.try_into().ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX) })
    }

    /// Refuses parameters whose function this registry does not have.
    pub(super) fn refuse_parameters(&self, names: &[&str]) -> Answer<()> {
        let given = names.iter().find(|name| !self.text(name).is_empty());
        given.map_or(Ok(()), |name| Err(RestError::not_served(&format!("the parameter {name}"))))
    }

    /// Reads a body that is a JSON object. As in Confluent's registry, unknown fields are ignored.
    pub(super) async fn object<T: DeserializeOwned>(&self) -> Answer<T> {
        if !is_json(self.headers()) {
            self.discard(self.chunks()).await;
            return Err(RestError::plain(StatusCode::UNSUPPORTED_MEDIA_TYPE));
        }
        let bytes = self.bytes().await.map_err(ApiError::from)?;
        let text = text_lines::to_utf8(&bytes).map_err(|error| RestError::invalid(format!("the body {error}")))?;
        let bytes = text.trim_ascii();
        match bytes {
            b"" | b"null" => Err(RestError::new(StatusCode::UNPROCESSABLE_ENTITY, 422, "the request needs a body")),
            [b'{', ..] => serde_json::from_slice(bytes)
                .map_err(|error| RestError::invalid(format!("the body is invalid: {:.500}", error.to_string()))),
            _ => Err(RestError::invalid("the body is not a JSON object")),
        }
    }
}
