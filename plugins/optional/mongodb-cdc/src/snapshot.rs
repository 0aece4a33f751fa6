//! Reads the existing documents, in rounds. A round reads the state at one cluster time, in the order of `_id`.

use crate::event::{Event, Origin, Sequel};
use crate::progress::State;
use crate::{Capture, change, selection};
use bson::raw::cstr;
use bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf, Timestamp, rawdoc};
use change_events::Operation;
use millrace::connector::{Error, Polled};
use mongodb_client::json::{self, Dialect, Writer};
use mongodb_client::{Connection, Cursor, MongoError};
use std::time::{Duration, Instant};

/// By default, the server keeps a state for five minutes. Short rounds also keep the resume token within the oplog.
const ROUND_TIME: Duration = Duration::from_secs(30);
const SNAPSHOT_UNAVAILABLE: i64 = 246;
const SAME_ID: &str = "another shard has a document with the same _id, so both would have one key; change one of them";

fn id_of<'a>(document: &'a RawDocument, collection: &str) -> Result<RawBsonRef<'a>, MongoError> {
    let missing = || Error::fatal(format!("a document of {collection} has no _id; exclude the collection"));
    Ok(document.get("_id")?.ok_or_else(missing)?)
}

/// Returns true if the next document of a cursor has this id. Bytes also tell that NaN is NaN.
fn is_at(cursor: &Cursor, id: RawBsonRef<'_>) -> bool {
    let next = cursor.peek().and_then(|document| document.get("_id").ok()?);
    next.is_some_and(|next| rawdoc! { "": next } == rawdoc! { "": id })
}

pub struct Round {
    origin: Origin<'static>,
    start: Instant,
    /// The cursor's batch has the next document.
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
        // The copy outlasts its batch, because the next batch tells whether it is the last document.
        while let Some(document) = cursor.peek().map(RawDocument::to_owned) {
            cursor.advance();
            let has_next = cursor.has_next(&mut capture.connection)?;
            let id = id_of(&document, &name)?;
            let event = Event {
                id: Some(id),
                after: Some(&document),
                sequel: if has_next { Sequel::Snapshot } else { Sequel::None },
                refusal: (capture.connection.is_router() && is_at(&cursor, id)).then_some(SAME_ID),
                ..Event::new(Operation::Read, self.origin)
            };
            capture.topics.push(&name, &event, &mut capture.progress, polled)?;
            if has_next && polled.is_full() {
                let text = Writer::new(Dialect::Canonical).text(id);
                let text = text.map_err(|error| Error::fatal(error).about(format_args!("an _id of {name}")))?;
                capture.progress.update(&name).state = State::ReadUpTo(text);
                self.scan = Some((name, cursor));
                return Ok(self.start.elapsed() >= ROUND_TIME);
            }
        }
        capture.progress.update(&name).state = State::Read;
        Ok(self.start.elapsed() >= ROUND_TIME)
    }

    /// Returns a cursor at the first document that was not read yet.
    fn open(&self, name: &str, capture: &mut Capture, polled: &mut Polled) -> Result<Cursor, MongoError> {
        let mut options = rawdoc! { "sort": { "_id": 1 } };
        let Some(State::ReadUpTo(text)) = capture.progress.state(name) else {
            let cursor = self.find(name, &options, &mut capture.connection)?;
            if capture.progress.state(name) == Some(&State::Again) {
                let sequel = if cursor.peek().is_some() { Sequel::Snapshot } else { Sequel::None };
                change::truncate(name, self.origin, sequel, capture, polled)?;
            }
            return Ok(cursor);
        };
        let last_id = json::read_json(text.as_bytes());
        let last_id = last_id.map_err(|error| Error::fatal(error).about(format_args!("the offset of {name}")))?;
        // Unlike `$gt`, a bound of the index also reaches the ids of other types.
        options.append(cstr!("min"), rawdoc! { "_id": last_id.clone() });
        let mut cursor = self.find(name, &options, &mut capture.connection)?;
        // The bound includes the last document that was read, if it still exists.
        if is_at(&cursor, last_id.as_raw_bson_ref()) {
            cursor.advance();
        }
        if !cursor.has_next(&mut capture.connection)? {
            self.repeat_event(name, &last_id, capture, polled)?;
        }
        Ok(cursor)
    }

    /// Ends a snapshot whose remaining documents were deleted. All its records have said that more follow, so it needs one
    /// that changes nothing: the last document, or else the deletion of one.
    fn repeat_event(
        &self,
        name: &str,
        last_id: &RawBson,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), MongoError> {
        let options = rawdoc! { "sort": { "_id": -1 }, "limit": 1, "singleBatch": true };
        let cursor = self.find(name, &options, &mut capture.connection)?;
        let after = cursor.peek();
        let (operation, id) = match after {
            Some(document) => (Operation::Read, id_of(document, name)?),
            None if capture.config.skips(Operation::Delete) => return Ok(()),
            None => (Operation::Delete, last_id.as_raw_bson_ref()),
        };
        let event = Event { id: Some(id), after, is_repeated: true, ..Event::new(operation, self.origin) };
        Ok(capture.topics.push(name, &event, &mut capture.progress, polled)?)
    }

    /// Returns a cursor whose batch has the first document, if there is one.
    fn find(&self, name: &str, options: &RawDocument, connection: &mut Connection) -> Result<Cursor, MongoError> {
        let (database, collection) = selection::split(name);
        let command = |concern: RawDocumentBuf| {
            let mut command = rawdoc! { "find": collection, "hint": { "_id": 1 }, "readConcern": concern };
            options.iter().flatten().for_each(|(name, value)| command.append(name, value));
            command
        };
        let exact = rawdoc! { "level": "snapshot", "atClusterTime": self.origin.time };
        let mut cursor = match Cursor::open(connection, database, command(exact)) {
            // Some versions keep no earlier states of a capped collection. Later events then repeat what was read.
            // The code is the same for other causes, so only the server's text tells.
            Err(MongoError::Server(error))
                if error.code == SNAPSHOT_UNAVAILABLE && error.message.contains("capped") =>
            {
                let recent = rawdoc! { "level": "majority", "afterClusterTime": self.origin.time };
                Cursor::open(connection, database, command(recent))?
            }
            cursor => cursor?,
        };
        cursor.has_next(connection)?;
        Ok(cursor)
    }

    pub fn close(self, connection: &mut Connection) -> Result<(), MongoError> {
        self.scan.map_or(Ok(()), |(_, cursor)| cursor.close(connection))
    }
}
