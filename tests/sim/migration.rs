//! Starts a node on a frozen data directory, or restores one from a frozen bucket, and stops its machine at a chosen
//! disk operation. The machine then begins again, as it would for an operator.
//!
//! A run checks that the node serves each batch that was stored before its first start. It prints the rest of its
//! outcome as JSON, and `frozen.rs` compares that with the outcome of a run without a crash.
//!
//! A table cannot be moved into a simulated store, so the Iceberg sinks get an empty warehouse.

use crate::client::Outcome;
use crate::faults::Hardware;
use crate::machine::{Machine, Time};
use crate::names::machine;
use crate::network::{Network, Uplink};
use crate::referee::checksums;
use crate::seeded::Seeded;
use bytes::Bytes;
use millrace_bucket::Store;
use millrace_bucket::sim::SimStore;
use millrace_cluster::{StartProgress, encode_image};
use millrace_config::HostPort;
use millrace_config::bucket::BucketOptions;
use millrace_files::{NodeOptions, Overrides};
use millrace_metadata::schemas::Schemas;
use millrace_metadata::{Image, MetadataVersion, PLUGIN_LOGS, REPARTITION_PREFIX, SHARE_GROUP_STATE};
use millrace_model::{Batch, Clock};
use millrace_node::{Listeners, Node, RestoreFailure, RestoreMode, RestoreOptions, Seams};
use millrace_partition::PartitionHandle;
use millrace_plugin_host::{CallerThread, Compiler, Interruption};
use millrace_problems::Code;
use millrace_storage::io::Disk;
use millrace_storage::io::sim::{Crash, SimDisk, Verdict};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

/// Nothing may be deleted or compacted, so that each stored batch must still be there.
const NODE_FILE: &str = "data-dir = '/data'\n[config]\n'log.retention.minutes' = 52560000\n\
    'offsets.retention.minutes' = 52560000\n'log.cleaner.enable' = false\n";
const PORT: u16 = 9092;
/// The time for which a node runs after its start, so that its coordinators and its tasks begin to write.
const RUNNING_TIME: Duration = Duration::from_millis(500);
/// The time limit for one boot of the machine.
const PATIENCE_MS: u64 = 60_000;

/// The members of an image that count the starts of a node, or that depend on how far its tasks have got.
const OF_STARTS: [&str; 4] = ["index", "brokers", "archives", "next-producer-id"];
/// The same of a partition.
const OF_PARTITION: [&str; 2] = ["leader_epoch", "partition_epoch"];
/// The same of a connector.
const OF_CONNECTOR: [&str; 4] = ["run", "tasks", "last_tasks", "ending"];
/// The members of an image that each attempt of a restore chooses anew.
const OF_RESTORES: [&str; 4] = ["cluster-id", "directories", "bucket", "restores"];

/// The checksums of batches by their base offsets, for each directory of a log.
type Logs = BTreeMap<String, BTreeMap<i64, u32>>;

/// Where a node gets its data from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Directory,
    Bucket,
}

/// The arguments of a run.
pub struct Migration {
    /// An unpacked archive: the folder `data`, and perhaps one with a bucket.
    archive: PathBuf,
    origin: Origin,
    /// How the machine stops, and at which of its disk operations.
    crash: Option<(Crash, usize)>,
}

/// What outlasts a crash of the machine.
#[derive(Clone)]
struct Site {
    origin: Origin,
    time: Time,
    bucket: Option<BucketOptions>,
    store: Arc<SimStore>,
    warehouse: Arc<SimStore>,
    /// What the disk had before the first start of the node.
    stored: Arc<Mutex<Option<Logs>>>,
    /// What the node has served.
    served: Arc<Mutex<Option<Value>>>,
}

impl Migration {
    /// Reads `ARCHIVE start|restore [process|power OPERATION]`.
    pub fn parse(arguments: &[String]) -> Option<Self> {
        let [archive, origin, rest @ ..] = arguments else { return None };
        let origin = match origin.as_str() {
            "start" => Origin::Directory,
            "restore" => Origin::Bucket,
            _ => return None,
        };
        let crash = match rest {
            [] => None,
            [kind, operation] if kind == "process" => Some((Crash::Process, operation.parse().ok()?)),
            [kind, operation] if kind == "power" => Some((Crash::Power, operation.parse().ok()?)),
            _ => return None,
        };
        Some(Self { archive: archive.into(), origin, crash })
    }

