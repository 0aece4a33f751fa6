//! Reads the binary log of MySQL and MariaDB, as a replica does.
//!
//! With `binlog_row_metadata=FULL`, each change follows a description of its table. So no history of schemas is needed.
//! The parser of mysql_common is not used, because it needs zstd in C and lacks the events of MariaDB.

mod dump;
mod event;
mod input;
mod json;
mod table_map;
mod value;

pub use dump::Dump;
pub use event::{Begin, Body, Event, Query, Rows};
pub use input::{Input, Malformed};
pub use table_map::TableMap;
