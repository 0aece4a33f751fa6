//! The catalog of a topic. The broker looks its schemas up, so the command line needs no access to an outside registry.

use millrace_api::ErrorKind;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_config::client::path_segment;
use millrace_registry::SchemaAnswer;
use millrace_registry::outside::{OutsideCatalog, Source};
use millrace_schema::{Catalog, CatalogError, Fetch, Format, Query};
use std::sync::Arc;

/// Returns the schemas of a topic's records, or of a view's, whichever registry has them. The caller needs the right to read or to write the
/// topic. No request is sent yet. The catalog cannot register a schema, and its futures need a runtime.
///
/// # Errors
/// Fails if the address of the HTTP port is not known, or a file with credentials cannot be read.
pub fn catalog_of_topic(connection: &Connection, topic: &str) -> Result<Arc<dyn Catalog>, CliError> {
    let path = format!("/v1/topics/{}/schema", path_segment(topic));
    Ok(Arc::new(OutsideCatalog::new(Arc::new(OfTopic { client: Client::new(connection)?, path }), None, None)))
}

#[derive(Debug)]
struct OfTopic {
    client: Client,
    path: String,
}

impl Source for OfTopic {
    /// It blocks. A command needs the schema before it can go on, and asks for each one once.
    fn find(&self, query: &Query) -> Fetch<Option<SchemaAnswer>> {
        let query = match query {
            Query::Id { id, .. } => format!("id={id}"),
            Query::InSubject { subject, id } => format!("id={id}&subject={}", path_segment(subject)),
            Query::Latest { subject } => format!("subject={}", path_segment(subject)),
        };
        let answer =
            self.client.get(&format!("{}?{query}", self.path)).map_err(|CliError { error, kind, next, .. }| {
                let text = next.into_iter().fold(error, |text, next| format!("{text}; {next}"));
                match kind {
                    None | Some(ErrorKind::Unavailable) => CatalogError::Unavailable(text),
                    Some(_) => CatalogError::Refused(text),
                }
            });
        Box::pin(std::future::ready(answer))
    }

    fn register(&self, subject: &str, _format: Format, _text: &str) -> Fetch<i32> {
        let reason = format!("register the schema of {subject} with `millrace schema register`");
        Box::pin(async { Err(CatalogError::Refused(reason)) })
    }
}
