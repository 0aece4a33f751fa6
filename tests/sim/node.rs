//! The nodes, each on its own simulated machine.

use crate::cleaning::{CLEANED, CONFIGS};
use crate::copies::{CONDITION, COPIES, COUNTS, ENRICHED, GRACE_MS, ROUTED, TABLE, WINDOW_MS};
use crate::faults::{Hardware, PlannedStop};
use crate::history::History;
use crate::machine::Machine;
use crate::network::{Network, Stop, Uplink};
use crate::seeded::Seeded;
use millrace::cluster::{ClusterHandle, StartProgress};
use millrace::config::bundle::{ApplyRequest, Bundle};
use millrace::config::topic::SourceFile;
use millrace::config::{HostPort, NodeOptions, Overrides, Problems};
use millrace::node::{Listeners, Node, Seams};
use millrace::partition::Partitions;
use millrace_model::Clock;
use millrace_plugin_host::{Compiler, InlineThreads, Interruption};
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk};
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// The topic to which clients produce.
pub const TOPIC: &str = "cards";
/// The data directories. Only some runs have the second one.
pub const DATA_DIRS: [&str; 2] = ["/data", "/more"];
/// The ports for clients and for other nodes.
const PORTS: [u16; 2] = [9092, 9192];
/// The delay before a node that has ended is started again.
const PAUSE_MS: u64 = 100;

/// The options that all nodes of a run share.
#[derive(Clone)]
pub struct Setup {
    pub nodes: u8,
    /// True if every batch is synced before its acknowledgement. A single node then loses no acknowledged record with
    /// its power.
    pub flush: bool,
    /// True if a plugin copies records of the topic to another one.
    pub copies: bool,
    pub has_two_disks: bool,
    pub is_operated: bool,
    pub network: Network,
    pub history: History,
}

impl Setup {
    pub fn machine(number: u8) -> IpAddr {
        Ipv4Addr::new(10, 0, 0, number).into()
    }

