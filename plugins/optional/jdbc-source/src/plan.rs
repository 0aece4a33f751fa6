//! Writes the query of a table for one round.

use crate::catalog::Table;
use crate::column::{Column, Kind};
use crate::config::{Config, Mode, OpenTransactions};
use crate::position::Position;
use crate::session::Session;
use crate::time::{self, Zone};
use millrace::connector::{Error, Offsets, Polled};

/// A server takes the time of a statement a moment before others can see that statement.
const GRACE_MICROS: i64 = 250_000;

/// A query that returns the columns of a table, then the timestamp and the number of the position, and then the doubles of `floats`.
pub struct Plan {
    pub table: Table,
    pub query: String,
    /// The zone of the position's timestamp.
    pub zone: Zone,
    /// The columns of MySQL's type `float`, whose text has only six digits.
    pub floats: Vec<String>,
}

pub struct Planner<'p> {
    config: &'p Config,
    session: &'p mut Session,
    offsets: &'p Offsets,
    /// The server's time at the beginning of the round, in Unix microseconds.
    now: i64,
}

/// Finds a column that the config names. It may have another case, or the alias of a table in the query before it.
fn find<'c>(columns: &'c [Column], name: &str, setting: &str) -> Result<&'c Column, Error> {
    let short = name.rsplit('.').next().unwrap_or(name);
    let found = columns
        .iter()
        .find(|it| it.name == name)
        .or_else(|| columns.iter().find(|it| it.name.eq_ignore_ascii_case(short)));
    found.ok_or_else(|| Error::fatal(format!("it has no column {name}; correct `{setting}`, or leave the table out")))
}

impl<'p> Planner<'p> {
    pub fn new(config: &'p Config, session: &'p mut Session, offsets: &'p Offsets) -> Result<Self, Error> {
        let now = session.value("SELECT CURRENT_TIMESTAMP(6)")?.as_deref().and_then(time::parse);
        let now = Zone::UTC.micros(now.ok_or_else(|| Error::retriable("the server has not told its time"))?);
        Ok(Self { config, session, offsets, now })
    }

    /// Returns `None` if the table has no new rows.
    pub fn plan(&mut self, table: &Table, polled: &mut Polled) -> Result<Option<Plan>, Error> {
        let config = self.config;
        let columns = self.session.columns(&table.source)?;
        let (timestamp, zone) = match config.mode.has_timestamp() {
            true => self.timestamp(table, &columns)?,
            false => ("NULL".into(), Zone::UTC),
        };
        let number = if config.mode.has_number() { self.number(table, &columns)? } else { "NULL".into() };
        let after = match self.offsets.get(&table.partition) {
            Some(offset) => Position::from_offset(offset, &zone),
            None => self.initial(table, &zone, polled),
        };
        let after_time = after.timestamp.as_deref().map(|text| self.session.literal(text));
        let after_number = after.number.as_deref().filter(|_| config.mode.has_number()).map(checked).transpose()?;

        let selection = match config.mode {
            Mode::Bulk => String::new(),
            Mode::Incrementing => {
                let lower = after_number.map_or_else(|| "IS NOT NULL".into(), |it| format!("> {it}"));
                let highest = format!("SELECT MAX({number}) FROM {} WHERE {number} {lower}", table.source);
                let Some(highest) = self.session.value(&highest)? else { return Ok(None) };
                format!("WHERE {number} {lower} AND {number} <= {} ORDER BY {number}", checked(&highest)?)
            }
            Mode::Timestamp | Mode::Both => {
                let lower = match (after_time, after_number) {
                    (Some(time), Some(it)) => {
                        format!("AND {timestamp} >= {time} AND ({timestamp} > {time} OR {number} > {it})")
                    }
                    (Some(time), None) => format!("AND {timestamp} > {time}"),
                    (None, _) => String::new(),
                };
                let then_number = if config.mode == Mode::Both { format!(", {number}") } else { String::new() };
                format!("WHERE {timestamp} < {} {lower} ORDER BY {timestamp}{then_number}", self.time_limit(&zone)?)
            }
        };
        let floats = columns.into_iter().filter(|column| column.kind == Kind::Float && !self.session.is_postgres());
        let floats: Vec<_> = floats.map(|column| column.name).collect();
        let doubles: String = floats.iter().map(|name| format!(", {} + 0e0", self.quoted(name))).collect();
        let query = format!(
            "SELECT q.*, {timestamp} AS millrace_timestamp, {number} AS millrace_number{doubles} FROM {} {selection} {}",
            table.source, config.query_suffix
        );
        Ok(Some(Plan { table: table.clone(), query, zone, floats }))
    }

