//! The cluster metadata, replicated by one Raft group. A single node is a cluster of one voter and uses the same code.
//!
//! ```text
//! propose(command) ─▶ proposer ─▶ openraft ─▶ journal (write, fsync) ─▶ machine ─▶ image(), watch()
//!                     │ batches commands          one frame an entry      applies    published once
//!                     │ into one entry                                               for each batch
//!                     └▶ the controller, if that is another node
//! ```
//!
//! A node with other nodes also has five tasks: `elections` campaigns when the controller is silent, `heartbeats` shows the controller that this node is
//! alive, `probes` finds out where and whether the others answer, `lease` sends the clients away when this node may have been replaced, and
//! `controller` fences dead brokers while this node is the controller. `requests` answers the other nodes, `components` copies components of plugins
//! between them, and `joining` finds the cluster of a new node.
//!
//! Invariants:
//! - A proposal is answered after its entry is durable and this node has published an image that contains it.
//! - A proposal is applied at most once. It is repeated only if it certainly is in no log.
//! - A node answers for its vote and for the entries that it has confirmed, also if it has lost them. It helps to elect
//!   no controller that lacks them (`cluster/returning.rs`).
//! - The image is in memory. The last snapshot and the journal after it are on disk.
//! - The journal is only appended to, or replaced as a whole. An incomplete record at its end is truncated when it is opened.
//! - Damage of the files is found at the start (`cluster/salvage.rs`, `cluster/witness.rs`), and repaired from the other
//!   nodes. A single node that has lost entries starts only if an operator accepts that. A running node repairs its
//!   files from memory (`cluster/scrub.rs`).
//! - A data directory that was rolled back as a whole is noticed by the nodes that have seen it in a later state
//!   (`cluster/marks.rs`, `cluster/rollback.rs`).
//! - Only this module uses openraft. Its randomness comes from [`Random`](millrace_model::Random) and its timers from tokio, so a
//!   simulation is deterministic.
//! - A controller does not continue its term after a restart, because its journal may be an old copy
//!   (`cluster/start.rs`).
//! - An address from a heartbeat or a seed counts only while the node does not answer at its stored address
//!   (`cluster/links.rs`).
//! - Only one process is the node. A second one with the same id and directory is refused while the first answers, and
//!   so is a directory that the node left behind when it moved (`cluster/links.rs`, `cluster/heartbeats.rs`).
//! - A broker's lease ends before the controller fences the broker for its silence (`cluster/lease.rs`).
//!
//! # Joining and leaving
//!
//! A node with a `[cluster]` table serves the other nodes on a separate listener. They send Kafka's requests, and JSON
//! under `ApiKey::Node` where Kafka has no request (`cluster/messages.rs`).
//!
//! A node that has a journal continues with it. A new node asks its seeds, and joins their cluster. If they have none,
//! the seed with the lowest node id forms one with all seeds as voters (`cluster/joining.rs`). The Raft log and the
//! vote are in one file. A new cluster of one node starts with a journal in which that node is already elected, so it
//! needs no election.
//!
//! A broker registers when the controller has reached its process. It stays fenced until its plugins run and its
//! replicated logs are open. The controller fences it again if it has not heard or not reached the broker for a
//! session, and at once if the broker's process has ended (`cluster/controller.rs`). Other replicas then lead its
//! partitions. A broker that shuts down in order is fenced before it stops.
//!
//! Administrators add and remove voters (`cluster/voters.rs`, KIP-853). A controller that loses its vote steps down. A
//! removed node leaves the Raft group, and the metadata reserves its id. Heartbeats carry the address of a voter.
//! UpdateRaftVoter has the same effect, and is served only to other nodes. If a majority of the voters is lost,
//! `cluster/recovery.rs` writes a snapshot in which one node is the only voter, and `cluster/survivors.rs` chooses that
//! node. A restore from the bucket writes such a snapshot for a new cluster (`cluster/founding.rs`).
//!
//! # Elections
//!
//! The timers of openraft are switched off. It draws its election timeout once for each process, so candidates can tie
//! for ever. It also has no pre-vote, and its heartbeats wait for the disk. Instead, nodes send their own heartbeats
//! every 100 ms. After a second of silence from the controller, a voter asks the others whether they would vote for it,
//! and campaigns only if a majority would (`cluster/elections.rs`). A killed controller is noticed sooner, because its
//! connections close. These times, and the sessions of brokers, grow on a slow network (`cluster/pace.rs`).
//!
//! Until a new controller is elected, Metadata responses report no leader for the partitions that a killed controller
//! led. Clients then refresh their metadata instead of connecting to the dead node. When a leader closes the connection
//! of a fetcher, Metadata and FindCoordinator wait up to 500 ms for its failover.
//!
//! Every node also probes every other one, five times a second while it is the controller or knows none, and otherwise
//! once a second (`cluster/probes.rs`). So it knows at which address each node answers, which process that is, and what
//! its clock shows.
//!
//! # Leases
//!
//! Sessions last 2 s where Kafka's last 9 s, and a broker that is cut off sends its clients away. Without a lease, a
//! coordinator answers nothing and a leader refuses `acks=1`, unless the other replicas confirm that they have no
//! controller either. A second later, the node closes the connections of its clients and leaves itself out of Metadata
//! responses. If all other brokers refuse connections, it cannot tell whether they have ended or a firewall is in
//! between. It then serves reads, and closes the connections of its clients every 5 s so that they try the others.
//!
//! # Components of plugins
//!
//! Every running broker stores, compiles and starts a component once before the metadata names it
//! (`cluster/components.rs`). All of them begin to compile when it is uploaded. A broker that was down fetches the
//! component from another node, and until then its topics refuse batches with a retriable error.

