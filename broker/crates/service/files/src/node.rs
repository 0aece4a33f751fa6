//! The options of a node, from its file, its environment and its command line.
//!
//! ```toml
//! node-id = 1
//! listen = "127.0.0.1:9092"            # for Kafka clients
//! advertised = "broker.example:9092"   # the address that clients connect to; the default is `listen`
//! http = "127.0.0.1:8092"              # health, metrics, plan, apply, push
//! http-token-file = "token"            # an `http` beyond loopback needs it, SASL or client certificates
//! data-dir = "data"                    # or a list, one on each disk; relative paths are relative to this file
//! topics = "topics"
//! log-format = "json"                  # or "text"
//! [cluster]                            # see `files/cluster.rs`; without it, the node is a single-node cluster
//! seeds = ["127.0.0.1:9192"]
//! [security]                           # see `files/security.rs`
//! login = ["password"]
//! [console]                            # see `files/console.rs`
//! [bucket]                             # see `files/bucket.rs`
//! [plugins]
//! memory = "256MiB"                    # for all instances together
//! state-memory = "16MiB"               # the most for the state of one partition; no limit by default
//! state-budget = "2GiB"                # for all states, tables and indexes; the rest is in files
//! threads = 2                          # that run guest code; the default is the number of cores
//! clock = false                        # or random: no plugin gets this grant on this node
//! [[schema-registry]]                  # see `files/registries.rs`
//! [config]                             # Kafka's broker keys, by their names
//! "log.retention.hours" = 24
//! ```
//!
//! The command line takes precedence over the environment, and that over the file. The file can also be Kafka's `server.properties`
//! (`files/kafka_file/`).

pub use crate::node_options::{NodeOptions, PluginsTable};
pub use crate::overrides::Overrides;

use super::cluster::ClusterTable;
use super::console::ConsoleTable;
use super::document::{Document, Located, MAX_FILE, Section, without_places};
use super::environment::Environment;
use super::follow::StateLimits;
use super::kafka_file::{self, KafkaFile, hint};
use super::log_format::LogFormat;
use super::paths::Paths;
use super::secrets::with_secrets;
use super::security::SecurityTable;
use millrace_config::bucket::{BucketOptions, ReadReplicaOptions};
use millrace_config::kafka_keys::{BrokerKeys, BrokerSettings, KeyError, TIERED_STORAGE};
use millrace_config::listeners::Ports;
use millrace_config::properties::Properties;
use millrace_config::registries::Registries;
use millrace_config::{FileLocation, HostPort, Problem, Problems, kafka_keys, units};
use millrace_connector_config::ConnectorPolicy;
use millrace_metadata::HostGrants;
use millrace_model::{IntoOrdered as _, NodeId};
use millrace_plugin_types::LEAST_HOST_MEMORY;
use std::collections::BTreeMap;
use std::path::Path;

/// The default memory limit of all plugin instances together, in bytes.
const DEFAULT_PLUGIN_MEMORY: u64 = 256 << 20;

/// The default address for Kafka clients.
pub const DEFAULT_LISTEN: &str = "127.0.0.1:9092";
/// The default address for HTTP.
pub const DEFAULT_HTTP: &str = "127.0.0.1:8092";
/// The default data directory.
pub const DEFAULT_DATA_DIR: &str = "millrace-data";
const DEFAULT_NODE_ID: i32 = 1;

impl NodeOptions {
    /// Reads the file, if there is one, and applies the command line. The files and directories in the options must be
    /// usable.
    ///
    /// # Errors
    /// Fails with all problems, each with file, line, key and reason.
    pub fn load(file: Option<&Path>, overrides: &Overrides) -> Result<Self, Problems> {
        let mut is_kafkas = false;
        let (mut options, paths) = match file {
            None => Self::read(None, overrides)?,
            Some(path) => {
                let shown = path.display().to_string();
                let whole = FileLocation::file(&shown);
                let content = std::fs::read(path).map_err(|error| whole.problem(error.to_string()))?;
                is_kafkas = kafka_file::is_kafkas(path, &content);
                if is_kafkas {
                    Self::read_kafkas(&shown, &content, overrides, kafka_file::host_name().as_deref())?
                } else {
                    let text = str::from_utf8(&content).map_err(|_| whole.problem("the file is not UTF-8"))?;
                    Self::read(Some((&shown, text, path.parent().unwrap_or(Path::new("")))), overrides)?
                }
            }
        };
        Problems::check(paths.check())?;
        // A file with a password or a key is as private as a key store. Kafka's can also have them in entries without effect.
        let is_secret = |name| kafka_keys::broker_key(name).is_some_and(kafka_keys::Key::is_sensitive);
        let has_secrets = is_kafkas || options.keys.iter().any(|(name, _)| is_secret(name));
        options.connectors = options.connectors.without(file.filter(|_| has_secrets).map(Path::to_owned));
        Ok(options)
    }

