//! Starts the metadata group on this node: comes back with its journal, or finds or forms its cluster.

use super::age::Age;
use super::contact::Contact;
use super::elections;
use super::error::{ClusterError, ProposeError};
use super::handle::{ClusterHandle, ClusterNode, Tasks};
use super::lease_state::Lease;
use super::links::Links;
use super::log_store::LogStore;
use super::machine::Machine;
use super::marks::{self, Marks};
use super::network::{Network, NodeClient};
use super::opening::{self, Finding, Opened};
use super::options::{ClusterOptions, OtherNodes};
use super::pace::{LEASE, Pace, millis};
use super::proposal::PendingProposal;
use super::proposer::{Proposer, QUEUE};
use super::quorum::{Group, Quorum};
use super::runtime::{IGNORED_VOTE_TIMEOUT, with_random};
use super::scrub::Scrubber;
use super::seams::Seams;
use super::sessions::Sessions;
use super::snapshot::SnapshotFile;
use super::types::{LogId, Member, Raft};
use super::{controller, founding, heartbeats, lease, probes, returning, rollback, survivors};
use futures::future::BoxFuture;
use millrace_metadata::{ApplyError, BrokerEpoch, BrokerRegistration, Command, Response};
use millrace_model::{LogLimiter, NodeId, ProblemSubject, Random};
use millrace_peer::{Introduction, NoDial, PeerError, Peers};
use millrace_problems::{Problems, Repaired};
use openraft::{Config, SnapshotPolicy};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The time for a response to a part of a snapshot. The last one is answered when the snapshot is installed.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of entries before a snapshot that are kept for nodes that are behind.
const KEPT_ENTRIES: u64 = 100;
/// The time after which a registration that conflicts with another one is proposed again.
const CONFLICT_PAUSE: Duration = Duration::from_millis(250);
/// How often a node that cannot register logs the reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The file with which an operator says that the data directory is the only one left of its node, although it is an old copy.
const RESTORED: &str = "restored";

/// The metadata group on this node.
#[derive(Clone, Copy, Debug)]
pub struct Cluster;

