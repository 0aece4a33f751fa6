//! The users, the ACLs and the first topics of a round, and the requests with which they reach the node.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use millrace_model::{Batch, rewrite};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use millrace_protocol::messages::{FetchRequest, MetadataRequest};
use millrace_tests::node::Node;
use millrace_tests::queue::Worker;
use millrace_tests::seed::Seed;
use millrace_tests::wire;
use serde_json::Value;
use uuid::Uuid;

use super::files::TopicFile;
use super::oracle::{Marker, Oracle, Release};
use crate::sasl_client::SaslClient;
use crate::site::{Site, node_file};

pub const USERS: [&str; 3] = ["alice", "bob", "eve"];
pub const INPUTS: [&str; 2] = ["in0", "in1"];
pub const TABLES: [&str; 2] = ["table0", "table1"];
pub const OUTPUTS: [&str; 3] = ["out0", "out1", "out2"];
pub const LETTERS: [&str; 2] = ["dead0", "dead1"];
pub const SINKS: [&str; 2] = ["sink0", "sink1"];

/// The operations that a user can have on a resource. One of each list is drawn.
const ON_INPUT: &[&str] =
    &["all", "all", "all", "read alter alter-configs", "read", "write", "alter alter-configs", ""];
const ON_TABLE: &[&str] = &["all", "read", "write", "", "", ""];
const ON_OUTPUT: &[&str] = &["all", "all", "read", "write", "", ""];
const ON_OTHER: &[&str] = &["all", "all", "all", "describe describe-configs", ""];

/// Starts a node whose listener `sasl` has the users. The clients of the listener `kafka` have all rights.
pub fn start() -> Site {
    let file = node_file("", "").replace("listen = ", "# ").replace("listener.name.http.", "listener.name.sasl.");
    let login = file.lines().find(|line| line.contains("jaas")).unwrap().replace("name.sasl.", "name.http.");
    let file = file.replace("HTTP:SASL_PLAINTEXT", "HTTP:SASL_PLAINTEXT,OPEN:PLAINTEXT,SASL:SASL_PLAINTEXT");
    let site = Site(Node::with(&format!(
        "{file}{login}\n'listeners' = 'OPEN://127.0.0.1:<kafka>,SASL://127.0.0.1:<sasl>'\n\
         'inter.broker.listener.name' = 'OPEN'\n'errors.deadletterqueue.topic.name.prefix' = ''\n\
         'share.coordinator.state.topic.num.partitions' = 1\n"
    )));
    site.push_dynamic();
    site.create(&["clock-out"]);
    let plugin = "[[plugin]]\nuse = 'dynamic'\nstage = 'follow'\noutputs = ['clock-out']\nconfig.quote = true";
    site.apply("admin", &[&format!("[topic]\nname = 'clock'\n{plugin}")]);
    site
}

/// One round. All its names begin with a prefix, so rounds can share a node.
pub struct World<'a> {
    pub site: &'a Site,
    pub prefix: String,
    pub random: Seed,
    pub oracle: Oracle,
    /// The last file that the broker has accepted for each input.
    pub files: BTreeMap<String, TopicFile>,
    /// All that the configs of a topic's stage or of a connector have ever named.
    pub ever: BTreeMap<String, Release>,
    /// The markers that each user has obtained, with the first request that has shown each.
    pub obtained: BTreeMap<(&'static str, Marker), String>,
    /// The requests that can change something, with their results.
    pub history: Vec<String>,
    pub worker: Option<Worker>,
    connections: BTreeMap<&'static str, SaslClient>,
    dir: tempfile::TempDir,
}

impl<'a> World<'a> {
    pub fn new(site: &'a Site, seed: u64) -> Self {
        let mut world = Self {
            site,
            prefix: format!("s{seed}-"),
            random: Seed::new(seed),
            oracle: Oracle::default(),
            files: BTreeMap::new(),
            ever: BTreeMap::new(),
            obtained: BTreeMap::new(),
            history: Vec::new(),
            worker: None,
            connections: BTreeMap::new(),
            dir: tempfile::tempdir().unwrap(),
        };
        let plain = world.names(&[&INPUTS[..], &OUTPUTS, &["jobs"]].concat()).into_iter().map(|name| (name, ""));
        let tables = world.names(&TABLES).into_iter().map(|name| (name, "'cleanup.policy' = 'compact'"));
        let letters = world.names(&LETTERS).into_iter().map(|it| (it, "'errors.deadletterqueue.group.enable' = true"));
        let file = |(name, config)| format!("[topic]\nname = '{name}'\nconfig = {{ {config} }}");
        let texts = Vec::from_iter(plain.chain(tables).chain(letters).map(file));
        site.apply("admin", &Vec::from_iter(texts.iter().map(String::as_str)));
        fs::create_dir(world.dir_of("admin")).unwrap();
        for user in USERS {
            world.draw_rights(user);
        }
        world
    }

