//! Free ports on loopback, outside the range from which the kernel picks ports for outgoing connections.
//!
//! A client that reconnects to the port of a killed broker could otherwise get this port as its own local port and
//! connect to itself. The broker could then not start again.
//!
//! Several test programs run at once, and a port looks free until its broker has started, and again after a kill. So a
//! program takes its ports from blocks that it has reserved, and it reserves a block by listening on its first port.

use std::collections::VecDeque;
use std::net::TcpListener;
use std::ops::Range;
use std::sync::{LazyLock, Mutex, PoisonError};

const FIRST: u16 = 10_000;
const BLOCKS: u16 = 220;
const PORTS_OF_BLOCK: u16 = 100;
/// A program gives up its oldest block if it has more. The tests that took those ports have ended long before.
const MAX_RESERVED_BLOCKS: usize = 30;

struct Reservations {
    listeners: VecDeque<TcpListener>,
    newest_block: u16,
    unused: Range<u16>,
}

impl Reservations {
    fn new() -> Self {
        // Programs begin at different places, so that one rarely follows another whose connections are still closing.
        let newest_block = u16::try_from(std::process::id() * 37 % u32::from(BLOCKS)).expect("a remainder fits");
        Self { listeners: VecDeque::new(), newest_block, unused: 0..0 }
    }

    /// Reserves the next block, unless a program has it.
    fn try_next_block(&mut self) {
        self.newest_block = (self.newest_block + 1) % BLOCKS;
        let first = FIRST + self.newest_block * PORTS_OF_BLOCK;
        let Ok(listener) = TcpListener::bind(("127.0.0.1", first)) else { return };
        self.unused = first + 1..first + PORTS_OF_BLOCK;
        self.listeners.push_back(listener);
        if self.listeners.len() > MAX_RESERVED_BLOCKS {
            self.listeners.pop_front();
        }
    }
}

/// Returns a port on which no process listens. No other test gets the same port, even in another program.
pub fn free() -> u16 {
    static RESERVATIONS: LazyLock<Mutex<Reservations>> = LazyLock::new(|| Mutex::new(Reservations::new()));
    let mut reservations = RESERVATIONS.lock().unwrap_or_else(PoisonError::into_inner);
    for _ in 0..=BLOCKS {
        if let Some(port) = reservations.unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
            return port;
        }
        reservations.try_next_block();
    }
    panic!("no free port from {FIRST} on");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_that_one_program_has_reserved_is_skipped_by_another() {
        let mut one = Reservations::new();
        let mut other = Reservations::new();
        for reservations in [&mut one, &mut other] {
            while reservations.unused.is_empty() {
                reservations.try_next_block();
            }
        }
        assert_ne!(one.unused, other.unused);
    }
}