impl Cluster {
    /// Opens the cluster, forms a new one, or joins the one of the other nodes. When this returns, the image contains all changes that were acknowledged
    /// before, this broker is registered, and proposals are accepted. With other nodes this can take until a majority of them runs, and the caller
    /// must call [`ClusterHandle::unfence`] as soon as the broker can serve requests.
    ///
    /// The files of a new cluster of one voter are synced with its first proposal.
    pub fn start(options: ClusterOptions, seams: Seams) -> BoxFuture<'static, Result<ClusterHandle, ClusterError>> {
        Box::pin(async move {
            let node =
                u64::try_from(options.node_id.get()).map_err(|_| ClusterError::NodeId { id: options.node_id })?;
            let failed = |source| ClusterError::Io { operation: "create", path: options.dir.clone(), source };
            seams.disk.create_dir_all(&options.dir).map_err(failed)?;
            survivors::recover_if_asked(&options, &seams).await?;
            let file = SnapshotFile::new(Arc::clone(&seams.disk), &options.dir);
            let Opened { journal, mut state, snapshot, finding } = opening::open(&options, &seams, &file, node).await?;
            if let Some(vote) = state
                .vote
                .as_mut()
                .filter(|vote| options.others.is_some() && vote.leader_id().voted_for() == Some(node))
            {
                // openraft would continue as the leader of this term. If the journal is an old copy, new entries would get the ids of committed ones.
                vote.committed = false;
            }
            let committed = state.vote.is_some_and(|vote| vote.is_committed());
            let last = state.last();
            let is_lacking = state.owed.is_some();
            // Lost entries do not make the records of the directory older.
            let confirmed_index = state.confirmed_last().map_or(0, |last| last.index);
            let mut found = state.confirmed();
            found.last = found.last.max(snapshot.as_ref().and_then(|record| record.meta.last_log_id));
            let cluster = state.cluster.clone().or_else(|| options.cluster_id.clone()).unwrap_or_default();
            let closing = Arc::new(AtomicBool::new(false));
            let log = LogStore::new(journal, state, Arc::clone(&seams.offload), Arc::clone(&closing));
            let machine = Machine::restore(snapshot, file.clone(), Arc::clone(&seams.offload), Arc::clone(&closing));
            let (published, newest_snapshot) = (Arc::clone(&machine.published), Arc::clone(&machine.newest_snapshot));
            log.purge_behind(&newest_snapshot);
            let stored_index = confirmed_index.max(published.current.load().index());
            let marker = options.dir.join(RESTORED);
            let is_restored = options.others.is_some() && seams.disk.stat(&marker).is_ok();
            let age = (options.others.is_some() && options.broker.is_some())
                .then(|| Age::note(Arc::clone(&seams.disk), &options.dir, if is_restored { 0 } else { stored_index }));
            let links = Arc::<Links>::default();
            let raft_client = options.others.as_ref().map(|others| {
                others.peers.join(&cluster);
                NodeClient {
                    peers: others.peers.separate(),
                    published: Arc::clone(&published),
                    links: Arc::clone(&links),
                    pace: Arc::new(Pace::new(others.quorum, others.session_timeout)),
                }
            });
            let network = Network(raft_client.clone());
            let raft = Raft::new(node, Arc::new(config(&options)), network, log.clone(), machine);
            let raft = with_random(Arc::clone(&seams.random), raft).await.map_err(raft_failed)?;
            let group = Group { raft, log, published, links, problems: Problems::default() };
            let scrubber = Scrubber {
                node: options.node_id,
                disk: Arc::clone(&seams.disk),
                dir: options.dir.clone(),
                log: group.log.clone(),
                snapshot: file,
                newest_snapshot,
                offload: Arc::clone(&seams.offload),
                problems: group.problems.clone(),
            };
            let (queue, waiting) = mpsc::channel(QUEUE);
            let quorum = options.others.as_ref().zip(raft_client).map(|(others, raft_client)| {
                let (group, queue, random) = (group.clone(), queue.clone(), Arc::clone(&seams.random));
                let stored = age.as_ref().map(|age| age.index).filter(|_| !is_restored);
                let marks = Marks::read(&seams, &options.dir, &found, options.accepts_loss);
                Arc::new(Quorum::new(
                    options.node_id,
                    others,
                    (stored, marks),
                    cluster,
                    (group, raft_client),
                    queue,
                    random,
                ))
            });
            let mut tasks = Tasks::start(&group, quorum.as_ref(), options.others.as_ref(), waiting);
            tasks.tasks.push(spawn(scrubber.clone().run()));
            if let Some(quorum) = quorum.as_ref().filter(|_| is_lacking) {
                let cause = match &finding {
                    Finding::Repairable(cause) => cause.clone(),
                    _ => "the node had lost entries of the metadata".to_owned(),
                };
                tasks.tasks.push(spawn(returning::await_entries(Arc::clone(quorum), cause)));
            }
            if let Some(quorum) = &quorum {
                tasks.tasks.push(spawn(rollback::run(Arc::clone(quorum), is_lacking)));
            }
            let is_broker = options.broker.is_some();
            let handle = ClusterHandle::new(ClusterNode {
                node_id: options.node_id,
                timeout: options.propose_timeout,
                queue,
                closing,
                scrubber,
                ignores_case: millrace_storage::io::is_found_in_other_case(&*seams.disk, &options.dir),
                losses: Mutex::default(),
                reserved: Mutex::default(),
                peers: options.others.as_ref().map_or_else(|| no_peers(options.node_id), |others| others.peers.clone()),
                broker: OnceLock::new(),
                age,
                admission: tokio::sync::Semaphore::new(QUEUE / 4),
                tasks,
                group,
                quorum,
            });
            let is_founder = finding == Finding::Founded;
            let subject = ProblemSubject::node(options.node_id);
            match finding {
                Finding::Repairable(cause) if !is_lacking => {
                    handle.problems().report_repair(Repaired::Metadata, subject, cause);
                }
                Finding::Accepted(cause) => handle.report_lost_metadata(cause),
                _ => {}
            }
            if options.others.is_none() {
                if !committed {
                    handle.group().raft.trigger().elect().await.map_err(raft_failed)?;
                }
                // With one voter all entries of the journal are committed.
                handle.catch_up(last).await?;
            }
            tokio::select! {
                biased;
                error = handle.refused_version() => return Err(error),
                error = handle.duplicate() => return Err(error),
                error = handle.other_cluster(options.dir.clone()) => return Err(error),
                settled = handle.settle(options, is_founder) => settled?,
            }
            // A broker does this when it is unfenced.
            if let Some(quorum) = handle.quorum().filter(|_| !is_broker) {
                quorum.marks.begin_serving();
            }
            if is_restored {
                let removed = seams.disk.remove_file(&marker);
                removed.map_err(|source| ClusterError::Io { operation: "remove", path: marker, source })?;
            }
            Ok(handle)
        })
    }
}

