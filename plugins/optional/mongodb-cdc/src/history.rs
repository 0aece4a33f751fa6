//! Finds where the stream begins, and checks that the server still has the history that was delivered.
//!
//! The server does not always check that itself. It accepts any token without a change, such as that of a heartbeat, and it
//! misses the change of a token only when it finds a later one.

use crate::progress::{Mark, StreamOffset};
use crate::selection::Selection;
use bson::{Timestamp, rawbson, rawdoc};
use millrace::connector::Error;
use mongodb_client::{Connection, Cursor, MongoError};
use std::time::{Duration, Instant};

pub const HISTORY_LOST: i64 = 286;
pub const BEGIN_AGAIN: &str =
    "to begin again, stop the connector, reset its offsets, and empty its topics and their copies";
/// An idle primary writes to its oplog every ten seconds.
const PATIENCE: Duration = Duration::from_secs(25);

/// Returns the cluster time of a resume token. All versions begin with its type, 0x82, and its two numbers.
pub fn time_of(token: &str) -> Result<Timestamp, MongoError> {
    let number = |range| u32::from_str_radix(token.strip_prefix("82")?.get(range)?, 16).ok();
    let time = number(0..8).zip(number(8..16)).map(|(time, increment)| Timestamp { time, increment });
    time.ok_or_else(|| Error::fatal("the resume token has an unknown format; use a server of MongoDB itself").into())
}

/// Returns the saved offset with the present selection, or at the first start the end of the oplog.
pub fn starting_point(
    connection: &mut Connection,
    selection: &Selection,
    saved: Option<StreamOffset>,
) -> Result<StreamOffset, MongoError> {
    if !connection.is_router() && connection.hello()?.get("setName")?.is_none() {
        let advice = "start it with --replSet and run rs.initiate(), for which one member is enough";
        return Err(
            Error::fatal(format!("the server is in no replica set, so it has no change streams; {advice}")).into()
        );
    }
    let Some(saved) = saved else {
        let (database, command) = selection.watch(rawdoc! {}, Vec::new(), 0);
        let cursor = Cursor::open(connection, database, command)?;
        let resume_token = cursor.resume_token()?.to_owned();
        cursor.close(connection)?;
        return Ok(StreamOffset { resume_token, last_change: None, selection: selection.clone() });
    };
    if saved.selection.target != selection.target {
        let reason = "capture.scope or capture.target has changed, and a resume token is for one of them";
        return Err(Error::fatal(format!("{reason}; restore the setting, or, {BEGIN_AGAIN}")).into());
    }
    if let Some(mark) = saved.last_change
        && is_missing(connection, selection, mark)?
    {
        return Err(Error::fatal(format!(
            "the oplog lacks the delivered change at the cluster time {}.{}, so the server was restored, replaced or forced \
             to an older member; connect to the right one, or, {BEGIN_AGAIN}",
            mark.sec, mark.ord
        ))
        .into());
    }
    Ok(StreamOffset { selection: selection.clone(), ..saved })
}

/// Returns true if the oplog covers the time of a change, but does not have it.
fn is_missing(connection: &mut Connection, selection: &Selection, mark: Mark) -> Result<bool, MongoError> {
    let time = Timestamp { time: mark.sec, increment: mark.ord };
    let only_times = rawbson!({ "$project": { "clusterTime": 1, "wallTime": 1 } });
    let (database, command) = selection.watch(rawdoc! { "startAtOperationTime": time }, vec![only_times], 1);
    let mut cursor = match Cursor::open(connection, database, command) {
        // Heartbeats can have kept the resume token within the oplog.
        Err(error) if error.code() == Some(HISTORY_LOST) => return Ok(false),
        cursor => cursor?,
    };
    let start = Instant::now();
    let is_missing = loop {
        if let Some(change) = cursor.peek() {
            let is_later = change.get_timestamp("clusterTime")? > time;
            // Several shards can have changes with the same cluster time.
            if is_later || change.get_datetime("wallTime")?.timestamp_millis() == mark.wall_time {
                break is_later;
            }
            cursor.advance();
        } else if time_of(cursor.resume_token()?)? > time {
            break true;
        } else if start.elapsed() > PATIENCE {
            let reason = "its committed oplog ends before the last delivered change; check that a majority is up";
            return Err(Error::retriable(reason).into());
        } else {
            cursor.fetch(connection, Some(Duration::from_secs(1)))?;
        }
    };
    cursor.close(connection)?;
    Ok(is_missing)
}
