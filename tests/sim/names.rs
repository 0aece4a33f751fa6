//! The addresses of the nodes' machines, and their names.
//!
//! The simulation knows a machine by its first address, also after it has got another one. Each node has two names. Clients use `broker-N.test`,
//! which is always right: Kafka's protocol does not tell them who answers. Nodes use `node-N.test`, whose look-ups can be slow or wrong.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Returns the machine of the node with this number.
pub fn machine(number: u8) -> IpAddr {
    Ipv4Addr::new(10, 0, 0, number).into()
}

/// Returns the name by which clients know a node.
pub fn name_for_clients(number: u8) -> String {
    format!("broker-{number}.test")
}

/// Returns the name by which the other nodes know a node.
pub fn name_for_nodes(number: u8) -> String {
    format!("node-{number}.test")
}

/// The addresses and the name server. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Names(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The addresses of the machines that have moved.
    addresses: BTreeMap<IpAddr, IpAddr>,
    /// The addresses that the names of these machines still have.
    stale: BTreeMap<IpAddr, IpAddr>,
    /// The wrong answers for the names of machines. `None` means that the name is unknown.
    wrong: BTreeMap<IpAddr, Option<IpAddr>>,
    delay: Duration,
    /// The number of wrong answers for each machine.
    misled: BTreeMap<IpAddr, u64>,
    delayed: u64,
}

impl Names {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Returns the address that a machine has now.
    pub fn address_of(&self, machine: IpAddr) -> IpAddr {
        self.lock().addresses.get(&machine).copied().unwrap_or(machine)
    }

    /// Returns the machine that has an address now.
    pub fn machine_at(&self, address: IpAddr) -> Option<IpAddr> {
        let addresses = &self.lock().addresses;
        let moved_here = addresses.iter().find(|(_, at)| **at == address).map(|(machine, _)| *machine);
        let is_first_address = matches!(address, IpAddr::V4(it) if machine(it.octets()[3]) == address);
        moved_here.or_else(|| (is_first_address && !addresses.contains_key(&address)).then_some(address))
    }

    /// Gives a machine another address. Nodes get the old one until [`Self::refresh`].
    pub fn move_machine(&self, machine: IpAddr, address: IpAddr) {
        let mut state = self.lock();
        let old = state.addresses.insert(machine, address);
        state.stale.insert(machine, old.unwrap_or(machine));
    }

    pub fn refresh(&self, machine: IpAddr) {
        self.lock().stale.remove(&machine);
    }

    /// Gives nodes a wrong address for a machine, or none.
    pub fn falsify(&self, machine: IpAddr, answer: Option<IpAddr>) {
        self.lock().wrong.insert(machine, answer);
    }

    pub fn is_wrong(&self, machine: IpAddr) -> bool {
        self.lock().wrong.contains_key(&machine)
    }

    pub fn correct(&self, machine: IpAddr) {
        self.lock().wrong.remove(&machine);
    }

    /// Sets the time that each look-up of a node takes.
    pub fn set_delay(&self, delay: Duration) {
        self.lock().delay = delay;
    }

    /// Returns how often the name of a machine had a wrong answer.
    pub fn misled(&self, machine: IpAddr) -> u64 {
        self.lock().misled.get(&machine).copied().unwrap_or(0)
    }

    /// Returns the number of look-ups that were delayed.
    pub fn delayed(&self) -> u64 {
        self.lock().delayed
    }

    /// Resolves `host:port`. A numeric host needs no look-up.
    pub async fn resolve(&self, address: &str) -> io::Result<SocketAddr> {
        if let Ok(address) = address.parse() {
            return Ok(address);
        }
        let (host, port) = address.rsplit_once(':').unwrap();
        let number = host.trim_matches(|it: char| !it.is_ascii_digit()).parse().unwrap();
        let found = if host == name_for_nodes(number) {
            self.look_up(machine(number)).await
        } else {
            Some(self.address_of(machine(number)))
        };
        let found = found.ok_or_else(|| io::Error::other("failed to lookup address information"))?;
        Ok(SocketAddr::new(found, port.parse().unwrap()))
    }

    /// The answer is that of the moment of the question, so a slow one can be outdated when it arrives.
    async fn look_up(&self, machine: IpAddr) -> Option<IpAddr> {
        let right = self.address_of(machine);
        let (answer, delay) = {
            let mut state = self.lock();
            let known = state.stale.get(&machine).copied().unwrap_or(right);
            let answer = state.wrong.get(&machine).copied().unwrap_or(Some(known));
            *state.misled.entry(machine).or_default() += u64::from(answer != Some(right));
            state.delayed += u64::from(!state.delay.is_zero());
            (answer, state.delay)
        };
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        answer
    }
}
