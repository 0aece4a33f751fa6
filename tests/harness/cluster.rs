//! Broker processes that form a cluster, from the files of `examples/cluster` with other addresses.

use std::fs::File;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use millrace_protocol::StrBytes;
use millrace_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use millrace_protocol::messages::{DescribeQuorumRequest, MetadataRequest, MetadataResponse, TopicName};
use rustix::process::Signal;

use crate::broker::{Kind, Options, millrace};
use crate::delay;
use crate::leash::Leashed;
use crate::network::Network;
use crate::patience::{PATIENCE, within};
use crate::secured::Secured;
use crate::volume::Volume;
use crate::{kafka, paths, ports, wire};

/// The roles of a node.
pub type Roles = &'static [&'static str];

/// The default roles.
pub const BOTH: Roles = &["broker", "controller"];

/// What a cluster consists of. The default is three nodes of Millrace on loopback.
#[derive(Debug)]
pub struct Layout {
    /// Millrace or Kafka.
    pub kind: Kind,
    /// The roles of each node.
    pub roles: Vec<Roles>,
    /// The network.
    pub network: Network,
    /// True if each node has a file system of its own.
    pub has_volumes: bool,
    /// True if each node has a second data directory.
    pub has_two_disks: bool,
    /// A further line in the table `[cluster]` of each of the first nodes.
    pub lines: Vec<&'static str>,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            kind: Kind::Millrace,
            roles: vec![BOTH; 3],
            network: Network::Loopback,
            has_volumes: false,
            has_two_disks: false,
            lines: Vec::new(),
        }
    }
}

/// A cluster whose nodes have the ids from 1 on.
#[derive(Debug)]
pub struct Cluster {
    kind: Kind,
    nodes: Vec<Node>,
    seeds: Vec<String>,
    network: Network,
    volumes: Vec<Volume>,
    has_two_disks: bool,
    secured: Option<Secured>,
    dir: tempfile::TempDir,
    /// The node that [`Self::kill_next`] has killed last.
    victim: usize,
    /// The nodes that have left for good.
    retired: Vec<usize>,
    options: Options,
}

/// What a process uses.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// Its resident memory.
    pub resident_kb: u64,
    /// The same without mapped files.
    pub heap_kb: u64,
    /// Its open file descriptors.
    pub descriptors: u64,
    /// Its processor time since its start.
    pub cpu: Duration,
}

impl Usage {
    /// Returns what the process with this id uses.
    pub fn of(pid: u32) -> Self {
        let dir = PathBuf::from(format!("/proc/{pid}"));
        let [status, stat] = ["status", "stat"].map(|name| std::fs::read_to_string(dir.join(name)).expect("it runs"));
        let kb =
            |name| status.split_whitespace().skip_while(|word| *word != name).nth(1).and_then(|it| it.parse().ok());
        let ticks = stat.split(' ').skip(13).take(2).map(|ticks| ticks.parse::<u64>().expect("user and system time"));
        Self {
            resident_kb: kb("VmRSS:").expect("a size"),
            heap_kb: kb("RssAnon:").expect("a size"),
            descriptors: dir.join("fd").read_dir().expect("it runs").count() as u64,
            cpu: Duration::from_millis(10 * ticks.sum::<u64>()),
        }
    }
}

/// One of its nodes.
#[derive(Debug)]
struct Node {
    file: PathBuf,
    /// The address for clients.
    address: String,
    http: u16,
    process: Option<Leashed>,
}

impl Cluster {
    /// Starts three nodes and waits until each of them lists all three.
    pub fn start() -> Self {
        Self::with(&Options::default(), Network::Loopback)
    }

    /// Does the same with options, which take precedence over the example file, and on another network.
    pub fn with(options: &Options, network: Network) -> Self {
        Self::launch(options, Layout { network, ..Layout::default() })
    }

