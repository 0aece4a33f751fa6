//! One connection, over which each command is an `OP_MSG` that waits for its reply.

use crate::error::{MongoError, ServerError};
use crate::uri::{Address, ConnectionString};
use bson::raw::cstr;
use bson::{RawDocument, RawDocumentBuf, rawdoc};
use millrace::connector::{Error, Socket, tls};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::time::Duration;

const OP_MSG: u32 = 2013;
/// The length, the two ids, the operation, the flags, and the kind of the first section.
const HEADER_BYTES: usize = 21;
/// The server's `maxMessageSizeBytes`.
const MAX_MESSAGE_BYTES: usize = 48_000_000;

pub struct Connection {
    socket: Socket,
    last_request: u32,
    pub(crate) address: Address,
    pub(crate) is_router: bool,
}

impl Connection {
    pub(crate) fn open(
        address: &Address,
        uri: &ConnectionString,
        tls: Option<&tls::Config>,
    ) -> Result<Self, MongoError> {
        let resolved = (address.host.as_str(), address.port).to_socket_addrs().map_err(|error| {
            Error::retriable(format!("cannot resolve the name ({error}); check it, and that `grants.network` has it"))
        })?;
        let mut socket = match Socket::connect(resolved.as_slice(), uri.connect_timeout) {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(Error::fatal("access denied; add the address to `grants.network`").into());
            }
            socket => socket?,
        };
        if let Some(config) = tls {
            socket.start_tls(config, &address.host)?;
        }
        Ok(Self { socket, last_request: 0, address: address.clone(), is_router: false })
    }

    pub(crate) fn set_timeout(&mut self, timeout: Duration) {
        self.socket.set_timeout(timeout);
    }

    /// Returns true if the server is a `mongos`.
    pub const fn is_router(&self) -> bool {
        self.is_router
    }

    /// Returns the error for the task, with the address of the server.
    pub fn explain(&self, error: MongoError) -> Error {
        Error::from(error).about(&self.address)
    }

    /// Runs a command, and returns its reply if that is `ok`.
    pub fn run(&mut self, database: &str, command: RawDocumentBuf) -> Result<RawDocumentBuf, MongoError> {
        self.run_with(database, command, None)
    }

    /// Like [`Self::run`], with a field of the command whose documents are sent beside it.
    pub fn run_with(
        &mut self,
        database: &str,
        mut command: RawDocumentBuf,
        sequence: Option<(&str, &[&RawDocument])>,
    ) -> Result<RawDocumentBuf, MongoError> {
        command.append(cstr!("$db"), database);
        self.last_request = self.last_request.wrapping_add(1);
        self.socket.write_all(&message(self.last_request, &command, sequence))?;
        let reply = self.receive()?;
        match crate::integer(&reply, "ok") {
            Some(1) => Ok(reply),
            _ => Err(ServerError::read(&reply).into()),
        }
    }

    /// Returns the server's description of itself.
    pub fn hello(&mut self) -> Result<RawDocumentBuf, MongoError> {
        self.run("admin", rawdoc! { "hello": 1 })
    }

    fn receive(&mut self) -> Result<RawDocumentBuf, MongoError> {
        let mut header = [0; HEADER_BYTES];
        self.socket.read_exact(&mut header)?;
        let word = |index: usize| u32::from_le_bytes(header.as_chunks().0[index]);
        let length = word(0) as usize;
        // A server sends flags, a checksum or further sections only to a client that asks for them.
        let is_reply = word(2) == self.last_request && word(3) == OP_MSG && word(4) == 0 && header[20] == 0;
        if !is_reply || !(HEADER_BYTES..=MAX_MESSAGE_BYTES).contains(&length) {
            return Err(MongoError::Malformed("its header is invalid".to_owned()));
        }
        let mut body = vec![0; length - HEADER_BYTES];
        self.socket.read_exact(&mut body)?;
        Ok(RawDocumentBuf::from_bytes(body)?)
    }
}

fn message(request: u32, command: &RawDocument, sequence: Option<(&str, &[&RawDocument])>) -> Vec<u8> {
    let mut message = [0, request, 0, OP_MSG, 0].map(u32::to_le_bytes).concat();
    message.push(0);
    message.extend(command.as_bytes());
    if let Some((name, documents)) = sequence {
        let length = 4 + name.len() + 1 + documents.iter().map(|it| it.as_bytes().len()).sum::<usize>();
        message.reserve_exact(1 + length);
        message.push(1);
        message.extend((length as u32).to_le_bytes());
        message.extend(name.bytes().chain([0]));
        for document in documents {
            message.extend(document.as_bytes());
        }
    }
    let length = message.len() as u32;
    message[..4].copy_from_slice(&length.to_le_bytes());
    message
}
