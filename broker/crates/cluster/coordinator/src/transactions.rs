//! The transaction coordinator of a node. It sends each request to the shard of its transactional id. The state is
//! stored in `__transaction_state`.

use super::admission::{self, Verdicts};
use super::group::EndOfTransaction;
use super::groups::GroupCoordinator;
use super::markers::{MarkerError, MarkerWriter, RETRY_DELAY};
use super::nodes;
use super::producer_ids::ProducerIdBlocks;
use super::runtime::shards::{NodeContext, Setup, Shards, StateTopic};
use super::txn::machine::{Granted, Reply, Request, TxnMachine, TxnSetup};
use super::txn::records::TxnRecord;
use super::txn::{
    AddPartitions, EndTxn, InitProducer, ListTxns, ProducerIdentity, TxnDescription, TxnError, TxnOptions, WriteMarkers,
};
use futures::future::BoxFuture;
use millrace_cluster::ProposeError;
use millrace_metadata::TRANSACTION_STATE;
use millrace_model::control::Marker;
use millrace_model::{LeaderEpoch, NodeId, PartitionId, ProducerId, lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

/// How long an append may take.
const APPEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of a request to the coordinator on another node.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(5);
/// The most such requests to one node at a time. Each takes a connection, and any number of producers can cause them.
const MOST_ADMISSIONS: usize = 64;

/// A handle to the transaction coordinator. Clones refer to the same coordinator.
#[derive(Clone, derive_more::Debug)]
#[debug("TxnCoordinator")]
pub struct TxnCoordinator(Arc<TxnRuntime>);

#[derive(Debug)]
struct TxnRuntime {
    shards: Arc<Shards<TxnMachine>>,
    writer: MarkerWriter,
    producer_ids: ProducerIdBlocks,
    max_timeout_ms: i32,
    admissions: Mutex<BTreeMap<NodeId, Arc<Semaphore>>>,
}

/// Fails with [`TxnError::InvalidRequest`] if the id is empty or too long. Every broker checks this, not only the
/// coordinator of the id.
fn check_id(id: &str) -> Result<(), TxnError> {
    let possible = !id.is_empty() && TxnRecord::fits(id);
    possible.then_some(()).ok_or(TxnError::InvalidRequest)
}

impl TxnCoordinator {
    /// Starts the coordinator. `groups` stores the offsets that are committed in transactions. Must be called within tokio.
    pub fn start(options: TxnOptions, node: NodeContext, groups: GroupCoordinator) -> Self {
        let topic = StateTopic {
            name: TRANSACTION_STATE,
            partitions: options.log_partitions,
            replication_factor: options.log_replication_factor,
            min_insync: Some(options.log_min_insync),
            compression: "uncompressed",
            codec: None,
            segment_bytes: options.log_segment_bytes,
            is_compacted: true,
        };
        let max_timeout_ms = options.max_timeout_ms;
        let (work, to_do) = mpsc::unbounded_channel();
        let options = TxnSetup { options, first_producer_id: node.cluster.image().first_producer_id() };
        let setup = Setup { options, append_timeout: APPEND_TIMEOUT, work: Some(work) };
        let writer = MarkerWriter::new(node.clone(), groups);
        let shards = Shards::start(node, topic, setup);
        let runtime = Arc::new(TxnRuntime {
            shards,
            writer,
            producer_ids: ProducerIdBlocks::default(),
            max_timeout_ms,
            admissions: Mutex::default(),
        });
        runtime.shards.run(Arc::clone(&runtime).write_markers(to_do));
        Self(runtime)
    }

    /// Stops the shards and refuses waiting requests. Markers that are not written yet are written after the next
    /// replay of the log.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.shards.shutdown())
    }

    /// Returns a producer id that was never returned before.
    ///
    /// # Errors
    /// Fails if the cluster does not assign a new block of producer ids.
    pub fn fresh_producer_id(&self) -> BoxFuture<'_, Result<ProducerId, ProposeError>> {
        Box::pin(async move { self.0.producer_ids.next(&self.0.shards.node_context().cluster).await })
    }

    /// Returns the broker that coordinates a transactional id. Creates the topic if it does not exist.
    ///
    /// # Errors
    /// Fails with [`TxnError::NotAvailable`] if the topic cannot be created or its partition has no leader.
    pub fn coordinator_of<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<NodeId, TxnError>> {
        Box::pin(async move { Ok(self.0.shards.leader_of(id).await?) })
    }

    /// Returns the producer id and epoch for a new producer with this transactional id.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn init(&self, mut request: InitProducer) -> BoxFuture<'_, Result<ProducerIdentity, TxnError>> {
        Box::pin(async move {
            check_id(&request.id)?;
            if !(1..=self.0.max_timeout_ms).contains(&request.timeout_ms) {
                return Err(TxnError::InvalidTimeout);
            }
            loop {
                match self.ask(&request.id, Request::Init(request.clone())).await? {
                    Granted::Producer(producer) => return Ok(producer),
                    Granted::NeedsFreshId if request.fresh.is_none() => request.fresh = Some(self.fresh().await?),
                    _ => return Err(TxnError::Unknown),
                }
            }
        })
    }

    /// Adds partitions to a transaction. Returns when this is stored.
    ///
    /// # Errors
    /// Fails with the error for all of the partitions.
    pub async fn add(&self, request: AddPartitions) -> Result<(), TxnError> {
        self.ask(&request.id.clone(), Request::Add(request)).await.map(drop)
    }

    /// Checks which of the partitions are part of the transaction. The result has an error for each that is not.
    ///
    /// # Errors
    /// Fails with the error for all of the partitions.
    pub async fn verify(&self, request: AddPartitions) -> Result<Verdicts, TxnError> {
        match self.ask(&request.id.clone(), Request::Verify(request)).await? {
            Granted::Verdicts(verdicts) => Ok(verdicts),
            _ => Err(TxnError::Unknown),
        }
    }

    /// Asks the coordinator of the transactional id, on any node, which of the partitions are part of the transaction. If `adds` is true, it
    /// adds them. The result has an error for each partition that is not part of the transaction.
    ///
    /// # Errors
    /// Fails with the error for all of the partitions.
    pub async fn admit(&self, request: AddPartitions, adds: bool) -> Result<Verdicts, TxnError> {
        let coordinator = self.coordinator_of(&request.id).await?;
        let node = self.0.shards.node_context();
        if coordinator != node.node {
            let new = || Arc::new(Semaphore::new(MOST_ADMISSIONS));
            let turns = Arc::clone(lock(&self.0.admissions).entry(coordinator).or_insert_with(new));
            let limit = node.cluster.stretch(ADMISSION_TIMEOUT);
            let turn = tokio::time::timeout(limit, turns.acquire()).await;
            let _turn = turn.map_err(|_| TxnError::NotAvailable)?;
            let wire = admission::request(&request, adds);
            let response = nodes::ask(&node.cluster, coordinator, &wire, limit).await.map_err(|error| {
                tracing::warn!(transactional_id = ?request.id, %coordinator, error, "a transaction could not be verified");
                TxnError::NotAvailable
            })?;
            return Ok(admission::verdicts(&request, &response));
        }
        if !adds {
            return self.verify(request).await;
        }
        let partitions = request.partitions.clone();
        self.add(request).await?;
        Ok(partitions.into_iter().map(|partition| (partition, None)).collect())
    }

    /// Commits or aborts a transaction. Returns the producer id and epoch for the next transaction when the decision is
    /// stored, before the markers are written.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn end(&self, mut request: EndTxn) -> BoxFuture<'_, Result<ProducerIdentity, TxnError>> {
        Box::pin(async move {
            loop {
                match self.ask(&request.id, Request::End(request.clone())).await? {
                    Granted::Producer(producer) => return Ok(producer),
                    Granted::NeedsFreshId if request.fresh.is_none() => request.fresh = Some(self.fresh().await?),
                    _ => return Err(TxnError::Unknown),
                }
            }
        })
    }

    /// Sends a request to the shard of a transactional id.
    ///
    /// Replaces an error that ends a producer by a retriable one while this node has no controller. Another node may be the coordinator by now,
    /// with a newer state. A refusal appends nothing, so the replication does not reveal that.
    async fn ask(&self, id: &str, request: Request) -> Reply {
        check_id(id)?;
        let reply = self.0.shards.ask(id, request, false).await;
        let is_fatal = matches!(reply, Err(TxnError::Fenced | TxnError::IdMapping | TxnError::InvalidState));
        if is_fatal && self.0.shards.node_context().cluster.live_controller().is_none() {
            return Err(TxnError::NotCoordinator);
        }
        reply
    }

    /// Describes a transactional id.
    ///
    /// # Errors
    /// Fails with the error for the client.
    pub fn describe(&self, id: Arc<str>) -> BoxFuture<'_, Result<TxnDescription, TxnError>> {
        Box::pin(async move {
            match self.ask(&id, Request::Describe(Arc::clone(&id))).await? {
                Granted::Described(mut described) => described.pop().ok_or(TxnError::Unknown),
                _ => Err(TxnError::Unknown),
            }
        })
    }

    /// Lists the transactional ids that this node coordinates.
    ///
    /// # Errors
    /// Fails with [`TxnError::Loading`] while a partition is being replayed.
    pub fn list<'a>(&'a self, request: &'a ListTxns) -> BoxFuture<'a, Result<Vec<TxnDescription>, TxnError>> {
        Box::pin(async move {
            let mut txns = Vec::new();
            for shard in self.0.shards.running() {
                match shard.ask(Request::List(request.clone())).await {
                    Ok(Granted::Described(listed)) => txns.extend(listed),
                    // Another broker coordinates these ids now.
                    Err(TxnError::NotCoordinator) => {}
                    other => return Err(other.err().unwrap_or(TxnError::Unknown)),
                }
            }
            Ok(txns)
        })
    }

    /// Writes one marker of a WriteTxnMarkers request to a partition that this node leads. Returns when the marker is committed.
    pub fn write_marker<'a>(
        &'a self,
        topic: &'a str,
        index: PartitionId,
        marker: Marker,
        strict: bool,
    ) -> BoxFuture<'a, Result<(), MarkerError>> {
        Box::pin(async move {
            let image = self.0.shards.node_context().cluster.image();
            let at = image.locate(topic, index).ok_or(MarkerError::Unknown)?;
            self.0.writer.write_here(at, EndOfTransaction { marker, strict }).await
        })
    }

    async fn fresh(&self) -> Result<ProducerId, TxnError> {
        self.fresh_producer_id().await.map_err(|error| {
            tracing::warn!(%error, "no producer id is available: the cluster did not assign a new block");
            TxnError::Loading
        })
    }
}

