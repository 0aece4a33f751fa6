//! Captures the changes of PostgreSQL tables. The README states the guarantee and explains the rounds of a snapshot.
//!
//! ```text
//!            a table is unread                 the snapshot is at L           the stream is at L
//! Planning ────────────────────▶ Exporting ─────────────────────▶ CatchingUp ───────────────────▶ Reading ──▶ Planning
//!    └─────▶ Streaming ──▶ Planning, when a table is new or its topic no longer agrees with it
//! ```
//!
//! Invariants:
//! - A poll that returns events also returns the offsets after them.
//! - The server learns a position only after the broker has stored it.
//! - A table returns to the publication only after the broker has stored that its topic has a gap.
//! - The definitions in the offsets only move forward in time: during a round, they are compared with its snapshot alone.

mod catalog;
mod change;
mod config;
mod debezium;
mod definition;
mod description;
mod domain;
mod drift;
mod event;
mod format;
mod membership;
mod omission;
mod order;
mod progress;
mod publication;
mod relation;
mod replication;
mod retrofit;
mod rewrite;
mod scan;
mod schema;
mod server;
mod session;
mod setup;
mod snapshot;
mod stream;
mod table;
mod typed;
mod types;
mod watch;

use catalog::Catalog;
use config::{Config, SnapshotMode};
use description::Table;
use event::EventWriter;
use millrace::connector::{Access, Description, Error, Field, Offsets, Polled, Problem, Source, Task, Translation};
use postgres_client::Connection;
use progress::{Lsn, Progress, StreamOffset};
use retrofit::Retrofit;
use session::Session;
use snapshot::{Export, Snapshot};
use std::rc::Rc;
use std::time::{Duration, Instant};
use stream::Stream;
use watch::Watch;

/// The longest wait of a poll. The stream must report to the server in between.
const LONGEST_WAIT: Duration = Duration::from_secs(1);

/// The state that all phases share.
struct Capture {
    config: Config,
    progress: Progress,
    writer: EventWriter,
    /// The position up to which the server may discard its log, by the offset that the broker has stored.
    stored: Lsn,
    /// The position of the last events, while the horizon holds its confirmation back. A synchronous commit may wait for that.
    unconfirmed: Option<Lsn>,
    /// The time of the last offset. `None` makes the next poll return one.
    last_save: Option<Instant>,
    session: Session,
    watch: Watch,
    retrofit: Retrofit,
    /// Counts the changes of the tables' offsets after which the stream must decide anew what it leaves out.
    revision: u64,
}

impl Capture {
    /// Returns a session for queries beside the stream.
    fn session(&mut self) -> Result<&mut Connection, Error> {
        self.session.get(&self.config)
    }

    /// Returns true if a published table needs a round.
    fn is_unread(&self, table: &Table) -> bool {
        let is_new = || self.progress.table(&table.name).is_some_and(|offset| offset.is_new);
        !self.progress.is_read(&table.name, table.oid)
            && (self.config.snapshot_mode != SnapshotMode::NoData || is_new())
    }

    fn needs_round(&self) -> bool {
        self.watch.catalog.published().any(|table| self.is_unread(table))
    }

    /// Adds the offsets to a poll. Without events, the position is saved only as a heartbeat.
    fn save(&mut self, polled: &mut Polled) {
        let interval = Duration::from_millis(self.config.heartbeat_interval_ms);
        if !polled.is_empty() {
            self.unconfirmed = Some(self.progress.stream.position.lsn);
        }
        let can_confirm = self.unconfirmed.take_if(|lsn| *lsn <= self.progress.stream.confirmable()).is_some();
        if !polled.is_empty()
            || can_confirm
            || self.progress.is_urgent()
            || self.last_save.is_none_or(|time| time.elapsed() >= interval)
        {
            self.progress.save(polled);
            self.last_save = Some(Instant::now());
        }
    }
}

enum Phase {
    /// Waits until the broker has stored the offsets that a change of the publications needs.
    Storing,
    Planning,
    Exporting(Export),
    CatchingUp(Stream, Box<Snapshot>),
    Reading(Box<Snapshot>),
    Streaming(Stream),
}

