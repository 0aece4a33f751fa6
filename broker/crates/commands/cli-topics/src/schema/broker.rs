//! The registry of a broker through its HTTP port, and the arguments that several commands share.

use clap::Args;
use millrace_api::ErrorKind;
use millrace_cli_base::client::{Client, Connection};
use millrace_cli_base::error::CliError;
use millrace_config::client::path_segment;
use millrace_files::schema_file::{LATEST, read_schema, type_named, type_of_path};
use millrace_metadata::schemas::SchemaType;
use millrace_registry::format_of;
use millrace_registry::outside::{Document, Link, Reply, Rest, Transport};
use millrace_schema::{CatalogError, Fetch};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;

/// The registry of a broker.
#[derive(Clone, Debug, derive_more::Display)]
#[display("the broker")]
pub(super) struct Registry(Arc<Client>);

impl Registry {
    pub fn new(connection: &Connection) -> Result<Self, CliError> {
        Ok(Self(Client::new(connection)?.into()))
    }

    /// Returns a client that can resolve references.
    pub fn rest(&self) -> Rest {
        Rest::new(Arc::new(self.clone()))
    }

    /// Sends a request, without a body if that is null. An error has the advice for the registry's code.
    pub fn ask<T: DeserializeOwned>(&self, method: &str, path: &str, body: &Value) -> Result<T, CliError> {
        let body = if body.is_null() { Vec::new() } else { body.to_string().into() };
        let (status, bytes) = self.0.exchange(method, path, "application/json", body)?;
        if status.is_success() {
            return millrace_cli_base::client::parse(&bytes);
        }
        let body: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let field = |name: &str| body.get(name).unwrap_or(&Value::Null);
        let (Some(code), Some(message)) = (field("error_code").as_u64(), field("message").as_str()) else {
            return Err(self.0.refused(status, &bytes));
        };
        let (kind, next) = match code {
            401 | 40100..40200 => (
                ErrorKind::Unauthorized,
                "give credentials: --command-config FILE, --profile NAME or --token-file FILE",
            ),
            403 | 40300..40400 => (ErrorKind::Forbidden, "`millrace acl check` shows why"),
            40404..=40407 => (ErrorKind::Conflict, "delete it without --permanent first, and then with it"),
            404 | 40400..40500 => {
                (ErrorKind::NotFound, "`millrace schema list --deleted` shows the subjects and their versions")
            }
            409 | 40900..41000 => {
                (ErrorKind::Conflict, "`millrace schema compare SUBJECT --file FILE` shows the fields")
            }
            42206 => (ErrorKind::Conflict, "delete the versions that refer to it first"),
            500..600 | 50000.. => (ErrorKind::Unavailable, "check the nodes with `millrace cluster status`"),
            _ => (ErrorKind::InvalidRequest, "correct that, and run the command again"),
        };
        Err(CliError { kind: Some(kind), ..CliError::new(message).next(next) })
    }

    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        self.ask("GET", path, &Value::Null)
    }

    /// Returns a version, also a deleted one, or else the latest.
    pub fn version<T: DeserializeOwned>(&self, subject: &str, version: Option<i32>) -> Result<T, CliError> {
        let version = version.map_or_else(|| "latest".to_owned(), |number| format!("{number}?deleted=true"));
        self.get(&format!("{}/versions/{version}", subject_path(subject)))
    }
}

pub(super) fn subject_path(subject: &str) -> String {
    format!("/subjects/{}", path_segment(subject))
}

impl Transport for Registry {
    /// It blocks, which delays nothing else in a command.
    fn send(&self, method: &'static str, path: String, body: Vec<u8>) -> Fetch<Reply> {
        let reply = self.0.exchange(method, &path, "application/json", body);
        let reply = reply.map(|(status, body)| Reply { status: status.as_u16(), body });
        Box::pin(std::future::ready(reply.map_err(|error| CatalogError::Unavailable(error.error))))
    }
}

/// What a file needs besides its text.
#[derive(Clone, Debug, Args)]
pub(super) struct FileOptions {
    /// avro, protobuf or json [default: by the end of the file's name]
    #[arg(long, value_parser = type_named)]
    format: Option<SchemaType>,
    /// A schema that it uses; the default subject is the name, and the default version the latest
    #[arg(long, value_name = "NAME[=SUBJECT[@VERSION]]")]
    reference: Vec<String>,
}

impl FileOptions {
    pub const fn is_empty(&self) -> bool {
        self.format.is_none() && self.reference.is_empty()
    }

    pub fn read(&self, path: &Path) -> Result<Document, CliError> {
        let schema = read_schema(path).map_err(|reason| CliError::new(reason).next("name a file with a schema"))?;
        let schema_type = self.format.or_else(|| type_of_path(path)).ok_or_else(|| {
            CliError::of_path(path, "the name does not end in .avsc, .proto or .json")
                .next("add --format avro, protobuf or json")
        })?;
        let link = |text: &String| {
            let (name, target) = text.split_once('=').unwrap_or((text, text));
            let numbered = target.rsplit_once('@').and_then(|(subject, number)| Some((subject, number.parse().ok()?)));
            let (subject, version) = numbered.unwrap_or((target, LATEST));
            Link { name: name.to_owned(), subject: subject.to_owned(), version }
        };
        let (schema_type, references) =
            (Some(format_of(schema_type).name().to_owned()), self.reference.iter().map(link));
        Ok(Document { schema, schema_type, references: Some(references.collect()), ..Document::default() })
    }
}

/// Returns the body with which a schema is registered or checked.
pub(super) fn body(document: &Document) -> Value {
    serde_json::json!({"schemaType": document.format(), "schema": document.schema, "references": document.links()})
}
