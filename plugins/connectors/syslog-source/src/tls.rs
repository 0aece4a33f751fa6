//! The server side of TLS (RFC 5425). A handshake proceeds only when its bytes have arrived, so it cannot hold up other senders.

use crate::config::Config;
use crate::sockets::Stream;
use millrace::connector::Error;
use millrace::connector::tls::{self, Session, State};
use millrace::{Level, log};
use std::time::{Duration, Instant};

/// The age at which the files are read again for a new connection, so that a renewed certificate needs no restart.
const RELOAD: Duration = Duration::from_secs(2);
/// The most reads that it takes to complete a record of TLS.
const READS: usize = 4;

pub struct Acceptor {
    current: tls::Config,
    loaded: Instant,
}

fn load(config: &Config) -> Result<tls::Config, Error> {
    tls::Config::server(&config.stores(), config.client_auth())
}

impl Acceptor {
    pub fn new(config: &Config) -> Result<Self, Error> {
        Ok(Self { current: load(config)?, loaded: Instant::now() })
    }

    pub fn accept(&mut self, config: &Config) -> Result<Decrypter, Error> {
        if self.loaded.elapsed() >= RELOAD {
            match load(config) {
                Ok(loaded) => self.current = loaded,
                Err(error) => log(Level::Warn, &format!("the previous certificates stay in use: {error}")),
            }
            self.loaded = Instant::now();
        }
        Ok(Decrypter { session: Session::accept(&self.current)?, state: State::Handshake })
    }
}

/// The session of one connection.
pub struct Decrypter {
    session: Session,
    state: State,
}

impl Decrypter {
    pub fn is_in_handshake(&self) -> bool {
        self.state == State::Handshake
    }

    /// Returns some data that has arrived, or `None` if the connection has ended.
    pub fn read(&mut self, stream: &mut Stream, sender: &str) -> Option<Vec<u8>> {
        for _ in 0..READS {
            if !matches!(self.state, State::Handshake | State::Open) {
                return None;
            }
            let bytes = stream.read()?;
            if bytes.is_empty() {
                break;
            }
            let mut received = self.session.decrypt(&bytes);
            match &received.state {
                State::Closed => received.reply.extend(self.session.close()),
                State::Failed(error) => log(Level::Warn, &format!("the connection of {sender} is closed: {error}")),
                State::Handshake | State::Open => {}
            }
            stream.send(&received.reply);
            self.state = received.state;
            if !received.data.is_empty() {
                return Some(received.data);
            }
        }
        matches!(self.state, State::Handshake | State::Open).then(Vec::new)
    }
}
