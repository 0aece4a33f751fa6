//! A session with the server. It has at most one request under way.

use crate::authentication::authenticate;
use crate::negotiation::{address, negotiate};
use crate::session::{Session, startup_settings};
use crate::tls::Binding;
use crate::{Cells, Message, PostgresError, TlsSettings};
use bytes::BytesMut;
use millrace::connector::{Error, Socket};
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend;
use std::io::{ErrorKind, Read as _, Write as _};
use std::str::FromStr;
use std::time::{Duration, Instant};

/// The most bytes of one read.
const READ_BYTES: usize = 64 << 10;

/// The most bytes of the rows that [`Connection::finish`] collects.
const LARGEST_RESPONSE: usize = 32 << 20;

/// Where and how to connect.
#[derive(Clone)]
pub struct Options {
    /// The name or the address of the server.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The role.
    pub user: String,
    /// Its password.
    pub password: Option<String>,
    /// The name of the database.
    pub database: String,
    /// The name of the client in `pg_stat_activity`.
    pub application: String,
    /// The longest time for which the server may be silent when it owes an answer.
    pub timeout: Duration,
    /// Whether and how the connection is encrypted.
    pub tls: TlsSettings,
}

/// The kind of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// An ordinary session.
    Sql,
    /// A session that accepts the commands of logical replication, and simple queries.
    Replication,
    /// A session that may go through a pooler, which can give each transaction another process of the server. Nothing is set on the
    /// session, so the caller must run all statements after [`Connection::begin`].
    Pooled,
}

/// A row of a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row(pub Vec<Option<String>>);

impl Row {
    /// Returns a value, or `None` if it is NULL.
    pub fn text(&self, column: usize) -> Option<&str> {
        self.0.get(column)?.as_deref()
    }

    /// Returns true if the value is the boolean true.
    pub fn is_true(&self, column: usize) -> bool {
        self.text(column) == Some("t")
    }

    /// Parses a value.
    ///
    /// # Errors
    /// Fails if it is NULL or has another type.
    pub fn get<T: FromStr>(&self, column: usize) -> Result<T, PostgresError> {
        let value = self.text(column).and_then(|text| text.parse().ok());
        value.ok_or_else(|| PostgresError::malformed(format!("an unexpected value in column {column} of a result")))
    }
}

/// The response to a request.
#[derive(Debug, Default)]
pub struct Response {
    /// The rows of all statements.
    pub rows: Vec<Row>,
    /// For each statement, the number of rows that it has changed or returned, or 0 if it has no such number.
    pub counts: Vec<u64>,
}

impl Response {
    /// Returns the first row, or a row of NULLs if there is none.
    pub fn first(self) -> Row {
        self.rows.into_iter().next().unwrap_or_default()
    }
}

/// A session. Its methods fail if the server sends an error, is silent for [`Options::timeout`], or breaks the protocol. After an
/// error of the server, the session can be used for the next request.
#[derive(Debug)]
pub struct Connection {
    pub(crate) socket: Socket,
    /// The target of reads.
    chunk: Vec<u8>,
    input: BytesMut,
    pub(crate) output: BytesMut,
    timeout: Duration,
    /// True until `ReadyForQuery` has ended the response to the last request.
    is_busy: bool,
    pub(crate) session: Session,
}

impl Connection {
    /// Connects and logs in. The error names the server.
    pub fn open(options: &Options, protocol: Protocol) -> Result<Self, Error> {
        let Options { user, database, .. } = options;
        let subject = format!("PostgreSQL at {user}@{}/{database}", address(options));
        let (mode, binding) = options.tls.rules()?;
        let opened =
            negotiate(options, mode, |socket| Self::log_in(socket, options, protocol, binding)).and_then(|mut it| {
                it.finish()?;
                it.settle(protocol)?;
                Ok(it)
            });
        opened.map_err(|error| Error::from(error).about(subject))
    }

    fn log_in(socket: Socket, options: &Options, protocol: Protocol, binding: Binding) -> Result<Self, PostgresError> {
        let (chunk, timeout) = (vec![0; READ_BYTES], options.timeout);
        let mut connection = Self {
            socket,
            chunk,
            input: BytesMut::new(),
            output: BytesMut::new(),
            timeout,
            is_busy: true,
            session: Session::default(),
        };
        let identity =
            [("user", &options.user), ("database", &options.database), ("application_name", &options.application)];
        let replication = (protocol == Protocol::Replication).then_some(("replication", "database"));
        let parameters = identity.into_iter().map(|(name, value)| (name, value.as_str()));
        frontend::startup_message(
            parameters.chain(replication).chain(startup_settings(protocol)),
            &mut connection.output,
        )?;
        authenticate(&mut connection, options, binding)?;
        Ok(connection)
    }