impl Phase {
    /// Does the work of one poll, and returns the phase for the next.
    fn poll(self, capture: &mut Capture, deadline: Instant, polled: &mut Polled) -> Result<Self, Error> {
        if capture.watch.is_due() {
            match self {
                Self::Storing | Self::Planning => {}
                Self::Streaming(_) => watch::check(capture)?,
                Self::Exporting(_) | Self::CatchingUp(..) | Self::Reading(_) => watch::look(capture)?,
            }
        }
        Ok(match self {
            Self::Storing => Self::Storing,
            Self::Planning => {
                watch::check(capture)?;
                match capture.needs_round() {
                    true => Self::Exporting(Export::begin(capture)?),
                    false => Self::Streaming(Stream::start(capture, None)?),
                }
            }
            Self::Exporting(mut export) => match export.poll(capture, deadline)? {
                Some(snapshot) => Self::CatchingUp(Stream::start(capture, Some(snapshot.lsn()))?, Box::new(snapshot)),
                None => Self::Exporting(export),
            },
            Self::CatchingUp(mut stream, snapshot) => match stream.poll(capture, deadline, polled)? {
                true => Self::Reading(snapshot),
                false => Self::CatchingUp(stream, snapshot),
            },
            Self::Reading(mut snapshot) => match snapshot.poll(capture, deadline, polled)? {
                true => Self::Planning,
                false => Self::Reading(snapshot),
            },
            Self::Streaming(_) if retrofit::advance(capture)? => {
                capture.last_save = None;
                Self::Storing
            }
            Self::Streaming(mut stream) => match stream.poll(capture, deadline, polled)? {
                true => Self::Planning,
                false => {
                    // This tells the broker that the source has caught up. The other phases also have polls without events.
                    if polled.is_empty() {
                        polled.idle(Duration::from_millis(1));
                    }
                    Self::Streaming(stream)
                }
            },
        })
    }
}

struct PostgresCdc {
    capture: Capture,
    phase: Phase,
}

impl Source for PostgresCdc {
    type Config = Config;
    const FIELDS: &[Field] = config::FIELDS;
    const JAVA_CLASSES: &[&str] = &["io.debezium.connector.postgresql.PostgresConnector"];

    fn translate(config: &mut Translation) {
        debezium::translate(config);
    }

    fn describe(description: &mut Description) {
        description.has_structs = true;
        let server = description.address("database.hostname", "database.port");
        description.needs("database.hostname", Access::Connect(server));
        postgres_client::tls::describe(description, "database.");
    }

    fn validate(config: &Config) -> Vec<Problem> {
        config.problems()
    }

    fn open(config: Config, _: &Task, saved: &Offsets) -> Result<Self, Error> {
        let mut session = Session::default();
        let offset = setup::prepare(&config, session.get(&config)?, StreamOffset::load(&config.topic_prefix, saved)?)?;
        let stored = offset.confirmable();
        let catalog = Catalog::read_present(&config, session.get(&config)?, offset.has_inserts)?;
        let mut progress = Progress::load(&config.topic_prefix, offset, saved)?;
        progress.invalidate(|name, _| !config.includes(name));
        let (writer, watch, retrofit) = (EventWriter::default(), Watch::new(catalog), Retrofit::default());
        let mut capture = Capture {
            config,
            progress,
            writer,
            stored,
            unconfirmed: None,
            last_save: None,
            session,
            watch,
            retrofit,
            revision: 0,
        };
        let catalog = Rc::clone(&capture.watch.catalog);
        if drift::invalidate_departed(&mut capture, &catalog)? {
            return Ok(Self { capture, phase: Phase::Storing });
        }
        watch::check(&mut capture)?;
        Ok(Self { capture, phase: Phase::Planning })
    }

    fn poll(&mut self, wait: Duration, polled: &mut Polled) -> Result<(), Error> {
        self.capture.writer.begin_poll(millrace::now());
        let phase = std::mem::replace(&mut self.phase, Phase::Planning);
        self.phase = phase.poll(&mut self.capture, Instant::now() + wait.min(LONGEST_WAIT), polled)?;
        self.capture.save(polled);
        self.capture.watch.report(polled);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Error> {
        let Some(lsn) = self.capture.progress.returned().map(StreamOffset::confirmable) else { return Ok(()) };
        self.capture.stored = lsn;
        if matches!(self.phase, Phase::Storing) {
            self.phase = Phase::Planning;
        }
        if let Phase::Streaming(stream) | Phase::CatchingUp(stream, _) = &mut self.phase {
            stream.replication.confirm(lsn)?;
        }
        Ok(())
    }
}

millrace::source!(PostgresCdc);
