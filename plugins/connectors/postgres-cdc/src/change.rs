//! Turns the changes of one table into events.

use crate::config::SnapshotMode;
use crate::event::{Cell, Event, NoRow, Operation, TableFormat};
use crate::table::{Column, Oid, TableName};
use crate::{Capture, catalog};
use millrace::connector::{Error, Polled};
use pg_walstream::{ColumnData, ColumnInfo, TupleData};
use postgres_client::{Connection, PostgresError, Row, sql};
use std::time::{Duration, Instant};

/// The row before a change.
#[derive(Clone, Copy)]
pub struct OldRow<'a> {
    pub tuple: &'a TupleData,
    /// False if it has only the key.
    pub is_whole: bool,
}

/// A table as the last message `Relation` describes it.
pub struct StreamedTable {
    name: TableName,
    columns: Vec<Column>,
    format: TableFormat,
}

fn cell(data: &ColumnData) -> Cell<'_> {
    match data.data_type {
        b'n' => Cell::Null,
        b'u' => Cell::Unchanged,
        _ => Cell::Text(data.as_bytes()),
    }
}

impl StreamedTable {
    pub fn new(
        name: TableName,
        oid: Oid,
        identity: u8,
        columns: &[ColumnInfo],
        capture: &mut Capture,
    ) -> Result<Self, Error> {
        // With the identity FULL the server marks all columns, and with NOTHING none.
        let key = match identity {
            b'f' | b'n' if catalog::exists(capture.session()?, oid)? => catalog::key(capture.session()?, oid)?,
            b'f' | b'n' => capture.progress.table(&name).map(|offset| offset.key.clone()).unwrap_or_default(),
            _ => columns.iter().filter(|it| it.is_key()).map(|it| (it.name.to_string(), it.type_id)).collect(),
        };
        let has_key = key.iter().all(|(name, _)| columns.iter().any(|column| *column.name == *name));
        let column = |column: &ColumnInfo| Column {
            name: column.name.to_string(),
            type_id: column.type_id,
            is_key: has_key && key.iter().any(|(name, _)| *column.name == *name),
        };
        let columns: Vec<_> = columns.iter().map(column).collect();
        Ok(Self { format: TableFormat::new(&capture.config, &name, &columns), name, columns })
    }

    pub fn insert(&self, new: &TupleData, capture: &mut Capture, polled: &mut Polled) -> Result<(), Error> {
        self.check_width(new)?;
        capture.writer.push(&self.format, Event::new_row(Operation::Create, new.columns.iter().map(cell)), polled);
        Ok(())
    }

    pub fn delete(&self, old: OldRow<'_>, capture: &mut Capture, polled: &mut Polled) -> Result<(), Error> {
        self.check_width(old.tuple)?;
        self.push_deletion(old, &[], capture, polled);
        Ok(())
    }

    pub fn truncate(&self, capture: &mut Capture, polled: &mut Polled) {
        capture.writer.push(&self.format, Event::TRUNCATE, polled);
    }

    pub fn update(
        &self,
        (old, new): (Option<OldRow<'_>>, &TupleData),
        xid: u32,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        [new].into_iter().chain(old.map(|old| old.tuple)).try_for_each(|tuple| self.check_width(tuple))?;
        let after = new.columns.iter().enumerate().map(|(index, data)| {
            match (cell(data), old.and_then(|old| old.tuple.columns.get(index)).map(cell)) {
                (Cell::Unchanged, Some(known @ Cell::Text(_))) => known,
                (value, _) => value,
            }
        });
        let has_other_key = |old: &OldRow<'_>| {
            let mut pairs = self.columns.iter().zip(self.before(*old).zip(after.clone()));
            pairs.any(|(column, (before, after))| column.is_key && before != after)
        };
        if let Some(old) = old.filter(has_other_key) {
            return self.change_key(old, after.collect(), xid, capture, polled);
        }
        let before = old.map(|old| self.before(old));
        let event = Event { operation: Operation::Update, before, after: Some(after), headers: &[] };
        capture.writer.push(&self.format, event, polled);
        Ok(())
    }