    /// Runs one or more statements.
    pub fn execute(&mut self, sql: &str) -> Result<Response, PostgresError> {
        self.send(sql)?;
        self.finish()
    }

    /// Runs a statement with the parameters `$1`, `$2` and so on. [`Protocol::Replication`] cannot do that.
    pub fn query(&mut self, sql: &str, parameters: &[&str]) -> Result<Response, PostgresError> {
        self.begin_request()?;
        let write = |value: &&str, output: &mut BytesMut| {
            output.extend_from_slice(value.as_bytes());
            Ok(IsNull::No)
        };
        frontend::parse("", sql, [], &mut self.output)?;
        frontend::bind("", "", [], parameters, write, [], &mut self.output)
            .map_err(|_| PostgresError::Unusable("the parameters of a query are too large".into()))?;
        frontend::execute("", 0, &mut self.output)?;
        frontend::sync(&mut self.output);
        self.is_busy = true;
        self.flush()?;
        self.finish()
    }

    /// Runs statements of which one is `COPY … FROM STDIN` and gets `data`.
    pub fn copy_in(&mut self, sql: &str, data: &[u8]) -> Result<Response, PostgresError> {
        self.send(sql)?;
        let response = self.collect(Response::default(), Message::COPY_IN)?;
        if !self.is_busy {
            return Err(PostgresError::malformed("no response to COPY"));
        }
        frontend::CopyData::new(data)?.write(&mut self.output);
        frontend::copy_done(&mut self.output);
        self.flush()?;
        self.collect(response, Message::READY)
    }

    /// Runs `START_REPLICATION`. Afterwards both sides send `CopyData`.
    pub fn copy_both(&mut self, command: &str) -> Result<(), PostgresError> {
        self.send(command)?;
        self.skip_to(Message::COPY_BOTH)
    }

    /// Sends a `CopyData`.
    pub fn send_copy_data(&mut self, data: &[u8]) -> Result<(), PostgresError> {
        frontend::CopyData::new(data)?.write(&mut self.output);
        self.flush()
    }

    /// Sends statements without waiting. The caller must read the response with [`Self::try_receive`] or [`Self::finish`].
    pub fn send(&mut self, sql: &str) -> Result<(), PostgresError> {
        self.begin_request()?;
        frontend::query(sql, &mut self.output)?;
        self.is_busy = true;
        self.flush()
    }

    /// Waits for the rest of the response.
    pub fn finish(&mut self) -> Result<Response, PostgresError> {
        self.collect(Response::default(), Message::READY)
    }

    /// Adds to a response until it ends, or until a message has the tag `last`.
    fn collect(&mut self, mut response: Response, last: u8) -> Result<Response, PostgresError> {
        let mut bytes = 0;
        while self.is_busy {
            let message = self.receive()?;
            if message.tag == last {
                break;
            } else if message.tag == Message::DATA_ROW {
                bytes += message.body.len() + size_of::<Row>();
                if bytes > LARGEST_RESPONSE {
                    return Err(PostgresError::Unusable(format!("a result has more than {LARGEST_RESPONSE} bytes")));
                }
                let text = |cell: Option<&[u8]>| cell.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                response.rows.push(Row(Cells::new(&message.body)?.map(text).collect()));
            } else if message.tag == Message::COMMAND_COMPLETE && response.counts.len() < LARGEST_RESPONSE / 8 {
                response.counts.push(message.row_count());
            }
        }
        Ok(response)
    }

    /// Returns the next message if it has arrived.
    pub fn try_receive(&mut self) -> Result<Option<Message>, PostgresError> {
        loop {
            match Message::take(&mut self.input)? {
                Some(Message { tag: Message::ERROR, body }) => return Err(PostgresError::from_response(&body)),
                Some(Message { tag: Message::NOTICE | Message::PARAMETER_STATUS, .. }) => {}
                Some(message) => {
                    self.is_busy &= message.tag != Message::READY;
                    return Ok(Some(message));
                }
                None if self.read()? => {}
                None => return Ok(None),
            }
        }
    }

    /// Appends the bytes that have arrived to the input. Returns false if there are none.
    fn read(&mut self) -> Result<bool, PostgresError> {
        match self.socket.set_timeout(Duration::ZERO).read(&mut self.chunk) {
            Ok(0) => return Err(PostgresError::Network("PostgreSQL has closed the connection".into())),
            Ok(length) => self.input.extend_from_slice(self.chunk.split_at(length).0),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }

    /// Waits until bytes arrive on one of the connections, at most until `deadline`. The caller must have called
    /// [`Self::try_receive`] on each until it returned `None`.
    pub fn wait_for_any<'a>(all: impl IntoIterator<Item = &'a Self>, deadline: Instant) -> Result<(), PostgresError> {
        Ok(Socket::wait_for_any(all.into_iter().map(|connection| &connection.socket), deadline)?)
    }

