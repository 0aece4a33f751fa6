//! Clients that show whether a cluster serves: for each partition one that writes and one that reads, and one that commits offsets.
//!
//! They behave like the clients of applications. They stay with the nodes that they know until an error or a time-out sends them on, and request
//! metadata over a connection that is already open. So a node that answers as if nothing had happened keeps them for ever.

use crate::client::{Client, Outcome, Role};
use crate::producers::{batch, produce_until_acked, producer_id};
use millrace_model::Batch;
use millrace_protocol::StrBytes;
use millrace_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millrace_protocol::messages::{GroupId, OffsetCommitRequest};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use tokio::task::JoinSet;

/// The machine of the clients that write and commit.
pub const WRITERS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 3, 0));
/// The machine of the clients that read.
pub const READERS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 3, 1));
/// The longest time between two requests of a client.
pub const PACE_MS: u64 = 800;
const GROUP: &str = "probes";

/// A client, and its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Probe {
    Writer(i32),
    Reader(i32),
    Committer,
}

/// The offset after the last one that each client has written, read or committed. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<Mutex<BTreeMap<Probe, i64>>>);

impl Progress {
    pub fn of(&self, probe: Probe) -> i64 {
        self.0.lock().unwrap().get(&probe).copied().unwrap_or(0)
    }

    fn set(&self, probe: Probe, offset: i64) {
        self.0.lock().unwrap().insert(probe, offset);
    }
}

/// Runs the clients of a machine until the last fault has ended.
pub async fn run(clients: Vec<(Probe, Client)>, progress: Progress) -> Outcome<()> {
    let mut tasks = JoinSet::new();
    for (probe, client) in clients {
        let (client, progress) = (Client { is_loyal: true, group: GROUP, ..client }, progress.clone());
        match probe {
            Probe::Writer(partition) => tasks.spawn(write(Client { partition, ..client }, progress)),
            Probe::Reader(partition) => tasks.spawn(read(Client { partition, ..client }, progress)),
            Probe::Committer => tasks.spawn(commit(client, progress)),
        };
    }
    tasks.join_all().await;
    Ok(())
}

async fn write(mut client: Client, progress: Progress) {
    let (producer, mut written) = (producer_id(&mut client).await, 0);
    while client.goes_on(written, 1) {
        let batch = batch(&client, producer, written, 1);
        let offset = produce_until_acked(&mut client, &batch).await;
        progress.set(Probe::Writer(client.partition), offset + 1);
        written += 1;
        client.idle().await;
    }
}

async fn read(mut client: Client, progress: Progress) {
    let probe = Probe::Reader(client.partition);
    while client.goes_on(0, 0) {
        match client.fetch(client.partition, progress.of(probe), 1 << 20, 0).await {
            Ok(partition) => {
                if let Some(last) = Batch::all(partition.records.unwrap_or_default()).map_while(Result::ok).last() {
                    progress.set(probe, last.header().next_offset().get());
                }
            }
            Err(reason) => client.note(reason),
        }
        client.pause().await;
    }
}

async fn commit(mut client: Client, progress: Progress) {
    while client.goes_on(0, 0) {
        let offset = progress.of(Probe::Committer) + 1;
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default().with_name(client.topic()).with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(StrBytes::from_static_str(GROUP)))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(vec![topic]);
        match client.ask(Role::Groups, 9, &request).await.map(|answer| answer.topics[0].partitions[0].error_code) {
            Ok(0) => progress.set(Probe::Committer, offset),
            failed => {
                client.note(format!("OffsetCommit: {failed:?}"));
                client.forget(Role::Groups);
            }
        }
        client.pause().await;
    }
}