impl Quorum {
    fn new(
        me: NodeId,
        others: &OtherNodes,
        (stored, marks): (Option<u64>, Marks),
        cluster: String,
        (group, raft_client): (Group, NodeClient),
        queue: mpsc::Sender<PendingProposal>,
        random: Arc<dyn Random>,
    ) -> Self {
        let version = group.published.current.load().version().level();
        let client = |peers| NodeClient { peers, ..raft_client.clone() };
        let pace = Arc::clone(&raft_client.pace);
        pace.hold(marks.stored_round_trip());
        Self {
            me,
            member: Member {
                addr: others.address.clone(),
                directory: Some(others.directory),
                only_controller: others.only_controller,
                max_version: Some(others.max_version.level()),
            },
            process: random.u64(),
            is_admitted: AtomicBool::new(false),
            started: Instant::now(),
            stored,
            marks,
            duplicate_of: watch::Sender::new(None),
            seeds: others.sorted_seeds(),
            cluster,
            client: client(others.peers.separate()),
            proposals: client(others.peers.clone()),
            points: client(others.peers.separate()),
            raft_client,
            contact: Contact::new(Arc::clone(&pace)),
            sessions: Sessions::new(),
            links: Arc::clone(&group.links),
            lease: Lease::new(),
            progress: others.progress.clone(),
            security: others.security.clone(),
            queue,
            random,
            clock: Arc::clone(&others.clock),
            faults: LogLimiter::default(),
            pace,
            balance_interval: others.balance_interval,
            leaving: AtomicBool::new(false),
            can_lead: AtomicBool::new(true),
            is_blocked: AtomicBool::new(false),
            membership: tokio::sync::Mutex::default(),
            behind: AtomicBool::new(false),
            metrics: group.raft.server_metrics(),
            known: Mutex::default(),
            required_version: watch::Sender::new(version),
            group,
        }
    }
}

impl Tasks {
    fn start(
        group: &Group,
        quorum: Option<&Arc<Quorum>>,
        others: Option<&OtherNodes>,
        waiting: mpsc::Receiver<PendingProposal>,
    ) -> Self {
        let proposer = Proposer { group: group.clone(), quorum: quorum.cloned() };
        let proposer = spawn(proposer.run(waiting));
        let (Some(quorum), Some(others)) = (quorum, others) else {
            // The proposer ends when the last handle is dropped.
            return Self { tasks: Vec::new(), requests: None };
        };
        others.requests.serve(Arc::clone(quorum));
        let tasks = vec![
            proposer,
            spawn(elections::run(Arc::clone(quorum))),
            spawn(heartbeats::run(Arc::clone(quorum))),
            spawn(probes::run(Arc::clone(quorum))),
            spawn(marks::run(Arc::clone(quorum))),
            spawn(lease::run(Arc::clone(quorum))),
            spawn(controller::run(Arc::clone(quorum))),
            spawn(founding::await_voters(Arc::clone(quorum))),
        ];
        Self { tasks, requests: Some(others.requests.clone()) }
    }
}