    /// Starts three nodes that each have a further line in the table `[cluster]`.
    pub fn with_lines(options: &Options, lines: [&'static str; 3]) -> Self {
        Self::launch(options, Layout { lines: lines.to_vec(), ..Layout::default() })
    }

    /// Starts nodes with these roles, and waits until each broker lists all brokers.
    pub fn start_as(roles: [Roles; 3]) -> Self {
        Self::launch(&Options::default(), Layout { roles: roles.to_vec(), ..Layout::default() })
    }

    /// Starts any cluster, and waits until each broker lists all brokers.
    pub fn launch(options: &Options, layout: Layout) -> Self {
        let Layout { kind, roles, network, has_volumes, has_two_disks, lines } = layout;
        let dir = tempfile::Builder::new().prefix("millrace-cluster-").tempdir().expect("a temporary directory");
        let ids = 1..=roles.len();
        let listeners: Vec<_> = ids.clone().map(|id| format!("{}:{}", network.host(id), ports::free())).collect();
        // Only the controllers form the cluster.
        let controllers = listeners.iter().zip(&roles).filter(|(_, roles)| roles.contains(&"controller"));
        let seeds = controllers.map(|(address, _)| address.clone()).collect();
        let (nodes, volumes) = (Vec::new(), Vec::new());
        let hosts = ids.clone().map(|id| network.host(id)).chain(["127.0.0.1".to_owned()]).collect();
        let secured = (kind == Kind::Millrace).then(|| Secured::from_environment(dir.path(), hosts)).flatten();
        let mut cluster = Self {
            kind,
            nodes,
            seeds,
            network,
            volumes,
            has_two_disks,
            secured,
            dir,
            victim: 0,
            retired: Vec::new(),
            options: options.clone(),
        };
        if has_volumes {
            cluster.volumes = ids.clone().map(|id| Volume::mount(cluster.data_dir(id))).collect();
        }
        listeners.iter().zip(&roles).for_each(|(listener, roles)| cluster.configure(listener, roles, options));
        (1..).zip(lines).for_each(|(id, line)| cluster.edit(id, "[cluster]\n", &format!("[cluster]\n{line}\n")));
        cluster.spawn_missing();
        let brokers: Vec<usize> = ids.filter(|id| roles[id - 1].contains(&"broker")).collect();
        brokers.iter().for_each(|id| cluster.wait_for_brokers(*id, brokers.len()));
        cluster.secured.iter().for_each(|secured| secured.grant(&brokers));
        cluster
    }

    /// Writes the configuration of one more node. `listener` is its address for the other nodes.
    fn configure(&mut self, listener: &str, roles: Roles, options: &Options) {
        let (id, http) = (self.nodes.len() + 1, ports::free());
        let address = format!("{}:{}", self.network.host(id), ports::free());
        if self.kind == Kind::Kafka {
            let dirs = format!("{},{}", kafka::data_dir(&self.data_dir(id)).display(), self.second_dir(id).display());
            let config =
                options.config.iter().cloned().chain(self.has_two_disks.then(|| ("log.dirs".to_owned(), dirs)));
            let file = kafka::format_node(&self.data_dir(id), id, &address, &self.seeds, &Vec::from_iter(config));
            return self.nodes.push(Node { file, address, http, process: None });
        }
        // Further nodes begin with the file of the third one.
        let like = id.min(3);
        let example = paths::root().join(format!("examples/cluster/node-{like}.toml"));
        let local = |port: usize| format!("127.0.0.1:{port}");
        let mut text = std::fs::read_to_string(&example).expect("the example file");
        for (old, new) in [
            (format!("{:?}", [9192, 9193, 9194].map(local)), format!("{:?}\nroles = {roles:?}", self.seeds)),
            (format!("node-id = {like}"), format!("node-id = {id}")),
            (format!("data/node-{like}"), format!("data/node-{id}")),
            (local(9091 + like), address.clone()),
            (local(8091 + like), local(http.into())),
            (local(9191 + like), listener.to_owned()),
        ] {
            assert!(text.contains(&old), "{} has no {old}", example.display());
            text = text.replace(&old, &new);
        }
        if self.has_two_disks {
            text = text
                .replace(&format!("\"data/node-{id}\""), &format!("{:?}", [self.data_dir(id), self.second_dir(id)]));
        }
        if let Some(topics) = &options.topics {
            text = format!("topics = {topics:?}\n{text}");
        }
        // The table `[config]` is the last one.
        for (key, value) in &options.config {
            let key = format!("{key:?} = ");
            text = text.lines().filter(|line| !line.starts_with(&key)).map(|line| format!("{line}\n")).collect();
            text.push_str(&format!("{key}{value:?}\n"));
        }
        let (text, address, http) = match &mut self.secured {
            Some(secured) => secured.secure(&text, &address, http),
            None => (text, address, http),
        };
        let file = self.dir.path().join(format!("node-{id}.toml"));
        std::fs::write(&file, text).expect("the configuration can be written");
        self.nodes.push(Node { file, address, http, process: None });
    }

    /// Returns the ids of all nodes.
    pub const fn ids(&self) -> RangeInclusive<usize> {
        1..=self.nodes.len()
    }

    /// Returns the file system of a node; see [`Layout::has_volumes`].
    pub fn volume(&self, id: usize) -> &Volume {
        &self.volumes[id - 1]
    }

    /// Returns the port of a node for clients.
    pub fn port(&self, id: usize) -> u16 {
        self.address(id).rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port")
    }

    fn node(&mut self, id: usize) -> &mut Node {
        &mut self.nodes[id - 1]
    }

    /// Returns the address of a node for clients.
    pub fn address(&self, id: usize) -> &str {
        &self.nodes[id - 1].address
    }

    /// Returns the configuration file of a node.
    pub fn file(&self, id: usize) -> &Path {
        &self.nodes[id - 1].file
    }

    /// Replaces a text in the file of a node, for its next start.
    pub fn edit(&self, id: usize, old: &str, new: &str) {
        let text = std::fs::read_to_string(self.file(id)).expect("the node's file");
        assert!(text.contains(old), "{old:?} is not in {text}");
        std::fs::write(self.file(id), text.replace(old, new)).expect("the configuration can be written");
    }

    /// Returns the network.
    pub const fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the HTTP port of a node.
    pub fn http(&self, id: usize) -> u16 {
        self.nodes[id - 1].http
    }

    /// Returns the addresses of all nodes for clients.
    pub fn bootstrap(&self) -> String {
        self.members().into_iter().map(|id| self.address(id)).collect::<Vec<_>>().join(",")
    }

    /// Returns the directory of the partitions of a node.
    pub fn data_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("data/node-{id}"))
    }

    /// Returns the second data directory of a node; see [`Layout::has_two_disks`].
    pub fn second_dir(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("data/second-{id}"))
    }

    /// Replaces that directory of a stopped node by an empty one.
    pub fn replace_second_dir(&self, id: usize) {
        std::fs::remove_dir_all(self.second_dir(id)).expect("the directory");
        if self.kind == Kind::Kafka {
            kafka::format_storage(self.file(id));
        }
    }

    /// Returns what the process of a node uses.
    pub fn usage(&mut self, id: usize) -> Usage {
        Usage::of(self.node(id).process.as_mut().expect("it runs").child().id())
    }

    /// Lets all later starts use the binary under test, in place of [`Options::binary`].
    pub fn use_the_binary_under_test(&mut self) {
        self.options.binary = None;
    }

    /// Starts the process of a node.
    pub fn spawn(&mut self, id: usize) {
        self.node(id).process = Some(Leashed::spawn(&mut self.command(id)));
    }

    /// Does the same with as many threads for requests as a machine with this number of cores has.
    pub fn spawn_with_threads(&mut self, id: usize, threads: usize) {
        self.node(id).process = Some(Leashed::spawn(self.command(id).env("TOKIO_WORKER_THREADS", threads.to_string())));
    }

    /// Does the same with a shared library whose functions take precedence over those of the system.
    pub fn spawn_with_library(&mut self, id: usize, library: &Path) {
        self.node(id).process = Some(Leashed::spawn(self.command(id).env("LD_PRELOAD", library)));
    }

    /// Does the same for a node on loopback that alone finds the directory `own` at the path `at`.
    pub fn spawn_with_mount(&mut self, id: usize, own: &Path, at: &Path) {
        crate::needs::check("mounts");
        let node = self.command(id);
        let log = File::options().append(true).open(self.log_path(id)).expect("a log file");
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-ec", "mount --bind \"$0\" \"$1\"; shift; exec \"$@\""]).arg(own).arg(at);
        command.arg(node.get_program()).args(node.get_args());
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
        self.node(id).process = Some(Leashed::spawn(&mut command));
    }

    /// Gives the processes to a thread that kills and restarts one of them after each interval, as long as the tests run.
    pub fn keep_killing(&mut self, interval: Duration) {
        let mut nodes: Vec<_> = self.ids().map(|id| (self.command(id), self.node(id).process.take())).collect();
        std::thread::spawn(move || {
            loop {
                for (command, process) in &mut nodes {
                    delay::before_fault(interval);
                    *process = None;
                    *process = Some(Leashed::spawn(command));
                }
            }
        });
    }

    fn command(&self, id: usize) -> Command {
        let log = File::options().create(true).append(true).open(self.log_path(id)).expect("a log file");
        let file = &self.nodes[id - 1].file;
        let mut command;
        if self.kind == Kind::Kafka {
            let java = kafka::run(file);
            command = self.network.command(id, java.get_program());
            command.args(java.get_args());
        } else {
            command = self.network.command(id, self.options.binary.as_deref().unwrap_or(millrace()));
            command.arg("serve").arg("--config").arg(file);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone().expect("a second handle")).stderr(log);
        command
    }

    /// Writes the file of a further node on loopback. Returns its id. The caller must start it.
    pub fn add_node(&mut self) -> usize {
        self.configure(&format!("127.0.0.1:{}", ports::free()), BOTH, &self.options.clone());
        self.nodes.len()
    }

    /// Kills a node, and does not expect it to return.
    pub fn retire(&mut self, id: usize) {
        self.kill(id);
        self.retired.push(id);
    }

    /// Returns the ids of the nodes that are not retired.
    pub fn members(&self) -> Vec<usize> {
        self.ids().filter(|id| !self.retired.contains(id)).collect()
    }

    /// Starts a node that must refuse to run. Returns what it has logged.
    pub fn refused_start(&mut self, id: usize) -> String {
        let before = self.log(id).len();
        self.spawn(id);
        let runs = || self.node(id).process.as_mut().is_some_and(Leashed::is_running);
        assert!(within(PATIENCE, runs, |runs| !runs).is_ok(), "node {id} still runs after {PATIENCE:?}");
        self.kill(id);
        self.log(id).split_off(before)
    }

    /// Starts all nodes without a process.
    pub fn spawn_missing(&mut self) {
        let missing: Vec<usize> = self.members().into_iter().filter(|id| self.node(*id).process.is_none()).collect();
        missing.into_iter().for_each(|id| self.spawn(id));
    }

    /// Sends SIGKILL to a node.
    pub fn kill(&mut self, id: usize) {
        self.node(id).process = None;
    }

    /// Kills all nodes, none of which notices the end of another one.
    pub fn kill_all(&mut self) {
        self.ids().for_each(|id| self.signal(id, Signal::STOP));
        self.ids().for_each(|id| self.kill(id));
    }

    /// Sends SIGKILL to the node after the last victim, or to the last victim if a node is still missing.
    pub fn kill_next(&mut self) {
        if self.nodes.iter().all(|node| node.process.is_some()) {
            self.victim = self.victim % self.nodes.len() + 1;
        }
        self.kill(self.victim);
    }

    /// Sends a signal to a node, for example SIGSTOP.
    pub fn signal(&mut self, id: usize, signal: Signal) {
        self.node(id).process.as_mut().expect("the node runs").signal(signal);
    }

    /// Sends SIGTERM to a node and waits until it has ended.
    pub fn stop(&mut self, id: usize) {
        let Some(process) = self.node(id).process.take() else { return };
        let status = process.end(Signal::TERM, &format!("node {id}"));
        // The JVM reports the signal in its exit code.
        assert!(status.success() || self.kind == Kind::Kafka, "node {id} ended with {status}");
    }

    /// Sends a signal after which a node has to end, and returns its exit status.
    pub fn end(&mut self, id: usize, signal: Signal) -> ExitStatus {
        self.node(id).process.take().expect("the node runs").end(signal, &format!("node {id}"))
    }

    /// Returns the node that became the controller last, according to the logs. Kafka is asked, so its first node must run.
    pub fn controller(&self) -> usize {
        if self.kind == Kind::Kafka {
            let topic =
                TopicData::default().with_topic_name(TopicName(StrBytes::from_static_str("__cluster_metadata")));
            let topics = vec![topic.with_partitions(vec![PartitionData::default()])];
            let quorum = wire::ask(self.address(1), &DescribeQuorumRequest::default().with_topics(topics));
            return quorum.expect("an answer").topics[0].partitions[0].leader_id.0.try_into().expect("a controller");
        }
        let term = |id: &usize| {
            let log = self.log(*id);
            let line = log.lines().rfind(|line| line.contains("this node is the controller"))?;
            line.rsplit_once("term=")?.1.split_whitespace().next()?.parse::<u64>().ok()
        };
        self.ids().max_by_key(term).expect("there are nodes")
    }

    /// Returns the Metadata response of a node: all topics and brokers.
    fn metadata(&mut self, id: usize) -> Option<MetadataResponse> {
        let running = self.node(id).process.as_mut().is_some_and(Leashed::is_running);
        assert!(running, "node {id} has ended");
        wire::ask(self.address(id), &MetadataRequest::default().with_topics(None)).ok()
    }

    /// Waits until the Metadata response of a node lists this many brokers.
    pub fn wait_for_brokers(&mut self, id: usize, count: usize) {
        let lists = |response: &MetadataResponse| response.brokers.len() == count;
        self.wait(id, &format!("{count} brokers"), lists);
    }

    /// Waits until all nodes run and every replica is in sync.
    pub fn wait_until_in_sync(&mut self) {
        let nodes = self.members().len();
        let is_whole = |response: &MetadataResponse| {
            let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            response.brokers.len() == nodes
                && partitions.all(|it| it.leader_id.0 >= 0 && it.isr_nodes.len() == it.replica_nodes.len())
        };
        self.members().into_iter().for_each(|id| self.wait(id, "all replicas in sync", is_whole));
    }

    /// Waits until the Metadata response of a node meets a condition.
    pub fn wait(&mut self, id: usize, what: &str, is_there: impl Fn(&MetadataResponse) -> bool) {
        if let Err(response) = within(PATIENCE, || self.metadata(id), |it| it.as_ref().is_some_and(&is_there)) {
            panic!("node {id} does not report {what} after {PATIENCE:?}: {response:?}");
        }
    }

    fn log_path(&self, id: usize) -> PathBuf {
        self.dir.path().join(format!("node-{id}.log"))
    }

    /// Returns the whole log of a node.
    pub fn log(&self, id: usize) -> String {
        std::fs::read_to_string(self.log_path(id)).unwrap_or_default()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(|node| node.process = None);
        self.ids().for_each(|id| crate::postmortem::show(&format!("node {id}"), || self.log(id)));
        if std::env::var_os("MILLRACE_KEEP").is_some() {
            self.dir.disable_cleanup(true);
            eprintln!("kept: {}", self.dir.path().display());
        }
    }
}
