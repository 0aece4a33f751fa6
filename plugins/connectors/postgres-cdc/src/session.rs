//! The connections of the source.

use crate::config::Config;
use millrace::connector::Error;
use postgres_client::{Connection, Protocol};
use std::time::{Duration, Instant};

/// The time after which an unused session is replaced, because the server or a firewall may have ended it.
const LIFE: Duration = Duration::from_secs(10);

/// Opens a connection in which no object of a user can stand in for one of the system, and values such as `regclass` have one text. Its
/// commits wait for no synchronous standby, which could be the connector itself.
pub fn connect(config: &Config, protocol: Protocol) -> Result<Connection, Error> {
    let mut connection = Connection::open(&config.connection(), protocol)?;
    connection.execute("SET search_path = pg_catalog; SET synchronous_commit = local")?;
    Ok(connection)
}

/// An ordinary session for queries beside the stream, and the time of its last use.
#[derive(Default)]
pub struct Session(Option<(Connection, Instant)>);

impl Session {
    pub fn get(&mut self, config: &Config) -> Result<&mut Connection, Error> {
        let connection = match self.0.take() {
            Some((connection, used)) if used.elapsed() < LIFE => connection,
            _ => connect(config, Protocol::Sql)?,
        };
        Ok(&mut self.0.insert((connection, Instant::now())).0)
    }
}