impl ClusterHandle {
    /// Waits until the image contains all entries of the journal.
    async fn catch_up(&self, last: Option<LogId>) -> Result<(), ClusterError> {
        let target = last.map_or(0, |last| last.index);
        let mut images = self.watch();
        let reached = images.wait_for(|image| image.index() >= target);
        match tokio::time::timeout(self.timeout(), reached).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ClusterError::Raft { reason: "it stopped while it replayed its entries".to_owned() }),
            Err(_) => Err(ClusterError::Raft { reason: format!("entry {target} was not committed in time") }),
        }
    }

    /// Returns when most of the seeds belong to another cluster than the metadata in `dir`.
    async fn other_cluster(&self, dir: PathBuf) -> ClusterError {
        const INTERVAL: Duration = Duration::from_secs(1);
        let Some(quorum) = self.quorum() else { return std::future::pending().await };
        loop {
            tokio::time::sleep(INTERVAL).await;
            let mut foreign = 0;
            for seed in &quorum.seeds {
                if let Err(PeerError::OtherCluster { ours, theirs, .. }) =
                    quorum.client.peers.connect_now(seed, None, INTERVAL).await
                {
                    foreign += 1;
                    if foreign > quorum.seeds.len() / 2 {
                        return ClusterError::ForeignDirectory { path: dir, ours, theirs };
                    }
                }
            }
        }
    }

    /// Migrates the metadata, registers this broker and checks the cluster id.
    async fn settle(&self, options: ClusterOptions, is_founder: bool) -> Result<(), ClusterError> {
        if let Some(others) = &options.others {
            others.progress.set("the cluster must have a controller, for which a majority of its voters must run");
            self.await_admission().await;
            let mut images = self.watch();
            let formed = images.wait_for(|image| image.cluster_id().is_some()).await;
            formed.map_err(|_| ClusterError::Raft { reason: "it stopped before the cluster was formed".to_owned() })?;
        }
        self.migrate().await?;
        if let Some(broker) = options.broker {
            let id = broker.id;
            let registered = self.image().broker(id).filter(|_| is_founder).map(|broker| broker.broker_epoch());
            self.set_broker(match registered {
                Some(epoch) => epoch,
                None => self.register(broker, options.others.is_some()).await?,
            });
        }
        if let Some(quorum) = self.quorum() {
            quorum.check_protection().await?;
        }
        if let [voter] = self.voters()[..]
            && self.image().brokers().len() > 1
            && !self.image().awaits_voters()
        {
            tracing::warn!(
                %voter,
                "only one node of this cluster votes: while it is down, no metadata can change, and without its disk they are lost; \
                 give two more nodes a vote with `millrace cluster add-voter`",
            );
        }
        let (version, max) = (self.image().version(), self.max_version());
        if version > max {
            return Err(ClusterError::MetadataVersion { level: version.level(), max });
        }
        let found = self.cluster_id();
        match options.cluster_id.filter(|asked| *asked != found) {
            Some(asked) => Err(ClusterError::OtherCluster { path: options.dir, found, asked }),
            None => Ok(()),
        }
    }

    /// Waits until the controller has reached this process. A copy of a running node, or a node with a wrong address, never gets further.
    async fn await_admission(&self) {
        let Some(quorum) = self.quorum() else { return };
        let mut logged = Instant::now();
        while !quorum.is_admitted.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(10)).await;
            if logged.elapsed() >= LOG_INTERVAL {
                logged = Instant::now();
                tracing::warn!(node = %quorum.me, reason = quorum.progress.get(), "this node cannot join its cluster yet");
            }
        }
    }

    /// Registers this process of the broker. With other nodes it waits until the cluster has a controller, and the broker is fenced until
    /// [`ClusterHandle::unfence`].
    async fn register(&self, broker: BrokerRegistration, has_others: bool) -> Result<BrokerEpoch, ClusterError> {
        let id = broker.id;
        let command = if has_others { Command::StartBroker(broker) } else { Command::RegisterBroker(broker) };
        let mut logged: Option<Instant> = None;
        // A broker that has just ended keeps its addresses until its session is over.
        let mut patience = self.quorum().map_or(Duration::ZERO, |quorum| quorum.session() * 3);
        loop {
            match self.propose(command.clone()).await {
                Ok(Response::Registered { epoch }) => return Ok(BrokerEpoch { id, epoch }),
                Ok(other) => {
                    return Err(ClusterError::Raft { reason: format!("a registration was answered with {other:?}") });
                }
                Err(ProposeError::Refused(ApplyError::Registration { .. })) if !patience.is_zero() => {
                    patience = patience.saturating_sub(CONFLICT_PAUSE);
                    tokio::time::sleep(CONFLICT_PAUSE).await;
                }
                Err(error @ (ProposeError::Refused(_) | ProposeError::Stopped { .. })) => return Err(error.into()),
                Err(error) if !has_others => return Err(error.into()),
                Err(error) => {
                    if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                        logged = Some(Instant::now());
                        tracing::warn!(node = %id, %error, "this node cannot register with its cluster yet; trying again");
                    }
                }
            }
        }
    }
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
    tokio::spawn(task).abort_handle()
}

/// Returns connections for a node without other nodes: every attempt fails.
fn no_peers(node: NodeId) -> Peers {
    Peers::new(Arc::new(NoDial), Introduction { node, cluster: None })
}

/// Returns openraft's configuration. Its timers are off: elections and heartbeats are those of this module, and a single voter needs neither.
fn config(options: &ClusterOptions) -> Config {
    const HOUR_MS: u64 = 3_600_000;
    let off = Config {
        cluster_name: "millrace".to_owned(),
        heartbeat_interval: HOUR_MS,
        election_timeout_min: 2 * HOUR_MS,
        election_timeout_max: 3 * HOUR_MS,
        enable_tick: false,
        enable_heartbeat: false,
        enable_elect: false,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        max_in_snapshot_log_to_keep: 0,
        ..Config::default()
    };
    if options.others.is_none() {
        return off;
    }
    Config {
        // The first is the timeout of a request for a vote, the second the lease of the leader. It must be larger.
        // The heartbeat interval is the timeout of AppendEntries. For both requests, `network` has the real ones.
        election_timeout_min: millis(IGNORED_VOTE_TIMEOUT),
        election_timeout_max: millis(LEASE),
        install_snapshot_timeout: millis(SNAPSHOT_TIMEOUT),
        max_in_snapshot_log_to_keep: KEPT_ENTRIES,
        ..off
    }
}

fn raft_failed(error: impl std::fmt::Display) -> ClusterError {
    ClusterError::Raft { reason: error.to_string() }
}