    /// Does the same as [`NodeOptions::load`] with the name and the text of a node file, and the directory to which its
    /// paths are relative. Reads no other file.
    ///
    /// # Errors
    /// Fails like [`NodeOptions::load`].
    pub fn from_text(file: Option<(&str, &str, &Path)>, overrides: &Overrides) -> Result<Self, Problems> {
        Self::read(file, overrides).map(|(options, _)| options)
    }

    fn read(file: Option<(&str, &str, &Path)>, overrides: &Overrides) -> Result<(Self, Paths), Problems> {
        let (name, text, base) = file.unwrap_or(("", "", Path::new("")));
        Self::of_document(Document::new(name, text).with(&overrides.environment.variables), base, overrides)
    }

    /// Reads Kafka's file. As in Kafka, its relative paths begin at the working directory.
    pub(crate) fn read_kafkas(
        name: &str,
        content: &[u8],
        overrides: &Overrides,
        host_name: Option<&str>,
    ) -> Result<(Self, Paths), Problems> {
        if content.len() > MAX_FILE {
            return Err(FileLocation::file(name).problem(format!("the file is larger than {MAX_FILE} bytes")).into());
        }
        let properties = Properties::parse(name, content)?;
        let file = KafkaFile::translate(&properties, overrides, host_name)?;
        let variables = [file.variables.as_slice(), overrides.environment.variables.as_slice()].concat();
        let (options, paths) = Self::of_document(Document::new(name, "").with(&variables), Path::new(""), overrides)?;
        file.check_login_modules(&options)?;
        Ok((Self { may_take_over: overrides.take_over, warnings: file.into_warnings(&options), ..options }, paths))
    }

    fn of_document(document: Document<'_>, base: &Path, overrides: &Overrides) -> Result<(Self, Paths), Problems> {
        let whole = document.whole();
        let Some(raw) = document.read(|root| Raw::read(root, base, &overrides.environment)) else {
            Problems::check(document.into_problems())?;
            return Err(whole.problem("the file cannot be read").into());
        };
        let mut problems = document.into_problems();
        let raw = raw.over(overrides);
        let paths = raw.paths.clone();
        let options = raw.resolve(&mut problems);
        Problems::check(problems)?;
        let options = options.ok_or_else(|| whole.problem("the options are incomplete"))?;
        Ok((options, paths))
    }
}

/// The options of the file before the command line is applied.
struct Raw {
    whole: FileLocation,
    node_id: Option<Located<i32>>,
    listen: Option<Located<String>>,
    advertised: Option<Located<String>>,
    http: Option<Located<String>>,
    paths: Paths,
    log_format: Option<LogFormat>,
    /// The place of the `[cluster]` table, and the table.
    cluster: Option<(FileLocation, Option<ClusterTable>)>,
    plugins: PluginsTable,
    connectors: ConnectorPolicy,
    console: ConsoleTable,
    bucket: Option<BucketOptions>,
    read_replicas: Vec<ReadReplicaOptions>,
    registries: Registries,
    security: SecurityTable,
    keys: BTreeMap<String, Located<String>>,
    key_problems: Vec<Problem>,
}

impl Raw {
    fn read(root: &Section<'_, '_>, base: &Path, environment: &Environment) -> Self {
        let plugins = root.read_table("plugins", plugins_section);
        let (keys, mut key_problems) =
            root.table("config").map(|section| kafka_section(&section, base)).unwrap_or_default();
        let mut registries = crate::registries::read(root, base);
        key_problems.extend(crate::registries::add_confluent(&mut registries, &keys).err());
        let has_listeners = keys.contains_key("listeners");
        let security = root.table("security").map(|section| SecurityTable::read(section, base, has_listeners));
        let security = security.unwrap_or_default();
        let keys = security.keys.clone().into_iter().chain(keys).into_map();
        let mut raw = Self {
            whole: FileLocation { line: 0, ..root.place() },
            node_id: root.integer("node-id", 0, i32::MAX.into()),
            listen: root.text("listen"),
            advertised: root.text("advertised"),
            http: root.text("http"),
            paths: Paths::read(root, base),
            log_format: root.parsed(LogFormat::KEY, LogFormat::parse).map(|format| format.value),
            cluster: root.table("cluster").map(|section| (section.place(), ClusterTable::read(section))),
            plugins,
            connectors: root.table("connectors").map(crate::connector_policy::read).unwrap_or_default(),
            console: root.table("console").map(ConsoleTable::read).unwrap_or_default(),
            bucket: None,
            read_replicas: Vec::new(),
            registries,
            security,
            keys,
            key_problems,
        };
        let bucket = root.table("bucket");
        raw.bucket = bucket.and_then(|it| crate::bucket::read(it, (base, environment), &mut raw.connectors));
        raw.read_replicas = crate::bucket::read_replicas(root, (base, environment), &mut raw.connectors);
        raw
    }

