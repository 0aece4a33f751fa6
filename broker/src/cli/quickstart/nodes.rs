//! Three nodes on this machine, each in its own process, so that one can be killed.

use crate::cli::local_bucket::LocalBucket;
use millrace_cli_base::error::CliError;
use millrace_files::{Environment, NodeOptions, Overrides};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// The config files of the nodes. Their data directories are replaced, and so are ports that are in use.
const FILES: [&str; 3] = [
    include_str!("../../../../examples/cluster/node-1.toml"),
    include_str!("../../../../examples/cluster/node-2.toml"),
    include_str!("../../../../examples/cluster/node-3.toml"),
];
/// The ports in the files: for clients, for HTTP and for the other nodes.
const PORTS: [u16; 9] = [9092, 9093, 9094, 8092, 8093, 8094, 9192, 9193, 9194];
/// The time limit for the nodes to stop.
const STOP: Duration = Duration::from_secs(20);

/// The nodes of the cluster.
#[derive(Debug)]
pub struct Nodes(Vec<Node>);

/// A node and its process.
#[derive(Debug)]
pub struct Node {
    /// The node id.
    pub id: i32,
    /// The config file.
    pub file: PathBuf,
    /// The address for Kafka clients.
    pub kafka: String,
    /// The address of the HTTP port.
    pub http: String,
    log: PathBuf,
    /// The variables for its bucket.
    variables: Vec<(String, String)>,
    process: Option<Child>,
}

impl Nodes {
    /// Reads the config files of the nodes from a directory. Creates all of them if one is missing.
    ///
    /// # Errors
    /// Fails if the directory cannot be written, or has the data of a single broker.
    pub fn new(dir: &Path, bucket: Option<&LocalBucket>) -> Result<Self, CliError> {
        let failed = |error: std::io::Error| CliError::of_path(dir, error);
        if dir.join("meta.properties").exists() {
            let error = format!("{} holds the data of a single broker", dir.display());
            return Err(CliError::new(error).next("choose another directory with --data-dir"));
        }
        millrace_cli_base::private::create_dir_all(dir).map_err(failed)?;
        let path = |id: i32| dir.join(format!("node-{id}.toml"));
        if !(1..=3).all(|id| path(id).exists()) {
            for (id, text) in (1..).zip(files(&free_ports().map_err(failed)?)) {
                std::fs::write(path(id), text).map_err(failed)?;
            }
        }
        let node = |id: i32| {
            let options = NodeOptions::load(Some(&path(id)), &Overrides::default())?;
            let kafka = options.ports.clients.first().map(|it| it.advertised.to_string()).unwrap_or_default();
            let http = options.http.to_string();
            let variables = bucket.into_iter().flat_map(LocalBucket::variables).collect();
            Ok(Node {
                id,
                file: path(id),
                kafka,
                http,
                variables,
                log: dir.join(format!("node-{id}.log")),
                process: None,
            })
        };
        (1..=3).map(node).collect::<Result<_, CliError>>().map(Self)
    }

