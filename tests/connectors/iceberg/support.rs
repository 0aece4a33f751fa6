//! Reads tables with `duckdb` and pyiceberg, and starts Iceberg's REST catalog and an S3 server on loopback.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use millrace_tests::application::Application;
use millrace_tests::leash::Leashed;
use millrace_tests::patience::{during, until};
use millrace_tests::{paths, ports, tools};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::rest;

/// Returns an object with the members of both.
pub fn merged(mut object: Value, further: &Value) -> Value {
    object.as_object_mut().unwrap().extend(further.as_object().unwrap().clone());
    object
}

/// Returns the command for a module of `tests/clients/python`.
pub fn python_module(module: &str) -> Command {
    let mut command = Command::new(tools::iceberg_readers());
    command.args(["-B", "-m", module]).current_dir(paths::root().join("tests/clients/python"));
    command.env("AWS_EC2_METADATA_DISABLED", "true");
    command
}

/// Reads a line from a process that prints nothing more until it is asked.
fn read_line(process: &mut Leashed) -> String {
    let mut line = String::new();
    BufReader::new(process.child().stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    line
}

/// Sends a request to the readers. All tests share one process, because its start takes seconds.
fn ask(request: &Value) -> Result<Value, String> {
    static READERS: Mutex<Option<Leashed>> = Mutex::new(None);
    let mut command = python_module("iceberg.readers");
    let mut slot = READERS.lock().unwrap_or_else(PoisonError::into_inner);
    let start = || Leashed::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut readers = slot.take().unwrap_or_else(start);
    readers.child().stdin.as_mut().unwrap().write_all(format!("{request}\n").as_bytes()).unwrap();
    let line = during(request, || read_line(&mut readers));
    let mut answer: Value = serde_json::from_str(&line).unwrap_or_else(|_| panic!("the readers ended at {request}"));
    *slot = Some(readers);
    drop(slot);
    let result = answer["result"].take();
    answer["error"].as_str().map_or(Ok(result), |error| Err(error.to_owned()))
}

/// Runs statements in `duckdb`, and returns the rows of the last as arrays. Bytes are hexadecimal, and times and
/// decimals are text. The extensions are loaded, so a statement must not install them.
pub fn duckdb(statements: &str) -> Result<Value, String> {
    ask(&json!({"sql": statements}))
}

/// Runs Python code that can import pyiceberg, and returns its variable `result`.
pub fn python(code: &str) -> Result<Value, String> {
    ask(&json!({"python": code}))
}

/// The way in which readers reach a table. It need not exist yet. Its tests need `python`.
#[derive(Clone, Debug)]
pub struct Table {
    name: String,
    properties: Value,
}

impl Table {
    /// Returns the table whose directory or URL has `metadata/version-hint.text`.
    pub fn at(location: impl AsRef<Path>) -> Self {
        Self { name: location.as_ref().display().to_string(), properties: json!({}) }
    }

    /// Returns the table `NAMESPACE.NAME` in the catalog that a node serves.
    pub fn of_node(http: u16, name: &str) -> Self {
        Self { name: name.to_owned(), properties: json!({"uri": format!("http://127.0.0.1:{http}/iceberg")}) }
    }

    /// Adds properties of pyiceberg, such as `token`, `warehouse` and those of [`Minio::properties`].
    pub fn with(self, properties: &Value) -> Self {
        Self { name: self.name, properties: merged(self.properties, properties) }
    }

    /// Like [`duckdb`], with this table as `t`.
    pub fn sql(&self, query: &str) -> Result<Value, String> {
        ask(&json!({"name": self.name, "properties": self.properties, "sql": query}))
    }

    /// Waits until a query returns these rows.
    #[track_caller]
    pub fn wait_for(&self, query: &str, rows: &Value) {
        drop(until(|| self.sql(query), |found| found.as_ref() == Ok(rows)));
    }

    /// Like [`python`], with this table as `table`. The code can change a table of [`RestCatalog`].
    pub fn python(&self, code: &str) -> Result<Value, String> {
        ask(&json!({"name": self.name, "properties": self.properties, "python": code}))
    }

    /// Returns the metadata as pyiceberg has parsed it.
    pub fn metadata(&self) -> Value {
        self.python("result = json.loads(table.metadata.model_dump_json())").unwrap()
    }
}

/// Iceberg's own REST handlers, with the faults that `tests/clients/java-iceberg/Server.java` lists. Needs `java`.
pub struct RestCatalog {
    port: u16,
    _process: Leashed,
}

impl RestCatalog {
    /// Starts a catalog that puts its tables below a directory or an `s3://` URL.
    pub fn start(warehouse: impl AsRef<Path>) -> Self {
        let mut java = tools::iceberg_catalog().application("org.apache.iceberg.rest.Server");
        let mut process = Leashed::spawn(java.arg(warehouse.as_ref()).stdin(Stdio::piped()).stdout(Stdio::piped()));
        let port = read_line(&mut process).trim().parse().expect("the catalog prints its port");
        Self { port, _process: process }
    }

    /// Returns the value for `grants.network`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the value for `catalog.uri`.
    pub fn uri(&self) -> String {
        format!("http://{}", self.address())
    }

    /// Returns the table `NAMESPACE.NAME`. Its readers get no faults, and need no token.
    pub fn table(&self, name: &str) -> Table {
        Table { name: name.to_owned(), properties: json!({"uri": format!("{}/direct", self.uri())}) }
    }

    /// Changes settings, as in `{"lose": 2}`. Returns all settings, the `counts`, and the last request's `headers`.
    pub fn control(&self, settings: Value) -> Value {
        rest(self.port, "POST", "/control", Some(settings)).1
    }

    /// Returns how often a fault has happened, or the number of `commits`, `conflicts`, `tokens` or `unauthorized`.
    pub fn count(&self, event: &str) -> u64 {
        self.control(json!({}))["counts"][event].as_u64().unwrap_or(0)
    }
}

/// An S3 server that checks signatures, with the empty bucket `s3://lake`. Needs `micromamba`.
pub struct Minio {
    port: u16,
    _process: Application,
    _dir: TempDir,
}

impl Minio {
    pub const USER: &str = "dummy";
    pub const SECRET: &str = "dummy-secret";

    pub fn start() -> Self {
        let (mut command, dir, port) = (Command::new(tools::minio()), TempDir::new().unwrap(), ports::free());
        std::fs::create_dir_all(dir.path().join("data/lake")).unwrap();
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}"), "data"]).current_dir(&dir);
        command.env_clear().env("HOME", dir.path());
        command.envs(["MINIO_UPDATE", "MINIO_CALLHOME_ENABLE", "MINIO_BROWSER"].map(|name| (name, "off")));
        command.env("MINIO_ROOT_USER", Self::USER).env("MINIO_ROOT_PASSWORD", Self::SECRET);
        let mut process = Application::spawn("MinIO", command);
        process.wait_until("it is healthy", || rest(port, "GET", "/minio/health/cluster", None).0 == 200);
        Self { port, _process: process, _dir: dir }
    }

    /// Returns the value for `grants.network`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// Returns the endpoint and the keys, for a connector, a reader, or a catalog that vends them.
    pub fn properties(&self) -> Value {
        json!({
            "s3.endpoint": format!("http://{}", self.address()), "s3.region": "us-east-1",
            "s3.path-style-access": "true", "s3.access-key-id": Self::USER, "s3.secret-access-key": Self::SECRET,
        })
    }
}
