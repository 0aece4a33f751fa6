//! The texts of a stored schema, for a client that parses it itself.

use crate::catalog::find;
use crate::handle::Lane;
use crate::parser::texts;
use crate::{Registry, RegistryError, SchemaAnswer, format_of};
use futures::future::BoxFuture;
use millrace_access::Caller;
use millrace_schema::Query;

impl Registry {
    /// Answers a query like a catalog, but with texts.
    ///
    /// # Errors
    /// Fails if the caller may not read the schema, or if it is missing and there is no controller to ask.
    pub fn texts<'a>(
        &'a self,
        caller: &'a Caller,
        query: Query,
    ) -> BoxFuture<'a, Result<Option<SchemaAnswer>, RegistryError>> {
        Box::pin(async move {
            if find(self.0.cluster.image().schemas(), &query).is_none() {
                self.catch_up().await?;
            }
            let job = self.run(Lane::Reads, (self.0.cluster.image(), caller), move |reader| {
                let (rights, schemas) = (&reader.rights, reader.rights.image.schemas());
                let Some(stored) = find(schemas, &query) else { return Ok(None) };
                rights.require_schema(stored, &stored.id.to_string())?;
                let (definition, used) =
                    (&stored.definition, texts(schemas, &stored.context, &stored.definition.references)?);
                Ok(Some(SchemaAnswer {
                    id: stored.id,
                    guid: Some(stored.guid.to_string()),
                    format: format_of(definition.schema_type).name().to_owned(),
                    text: definition.text.clone(),
                    references: used.iter().map(|it| (it.name.to_owned(), it.text.to_owned())).collect(),
                    tags: definition.metadata.as_ref().map(|metadata| metadata.tags.clone()).unwrap_or_default(),
                }))
            });
            job.await
        })
    }
}