    /// Returns the addresses for clients.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        (1..=self.nodes).map(|number| SocketAddr::new(Self::machine(number), PORTS[0])).collect()
    }

    /// Returns the number of partitions of the topic.
    pub fn partitions(&self) -> i32 {
        i32::from(self.nodes)
    }

    fn node_file(&self, number: u8) -> String {
        let mut text = format!("node-id = {number}\ndata-dir = {:?}\n", &DATA_DIRS[..=self.has_two_disks.into()]);
        // Internal topics use the broker's configs.
        let mut config = "[config]\n\"log.segment.bytes\" = 1048576\n\"log.index.interval.bytes\" = 256\n".to_owned();
        if self.flush {
            config.push_str("\"log.flush.interval.messages\" = 1\n");
        }
        if self.nodes > 1 {
            let address = |number| format!("\"{}\"", SocketAddr::new(Self::machine(number), PORTS[1]));
            let seeds: Vec<_> = (1..=self.nodes.min(5)).map(address).collect();
            writeln!(text, "[cluster]\nlisten = {}\nseeds = [{}]", address(number), seeds.join(", ")).unwrap();
            config.push_str(
                "\"min.insync.replicas\" = 2\n\"broker.session.timeout.ms\" = 3000\n\
                 \"group.consumer.min.session.timeout.ms\" = 3000\n\"group.consumer.session.timeout.ms\" = 3000\n\
                 \"group.consumer.min.heartbeat.interval.ms\" = 500\n\"group.consumer.heartbeat.interval.ms\" = 500\n\
                 \"log.cleaner.backoff.ms\" = 1000\n\"log.retention.check.interval.ms\" = 2000\n\
                 \"replica.alter.log.dirs.io.max.bytes.per.second\" = 20000\n\
                 \"log.flush.offset.checkpoint.interval.ms\" = 5000\n\
                 \"offsets.topic.num.partitions\" = 2\n\"transaction.state.log.num.partitions\" = 2\n",
            );
            // The measurement with more nodes has no faults and uses the default.
            if self.nodes <= 5 {
                config.push_str("\"replica.lag.time.max.ms\" = 4000\n");
            }
            // The moves of an operator must end while clients write.
            config +=
                &format!("\"reassignment.throttled.rate\" = {}\n", if self.is_operated { 500_000 } else { 50_000 });
        }
        // The nodes with odd numbers have the state of plugins in files.
        if number % 2 == 1 {
            text.push_str("[plugins]\nstate-memory = \"100B\"\n");
        }
        text + &config
    }

    fn topic_files(&self) -> Result<Bundle, Problems> {
        let (partitions, replicas) = (self.partitions(), self.nodes.min(3));
        let mut text = format!(
            "[topic]\nname = \"{TOPIC}\"\npartitions = {partitions}\nreplication-factor = {replicas}\n\n[[plugin]]\n\
             use = \"mask-fields@1\"\nstage = \"produce\"\non-fault = \"reject\"\nconfig = {{ fields = [\"card\"] }}\n",
        );
        if self.flush {
            text.push_str("\n[topic.config]\n\"flush.messages\" = 1\n");
        }
        let mut files = Vec::new();
        if self.nodes > 1 {
            let text = format!(
                "[topic]\nname = \"{CLEANED}\"\npartitions = 1\nreplication-factor = 3\n[topic.config]\n{CONFIGS}"
            );
            files.push(SourceFile { file: "accounts.toml".to_owned(), text });
        }
        if self.copies {
            let [first, routed] = ROUTED;
            let plugin = format!(
                "\n[[plugin]]\nuse = \"filter-fields@1\"\nstage = \"follow\"\noutputs = [\"{COPIES}\"]\n\
                 config = {{ where = \"{CONDITION}\" }}\n\
                 [[plugin]]\nuse = \"count-by-window@1\"\nstage = \"follow\"\noutputs = [\"{COUNTS}\"]\nstate = \"1MiB\"\n\
                 standby = true\nconfig = {{ window = {{ tumbling = '{WINDOW_MS}ms', grace = '{GRACE_MS}ms' }}, updates = true }}\n\
                 [[plugin]]\nuse = 'route-by-field@1'\nstage = 'follow'\noutputs = ['{first}', '{routed}']\n\
                 config = {{ field = 'client', routes = {{ client0 = '{first}' }}, otherwise = '{routed}' }}\n\
                 [[plugin]]\nuse = 'set-key@1'\nstage = 'follow'\noutputs = ['{TABLE}']\nconfig.field = 'card'\n"
            );
            let enrich = format!(
                "[[plugin]]\nuse = 'enrich@1'\nstage = 'follow'\noutputs = ['{ENRICHED}']\ntable.topic = '{TABLE}'\n\
                 config = {{ field = 'card', into = 'user', missing = 'keep' }}"
            );
            let compacted = "config = { 'cleanup.policy' = 'compact' }";
            for (output, rest) in
                [(COPIES, ""), (COUNTS, ""), (first, ""), (routed, &enrich), (ENRICHED, ""), (TABLE, compacted)]
            {
                let text = text.split("[[plugin]]").next().unwrap_or_default().replace(TOPIC, output) + rest;
                files.push(SourceFile { file: format!("{output}.toml"), text });
            }
            text.push_str(&plugin);
        }
        files.push(SourceFile { file: "cards.toml".to_owned(), text });
        Ok(Bundle { request: ApplyRequest { files, components: Vec::new() }, components: Vec::new() })
    }
}

/// The parts of a running node that the simulation accesses.
#[derive(Clone, Debug)]
pub struct View {
    pub cluster: ClusterHandle,
    pub partitions: Partitions,
    pub disk: SimDisk,
}

/// What an operator sees of a machine and can do with it.
#[derive(Clone)]
pub struct Console {
    view: Arc<Mutex<Option<View>>>,
    /// False before the machine is added to the cluster, and after it is lost.
    pub is_member: Arc<AtomicBool>,
}

impl Console {
    /// Returns the parts of the node, if it is running.
    pub fn view(&self) -> Option<View> {
        self.view.lock().unwrap().clone()
    }
}

