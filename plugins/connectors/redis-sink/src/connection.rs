//! A connection to Redis, and the meaning of its errors.

use crate::config::Config;
use crate::resp::{self, Pipeline, Reply};
use millrace::connector::tls::{self, Verification};
use millrace::connector::{Error, Socket};
use std::io::{self, BufReader, ErrorKind, Read as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::time::Duration;

/// The reason why the records of a call are not confirmed.
#[derive(Debug, PartialEq, Eq)]
pub enum Failure {
    /// Redis has none of them, and may accept them later.
    NotWritten(String),
    /// Redis may have them.
    Uncertain(String),
    /// The task cannot continue.
    Task(Error),
}

impl Failure {
    /// Returns the failure for an error that Redis has sent instead of executing or queuing a command.
    pub fn refused(error: &str) -> Self {
        let fatal = |advice| Self::Task(Error::fatal(format!("{}; {advice}", error.trim_end_matches('.'))));
        match error.split(' ').next().unwrap_or_default() {
            "NOAUTH" | "WRONGPASS" => fatal("check `redis.username` and `redis.password`"),
            // Redis has this one code for many errors, so only its words tell them apart.
            "ERR" if error.contains("password") => fatal("check `redis.username` and `redis.password`"),
            "ERR" if error.contains("DB index") => fatal("check `redis.database`"),
            "ERR" if error.contains("unknown command") => fatal("use Redis 5 or later, and do not disable the command"),
            "NOPERM" => fatal("allow the user this command and key with ACL SETUSER"),
            "DENIED" => fatal("set a password in Redis, or turn off its protected mode"),
            "WRONGTYPE" => fatal("delete the key of the offset, which is no string"),
            "MOVED" | "ASK" | "CROSSSLOT" | "CLUSTERDOWN" => fatal("use a server that is not part of a Redis Cluster"),
            // Among these are OOM, LOADING, BUSY, READONLY, MISCONF, NOREPLICAS and MASTERDOWN.
            _ => Self::NotWritten(error.to_owned()),
        }
    }

    /// Returns the failure of a connection over which no record was sent.
    fn before_records(error: Error) -> Self {
        if error.retriable { Self::NotWritten(error.reason) } else { Self::Task(error) }
    }

    pub fn into_error(self, config: &Config) -> Error {
        let error = match self {
            Self::NotWritten(reason) | Self::Uncertain(reason) => Error::retriable(reason),
            Self::Task(error) => error,
        };
        error.about(format_args!("Redis at {}", config.address()))
    }
}

fn explained(error: io::Error) -> Error {
    match error.kind() {
        ErrorKind::WouldBlock | ErrorKind::TimedOut => Error::retriable("there was no answer within `redis.timeout`"),
        _ => error.into(),
    }
}

fn reason(error: io::Error) -> String {
    explained(error).reason
}

fn start_tls(socket: &mut Socket, config: &Config) -> Result<(), Error> {
    let verification = if config.redis_insecure { Verification::None } else { Verification::Full };
    socket.start_tls(&tls::Config::client(&config.stores(), verification, &[])?, &config.redis_host)
}

fn connect(config: &Config, timeout: Duration) -> Result<Socket, Failure> {
    let addresses = (config.redis_host.as_str(), config.redis_port).to_socket_addrs().map_err(|error| {
        Failure::NotWritten(format!("cannot resolve the name ({error}); check `redis.host` and `grants.network`"))
    })?;
    Socket::connect(addresses.as_slice(), timeout).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => {
            Failure::Task(Error::fatal("access denied; add the address to `grants.network`"))
        }
        _ => Failure::NotWritten(format!("cannot connect: {}", reason(error))),
    })
}

pub struct Connection {
    stream: BufReader<Socket>,
    timeout: Duration,
    reply: Vec<u8>,
}

impl Connection {
    pub fn open(config: &Config) -> Result<Self, Failure> {
        let timeout = Duration::from_secs(config.redis_timeout);
        let mut socket = connect(config, timeout)?;
        if config.redis_tls {
            start_tls(&mut socket, config).map_err(Failure::before_records)?;
        }
        let stream = BufReader::with_capacity(32 << 10, socket);
        let mut connection = Self { stream, timeout, reply: Vec::new() };
        if let Some(password) = &config.redis_password {
            let words = ["AUTH"].into_iter().chain(config.redis_username.as_deref()).chain([password.as_str()]);
            connection.log_in(&words.map(str::as_bytes).collect::<Vec<_>>())?;
        }
        if config.redis_database != 0 {
            connection.call(&[b"SELECT", config.redis_database.to_string().as_bytes()])?;
        }
        // If the user may not call MULTI, the commands behind it in a pipeline would be executed one by one.
        connection.call(&[b"MULTI"])?;
        connection.call(&[b"EXEC"])?;
        Ok(connection)
    }

    /// Returns `None` if the server has closed the connection, as it may with an idle one. Records that were sent over it would be uncertain.
    pub fn if_alive(mut self) -> Option<Self> {
        self.stream.get_mut().set_timeout(Duration::ZERO);
        let is_silent = self.stream.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.stream.get_mut().set_timeout(self.timeout);
        is_silent.then_some(self)
    }

    /// Sends all commands before any reply is read. That cannot block, because Redis buffers its replies.
    pub fn send(&mut self, pipeline: &Pipeline) -> Result<(), String> {
        self.stream.get_mut().write_all(&pipeline.bytes).map_err(reason)
    }

    pub fn reply(&mut self) -> Result<Reply<'_>, String> {
        resp::read(&mut self.stream, &mut self.reply).map_err(reason)
    }

    /// Reads the reply to a command that writes nothing, and fails if it is an error.
    pub fn success(&mut self) -> Result<Reply<'_>, Failure> {
        match self.reply_before_records()? {
            Reply::Error(error) => Err(Failure::refused(&error)),
            reply => Ok(reply),
        }
    }

    /// Calls a command that writes nothing.
    pub fn call(&mut self, arguments: &[&[u8]]) -> Result<Reply<'_>, Failure> {
        self.send_before_records(arguments)?;
        self.success()
    }

    /// Calls `AUTH`, whose arguments have the password.
    fn log_in(&mut self, arguments: &[&[u8]]) -> Result<(), Failure> {
        self.send_before_records(arguments)?;
        match self.reply_before_records()? {
            // A server that does not know the command says so only in words, and repeats the arguments. The broker
            // hides only the whole of `redis.uri`.
            Reply::Error(error) if error.contains("unknown command") => {
                Err(Failure::refused("ERR unknown command AUTH"))
            }
            Reply::Error(error) => Err(Failure::refused(&error)),
            _ => Ok(()),
        }
    }

    fn send_before_records(&mut self, arguments: &[&[u8]]) -> Result<(), Failure> {
        let mut pipeline = Pipeline::default();
        pipeline.command(arguments);
        self.stream.get_mut().write_all(&pipeline.bytes).map_err(explained).map_err(Failure::before_records)
    }

    fn reply_before_records(&mut self) -> Result<Reply<'_>, Failure> {
        resp::read(&mut self.stream, &mut self.reply).map_err(explained).map_err(Failure::before_records)
    }
}
