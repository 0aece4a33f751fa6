//! Requests that clients have sent to the HTTP port of this node or of another (`POST /v1/kafka`).
//!
//! Quotas mute connections, and share sessions end with theirs. These requests have none, so this module keeps a stand-in
//! for each client and kind of request, until it has been unused for a while.

use super::service::{Call, ConnectionInfo, Region, Reply};
use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_access::Identity;
use millrace_model::lock;
use millrace_protocol::messages::ShareFetchRequest;
use millrace_protocol::{ApiKey, decode};
use millrace_shares::{Permit, Pool, displaced};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The most bytes of records in a response, apart from the first batch. They pass through the memory of a node.
pub(super) const FETCH_BYTES: u32 = 4 << 20;
/// The most bytes that are read for responses at the same time, apart from one larger response.
const READ_BYTES: usize = 32 << 20;
/// The time after which a stand-in that is neither used nor muted is dropped.
const IDLE: Duration = Duration::from_secs(60);
/// The most stand-ins. A further one displaces one of the user that has most.
const MOST: usize = 4096;
/// Client ids and member ids that are equal in this many bytes share a stand-in.
const ID_BYTES: usize = 128;

/// Keeps many fetches of a large batch from taking all threads for the disks, each with a copy of it.
#[derive(Clone, Debug)]
pub(super) struct ReadLimit(Pool);

impl Default for ReadLimit {
    fn default() -> Self {
        Self(Pool::new("relayed-bytes", READ_BYTES))
    }
}

impl ReadLimit {
    /// Waits until the records of a response may be read.
    pub(super) fn turn(self, reply: &Reply) -> BoxFuture<'static, Permit> {
        let size = |(_, region): &(usize, Region)| match region {
            Region::File(slice) => slice.len() as usize,
            Region::Memory(parts) => parts.iter().map(Bytes::len).sum(),
        };
        self.0.take(reply.regions.iter().map(size).sum())
    }
}

/// The requests that share a stand-in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sender {
    principal: String,
    host: IpAddr,
    client_id: Vec<u8>,
    key: ApiKey,
    /// The member of a share group, whose session must end while other members go on.
    member: Vec<u8>,
}

impl Sender {
    pub(super) fn of(client: &Identity, call: &Call) -> Self {
        let cut = |id: &[u8]| id.get(..ID_BYTES).unwrap_or(id).to_vec();
        let key = call.header.key;
        let fetch =
            (key == ApiKey::ShareFetch).then(|| decode::<ShareFetchRequest>(call.body.clone(), call.header.version));
        let member = fetch.and_then(|request| request.ok()?.member_id).map(|id| cut(id.as_bytes())).unwrap_or_default();
        let client_id = cut(call.header.client_id.as_deref().unwrap_or_default());
        Self { principal: client.principal.clone(), host: client.host, client_id, key, member }
    }
}

type Table = Mutex<BTreeMap<Sender, (Arc<ConnectionInfo>, Instant)>>;

/// The stand-ins for connections, each with the start of its last request.
#[derive(Debug, Default)]
pub(super) struct StandIns {
    table: Arc<Table>,
    sweeping: std::sync::OnceLock<()>,
}

impl StandIns {
    pub(super) fn of(&self, sender: Sender) -> Arc<ConnectionInfo> {
        self.sweeping.get_or_init(|| drop(tokio::spawn(sweep(Arc::downgrade(&self.table)))));
        let mut table = lock(&self.table);
        if table.len() >= MOST && !table.contains_key(&sender) {
            let entries = table.iter().map(|(sender, (_, used))| (sender, sender.principal.as_str(), *used));
            displaced(entries).cloned().and_then(|sender| table.remove(&sender));
        }
        let peer = SocketAddr::new(sender.host, 0);
        let new = || (Arc::new(ConnectionInfo::of_relayed(peer)), Instant::now());
        let (connection, used) = table.entry(sender).or_insert_with(new);
        *used = Instant::now();
        Arc::clone(connection)
    }
}

async fn sweep(table: Weak<Table>) {
    loop {
        sleep(IDLE / 6).await;
        let Some(table) = table.upgrade() else { return };
        lock(&table).retain(|_, (connection, used)| used.elapsed() < IDLE || !connection.mute.remaining().is_zero());
    }
}
