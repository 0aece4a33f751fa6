//! The connections of the source.

use crate::config::Config;
use millrace::connector::Error;
use postgres_client::{Connection, Protocol};
use std::time::{Duration, Instant};

/// The time after which an unused session is replaced, because the server or a firewall may have ended it.
const LIFE: Duration = Duration::from_secs(10);

/// The names of the system come first. The role's schemas stay, because the functions of indexes and event triggers may rely on them.
/// A commit waits for no synchronous standby, which could be the connector itself.
const SETTINGS: &str = "SET synchronous_commit = local; SELECT pg_catalog.set_config('search_path',
    pg_catalog.rtrim(pg_catalog.concat('pg_catalog,', pg_catalog.current_setting('search_path')), ', '), false)";

pub fn connect(config: &Config, protocol: Protocol) -> Result<Connection, Error> {
    let mut connection = Connection::open(&config.connection(), protocol)?;
    connection.execute(SETTINGS)?;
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