    fn over(mut self, command_line: &Overrides) -> Self {
        let text = |given: &Option<String>, key, place: &mut Option<Located<String>>| {
            if let Some(value) = given {
                *place = Some(Located { value: value.clone(), place: FileLocation::option(key) });
            }
        };
        text(&command_line.listen, "--listen", &mut self.listen);
        text(&command_line.advertised, "--advertised", &mut self.advertised);
        text(&command_line.http, "--http", &mut self.http);
        if let Some(id) = command_line.node_id {
            self.node_id = Some(Located { value: id, place: FileLocation::option("--node-id") });
        }
        self.log_format = command_line.log_format.or(self.log_format);
        self.paths = self.paths.over(command_line);
        self
    }

    fn resolve(self, problems: &mut Vec<Problem>) -> Option<NodeOptions> {
        problems.extend(self.key_problems);
        let whole = self.whole;
        let http_required = self.http.is_some();
        if self.keys.contains_key("listeners") {
            let reason = "cannot be combined with the key \"listeners\" in [config]; remove one of them";
            problems.extend(self.listen.iter().chain(&self.advertised).map(|given| given.place.problem(reason)));
        }
        let advertised_place = place(self.advertised.as_ref().or(self.listen.as_ref()), &whole, "listen");
        let http_place = place(self.http.as_ref(), &whole, "http");
        let mut address = |given: Option<Located<String>>, default: &str| {
            let (text, place) = match &given {
                Some(located) => (located.value.as_str(), &located.place),
                None => (default, &whole),
            };
            text.parse::<HostPort>().map_err(|reason| problems.push(place.problem(reason))).ok()
        };
        let listen = address(self.listen, DEFAULT_LISTEN);
        let http = address(self.http, DEFAULT_HTTP);
        let advertised = match self.advertised {
            Some(given) => address(Some(given), DEFAULT_LISTEN),
            None => listen.clone(),
        };
        if listen.is_some() && advertised.as_ref().is_some_and(HostPort::is_unspecified) {
            let reason = "clients cannot connect to this address; set the address for clients with \
                          advertised = \"HOST:PORT\" (--advertised)";
            problems.push(advertised_place.problem(reason));
        }
        if let Some(id) = self.node_id.as_ref().filter(|id| id.value < 0) {
            problems.push(id.place.problem(format!("{} is not between 0 and {}", id.value, i32::MAX)));
        }
        if let Some((table, _)) = self.cluster.as_ref().filter(|_| self.node_id.is_none()) {
            problems.push(table.problem(
                "every node of a cluster needs its own node-id = ... at the top of its file, or MILLRACE_NODE_ID",
            ));
        }
        // A table with a mistake gives no bucket either.
        let lacks_bucket = self.bucket.is_none() && problems.is_empty();
        let mut complain = |error: KeyError| {
            let place = self.keys.get(error.key()).map_or(&whole, |text| &text.place);
            problems.push(place.problem(error.to_string()));
        };
        let keys = BrokerKeys::new(without_places(&self.keys)).map_err(&mut complain).ok()?;
        if lacks_bucket && keys.tiered_storage() == Some(true) {
            let reason = format!(
                "{TIERED_STORAGE} needs a bucket: add the table [bucket], or set MILLRACE_BUCKET_URL and \
                 MILLRACE_BUCKET_KEY; the segments in Kafka's remote storage are not taken over"
            );
            complain(KeyError::Conflict { name: TIERED_STORAGE.to_owned(), reason: reason.into() });
        }
        let settings = BrokerSettings::resolve(&keys).map_err(&mut complain).ok()?;
        let ports =
            Ports::resolve(&keys, (listen?, advertised?), self.security.protocols).map_err(&mut complain).ok()?;
        let is_guarded = self.paths.http_token_file.is_some() || ports.http.takes_credentials();
        if http.as_ref().is_some_and(|http| !http.is_loopback()) && !is_guarded {
            let reason = "other machines can connect to this address; require a token from them with \
                          http-token-file = \"FILE\" (--http-token-file), or a password with HTTP:SASL_SSL in \
                          listener.security.protocol.map";
            problems.push(http_place.problem(reason));
        }
        let console = self.console.resolve(&ports.http).map_err(|problem| problems.push(problem)).ok()?;
        let options = NodeOptions {
            node_id: NodeId::new(self.node_id.map_or(DEFAULT_NODE_ID, |id| id.value)),
            ports,
            trusted_network: self.security.trusted_network,
            http: http?,
            http_required,
            http_token_file: self.paths.http_token_file.map(|path| path.value),
            data_dir: self.paths.data_dir.map_or_else(|| DEFAULT_DATA_DIR.into(), |path| path.value),
            further_data_dirs: self.paths.further_data_dirs,
            topics: self.paths.topics,
            reserve_topics: self.paths.reserve_topics,
            log_format: self.log_format.unwrap_or_default(),
            cluster: self.cluster.and_then(|(_, table)| table),
            plugins: self.plugins,
            connectors: self.connectors.without(self.security.secret_files),
            console,
            bucket: self.bucket,
            read_replicas: self.read_replicas,
            registries: self.registries,
            keys,
            settings,
            may_take_over: true,
            ignored_login: None,
            warnings: Vec::new(),
        };
        problems.extend(crate::bucket::check_place(&options).err().map(|reason| whole.problem(reason)));
        Some(NodeOptions { ignored_login: crate::ignored_login::find(&options, &self.keys), ..options })
    }
}