    pub fn run(&self) -> Outcome<()> {
        let site = self.site();
        let mut disk = self.disk();
        let operations = self.watch(&disk);
        site.boot(&disk, 1)?;

        let has_crashed = disk.is_crashed();
        if let Some((crash, _)) = self.crash.filter(|_| has_crashed) {
            disk = disk.restart(crash);
            site.boot(&disk, 2).map_err(|reason| format!("after the crash, {reason}"))?;
        }
        let outcome = json!({
            "operations": *operations.lock().unwrap(),
            "has_crashed": has_crashed,
            "lost_bytes": disk.damage().lost_bytes,
            "served": *site.served.lock().unwrap(),
        });
        writeln!(std::io::stdout(), "{outcome}").map_err(|error| error.to_string())
    }

    /// Returns the surroundings of the machine, an hour after the archive was written.
    fn site(&self) -> Site {
        let journal = fs::metadata(self.archive.join("data/cluster/journal")).unwrap();
        let written = journal.modified().unwrap().duration_since(UNIX_EPOCH).unwrap();
        let now_ms = u64::try_from((written + Duration::from_secs(3600)).as_millis()).unwrap();
        let time = Time::default();
        time.set(now_ms - time.now().get().cast_unsigned());

        let store = SimStore::new(Arc::new(Seeded::new(1)));
        let mut bucket = None;
        let mut names = fs::read_dir(&self.archive).unwrap().map(|entry| entry.unwrap().file_name());
        if let Some(name) = names.find(|name| name != "data") {
            let stores = self.archive.join(&name);
            for (key, object) in files_below(&stores.join("bucket")) {
                let key = key.to_str().unwrap();
                // The other files are those of a store in a directory.
                if !key.starts_with('.') {
                    store.insert(key, object.into());
                }
            }
            // The metadata has the URL that the bucket had when the archive was written.
            let path = Path::new("/tmp").join(&name).join("bucket");
            bucket = Some(BucketOptions::directory(&path, &fs::read_to_string(stores.join("bucket.key")).unwrap()));
        }
        let warehouse = SimStore::new(Arc::new(Seeded::new(2)));
        Site { origin: self.origin, time, bucket, store, warehouse, stored: Arc::default(), served: Arc::default() }
    }

    /// Returns the disk before the first boot. All that it has is synced.
    fn disk(&self) -> SimDisk {
        // The seed decides what a crash loses.
        let disk = SimDisk::new(self.crash.map_or(0, |(_, operation)| operation as u64));
        if self.origin == Origin::Directory {
            for (path, content) in files_below(&self.archive.join("data")) {
                let path = Path::new("/data").join(path);
                disk.create_dir_all(path.parent().unwrap()).unwrap();
                disk.replace(&path, &content).unwrap();
            }
            disk.sync_volume(Path::new("/data")).unwrap();
        }
        disk
    }

    /// Lets the disk list its operations until the crash, and stop the machine there.
    fn watch(&self, disk: &SimDisk) -> Arc<Mutex<Vec<String>>> {
        let operations = Arc::new(Mutex::new(Vec::new()));
        let listed = Arc::clone(&operations);
        let fatal = self.crash.map(|(_, operation)| operation);
        disk.set_hook(move |operation| {
            let mut listed = listed.lock().unwrap();
            let is_fatal = fatal == Some(listed.len());
            listed.push(format!("{} {}", operation.what, operation.path.display()));
            if is_fatal { Verdict::Crash } else { Verdict::Proceed }
        });
        operations
    }
}

impl Site {
    /// Runs the machine until its node has been examined, or until it crashes.
    fn boot(&self, disk: &SimDisk, seed: u64) -> Outcome<()> {
        let random = Seeded::new(seed);
        let network = Network::new(random.branch());
        let mut running = Machine::start(self.clone().serve(disk.clone(), network.clone(), random));
        for _ in 0..PATIENCE_MS {
            let now_ms = self.time.ms() + 1;
            self.time.set(now_ms);
            disk.set_now(self.time.now().get());
            network.deliver(now_ms);
            running.tick(network.has_reached(machine(1)));
            if disk.is_crashed() {
                return Ok(());
            }
            if running.is_finished() {
                return running.outcome();
            }
        }
        Err(format!("the node does not serve all partitions within {PATIENCE_MS} ms"))
    }

