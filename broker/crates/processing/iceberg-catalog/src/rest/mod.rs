//! A catalog with Iceberg's REST protocol.

mod client;
mod lease;
mod oauth;

pub(crate) use client::{encoded, parse_header};

use crate::files::{Lease, locate};
use crate::properties::Properties;
use crate::reach::Context;
use crate::settings::RestSettings;
use crate::{Catalog, CatalogError, CommitError, Files, LoadedTable, NewTable, TableName};
use client::{Answer, Client, Server};
use futures::future::BoxFuture;
use itertools::Itertools as _;
use millrace_config::client::get;
use millrace_http_client::StatusCode;
use millrace_iceberg_format::{Commit, Field, FieldId, TableMetadata};
use millrace_model::IntoOrdered as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The catalog. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("Rest({client})")]
pub(crate) struct Rest {
    context: Arc<Context>,
    client: Arc<Client>,
}

fn namespace_path(server: &Server, levels: &[String]) -> String {
    format!("namespaces/{}", levels.iter().map(|level| encoded(level)).join(&server.separator))
}

fn table_path(server: &Server, name: &TableName) -> String {
    format!("{}/tables/{}", namespace_path(server, name.namespace()), encoded(name.name()))
}

/// Nessie renumbers the fields of a new table in this order, but keeps the ids of its key as they were sent.
fn numbered_depth_first(mut table: NewTable) -> NewTable {
    fn number(fields: &mut [Field], last: &mut FieldId, new_ids: &mut BTreeMap<FieldId, FieldId>) {
        for field in fields {
            last.0 += 1;
            new_ids.insert(std::mem::replace(&mut field.id, *last), *last);
            number(field.of.fields_mut(), last, new_ids);
        }
    }
    let mut new_ids = BTreeMap::new();
    number(&mut table.schema.fields, &mut FieldId(0), &mut new_ids);
    for id in table.spec.fields.iter_mut().map(|it| &mut it.source_id).chain(&mut table.schema.identifier_field_ids) {
        *id = new_ids.get(id).copied().unwrap_or(*id);
    }
    table
}

impl Rest {
    pub(crate) fn new(context: Arc<Context>, settings: &RestSettings, properties: &Properties) -> Result<Self, String> {
        Ok(Self { client: Arc::new(Client::new(&context, settings, properties)?), context })
    }

    /// Gets new credentials for a table. Every catalog sends them with the table, and only some also on their own.
    pub fn lease<'a>(&'a self, name: &'a TableName) -> BoxFuture<'a, Result<Lease, CatalogError>> {
        Box::pin(async move {
            let server = self.client.server().await?;
            let answer = self.client.get(server, &table_path(server, name)).await?;
            if !answer.status.is_success() {
                // The writer finds out whether the table is gone when it loads it again.
                let error = self.client.error(&format!("renew the credentials for the table {name}"), &answer);
                return Err(CatalogError::Unavailable(error.to_string()));
            }
            Ok(lease::read(&server.properties, &answer.body, self.context.seams.clock.now()))
        })
    }

    /// Reads the answer to a load, a creation or a commit. That to a commit has no credentials, so its table keeps its `files`.
    async fn table(
        &self,
        name: &TableName,
        answer: Answer,
        files: Option<&Files>,
    ) -> Result<LoadedTable, CatalogError> {
        let (mut body, subject) = (answer.body, format!("the table {name} of {}", self.client));
        let json = body.get_mut("metadata").map(Value::take);
        let json =
            json.ok_or_else(|| CatalogError::Unavailable(format!("the answer for {subject} has no metadata")))?;
        let metadata = self.context.compute(move || TableMetadata::from_value(json)).await?;
        let metadata = metadata.map_err(|error| CatalogError::of_format(&subject, &error))?;
        let files = match files {
            Some(files) => files.clone(),
            None => {
                let lease = lease::read(&self.client.server().await?.properties, &body, self.context.seams.clock.now());
                Files::new(&self.context, locate(&metadata.location)?, lease, Some((self.clone(), name.clone())))?
            }
        };
        let metadata_location = body.get("metadata-location").and_then(Value::as_str).unwrap_or_default().to_owned();
        Ok(LoadedTable { name: name.clone(), metadata: Arc::new(metadata), metadata_location, files })
    }