/// A machine with its disk, and the node on it if one is running.
pub struct Server {
    setup: Setup,
    number: u8,
    random: Seeded,
    pub disk: SimDisk,
    pub hardware: Hardware,
    pub planned_stop: PlannedStop,
    /// True from the request for a shutdown until the machine has stopped.
    pub shutdown: watch::Sender<bool>,
    machine: Option<Machine>,
    pub console: Console,
    /// Whether the machine has followed `is_member`.
    was_member: bool,
    /// True if the process is to be killed and started at once.
    pub must_restart: bool,
    start_at_ms: Option<u64>,
}

impl Server {
    pub fn new(setup: &Setup, number: u8, random: Seeded, hardware: Hardware) -> Self {
        Self {
            setup: setup.clone(),
            number,
            disk: SimDisk::new(random.next()),
            random,
            hardware,
            planned_stop: PlannedStop::none(),
            shutdown: watch::Sender::new(false),
            machine: None,
            console: Console { view: Arc::default(), is_member: Arc::new((number <= setup.nodes).into()) },
            was_member: number <= setup.nodes,
            must_restart: false,
            start_at_ms: None,
        }
    }

    pub fn address(&self) -> IpAddr {
        Setup::machine(self.number)
    }

    fn note(&self, line: &str) {
        self.setup.history.note(format!("{}: {line}", self.address()));
    }

    /// Returns the parts of the node, if it is running.
    pub fn view(&self) -> Option<View> {
        self.console.view()
    }

    /// Returns true if the machine has stopped.
    pub fn is_down(&self) -> bool {
        self.machine.is_none() && self.start_at_ms.is_none()
    }

    /// Returns true if the machine has stopped, or if a stop is planned.
    pub fn is_stopping_or_down(&self) -> bool {
        self.planned_stop.is_set() || *self.shutdown.borrow() || self.is_down()
    }

    pub fn start(&mut self) {
        (self.start_at_ms, self.must_restart) = (None, false);
        if !self.was_member {
            return;
        }
        self.setup.network.power_on(self.address());
        let history = self.setup.history.clone();
        self.planned_stop.watch(&self.disk, &self.setup.network, self.address(), self.hardware.clone(), move |line| {
            history.note(line)
        });
        let start = Start {
            setup: self.setup.clone(),
            number: self.number,
            disk: self.disk.clone(),
            hardware: self.hardware.clone(),
            random: self.random.branch(),
            view: Arc::clone(&self.console.view),
            shutdown: self.shutdown.subscribe(),
        };
        self.machine = Some(Machine::start(start.serve()));
    }

    /// Advances the machine by one millisecond.
    pub fn tick(&mut self, now_ms: u64) -> Result<(), String> {
        let is_member = self.console.is_member.load(Ordering::Relaxed);
        let is_switched = std::mem::replace(&mut self.was_member, is_member) != is_member;
        if is_switched || self.must_restart && !self.is_stopping_or_down() {
            self.setup.network.stop(self.address(), Stop::Process);
            self.console.view.lock().unwrap().take();
            self.disk = self.disk.restart(Crash::Process);
            (self.machine, self.start_at_ms) = (None, Some(now_ms));
        }
        if self.start_at_ms.is_some_and(|at| at <= now_ms) {
            self.start();
        }
        let Some(mut machine) = self.machine.take() else { return Ok(()) };
        // Retention uses the time of a file if its records have none.
        self.disk.set_now(self.hardware.time.now().get());
        machine.tick(self.setup.network.has_reached(self.address()));
        if self.disk.is_crashed() || self.planned_stop.is_overdue(now_ms) {
            // The machine may have stopped without a disk operation.
            self.planned_stop.carry_out(&self.setup.network, self.address());
            self.console.view.lock().unwrap().take();
            drop(machine);
            let crash = if self.planned_stop.stop() == Stop::Power { Crash::Power } else { Crash::Process };
            self.disk = self.disk.restart(crash);
        } else if machine.is_finished() {
            let reason = machine.outcome();
            self.note(&format!("the node ended: {reason:?}"));
            // A supervisor would restart the process. Only a failed disk operation may end it. A repaired disk stays
            // offline until the restart, which is left out if the node is already stopping.
            let has_offline_disk = self.hardware.has_failed_disk.load(Ordering::Relaxed) || self.must_restart;
            if reason.is_err() && self.disk.damage().failed_operations == 0 && !has_offline_disk {
                return Err(format!("node {} ended: {reason:?}", self.number));
            }
            self.setup.network.stop(self.address(), Stop::Process);
            self.console.view.lock().unwrap().take();
            // A node that has shut down in order has nothing to lose with its power, unless a failed disk could not be synced.
            let is_switched_off = reason.is_ok() && self.random.below(2) == 0 && !has_offline_disk;
            self.disk = self.disk.restart(if is_switched_off { Crash::Power } else { Crash::Process });
            self.start_at_ms = (!self.shutdown.send_replace(false)).then_some(now_ms + PAUSE_MS);
        } else {
            self.machine = Some(machine);
        }
        Ok(())
    }