    async fn serve(self, disk: SimDisk, network: Network, random: Seeded) -> Outcome<()> {
        let file = Some(("node.toml", NODE_FILE, Path::new("/")));
        let mut options = NodeOptions::from_text(file, &Overrides::default()).map_err(|error| error.to_string())?;
        options.bucket = self.bucket.clone();
        let seams = self.seams(&disk, &network, random);

        let has_started_before = self.stored.lock().unwrap().is_some();
        if !has_started_before {
            if self.origin == Origin::Bucket {
                match millrace_node::restore(&options, &seams, RestoreOptions::new(RestoreMode::TakeOver)).await {
                    // The crash may have come after the last step of the restore.
                    Ok(_) | Err(RestoreFailure::NotEmpty { .. }) => {}
                    Err(error) => return Err(format!("the restore has failed: {error}")),
                }
            }
            *self.stored.lock().unwrap() = Some(stored_logs(&disk));
        }

        let listener = network.listen(SocketAddr::new(machine(1), PORT));
        let advertised = HostPort { host: machine(1).to_string(), port: PORT };
        let listeners = Listeners { clients: vec![(listener, advertised)], nodes: None };
        let started = Node::start_on(&options, seams, listeners).await;
        let node = started.map_err(|error| format!("the start has failed: {error}"))?;
        loop {
            tokio::time::sleep(RUNNING_TIME).await;
            if let Some(partitions) = served_partitions(&node) {
                let served = self.examine(&node, &partitions)?;
                *self.served.lock().unwrap() = Some(served);
                return Ok(());
            }
        }
    }

    fn seams(&self, disk: &SimDisk, network: &Network, random: Seeded) -> Seams {
        let hardware = Hardware::new(self.time.clone());
        Seams {
            builtins: millrace_builtins::builtins(),
            clock: Arc::new(hardware.clone()),
            random: Arc::new(random),
            disk: Arc::new(disk.clone()),
            offload: Arc::new(hardware),
            dial: Arc::new(Uplink { network: network.clone(), machine: machine(1) }),
            guests: Arc::new(CallerThread),
            interruption: Interruption::Fuel { per_millisecond: 1_000_000 },
            compiler: Compiler::InProcess,
            // The scenarios repeat a run during which their own directory has changed.
            compiled_plugins: Some(std::env::current_exe().unwrap().with_file_name("migration-plugins")),
            few_logs: usize::MAX,
            memory: 8 << 30,
            progress: StartProgress::default(),
            sandbox: None,
            warehouse: Some(Arc::clone(&self.warehouse) as Arc<dyn Store>),
            store: self.bucket.is_some().then(|| Arc::clone(&self.store) as Arc<dyn Store>),
        }
    }

    /// Checks a running node. Returns all that a crash must not change.
    fn examine(&self, node: &Node, partitions: &BTreeMap<String, PartitionHandle>) -> Outcome<Value> {
        let image = node.cluster().image();
        if image.version() != MetadataVersion::OLDEST {
            return Err(format!("the node serves at metadata version {}", image.version()));
        }
        let damages = [Code::MetadataDamaged, Code::ReplicaDamaged, Code::RecordsLost].map(Code::name);
        if let Some(problem) = node.problems().iter().find(|problem| damages.contains(&problem.code.as_str())) {
            return Err(format!("the node lists {}: {}", problem.code, problem.cause));
        }

        let stored = self.stored.lock().unwrap().clone().unwrap();
        if stored.is_empty() {
            return Err("the disk had no batch before the start".to_owned());
        }
        for (name, batches) in &stored {
            let partition = partitions.get(name).ok_or_else(|| format!("the partition {name} is gone"))?;
            check_batches(partition, batches).map_err(|reason| format!("{name} {reason}"))?;
        }

        // Each start appends to the internal topics. In the others, a further record would be a duplicate.
        let of_users = partitions.iter().filter(|(name, _)| !name.starts_with("__"));
        let ends = BTreeMap::from_iter(of_users.map(|(name, partition)| (name, partition.high_watermark().get())));
        Ok(json!({"metadata": self.lasting_metadata(&image), "logs": stored, "ends": ends}))
    }

