//! Finds the events that may put a second row under a key.
//!
//! With a deferrable key, `UPDATE t SET id = id + 1` makes Debezium send a new row 2 before the deletion of the old row 2. An upsert and a
//! deletion would lose both. The same events are harmless if the key was free, so such a row is inserted, which fails only if it was not.

use crate::change::{Action, Changes};
use crate::config::ValueFormat;
use crate::record::{Operation, Parsed};
use millrace::{Batch, Record};
use std::collections::BTreeMap;

/// The headers of the deletion and of the creation that a changed key gives.
pub const NEW_KEY: &str = "__debezium.newkey";
const OLD_KEY: &str = "__debezium.oldkey";

/// Turns each upsert into an insertion if the next change of its key may delete another row. `departures` has the indexes of the
/// records that can be such a deletion, in ascending order.
pub fn forbid(changes: &mut Changes<'_>, departures: &[usize], key: &[usize], batch: Batch<'_>) {
    if departures.is_empty() {
        return;
    }
    let (records, mut next, mut found): (Vec<_>, _, _) = (batch.records().collect(), BTreeMap::new(), Vec::new());
    for (place, change) in changes.list.iter().enumerate().rev() {
        let key: Vec<_> = changes.texts(change, key).collect();
        if departures.binary_search(&change.record).is_ok() {
            next.insert(key, change.record);
        } else if let Some(departure) = next.remove(&key).filter(|_| change.action == Action::Upsert) {
            let pair = records.get(change.record).zip(records.get(departure));
            found.extend(pair.filter(|(arrival, departure)| may_overlap(**arrival, **departure)).map(|_| place));
        }
    }
    for place in found {
        changes.list.get_mut(place).into_iter().for_each(|change| change.action = Action::Insert);
    }
}

fn may_overlap(arrival: Record<'_>, departure: Record<'_>) -> bool {
    let (mut new, mut old) = (Parsed::default(), Parsed::default());
    let is_creation = new.parse(None, arrival.value(), ValueFormat::Debezium) == Ok(Operation::Create) && !new.is_read;
    if !is_creation || old.parse(None, departure.value(), ValueFormat::Debezium).is_err() {
        return false;
    }
    // Without a replica identity FULL, Debezium writes null for the columns outside the key.
    let is_other_row = old.before.iter().any(|field| !field.1.is_null() && !new.after.contains(field));
    let transaction = new.source("txId");
    !transaction.is_null() && transaction == old.source("txId") && (is_other_row || arrival.header(OLD_KEY).is_some())
}
