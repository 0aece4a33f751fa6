//! A network in memory for tests: connections between named machines, links that can be cut, and a name server.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use super::dial::{Dial, PeerStream};
use futures::future::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

const BUFFER: usize = 64 << 10;
/// The round trips before the introduction: of TCP, of TLS, and two for the password.
const HANDSHAKES: u32 = 4;

/// The network. Clones are the same one.
#[derive(Clone, Debug, Default)]
pub struct MemoryNetwork {
    listeners: Arc<Mutex<BTreeMap<String, mpsc::UnboundedSender<DuplexStream>>>>,
    /// The links that are cut, as pairs of sender and receiver.
    cut: Arc<watch::Sender<BTreeSet<(String, String)>>>,
    names: Arc<Mutex<BTreeMap<String, Name>>>,
    round_trip: Arc<Mutex<Duration>>,
}

/// The addresses of a name, and the time of a look-up.
type Name = (Vec<String>, Duration);

/// In [`MemoryNetwork::cut`], this stands for all connections to the receiver's port, or for all that the sender opens.
const FIREWALL: &str = "firewall";

/// The network as one machine sees it.
#[derive(Clone, Debug)]
struct Machine {
    network: MemoryNetwork,
    name: String,
}

impl MemoryNetwork {
    /// Accepts connections at an address until the receiver is dropped.
    pub fn listen(&self, address: &str) -> mpsc::UnboundedReceiver<DuplexStream> {
        let (accepted, connections) = mpsc::unbounded_channel();
        self.listeners.lock().unwrap().insert(address.to_owned(), accepted);
        connections
    }

    /// Returns the network as the machine with this address sees it.
    pub fn of(&self, name: &str) -> Arc<dyn Dial> {
        Arc::new(Machine { network: self.clone(), name: name.to_owned() })
    }

    /// Cuts the link from one machine to another: what is sent does not arrive before the link is healed.
    pub fn cut(&self, from: &str, to: &str) {
        self.cut.send_modify(|cut| {
            cut.insert((from.to_owned(), to.to_owned()));
        });
    }

    /// Stalls all connections to an address until the links are healed. Those that its machine opens work.
    pub fn block(&self, address: &str) {
        self.cut(FIREWALL, address);
    }

    /// Stalls all connections that a machine opens until the links are healed. Those to its port work.
    pub fn block_outbound(&self, machine: &str) {
        self.cut(machine, FIREWALL);
    }

    /// Lets a name resolve to these addresses after a delay. Without addresses, the look-up fails. Other names are their own address.
    pub fn name(&self, name: &str, addresses: &[&str], delay: Duration) {
        let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
        self.names.lock().unwrap().insert(name.to_owned(), (addresses, delay));
    }

    /// Delays all bytes by half of this time, and new connections by as many round trips as the secured ones take.
    pub fn set_round_trip(&self, round_trip: Duration) {
        *self.round_trip.lock().unwrap() = round_trip;
    }

    /// Waits for this many halves of a round trip, from `since` on.
    async fn travel(&self, since: Instant, halves: u32) {
        let time = *self.round_trip.lock().unwrap() * halves / 2;
        if !time.is_zero() {
            tokio::time::sleep_until(since + time).await;
        }
    }

    /// Heals all links.
    pub fn heal(&self) {
        self.cut.send_modify(BTreeSet::clear);
    }

    async fn wait_for_link(&self, from: &str, to: &str) {
        let link = (from.to_owned(), to.to_owned());
        self.cut.subscribe().wait_for(|cut| !cut.contains(&link)).await.unwrap();
    }

    async fn forward(
        self,
        (from, to): (String, String),
        (opener, port): (String, String),
        mut reader: ReadHalf<DuplexStream>,
        mut writer: WriteHalf<DuplexStream>,
    ) {
        let (sender, mut under_way) = mpsc::channel(64);
        let read = async {
            let mut bytes = vec![0; BUFFER];
            loop {
                let count = reader.read(&mut bytes).await.unwrap_or(0);
                if sender.send((Instant::now(), bytes.split_at(count).0.to_vec())).await.is_err() || count == 0 {
                    return std::future::pending().await;
                }
            }
        };
        let deliver = async {
            while let Some((sent, bytes)) = under_way.recv().await {
                self.travel(sent, 1).await;
                self.wait_for_link(&from, &to).await;
                self.wait_for_link(&opener, FIREWALL).await;
                self.wait_for_link(FIREWALL, &port).await;
                if bytes.is_empty() || writer.write_all(&bytes).await.is_err() {
                    break;
                }
            }
            drop(writer.shutdown().await);
        };
        tokio::select! {
            biased;
            () = read => {}
            () = deliver => {}
        }
    }
}

impl Dial for Machine {
    fn resolve(&self, address: &str) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let known = self.network.names.lock().unwrap().get(address).cloned();
        let address = address.to_owned();
        Box::pin(async move {
            let Some((addresses, delay)) = known else { return Ok(vec![address]) };
            tokio::time::sleep(delay).await;
            if addresses.is_empty() { Err(io::Error::other("no such name")) } else { Ok(addresses) }
        })
    }

    fn dial(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn PeerStream>>> {
        let (Self { network, name }, address) = (self.clone(), address.to_owned());
        Box::pin(async move {
            network.wait_for_link(&name, &address).await;
            network.wait_for_link(&address, &name).await;
            network.travel(Instant::now(), 2).await;
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let listener = network.listeners.lock().unwrap().get(&address).cloned().ok_or_else(refused)?;
            network.travel(Instant::now(), 2 * (HANDSHAKES - 1)).await;
            let (ours, near) = tokio::io::duplex(BUFFER);
            let (far, theirs) = tokio::io::duplex(BUFFER);
            listener.send(theirs).map_err(|_| refused())?;
            let ((near_reader, near_writer), (far_reader, far_writer)) =
                (tokio::io::split(near), tokio::io::split(far));
            let (there, back) = ((name.clone(), address.clone()), (address, name));
            tokio::spawn(network.clone().forward(there.clone(), there.clone(), near_reader, far_writer));
            tokio::spawn(network.forward(back, there, far_reader, near_writer));
            Ok(Box::new(ours) as Box<dyn PeerStream>)
        })
    }
}