    /// Fails if the server has been silent for too long since this time.
    pub fn check_silence(&self, since: Instant) -> Result<(), PostgresError> {
        if since.elapsed() < self.timeout { Ok(()) } else { Err(self.silence()) }
    }

    fn silence(&self) -> PostgresError {
        PostgresError::Network(format!("PostgreSQL has not answered within {:?}", self.timeout))
    }

    /// Returns the next message, or `None` if there is none until `deadline`.
    pub fn receive_until(&mut self, deadline: Instant) -> Result<Option<Message>, PostgresError> {
        loop {
            match self.try_receive()? {
                None if Instant::now() < deadline => Self::wait_for_any([&*self], deadline)?,
                message => return Ok(message),
            }
        }
    }

    pub(crate) fn receive(&mut self) -> Result<Message, PostgresError> {
        self.receive_until(Instant::now() + self.timeout)?.ok_or_else(|| self.silence())
    }

    pub(crate) fn flush(&mut self) -> Result<(), PostgresError> {
        let written = self.socket.set_timeout(self.timeout).write_all(&self.output);
        self.output.clear();
        written.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => {
                PostgresError::Network(format!("PostgreSQL has read nothing of a request for {:?}", self.timeout))
            }
            _ => error.into(),
        })
    }

    /// Discards what a failed request has left.
    fn begin_request(&mut self) -> Result<(), PostgresError> {
        self.output.clear();
        self.finish().map(drop)
    }

    fn skip_to(&mut self, tag: u8) -> Result<(), PostgresError> {
        while self.receive()?.tag != tag {
            if !self.is_busy {
                return Err(PostgresError::malformed("no response to COPY"));
            }
        }
        Ok(())
    }
}

impl Drop for Connection {
    /// Says goodbye if that is possible without waiting, so that the server logs no broken connection.
    fn drop(&mut self) {
        self.output.clear();
        frontend::terminate(&mut self.output);
        drop(self.socket.set_timeout(Duration::ZERO).write_all(&self.output));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    /// Returns the error of a login to a server that answers with these bytes and is then silent.
    fn login_error(answer: &'static [u8]) -> Error {
        error_of_attempts(vec![answer])
    }

    /// Like [`login_error`], with an answer for each connection. The server refuses further ones.
    fn error_of_attempts(answers: Vec<&'static [u8]>) -> Error {
        let timeout = Duration::from_millis(if answers == [b""] { 50 } else { 60_000 });
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        std::thread::spawn(move || {
            // Each answer has a handle, so that the listener is closed before the last one is sent.
            let handles: Vec<_> = answers.iter().map(|_| listener.try_clone().unwrap()).collect();
            drop(listener);
            for (handle, answer) in handles.into_iter().zip(answers) {
                let (mut stream, _) = handle.accept().unwrap();
                drop(handle);
                stream.write_all(answer).unwrap();
                drop(stream.read_to_end(&mut Vec::new()));
            }
        });
        let (user, database, application) = ("u".into(), "d".into(), "a".into());
        let options = Options {
            host: "127.0.0.1".into(),
            port,
            user,
            password: Some("p".into()),
            database,
            application,
            timeout,
            tls: TlsSettings::default(),
        };
        Connection::open(&options, Protocol::Sql).unwrap_err()
    }

    #[test]
    fn a_silent_server_is_tried_again() {
        let error = login_error(b"");
        assert!(error.retriable && error.reason.ends_with("has not answered within 50ms"), "{error}");
    }

    #[test]
    fn a_server_that_goes_down_before_the_attempt_with_tls_is_tried_again() {
        let refusal: &[u8] = b"E\0\0\0\x16C28000\0Mno entry\0\0";
        for (answers, is_retriable) in
            [(vec![refusal], true), (vec![refusal, b"E"], true), (vec![refusal, b"N"], false)]
        {
            let error = error_of_attempts(answers);
            assert!(error.retriable == is_retriable && error.reason.contains("no entry"), "{error}");
        }
    }

    #[test]
    fn a_server_cannot_skip_its_part_of_scram() {
        let error = login_error(b"R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0R\0\0\0\x08\0\0\0\0");
        assert!(!error.retriable && error.reason.contains("request 0 instead of 11"), "{error}");
    }

    #[test]
    fn an_error_of_the_server_has_its_code_and_tells_whether_to_try_again() {
        let error = login_error(b"E\0\0\0\x16C57P03\0Mstarting\0\0");
        assert!(error.retriable && error.reason.ends_with("/d: starting (SQLSTATE 57P03)"), "{error}");
    }
}
