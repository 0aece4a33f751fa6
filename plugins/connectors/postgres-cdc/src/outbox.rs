//! Passes records to the broker, and marks each one that is not the last of its transaction in its topic.
//!
//! Only the next change of a table, or the commit, shows whether a change was its last. So the records of one change wait for
//! each table. The offset lists these changes, and a new stream takes them from the server again.

use crate::format::{Schemas, TableFormat};
use crate::table::Oid;
use millrace::connector::{Polled, SourceRecord};
use postgres_client::{KEY_SCHEMA, VALUE_SCHEMA};
use std::collections::BTreeMap;
use std::rc::Rc;

pub type Header<'a> = (&'a str, Option<&'a [u8]>);

const UNFINISHED: &str = "__millrace.unfinished";
const IN_TRANSACTION: Header<'static> = (UNFINISHED, Some(b"transaction"));
/// While a table is being read, its topic is no state of it, also between transactions.
const IN_SNAPSHOT: Header<'static> = (UNFINISHED, Some(b"snapshot"));
/// It says that fields which earlier events lack are new columns. For a renamed one, the table would be read again.
const NOT_RENAMED: Header<'static> = ("__millrace.not-renamed", Some(b"true"));

/// What the next records belong to.
#[derive(Clone, Copy, Debug, Default)]
pub enum Cause {
    /// A snapshot that has further records for the table.
    Snapshot,
    #[default]
    EndOfSnapshot,
    Change {
        table: Oid,
        /// Its number in its transaction.
        number: u64,
        is_being_read: bool,
        /// Whether the table can have other columns than before, none of which was renamed.
        has_checked_columns: bool,
    },
}

/// A record with what the broker needs for it.
#[derive(Clone, Copy)]
struct Addressed<'a> {
    topic: &'a str,
    record: SourceRecord<'a>,
    schemas: Option<&'a Schemas>,
    /// The reason why a value does not fit its schema.
    misfit: Option<&'a str>,
}

#[derive(Debug)]
struct HeldRecord {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<Vec<u8>>)>,
    partition: Option<u32>,
    schemas: Option<Schemas>,
    misfit: Option<String>,
}

/// The records of a table's last change.
#[derive(Debug)]
struct HeldChange {
    number: u64,
    is_being_read: bool,
    topic: String,
    records: Vec<HeldRecord>,
}

#[derive(Debug, Default)]
pub struct Outbox {
    pub cause: Cause,
    held: BTreeMap<Oid, HeldChange>,
    /// The schemas that the broker knows for the topics of this poll.
    announced: BTreeMap<String, Schemas>,
}

impl Outbox {
    pub fn begin_poll(&mut self) {
        self.announced.clear();
    }

    /// Forgets the changes that wait, because the next stream has them again.
    pub fn begin_stream(&mut self) {
        self.held.clear();
    }

    /// Returns true if the records of this change wait.
    pub fn holds(&self, table: Oid, number: u64) -> bool {
        self.held.get(&table).is_some_and(|change| change.number == number)
    }

    pub fn push(
        &mut self,
        format: &TableFormat,
        record: SourceRecord<'_>,
        misfit: Option<String>,
        polled: &mut Polled,
    ) {
        let schemas = (record.value.is_some() && format.is_typed.contains(&true)).then(|| format.schemas());
        let Cause::Change { table, number, is_being_read, has_checked_columns } = self.cause else {
            let mark = matches!(self.cause, Cause::Snapshot).then_some(IN_SNAPSHOT);
            let (schemas, misfit) = (schemas.as_ref(), misfit.as_deref());
            return self.send(Addressed { topic: &format.topic, record, schemas, misfit }, mark, polled);
        };
        if !self.holds(table, number) {
            let change = HeldChange { number, is_being_read, topic: format.topic.clone(), records: Vec::new() };
            if let Some(earlier) = self.held.insert(table, change) {
                // A renamed table continues in another topic.
                self.release(&earlier, earlier.topic != format.topic, polled);
            }
        }
        let owned = |(name, value): &Header<'_>| ((*name).to_owned(), value.map(<[u8]>::to_vec));
        let assurance = (has_checked_columns && schemas.is_some()).then_some(&NOT_RENAMED);
        let record = HeldRecord {
            key: record.key.map(<[u8]>::to_vec),
            value: record.value.map(<[u8]>::to_vec),
            headers: record.headers.iter().chain(assurance).map(owned).collect(),
            partition: record.partition,
            schemas,
            misfit,
        };
        if let Some(change) = self.held.get_mut(&table) {
            change.records.push(record);
        }
    }

    /// Sends the last changes of a transaction, in their order.
    pub fn commit(&mut self, polled: &mut Polled) {
        let mut changes: Vec<_> = std::mem::take(&mut self.held).into_values().collect();
        changes.sort_by_key(|change| change.number);
        for change in &changes {
            self.release(change, true, polled);
        }
    }

    fn release(&mut self, change: &HeldChange, is_last: bool, polled: &mut Polled) {
        for (index, held) in change.records.iter().enumerate() {
            let is_end = is_last && index + 1 == change.records.len();
            let mark = if change.is_being_read { Some(IN_SNAPSHOT) } else { (!is_end).then_some(IN_TRANSACTION) };
            let headers: Vec<_> = held.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
            let record = SourceRecord {
                key: held.key.as_deref(),
                value: held.value.as_deref(),
                headers: &headers,
                partition: held.partition,
                timestamp: None,
            };
            let (schemas, misfit) = (held.schemas.as_ref(), held.misfit.as_deref());
            self.send(Addressed { topic: &change.topic, record, schemas, misfit }, mark, polled);
        }
    }

    fn send(&mut self, addressed: Addressed<'_>, mark: Option<Header<'static>>, polled: &mut Polled) {
        let Addressed { topic, record, schemas, misfit } = addressed;
        let mut headers = Vec::new();
        let is_announced = |schemas| self.announced.get(topic).is_some_and(|known| Rc::ptr_eq(known, schemas));
        if let Some(schemas) = schemas.filter(|schemas| !is_announced(schemas)) {
            let [key, value] = &**schemas;
            headers.extend([(KEY_SCHEMA, Some(key.as_bytes())), (VALUE_SCHEMA, Some(value.as_bytes()))]);
            self.announced.insert(topic.to_owned(), Rc::clone(schemas));
        }
        headers.extend(record.headers.iter().copied().chain(mark));
        let record = SourceRecord { headers: &headers, ..record };
        match misfit {
            Some(misfit) => polled.reject(topic, record, misfit),
            None => polled.push(topic, record),
        }
    }
}