impl TxnRuntime {
    /// Writes the markers of prepared transactions, concurrently, and completes these transactions. What is not finished when the
    /// coordinator stops is done after the next replay of the log.
    async fn write_markers(self: Arc<Self>, mut to_do: mpsc::UnboundedReceiver<WriteMarkers>) {
        let mut running = JoinSet::new();
        loop {
            tokio::select! {
                biased;
                work = to_do.recv() => match work {
                    Some(work) => drop(running.spawn(Arc::clone(&self).end_transaction(work))),
                    None => return,
                },
                _ = running.join_next(), if !running.is_empty() => {}
            }
        }
    }

    async fn end_transaction(self: Arc<Self>, work: WriteMarkers) {
        // When another leadership is in force, its coordinator replays the log and writes the markers again.
        let is_current = || self.shards.coordinates(&work.id, LeaderEpoch::new(work.coordinator_epoch));
        if !self.writer.write_all(&work, &is_current).await {
            return;
        }
        // Until this is stored, the transactional id cannot begin a new transaction.
        while is_current() {
            let (id, producer, coordinator_epoch) = (Arc::clone(&work.id), work.producer, work.coordinator_epoch);
            let request = Request::MarkersWritten { id, producer, coordinator_epoch };
            let Err(error) = self.shards.ask(&work.id, request, false).await else { return };
            tracing::debug!(transactional_id = ?work.id, %error, "the completion of a transaction could not be stored");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