    fn quoted(&self, column: &str) -> String {
        format!("q.{}", self.session.identifier(column))
    }

    /// Returns the expression for the timestamp of a row, and its zone.
    fn timestamp(&mut self, table: &Table, columns: &[Column]) -> Result<(String, Zone), Error> {
        let found = table.timestamp_columns.iter().map(|name| find(columns, name, "timestamp.column.name"));
        let found = found.collect::<Result<Vec<_>, _>>()?;
        if let Some(column) = found.iter().find(|column| !matches!(column.kind, Kind::Local | Kind::Instant)) {
            return Err(Error::fatal(format!(
                "the column {} is no timestamp; correct `timestamp.column.name`",
                column.name
            )));
        }
        let zone = match found.iter().filter(|column| column.kind == Kind::Local).count() {
            0 => Zone::UTC,
            count if count < found.len() && self.config.db_timezone.is_set() => {
                let way_out = "name columns of one type in `timestamp.column.name`";
                return Err(Error::fatal(format!("only some of its timestamps have a zone; {way_out}")));
            }
            _ => self.local_zone()?,
        };
        let names: Vec<_> = found.iter().map(|column| self.quoted(&column.name)).collect();
        match names.as_slice() {
            [] => Err(Error::fatal("no pattern of `timestamp.columns.mapping` matches it; add one")),
            [only] => Ok((only.clone(), zone)),
            _ => Ok((format!("COALESCE({})", names.join(", ")), zone)),
        }
    }

    /// Returns `db.timezone`. If the writers' clocks are behind that, their rows seem old when they are not even committed.
    fn local_zone(&mut self) -> Result<Zone, Error> {
        let Config { db_timezone, open_transactions, .. } = self.config;
        let is_behind = match self.session.is_postgres() {
            true => {
                "SELECT 1 FROM pg_settings WHERE name = 'TimeZone' AND now() AT TIME ZONE reset_val < now() AT TIME ZONE 'UTC'"
            }
            false => "SELECT 1 FROM DUAL WHERE CONVERT_TZ(NOW(), '+00:00', @@global.time_zone) < NOW()",
        };
        if !db_timezone.is_set()
            && *open_transactions == OpenTransactions::Wait
            && self.session.value(is_behind)?.is_some()
        {
            let cause =
                "its timestamps have no zone, and the server's default zone is behind UTC, so rows could be skipped";
            return Err(Error::fatal(format!("{cause}; set `db.timezone` to the zone in which they are written")));
        }
        Ok(db_timezone.clone())
    }

    fn number(&self, table: &Table, columns: &[Column]) -> Result<String, Error> {
        const SETTING: &str = "incrementing.column.name";
        let name =
            table.number_column.as_ref().ok_or_else(|| Error::fatal(format!("it has no counter; set `{SETTING}`")))?;
        let column = find(columns, name, SETTING)?;
        if !column.is_whole_number() {
            return Err(Error::fatal(format!("the column {name} has no whole numbers; correct `{SETTING}`")));
        }
        Ok(self.quoted(&column.name))
    }

    /// Returns the position of a table that has no offset.
    fn initial(&self, table: &Table, zone: &Zone, polled: &mut Polled) -> Position {
        const NOW: i64 = -1;
        let Config { mode, timestamp_initial, incrementing_initial, .. } = *self.config;
        let micros = timestamp_initial.map(|millis| if millis == NOW { self.now } else { millis.saturating_mul(1000) });
        let position = Position {
            timestamp: micros.and_then(|micros| zone.local(micros)).map(time::format),
            number: incrementing_initial.or((mode == Mode::Both).then_some(i64::MIN)).map(|number| number.to_string()),
        };
        // After a restart, now would be later.
        if timestamp_initial == Some(NOW) && mode.has_timestamp() {
            polled.offset(&table.partition, &position.to_offset(zone));
        }
        position
    }

    /// Returns a constant that is not after the timestamp of any later change. A column may cut the fraction of a second off.
    fn time_limit(&self, zone: &Zone) -> Result<String, Error> {
        let micros = self.now - GRACE_MICROS - i64::from(self.config.timestamp_delay_interval_ms) * 1000;
        let limit = zone.earliest_from(micros - micros.rem_euclid(1_000_000));
        Ok(self
            .session
            .literal(&time::format(limit.ok_or_else(|| Error::retriable("the server's time is out of range"))?)))
    }
}

/// Returns the text of a whole number as a constant.
fn checked(number: &str) -> Result<i128, Error> {
    let reason =
        || format!("its incrementing column or its offset has {number:.40}, which is no whole number; correct that");
    number.parse().map_err(|_| Error::fatal(reason()))
}
