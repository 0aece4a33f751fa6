//! A log of events, and the rows that a table must have after them.

use super::bench::Machine;
use crate::{Progress, Table, TableError, TopicProgress};
use millrace_iceberg_format::{Cell, Changes, Field, FieldId, Operation, Rows, Schema, Span, Type};
use millrace_model::{LeaderEpoch, Offset, PartitionId, TopicId};
use std::collections::BTreeMap;

/// The values of the columns `id`, `region`, `text`, and of up to three added ones.
pub type Row = [Option<i64>; 6];
const TEXT: usize = 2;

pub fn row_of(rows: &Rows, row: Span) -> Row {
    std::array::from_fn(|at| match rows.get(row, at) {
        Cell::Integer(value) => Some(value),
        Cell::Bytes(text) => Some(str::from_utf8(rows.bytes(text)).unwrap().parse().unwrap()),
        _ => None,
    })
}

/// Returns the schema with a number of columns. The fifth also widens the key and the column of the partitions.
pub fn schema(width: usize) -> Schema {
    let number = if width < 5 { Type::Int } else { Type::Long };
    let field = |(at, name)| {
        Field::new(FieldId(at as i32 + 1), name, if at == TEXT { Type::String } else { number.clone() }, at == 0)
    };
    let fields = ["id", "region", "text", "a", "b", "c"].into_iter().take(width).enumerate().map(field);
    Schema { identifier_field_ids: vec![FieldId(1)], ..Schema::new(fields.collect()) }
}

pub fn progress(offset: usize) -> Progress {
    let partitions = [(PartitionId::new(0), (Offset::new(offset as i64), LeaderEpoch::new(3)))].into();
    let topics =
        [(TopicId::NIL, TopicProgress { name: "orders".to_owned(), partitions, ..TopicProgress::default() })].into();
    Progress { cluster: "east".to_owned(), incarnation: 1, connector: "lake".to_owned(), topics, ..Progress::default() }
}

pub fn offset(progress: Option<&Progress>) -> usize {
    progress.map_or(0, |it| it.topics[&TopicId::NIL].partitions[&PartitionId::new(0)].0.get() as usize)
}

#[derive(Clone, Debug)]
pub struct Event {
    pub operation: Operation,
    pub row: Row,
    pub width: usize,
    pub is_refused: bool,
}

pub fn upsert(id: usize, value: usize) -> Event {
    let row = [Some(id as i64), Some(value as i64 % 5), Some(value as i64), None, None, None];
    Event { operation: Operation::Upsert { kept: Vec::new(), is_provisional: false }, row, width: 3, is_refused: false }
}

#[derive(Default)]
pub struct Model(BTreeMap<Option<i64>, Vec<Row>>);

impl Model {
    pub fn apply(&mut self, Event { operation, row, .. }: &Event) {
        let rows = self.0.entry(row[0]).or_default();
        match operation {
            Operation::Append => rows.push(*row),
            Operation::Delete => rows.clear(),
            Operation::Truncate => self.0.clear(),
            Operation::Upsert { kept, .. } if !kept.is_empty() && rows.is_empty() => {}
            Operation::Upsert { kept, .. } => {
                *rows = vec![std::array::from_fn(|at| if kept.contains(&at) { rows[0][at] } else { row[at] })]
            }
        }
    }

    pub fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::from_iter(self.0.values().flatten().copied());
        rows.sort();
        rows
    }
}

pub fn generate(random: &Machine, count: usize, is_keyed: bool) -> Vec<Event> {
    let (keys, keeps, mut width, mut model) =
        ([20, 400, 2000][random.below(3)], random.below(3) > 0, 3, Model::default());
    Vec::from_iter((0..count).map(|at| {
        width += usize::from(width < 6 && random.below(count / 4) == 0);
        let Event { mut row, operation, .. } = upsert(random.below(keys), at);
        row[3..width].fill(Some(at as i64));
        row[1] = row[1].filter(|_| random.below(9) > 0);
        let (is_missing, mut is_refused) = (model.0.get(&row[0]).is_none_or(Vec::is_empty), false);
        let operation = match random.below(10) {
            _ if random.below(count) == 0 => Operation::Truncate,
            _ if !is_keyed => Operation::Append,
            0 => Operation::Delete,
            1 | 2 if keeps => {
                let kept = Vec::from_iter((1..width).filter(|_| random.below(2) == 0));
                kept.iter().for_each(|at| row[*at] = None);
                let is_provisional = random.below(3) == 0;
                is_refused = is_missing && !is_provisional && !kept.is_empty();
                Operation::Upsert { kept, is_provisional }
            }
            _ => operation,
        };
        let event = Event { operation, row, width, is_refused };
        model.apply(&event);
        event
    }))
}

/// Gives events to a table, as the connector does.
pub async fn write(table: &mut Table, events: &[Event]) -> Result<(), TableError> {
    let mut changes = Changes::default();
    for event in events {
        if table.schema().is_none_or(|it| it.0.fields.len() < event.width) {
            table.evolve(schema(event.width)).await?;
        }
        let row = changes.rows.reserve(event.width);
        for (at, value) in event.row.iter().enumerate().filter_map(|(at, value)| Some((at, (*value)?))) {
            let cell =
                if at == TEXT { changes.rows.add_bytes(value.to_string().as_bytes()) } else { Cell::Integer(value) };
            changes.rows.set(row, at, cell);
        }
        changes.push(event.operation.clone(), row);
    }
    let refused = table.write(changes, true).await?;
    assert!(refused.iter().map(|it| it.index).eq((0..events.len()).filter(|at| events[*at].is_refused)));
    Ok(())
}

/// Writes and commits the events that follow the table's progress.
pub async fn commit(table: &mut Table, events: &[Event]) -> Result<(), TableError> {
    write(table, events).await?;
    table.commit(progress(offset(table.progress()) + events.len())).await
}
