//! Reads the existing documents, in rounds. A round reads the state at one cluster time, in the order of `_id`.

use crate::event::{Event, Origin};
use crate::progress::State;
use crate::selection::{self, Filter};
use crate::{Capture, change};
use bson::raw::cstr;
use bson::{RawDocumentBuf, Timestamp, rawdoc};
use change_events::Operation;
use millrace::Level;
use millrace::connector::{Error, Polled};
use mongodb_client::json::{self, Dialect, Writer};
use mongodb_client::{Connection, Cursor, MongoError};
use std::time::{Duration, Instant};

/// By default, the server keeps a state for five minutes. Short rounds also keep the resume token within the oplog.
const ROUND_TIME: Duration = Duration::from_secs(30);
const SNAPSHOT_UNAVAILABLE: i64 = 246;

/// Returns the included collections.
pub fn collections(connection: &mut Connection, filter: &Filter) -> Result<Vec<String>, MongoError> {
    let mut names = Vec::new();
    for database in databases(connection, filter)?.iter().filter(|database| filter.includes_database(database)) {
        let command = rawdoc! { "listCollections": 1, "nameOnly": true, "authorizedCollections": true };
        let mut cursor = Cursor::open(connection, database, command)?;
        while has_next(&mut cursor, connection)?
            && let Some(collection) = cursor.peek()
        {
            let name = format!("{database}.{}", collection.get_str("name")?);
            match collection.get_str("type")? {
                _ if !filter.includes(&name) => {}
                "collection" => names.push(name),
                kind => millrace::log(Level::Warn, &format!("{name} is not captured: a {kind} has no change stream")),
            }
            cursor.advance();
        }
    }
    Ok(names)
}

fn databases(connection: &mut Connection, filter: &Filter) -> Result<Vec<String>, MongoError> {
    if let Some(target) = &filter.target {
        return Ok(vec![selection::split(target).0.to_owned()]);
    }
    let reply = connection.run("admin", rawdoc! { "listDatabases": 1, "nameOnly": true })?;
    let mut names = Vec::new();
    for database in reply.get_array("databases")? {
        if let Some(database) = database?.as_document() {
            names.push(database.get_str("name")?.to_owned());
        }
    }
    Ok(names)
}

fn has_next(cursor: &mut Cursor, connection: &mut Connection) -> Result<bool, MongoError> {
    while cursor.peek().is_none() && !cursor.is_closed() {
        cursor.fetch(connection, None)?;
    }
    Ok(cursor.peek().is_some())
}

pub struct Round {
    origin: Origin<'static>,
    start: Instant,
    scan: Option<(String, Cursor)>,
}

impl Round {
    pub fn new(time: Timestamp) -> Self {
        let origin = Origin { time, wall_time: None, is_snapshot: true, transaction: None };
        Self { origin, start: Instant::now(), scan: None }
    }

    /// Adds the next documents. Returns true if the round is over.
    pub fn poll(&mut self, capture: &mut Capture, polled: &mut Polled) -> Result<bool, MongoError> {
        let (name, mut cursor) = match self.scan.take() {
            Some(scan) => scan,
            None => {
                let unread = capture.progress.next_unread(capture.topics.filter());
                let Some(name) = unread.map(str::to_owned) else { return Ok(true) };
                let cursor = self.open(&name, capture, polled)?;
                (name, cursor)
            }
        };
        let mut last_id = None;
        while !polled.is_full()
            && has_next(&mut cursor, &mut capture.connection)?
            && let Some(document) = cursor.peek()
        {
            let no_id = || Error::fatal(format!("a document of {name} has no _id; exclude the collection"));
            let id = document.get("_id")?.ok_or_else(no_id)?;
            let event = Event { id: Some(id), after: Some(document), ..Event::new(Operation::Read, self.origin) };
            capture.topics.push(&name, &event, &mut capture.progress, polled)?;
            last_id = Some(bson::RawBson::from(id));
            cursor.advance();
        }

        if cursor.peek().is_none() && cursor.is_closed() {
            capture.progress.update(&name).state = State::Read;
        } else {
            if let Some(id) = last_id {
                let text = Writer::new(Dialect::Canonical).text(id.as_raw_bson_ref());
                let text = text.map_err(|error| Error::fatal(error).about(format_args!("an _id of {name}")))?;
                capture.progress.update(&name).state = State::ReadUpTo(text);
            }
            self.scan = Some((name, cursor));
        }
        Ok(self.start.elapsed() >= ROUND_TIME)
    }

    /// Returns a cursor at the first document that was not read yet.
    fn open(&self, name: &str, capture: &mut Capture, polled: &mut Polled) -> Result<Cursor, MongoError> {
        if capture.progress.state(name) == Some(&State::Again) {
            change::truncate(name, self.origin, capture, polled)?;
            capture.progress.update(name).state = State::Unread;
        }
        let last_id = match capture.progress.state(name) {
            Some(State::ReadUpTo(text)) => {
                let id = json::read_json(text.as_bytes());
                Some(id.map_err(|error| Error::fatal(error).about(format_args!("the offset of {name}")))?)
            }
            _ => None,
        };
        let (database, collection) = selection::split(name);
        let find = |concern: RawDocumentBuf| {
            let mut command =
                rawdoc! { "find": collection, "sort": { "_id": 1 }, "hint": { "_id": 1 }, "readConcern": concern };
            // Unlike `$gt`, a bound of the index also reaches the ids of other types.
            if let Some(id) = &last_id {
                command.append(cstr!("min"), rawdoc! { "_id": id.clone() });
            }
            command
        };
        let connection = &mut capture.connection;
        let exact = rawdoc! { "level": "snapshot", "atClusterTime": self.origin.time };
        let mut cursor = match Cursor::open(connection, database, find(exact)) {
            // Some versions keep no earlier states of a capped collection. Later events then repeat what was read.
            Err(MongoError::Server(error))
                if error.code == SNAPSHOT_UNAVAILABLE && error.message.contains("capped") =>
            {
                let recent = rawdoc! { "level": "majority", "afterClusterTime": self.origin.time };
                Cursor::open(connection, database, find(recent))?
            }
            cursor => cursor?,
        };

        // The bound includes the last document that was read, if it still exists. Bytes also tell that NaN is NaN.
        if let (Some(last_id), Some(first)) = (last_id, cursor.peek())
            && first.get("_id")?.is_some_and(|id| rawdoc! { "": id } == rawdoc! { "": last_id })
        {
            cursor.advance();
        }
        Ok(cursor)
    }

    pub fn close(self, connection: &mut Connection) -> Result<(), MongoError> {
        self.scan.map_or(Ok(()), |(_, cursor)| cursor.close(connection))
    }
}
