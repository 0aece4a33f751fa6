//! One round of a snapshot: a view of the database at an exact position of the log, and the tables that are read from it.

use crate::event::Origin;
use crate::progress::Lsn;
use crate::scan::Scan;
use crate::table::{Oid, TableName};
use crate::{Capture, catalog};
use millrace::Level;
use millrace::connector::{Error, Polled};
use postgres_client::{Connection, Protocol, sql};
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A round that waits for its snapshot. The server exports one when all transactions that were writing have ended.
pub struct Export {
    connection: Connection,
    /// The name of the temporary slot.
    slot: String,
    checked: Instant,
    tables: Vec<(TableName, Oid)>,
}

impl Export {
    /// Begins a round if a table of the publication is not read completely.
    ///
    /// The tables are listed before the snapshot is taken, so the stream has all changes to them that the snapshot does not have.
    pub fn begin(capture: &mut Capture) -> Result<Option<Self>, Error> {
        let publication = capture.config.publication().to_owned();
        let published = catalog::published(capture.session()?, &publication)?.into_iter().rev();
        let is_unread =
            |(name, oid): &(TableName, Oid)| capture.config.includes(name) && !capture.progress.is_read(name, *oid);
        let tables: Vec<_> = published.filter(is_unread).collect();
        if tables.is_empty() {
            return Ok(None);
        }
        let mut connection = Connection::open(&capture.config.connection(), Protocol::Replication)?;
        let slot = format!("millrace_snapshot_{:016x}", millrace::random());
        connection.send(&format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT"))?;
        Ok(Some(Self { connection, slot, checked: Instant::now(), tables }))
    }

    /// Checks from time to time that the server still creates the slot. The wait has no limit, so silence means nothing.
    fn check(&mut self, capture: &mut Capture) -> Result<(), Error> {
        if self.checked.elapsed() < CHECK_INTERVAL {
            return Ok(());
        }
        self.checked = Instant::now();
        let query = "SELECT FROM pg_replication_slots WHERE slot_name = $1";
        if capture.session()?.query(query, &[&self.slot])?.rows.is_empty() {
            return Err(Error::retriable(format!("the temporary replication slot {} has disappeared", self.slot)));
        }
        millrace::log(Level::Warn, "the snapshot waits for running transactions; see pg_stat_activity");
        Ok(())
    }

    /// Returns the snapshot if the server exports it before `deadline`.
    pub fn poll(&mut self, capture: &mut Capture, deadline: Instant) -> Result<Option<Snapshot>, Error> {
        let about = |error| Error::from(error).about("creating a temporary replication slot for the snapshot");
        // The first message of the response only describes the columns of its row.
        if self.connection.receive_until(deadline).map_err(about)?.is_none() {
            return self.check(capture).map(|()| None);
        }
        let slot = self.connection.finish().map_err(about)?.first();
        // Without `row_security`, a policy that hides rows causes an error. The timeout ends the deadlock with a statement that
        // waits for the lock of one reader and blocks the next.
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {}; SET row_security = off;
            SET lock_timeout = '30s'; SET statement_timeout = 0; SET idle_in_transaction_session_timeout = 0; SET enable_sort = off",
            sql::literal(&slot.get::<String>(2)?)
        );
        let mut readers = Vec::new();
        for _ in 0..capture.config.snapshot_max_threads {
            let mut reader = Connection::open(&capture.config.connection(), Protocol::Sql)?;
            reader.execute(&begin)?;
            readers.push(reader);
        }
        let origin = Origin { lsn: slot.get(1)?, xid: None, time: millrace::now() };
        Ok(Some(Snapshot { origin, readers, tables: std::mem::take(&mut self.tables), scan: None }))
    }
}

/// Sessions that see exactly the transactions that commit before a position.
pub struct Snapshot {
    origin: Origin,
    readers: Vec<Connection>,
    /// The tables that are left. The last one is next.
    tables: Vec<(TableName, Oid)>,
    scan: Option<Scan>,
}

impl Snapshot {
    pub const fn lsn(&self) -> Lsn {
        self.origin.lsn
    }

    /// Adds rows. The stream must be at [`Self::lsn`]. Returns true if all tables are read.
    pub fn poll(&mut self, capture: &mut Capture, deadline: Instant, polled: &mut Polled) -> Result<bool, Error> {
        capture.writer.set_origin(self.origin);
        if self.scan.is_none() {
            let Some((name, oid)) = self.tables.pop() else { return Ok(true) };
            let scan = Scan::begin(&name, oid, &mut self.readers, capture, polled);
            self.scan = Some(scan.map_err(|error| error.about(format!("the snapshot of {name}")))?);
        }
        if let Some(scan) = &mut self.scan {
            let is_read = scan.poll(&mut self.readers, capture, deadline, polled);
            if is_read.map_err(|error| error.about(format!("the snapshot of {}", scan.name)))? {
                self.scan = None;
            }
        }
        Ok(false)
    }
}
