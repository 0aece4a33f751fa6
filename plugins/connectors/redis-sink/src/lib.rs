//! A sink that writes records to Redis. README.md describes it.
//!
//! The records of a call are one pipelined transaction. So an error that affects the whole server, such as OOM, leaves no record written,
//! and putting them again keeps their order. With `exactly.once`, a round trip before the transaction watches and reads
//! the offset:
//!
//! ```text
//! WATCH offset   GET offset   TYPE key …
//! MULTI   the commands of the records that are new   SET offset   EXEC
//! ```

mod commands;
mod config;
mod connection;
mod position;
mod resp;
mod transaction;
mod uri;

use commands::Commands;
use config::{Config, DataType};
use connection::{Connection, Failure};
use millrace::connector::{Access, Description, Error, Field, Position, Problem, Sink, SinkRecords, Task, Unconfirmed};
use position::{Progress, StoredPosition};
use resp::{Pipeline, Reply};
use std::collections::{BTreeMap, BTreeSet};
use transaction::{Rejections, Transaction};

struct RedisSink {
    config: Config,
    connector: String,
    commands: Commands,
    connection: Option<Connection>,
    /// With `exactly.once`, the progress by the key of the offset.
    progress: BTreeMap<String, Progress>,
    positions: Vec<Position>,
}

impl Sink for RedisSink {
    type Config = Config;
    const FIELDS: &[Field] = config::FIELDS;

    fn describe(description: &mut Description) {
        description.reads_json = description.is("redis.type", "HASH");
        let mut has_tls = description.is("redis.tls", "true");
        if let Some(text) = description.get("redis.uri") {
            let uri = uri::Uri::try_from(text.to_owned()).ok();
            has_tls |= uri.as_ref().is_some_and(|uri| uri.is_tls);
            let server = uri.and_then(|uri| uri.server(description.get("redis.port")?));
            description.needs("redis.uri", Access::Connect(server));
        } else {
            description.needs("redis.host", Access::Connect(description.address("redis.host", "redis.port")));
        }
        if has_tls {
            description.needs_tls_files(&["redis.cacert", "redis.key.cert", "redis.key.file"]);
        }
    }

    fn validate(config: &Config) -> Vec<Problem> {
        config.problems()
    }

    fn open(config: Config, task: &Task, assigned: &[Position]) -> Result<Self, Error> {
        let mut connection = Connection::open(&config).map_err(|failure| failure.into_error(&config))?;
        let (mut progress, mut positions) = (BTreeMap::new(), Vec::new());
        for saved in assigned.iter().filter(|_| config.exactly_once) {
            let key = position::key(&task.connector, &saved.topic, saved.partition);
            let stored = connection.call(&[b"GET", key.as_bytes()]).and_then(|it| StoredPosition::parse(&key, it));
            let stored = stored.map_err(|failure| failure.into_error(&config))?;
            positions.extend(stored.resume_at(saved.offset).map(|offset| Position { offset, ..saved.clone() }));
            progress.insert(key, Progress::new(&stored, saved.offset));
        }
        let (commands, connector) = (Commands::new(&config)?, task.connector.clone());
        Ok(Self { config, connector, commands, connection: Some(connection), progress, positions })
    }

    fn positions(&self) -> Vec<Position> {
        self.positions.clone()
    }

    fn put(&mut self, records: SinkRecords<'_>, unconfirmed: &mut Unconfirmed) -> Result<(), Error> {
        let (all, address) = (0..records.offsets.len(), self.config.address());
        match self.write(&records) {
            Ok(rejections) => rejections.into_iter().for_each(|(index, reason)| unconfirmed.reject(index, reason)),
            Err(Failure::NotWritten(reason)) => unconfirmed.retry(all, format_args!("Redis at {address}: {reason}")),
            Err(Failure::Uncertain(reason)) => unconfirmed.uncertain(all, format_args!("Redis at {address}: {reason}")),
            Err(failure @ Failure::Task(_)) => return Err(failure.into_error(&self.config)),
        }
        Ok(())
    }

    fn flush(&mut self, _: bool) -> Result<Vec<Position>, Error> {
        self.progress.values_mut().for_each(Progress::flush);
        Ok(Vec::new())
    }
}

impl RedisSink {
    /// After a failure the connection is closed, which also discards its transaction and its unread replies.
    fn write(&mut self, records: &SinkRecords<'_>) -> Result<Rejections, Failure> {
        let alive = self.connection.take().and_then(Connection::if_alive);
        let mut connection = alive.map_or_else(|| Connection::open(&self.config), Ok)?;
        let rejections = if self.config.exactly_once {
            self.write_once(&mut connection, records)?
        } else {
            let mut transaction = Transaction::new();
            for (index, (_, record)) in records.iter().enumerate() {
                transaction.add(index, |pipeline| self.commands.write(pipeline, records, record));
            }
            transaction.execute(&mut connection)?
        };
        self.connection = Some(connection);
        Ok(rejections)
    }

    fn write_once(&mut self, connection: &mut Connection, records: &SinkRecords<'_>) -> Result<Rejections, Failure> {
        let key = position::key(&self.connector, records.topic, records.partition);
        let (mut stored, mut wrong_keys) = self.inspect(connection, &key, records)?;
        let progress = self.progress.entry(key.clone()).or_default();
        progress.begin(&key, &mut stored, records.offsets)?;
        let mut transaction = Transaction::new();
        for (index, (id, (_, record))) in position::ids(records.offsets).zip(records.iter()).enumerate() {
            if stored.is_written(id) {
                continue;
            }
            let is_added = transaction.add(index, |pipeline| {
                self.commands.check_type(&mut wrong_keys, records, record)?;
                self.commands.write(pipeline, records, record)
            });
            stored.set_rejected(id, !is_added);
        }
        stored.advance(records.offsets);
        transaction.finish_with(&[b"SET", key.as_bytes(), stored.to_string().as_bytes()]);
        let rejections = transaction.execute(connection)?;
        progress.confirm(&stored);
        Ok(rejections)
    }

    /// Watches and returns the offset, and returns the keys that have another type. A transaction continues after
    /// WRONGTYPE, so such records must be known before, so that they can be stored with the offset.
    fn inspect(
        &mut self,
        connection: &mut Connection,
        position: &str,
        records: &SinkRecords<'_>,
    ) -> Result<(StoredPosition, BTreeSet<Vec<u8>>), Failure> {
        let mut keys = BTreeSet::new();
        // SET replaces a value of any type.
        for (_, record) in records.iter().filter(|_| self.config.redis_type != DataType::String) {
            keys.extend(self.commands.key(records, record).ok().filter(|key| !keys.contains(*key)).map(<[u8]>::to_vec));
        }
        let mut pipeline = Pipeline::default();
        pipeline.command(&[b"WATCH", position.as_bytes()]);
        pipeline.command(&[b"GET", position.as_bytes()]);
        keys.iter().for_each(|key| pipeline.command(&[b"TYPE", key]));
        connection.send(&pipeline).map_err(Failure::NotWritten)?;
        connection.success()?;
        let (stored, mut wrong_keys) = (StoredPosition::parse(position, connection.success()?)?, BTreeSet::new());
        for key in keys {
            let wanted = self.config.redis_type.name().as_bytes();
            if !matches!(connection.success()?, Reply::Text(found) if found == b"none" || found == wanted) {
                wrong_keys.insert(key);
            }
        }
        Ok((stored, wrong_keys))
    }
}

millrace::sink!(RedisSink);