    /// Creates the levels of a namespace that are missing. A writer needs no right to create those that exist.
    async fn create_namespace(&self, server: &Server, levels: &[String]) -> Result<(), CatalogError> {
        let (mut missing, mut rest) = (Vec::new(), levels);
        while let Some((_, parent)) = rest.split_last()
            && self.client.get(server, &namespace_path(server, rest)).await?.status == StatusCode::NOT_FOUND
        {
            missing.push(std::mem::replace(&mut rest, parent));
        }
        while let Some(levels) = missing.pop() {
            let body = json!({"namespace": levels, "properties": {}});
            let answer = self.client.post(server, "namespaces", &body, None).await.map_err(CommitError::into_cause)?;
            if !answer.status.is_success() && answer.status != StatusCode::CONFLICT {
                return Err(self.client.error(&format!("create the namespace {}", levels.join(".")), &answer));
            }
        }
        Ok(())
    }

    /// Returns the body of the request that creates a table.
    fn creation(&self, server: &Server, name: &TableName, table: NewTable) -> Result<Value, CatalogError> {
        let NewTable { schema, spec, properties } = numbered_depth_first(table);
        // A catalog leaves it to its clients to apply these.
        let of_catalog = |prefix: &'static str| {
            server
                .properties
                .iter()
                .filter_map(move |(key, text)| Some((key.strip_prefix(prefix)?.into(), text.clone())))
        };
        let mut properties =
            of_catalog("table-default.").chain(properties).chain(of_catalog("table-override.")).into_map();
        properties.insert("format-version".to_owned(), "2".to_owned());
        let mut body = json!({
            "name": name.name(), "schema": schema, "partition-spec": spec, "stage-create": false, "properties": properties,
        });
        if let Some((root, members)) = get(&server.properties, "table-root").zip(body.as_object_mut()) {
            let location = locate(root)?.of_table(name);
            self.context.check_folder(&location)?;
            members.insert("location".to_owned(), location.to_string().into());
        }
        Ok(body)
    }
}

impl Catalog for Rest {
    fn load<'a>(&'a self, name: &'a TableName) -> BoxFuture<'a, Result<Option<LoadedTable>, CatalogError>> {
        Box::pin(async move {
            let server = self.client.server().await?;
            match self.client.get(server, &table_path(server, name)).await? {
                answer if answer.status.is_success() => self.table(name, answer, None).await.map(Some),
                answer if answer.misses_the_table() => Ok(None),
                answer => Err(self.client.error(&format!("load the table {name}"), &answer)),
            }
        })
    }

    fn create<'a>(&'a self, name: &'a TableName, table: NewTable) -> BoxFuture<'a, Result<LoadedTable, CatalogError>> {
        Box::pin(async move {
            let server = self.client.server().await?;
            let (path, body) =
                (namespace_path(server, name.namespace()) + "/tables", self.creation(server, name, table)?);
            self.create_namespace(server, name.namespace()).await?;
            let answer = self.client.post(server, &path, &body, None).await.map_err(CommitError::into_cause)?;
            // Some catalogs vend no credentials with a new table. A conflict can also be with a view.
            if (answer.status.is_success() || answer.status == StatusCode::CONFLICT)
                && let Some(table) = self.load(name).await?
            {
                return Ok(table);
            }
            if answer.status.is_success() {
                return self.table(name, answer, None).await;
            }
            let is_of_location = answer.text("/error/message").is_some_and(|it| it.to_lowercase().contains("location"));
            Err(match self.client.error(&format!("create the table {name}"), &answer) {
                CatalogError::Refused(text) if is_of_location => {
                    CatalogError::Refused(format!("{text}; catalog.table-root sets the location of new tables"))
                }
                error => error,
            })
        })
    }

    fn commit<'a>(&'a self, table: &'a LoadedTable, commit: Commit) -> BoxFuture<'a, Result<LoadedTable, CommitError>> {
        Box::pin(async move {
            let (LoadedTable { name, files, .. }, server) = (table, self.client.server().await?);
            let identifier = json!({"namespace": name.namespace(), "name": name.name()});
            let body =
                json!({"identifier": identifier, "requirements": commit.requirements, "updates": commit.updates});
            let answer = self.client.post(server, &table_path(server, name), &body, files.token().await).await?;
            if answer.status.is_success() {
                return self.table(name, answer, Some(files)).await.map_err(CommitError::Unknown);
            }
            let error = self.client.error(&format!("commit to the table {name}"), &answer);
            Err(match answer.status.as_u16() {
                404 if answer.misses_the_table() => CommitError::Conflict(error.to_string()),
                409 => CommitError::Conflict(error.to_string()),
                408 | 499.. => CommitError::Unknown(error),
                _ => CommitError::Failed(error),
            })
        })
    }
}