    fn draw_rights(&mut self, user: &'static str) {
        let dir = self.dir_of(user);
        fs::create_dir(&dir).unwrap();
        let mut rights = vec![format!("all grant dir:{}/*", dir.display())];
        for sink in SINKS {
            self.oracle.allow(user, "all", &self.file_of(user, &self.name(sink)));
        }
        let kinds: [(&str, &[&str], &[&str]); 7] = [
            ("topic", &INPUTS, ON_INPUT),
            ("topic", &["table0", "table1", "jobs"], ON_TABLE),
            ("topic", &OUTPUTS, ON_OUTPUT),
            ("topic", &LETTERS, ON_OUTPUT),
            ("topic", &["view"], ON_OTHER),
            ("connector", &["sink0", "sink1", "source"], ON_OTHER),
            ("group", &["queue"], ON_OTHER),
        ];
        for (kind, names, choices) in kinds {
            for name in self.names(names) {
                for operation in self.pick(choices).split_whitespace() {
                    self.oracle.allow(user, operation, &name);
                    rights.push(format!("{operation} {kind} {name}"));
                }
            }
        }
        // Neither of these may open a record.
        for wide in ["all topic __*", "describe cluster"] {
            rights.extend(self.chance(70).then(|| wide.to_owned()));
        }
        self.site.grant(user, &Vec::from_iter(rights.iter().map(String::as_str)));
        self.history.push(format!("{user} may: {}", rights.join(", ")));
    }

    pub fn name(&self, short: &str) -> String {
        format!("{}{short}", self.prefix)
    }

    pub fn names(&self, short: &[&str]) -> Vec<String> {
        short.iter().map(|it| self.name(it)).collect()
    }

    /// Returns the directory that only this user is granted.
    pub fn dir_of(&self, user: &str) -> PathBuf {
        self.dir.path().join(user)
    }

    pub fn file_of(&self, user: &str, connector: &str) -> String {
        self.dir_of(user).join(connector).display().to_string()
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.random.between(0, 100) < percent
    }

    pub fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.between(0, all.len() as u64) as usize].clone()
    }

    /// Returns one of these names, mostly one on which the user has the operation.
    pub fn pick_for(&mut self, user: &str, operation: &str, short: &[&str]) -> String {
        let all = self.names(short);
        let own = Vec::from_iter(all.iter().filter(|name| self.oracle.may(user, operation, name)).cloned());
        if !own.is_empty() && self.chance(85) { self.pick(&own) } else { self.pick(&all) }
    }

    /// Notes the markers of this round in something that a user has got.
    pub fn obtain(&mut self, user: &'static str, how: &str, text: &str) {
        for marker in Marker::all_in(text).into_iter().filter(|it| it.label.contains(&self.prefix)) {
            self.obtained.entry((user, marker)).or_insert_with(|| how.to_owned());
        }
    }

    /// Sends a request to the HTTP port. Returns false if the broker has certainly changed nothing.
    pub fn ask(&mut self, user: &'static str, route: &str, body: &Value) -> bool {
        let (status, response) = self.site.ask(user, route, body);
        self.obtain(user, route, &response.to_string());
        if !route.starts_with("GET") {
            self.history.push(format!("{user}: {route} {body} -> {status} {:.200}", response.to_string()));
        }
        // An apply also fails if its files are stored, and their plugins or connectors do not run.
        !(400..500).contains(&status)
    }

    /// Returns the connection of a user to the Kafka port.
    pub fn kafka(&mut self, user: &'static str) -> &mut SaslClient {
        let connect = || SaslClient::of_user(self.site.0.port("sasl"), user, &format!("{user}-password"));
        self.connections.entry(user).or_insert_with(connect)
    }

    /// Returns the topics of this round with their ids, also those that the broker has made.
    pub fn topics(&self) -> BTreeMap<String, Uuid> {
        let request = MetadataRequest::default().with_topics(None);
        let all = wire::ask(&self.site.0.address("kafka"), &request).unwrap().topics.into_iter();
        let named = all.filter_map(|topic| Some((topic.name?.to_string(), topic.topic_id)));
        named.filter(|(name, _)| name.contains(&self.prefix) || name == "__plugin_logs").collect()
    }

    /// Returns what a user gets of a topic over Kafka's protocol, also of open and aborted transactions.
    pub fn fetch(&mut self, user: &'static str, topic: Uuid) -> String {
        let partition = FetchPartition::default().with_partition_max_bytes(8 << 20);
        let topic = FetchTopic::default().with_topic_id(topic).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_session_epoch(-1).with_max_bytes(8 << 20).with_topics(vec![topic]);
        let partitions = self.kafka(user).ask(&request).responses.into_iter().flat_map(|topic| topic.partitions);
        let batches = partitions.flat_map(|partition| Batch::all(partition.records.unwrap_or_default()).flatten());
        let text = |batch| String::from_utf8_lossy(&rewrite::plain_records(&batch, 64 << 20).unwrap()).into_owned();
        batches.map(text).collect()
    }

    /// Waits until a record has passed a plugin and its log line is stored. Other plugins and connectors get as far meanwhile.
    pub fn let_run(&mut self) {
        let tick = format!("tick-{}-{}", self.prefix, self.random.number());
        self.site.ok("admin", "POST /v1/topics/clock/records", &tick.as_str().into());
        self.site.await_text("/v1/topics/clock/logs?last=3", &tick);
    }
}
