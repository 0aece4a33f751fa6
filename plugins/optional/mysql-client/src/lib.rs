//! A blocking client of MySQL and MariaDB, for connectors: text queries, whose rows can be streamed, and the transport of other
//! commands such as `COM_BINLOG_DUMP`.
//!
//! Each session exchanges UTF-8, has the time zone UTC and a strict `sql_mode`, and commits each statement outside a transaction.

mod authentication;
mod connection;
pub mod driver;
mod error;
mod handshake;
mod response;
pub mod sql;
pub mod tls;
mod transport;

pub use bytes::Bytes;
pub use connection::{Connection, Options, Server};
pub use error::MysqlError;
pub use mysql_common::constants::{ColumnFlags, ColumnType};
pub use mysql_common::packets::Column;
pub use response::{Cells, Completion, Message, Response, Row};
pub use tls::TlsSettings;