    /// Starts the nodes that do not run.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub fn start(&mut self) -> Result<(), CliError> {
        self.0.iter_mut().filter(|node| node.process.is_none()).try_for_each(Node::start)
    }

    /// Returns all nodes.
    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.0.iter()
    }

    /// Kills a node without a shutdown. Returns its process id.
    ///
    /// # Errors
    /// Fails if the node does not run.
    pub fn kill(&mut self, id: i32) -> Result<u32, CliError> {
        let process = self.0.iter_mut().find(|node| node.id == id).and_then(|node| node.process.take());
        let mut process = process.ok_or_else(|| CliError::new(format!("node {id} does not run")))?;
        let pid = process.id();
        let killed = process.kill().and_then(|()| process.wait());
        killed.map(|_| pid).map_err(|error| CliError::new(format!("node {id}: {error}")))
    }

    /// Checks that no node has ended by itself.
    ///
    /// # Errors
    /// Fails with the last line of the node's log.
    pub fn check(&mut self) -> Result<(), CliError> {
        for node in &mut self.0 {
            if node.process.as_mut().is_some_and(|process| !matches!(process.try_wait(), Ok(None))) {
                let log = std::fs::read_to_string(&node.log).unwrap_or_default();
                let last = log.trim_end().lines().last().unwrap_or_default().to_owned();
                let error = CliError::new(format!("node {} has ended: {last}", node.id));
                return Err(error.next(format!("its log is {}", node.log.display())));
            }
        }
        Ok(())
    }

    /// Stops the nodes with a clean shutdown.
    pub async fn stop(mut self) {
        for process in self.0.iter().filter_map(|node| node.process.as_ref()) {
            // A process that has already ended needs no signal.
            let _ = i32::try_from(process.id()).ok().and_then(Pid::from_raw).map(|pid| kill_process(pid, Signal::TERM));
        }
        let until = Instant::now() + STOP;
        for node in &mut self.0 {
            while node.process.as_mut().is_some_and(|process| matches!(process.try_wait(), Ok(None))) {
                if Instant::now() >= until {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            node.process = None;
        }
    }
}

impl Node {
    /// Returns the process id, if the node runs.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    fn start(&mut self) -> Result<(), CliError> {
        let start = || {
            let log = File::options().create(true).append(true).open(&self.log)?;
            let mut command = Command::new(std::env::current_exe()?);
            command.arg("serve").arg("--config").arg(&self.file);
            // These variables are meant for another node.
            for name in Environment::of_the_process().names() {
                command.env_remove(name);
            }
            command.envs(self.variables.iter().cloned());
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
        };
        let started = start().map_err(|error| CliError::new(format!("node {} does not start: {error}", self.id)))?;
        self.process = Some(started);
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            // Errors are ignored: the process may have ended already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

/// Returns a port for each default port: the same port, or a free one if it is in use.
fn free_ports() -> std::io::Result<Vec<(u16, u16)>> {
    // The listeners are closed together, so no port is chosen twice.
    let listener = |port: u16| {
        let listener = TcpListener::bind(("127.0.0.1", port)).or_else(|_| TcpListener::bind("127.0.0.1:0"))?;
        Ok((port, listener))
    };
    let listeners: Vec<(u16, TcpListener)> = PORTS.into_iter().map(listener).collect::<std::io::Result<_>>()?;
    listeners.iter().map(|(port, listener)| Ok((*port, listener.local_addr()?.port()))).collect()
}

/// Returns the config files with these ports. The data directories are called `node1`, not `node-1`, which is the form
/// of a partition's directory.
fn files(ports: &[(u16, u16)]) -> Vec<String> {
    let file = |text: &str| {
        let mut text = text.replace("data/node-", "node");
        // Ports are replaced in two steps, because a new port can be another default port.
        for (usual, _) in ports {
            text = text.replace(&format!(":{usual}\""), &format!(":<{usual}>\""));
        }
        for (usual, port) in ports {
            text = text.replace(&format!("<{usual}>"), &port.to_string());
        }
        text
    };
    FILES.into_iter().map(file).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_get_the_usual_ports_or_free_ones_and_keep_them() {
        let dir = tempfile::tempdir().unwrap();
        let first = Nodes::new(dir.path(), None).unwrap();
        let addresses = |nodes: &Nodes| nodes.iter().map(|it| (it.kafka.clone(), it.http.clone())).collect::<Vec<_>>();
        let mut all: Vec<_> = addresses(&first).into_iter().flat_map(|(kafka, http)| [kafka, http]).collect();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), 6);
        assert_eq!(addresses(&Nodes::new(dir.path(), None).unwrap()), addresses(&first));

        let moved = files(&[(9092, 9093), (9093, 5), (9192, 6)]);
        assert!(moved[0].contains("listen = \"127.0.0.1:9093\"") && moved[1].contains("listen = \"127.0.0.1:5\""));
        assert!(moved.iter().all(|file| file.contains("seeds = [\"127.0.0.1:6\", \"127.0.0.1:9193\"")), "{moved:?}");
        assert!(moved[2].contains("data-dir = \"node3\""));
    }
}
