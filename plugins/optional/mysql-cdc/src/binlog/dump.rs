//! The connection on which the server sends its binlog.

use super::event::{Body, Event, HEADER_LENGTH};
use super::input::{Input, Malformed, SHORT};
use crate::gtid::GtidSet;
use millrace::connector::Error;
use mysql_client::{Bytes, Connection, MysqlError};
use ruzstd::decoding::StreamingDecoder;
use std::io::{Cursor, Read};
use std::time::Instant;

const COM_BINLOG_DUMP: u8 = 0x12;
const COM_BINLOG_DUMP_GTID: u8 = 0x1e;
/// The position of the first event of a file. The server ignores it, because the GTIDs say where to begin.
const FIRST_POSITION: u32 = 4;

/// The client understands checksums and the GTIDs of MariaDB, and wants a heartbeat after half a second of silence.
const CAPABILITIES: &str = "SET @master_binlog_checksum = 'CRC32', @source_binlog_checksum = 'CRC32', \
    @master_heartbeat_period = 500000000, @source_heartbeat_period = 500000000, @mariadb_slave_capability = 4";

const DAMAGED_PAYLOAD: Malformed = Malformed("a compressed transaction that zstd cannot unpack");

pub struct Dump {
    connection: Connection,
    has_checksums: bool,
    /// The events that are left of a compressed transaction. They are unpacked one by one.
    payload: Option<Box<dyn Read>>,
    /// The file of the last event.
    pub file: String,
    /// Where the last event begins in it. The events of a compressed transaction share one position.
    pub position: u64,
    /// Where it ends.
    pub end: u64,
}

fn explain(error: MysqlError) -> Error {
    const UNREADABLE: u16 = 1236;
    const SAME_ID: u16 = 4052;
    let text = error.to_string();
    // MySQL reports a duplicate id with the code of an unreadable log, so only its text tells them apart.
    if error.has_code(&[SAME_ID]) || text.contains("same server_uuid/server_id") {
        return Error::fatal(format!("{text}; give each connector and each replica its own `database.server.id`"));
    }
    if error.has_code(&[UNREADABLE]) {
        return Error::fatal(format!(
            "the server cannot send the binlog after the offset, which it has probably purged: {text}. Name a server that \
             still has it, or {}. Raise binlog_expire_logs_seconds to avoid this",
            crate::BEGIN_AGAIN
        ));
    }
    error.into()
}

impl Dump {
    /// Asks for all transactions that are not in `delivered`.
    pub fn start(mut connection: Connection, server_id: u32, delivered: &GtidSet) -> Result<Self, Error> {
        const NO_FLAGS: [u8; 2] = [0, 0];
        const THROUGH_GTID: [u8; 2] = [4, 0];
        connection.execute(CAPABILITIES)?;
        if connection.server().is_mariadb {
            connection.execute(&format!("SET @slave_connect_state = '{}'", delivered.without_former_primaries()))?;
            let request = [&FIRST_POSITION.to_le_bytes()[..], &NO_FLAGS, &server_id.to_le_bytes()];
            connection.write_command(COM_BINLOG_DUMP, &request.concat())?;
        } else {
            let set = delivered.to_mysql_bytes();
            let length = u32::try_from(set.len()).unwrap_or(u32::MAX).to_le_bytes();
            let no_file = 0_u32.to_le_bytes();
            let position = u64::from(FIRST_POSITION).to_le_bytes();
            let request = [&THROUGH_GTID[..], &server_id.to_le_bytes(), &no_file, &position, &length, &set];
            connection.write_command(COM_BINLOG_DUMP_GTID, &request.concat())?;
        }
        Ok(Self { connection, has_checksums: true, payload: None, file: String::new(), position: 0, end: 0 })
    }

    /// Returns the next event without its checksum, or `None` if there is none until `deadline`.
    pub fn receive(&mut self, deadline: Instant) -> Result<Option<Bytes>, Error> {
        const FORMAT_DESCRIPTION: u8 = 15;
        if let Some(event) = self.next_of_payload()? {
            return Ok(Some(event));
        }
        let Some(packet) = self.connection.read_packet_until(deadline).map_err(explain)? else {
            self.connection.check_silence()?;
            return Ok(None);
        };
        let Some((0, mut event)) = packet.split_first() else {
            return Err(Error::retriable("the server has ended the binlog, as it does when it shuts down"));
        };
        let (checked, checksum) = event.split_last_chunk().ok_or(SHORT)?;
        // The description of a file always has room for a checksum, but the server changes its flags afterwards.
        if event.get(4) == Some(&FORMAT_DESCRIPTION) {
            event = checked;
        } else if self.has_checksums {
            if crc32fast::hash(checked) != u32::from_le_bytes(*checksum) {
                return Err(Malformed("an event with a wrong checksum").into());
            }
            event = checked;
        }
        Ok(Some(packet.slice_ref(event)))
    }

    /// Parses what [`Self::receive`] has returned, and follows the events that concern the files and their encoding.
    pub fn parse<'a>(&mut self, bytes: &'a Bytes) -> Result<Event<'a>, Malformed> {
        let event = Event::parse(bytes)?;
        if self.payload.is_none() {
            self.position = event.position;
            self.end = event.end;
        }
        match event.body {
            Body::Rotate(file) => self.file = String::from_utf8_lossy(file).into_owned(),
            Body::Format { has_checksums } => self.has_checksums = has_checksums,
            Body::Payload { is_compressed, events } => {
                let events = Cursor::new(bytes.slice_ref(events));
                self.payload = Some(match is_compressed {
                    true => Box::new(StreamingDecoder::new(events).map_err(|_| DAMAGED_PAYLOAD)?),
                    false => Box::new(events),
                });
            }
            _ => {}
        }
        Ok(event)
    }

    fn next_of_payload(&mut self) -> Result<Option<Bytes>, Malformed> {
        const PLACE_OF_LENGTH: usize = 9;
        let Some(payload) = &mut self.payload else { return Ok(None) };
        let mut event = Vec::new();
        payload.take(HEADER_LENGTH as u64).read_to_end(&mut event).map_err(|_| DAMAGED_PAYLOAD)?;
        if event.is_empty() {
            self.payload = None;
            return Ok(None);
        }
        let length = Input(event.get(PLACE_OF_LENGTH..).ok_or(SHORT)?).size(4)?;
        event.resize(length, 0);
        payload.read_exact(event.get_mut(HEADER_LENGTH..).ok_or(SHORT)?).map_err(|_| DAMAGED_PAYLOAD)?;
        Ok(Some(event.into()))
    }
}
