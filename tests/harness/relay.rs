//! A TCP relay in front of a port. It stands for a firewall that drops packets.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Forwards connections until it is dropped.
#[derive(Debug)]
pub struct Relay {
    address: String,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    is_blocked: AtomicBool,
    has_ended: AtomicBool,
}

impl Relay {
    /// Listens at `address`, and forwards to `target`.
    pub fn start(address: &str, target: &str) -> Self {
        let (listener, target) = (TcpListener::bind(address).expect("a free port"), target.to_owned());
        let relay = Self { address: address.to_owned(), state: Arc::default() };
        let state = Arc::clone(&relay.state);
        std::thread::spawn(move || {
            for near in listener.incoming().flatten().take_while(|_| !state.has_ended.load(Ordering::Relaxed)) {
                let Ok(far) = TcpStream::connect(&target) else { continue };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let [from, to] = [from, to].map(|stream| stream.try_clone().expect("a second handle"));
                    let state = Arc::clone(&state);
                    std::thread::spawn(move || copy(from, to, &state));
                }
            }
        });
        relay
    }

    /// Drops all bytes from now on, in open and in new connections, or ends that.
    pub fn block(&self, is_blocked: bool) {
        self.state.is_blocked.store(is_blocked, Ordering::Relaxed);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.state.has_ended.store(true, Ordering::Relaxed);
        // This wakes the thread.
        drop(TcpStream::connect(&self.address));
    }
}

fn copy(mut from: TcpStream, mut to: TcpStream, state: &State) {
    drop(to.set_nodelay(true));
    let (mut bytes, mut has_gap) = (vec![0; 1 << 16], false);
    while let Ok(count @ 1..) = from.read(&mut bytes) {
        has_gap |= state.is_blocked.load(Ordering::Relaxed);
        if !has_gap && to.write_all(&bytes[..count]).is_err() {
            break;
        }
    }
    drop(to.shutdown(Shutdown::Both));
}