    fn change_key(
        &self,
        old: OldRow<'_>,
        after: Vec<Cell<'_>>,
        xid: u32,
        capture: &mut Capture,
        polled: &mut Polled,
    ) -> Result<(), Error> {
        // A consumer cannot take an unchanged value from the old key, which may be in another partition.
        let current = match after.contains(&Cell::Unchanged) {
            true => self.read_unchanged(&after, xid, capture).map_err(|error| error.about(&self.name))?,
            false => Row::default(),
        };
        let after = after.iter().enumerate().map(|(index, value)| match (value, current.0.get(index)) {
            (Cell::Unchanged, Some(text)) => text.as_ref().map_or(Cell::Null, |text| Cell::Text(text.as_bytes())),
            _ => *value,
        });
        let (old_key, new_key) = (self.format.key(self.before(old)), self.format.key(after.clone()));
        self.push_deletion(old, &[("__debezium.newkey", Some(&new_key))], capture, polled);
        let headers = &[("__debezium.oldkey", Some(old_key.as_slice()))];
        capture.writer.push(&self.format, Event { headers, ..Event::new_row(Operation::Create, after) }, polled);
        Ok(())
    }

    /// Returns the present values of the unchanged columns of a row, or no columns if the row is gone.
    fn read_unchanged(&self, row: &[Cell<'_>], xid: u32, capture: &mut Capture) -> Result<Row, Error> {
        let (mut selected, mut conditions) = (Vec::new(), Vec::new());
        for (column, value) in self.columns.iter().zip(row) {
            let name = sql::identifier(&column.name);
            if let (true, Cell::Text(text)) = (column.is_key, value) {
                conditions.push(format!("{name} = {}", sql::literal(&String::from_utf8_lossy(text))));
            }
            selected.push(if *value == Cell::Unchanged { name } else { "NULL".to_owned() });
        }
        let query =
            format!("SELECT {} FROM {} WHERE {}", sql::list(selected), self.name.quoted(), conditions.join(" AND "));
        let is_complete = capture.config.snapshot_mode == SnapshotMode::Initial;
        let session = capture.session()?;
        wait_until_visible(session, xid)?;
        // A row that a policy hides must not count as gone.
        session.execute("SET row_security = off")?;
        match session.execute(&query) {
            Err(error) if is_complete && error.has_code(&["42703"]) => Err(Error::fatal(
                "a row has changed its key, and its large values cannot be read, because a column was dropped or renamed since; \
                 to read the table again, stop the connector, set the `oid` in the table's offset to 0, and resume it",
            )),
            Err(error) if error.has_code(&["42P01", "42703"]) => Ok(Row::default()),
            response => Ok(response?.first()),
        }
    }

    fn push_deletion(
        &self,
        old: OldRow<'_>,
        headers: &[(&str, Option<&[u8]>)],
        capture: &mut Capture,
        polled: &mut Polled,
    ) {
        let event =
            Event { operation: Operation::Delete, before: Some(self.before(old)), after: None::<NoRow>, headers };
        capture.writer.push(&self.format, event, polled);
        if capture.config.tombstones_on_delete {
            capture.writer.push_tombstone(&self.format, polled);
        }
    }

    fn before<'a>(&'a self, old: OldRow<'a>) -> impl Iterator<Item = Cell<'a>> + Clone {
        let pairs = self.columns.iter().zip(&old.tuple.columns);
        pairs.map(move |(column, data)| if old.is_whole || column.is_key { cell(data) } else { Cell::Absent })
    }

    fn check_width(&self, tuple: &TupleData) -> Result<(), PostgresError> {
        if tuple.columns.len() == self.columns.len() {
            return Ok(());
        }
        Err(PostgresError::malformed(format!("a row of {} with a wrong number of columns", self.name)))
    }
}

/// Waits for the end of a transaction. The stream can have its commit before other sessions see it.
pub fn wait_until_visible(session: &mut Connection, xid: u32) -> Result<(), PostgresError> {
    let (began, query) =
        (Instant::now(), "SELECT FROM pg_locks WHERE transactionid = $1::xid AND mode = 'ExclusiveLock'");
    while !session.query(query, &[&xid.to_string()])?.rows.is_empty() {
        session.check_silence(began)?;
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
