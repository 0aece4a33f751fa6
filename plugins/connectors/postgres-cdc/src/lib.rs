//! Captures the changes of PostgreSQL tables. The README states the guarantee and explains the rounds of a snapshot.
//!
//! ```text
//!            a table is unread                 the snapshot is at L           the stream is at L
//! Planning ────────────────────▶ Exporting ─────────────────────▶ CatchingUp ───────────────────▶ Reading ──▶ Planning
//!    └─────▶ Streaming ──▶ Planning, when a change of an unread table arrives
//! ```
//!
//! Invariants:
//! - A poll that returns events also returns the offsets after them.
//! - The server learns a position only after the broker has stored it.
//! - A table returns to the publication only after the broker has stored that its topic has a gap.

mod catalog;
mod change;
mod config;
mod event;
mod progress;
mod publication;
mod replication;
mod scan;
mod setup;
mod snapshot;
mod stream;
mod table;

use config::{Config, SnapshotMode};
use event::EventWriter;
use millrace::connector::{Error, Field, Offsets, Polled, Problem, Source, Task};
use postgres_client::{Connection, Protocol};
use progress::{Lsn, Progress, StreamOffset};
use snapshot::{Export, Snapshot};
use std::time::{Duration, Instant};
use stream::Stream;

/// The longest wait of a poll. The stream must report to the server in between.
const LONGEST_WAIT: Duration = Duration::from_secs(1);
/// The time after which an unused session is replaced, because the server or a firewall may have ended it.
const SESSION_LIFE: Duration = Duration::from_secs(10);

/// The state that all phases share.
struct Capture {
    config: Config,
    progress: Progress,
    writer: EventWriter,
    /// The position that the broker has stored, or at which the slot was found.
    stored: Lsn,
    /// The time of the last offset. `None` makes the next poll return one.
    last_save: Option<Instant>,
    /// An ordinary session, and the time of its last use.
    session: Option<(Connection, Instant)>,
}

impl Capture {
    /// Returns a session for queries beside the stream.
    fn session(&mut self) -> Result<&mut Connection, Error> {
        let connection = match self.session.take() {
            Some((connection, used)) if used.elapsed() < SESSION_LIFE => connection,
            _ => Connection::open(&self.config.connection(), Protocol::Sql)?,
        };
        Ok(&mut self.session.insert((connection, Instant::now())).0)
    }

    /// Adds the offsets to a poll. Without events, the position is saved only as a heartbeat.
    fn save(&mut self, polled: &mut Polled) {
        let interval = Duration::from_millis(self.config.heartbeat_interval_ms);
        if !polled.is_empty()
            || self.progress.is_urgent()
            || self.last_save.is_none_or(|time| time.elapsed() >= interval)
        {
            self.progress.save(polled);
            self.last_save = Some(Instant::now());
        }
    }
}

enum Phase {
    /// Waits until the broker has stored the offsets of the tables that have left the publication.
    Invalidating,
    Planning,
    Exporting(Export),
    CatchingUp(Stream, Box<Snapshot>),
    Reading(Box<Snapshot>),
    Streaming(Stream),
}

impl Phase {
    /// Does the work of one poll, and returns the phase for the next.
    fn poll(self, capture: &mut Capture, deadline: Instant, polled: &mut Polled) -> Result<Self, Error> {
        Ok(match self {
            Self::Invalidating => Self::Invalidating,
            Self::Planning => {
                let wants_rows = capture.config.snapshot_mode == SnapshotMode::Initial;
                match if wants_rows { Export::begin(capture)? } else { None } {
                    Some(export) => Self::Exporting(export),
                    None => Self::Streaming(Stream::start(capture, None)?),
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
            Self::Streaming(mut stream) => match stream.poll(capture, deadline, polled)? {
                true => Self::Planning,
                false => Self::Streaming(stream),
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

    fn validate(config: &Config) -> Vec<Problem> {
        config.problems()
    }

    fn open(config: Config, _: &Task, saved: &Offsets) -> Result<Self, Error> {
        let mut session = Connection::open(&config.connection(), Protocol::Sql)?;
        let offset = setup::prepare(&config, &mut session, StreamOffset::load(&config.topic_prefix, saved)?)?;
        let stored = offset.position.lsn;
        let mut progress = Progress::load(&config.topic_prefix, offset, saved)?;
        progress.invalidate(|name, _| !config.includes(name));
        let phase = if publication::invalidate_missing(&config, &mut session, &mut progress)? {
            Phase::Invalidating
        } else {
            publication::align(&config, &mut session)?;
            Phase::Planning
        };
        let (writer, session) = (EventWriter::default(), Some((session, Instant::now())));
        Ok(Self { capture: Capture { config, progress, writer, stored, last_save: None, session }, phase })
    }

    fn poll(&mut self, wait: Duration, polled: &mut Polled) -> Result<(), Error> {
        self.capture.writer.set_time(millrace::now());
        let phase = std::mem::replace(&mut self.phase, Phase::Planning);
        self.phase = phase.poll(&mut self.capture, Instant::now() + wait.min(LONGEST_WAIT), polled)?;
        self.capture.save(polled);
        Ok(())
    }

    fn commit(&mut self) -> Result<(), Error> {
        let Some(position) = self.capture.progress.returned() else { return Ok(()) };
        self.capture.stored = position.lsn;
        if matches!(self.phase, Phase::Invalidating) {
            let config = &self.capture.config;
            publication::align(config, &mut Connection::open(&config.connection(), Protocol::Sql)?)?;
            self.phase = Phase::Planning;
        }
        if let Phase::Streaming(stream) | Phase::CatchingUp(stream, _) = &mut self.phase {
            stream.replication.confirm(position.lsn)?;
        }
        Ok(())
    }
}

millrace::source!(PostgresCdc);
