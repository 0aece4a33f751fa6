//! Sends writes in their order, with as few commands as possible.

use crate::config::TopicConfig;
use crate::write::{Command, Write};
use bson::raw::{CStr, cstr};
use bson::{RawDocument, rawdoc};
use millrace::connector::Error;
use mongodb_client::{Connection, ConnectionString, Cursor, MongoError, ServerError};

const MAX_WRITES: usize = 2000;
const MAX_COMMAND_BYTES: usize = 4 << 20;

const DUPLICATE_KEY: i64 = 11000;
/// The first releases of MongoDB 6.0 and 7.0 lack this option, so only a command that needs it has it.
const KEEPS_EMPTY_TIMESTAMPS: &CStr = cstr!("bypassEmptyTsReplacement");

/// Returns true if a write error is about its document, and not about the state of the server.
fn is_about_document(code: i64) -> bool {
    match code {
        // Invalid values, types, names and paths, a changed id or shard key, a failed validation, and parallel arrays.
        2 | 9 | 14 | 15 | 22 | 28 | 40 | 52..=57 | 61 | 66 | 121 | 171 => true,
        // Elections, shutdowns, stale routing, a full disk or quota, a database's name, and operations in the background.
        10107 | 11600..=11602 | 12501 | 12586 | 12587 | 13297 | 13388 | 13435 | 13436 | 14031 | 46841 => false,
        // The others from here on are assertions about values, such as those of unique and geospatial indexes.
        _ => code >= 10000,
    }
}

/// Makes the errors fatal that every attempt would have.
pub fn explained(error: MongoError) -> MongoError {
    let advice = match error.code() {
        Some(72) => "if the collection is a time series, write to it with InsertOneDefaultStrategy",
        // An invalid name, a view, and the name of another database in other letters.
        Some(73 | 166 | 13297) => "correct the settings database and collection",
        // The server names the unknown option only in its text.
        Some(40415) if error.to_string().contains(KEEPS_EMPTY_TIMESTAMPS.as_str()) => {
            "this server would replace an empty timestamp by its own time; update it, or remove the field"
        }
        _ => return error,
    };
    Error::fatal(format!("{error}; {advice}")).into()
}

pub struct Bulk<'a> {
    pub connection: &'a mut Connection,
    pub uri: &'a ConnectionString,
    pub topic: &'a TopicConfig,
}

impl Bulk<'_> {
    /// Takes writes with the indexes of their records. Returns those that the server refuses, with its reasons.
    pub fn send(mut self, mut writes: &[(usize, Write)]) -> Result<Vec<(usize, String)>, MongoError> {
        let max_writes =
            if self.topic.max_batch_size == 0 { MAX_WRITES } else { self.topic.max_batch_size.min(MAX_WRITES) };
        let mut limit = max_writes;
        let mut refused = Vec::new();
        while let Some((_, first)) = writes.first() {
            let batch = next_batch(writes, first.command, limit);
            let Some((at, error)) = self.run(first.command, &batch, batch.len() == writes.len())? else {
                writes = &writes[batch.len()..];
                limit = max_writes.min(limit * 2);
                continue;
            };
            let Some(((index, write), rest)) = writes.get(at..).and_then(<[_]>::split_first) else {
                return Err(MongoError::Malformed("a write error is for no write".to_owned()));
            };
            if !is_about_document(error.code) {
                return Err(error.into());
            }
            if !(error.code == DUPLICATE_KEY && write.command == Command::Insert && self.contains(&write.statement)?) {
                refused.push((*index, error.to_string()));
            }
            // The server has ignored the rest of the command. If many writes fail, it should not get them all each time.
            writes = rest;
            limit = at + 1;
        }
        Ok(refused)
    }

    /// Returns the position and the error of the statement at which the command has stopped.
    fn run(
        &mut self,
        command: Command,
        batch: &[&Write],
        is_last: bool,
    ) -> Result<Option<(usize, ServerError)>, MongoError> {
        let (name, sequence) = match command {
            Command::Insert => (cstr!("insert"), "documents"),
            Command::Update => (cstr!("update"), "updates"),
            Command::Delete => (cstr!("delete"), "deletes"),
        };
        // Members apply the oplog in order, and a rollback closes the connection. So the last wait covers all earlier
        // commands, except across shards.
        let concern = if is_last || self.connection.is_router() {
            self.uri.write_concern().map_err(Error::fatal)?
        } else {
            rawdoc! { "w": 1 }
        };
        let mut body = rawdoc! {
            (name): self.topic.collection.as_str(),
            "ordered": true,
            "writeConcern": concern,
            // A command must not go on after the sink has given up on it, because it could overwrite later writes.
            "maxTimeMS": (self.uri.socket_timeout * 3 / 4).as_millis() as i64,
        };
        if batch.iter().any(|write| write.has_empty_timestamp()) {
            body.append(KEEPS_EMPTY_TIMESTAMPS, true);
        }
        let statements: Vec<&RawDocument> = batch.iter().map(|write| &*write.statement).collect();
        let reply = self.connection.run_with(&self.topic.database, body, Some((sequence, &statements)))?;
        if let Ok(error) = reply.get_document("writeConcernError") {
            return Err(ServerError::read(error).into());
        }
        let Ok(error) = reply.get_array("writeErrors").and_then(|errors| errors.get_document(0)) else {
            return Ok(None);
        };
        Ok(Some((error.get_i32("index")? as usize, ServerError::read(error))))
    }

    /// Returns true if the collection has exactly this document, as it does if an earlier attempt has inserted it.
    fn contains(&mut self, document: &RawDocument) -> Result<bool, MongoError> {
        let Some(id) = document.get("_id")? else { return Ok(false) };
        let find = rawdoc! {
            "find": self.topic.collection.as_str(),
            "filter": { "_id": { "$eq": id } },
            "singleBatch": true,
        };
        let found = Cursor::open(self.connection, &self.topic.database, find)?;
        Ok(found.peek().is_some_and(|found| found.as_bytes() == document.as_bytes()))
    }
}

/// Returns the writes at the beginning that one command can have. There is at least one.
fn next_batch(writes: &[(usize, Write)], command: Command, limit: usize) -> Vec<&Write> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    for (_, write) in writes.iter().take(limit) {
        if write.command != command || bytes >= MAX_COMMAND_BYTES {
            break;
        }
        bytes += write.statement.as_bytes().len();
        batch.push(write);
    }
    batch
}