    /// Returns the JSON of an image, without what depends on the number of starts and of attempts to restore.
    fn lasting_metadata(&self, image: &Image) -> Value {
        let mut metadata: Value = serde_json::from_slice(&encode_image(image).unwrap()).unwrap();
        remove_members(&mut metadata, &OF_STARTS);
        if self.origin == Origin::Bucket {
            remove_members(&mut metadata, &OF_RESTORES);
            // Each take-over of the bucket skips further ids of schemas, also one that is interrupted.
            let take_overs = image.bucket().unwrap().incarnation.cast_signed() - 1;
            for context in metadata["schemas"]["contexts"].as_object_mut().unwrap().values_mut() {
                let last_id = context["last-id"].as_i64().unwrap();
                context["last-id"] = (last_id - take_overs * i64::from(Schemas::SKIPPED_IDS)).into();
            }
        }
        let topics = metadata["topics"].as_array_mut().unwrap();
        // The first line that a plugin logs creates this topic, with a random id.
        topics.retain(|topic| topic["name"] != PLUGIN_LOGS);
        for partition in topics.iter_mut().flat_map(|topic| elements(topic, "partitions")) {
            remove_members(partition, &OF_PARTITION);
        }
        for connector in elements(&mut metadata, "connectors") {
            remove_members(connector, &OF_CONNECTOR);
        }
        metadata
    }
}

/// Returns the partitions by the names of their directories, if the node serves all of them up to their ends.
fn served_partitions(node: &Node) -> Option<BTreeMap<String, PartitionHandle>> {
    let mut partitions = BTreeMap::new();
    let image = node.cluster().image();
    for topic in image.topics().filter(|topic| topic.view_of.is_none()) {
        for (index, _) in topic.numbered() {
            let partition = node.partitions().get(topic.at(index))?;
            if partition.high_watermark() < partition.reader().end_offset() {
                return None;
            }
            partitions.insert(format!("{}-{index}", topic.name), partition);
        }
    }
    Some(partitions)
}

/// Checks that a partition serves the batches that were stored, byte for byte.
fn check_batches(partition: &PartitionHandle, stored: &BTreeMap<i64, u32>) -> Outcome<()> {
    let start = partition.log_start();
    let found = checksums(partition, start, partition.high_watermark())?;
    let served = BTreeMap::from_iter(found.into_iter().map(|(offset, checksum)| (offset.get(), checksum)));

    // The readers of these topics delete the records that they no longer need.
    let topic: &str = partition.topic();
    let is_trimmed = topic.starts_with(REPARTITION_PREFIX) || topic == SHARE_GROUP_STATE;
    let first = if is_trimmed { start.get() } else { 0 };
    match stored.range(first..).find(|(offset, checksum)| served.get(*offset) != Some(*checksum)) {
        Some((offset, _)) => Err(format!("does not serve the batch that was stored at offset {offset}")),
        None => Ok(()),
    }
}

/// Reads the batches in all segments of a disk.
fn stored_logs(disk: &SimDisk) -> Logs {
    let mut logs = Logs::new();
    disk.read_all(|path, content| {
        if path.extension().is_none_or(|extension| extension != "log") {
            return;
        }
        let name = path.parent().and_then(Path::file_name).unwrap().to_str().unwrap();
        // An active segment can end with zeros.
        for batch in Batch::all(Bytes::copy_from_slice(content)).map_while(Result::ok) {
            let batches = logs.entry(name.to_owned()).or_default();
            batches.insert(batch.header().base_offset.get(), crc32c::crc32c(batch.bytes()));
        }
    });
    logs
}

/// Returns the contents of the files below a real directory, by their paths from there.
fn files_below(root: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    let mut dirs = vec![root.to_owned()];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else {
                files.insert(path.strip_prefix(root).unwrap().to_owned(), fs::read(&path).unwrap());
            }
        }
    }
    files
}

/// Returns the elements of the array that is a member of an object.
fn elements<'a>(object: &'a mut Value, name: &str) -> &'a mut [Value] {
    match object.get_mut(name) {
        Some(Value::Array(elements)) => elements,
        _ => &mut [],
    }
}

fn remove_members(object: &mut Value, names: &[&str]) {
    object.as_object_mut().unwrap().retain(|name, _| !names.contains(&name.as_str()));
}