mod admission;
mod age;
mod components;
mod contact;
mod controller;
mod digest;
mod elections;
mod error;
mod founding;
mod frame;
mod handle;
mod heartbeats;
#[cfg(any(test, fuzzing))]
pub mod hostile;
mod id;
mod image_json;
mod joining;
mod journal;
mod late;
mod lease;
mod lease_state;
mod linearizable;
mod links;
mod log_store;
mod machine;
mod marks;
mod messages;
mod migration;
mod network;
mod node_plugins;
mod opening;
mod options;
mod pace;
mod probes;
mod problems;
mod progress;
mod proposal;
mod proposer;
mod protection;
mod quorum;
mod quorum_status;
mod recovery;
mod reports;
mod requests;
mod reserved;
mod returning;
mod rollback;
mod runtime;
mod salvage;
mod scrub;
mod seams;
mod sessions;
mod snapshot;
mod spreading;
mod start;
mod survivors;
mod topic_case;
mod types;
mod versions;
mod voters;
mod witness;

#[cfg(test)]
mod quorum_tests;
#[cfg(test)]
mod tests;

#[cfg(test)]
use millrace_extent as extent;

pub use error::{ClusterError, JoinError, ProposeError};
pub use founding::{Founder, found};
pub use handle::ClusterHandle;
pub use id::new_cluster_id;
pub use image_json::{decode_image, encode_image};
pub use late::{Late, Promise};
pub use links::ClockOffset;
pub use messages::{PluginError, PluginErrorKind, VoterChange};
pub use network::AskError;
pub use node_plugins::NodePlugins;
pub use options::{ClusterOptions, OtherNodes};
pub use progress::StartProgress;
pub use protection::{NodeSecurity, Protection};
pub use quorum_status::{QuorumStatus, ReplicaStatus};
pub use recovery::{Recovery, RecoveryError, recover};
pub use reports::{Channel, ChannelReporter, Reporter};
pub use requests::{NoIntroduction, NodeConnection, NodeRequests, NodeServices};
pub use reserved::ReservedTopic;
pub use salvage::{ACCEPT_LOSS, UnwitnessedJournal, unwitnessed_journal};
pub use seams::Seams;
pub use spreading::{move_changelogs, spread_replicas};
pub use start::Cluster;
pub use versions::{UpgradeError, VersionInfo};
pub use voters::VoterError;