fn place(given: Option<&Located<String>>, whole: &FileLocation, key: &str) -> FileLocation {
    match given {
        Some(located) => located.place.clone(),
        None => FileLocation { key: key.to_owned(), ..whole.clone() },
    }
}

fn plugins_section(section: &Section<'_, '_>) -> PluginsTable {
    let memory = section.parsed("memory", |text| match units::bytes(text).map_err(|error| error.to_string())? {
        bytes if bytes >= LEAST_HOST_MEMORY => Ok(bytes),
        _ => Err(format!("{text} is less than 16MiB, the default limit of one plugin")),
    });
    let memory = memory.map_or(DEFAULT_PLUGIN_MEMORY, |memory| memory.value);
    let threads = section.integer("threads", 1, 1024).map(|threads| threads.value);
    let size = |key| section.parsed(key, units::bytes).map(|size| size.value);
    let state = StateLimits { of_partition: size("state-memory"), budget: size("state-budget") };
    let [clock, random] = ["clock", "random"].map(|key| section.flag(key).is_none_or(|flag| flag.value));
    PluginsTable { memory, state, threads, host_grants: HostGrants { clock, random } }
}

/// Returns the valid keys, and the problems of the others. Keys that duplicate an option of the node are problems.
fn kafka_section(section: &Section<'_, '_>, base: &Path) -> (BTreeMap<String, Located<String>>, Vec<Problem>) {
    let mut keys = BTreeMap::new();
    let mut problems = Vec::new();
    for (name, mut text) in section.configs() {
        let of_files = ["store.location", "ssl.key.location", "ssl.crl.location", "token.location", "metadata.log.dir"];
        if of_files.iter().any(|end| name.ends_with(end)) && !text.value.trim().is_empty() {
            text.value = base.join(text.value.trim()).display().to_string();
        }
        let checked = match (name.as_str(), BrokerKeys::check(&name, &text.value)) {
            ("node.id" | "broker.id", _) => Err("is set by node-id = ... at the top of this file".to_owned()),
            ("log.dir" | "log.dirs", _) => Err("is set by data-dir = ... at the top of this file".to_owned()),
            ("process.roles", _) => Err("is set by roles = ... in the table [cluster]".to_owned()),
            (_, Ok(key)) if key.is_sensitive() => with_secrets(&text.value),
            (_, Ok(_)) => Ok(text.value),
            (_, Err(error)) => Err(hint(&name, &error)),
        };
        match checked {
            Ok(value) => drop(keys.insert(name, Located { value, place: text.place })),
            Err(reason) => problems.push(text.place.problem(reason)),
        }
    }
    (keys, problems)
}