    /// Replaces the second disk with an empty one. The machine must be down.
    pub fn empty_second_disk(&self) {
        let dir = DATA_DIRS[1].as_ref();
        let Ok(entries) = self.disk.list(dir) else { return };
        self.note(&format!("the second disk is emptied of {entries:?}"));
        self.disk.remove_dir_all(dir).unwrap();
        self.disk.sync_dir("/".as_ref()).unwrap();
    }

    /// Advances the clock after a pause of the machine.
    pub fn catch_up(&self, ms: u64) {
        if let Some(machine) = &self.machine {
            machine.catch_up(ms);
        }
    }
}

/// The parameters for starting a node.
struct Start {
    setup: Setup,
    number: u8,
    disk: SimDisk,
    hardware: Hardware,
    random: Seeded,
    view: Arc<Mutex<Option<View>>>,
    shutdown: watch::Receiver<bool>,
}

impl Start {
    /// Runs a node until its machine stops.
    async fn serve(self) -> Result<(), String> {
        let Self { setup, number, disk, hardware, random, view, mut shutdown } = self;
        let text = setup.node_file(number);
        let options = NodeOptions::from_text(Some(("node.toml", text.as_str(), "/".as_ref())), &Overrides::default())
            .map_err(|problems| problems.to_string())?;
        let (network, machine) = (setup.network.clone(), Setup::machine(number));
        let seams = Seams {
            clock: Arc::new(hardware.clone()),
            random: Arc::new(random),
            disk: Arc::new(disk.clone()),
            offload: Arc::new(hardware),
            dial: Arc::new(Uplink { network: network.clone(), machine }),
            guests: Arc::new(InlineThreads),
            interruption: Interruption::Fuel { per_millisecond: 1_000_000 },
            compiler: Compiler::InProcess,
            compiled_plugins: Some(compiled_plugins()),
            progress: StartProgress::default(),
        };
        let listen = |port| network.listen(SocketAddr::new(machine, port));
        let listeners = Listeners {
            clients: Some(listen(PORTS[0])),
            advertised: HostPort { host: machine.to_string(), port: PORTS[0] },
            nodes: (setup.nodes > 1).then(|| listen(PORTS[1])),
        };
        let node = Node::start_on(&options, seams, listeners).await.map_err(|error| error.to_string())?;
        *view.lock().unwrap() =
            Some(View { cluster: node.cluster().clone(), partitions: node.partitions().clone(), disk });
        // The replicas of the topic need all brokers.
        let mut images = node.cluster().watch();
        drop(images.wait_for(|image| image.brokers().len() >= usize::from(setup.nodes)).await);
        let files = setup.topic_files();
        loop {
            // The simulated administrator can have created its topics first. A start then only compares the files.
            let is_new = node.cluster().image().topic(TOPIC).is_none();
            let applied = match &files {
                Ok(bundle) if is_new => node.applier().apply_bundle(bundle).await.map(drop),
                _ => node.applier().at_start(&files).await.map(drop),
            };
            let Err(error) = applied else { break };
            setup.history.note(format!("{machine}: the topic file is not applied: {error}"));
            tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
        }
        setup.history.note(format!("{machine}: the node serves"));
        drop(shutdown.wait_for(|is_due| *is_due).await);
        view.lock().unwrap().take();
        node.shutdown().await.map_err(|error| error.to_string())
    }
}

/// All runs share the compiled plugins, because compiling them takes longer than the rest of a run.
fn compiled_plugins() -> PathBuf {
    std::env::current_exe().unwrap().with_file_name("simulation-plugins")
}
